//! Read-only access to the control plane hosts of a kubeadm cluster. `survey` reads its settings, and `cutover` checks that it has
//! stopped and takes its last snapshot.

mod cutover;
mod survey;

use host::Host;
use host::messages::{FactsRequest, file};
use planner::kubeadm::{MANIFESTS, StaticPod};
use planner::yaml::MAX_BYTES;

pub(super) use self::cutover::open_etcd;
pub use self::cutover::{StoppedHost, save_snapshot, stopped_hosts};
pub use self::survey::survey;
use crate::engine::chain;

/// A file that kubeadm writes on control plane hosts, and not on workers.
const CONTROL_PLANE_FILE: &str = "/etc/kubernetes/controller-manager.conf";

/// Reads the static pods of a control plane host. Like the kubelet, it skips hidden files and directories.
async fn static_pods(host: &Host) -> Result<Vec<StaticPod>, String> {
    if kind(host, CONTROL_PLANE_FILE).await? == file::Kind::Absent {
        return Err(format!(
            "{} is not a kubeadm control plane host: it has no {CONTROL_PLANE_FILE}",
            host.name()
        ));
    }
    let mut pods = Vec::new();
    for name in host.names(MANIFESTS).await.map_err(|it| chain(&it))? {
        let path = format!("{MANIFESTS}/{name}");
        if !name.starts_with('.') && kind(host, &path).await? != file::Kind::Directory {
            let pod = text(host, &path).await.and_then(|it| StaticPod::parse(&name, &it));
            pods.push(pod.map_err(|why| {
                format!("{path} cannot be read as a static pod ({why}); correct it or move it away")
            })?);
        }
    }
    Ok(pods)
}

async fn kind(host: &Host, path: &str) -> Result<file::Kind, String> {
    let request = FactsRequest { files: vec![path.to_owned().into()], ..FactsRequest::default() };
    let facts = host.facts(request).await.map_err(|it| chain(&it))?;
    Ok(facts.files.first().map_or(file::Kind::StateUnknown, host::messages::File::kind))
}

async fn text(host: &Host, path: &str) -> Result<String, String> {
    let read = host.read(path, MAX_BYTES as u64).await.map_err(|it| chain(&it))?;
    require_regular(read.file.unwrap_or_default().kind())?;
    let text = formats::text::decode(&read.content);
    if text.contains('\0') {
        Err("it is not a text file".to_owned())
    } else {
        Ok(text.into_owned())
    }
}

fn require_regular(kind: file::Kind) -> Result<(), String> {
    match kind {
        file::Kind::Regular => Ok(()),
        file::Kind::Absent => Err("it does not exist".to_owned()),
        _ => Err("it is not a regular file".to_owned()),
    }
}
