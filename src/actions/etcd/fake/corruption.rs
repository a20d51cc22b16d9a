//! Silent corruption of a simulated member's data. A file in the data directory marks it, so it moves with the data.

use clients::etcd::AlarmType;
use testkit::hosts::FakeHost;

use super::flags::Flags;
use super::programs::Programs;
use crate::actions::machines::Hosts;

fn marker(flags: &Flags) -> String {
    format!("{}/member/wrong", flags.data_dir)
}

impl Programs {
    /// Changes a value in the data of the member that runs on `at`.
    pub(crate) fn corrupt(&self, hosts: &Hosts, at: &str) {
        hosts[at].edit(&marker(&self.running[at].flags), b"");
    }

    /// Returns true if a member runs on `at` with corrupt data.
    pub(crate) fn has_wrong_data(&self, hosts: &Hosts, at: &str) -> bool {
        self.on(at).is_some_and(|it| hosts[at].file(&marker(&it.flags)).is_some())
    }

    /// Returns the host of the cluster's leader.
    fn leader(&self, cluster: u64) -> Option<&String> {
        let leader = self.clusters.get(&cluster)?.leader?;
        self.running.iter().find(|it| it.1.member == leader).map(|it| it.0)
    }

    /// Gives a joining member the leader's data.
    pub(super) fn copy_wrong_data(
        &mut self,
        hosts: &Hosts,
        cluster: u64,
        (host, flags): (&FakeHost, &Flags),
    ) {
        if self.leader(cluster).is_some_and(|it| self.has_wrong_data(hosts, it)) {
            host.edit(&marker(flags), b"");
            self.violations.push(format!("{} copies the data of a corrupt leader", flags.name));
        }
    }

    /// Runs etcd's periodic check. The leader blames each follower whose hash differs from its own, or the member ID 0 if only one
    /// follower answers.
    pub(crate) fn check_hashes(&mut self, hosts: &Hosts) {
        for id in self.clusters.keys().copied().collect::<Vec<_>>() {
            let Some(leader) = self.leader(id) else { continue };
            let members = || self.running.iter().filter(|it| it.1.cluster == id);
            let reference = self.has_wrong_data(hosts, leader);
            let differing = members().filter(|it| self.has_wrong_data(hosts, it.0) != reference);
            let blamed = differing.map(|it| if members().count() < 3 { 0 } else { it.1.member });
            let alarms: Vec<_> = blamed.map(|it| (it, AlarmType::Corrupt.into())).collect();
            self.clusters.entry(id).or_default().alarms.extend(alarms);
        }
    }
}
