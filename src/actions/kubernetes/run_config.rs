//! What the actions know beyond the planner.

use std::collections::BTreeMap;
use std::sync::Arc;

use formats::renewal;
use host::{HostName, Hosts};
use planner::host::Placement;
use planner::kubernetes::{CaKind, Desired, Settings};
use planner::pki::rotation::{issuers, signer_directory};
use planner::pki::{Certificate, CertificateSpec, Profile, ProfileError};
use time::OffsetDateTime;

use super::HostLayout;
use super::observation::{LEAVES, now};
use super::recovery::Recovery;
use crate::actions::ca_rotation::CaSet;
use crate::actions::programs::Programs;
use crate::actions::record_name;
use crate::actions::renewal::Renewal;
use crate::actions::{OwnedResource, etcd};

/// The spec, and what stands around it.
#[derive(Clone, Debug)]
pub struct RunConfig {
    /// How errors call the control plane as a whole.
    pub called: HostName,
    /// What the planner achieves.
    pub desired: Desired,
    /// How certificates are made.
    pub certificates: CertificateSpec,
    /// Whose hosts they are.
    pub own: OwnedResource,
    /// The state has it: its creation came to an end.
    pub is_known: bool,
    /// What the API server of each node ran when it was last seen, by its key.
    pub last: BTreeMap<String, Settings>,
    /// Where the binaries come from.
    pub programs: Arc<Programs>,
    /// Who has the agents.
    pub hosts: Arc<Hosts>,
    /// Keys from a bundle. None: there is none, or no run needs it.
    pub recovery: Option<Recovery>,
    /// The cluster that holds the objects.
    pub etcd: etcd::Access,
}

impl RunConfig {
    pub(super) fn cas(&self) -> CaSet<'_> {
        CaSet {
            called: &self.called,
            directory: format!("{}/pki", super::layout::dir(&self.desired.name)),
            certificates: &self.certificates,
            etcd: Some(&self.etcd.ca),
        }
    }

    /// The CA of etcd that signs for API servers.
    pub(super) fn etcd_signer(&self) -> Option<Certificate> {
        issuers(&self.etcd.ca).into_iter().next()
    }

    /// Where the hosts of etcd have it.
    pub(super) fn etcd_signer_directory(&self) -> String {
        signer_directory(&self.etcd.ca, &etcd::ca(self.etcd.name.as_str()))
    }

    /// What renews the certificates of a node.
    pub(super) fn renewal<'a>(&self, layout: &'a HostLayout) -> Renewal<'a> {
        let ca = |which| match which {
            CaKind::Etcd => self.etcd_signer_directory(),
            own => layout.ca(own),
        };
        let lifetime = self.certificates.renewal_lifetime(layout.placement.is_local);
        let serving = self.desired.serving_certificates.iter();
        let settings = lifetime.map(|lifetime| renewal::Settings {
            lock: record_name(&self.own.claim),
            lifetime,
            certificates: LEAVES
                .map(|(leaf, of)| (layout.pki(&format!("{leaf}.crt")), ca(of)))
                .into(),
            endpoints: self.etcd.members.values().copied().collect(),
            credentials: super::layout::ETCD_CREDENTIALS.map(|it| layout.pki(it)),
            signs_with: None,
            approver: Some(renewal::Approver {
                server: self.desired.socket(layout.placement),
                pki: self.cas().directory,
                group: super::ADMINISTRATORS.to_owned(),
                serving_names: serving.flat_map(|it| it.names.clone()).collect(),
            }),
        });
        let of = format!("kubernetes-{}", self.desired.name);
        Renewal { of, root: &layout.root, binaries: layout.reported().binaries(), settings }
    }

    /// Whether a node at this place can have its certificates.
    ///
    /// # Errors
    /// A name or a time that no certificate can have.
    pub fn check_certificates(&self, placement: Placement) -> Result<(), ProfileError> {
        let all = [CaKind::Cluster, CaKind::FrontProxy, CaKind::Etcd];
        all.into_iter()
            .try_for_each(|it| it.leaves(&self.desired, &self.certificates, placement).map(drop))
    }

    /// The place of an issuer in the list whose CAs have all expired, and since when.
    pub fn expired_issuer(&self) -> Option<(usize, OffsetDateTime)> {
        let now = now();
        self.desired.jwt.iter().enumerate().find_map(|(at, it)| Some((at, it.expired(now)?)))
    }
}

/// Lists the certificates that the CA of the API signs for all nodes.
pub fn profiles(desired: &Desired, certificates: &CertificateSpec) -> Vec<Profile> {
    let leaves = |it: &Placement| CaKind::Cluster.leaves(desired, certificates, *it);
    desired.nodes.values().flat_map(|it| leaves(it).unwrap_or_default().into_values()).collect()
}
