//! The inputs of a run: the planner's desired state, and the settings that only the driver needs.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::sync::Arc;

use formats::renewal;
use host::{HostName, Hosts, Target};
use planner::control_plane::{CaKind, Desired, Settings};
use planner::endpoint::HealthCheck;
use planner::host::Placement;
use planner::pki::rotation::{issuers, signer_directory};
use planner::pki::{Certificate, CertificateSpec, Profile, ProfileError};
use tfplugin::value::Secret;
use time::OffsetDateTime;

use super::HostLayout;
use super::keys::etcd_recovery::EtcdRecovery;
use super::keys::recovery::Recovery;
use super::observe::{LEAVES, now};
use crate::drivers::ca_rotation::CaSet;
use crate::drivers::programs::Programs;
use crate::drivers::renewal::Renewal;
use crate::drivers::{OwnedResource, etcd_client, record_name};

/// The desired state of a control plane and the other inputs of one run.
#[derive(Clone, Debug)]
pub struct RunConfig {
    /// The name of the whole control plane in error messages.
    pub called: HostName,
    /// The desired state for the planner.
    pub desired: Desired,
    /// The settings for CAs and certificates.
    pub certificates: CertificateSpec,
    /// The identity and record with which the resource claims its hosts.
    pub own: OwnedResource,
    /// True if the create has finished, so that the control plane is in the Terraform state.
    pub is_known: bool,
    /// The API servers that the load balancers know: those of the last successful apply. `None` without a state.
    pub balanced: Option<BTreeSet<SocketAddr>>,
    /// The health checks of the load balancers, before and after this apply.
    pub health_checks: BTreeSet<HealthCheck>,
    /// The minor version as which the API servers acted after the last successful apply.
    pub applied_minor: Option<u16>,
    /// The last observed settings of each node's API server, by node name.
    pub last: BTreeMap<String, Settings>,
    /// The source of the Kubernetes binaries.
    pub programs: Arc<Programs>,
    /// The provider's host connector, which has the agent binaries.
    pub hosts: Arc<Hosts>,
    /// The keys from a recovery bundle. `None` if there is no bundle or this run does not need it.
    pub recovery: Option<Recovery>,
    /// The inputs for the bundle in etcd. `None` if the user has given a bundle, or if this run cannot need one.
    pub etcd_recovery: Option<EtcdRecovery>,
    /// The provider's age identity, which opens the recovery bundles in etcd.
    pub identity: Option<Secret<String>>,
    /// True if a create may find an existing cluster's data in etcd. The Service `kubernetes` then keeps the route that it has in that data.
    pub is_route_open: bool,
    /// The hosts in `migrate_from`, if this run creates the control plane.
    pub old_hosts: Option<Vec<Target>>,
    /// The etcd cluster that stores the objects.
    pub etcd: etcd_client::Access,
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

    /// Returns the etcd CA that signs the client certificates of API servers.
    pub(super) fn etcd_signer(&self) -> Option<Certificate> {
        issuers(&self.etcd.ca).into_iter().next()
    }

    /// Returns the directory of that CA on the etcd hosts.
    pub(super) fn etcd_signer_directory(&self) -> String {
        signer_directory(&self.etcd.ca, &etcd_client::ca(self.etcd.name.as_str()))
    }

    /// Returns the configuration of the service that renews a node's certificates.
    pub(super) fn renewal<'a>(&self, layout: &'a HostLayout) -> Renewal<'a> {
        let ca = |which| match which {
            CaKind::Etcd => self.etcd_signer_directory(),
            own => layout.ca(own),
        };
        let lifetime = self.certificates.renewal_lifetime(layout.placement.is_local);
        let desired = &self.desired;
        let serving = desired.serving_certificates.iter();
        let dns = desired.service_cidrs.first().map(|it| (it.dns_address(), 53).into());
        let controllers = super::perform::handover::CONTROLLERS.into_iter();
        let controllers = controllers.map(|it| (it.program().to_owned(), layout.unit(it)));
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
                controllers: controllers.filter(|_| !layout.placement.is_local).collect(),
                dns: dns.filter(|_| !layout.placement.is_local),
                service: (!desired.service_endpoints.is_empty()).then(|| {
                    renewal::ServiceEndpoints {
                        balancers: desired.service_endpoints.iter().copied().collect(),
                        servers: desired.nodes.values().map(|it| desired.socket(*it)).collect(),
                    }
                }),
            }),
        });
        let of = format!("kubernetes-{}", self.desired.name);
        Renewal { of, root: &layout.root, binaries: layout.reported().binaries(), settings }
    }

    /// Checks that certificates can be issued for a node with this placement.
    ///
    /// # Errors
    /// Fails if a name or a lifetime cannot be put into a certificate.
    pub fn check_certificates(&self, placement: Placement) -> Result<(), ProfileError> {
        let all = [CaKind::Cluster, CaKind::FrontProxy, CaKind::Etcd];
        all.into_iter()
            .try_for_each(|it| it.leaves(&self.desired, &self.certificates, placement).map(drop))
    }

    /// Returns the index of the first OIDC issuer whose CA certificates have all expired, and the time at which the last one did.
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
