//! Replaces the CAs of an etcd cluster or a control plane (ADR 0025).
//!
//! [`converge_with_rotation`] writes one phase into the ring of each host, and lets the planner of the resource do the rest. That
//! finds certificates missing, and its step for them calls `sync` first and `mark` last. The mark is in the stamps of services, so
//! these restart next.
#![expect(clippy::disallowed_methods, reason = "judges and dates CAs by the clock")]

mod phases;
mod ring;
mod trial;

use std::collections::{BTreeMap, BTreeSet};
use std::time::SystemTime;

use host::messages::FactsRequest;
use host::{File, Host, HostError, HostName, Locked};
use planner::pki::rotation::{Ca, CaSpec, MAIN, Phase, RotationError, Signer, restart_mark};
use planner::pki::transition::{CaStatus, CaStatuses};
use planner::pki::{Certificate, CertificateSpec, Digest, Found, Profile};
use sha256::Sha256;
use time::OffsetDateTime;

pub use self::phases::{Holders, Rotates, approve_removal, converge_with_rotation, repair_cas};
pub(super) use self::ring::{RING, Ring};
use crate::engine::{Fleet, most_severe};

/// Among the certificates.
pub(super) const MARK: &str = "ca-rotation.mark";
/// As the end of a sentence of `drift`.
pub const UNFINISHED: &str = "a rotation of CAs is not finished, or its files were edited";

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

    /// Returns true if the host has a file of rotations.
    pub(super) fn is_recorded(&self) -> bool {
        0 < self.ring.revision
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

/// The CAs on one host.
pub(super) struct HostCas<'a> {
    pub(super) rotation: &'a Rotation,
    /// The certificate that the host signs with, by the name of the CA.
    pub(super) signers: Vec<(&'static str, &'a Found<Certificate>)>,
}

impl HostCas<'_> {
    /// Lists the CAs that were never rotated, and so are not in the ring.
    fn outside_ring(&self) -> impl Iterator<Item = (&'static str, &Certificate)> {
        self.signers.iter().filter_map(|(name, found)| match found {
            Found::Is(it) if !self.rotation.ring.cas.contains_key(*name) => Some((*name, it)),
            _ => None,
        })
    }

    /// Returns the key of the first CA of each name. It is the same on all hosts of a resource, in every phase.
    fn identities(&self) -> BTreeMap<&str, Digest> {
        let rotated = self.rotation.ring.cas.iter().map(|(name, it)| (name.as_str(), it.identity));
        let mut all: BTreeMap<&str, Digest> = rotated.collect();
        for (name, certificate) in self.outside_ring() {
            all.insert(name, certificate.public_key);
        }
        all
    }
}

/// Returns the status of each CA on the host whose rotation is furthest.
pub(super) fn statuses<'a, 'b: 'a>(hosts: impl Iterator<Item = &'a HostCas<'b>>) -> CaStatuses {
    let Some(host) = hosts.max_by_key(|it| it.rotation.ring.revision) else {
        return CaStatuses::new();
    };
    let rotated = host.rotation.ring.cas.iter().map(|(name, it)| (name.clone(), it.status(now())));
    let first = host.outside_ring().map(|(name, it)| (name.to_owned(), CaStatus::first(it, now())));
    rotated.chain(first).collect()
}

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

    /// Returns true if a transition is due.
    ///
    /// # Errors
    /// No transition leads from the ring to the spec.
    fn check(&self, ring: &Ring) -> Result<bool, RotationError> {
        let mut is_due = false;
        for (name, ca) in &ring.cas {
            let Some(next) = ca.status(now()).next(name, self.spec(name))? else { continue };
            if next.introduces_ca() {
                ca.successor(self.spec(name), now())?;
            }
            is_due = true;
        }
        Ok(is_due)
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
        let is_due = self.check(&ring);
        let mut is_synced =
            mark == self.wanted_mark(&ring) && self.missing(&ring).is_empty() && is_due.is_ok();
        let wanted = ring.files(self);
        if !wanted.is_empty() {
            let files = wanted.iter().map(|it| it.path.clone().into()).collect();
            let found = host.facts(FactsRequest { files, ..FactsRequest::default() }).await?;
            is_synced &= wanted
                .iter()
                .zip(&found.files)
                .all(|(it, found)| *found.digest == Sha256::digest(&it.content));
        }
        let is_finished = is_synced
            && is_due == Ok(false)
            && ring.cas.iter().all(|(name, it)| it.has_details(self.spec(name)));
        Ok(Rotation { ring, mark, is_synced, is_finished })
    }

    /// Gives all hosts the latest ring and its files. Before certificates are issued.
    pub(super) async fn sync(&self, fleet: &mut Fleet, seen: &Seen<'_>) -> Result<(), HostError> {
        let ring = Rotation::latest(seen.values().copied()).ring;
        self.check(&ring).map_err(|it| self.failed(&it))?;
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
        profiles: &[Profile],
    ) -> Result<bool, HostError> {
        let mut ring = Rotation::latest(seen.values().copied()).ring;
        let missing = self.missing(&ring);
        for name in &missing {
            let (spec, mut ca) = (self.spec(name), self.read_first(fleet, from, name).await?);
            if is_new {
                if let Some(own) = ca.successor(spec, now()).map_err(|it| self.failed(&it))? {
                    trial::verify(&own, profiles, now()).map_err(|it| self.failed(&it))?;
                    ca.newest = own;
                }
                ca.generation = spec.generation;
            }
            ring.cas.insert((*name).to_owned(), ca);
            ring.revision += 1;
            self.put(fleet, seen, &ring).await?;
        }
        Ok(!missing.is_empty())
    }

    /// Reads a CA that is not in the ring yet from a host.
    async fn read_first(&self, fleet: &mut Fleet, from: &str, name: &str) -> Result<Ca, HostError> {
        let directory = format!("{}/{name}", self.directory);
        let read = fleet.one(from, async |_, host| {
            tokio::try_join!(
                read_text(&host, &directory, "ca.key"),
                read_text(&host, &directory, "ca.crt")
            )
        });
        let (key, certificate) = read.await?.unwrap_or_default();
        let parsed = Certificate::parse(certificate.as_bytes()).map_err(|it| self.failed(&it))?;
        Ok(Ca {
            identity: parsed.public_key,
            generation: 1,
            phase: Phase::Drop,
            newest: Signer { key, certificate, ..Signer::default() },
            previous: None,
            request: None,
        })
    }

    /// Lets the services of a host restart. After its certificates were issued.
    pub(super) async fn mark(&self, host: &Locked, seen: &Rotation) -> Result<(), HostError> {
        let wanted = self.wanted_mark(&seen.ring);
        if wanted != seen.mark {
            host.put(mark_file(&self.directory, &wanted)).await?;
        }
        Ok(())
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
