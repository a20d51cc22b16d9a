//! One host in one observation: everything that is asked of its agent, and nothing of its components.
#![expect(clippy::disallowed_methods, reason = "judges certificates by the clock")]

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};
use std::time::SystemTime;

use formats::service::environment_path;
use futures_util::future::try_join_all;
use host::messages::{self, FactsRequest, file};
use host::{Host, HostError};
use planner::artifacts::{Architecture, Project};
use planner::host::{MachineId, Owner};
use planner::kubernetes::{
    CaKind, Component, Desired, EncryptionKey, Facts, Keyring, Part, Phase, Settings, StoredBundle,
    UnmanagedEncryption, Version, is_read_in_part,
};
use planner::pki::{Found, Pair, Seen};
use time::OffsetDateTime;

use super::encryption::EncryptionFile;
use super::host_state::{HostState, Started};
use super::keys::{Copies, keys_id};
use super::layout::HostLayout;
use super::raw::{PartOnDisk, Raw};
use super::run_config::RunConfig;
use super::sealed::{OUTDATED, PHASE_DUE, REWRITE_DUE, Sealed};
use crate::actions::ca_rotation::{MARK, Rotation, UNFINISHED};
use crate::actions::host_state::Journal as _;
use crate::actions::renewal::Change;
use crate::actions::{Marker, Recorded, SeenHost, record_name};

/// Every leaf of a node.
pub(super) const LEAVES: [(&str, CaKind); 6] = [
    ("apiserver", CaKind::Cluster),
    ("apiserver-kubelet-client", CaKind::Cluster),
    ("controller-manager", CaKind::Cluster),
    ("scheduler", CaKind::Cluster),
    ("front-proxy-client", CaKind::FrontProxy),
    ("apiserver-etcd-client", CaKind::Etcd),
];

/// A host that answered completely.
#[derive(Clone, Debug)]
pub struct HostObservation {
    pub(super) facts: Facts,
    pub(super) pki: BTreeMap<CaKind, Seen>,
    /// The certificates of the two own CAs in PEM, as they are there.
    pub(super) cas: BTreeMap<CaKind, Vec<u8>>,
    /// The keys that Secrets are encrypted with, and those that rotations have made.
    pub(super) keyring: Keyring,
    /// Whether the key of service accounts is there.
    pub(super) has_accounts: bool,
    /// The encryption configuration: its path, and what it holds or why that cannot be determined.
    pub(super) encryption: (String, Result<EncryptionFile, String>),
    /// Whether its authentication configuration lists exactly the desired OIDC issuers.
    pub(super) has_desired_issuers: bool,
    pub(super) copies: Copies,
    /// The components that have exited several times since they were started, and have no process now.
    pub(super) looping: BTreeSet<Component>,
    pub(super) host_state: HostState,
    pub(super) renewal: Change,
    /// How far the replacement of its CAs is.
    pub ca_rotation: Rotation,
    pub(super) architecture: Option<Architecture>,
    /// As its kernel calls it: what components name themselves after.
    pub(super) hostname: String,
    /// Of the files on its disk, as a start would note it.
    pub(super) on_disk: BTreeMap<Component, Started>,
    /// Where components listen, as far as that is known.
    addresses: BTreeMap<Component, IpAddr>,
    /// Not as rendered, or gone.
    edited: BTreeSet<Component>,
    /// Their units are as an earlier provider rendered them.
    released: BTreeSet<Component>,
    /// What runs, and the other version that it was started as.
    mislabeled: BTreeMap<Component, (Version, Version)>,
    /// The installed binaries that contradict a pinned checksum.
    pin_drift: Option<String>,
    marker: Option<Marker>,
    host_key: Option<String>,
}

impl SeenHost for HostObservation {
    fn is_ours(&self) -> bool {
        self.facts.owner.is_us()
    }

    fn machine(&self) -> &MachineId {
        &self.facts.machine
    }
}

impl HostObservation {
    /// Whether the host belongs to the control plane.
    pub fn is_ours(&self) -> bool {
        self.facts.owner.is_us()
    }

    /// The certificate of the control plane's CA in PEM, where there is one.
    pub fn ca(&self) -> Option<String> {
        let text = self.cas.get(&CaKind::Cluster)?;
        self.ca_rotation.published().or_else(|| String::from_utf8(text.clone()).ok())
    }

