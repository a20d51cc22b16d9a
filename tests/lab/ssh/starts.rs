//! Tests of the agent's installation and start on misconfigured hosts.

use std::fs;

use harness::lab::Lab;
use host::InstallDirectory;
use host::ssh::Target;
use tokio::io::AsyncReadExt as _;

use super::{
    AGENT_DIRECTORY, as_user, block_on, chain, connection, fails, has_no_agent, hello, target,
    try_open, works,
};

#[test]
fn survives_or_explains_noisy_login() {
    let Some(lab) = Lab::with_plain_hosts(1) else { return };
    let root = lab.hosts[0].root();
    let to = || target(&lab, 0, connection(&lab));
    let bashrc = root.join("root/.bashrc");
    let noise = "head -c 80000 /dev/zero | tr '\\0' x\nprintf 'PRI * HTTP/2.0\\r\\n\\r\\nSM\\r\\n\\r\\n'\n\
                 printf 'noise on stderr: ' >&2\nprintf 'no end of line'\n";
    fs::write(&bashrc, noise).unwrap();
    works(&to());
    fs::write(&bashrc, "head -c 3000000 /dev/zero\n").unwrap();
    fails(&to(), false, "prints too much output");
    fs::write(&bashrc, "echo before >&2\ncat >/dev/null\n").unwrap();
    let printed = fails(&to(), false, "A login script");
    assert!(printed.ends_with("before"), "{printed}");
    fs::write(&bashrc, "exit 7\n").unwrap();
    fails(&to(), false, "shell exited with status 7 before it ran the provider's command");
    fs::remove_file(&bashrc).unwrap();

    // The error names the signal that killed the agent.
    block_on(async {
        let mut stream = try_open(&to()).await.unwrap().stream;
        stream.read_u8().await.unwrap();
        lab.ssh(0, "pkill -KILL -x ha-agent");
        let ended = stream.read_to_end(&mut Vec::new()).await.unwrap_err().to_string();
        assert!(ended.contains("the agent exited by signal KILL"), "{ended}");
    });

    // Concurrent connections to a host that has no agent yet.
    lab.ssh(0, &format!("rm -r {AGENT_DIRECTORY}"));
    block_on(async {
        let to = to();
        let (a, b, c) = tokio::join!(try_open(&to), try_open(&to), try_open(&to));
        for opened in [a, b, c] {
            hello(opened.unwrap_or_else(|it| panic!("{}", chain(&it))).stream).await;
        }
    });
    assert_eq!(lab.ssh(0, &format!("find {AGENT_DIRECTORY} -type f")).lines().count(), 1);

    lab.ssh(0, &format!("rm -r {AGENT_DIRECTORY}"));
    lab.ssh(0, "mount -t tmpfs -o noexec lab /usr/local/lib");
    for _ in 0..2 {
        fails(&to(), false, "does not allow binaries to run");
    }
    lab.ssh(0, "umount /usr/local/lib");

    lab.ssh(0, "mount -t tmpfs -o ro lab /usr/local/lib");
    let printed = fails(&to(), false, "set `install_directory` of the provider block");
    assert!(printed.contains("Read-only file system"), "{printed}");
    let install_directory = InstallDirectory::parse("/opt/ha").unwrap();
    works(&Target { install_directory, ..to() });
    lab.ssh(0, "umount /usr/local/lib");

    lab.small_disk(0, "/usr/local/lib", 1);
    let printed = fails(&to(), false, "the agent cannot be installed: its disk is full");
    assert!(printed.contains("No space left on device"), "{printed}");
    assert_eq!(lab.ssh(0, &format!("find {AGENT_DIRECTORY} -type f")), "", "something was left");
    lab.ssh(0, "umount /usr/local/lib");

    lab.ssh(0, "mv /usr/bin/sha256sum /usr/bin/gone");
    fails(&to(), false, "`sha256sum` is missing");
    lab.ssh(0, "printf '#!/bin/sh\\nexit 1\\n' >/usr/bin/sha256sum && chmod +x /usr/bin/sha256sum");
    fails(&to(), false, "its checksum is wrong");
    lab.ssh(0, "mv /usr/bin/gone /usr/bin/sha256sum");

    lab.ssh(0, "printf '#!/bin/sh\\necho riscv64\\n' >/usr/local/bin/uname && chmod +x /usr/local/bin/uname");
    fails(&to(), false, "no agent for the architecture `riscv64`");
    lab.ssh(0, "rm /usr/local/bin/uname");

    // An old agent version is removed, and an agent binary with another owner is replaced instead of run.
    lab.ssh(
        0,
        &format!(
            "mkdir -p {AGENT_DIRECTORY}/0123456789abcdef && touch -d '10 days ago' {AGENT_DIRECTORY}/0123456789abcdef"
        ),
    );
    works(&to());
    assert_eq!(lab.ssh(0, &format!("ls {AGENT_DIRECTORY}")).lines().count(), 1);
    lab.ssh(0, &format!("chown ops {AGENT_DIRECTORY}/*/ha-agent"));
    works(&to());
    let owner = lab.ssh(0, &format!("stat -c %U {AGENT_DIRECTORY}/*/ha-agent"));
    assert_eq!(owner, "root\n");

    // A host that is booting or shutting down admits only root.
    lab.ssh(0, "echo down for repair >/run/nologin");
    fails(&target(&lab, 0, as_user(&lab, "ops")), true, "down for repair");
    lab.ssh(0, "rm /run/nologin");
    has_no_agent(&lab, 0);
}
