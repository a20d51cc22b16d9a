//! Rotation of the CAs of an etcd cluster or a control plane (ADR 0025).
//!
//! [`converge_with_rotation`] writes one phase to the rotation file (the [`RotationFile`]) on each host, and leaves the rest to the resource's
//! planner. That planner finds the certificates outdated. Its step for them calls `sync` first and `mark` last. The restart mark is part
//! of each service's stamp, so the services restart next.
#![expect(clippy::disallowed_methods, reason = "checks and sets the validity periods of CAs")]

mod phases;
mod rotation_file;
mod trial;

use std::collections::{BTreeMap, BTreeSet};
use std::time::SystemTime;

use host::messages::FactsRequest;
use host::{File, Host, HostError, HostName, Locked};
use planner::health::{About, Finding};
use planner::name::Name;
use planner::pki::rotation::{Ca, CaSpec, MAIN, Phase, RotationError, Signer, restart_mark};
use planner::pki::transition::{CaStatus, CaStatuses};
use planner::pki::{Certificate, CertificateSpec, Digest, Found, Profile, chain};
use sha256::Sha256;
use time::OffsetDateTime;

pub(super) use self::phases::Clients;
pub use self::phases::{Holders, Rotates, approve_removal, converge_with_rotation, repair_cas};
pub(super) use self::rotation_file::{ROTATION_FILE, RotationFile};
use crate::engine::{Fleet, FleetKey, most_severe};

/// Name of the restart mark file in the certificate directory. A change of its content restarts the services.
pub(super) const MARK: &str = "ca-rotation.mark";
/// Returns the finding for a host whose CA files are not those of a finished phase.
pub(super) fn unfinished(host: &Name) -> Finding {
    Finding::on(host, "a CA rotation is not finished, or the CA files were edited")
        .about(About::CaRotation)
}

/// The location and desired state of one resource's CAs.
pub(super) struct CaSet<'a> {
    pub(super) called: &'a HostName,
    /// Certificate directory on each host.
    pub(super) directory: String,
    pub(super) certificates: &'a CertificateSpec,
    /// For a control plane, the CA bundle of its etcd cluster.
    pub(super) etcd: Option<&'a str>,
}

/// Observed rotation state of one host.
#[derive(Clone, Debug, Default)]
pub struct Rotation {
    pub(super) ring: RotationFile,
    pub(super) mark: String,
    /// True if the host's CA files and restart mark match its rotation file, and the spec can be reached from there.
    pub(super) is_synced: bool,
    /// True if the host is synced and no transition is due.
    pub(super) is_finished: bool,
}

impl Rotation {
    /// Returns the CA bundle for clients, or `None` if the main CA is not in the rotation file.
    pub fn published(&self) -> Option<String> {
        self.ring.cas.get(MAIN).map(Ca::published)
    }

    /// Returns true if the CA that signs the hosts' own certificates permits this DNS name.
    pub(super) fn may_sign(&self, name: &str) -> bool {
        let signer = self.ring.cas.get(MAIN).map(|it| it.signer_from(Phase::Switch));
        signer.is_none_or(|it| chain::permits(&chain::path(it), name))
    }

    /// Returns true if the main CA is in the rotation file, from which the controller manager's signer is derived.
    pub(super) fn has_signer(&self) -> bool {
        self.ring.cas.contains_key(MAIN)
    }

    /// Returns true if the host has a rotation file.
    pub(super) fn is_recorded(&self) -> bool {
        0 < self.ring.revision
    }

    /// Returns the signing request for the next CA.
    pub fn request(&self) -> Option<String> {
        Some(self.ring.cas.get(MAIN)?.request.as_ref()?.0.certificate.clone())
    }

    /// Returns the state with the highest revision.
    pub fn latest<'a>(all: impl Iterator<Item = &'a Self>) -> Self {
        all.max_by_key(|it| it.ring.revision).cloned().unwrap_or_default()
    }
}