    /// The key that the host has proven to have, for pinning. None for a local one.
    pub fn host_key(&self) -> Option<&str> {
        self.host_key.as_deref()
    }

    /// What its encryption configuration has in addition to the key of the control plane.
    pub fn unmanaged(&self) -> Option<&UnmanagedEncryption> {
        self.facts.unmanaged.as_ref()
    }

    /// Whether the host is proven to have nothing of any control plane of this name.
    pub fn is_blank(&self) -> bool {
        self.facts.owner == Owner::Unowned && self.facts.keys.is_none()
    }

    /// What its API server runs.
    pub fn running(&self) -> Option<Settings> {
        self.facts.part(Component::ApiServer).running
    }

    /// Where a component is asked. One that is to get another address is at the one before until it restarts.
    pub(super) fn socket(
        &self,
        layout: &HostLayout,
        desired: &Desired,
        component: Component,
    ) -> SocketAddr {
        let mut socket = layout.socket(desired, component);
        if let Some(address) = self.addresses.get(&component) {
            socket.set_ip(*address);
        }
        socket
    }

    /// What its record states of an object of this kind and name.
    pub(super) fn marker(&self) -> Option<&Marker> {
        self.marker.as_ref()
    }

    /// Whether it can sign for clients of the API.
    pub(super) fn signs(&self) -> bool {
        let pair = self.pki.get(&CaKind::Cluster).map(|it| &it.ca);
        self.is_ours()
            && matches!(pair, Some(Pair { key: Found::Is(_), certificate: Found::Is(_) }))
    }

    /// Whether what is there is not as rendered, and yet no run's but ours: an apply has not come to its end.
    fn is_of_an_apply(&self, component: Component) -> bool {
        let on_disk = self.on_disk.get(&component);
        let is_what_runs = on_disk.is_some() && on_disk == self.host_state.started(component);
        is_what_runs || on_disk.is_some() && self.host_state.previous().is_some()
    }

    /// What an apply would repair here, but for certificates.
    pub(super) fn drift(&self, layout: &HostLayout, run_config: &RunConfig) -> Vec<String> {
        let name = &layout.name;
        if !self.facts.owner.is_us() {
            return vec![format!("{name}: the host has no record of the control plane")];
        }
        let mut found: Vec<_> =
            self.unmanaged().map(|it| format!("{name}: {it}")).into_iter().collect();
        for component in Component::ALL.iter().copied() {
            let (part, unit) = (self.facts.part(component), layout.unit(component));
            let is_newer = part.on_disk.is_some_and(|it| run_config.desired.version < it.version);
            if let Some((runs, called)) = self.mislabeled.get(&component) {
                found.push(format!("{name}: {unit} runs {runs}, not {called}"));
            } else if is_newer {
                // No apply takes it back.
            } else if self.edited.contains(&component) && self.is_of_an_apply(component) {
                found.push(format!(
                    "{name}: {unit} was given settings that the state does not have"
                ));
            } else if self.edited.contains(&component) {
                found.push(format!("{name}: {unit} or a file that it reads was edited"));
            } else if part.running.is_some_and(|it| !it.is_current) {
                found.push(format!("{name}: {unit} runs with earlier settings"));
            } else if self.released.contains(&component) {
                found.push(format!("{name}: {unit} is as an earlier provider version wrote it"));
            }
        }
        found.extend(self.pin_drift.iter().map(|it| format!("{name}: {it}")));
        if self.facts.keys.is_none() {
            found.push(format!("{name}: keys of the control plane are missing"));
        }
        if self.facts.stores_plaintext {
            found.push(format!(
                "{name}: {} stores Secrets unencrypted; an apply reverts it, restarts the API server and encrypts all Secrets again",
                layout.encryption()
            ));
        }
        match self.facts.rotation.next(&run_config.desired) {
            Some(Phase::Rewrite) => found.push(format!("{name}: {REWRITE_DUE}")),
            Some(_) => found.push(format!("{name}: {PHASE_DUE}")),
            None => {}
        }
        let is_sealed = match self.facts.bundle {
            StoredBundle::Absent => run_config.desired.recipients.is_empty(),
            StoredBundle::Stale | StoredBundle::Earlier(_) => false,
            StoredBundle::Current(_) => true,
        };
        // Of what is missing none is sealed.
        if !is_sealed && self.facts.keys.is_some() {
            found.push(format!("{name}: {OUTDATED}"));
        }
        found.extend((!self.ca_rotation.is_finished).then(|| format!("{name}: {UNFINISHED}")));
        found.extend(self.renewal.drift().map(|it| format!("{name}: {it}")));
        if !matches!(self.facts.owner, Owner::Ours { is_current: true }) {
            found.push(format!("{name}: its record is not up to date"));
        }
        found
    }
}

