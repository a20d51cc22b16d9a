//! The live state of one layer of a cluster, and the rule for the hosts that it can do without.

use std::collections::BTreeSet;
use std::fmt;

use super::Refusal;
use crate::etcd::quorum;
use crate::undecryptable::UndecryptableSecret;

/// The kind of a layer.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Role {
    /// The members of an etcd cluster.
    Etcd,
    /// API servers with their controller managers and schedulers.
    ControlPlane,
    /// The proxies of a load balancer.
    LoadBalancer,
}

/// The identity of a layer. Displays as `the etcd cluster "prod"`.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct LayerName {
    /// The kind of the layer.
    pub role: Role,
    /// The name of its resource.
    pub name: String,
}

/// The time for which hosts are out of service.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Absence {
    /// Seconds, as in a restart. A layer without redundancy may pause for that long.
    Brief,
    /// Until a person resumes the hosts.
    Lasting,
    /// The machines are about to be destroyed, with their disks.
    Final,
}

/// One observation of a layer.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Layer {
    /// The identity of the layer.
    pub name: LayerName,
    /// All hosts of the layer.
    pub hosts: BTreeSet<String>,
    /// The number of etcd's voters. For the other layers, and without a quorum, the number of hosts.
    pub size: usize,
    /// The hosts that answered.
    pub answering: BTreeSet<String>,
    /// The hosts on which clients may be using the service.
    pub serving: BTreeSet<String>,
    /// The serving hosts that can take over from another one. An API server that the load balancers still see as down cannot.
    pub reliable: BTreeSet<String>,
    /// The leader of etcd, or the holder of the virtual IP.
    pub active: Option<String>,
    /// True if etcd has found that its members have different data.
    pub is_corrupt: bool,
    /// A Secret that a ready API server cannot decrypt.
    pub undecryptable: Option<UndecryptableSecret>,
}

impl Layer {
    /// Returns a layer in which no host has answered.
    pub fn silent(name: LayerName, hosts: BTreeSet<String>) -> Self {
        Self {
            name,
            size: hosts.len(),
            hosts,
            answering: BTreeSet::new(),
            serving: BTreeSet::new(),
            reliable: BTreeSet::new(),
            active: None,
            is_corrupt: false,
            undecryptable: None,
        }
    }

    /// Lists the hosts on which the layer cannot rely.
    pub fn failed(&self) -> BTreeSet<String> {
        &self.hosts - &self.reliable
    }

    /// Checks that the layer can do without `hosts`. Hosts of other layers are ignored.
    ///
    /// # Errors
    /// Too few reliable hosts would remain, etcd's data is in doubt, or an API server would not become ready again.
    pub fn check(&self, hosts: &BTreeSet<String>, absence: Absence) -> Result<(), Refusal> {
        let leaving = hosts & &self.hosts;
        if leaving.is_empty() {
            return Ok(());
        }
        // Destroying the machine of a corrupt member is a repair. Its alarm makes that member unreliable.
        if self.is_corrupt && absence != Absence::Final {
            return Err(Refusal::Corrupt(self.name.clone()));
        }
        if let Some(secret) = &self.undecryptable
            && !self.serving.is_disjoint(&leaving)
        {
            return Err(Refusal::Undecryptable(secret.clone()));
        }
        let remaining = self.reliable.difference(&leaving).count();
        let needed = self.needed(&leaving, absence);
        if remaining < needed {
            return Err(Refusal::TooFew {
                layer: self.name.clone(),
                failed: self.failed().difference(&leaving).cloned().collect(),
                leaving: leaving.into_iter().collect(),
                remaining,
                needed,
            });
        }
        let loses_keys = self.name.role == Role::ControlPlane
            && absence == Absence::Final
            && self.answering.is_subset(&leaving);
        if loses_keys {
            return Err(Refusal::LastKeys(self.name.clone()));
        }
        Ok(())
    }

    /// Returns the number of reliable hosts that must remain.
    fn needed(&self, leaving: &BTreeSet<String>, absence: Absence) -> usize {
        let others = self.size.saturating_sub(1);
        match (self.name.role, absence) {
            // Without a quorum there is no service to interrupt, and a restart may bring it back.
            (Role::Etcd, Absence::Brief) if self.serving.is_empty() => 0,
            // One or two members have no redundancy to wait for.
            (Role::Etcd, Absence::Brief) => quorum(self.size).min(others),
            // A member that is down may be the one that the quorum needs back.
            (Role::Etcd, _) => quorum(self.size),
            _ if self.serving.is_disjoint(leaving) => 0,
            // An apply keeps two API servers as well (ADR 0028).
            (Role::ControlPlane, Absence::Brief) => others.min(2),
            (Role::ControlPlane, Absence::Lasting) => others.clamp(1, 2),
            (Role::ControlPlane | Role::LoadBalancer, Absence::Final)
            | (Role::LoadBalancer, Absence::Brief) => others.min(1),
            (Role::LoadBalancer, Absence::Lasting) => 1,
        }
    }
}

