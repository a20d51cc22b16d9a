//! What a host has answered, and what follows from that.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use formats::service;
use host::messages::{self, FactsReply, file};
use host::{File, HostError};
use planner::health::{Activity, Service};
use planner::host::{Certificates, Unit};
use planner::kubernetes::{
    CaKind, Component, Desired, Keyring, Part, Settings, Version, has_version, is_secret_file,
    settings,
};
use planner::pki::{self, Found, Pair, Reason, Seen};
use sha256::Sha256;

use super::encryption::EncryptionFile;
use super::host_state::{HostState, Started};
use super::keys::Copies;
use super::layout::{HostLayout, Wanted, stamp, start_digest};
use super::observation::{LEAVES, now};
use super::run_config::RunConfig;
use super::{keys, rotation};
use crate::actions::binaries::Binaries;
use crate::actions::ca_rotation::Rotation;
use crate::actions::health::service;
use crate::actions::installed::{actual, installed};
use crate::actions::services::state;
use crate::actions::signing::found_key;

/// What a host has answered.
pub(super) struct Raw<'a> {
    pub(super) layout: &'a HostLayout,
    pub(super) run_config: &'a RunConfig,
    pub(super) facts: &'a FactsReply,
    pub(super) contents: BTreeMap<String, Option<Vec<u8>>>,
    pub(super) host_state: HostState,
    pub(super) ca_rotation: Rotation,
}

/// What is on a host of a component.
pub(super) struct PartOnDisk {
    /// As the planner sees it.
    pub(super) part: Part,
    /// As it is noted when it is started.
    pub(super) started: Option<Started>,
    /// Where it listens, if it was started as it is there.
    pub(super) address: Option<IpAddr>,
    /// Its unit is as an earlier provider wrote it: it starts the same, and lacks what units have got since.
    pub(super) is_released: bool,
}

