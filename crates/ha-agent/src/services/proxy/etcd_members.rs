//! The list of etcd members that the proxy uses. etcd's own list replaces the configured one, so the proxy follows a change of the
//! members before the control plane is applied.

use std::collections::BTreeSet;
use std::net::SocketAddr;

use serde::{Deserialize, Serialize};

/// The configured members, and those that etcd has reported since. The proxy stores this value for its next start.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Members {
    configured: Vec<SocketAddr>,
    reported: BTreeSet<SocketAddr>,
}

impl Members {
    pub(super) fn configured(&self) -> &[SocketAddr] {
        &self.configured
    }

    /// Sets the members from the settings file. If they have changed, they replace etcd's list, which may be from before a restore.
    pub(super) fn set_configured(&mut self, members: &[SocketAddr]) {
        let set = |list: &[SocketAddr]| list.iter().copied().collect::<BTreeSet<_>>();
        if set(members) != set(&self.configured) {
            self.reported = set(members);
        }
        self.configured = members.to_vec();
    }

    /// Sets the list that the member `from` has reported. Ignores a list without `from`, whose addresses are not meant for this host.
    pub(super) fn set_reported(&mut self, from: SocketAddr, members: Vec<SocketAddr>) {
        if members.contains(&from) {
            self.reported = members.into_iter().collect();
        }
    }

    /// Lists the members to use, in the order of preference. During an outage, the configured members are tried as well.
    pub(super) fn in_use(&self, is_outage: bool) -> Vec<SocketAddr> {
        let mut members = self.configured.clone();
        if !is_outage {
            members.retain(|member| self.reported.contains(member));
        }
        let added = self.reported.iter().filter(|member| !self.configured.contains(member));
        members.extend(added);
        members
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn addresses(numbers: &[u8]) -> Vec<SocketAddr> {
        numbers.iter().map(|it| SocketAddr::from(([192, 0, 2, *it], 2379))).collect()
    }

    fn replaced() -> Members {
        let mut members = Members::default();
        members.set_configured(&addresses(&[3, 1, 2]));
        members.set_reported(addresses(&[2])[0], addresses(&[4, 2, 3]));
        members
    }

    #[test]
    fn follows_list_of_etcd() {
        assert_eq!(replaced().in_use(false), addresses(&[3, 2, 4]));
        assert_eq!(replaced().in_use(true), addresses(&[3, 1, 2, 4]));
    }

    #[test]
    fn discards_list_of_etcd_only_for_other_members() {
        let mut members = replaced();
        members.set_configured(&addresses(&[2, 3, 1]));
        assert_eq!(members.in_use(false), addresses(&[2, 3, 4]));
        members.set_configured(&addresses(&[5]));
        assert_eq!(members.in_use(false), addresses(&[5]));
    }

    #[test]
    fn ignores_list_without_its_sender() {
        let mut members = replaced();
        members.set_reported(addresses(&[2])[0], addresses(&[7, 8]));
        assert_eq!(members, replaced());
    }

    #[test]
    fn reads_file_of_release() {
        let text = include_str!(
            "../../../../../tests/fixtures/released/f6388b61/hosts/a/var/lib/kube-etcd-proxy-prod/members.json"
        );
        let members: Members = serde_json::from_str(text).unwrap();
        assert_eq!(members.configured().len(), 1);
        assert_eq!(members.in_use(false), members.configured());
    }
}
