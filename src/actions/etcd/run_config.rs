//! What the actions know beyond the planner.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;

use formats::renewal;
use host::{HostName, Hosts};
use planner::etcd::{ClusterId, Desired, Settings};
use planner::host::Placement;
use planner::pki::{self, CertificateSpec, Profile, ProfileError, Usage};

use super::layout::HostLayout;
use crate::actions::OwnedResource;
use crate::actions::ca_rotation::CaSet;
use crate::actions::programs::Programs;
use crate::actions::record_name;
use crate::actions::renewal::Renewal;

/// The spec, and what stands around it.
#[derive(Clone, Debug)]
pub struct RunConfig {
    /// How errors call the cluster as a whole.
    pub called: HostName,
    /// What the planner achieves.
    pub desired: Desired,
    /// How certificates are made.
    pub certificates: CertificateSpec,
    /// Whose hosts they are.
    pub own: OwnedResource,
    /// The cluster that the state knows.
    pub known: Option<ClusterId>,
    /// The last restore that the state knows of.
    pub generation: u64,
    /// The user states that control planes which cannot be reached have the new CA.
    pub clients_trust_new_ca: bool,
    /// What ran on each member when it was last seen, by its key.
    pub last: BTreeMap<String, Settings>,
    /// Where the binary comes from.
    pub programs: Arc<Programs>,
    /// Who has the agents.
    pub hosts: Arc<Hosts>,
}

/// The names of the leaves, as in paths and for people.
pub(super) const SERVER: &str = "server";
pub(super) const PEER: &str = "peer";

impl RunConfig {
    pub(super) fn cas(&self) -> CaSet<'_> {
        CaSet {
            called: &self.called,
            directory: super::layout::certificates(self.desired.name.as_str()),
            certificates: &self.certificates,
            etcd: None,
        }
    }

    /// What renews the certificates of a host, and those of API servers that ask for it.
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

    /// What a host is to have of certificates. `runs`: where its member listens until it is restarted, if that is not where
    /// it is to be: until then it is reached there.
    ///
    /// # Errors
    /// A name or a time that no certificate can have.
    pub fn leaves(
        &self,
        layout: &HostLayout,
        runs: Option<IpAddr>,
    ) -> Result<BTreeMap<String, Profile>, ProfileError> {
        leaves(&self.certificates, layout.placement, runs)
    }

    pub(super) fn ca(&self) -> pki::CaSpec {
        let common_name = format!("etcd-{}", self.desired.name);
        pki::CaSpec { common_name, lifetime: self.certificates.ca_validity }
    }
}

/// Lists the certificates that the CA signs for all members.
pub fn profiles(desired: &Desired, certificates: &CertificateSpec) -> Vec<Profile> {
    let members = desired.members.values();
    members
        .flat_map(|it| leaves(certificates, *it, None).unwrap_or_default().into_values())
        .collect()
}

fn leaves(
    certificates: &CertificateSpec,
    placement: Placement,
    runs: Option<IpAddr>,
) -> Result<BTreeMap<String, Profile>, ProfileError> {
    let mut names = vec![placement.address.to_string()];
    names.extend(runs.filter(|it| *it != placement.address).map(|it| it.to_string()));
    if placement.is_local {
        // Members are also judged by the address that they come from.
        names.push("127.0.0.1".to_owned());
    }
    names.extend(certificates.extra_sans.iter().cloned());
    // A server shows its certificate as a client of itself, behind its JSON gateway.
    let usages = [Usage::Server, Usage::Client];
    let leaf = |common_name: &str| {
        Profile::new((common_name, None), &names, usages, certificates.validity)
    };
    let leaves = [(SERVER, "etcd-server"), (PEER, "etcd-peer")];
    leaves.into_iter().map(|(name, cn)| Ok((name.to_owned(), leaf(cn)?))).collect()
}