/// Rotation state of each host that answered, by its key in the fleet.
pub(super) type Seen<'a> = BTreeMap<&'a FleetKey, &'a Rotation>;

/// The CAs on one host.
pub(super) struct HostCas<'a> {
    pub(super) rotation: &'a Rotation,
    /// The certificate that the host signs with, by the name of the CA.
    pub(super) signers: Vec<(&'static str, &'a Found<Certificate>)>,
}

impl HostCas<'_> {
    /// Lists the CAs that were never rotated, and so are not in the rotation file.
    fn outside_ring(&self) -> impl Iterator<Item = (&'static str, &Certificate)> {
        self.signers.iter().filter_map(|(name, found)| match found {
            Found::Is(it) if !self.rotation.ring.cas.contains_key(*name) => Some((*name, it)),
            _ => None,
        })
    }

    /// Returns the public key digest of each CA's first generation. It is the same on all hosts of a resource, in every phase.
    fn identities(&self) -> BTreeMap<&str, Digest> {
        let rotated = self.rotation.ring.cas.iter().map(|(name, it)| (name.as_str(), it.identity));
        let mut all: BTreeMap<&str, Digest> = rotated.collect();
        for (name, certificate) in self.outside_ring() {
            all.insert(name, certificate.public_key);
        }
        all
    }
}

/// Returns the status of each CA on the host with the highest revision of the rotation file.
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

/// Reads a text file. Returns an empty string if the file does not exist.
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
            call: "rotate the CA".to_owned(),
            reason: reason.to_string(),
        }
    }

    fn missing(&self, ring: &RotationFile) -> Vec<&'static str> {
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
    /// No transition leads from the rotation file's state to the spec.
    fn check(&self, ring: &RotationFile) -> Result<bool, RotationError> {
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

    fn wanted_mark(&self, ring: &RotationFile) -> String {
        restart_mark(ring.cas.values(), self.etcd.unwrap_or_default())
    }

    pub(super) async fn observe(&self, host: &Host) -> Result<Rotation, HostError> {
        let (text, mark) = tokio::try_join!(
            read_text(host, &self.directory, ROTATION_FILE),
            read_text(host, &self.directory, MARK)
        )?;
        let ring = if text.is_empty() {
            Some(RotationFile::default())
        } else {
            RotationFile::parse(text.as_bytes())
        };
        let ring = ring.ok_or_else(|| HostError::Failed {
            host: host.name().clone(),
            call: format!("read {}/{ROTATION_FILE}", self.directory),
            reason: "the file is damaged, or was written by a newer provider version. Copy it from another host".to_owned(),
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

    /// Writes the latest rotation file and the files derived from it to all hosts. Call it before issuing certificates.
    pub(super) async fn sync(&self, fleet: &mut Fleet, seen: &Seen<'_>) -> Result<(), HostError> {
        let ring = Rotation::latest(seen.values().copied()).ring;
        self.check(&ring).map_err(|it| self.failed(&it))?;
        if ring.revision == 0 { Ok(()) } else { self.put(fleet, seen, &ring).await }
    }

    /// Adds the original CAs to the rotation file where the spec requires it. If `is_new` is set, no client knows these CAs yet, so they
    /// are replaced without phases. Returns true if certificates may have to be reissued.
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

    /// Reads a CA that is not in the rotation file yet from the host `from`.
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

    /// Updates the restart mark, which makes the host's services restart. Call it after issuing the host's certificates.
    pub(super) async fn mark(&self, host: &Locked, seen: &Rotation) -> Result<(), HostError> {
        let wanted = self.wanted_mark(&seen.ring);
        if wanted != seen.mark {
            host.put(mark_file(&self.directory, &wanted)).await?;
        }
        Ok(())
    }

    async fn put(
        &self,
        fleet: &mut Fleet,
        seen: &Seen<'_>,
        ring: &RotationFile,
    ) -> Result<(), HostError> {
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
