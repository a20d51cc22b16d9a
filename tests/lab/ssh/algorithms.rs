//! Tests of hosts whose sshd offers few algorithms, as under the FIPS and CIS policies.

use std::fs;

use harness::lab::Lab;
use host::ssh::Target;

use super::{fails, root, works};

/// The algorithms of OpenSSH that the provider lacks, by parts of their names. No policy allows only these.
const UNSUPPORTED: [&str; 6] = ["sha1", "md5", "cbc", "rijndael", "umac", "sntrup"];

/// Starts a second sshd with these settings and a new host key, and returns its target.
fn serve(lab: &Lab, key: &str, settings: &str) -> Target {
    let config =
        format!("Port 2222\nPidFile none\nHostKey /root/key\nLogLevel DEBUG\n{settings}\n");
    fs::write(lab.hosts[0].root().join("root/config"), config).unwrap();
    let script = format!(
        "systemctl stop second; rm -f key key.pub log && ssh-keygen -q -N '' -f key -t {key} && cat key.pub && \
         systemd-run -q -G -u second -p Type=notify /usr/sbin/sshd -D -f /root/config -E /root/log"
    );
    let host_key = lab.ssh(0, &script).trim().to_owned();
    Target { port: 2222, host_key: Some(host_key), ..root(lab, 0) }
}

#[test]
fn prefers_nist_curves_to_diffie_hellman() {
    let Some(lab) = &Lab::with_plain_hosts(1) else { return };
    for bits in [256, 384, 521] {
        let curve = format!("ecdh-sha2-nistp{bits}");
        let settings = format!(
            "KexAlgorithms diffie-hellman-group16-sha512,{curve}\nCiphers aes256-gcm@openssh.com"
        );
        works(&serve(lab, &format!("ecdsa -b {bits}"), &settings));
        assert!(lab.ssh(0, "cat log").contains(&format!("kex: algorithm: {curve}")), "{curve}");
    }
}

mod soak {
    use super::*;

    /// Lets sshd offer each algorithm that it knows as the only one of its kind.
    #[test]
    fn connects_with_each_algorithm_of_openssh_10() {
        let Some(lab) = &Lab::with_packages_of("trixie", 1) else { return };
        for (kind, setting) in [("kex", "KexAlgorithms"), ("cipher", "Ciphers"), ("mac", "MACs")] {
            let known = lab.ssh(0, &format!("ssh -Q {kind}"));
            let (unsupported, supported): (Vec<_>, Vec<_>) =
                known.lines().partition(|name| UNSUPPORTED.iter().any(|part| name.contains(part)));
            // sshd takes the first value of a setting. This cipher needs a MAC.
            let offer = |names: &str| {
                serve(lab, "ed25519", &format!("{setting} {names}\nCiphers aes256-ctr"))
            };
            for name in supported {
                eprintln!("{setting} {name}");
                let mut target = offer(name);
                // Diffie-Hellman is slow in an unoptimised build.
                std::sync::Arc::get_mut(&mut target.connection).unwrap().connect_timeout *= 10;
                works(&target);
            }
            fails(
                &offer(&unsupported.join(",")),
                false,
                &format!("none of the host's `{setting}`"),
            );
        }
    }
}