impl Raw<'_> {
    /// What is at a path, if anything.
    pub(super) fn content(&self, path: &str) -> Option<&[u8]> {
        self.contents.get(path)?.as_deref()
    }

    /// The same as text. Empty: there is nothing, or no text.
    fn text(&self, path: &str) -> &str {
        self.content(path).and_then(|it| std::str::from_utf8(it).ok()).unwrap_or_default()
    }

    /// What the API server encrypts objects with.
    ///
    /// # Errors
    /// Why that cannot be determined.
    pub(super) fn encryption(&self) -> Result<EncryptionFile, String> {
        let path = self.layout.encryption();
        let found = self.facts.files.iter().find(|it| *it.path == *path.as_bytes());
        match found.map_or(file::Kind::Absent, messages::File::kind) {
            file::Kind::Absent => Ok(EncryptionFile::default()),
            file::Kind::Regular => {
                EncryptionFile::parse(self.content(&path).ok_or("it changed while it was read")?)
            }
            _ => Err("it is not a regular file".to_owned()),
        }
    }

    /// A keyring that cannot be read is no absent one: it may have the only copy of a key.
    pub(super) fn keyring(&self) -> Result<Keyring, HostError> {
        let path = self.layout.pki(rotation::KEYRING);
        let stored = self.content(&path).map_or(Some(Keyring::default()), rotation::parse);
        let stored = stored.ok_or_else(|| HostError::Failed {
            host: self.layout.host.clone(),
            call: format!("read {path}"),
            reason:
                "it is damaged, or of a later provider; if another node has it, rename it and apply"
                    .to_owned(),
        })?;
        let first = self.content(&self.layout.pki(keys::SECRETBOX)).and_then(keys::secret);
        Ok(Keyring { first, ca_mark: self.ca_rotation.mark.clone(), ..stored })
    }

    /// Returns the installed versions, without the desired one if it contradicts a pinned checksum, and the drift in that case.
    pub(super) fn installed(&self) -> (BTreeSet<Version>, Option<String>) {
        let (all, desired) =
            (Binaries::ControlPlane(Component::ALL), self.run_config.desired.version);
        let drift = self.run_config.programs.pin_drift(self.facts, all, &desired);
        let binaries: Vec<_> = Component::ALL.iter().map(|it| it.program()).collect();
        let mut versions = installed(&self.facts.projects, &binaries);
        versions.retain(|it| drift.is_none() || *it != desired);
        (versions, drift)
    }

    /// SHA-256 of a regular file.
    pub(super) fn digest(&self, path: &str) -> Option<&[u8]> {
        let found = self.facts.files.iter().find(|it| *it.path == *path.as_bytes())?;
        (found.kind() == file::Kind::Regular).then_some(&found.digest[..])
    }

    /// The digest of the public half of a key.
    pub(super) fn key(&self, path: &str) -> Found<pki::Digest> {
        let found = self.facts.keys.iter().find(|it| *it.path == *path.as_bytes());
        found.map(found_key).unwrap_or_default()
    }

    fn certificate(&self, path: &str) -> Found<pki::Certificate> {
        Found::parse(self.content(path))
    }

    /// What is seen for the planner of certificates.
    pub(super) fn seen(&self, which: CaKind) -> Seen {
        let own = self.layout.ca(which);
        let ca = if which == CaKind::Etcd {
            // Another one than that of the cluster is no CA of ours.
            let ours = self.run_config.etcd_signer().map(Found::Is).unwrap_or_default();
            let is_there = Copies::is_of_etcd(self);
            Pair { key: Found::Absent, certificate: if is_there { ours } else { Found::Absent } }
        } else {
            let [key, certificate] = ["key", "crt"].map(|it| format!("{own}/ca.{it}"));
            Pair { key: self.key(&key), certificate: self.certificate(&certificate) }
        };
        let of = LEAVES.iter().filter(|it| it.1 == which);
        let pair = |(leaf, _): &(&str, CaKind)| {
            let [key, certificate] =
                ["key", "crt"].map(|it| self.layout.pki(&format!("{leaf}.{it}")));
            let pair = Pair { key: self.key(&key), certificate: self.certificate(&certificate) };
            ((*leaf).to_owned(), pair)
        };
        Seen { ca, leaves: of.map(pair).collect() }
    }

    /// What a component is to have in this version.
    fn wanted(
        &self,
        component: Component,
        version: Version,
        keyring: &Keyring,
    ) -> Result<Wanted, HostError> {
        self.layout.wanted(&self.run_config.desired, component, version, keyring)
    }

    /// What is there of a component.
    pub(super) fn part(
        &self,
        component: Component,
        keyring: &Keyring,
    ) -> Result<PartOnDisk, HostError> {
        let (layout, run_config) = (self.layout, self.run_config);
        let wanted = self.wanted(component, run_config.desired.version, keyring)?;
        let is_there = |it: &&File| {
            // No state has a secret, so it is judged by what it reports of itself.
            let has_secret = |found: &[u8]| has_version(&it.content, found);
            self.digest(&it.path) == Some(&Sha256::digest(&it.content)[..])
                || is_secret_file(&it.path) && self.content(&it.path).is_some_and(has_secret)
                || self.lacks_component_rule(it)
        };
        let matches = wanted.files.iter().filter(is_there);
        // They are as specified by their digests, so no host has to read them.
        let contents: BTreeMap<String, String> = matches
            .filter_map(|it| {
                let path = format!("{}{}", layout.root, it.path);
                Some((path, String::from_utf8(it.content.clone()).ok()?))
            })
            .collect();
        let text = self.text(&layout.unit_path(component));
        let environment_path = service::environment_path(&layout.unit(component));
        let environment = self.text(&environment_path);
        let (desired, placement, at) = (&run_config.desired, layout.placement, layout.reported());
        let files = (&contents, keyring);
        let definition = service::parse(&at.service(component), text, environment).ok();
        // Variables of the file that are nowhere else.
        let is_lost = self.content(&environment_path).is_none()
            && definition.as_ref().is_some_and(|it| service::has_secrets(it));
        let on_disk = settings(desired, component, placement, at, (text, environment), files)
            .map(|it| Settings { is_current: it.is_current && !is_lost, ..it });
        let unit = self.unit(component).map_or(Unit::Absent, state);
        let running = if unit.is_down() { None } else { self.running(component, keyring)? };
        let started = on_disk.zip(definition.as_ref()).map(|(it, definition)| {
            let released = service::render_released(definition);
            let digest = |it: &File| match self.content(&it.path) {
                Some(found) => start_digest(&it.path, found),
                None => self.digest(&it.path).unwrap_or_default().to_vec(),
            };
            let files = wanted.files.iter().map(|it| (it.path.as_str(), digest(it)));
            let unit = (wanted.unit.path.as_str(), Sha256::digest(&released).to_vec());
            // What starts without them has to start again with them.
            let lost = is_lost.then(|| (environment_path.as_str(), Vec::new()));
            let stamp = stamp(std::iter::once(unit).chain(files).chain(lost));
            Started { version: it.version.to_string(), stamp }
        });
        let is_what_runs =
            started.is_some() && started.as_ref() == self.host_state.started(component);
        let address = definition.as_ref().filter(|_| is_what_runs).and_then(|it| {
            it.arguments.iter().find_map(|it| it.strip_prefix("--bind-address=")?.parse().ok())
        });
        let on_disk = on_disk.map(|it| {
            let installed = it.version.to_string();
            it.with_actual(actual(&self.facts.projects, &installed, component.program()))
        });
        let is_released = on_disk.is_some_and(|it| it.is_spec(desired.version))
            && (definition.is_some_and(|it| service::render(&it) != text)
                || wanted.files.iter().any(|it| self.lacks_component_rule(it)));
        // To write it again restarts nothing.
        let on_disk =
            on_disk.map(|it| Settings { is_current: it.is_current && !is_released, ..it });
        Ok(PartOnDisk { part: Part { unit, on_disk, running }, started, address, is_released })
    }

    /// Lists the components that wait for a restart after their third exit or a later one.
    pub(super) fn looping(&self) -> BTreeSet<Component> {
        let is_looping = |it: Service| it.activity == Activity::AwaitsRestart && 3 <= it.exits();
        let all = Component::ALL.iter().copied();
        all.filter(|it| self.unit(*it).map(service).is_some_and(is_looping)).collect()
    }

    fn unit(&self, component: Component) -> Option<&messages::Unit> {
        let name = self.layout.unit(component);
        self.facts.units.iter().find(|it| it.name == name)
    }

    /// What the process of a component is, by its own binary. None: nothing runs, or it isn't known.
    fn runs(&self, component: Component) -> Option<Version> {
        self.unit(component)?.version.parse().ok()
    }

    /// What a component runs, and what it was started as, if these are two versions.
    pub(super) fn mislabeled(&self, component: Component) -> Option<(Version, Version)> {
        let started = self.host_state.started(component)?.version.parse().ok()?;
        self.runs(component).filter(|it| *it != started).map(|it| (it, started))
    }

    /// What it was started with, as it was noted. A process that no run has noted runs with no run's settings.
    fn running(
        &self,
        component: Component,
        keyring: &Keyring,
    ) -> Result<Option<Settings>, HostError> {
        let Some(started) = self.host_state.started(component) else {
            let version = self.runs(component).unwrap_or(self.run_config.desired.version);
            return Ok(Some(Settings { version, is_current: false }));
        };
        let Ok(version) = started.version.parse() else { return Ok(None) };
        let is_like = |desired: &Desired| {
            let wanted = self.layout.wanted(desired, component, version, keyring)?;
            Ok::<_, HostError>(started.stamp == wanted.stamp())
        };
        let desired = &self.run_config.desired;
        let is_current = match desired.with_first_member(self.layout.placement) {
            Some(before) => is_like(desired)? || is_like(&before)?,
            None => is_like(desired)?,
        };
        Ok(Some(Settings { version, is_current }.with_actual(self.runs(component))))
    }

    /// The leaves, and the copies of keys and CAs that components read.
    pub(super) fn judge(&self, seen: &BTreeMap<CaKind, Seen>, copies: Copies) -> Certificates {
        let mut worst = if copies.are_right() && self.ca_rotation.is_synced {
            Certificates::Good
        } else {
            Certificates::Missing
        };
        for (which, seen) in seen {
            let Found::Is(ca) = &seen.ca.certificate else {
                return Certificates::Missing;
            };
            if *which != CaKind::Etcd && !matches!(seen.ca.key, Found::Is(_)) {
                return Certificates::Missing;
            }
            let run_config = self.run_config;
            let specs =
                which.leaves(&run_config.desired, &run_config.certificates, self.layout.placement);
            for (name, profile) in specs.unwrap_or_default() {
                let Some(Pair { key: Found::Is(key), certificate: Found::Is(leaf) }) =
                    seen.leaves.get(&name)
                else {
                    return Certificates::Missing;
                };
                let reason = pki::due(&profile, Some(leaf), ca, key, now());
                worst = worse(worst, reason.as_ref());
            }
        }
        worst
    }
}

/// A missing part stays the worst; no client accepts what is invalid.
fn worse(so_far: Certificates, reason: Option<&Reason>) -> Certificates {
    match (so_far, reason) {
        (Certificates::Good, Some(Reason::RenewalDue(_))) => Certificates::Due,
        (Certificates::Missing | Certificates::Invalid, _)
        | (_, None | Some(Reason::RenewalDue(_))) => so_far,
        (_, Some(Reason::NamesDiffer { .. } | Reason::SubjectDiffers | Reason::UsagesDiffer)) => {
            Certificates::OtherNames
        }
        (_, Some(_)) => Certificates::Invalid,
    }
}
