//! The check that a kubeadm control plane has stopped, and the connection to its etcd.

use std::collections::BTreeMap;
use std::io;
use std::path::Path;

use clients::etcd::{Api, Credentials};
use formats::backup::Proof;
use futures_util::future::join_all;
use host::messages::FactsRequest;
use host::{Host, Hosts, Target};
use planner::control_plane::Component;
use planner::health::{CommonCause, Unusable};
use planner::kubeadm::{Obstacle, StaticPod, still_running};
use planner::name::List;
use tokio::sync::mpsc;
use tokio::task::spawn_blocking;

use super::{static_pods, text};
use crate::drivers::local_file::replace_file_with;
use crate::engine::{chain, unusable};

/// An old host that runs no API server, controller manager or scheduler.
#[derive(Debug)]
pub struct StoppedHost {
    host: Host,
    pods: Vec<StaticPod>,
}

/// Returns the hosts if each of them is seen to have neither a process nor a manifest of a control plane component.
pub async fn stopped_hosts(
    hosts: &Hosts,
    targets: &[Target],
) -> Result<Vec<StoppedHost>, Obstacle> {
    let answers = join_all(targets.iter().map(|it| observe(hosts, it))).await;
    let (mut stopped, mut running, mut unseen) = (Vec::new(), Vec::new(), BTreeMap::new());
    for (target, answer) in targets.iter().zip(answers) {
        let name = target.name.to_string();
        match answer {
            Ok((host, processes)) => {
                running.extend(still_running(&name, &processes, &host.pods));
                stopped.push(host);
            }
            Err(reason) => drop(unseen.insert(name, reason)),
        }
    }
    if !unseen.is_empty() {
        let host = List(&unseen.keys().collect::<Vec<_>>()).to_string();
        return Err(Obstacle::Unseen { host, cause: CommonCause::clauses(&unseen) });
    }
    if running.is_empty() { Ok(stopped) } else { Err(Obstacle::Running(running)) }
}

/// Reads the manifests of a host, and then lists the components that have a process.
async fn observe(hosts: &Hosts, target: &Target) -> Result<(StoppedHost, Vec<String>), Unusable> {
    let host = hosts.connect_to_read(target).await.map_err(|it| unusable(&it))?;
    let pods = static_pods(&host).await?;
    let programs = Component::ALL.iter().map(|it| it.program().to_owned()).collect();
    let facts = host.facts(FactsRequest { programs, ..FactsRequest::default() }).await;
    Ok((StoppedHost { host, pods }, facts.map_err(|it| unusable(&it))?.running.clone()))
}

/// Connects to the first etcd member on these hosts that has applied all committed writes. Returns `None` if no host has a member.
pub(in crate::drivers) async fn open_etcd(hosts: &[StoppedHost]) -> Result<Option<Api>, String> {
    let mut errors = Vec::new();
    for StoppedHost { host, pods } in hosts {
        let Some(pod) = pods.iter().find(|it| it.program == "etcd") else { continue };
        match open_member(host, pod).await {
            Ok(api) => return Ok(Some(api)),
            Err(why) => errors.push(format!("etcd on {}: {why}", host.name())),
        }
    }
    if errors.is_empty() { Ok(None) } else { Err(errors.join("; ")) }
}

async fn open_member(host: &Host, pod: &StaticPod) -> Result<Api, String> {
    let mut urls = pod.flag("advertise-client-urls").unwrap_or_default().split(',');
    let address = urls.find_map(formats::urls::https_socket);
    let address = address.ok_or("--advertise-client-urls has no IP address")?;
    let ca = pod.host_path(pod.flag("trusted-ca-file").unwrap_or_default());
    let client = format!("{}/healthcheck-client", ca.rsplit_once('/').map_or("", |it| it.0));
    let mut files = [ca, format!("{client}.crt"), format!("{client}.key")];
    for file in &mut files {
        *file = text(host, file).await.map_err(|why| format!("{file}: {why}"))?;
    }
    let credentials = Credentials::new(&files[0], &files[1], &files[2]).map_err(|it| chain(&it))?;
    let stream = host.forward(&address.to_string()).await.map_err(|it| chain(&it))?;
    let api = Api::open(stream, address.ip(), &credentials).await.map_err(|it| chain(&it))?;
    // This read is linearizable, so the member catches up before it answers.
    api.members().await.map_err(|it| chain(&it))?;
    Ok(api)
}

/// Saves a snapshot of the hosts' etcd cluster on this machine. The file is replaced only by a snapshot whose digest is correct.
pub async fn save_snapshot(hosts: &[StoppedHost], path: &Path) -> Result<(), String> {
    let api = open_etcd(hosts).await?.ok_or(
        "no host has a manifest of etcd. Move etcd.yaml back, or save the snapshot of an external etcd with etcdctl",
    )?;
    let (sender, mut receiver) = mpsc::channel::<bytes::Bytes>(16);
    let file = path.to_owned();
    let written = spawn_blocking(move || {
        replace_file_with(&file, |file| {
            let mut proof = Proof::default();
            while let Some(part) = receiver.blocking_recv() {
                proof.push(&part);
                file.write_all(&part)?;
            }
            proof.finish().map(drop).map_err(io::Error::other)
        })
    });
    let (taken, written) = tokio::join!(api.snapshot(sender), written);
    taken.map_err(|it| chain(&it))?;
    written
        .map_err(io::Error::other)
        .flatten()
        .map_err(|it| format!("cannot save {}: {it}", path.display()))
}
