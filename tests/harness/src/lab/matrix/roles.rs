//! The roles that one host of a cluster has at a time, and their moves before a fault.

use crate::lab::availability::Topology;
use crate::lab::control_plane::LIMIT;
use crate::processes::until_within;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Role {
    /// The host holds the virtual IP.
    Holder,
    ControllerManager,
    Scheduler,
    EtcdLeader,
}

impl Role {
    pub(super) const ALL: [Self; 4] =
        [Self::Holder, Self::ControllerManager, Self::Scheduler, Self::EtcdLeader];

    /// Returns the program that has the role.
    fn program(self) -> &'static str {
        match self {
            Self::Holder => "keepalived",
            Self::ControllerManager => "kube-controller-manager",
            Self::Scheduler => "kube-scheduler",
            Self::EtcdLeader => "etcd",
        }
    }

    /// Returns the host of each role.
    fn hosts(on: &Topology<'_>) -> [usize; 4] {
        std::thread::scope(|scope| {
            let threads = Self::ALL.map(|role| scope.spawn(move || role.host(on)));
            threads.map(|thread| thread.join().unwrap())
        })
    }

    fn host(self, on: &Topology<'_>) -> usize {
        match self {
            Self::Holder => on.holder(),
            Self::EtcdLeader => on.etcd_leader(),
            _ => until_within(LIMIT, "a leader", || on.leader(self.program())),
        }
    }

    /// Moves the role to one of the hosts in `to`.
    fn give(self, on: &Topology<'_>, to: &[usize]) {
        if self == Self::EtcdLeader {
            return on.make_leader(to[0]);
        }
        let mut others: Vec<_> = on.servers.iter().copied().filter(|it| !to.contains(it)).collect();
        // The host with the role stops last, so that the role moves only once.
        let present = self.host(on);
        others.sort_by_key(|host| *host == present);
        let systemctl = |verb: &str| {
            for host in &others {
                on.lab.ssh(*host, &format!("systemctl {verb} {}-prod", self.program()));
            }
        };
        systemctl("stop");
        until_within(LIMIT, "the role moves", || to.contains(&self.host(on)).then_some(()));
        systemctl("start");
        // keepalived needs two passed checks before it may take over, and a host learns of its controller's lease as late.
        std::thread::sleep(std::time::Duration::from_secs(2));
    }
}

/// Returns the roles that must move, so that `host` has the `wanted` ones and no others. `hosts` has the host of each role.
fn misplaced(hosts: [usize; 4], host: usize, wanted: &[Role]) -> Vec<Role> {
    let roles = Role::ALL.into_iter().zip(hosts);
    let roles = roles.filter(|(role, at)| wanted.contains(role) != (*at == host));
    roles.map(|(role, _)| role).collect()
}

/// Returns the host for which [`arrange`] has to restart the fewest services.
pub(super) fn nearest(on: &Topology<'_>, wanted: &[Role]) -> usize {
    let hosts = Role::hosts(on);
    let restarts = |host: &usize| {
        misplaced(hosts, *host, wanted).iter().filter(|role| **role != Role::EtcdLeader).count()
    };
    on.servers.iter().copied().min_by_key(restarts).unwrap()
}

/// Gives this host the `wanted` roles, and takes all others from it.
pub(super) fn arrange(on: &Topology<'_>, host: usize, wanted: &[Role]) {
    for role in misplaced(Role::hosts(on), host, wanted) {
        let all = if role == Role::EtcdLeader { &on.members } else { &on.servers };
        let others: Vec<_> = all.iter().copied().filter(|it| *it != host).collect();
        role.give(on, if wanted.contains(&role) { std::slice::from_ref(&host) } else { &others });
    }
}