impl fmt::Display for LayerName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let kind = match self.role {
            Role::Etcd => "etcd cluster",
            Role::ControlPlane => "control plane",
            Role::LoadBalancer => "load balancer",
        };
        write!(f, "the {kind} {:?}", self.name)
    }
}

#[cfg(test)]
pub(super) mod tests {
    use super::*;

    pub(in crate::operation) fn names(letters: &str) -> BTreeSet<String> {
        letters.chars().map(String::from).collect()
    }

    /// Returns a layer on the hosts `all`, in which only those in `working` answer and serve.
    pub(in crate::operation) fn layer(role: Role, all: &str, working: &str) -> Layer {
        Layer {
            answering: names(working),
            serving: names(working),
            reliable: names(working),
            ..Layer::silent(LayerName { role, name: "prod".to_owned() }, names(all))
        }
    }

    #[test]
    fn allows_only_absences_that_the_layer_survives() {
        use Role::{ControlPlane, Etcd, LoadBalancer};
        // The last column has the answers for a brief, a lasting and a final absence.
        for (role, all, working, leaving, expected) in [
            (Etcd, "abc", "abc", "a", [true, true, true]),
            (Etcd, "abc", "ab", "a", [false, false, false]),
            (Etcd, "abc", "ab", "c", [true, true, true]),
            (Etcd, "abc", "", "c", [true, false, false]),
            (Etcd, "abcde", "abcd", "a", [true, true, true]),
            (Etcd, "abcde", "abcd", "ab", [false, false, false]),
            (Etcd, "a", "a", "a", [true, false, false]),
            (Etcd, "abc", "ab", "x", [true, true, true]),
            (ControlPlane, "abc", "abc", "a", [true, true, true]),
            (ControlPlane, "abc", "ab", "a", [false, false, true]),
            (ControlPlane, "abc", "a", "a", [false, false, false]),
            (ControlPlane, "abc", "a", "b", [true, true, true]),
            (ControlPlane, "a", "a", "a", [true, false, false]),
            (LoadBalancer, "ab", "ab", "a", [true, true, true]),
            (LoadBalancer, "ab", "a", "a", [false, false, false]),
            (LoadBalancer, "a", "a", "a", [true, false, true]),
        ] {
            let layer = layer(role, all, working);
            let allowed = [Absence::Brief, Absence::Lasting, Absence::Final]
                .map(|absence| layer.check(&names(leaving), absence).is_ok());
            assert_eq!(
                allowed, expected,
                "{role:?} on {all}, working {working}, leaving {leaving}"
            );
        }
    }

    #[test]
    fn keeps_ready_api_servers_while_secret_is_undecryptable() {
        let error = r#"unable to transform key "/registry/secrets/shop/db""#;
        let undecryptable = UndecryptableSecret::named_in(error);
        let layer = Layer { undecryptable, ..layer(Role::ControlPlane, "abcd", "abc") };
        assert!(matches!(layer.check(&names("a"), Absence::Brief), Err(Refusal::Undecryptable(_))));
        assert_eq!(layer.check(&names("d"), Absence::Brief), Ok(()));
    }

    #[test]
    fn keeps_every_quorum() {
        let subsets = |all: &BTreeSet<String>| -> Vec<String> {
            let pick = |bits: usize| {
                all.iter()
                    .enumerate()
                    .filter(|(at, _)| bits >> at & 1 == 1)
                    .map(|(_, host)| host.as_str())
                    .collect()
            };
            (0..1 << all.len()).map(pick).collect()
        };
        for all in ["abc", "abcd", "abcde"] {
            for working in subsets(&names(all)).iter().filter(|it| quorum(all.len()) <= it.len()) {
                for leaving in subsets(&names(all)) {
                    let remaining = names(working).difference(&names(&leaving)).count();
                    for absence in [Absence::Brief, Absence::Lasting, Absence::Final] {
                        let checked =
                            layer(Role::Etcd, all, working).check(&names(&leaving), absence);
                        assert_eq!(
                            checked.is_ok(),
                            quorum(all.len()) <= remaining,
                            "{working} - {leaving}"
                        );
                    }
                }
            }
        }
    }
}
