//! Replaces the CAs of an etcd cluster or a control plane (ADR 0025).
//!
//! [`converge_with_rotation`] writes one phase into the ring of each host, and lets the planner of the resource do the rest. That
//! finds certificates missing, and its step for them calls `sync` first and `mark` last. The mark is in the stamps of services, so
//! these restart next.
#![expect(clippy::disallowed_methods, reason = "judges and dates CAs by the clock")]

mod ring;

use std::collections::{BTreeMap, BTreeSet};
use std::time::SystemTime;

use host::messages::FactsRequest;
use host::{File, Host, HostError, HostName, Locked};
use planner::pki::rotation::{Ca, CaSpec, MAIN, Phase, Signer, restart_mark};
use planner::pki::{Certificate, CertificateSpec};
use sha256::Sha256;
use time::OffsetDateTime;

pub(super) use self::ring::{RING, Ring};
use super::is_former;
use crate::engine::{Converged, Fleet, Run, Stopped, World, converge, most_severe};

/// Among the certificates.
pub(super) const MARK: &str = "ca-rotation.mark";
/// As the end of a sentence of `drift`.
pub const UNFINISHED: &str = "a rotation of CAs is not finished, or its files were edited";

/// A world that has CAs.
pub trait Rotates: World {
    /// Begins the next phase. False: none is due.
    fn advance_cas(&mut self) -> impl Future<Output = Result<bool, HostError>> + Send;
}

/// [`converge`], and again after each phase.
pub async fn converge_with_rotation<W: Rotates>(
    world: &mut W,
    run: &Run,
) -> Converged<W::Observed, W::Step> {
    loop {
        let mut converged = converge(world, run).await;
        if converged.stopped.is_none() {
            match world.advance_cas().await {
                Ok(true) => continue,
                Ok(false) => {}
                Err(source) => {
                    converged.stopped =
                        Some(Stopped::Host { step: "begin the next phase".to_owned(), source });
                }
            }
        }
        return converged;
    }
}

/// The CAs of one resource.
pub(super) struct CaSet<'a> {
    pub(super) called: &'a HostName,
    /// Where each host has them.
    pub(super) directory: String,
    pub(super) certificates: &'a CertificateSpec,
    /// For a control plane, the CAs of its etcd cluster.
    pub(super) etcd: Option<&'a str>,
}

/// What one host has of them.
#[derive(Clone, Debug, Default)]
pub struct Rotation {
    pub(super) ring: Ring,
    pub(super) mark: String,
    /// Its files follow from its ring, and phases lead from there to the spec.
    pub(super) is_synced: bool,
    /// And none is due.
    pub(super) is_finished: bool,
}

impl Rotation {
    /// The CAs for clients. None: the first one.
    pub fn published(&self) -> Option<String> {
        self.ring.cas.get(MAIN).map(Ca::published)
    }

    /// The signing request for the next CA.
    pub fn request(&self) -> Option<String> {
        Some(self.ring.cas.get(MAIN)?.request.as_ref()?.0.certificate.clone())
    }

    /// The one that is furthest.
    pub fn latest<'a>(all: impl Iterator<Item = &'a Self>) -> Self {
        all.max_by_key(|it| it.ring.revision).cloned().unwrap_or_default()
    }
}

/// Hosts of the resource that answered, by the keys of the fleet.
pub(super) type Seen<'a> = BTreeMap<&'a String, &'a Rotation>;

fn now() -> OffsetDateTime {
    SystemTime::now().into()
}

/// Empty where there is no such file.
pub(super) async fn read_text(
    host: &Host,
    directory: &str,
    name: &str,
) -> Result<String, HostError> {
    Ok(String::from_utf8_lossy(&host.read(&format!("{directory}/{name}"), 1 << 20).await?.content)
        .into_owned())
}