/// By which certificates are judged.
pub(super) fn now() -> OffsetDateTime {
    SystemTime::now().into()
}

/// Checks one host.
///
/// # Errors
/// It did not answer, or not completely: it is unobserved then.
pub(super) async fn observe(
    host: &Host,
    layout: &HostLayout,
    run_config: &RunConfig,
) -> Result<HostObservation, HostError> {
    let own = CaKind::OWN.map(|it| format!("{}/ca.crt", layout.ca(it)));
    let leaves = LEAVES.map(|(leaf, _)| layout.pki(&format!("{leaf}.crt")));
    let units = Component::ALL
        .iter()
        .flat_map(|it| [layout.unit_path(*it), environment_path(&layout.unit(*it))]);
    let secret = layout.pki(super::keys::SECRETBOX);
    let (desired, server) = (&run_config.desired, Component::ApiServer);
    let files =
        layout.wanted(desired, server, desired.version, &Keyring::default())?.files.into_iter();
    let in_part = files.map(|it| it.path).filter(|it| is_read_in_part(it));
    let paths: Vec<_> = own
        .into_iter()
        .chain(leaves)
        .chain(units)
        .chain([secret, layout.encryption(), layout.pki(super::rotation::KEYRING)])
        .chain(in_part)
        .collect();
    let claim = &run_config.own.claim;
    let names = [record_name(claim), HostState::name(claim), Sealed::name(claim)];
    let (facts, ca_rotation, renewal, records, contents) = tokio::try_join!(
        host.facts(request(layout, run_config)?),
        async { run_config.cas().observe(host).await },
        async { run_config.renewal(layout).observe(host, &run_config.hosts).await },
        async { host.records(&names.each_ref().map(String::as_str)).await },
        try_join_all(paths.iter().map(|it| content(host, it))),
    )?;
    let incomplete = |reason: String| HostError::Failed {
        host: layout.host.clone(),
        call: "report all that was asked".to_owned(),
        reason,
    };
    if let Some(file) = facts.files.iter().find(|it| it.kind() == file::Kind::StateUnknown) {
        let path = String::from_utf8_lossy(&file.path);
        return Err(incomplete(format!("{path}: {}", file.error)));
    }
    let Some(host_state) = HostState::of(&records, &run_config.own.claim) else {
        return Err(incomplete("its notes about the node cannot be read".to_owned()));
    };
    let contents: BTreeMap<String, Option<Vec<u8>>> = paths.into_iter().zip(contents).collect();
    assemble(
        &Raw { layout, run_config, facts: &facts, contents, host_state, ca_rotation },
        &records,
        host.key(),
        renewal,
    )
}

/// What a regular file holds. None: there is none.
pub(super) async fn content(host: &Host, path: &str) -> Result<Option<Vec<u8>>, HostError> {
    let read = host.read(path, 1 << 20).await?;
    let is_there = read.file.is_some_and(|it| it.kind() == file::Kind::Regular);
    Ok(is_there.then(|| read.content.to_vec()))
}

fn request(layout: &HostLayout, run_config: &RunConfig) -> Result<FactsRequest, HostError> {
    let mut files = Copies::FILES.map(|it| layout.pki(it)).to_vec();
    files.push(layout.pki(MARK));
    for component in Component::ALL {
        // With any key, for its path.
        let key = EncryptionKey::new(&format!("{}=", "A".repeat(43)));
        let wanted = layout.wanted(
            &run_config.desired,
            *component,
            run_config.desired.version,
            &Keyring::new(key),
        )?;
        files.extend(wanted.all().map(|it| it.path.clone()));
    }
    let own = CaKind::OWN.map(|it| format!("{}/ca.key", layout.ca(it)));
    let keys = Copies::KEYS.map(|it| layout.pki(it));
    let leaves = LEAVES.map(|(leaf, _)| layout.pki(&format!("{leaf}.key")));
    let keys = own.into_iter().chain(keys).chain(leaves);
    Ok(FactsRequest {
        units: Component::ALL.iter().map(|it| layout.unit(*it)).collect(),
        files: files.into_iter().map(Into::into).collect(),
        keys: keys.map(Into::into).collect(),
        projects: vec![Project::Kubernetes.name().to_owned()],
        ..FactsRequest::default()
    })
}

