//! The raw answers of a host's agent, and the planner facts that are derived from them.

use std::collections::{BTreeMap, BTreeSet};

use formats::service;
use host::messages::{self, FactsReply, file};
use host::{File, HostError};
use planner::control_plane::{
    CaKind, Component, EncryptionFile, Keyring, Part, Route, Settings, StartSettings, Version,
    has_version, is_secret_file, settings,
};
use planner::health::{Activity, Service};
use planner::host::{Certificates, Unit};
use planner::launch::{Launched, Launches};
use planner::pki::{self, Found, Pair, Reason, Seen};
use sha256::Sha256;

use super::{LEAVES, now};
use crate::drivers::binaries::Binaries;
use crate::drivers::ca_rotation::{MARK, Rotation};
use crate::drivers::control_plane::journal::HostState;
use crate::drivers::control_plane::keys;
use crate::drivers::control_plane::keys::{Copies, rotation};
use crate::drivers::control_plane::layout::{HostLayout, Wanted};
use crate::drivers::control_plane::run_config::RunConfig;
use crate::drivers::health::service;
use crate::drivers::installed_versions::{actual, installed};
use crate::drivers::launches::launched;
use crate::drivers::services::state;
use crate::drivers::signing::found_key;

/// The raw answers of one host's agent.
pub(crate) struct HostReply<'a> {
    pub(crate) layout: &'a HostLayout,
    pub(crate) run_config: &'a RunConfig,
    pub(crate) facts: &'a FactsReply,
    pub(crate) contents: BTreeMap<String, Option<Vec<u8>>>,
    pub(crate) host_state: HostState,
    pub(crate) ca_rotation: Rotation,
    /// The records of the components that have one.
    pub(crate) launches: BTreeMap<Component, Launches<StartSettings>>,
}

/// The observed state of one component on a host.
pub(crate) struct PartOnDisk {
    /// The planner's view of the component.
    pub(crate) part: Part,
    pub(crate) launched: Launched<StartSettings>,
    /// The reason why the files of the component are not the desired ones.
    pub(crate) difference: Option<FileDifference>,
}

/// The origin of files that are not the desired ones.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum FileDifference {
    /// Somebody has edited or removed a file.
    Edit,
    /// An apply has written other settings, and has not finished.
    UnfinishedApply,
    /// An earlier provider version has written the desired settings.
    EarlierProvider,
}

