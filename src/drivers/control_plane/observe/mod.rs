//! The observation of one host through its agent. The components themselves are probed in `readiness`.
#![expect(clippy::disallowed_methods, reason = "judges certificates by the clock")]

pub(super) mod cluster;
pub(super) mod discovery;
pub(super) mod encryption;
pub(super) mod host_facts;
pub(super) mod readiness;
pub(super) mod running;
mod service_route;

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};
use std::time::{Duration, SystemTime};

use formats::etcd_proxy::Status;
use formats::service::environment_path;
use futures_util::future::try_join_all;
use host::messages::{self, FactsRequest, file};
use host::{Host, HostError};
use planner::artifacts::{Architecture, Project};
use planner::control_plane::{
    CaKind, Component, Desired, EncryptionFile, EncryptionKey, EtcdEndpoint, Facts, Keyring,
    Minors, Part, Settings, StartSettings, UnmanagedEncryption, Version, has_issuers,
    is_secret_file,
};
use planner::host::{MachineId, Owner};
use planner::launch::Launched;
use planner::pki::{Found, Pair, Seen};
use time::OffsetDateTime;

use self::host_facts::{FileDifference, HostReply, PartOnDisk};
use super::journal::HostState;
use super::keys::sealed_bundle::Sealed;
use super::keys::{Copies, keys_id};
use super::layout::HostLayout;
use super::perform::etcd_proxy::{self, Proxy};
use super::run_config::RunConfig;
use crate::drivers::ca_rotation::{MARK, Rotation};
use crate::drivers::journal::Journal as _;
use crate::drivers::renewal::Change;
use crate::drivers::{Marker, Recorded, SeenHost, launches, record_name};

/// The leaf certificates of a node, each with the CA that signs it.
pub(super) const LEAVES: [(&str, CaKind); 6] = [
    ("apiserver", CaKind::Cluster),
    ("apiserver-kubelet-client", CaKind::Cluster),
    ("controller-manager", CaKind::Cluster),
    ("scheduler", CaKind::Cluster),
    ("front-proxy-client", CaKind::FrontProxy),
    ("apiserver-etcd-client", CaKind::Etcd),
];

/// The observed state of a host that answered every request.
#[derive(Clone, Debug)]
pub struct HostObservation {
    pub(super) facts: Facts,
    /// True if the run sends the Service `kubernetes` through the load balancers.
    pub has_service_endpoints: bool,
    pub(super) pki: BTreeMap<CaKind, Seen>,
    /// The trusted certificates of the cluster CA and the front proxy CA, in PEM.
    pub(super) cas: BTreeMap<CaKind, Vec<u8>>,
    /// The encryption keys for Secrets, and the keys that rotations have generated.
    pub(super) keyring: Keyring,
    /// True if the host has the service account key.
    pub(super) has_accounts: bool,
    /// The path of the encryption configuration, and its content or the reason why it is unreadable.
    pub(super) encryption: (String, Result<EncryptionFile, String>),
    /// True if the authentication configuration lists exactly the desired OIDC issuers.
    pub(super) has_desired_issuers: bool,
    pub(super) copies: Copies,
    /// The components that have exited several times since they were started, and have no process now.
    pub(super) looping: BTreeSet<Component>,
    /// The age of the API server's process.
    pub(super) server_age: Duration,
    pub(super) host_state: HostState,
    pub(super) renewal: Change,
    pub(super) proxy: Proxy,
    /// The progress of the CA rotation.
    pub ca_rotation: Rotation,
    pub(super) architecture: Option<Architecture>,
    /// The kernel's hostname, which the components use in their leases.
    pub(super) hostname: String,
    /// The record and the process of each component.
    pub(super) launched: BTreeMap<Component, Launched<StartSettings>>,
    /// The components whose unit or files are not the desired ones.
    pub(super) differences: BTreeMap<Component, FileDifference>,
    /// The running version and the recorded version of each component for which they differ.
    pub(super) mislabeled: BTreeMap<Component, (Version, Version)>,
    /// The drift line for installed binaries that do not match a pinned checksum.
    pub(super) pin_drift: Option<String>,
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
    /// Returns true if the host belongs to the control plane.
    pub fn is_ours(&self) -> bool {
        self.facts.owner.is_us()
    }

    /// Returns the CA certificates of the API in PEM, if the host has them.
    pub fn ca(&self) -> Option<String> {
        let text = self.cas.get(&CaKind::Cluster)?;
        self.ca_rotation.published().or_else(|| String::from_utf8(text.clone()).ok())
    }

    /// Returns the SSH host key that the host presented, for pinning. A local host has none.
    pub fn host_key(&self) -> Option<&str> {
        self.host_key.as_deref()
    }

