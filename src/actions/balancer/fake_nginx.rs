//! Nginx in memory: it has read its file when it was started, or when the checks of its backends were.

use testkit::hosts::FakeHost;
use tokio::io::{AsyncWriteExt as _, DuplexStream};

const PROXY: &str = "nginx-api.service";
const CHECKS: &str = "backend-checks-api.service";
const FILE: &str = "/etc/balancer-api/nginx.conf";
/// Where it reports how it is.
pub(super) const SOCKET: &str = "/run/haproxy-api/alive.sock";

/// Its process, that of the checks, and the file as it is now. None: it does not run.
pub(super) fn reads(host: &FakeHost) -> Option<((u32, u32), String)> {
    let process = host.reads(PROXY)?.0;
    let checks = host.reads(CHECKS).map_or(0, |it| it.0);
    Some(((process, checks), String::from_utf8(host.file(FILE)?).ok()?))
}

/// It reports what its file has it report, to the client that connects. None: this is no file of it.
pub(super) fn status_line(config: &str) -> Option<DuplexStream> {
    let (_, text) = config.split_once("return \"")?;
    let text = text.split_once('"')?.0.replace("\\r", "\r").replace("\\n", "\n");
    let (near, mut far) = tokio::io::duplex(text.len());
    // The client that has asked may be gone.
    tokio::spawn(async move { far.write_all(text.as_bytes()).await });
    Some(near)
}