fn assemble(
    raw: &Raw<'_>,
    records: &[messages::Record],
    host_key: Option<&str>,
    renewal: Change,
) -> Result<HostObservation, HostError> {
    let (layout, run_config) = (raw.layout, raw.run_config);
    let all = [CaKind::Cluster, CaKind::FrontProxy, CaKind::Etcd];
    let pki: BTreeMap<_, _> = all.into_iter().map(|it| (it, raw.seen(it))).collect();
    let cas = CaKind::OWN.into_iter().filter_map(|it| {
        let content = raw.content(&format!("{}/ca.crt", layout.ca(it)))?;
        let rotated = raw.ca_rotation.ring.cas.get(it.file());
        Some((it, rotated.map_or_else(|| content.to_vec(), |it| it.trusted().into_bytes())))
    });
    let cas: BTreeMap<_, _> = cas.collect();
    let keyring = raw.keyring()?;
    let copies = Copies::of(raw, &pki, &cas);
    let keys = keys_id(raw, &pki, keyring.first.as_ref());
    let recorded = Recorded::of(records, &run_config.own.claim);
    let (mut parts, mut on_disk, mut edited) = (Vec::new(), BTreeMap::new(), BTreeSet::new());
    let (mut mislabeled, mut released) = (BTreeMap::new(), BTreeSet::new());
    let mut addresses = BTreeMap::new();
    for component in Component::ALL.iter().copied() {
        let PartOnDisk { part, started, address, is_released } = raw.part(component, &keyring)?;
        if is_released {
            released.insert(component);
        } else if !part.is_on_disk(run_config.desired.version) {
            edited.insert(component);
        }
        on_disk.extend(started.map(|it| (component, it)));
        addresses.extend(address.map(|it| (component, it)));
        mislabeled.extend(raw.mislabeled(component).map(|it| (component, it)));
        parts.push(part);
    }
    let sealed = Sealed::of(records, &run_config.own.claim);
    let (installed, pin_drift) = raw.installed();
    let encryption = raw.encryption();
    let facts = Facts {
        bundle: Sealed::seen(
            sealed,
            &run_config.desired,
            keys.as_ref(),
            (keyring.rotation, raw.ca_rotation.ring.revision),
        ),
        rotation: keyring.rotation,
        unmanaged: None,
        stores_plaintext: raw.host_state.is_begun
            && run_config.desired.needs_key(Component::ApiServer)
            && encryption.as_ref().is_ok_and(EncryptionFile::stores_plaintext),
        had_other_etcd: super::store::had_other_etcd(&recorded, run_config),
        machine: MachineId(raw.facts.machine_id.clone()),
        owner: run_config.own.owner(&recorded),
        keys,
        is_begun: raw.host_state.is_begun,
        installed,
        parts: parts.try_into().unwrap_or([Part::ABSENT; 3]),
        previous: raw.host_state.previous(),
        certificates: renewal.judge(raw.judge(&pki, copies)),
    };
    let accounts = raw.key(&layout.pki("sa.key"));
    Ok(HostObservation {
        facts,
        pki,
        cas,
        keyring,
        has_accounts: matches!(accounts, Found::Is(_)),
        encryption: (layout.encryption(), encryption),
        has_desired_issuers: raw.has_desired_issuers()?,
        copies,
        looping: raw.looping(),
        host_state: raw.host_state.clone(),
        ca_rotation: raw.ca_rotation.clone(),
        renewal,
        architecture: Architecture::of_kernel(&raw.facts.architecture),
        hostname: raw.facts.hostname.clone(),
        on_disk,
        addresses,
        edited,
        released,
        mislabeled,
        pin_drift,
        marker: Marker::of(records, &run_config.own.claim),
        host_key: host_key.map(str::to_owned),
    })
}