    /// Returns the entries of the encryption configuration that the provider does not manage.
    pub fn unmanaged(&self) -> Option<&UnmanagedEncryption> {
        self.facts.unmanaged.as_ref()
    }

    /// Returns true if the host has neither a record nor the keys of a control plane with this name.
    pub fn is_blank(&self) -> bool {
        self.facts.owner == Owner::Unowned && self.facts.keys.is_none()
    }

    /// Returns the settings of the running API server.
    pub fn running(&self) -> Option<Settings> {
        self.facts.part(Component::ApiServer).running
    }

    /// Returns the minor versions as which the API server acts and has acted.
    pub fn minors(&self) -> Minors {
        self.facts.minors
    }

    /// Returns the etcd members that the running API server uses, unless they are the desired ones.
    pub fn etcd_servers(&self) -> Option<&[EtcdEndpoint]> {
        self.facts.etcd_servers.as_deref()
    }

    /// Returns true if the running API server reaches etcd through the proxy.
    pub fn uses_proxy(&self) -> bool {
        self.proxy.is_in_use
    }

    /// Returns the components that run another version than `version` or outdated settings, each with the version that it runs.
    pub fn outdated(&self, version: Version) -> Vec<(Component, Version)> {
        let outdated = self.facts.which(|it| it.runs_other(version)).into_iter();
        outdated.filter_map(|it| Some((it, self.facts.part(it).running?.version))).collect()
    }

    /// Returns the address at which to probe a component. After a change of address, it listens on the old one until it restarts.
    pub(super) fn socket(
        &self,
        layout: &HostLayout,
        desired: &Desired,
        component: Component,
    ) -> SocketAddr {
        let mut socket = layout.socket(desired, component);
        let bound =
            running::flag(&self.launched[&component].process().arguments, "--bind-address=");
        if let Some(address) = bound.and_then(|it| it.parse::<IpAddr>().ok()) {
            socket.set_ip(address);
        }
        socket
    }

    /// Returns the ownership marker that the host has for a control plane with this name.
    pub(super) fn marker(&self) -> Option<&Marker> {
        self.marker.as_ref()
    }

    /// Returns true if the host has the cluster CA and can sign client certificates.
    pub(super) fn signs(&self) -> bool {
        let pair = self.pki.get(&CaKind::Cluster).map(|it| &it.ca);
        self.is_ours()
            && matches!(pair, Some(Pair { key: Found::Is(_), certificate: Found::Is(_) }))
    }
}

/// Returns the current time, against which certificates are checked.
pub(super) fn now() -> OffsetDateTime {
    SystemTime::now().into()
}

/// Observes one host.
///
/// # Errors
/// Fails if any request fails. The host then counts as unobserved.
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
    let in_part = files.map(|it| it.path).filter(|it| is_secret_file(it) || has_issuers(it));
    let paths: Vec<_> = own
        .into_iter()
        .chain(leaves)
        .chain(units)
        .chain([secret, layout.encryption(), layout.pki(super::keys::rotation::KEYRING)])
        .chain(in_part)
        .collect();
    let claim = &run_config.own.claim;
    let names = [record_name(claim), HostState::name(claim), Sealed::name(claim)];
    let mut request = request(layout, run_config)?;
    let facts = async {
        let read = async |it: &Component| {
            let record = launches::read(host, &layout.unit(*it)).await?;
            Ok::<_, HostError>(record.map(|record| (*it, record)))
        };
        let found = try_join_all(Component::ALL.iter().map(read)).await?;
        let found: BTreeMap<_, _> = found.into_iter().flatten().collect();
        for record in found.values() {
            launches::add_files(&mut request, Some(record));
        }
        Ok((host.facts(request).await?, found))
    };
    let ((facts, launches), ca_rotation, renewal, proxy, records, contents) = tokio::try_join!(
        facts,
        async { run_config.cas().observe(host).await },
        async { run_config.renewal(layout).observe(host, &run_config.hosts).await },
        etcd_proxy::status(host, &desired.name),
        async { host.records(&names.each_ref().map(String::as_str)).await },
        try_join_all(paths.iter().map(|it| content(host, it))),
    )?;
    let incomplete = |reason: String| HostError::Failed {
        host: layout.host.clone(),
        call: "read the state of the node".to_owned(),
        reason,
    };
    if let Some(file) = facts.files.iter().find(|it| it.kind() == file::Kind::StateUnknown) {
        let path = String::from_utf8_lossy(&file.path);
        return Err(incomplete(format!("{path}: {}", file.error)));
    }
    let Some(host_state) = HostState::of(&records, &run_config.own.claim) else {
        return Err(incomplete("the node's journal on the host is unreadable".to_owned()));
    };
    let contents: BTreeMap<String, Option<Vec<u8>>> = paths.into_iter().zip(contents).collect();
    assemble(
        &HostReply {
            layout,
            run_config,
            facts: &facts,
            contents,
            host_state,
            ca_rotation,
            launches,
        },
        &records,
        host.key(),
        (renewal, proxy.as_ref()),
    )
}