impl CaSet<'_> {
    fn spec(&self, name: &str) -> &CaSpec {
        self.certificates.cas.get(name).unwrap_or(&CaSpec::FIRST)
    }

    fn failed(&self, reason: &(impl ToString + ?Sized)) -> HostError {
        HostError::Failed {
            host: self.called.clone(),
            call: "replace its CA".to_owned(),
            reason: reason.to_string(),
        }
    }

    fn missing(&self, ring: &Ring) -> Vec<&'static str> {
        self.certificates
            .cas
            .iter()
            .filter(|it| it.1.is_managed() && !ring.cas.contains_key(*it.0))
            .map(|it| *it.0)
            .collect()
    }

    fn check(&self, ring: &Ring) -> Result<(), HostError> {
        ring.cas
            .iter()
            .try_for_each(|(name, it)| it.check(self.spec(name), now()).map(drop))
            .map_err(|it| self.failed(&it))
    }

    fn wanted_mark(&self, ring: &Ring) -> String {
        restart_mark(ring.cas.values(), self.etcd.unwrap_or_default())
    }

    pub(super) async fn observe(&self, host: &Host) -> Result<Rotation, HostError> {
        let (text, mark) = tokio::try_join!(
            read_text(host, &self.directory, RING),
            read_text(host, &self.directory, MARK)
        )?;
        let ring =
            if text.is_empty() { Some(Ring::default()) } else { Ring::parse(text.as_bytes()) };
        let ring = ring.ok_or_else(|| HostError::Failed {
            host: host.name().clone(),
            call: format!("read {}/{RING}", self.directory),
            reason: "it is damaged, or of a later provider; copy it from another host".to_owned(),
        })?;
        let mut is_synced = mark == self.wanted_mark(&ring)
            && self.missing(&ring).is_empty()
            && self.check(&ring).is_ok();
        let wanted = ring.files(self);
        if !wanted.is_empty() {
            let files = wanted.iter().map(|it| it.path.clone().into()).collect();
            let found = host.facts(FactsRequest { files, ..FactsRequest::default() }).await?;
            is_synced &= wanted
                .iter()
                .zip(&found.files)
                .all(|(it, found)| *found.digest == Sha256::digest(&it.content));
        }
        let is_finished =
            is_synced && ring.cas.iter().all(|(name, it)| it.matches_spec(self.spec(name)));
        Ok(Rotation { ring, mark, is_synced, is_finished })
    }

    /// Gives all hosts the latest ring and its files. Before certificates are issued.
    pub(super) async fn sync(&self, fleet: &mut Fleet, seen: &Seen<'_>) -> Result<(), HostError> {
        let ring = Rotation::latest(seen.values().copied()).ring;
        self.check(&ring)?;
        if ring.revision == 0 { Ok(()) } else { self.put(fleet, seen, &ring).await }
    }

    /// Takes the first CAs into the ring where the spec needs that. `is_new`: no client knows them yet, so they are replaced at
    /// once. True: certificates may have to be issued again.
    pub(super) async fn adopt(
        &self,
        fleet: &mut Fleet,
        seen: &Seen<'_>,
        from: &str,
        is_new: bool,
    ) -> Result<bool, HostError> {
        let mut ring = Rotation::latest(seen.values().copied()).ring;
        let missing = self.missing(&ring);
        for name in &missing {
            let (spec, directory) = (self.spec(name), format!("{}/{name}", self.directory));
            let read = fleet.one(from, async |_, host| {
                tokio::try_join!(
                    read_text(&host, &directory, "ca.key"),
                    read_text(&host, &directory, "ca.crt")
                )
            });
            let (key, certificate) = read.await?.unwrap_or_default();
            let identity = Certificate::parse(certificate.as_bytes())
                .map_err(|it| self.failed(&it))?
                .public_key;
            let newest = Signer { key, certificate, ..Signer::default() };
            let mut ca = Ca {
                identity,
                generation: 1,
                phase: Phase::Drop,
                newest,
                previous: None,
                request: None,
            };
            let own = ca.check(spec, now()).map_err(|it| self.failed(&it))?;
            if is_new {
                (ca.newest, ca.generation) = (own.unwrap_or(ca.newest), spec.generation);
            }
            ring.cas.insert((*name).to_owned(), ca);
            ring.revision += 1;
            self.put(fleet, seen, &ring).await?;
        }
        Ok(!missing.is_empty())
    }

    /// Lets the services of a host restart. After its certificates were issued.
    pub(super) async fn mark(&self, host: &Locked, seen: &Rotation) -> Result<(), HostError> {
        let wanted = self.wanted_mark(&seen.ring);
        if wanted != seen.mark {
            host.put(mark_file(&self.directory, &wanted)).await?;
        }
        Ok(())
    }

    /// [`Rotates::advance_cas`], once all services run as their rings record. Hosts that are behind catch up first.
    pub(super) async fn advance(
        &self,
        fleet: &mut Fleet,
        seen: &Seen<'_>,
    ) -> Result<bool, HostError> {
        let Rotation { mut ring, is_finished, .. } = Rotation::latest(seen.values().copied());
        if seen.values().all(|it| it.ring == ring) {
            if is_finished || ring.revision == 0 {
                return Ok(false);
            }
            if let Some(key) =
                fleet.keys().find(|key| !is_former(key) && !seen.keys().any(|it| it == key))
            {
                return Err(self.failed(&format!("{key} is unreachable, and would return two phases behind: start it, or replace it")));
            }
            ring.advance(self, now()).map_err(|it| self.failed(&it))?;
        }
        self.put(fleet, seen, &ring).await.map(|()| true)
    }

    async fn put(&self, fleet: &mut Fleet, seen: &Seen<'_>, ring: &Ring) -> Result<(), HostError> {
        let behind = seen
            .iter()
            .filter(|it| !it.1.is_synced || it.1.ring != *ring)
            .map(|it| (*it.0).clone())
            .collect();
        let files = [vec![ring.file(&self.directory)], ring.files(self)].concat();
        let directories: BTreeSet<_> =
            files.iter().filter_map(|it| Some(it.path.rsplit_once('/')?.0)).collect();
        let done = fleet.some(&behind, async |_, host| {
            for directory in &directories {
                host.make_directory(directory, 0o755, ("", ""), true).await?;
            }
            for file in &files {
                host.put(file.clone()).await?;
            }
            Ok(())
        });
        most_severe(done.await).map(drop)
    }
}

pub(super) fn mark_file(directory: &str, mark: &str) -> File {
    File {
        path: format!("{directory}/{MARK}"),
        content: mark.into(),
        mode: 0o644,
        ..File::default()
    }
}
