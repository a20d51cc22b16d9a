//! The configuration of one run on an etcd cluster, and the certificate profiles that follow from it.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::Arc;

use formats::etcd_proxy::SERVER_NAME;
use formats::renewal;
use host::{HostName, Hosts};
use planner::etcd::{ClusterId, Desired, Evidence, Settings};
use planner::host::Placement;
use planner::pki::{self, CertificateSpec, Profile, ProfileError, Usage};

use super::layout::HostLayout;
use crate::drivers::ca_rotation::{CaSet, Rotation};
use crate::drivers::etcd_client::{SERVER, certificates};
use crate::drivers::programs::Programs;
use crate::drivers::renewal::Renewal;
use crate::drivers::{OwnedResource, record_name};

/// The planner's desired state, with the other settings and the prior state that a run needs.
#[derive(Clone, Debug)]
pub struct RunConfig {
    /// The name of the whole cluster in error messages.
    pub called: HostName,
    /// The desired state for the planner.
    pub desired: Desired,
    /// The settings for the CA and the certificates.
    pub certificates: CertificateSpec,
    /// The identity of the resource that owns the hosts.
    pub own: OwnedResource,
    /// The etcd cluster ID in the Terraform state.
    pub known: Option<ClusterId>,
    /// The etcd cluster ID before this update. Unlike `known`, it is also set if the update restores.
    pub previous: Option<ClusterId>,
    /// The generation of the last restore in the Terraform state.
    pub generation: u64,
    /// The user confirms that unreachable control planes trust the new CA.
    pub clients_trust_new_ca: bool,
    /// The names of the recorded control planes that the user has given up.
    pub lost_control_planes: BTreeSet<String>,
    /// The settings that each member was last seen running with, by fleet key.
    pub last: BTreeMap<String, Settings>,
    /// The results of earlier comparisons of the members' data.
    pub evidence: Evidence,
    /// The source of the etcd binaries.
    pub programs: Arc<Programs>,
    /// The pool of host connections, which also provides the agent binaries.
    pub hosts: Arc<Hosts>,
}

pub(super) const PEER: &str = "peer";

impl RunConfig {
    pub(super) fn cas(&self) -> CaSet<'_> {
        CaSet {
            called: &self.called,
            directory: certificates(self.desired.name.as_str()),
            certificates: &self.certificates,
            etcd: None,
        }
    }

    /// Returns the service that renews the certificates of this host, and signs renewal requests from API servers.
    pub(super) fn renewal<'a>(&self, layout: &'a HostLayout) -> Renewal<'a> {
        let lifetime = self.certificates.renewal_lifetime(layout.placement.is_local);
        let settings = lifetime.map(|lifetime| renewal::Settings {
            lock: record_name(&self.own.claim),
            lifetime,
            certificates: [SERVER, PEER].map(|it| (layout.certificate(it), layout.ca())).into(),
            endpoints: vec![(layout.placement.address, self.desired.ports.client).into()],
            credentials: [layout.certificate("ca"), layout.certificate(SERVER), layout.key(SERVER)],
            approver: None,
            signs_with: Some(layout.ca()),
        });
        let of = format!("etcd-{}", self.desired.name);
        Renewal { of, root: &layout.root, binaries: &layout.binaries, settings }
    }

    /// Returns the profiles of a member's certificates, by name. `runs` is the address on which the member listens now. If it differs
    /// from the configured address, the certificates include both, because the member is reached at `runs` until it restarts.
    /// `rotation` has the CA that signs them.
    ///
    /// # Errors
    /// A name or a lifetime is not valid in a certificate.
    pub fn leaves(
        &self,
        layout: &HostLayout,
        runs: Option<IpAddr>,
        rotation: &Rotation,
    ) -> Result<BTreeMap<String, Profile>, ProfileError> {
        // A name that the CA's constraints forbid would invalidate the whole certificate. API servers then do without their proxy.
        let for_proxies = Some(SERVER_NAME).filter(|it| rotation.may_sign(it));
        leaves(&self.certificates, layout.placement, runs, for_proxies)
    }

    pub(super) fn ca(&self) -> pki::CaSpec {
        let common_name = format!("etcd-{}", self.desired.name);
        pki::CaSpec { common_name, lifetime: self.certificates.ca_validity }
    }
}

/// Lists the certificates that a CA must be able to sign for all members.
pub fn profiles(desired: &Desired, certificates: &CertificateSpec) -> Vec<Profile> {
    let members = desired.members.values();
    members
        .flat_map(|it| leaves(certificates, *it, None, None).unwrap_or_default().into_values())
        .collect()
}

fn leaves(
    certificates: &CertificateSpec,
    placement: Placement,
    runs: Option<IpAddr>,
    for_proxies: Option<&str>,
) -> Result<BTreeMap<String, Profile>, ProfileError> {
    let mut names = vec![placement.address.to_string()];
    names.extend(runs.filter(|it| *it != placement.address).map(|it| it.to_string()));
    if placement.is_local {
        // Peers also check a connection's source address against the certificate.
        names.push("127.0.0.1".to_owned());
    }
    names.extend(certificates.extra_sans.iter().cloned());
    // etcd's JSON gateway connects to its own member, with the server certificate as its client certificate.
    let usages = [Usage::Server, Usage::Client];
    let leaf = |(name, common_name, more): (&str, &str, Option<&str>)| {
        let names = names.iter().map(String::as_str).chain(more);
        Ok((
            name.to_owned(),
            Profile::new((common_name, None), names, usages, certificates.validity)?,
        ))
    };
    [(SERVER, "etcd-server", for_proxies), (PEER, "etcd-peer", None)]
        .into_iter()
        .map(leaf)
        .collect()
}