/// Reads a regular file. Returns `None` if there is none at `path`.
pub(super) async fn content(host: &Host, path: &str) -> Result<Option<Vec<u8>>, HostError> {
    let read = host.read(path, 1 << 20).await?;
    let is_there = read.file.is_some_and(|it| it.kind() == file::Kind::Regular);
    Ok(is_there.then(|| read.content.to_vec()))
}

fn request(layout: &HostLayout, run_config: &RunConfig) -> Result<FactsRequest, HostError> {
    let mut files = Copies::FILES.map(|it| layout.pki(it)).to_vec();
    files.push(layout.pki(MARK));
    files.extend(layout.proxy_files());
    for component in Component::ALL {
        // Use a dummy key, so that the files which need a key are listed too.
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
    raw: &HostReply<'_>,
    records: &[messages::Record],
    host_key: Option<&str>,
    (renewal, proxy): (Change, Option<&Status>),
) -> Result<HostObservation, HostError> {
    let (layout, run_config) = (raw.layout, raw.run_config);
    let all = [CaKind::Cluster, CaKind::FrontProxy, CaKind::Etcd];
    let pki: BTreeMap<_, _> = all.into_iter().map(|it| (it, raw.seen(it))).collect();
    let cas = CaKind::OWN.into_iter().filter_map(|kind| {
        let content = raw.content(&format!("{}/ca.crt", layout.ca(kind)))?;
        let rotated = raw.ca_rotation.ring.cas.get(kind.file());
        Some((kind, rotated.map_or_else(|| content.to_vec(), |it| it.trusted().into_bytes())))
    });
    let cas: BTreeMap<_, _> = cas.collect();
    let (keyring, proxy) = (raw.keyring()?, raw.proxy(proxy)?);
    let copies = Copies::of(raw, &pki, &cas);
    let keys = keys_id(raw, &pki, keyring.first.as_ref());
    let recorded = Recorded::of(records, &run_config.own.claim);
    let mut parts = Vec::new();
    let mut launched = BTreeMap::new();
    let mut mislabeled = BTreeMap::new();
    let mut differences = BTreeMap::new();
    for component in Component::ALL.iter().copied() {
        let found: PartOnDisk = raw.part(component, &keyring, proxy.route)?;
        differences.extend(found.difference.map(|it| (component, it)));
        mislabeled.extend(raw.mislabeled(component, &found.launched).map(|it| (component, it)));
        launched.insert(component, found.launched);
        parts.push(found.part);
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
        had_other_etcd: super::perform::etcd_requests::had_other_etcd(&recorded, run_config),
        is_failing: false,
        lacks_keys: encryption
            .as_ref()
            .is_ok_and(|it| keyring.decrypts_more_than(it, &run_config.desired)),
        minors: raw.minors(),
        etcd_servers: raw.other_etcd_servers(),
        proxy: proxy.state,
        socket: running::socket(raw.server_arguments()),
        machine: MachineId(raw.facts.machine_id.clone()),
        owner: run_config.own.owner(&recorded),
        keys,
        is_begun: raw.host_state.is_begun,
        installed,
        parts: parts.try_into().unwrap_or([Part::ABSENT; 3]),
        previous: raw.host_state.previous(),
        certificates: renewal.judge(raw.judge(&pki, copies), run_config.desired.outdated_renewal()),
    };
    let accounts = raw.key(&layout.pki("sa.key"));
    Ok(HostObservation {
        facts,
        pki,
        cas,
        keyring,
        has_service_endpoints: !run_config.desired.service_endpoints.is_empty(),
        has_accounts: matches!(accounts, Found::Is(_)),
        encryption: (layout.encryption(), encryption),
        has_desired_issuers: raw.has_desired_issuers()?,
        copies,
        looping: raw.looping(),
        server_age: Duration::from_secs(raw.unit(Component::ApiServer).map_or(0, |it| it.age)),
        host_state: raw.host_state.clone(),
        ca_rotation: raw.ca_rotation.clone(),
        renewal,
        proxy,
        architecture: Architecture::of_kernel(&raw.facts.architecture),
        hostname: raw.facts.hostname.clone(),
        launched,
        differences,
        mislabeled,
        pin_drift,
        marker: Marker::of(records, &run_config.own.claim),
        host_key: host_key.map(str::to_owned),
    })
}
