//! Tests of connections to as many hosts as a large node pool has. One lab host with many addresses stands in for them.

use std::time::{Duration, Instant};

use futures_util::future::join_all;
use harness::lab::Lab;
use host::ssh::{Connection, Target};
use host::{Hosts, Transport, WaitPolicy};
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

use super::login::SshAgent;
use super::{bastion, block_on, chain, configure, connection, root, target, works};

const HOSTS: usize = 100;
const OPEN_FILES: u64 = 128;

mod soak {
    use super::*;

    #[test]
    fn connects_hundred_hosts_within_limits() {
        let Some(lab) = Lab::with_plain_hosts(2) else { return };
        let network = lab.address(1).rsplit_once('.').unwrap().0;
        let addresses: Vec<_> = (100..100 + HOSTS).map(|it| format!("{network}.{it}")).collect();
        let add =
            format!("for it in {}; do ip address add $it/32 dev lo; done", addresses.join(" "));
        lab.ssh(1, &add);
        // Real hosts would get one login each. The bastion keeps the default of ten.
        configure(&lab, 1, "MaxStartups 200");
        works(&root(&lab, 1));
        let agent = SshAgent::with(&[&lab.key()]);
        let direct = Connection {
            key: agent.key(None),
            host_key_alias: Some(lab.address(1).to_owned()),
            // All logins share the processors of this machine.
            connect_timeout: Duration::from_mins(2),
            ..connection(&lab)
        };
        let bastions =
            vec![bastion(&lab, 0, Connection { host_key_alias: None, ..direct.clone() })];
        let usual = getrlimit(Resource::Nofile);
        setrlimit(Resource::Nofile, Rlimit { current: Some(OPEN_FILES), ..usual }).unwrap();
        let failures = [direct.clone(), Connection { bastions, ..direct }]
            .map(|it| block_on(connect_all(&target(&lab, 1, it), &addresses)));
        setrlimit(Resource::Nofile, usual).unwrap();
        assert!(failures.iter().all(Vec::is_empty), "{failures:#?}");
    }
}

/// Connects to all addresses at the same time, and then makes a call on each connection. Returns the errors.
async fn connect_all(like: &Target, addresses: &[String]) -> Vec<String> {
    let (pool, began) = (Hosts::new("a test".to_owned(), None), Instant::now());
    let connecting = addresses.iter().map(async |address| {
        let transport = Transport::Ssh(Target { address: address.clone(), ..like.clone() });
        let target = host::Target { name: address.replace('.', "-").parse().unwrap(), transport };
        pool.connect(&target, WaitPolicy::Once).await
    });
    let hosts = join_all(connecting).await;
    let answers = join_all(hosts.into_iter().map(async |it| it?.names("/").await)).await;
    eprintln!("{HOSTS} hosts, {} bastions: {:?}", like.connection.bastions.len(), began.elapsed());
    answers.iter().filter_map(|it| Some(chain(it.as_ref().err()?))).collect()
}