impl HostReply<'_> {
    /// Returns the content of a file, or `None` if it does not exist.
    pub(crate) fn content(&self, path: &str) -> Option<&[u8]> {
        self.contents.get(path)?.as_deref()
    }

    /// Returns the content of a file as text. The text is empty if the file does not exist or is not UTF-8.
    pub(crate) fn text(&self, path: &str) -> &str {
        self.content(path).and_then(|it| std::str::from_utf8(it).ok()).unwrap_or_default()
    }

    /// Parses the API server's encryption configuration.
    ///
    /// # Errors
    /// Returns the reason if the file cannot be read or parsed.
    pub(crate) fn encryption(&self) -> Result<EncryptionFile, String> {
        let path = self.layout.encryption();
        let found = self.facts.files.iter().find(|it| *it.path == *path.as_bytes());
        match found.map_or(file::Kind::Absent, messages::File::kind) {
            file::Kind::Absent => Ok(EncryptionFile::default()),
            file::Kind::Regular => EncryptionFile::parse(
                self.content(&path).ok_or("the file changed while it was read")?,
            ),
            _ => Err("the path is not a regular file".to_owned()),
        }
    }

    /// Reads the keyring. An unreadable keyring is an error and is not treated as absent, because it may hold the only copy of a key.
    pub(crate) fn keyring(&self) -> Result<Keyring, HostError> {
        let path = self.layout.pki(rotation::KEYRING);
        let stored = self.content(&path).map_or(Some(Keyring::default()), rotation::parse);
        let stored = stored.ok_or_else(|| HostError::Failed {
            host: self.layout.host.clone(),
            call: format!("read {path}"),
            reason:
                "the file is damaged or was written by a later provider version. If another node has an intact copy, rename this file and apply again"
                    .to_owned(),
        })?;
        let first = self.content(&self.layout.pki(keys::SECRETBOX)).and_then(keys::secret);
        Ok(Keyring {
            first,
            ca_mark: self.ca_rotation.mark.clone(),
            has_signer: self.ca_rotation.has_signer(),
            ..stored
        })
    }

    /// Returns the installed versions, without the desired one if it contradicts a pinned checksum, and the drift in that case.
    pub(crate) fn installed(&self) -> (BTreeSet<Version>, Option<String>) {
        let (all, desired) =
            (Binaries::ControlPlane(Component::ALL), self.run_config.desired.version);
        let drift = self.run_config.programs.pin_drift(self.facts, all, &desired);
        let binaries: Vec<_> = Component::ALL.iter().map(|it| it.program()).collect();
        let mut versions = installed(&self.facts.projects, &binaries);
        versions.retain(|it| drift.is_none() || *it != desired);
        (versions, drift)
    }

    /// Returns the SHA-256 digest of a regular file.
    pub(crate) fn digest(&self, path: &str) -> Option<&[u8]> {
        let found = self.facts.files.iter().find(|it| *it.path == *path.as_bytes())?;
        (found.kind() == file::Kind::Regular).then_some(&found.digest[..])
    }

    /// Returns the digest of the public key that belongs to a private key file.
    pub(crate) fn key(&self, path: &str) -> Found<pki::Digest> {
        let found = self.facts.keys.iter().find(|it| *it.path == *path.as_bytes());
        found.map(found_key).unwrap_or_default()
    }

    fn certificate(&self, path: &str) -> Found<pki::Certificate> {
        Found::parse(self.content(path))
    }

    /// Returns the observed CA and leaf certificates for the certificate planner.
    pub(crate) fn seen(&self, which: CaKind) -> Seen {
        let own = self.layout.ca(which);
        let ca = if which == CaKind::Etcd {
            // Any CA other than the etcd cluster's counts as absent.
            let ours = self.run_config.etcd_signer().map(Found::Is).unwrap_or_default();
            let is_there = Copies::has_etcd_ca(self);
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

    /// Returns the desired unit and files of a component in this version.
    fn wanted(
        &self,
        component: Component,
        version: Version,
        keyring: &Keyring,
    ) -> Result<Wanted, HostError> {
        self.layout.wanted(&self.run_config.desired, component, version, keyring)
    }

    /// Returns the route to etcd that the API server takes at its next start.
    pub(crate) fn route_in_unit(&self) -> Route {
        Route::in_unit(self.text(&self.layout.unit_path(Component::ApiServer)))
    }

    /// Derives the state of a component from its unit, its files and its process. `route` is the desired route of the node.
    pub(crate) fn part(
        &self,
        component: Component,
        keyring: &Keyring,
        route: Route,
    ) -> Result<PartOnDisk, HostError> {
        let (layout, run_config) = (self.layout, self.run_config);
        let wanted = self.wanted(component, run_config.desired.version, keyring)?;
        let is_there = |it: &&File| {
            // The state holds no secrets, so a secret file is compared by the version line that it contains.
            let has_secret = |found: &[u8]| has_version(&it.content, found);
            self.digest(&it.path) == Some(&Sha256::digest(&it.content)[..])
                || is_secret_file(&it.path) && self.content(&it.path).is_some_and(has_secret)
        };
        let matches = wanted.files.iter().filter(is_there);
        // These files match the desired ones, so use the desired content instead of reading them from the host.
        let contents: BTreeMap<String, String> = matches
            .filter_map(|it| {
                let path = format!("{}{}", layout.root, it.path);
                Some((path, String::from_utf8(it.content.clone()).ok()?))
            })
            .collect();
        let text = self.text(&layout.unit_path(component));
        let environment_path = service::environment_path(&layout.unit(component));
        let environment = self.text(&environment_path);
        // A unit that lacks only the proxy is treated like one of an earlier provider version.
        let lacks_proxy = component == Component::ApiServer
            && route == Route::Proxy
            && self.route_in_unit() == Route::Direct;
        let desired =
            &*run_config.desired.with_route(if lacks_proxy { Route::Direct } else { route });
        let (placement, at) = (layout.placement, layout.reported());
        let files = (&contents, keyring);
        let definition = service::parse(&at.service(component), text, environment).ok();
        // The environment file holds the only copy of the secret variables.
        let is_lost = self.content(&environment_path).is_none()
            && definition.as_ref().is_some_and(|it| service::has_secrets(it));
        let on_disk = settings(desired, component, placement, at, (text, environment), files)
            .map(|it| Settings { is_current: it.is_current && !is_lost, ..it });
        let record = self.launches.get(&component).cloned();
        let mut launched = launched(record, self.facts, &layout.unit(component));
        if let Some(found) = on_disk.filter(|it| it.is_current && self.may_adopt(&launched)) {
            let launch = layout.wanted(desired, component, found.version, keyring)?.launch;
            launched.adopt(launch, false);
        }
        let unit = self.unit(component).map_or(Unit::Absent, state);
        let running = (!unit.is_down()).then(|| self.running(component, &launched, keyring, route));
        let on_disk = on_disk.map(|it| {
            let installed = it.version.to_string();
            it.with_actual(actual(&self.facts.projects, &installed, component.program()))
        });
        let version = on_disk.map_or(desired.version, |it| it.version);
        let settings = StartSettings::new(desired, component, placement, version, keyring);
        let is_recorded = launched.settings_on_disk() == Some(&settings);
        let has_desired_files = on_disk.is_some_and(|it| it.is_current);
        let is_current = has_desired_files
            && is_recorded
            && !lacks_proxy
            && text.as_bytes() == layout.wanted(desired, component, version, keyring)?.unit.content;
        let difference = match launched.settings_on_disk() {
            _ if is_current && version == desired.version => None,
            None if has_desired_files && !launched.is_stored() => {
                Some(FileDifference::EarlierProvider)
            }
            None if launched.has_only_own_files() => Some(FileDifference::UnfinishedApply),
            None => Some(FileDifference::Edit),
            Some(_) if is_recorded && version == desired.version => {
                Some(FileDifference::EarlierProvider)
            }
            Some(_) => Some(FileDifference::UnfinishedApply),
        };
        let on_disk = on_disk.map(|it| Settings { is_current, ..it });
        Ok(PartOnDisk { part: Part { unit, on_disk, running }, launched, difference })
    }

    /// Returns true if the files of a component without a record show the settings of its process. They do not during a change of
    /// settings, or after a change of the CAs.
    fn may_adopt(&self, launched: &Launched<StartSettings>) -> bool {
        !launched.is_stored()
            && self.host_state.previous.is_none()
            && !launched.process().is_older_than(&self.layout.pki(MARK))
    }

    /// Lists the components that wait for a restart after their third exit or a later one.
    pub(crate) fn looping(&self) -> BTreeSet<Component> {
        let is_looping = |it: Service| it.activity == Activity::AwaitsRestart && 3 <= it.exits();
        let all = Component::ALL.iter().copied();
        all.filter(|it| self.unit(*it).map(service).is_some_and(is_looping)).collect()
    }

    pub(crate) fn unit(&self, component: Component) -> Option<&messages::Unit> {
        let name = self.layout.unit(component);
        self.facts.units.iter().find(|it| it.name == name)
    }

    /// Returns the version of the binary that a component is running, or `None` if it is not running or the version is unknown.
    pub(crate) fn runs(&self, component: Component) -> Option<Version> {
        self.unit(component)?.version.parse().ok()
    }

    /// Returns the running version and the recorded version of a component, if they differ.
    pub(crate) fn mislabeled(
        &self,
        component: Component,
        launched: &Launched<StartSettings>,
    ) -> Option<(Version, Version)> {
        let started = launched.settings()?.version()?;
        self.runs(component).filter(|it| *it != started).map(|it| (it, started))
    }

    /// Returns the worst status of the leaf certificates and of the copies of keys and CAs that the components read.
    pub(crate) fn judge(&self, seen: &BTreeMap<CaKind, Seen>, copies: Copies) -> Certificates {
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

/// Combines the status so far with a certificate's reason for renewal. `Missing` and `Invalid` are never replaced.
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
