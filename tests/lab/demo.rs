//! A test of the demo's name server on Debian 13 with AppArmor, which the containers of the lab do not have.

use harness::lab::Lab;
use harness::lab::virtual_machine::{Image, VirtualMachine};
use harness::versions::KUBERNETES;

const SCRIPT: &str = include_str!("../../scripts/lab/name-server");

mod soak {
    use super::*;

    #[test]
    fn starts_name_server_under_apparmor() {
        let Some(image) = Image::new(KUBERNETES.as_str()) else { return };
        let Some(lab) = Lab::with_plain_hosts(0) else { return };
        let mut machine = VirtualMachine::start(&lab, &image);
        machine.wait_for_boot();
        let profiles = machine.ssh("cat /sys/kernel/security/apparmor/profiles");
        assert!(profiles.lines().any(|it| it == "named (enforce)"), "{profiles}");

        machine.ssh(&format!("cat >/tmp/name-server <<'SCRIPT'\n{SCRIPT}SCRIPT"));
        let secret =
            machine.ssh("runuser -u ops -- bash /tmp/name-server /tmp/dns cluster.test 5300");
        let update =
            "server 127.0.0.1 5300\\nupdate add api.cluster.test 30 A 127.0.0.10\\nsend\\n";
        machine.ssh(&format!("printf '{update}' | nsupdate -y hmac-sha256:ha:{}", secret.trim()));
        assert_eq!(machine.ssh("dig +short -p 5300 @127.0.0.1 api.cluster.test"), "127.0.0.10\n");

        // The profile does keep the packaged binary from reading the same configuration.
        let confined = machine
            .ssh("timeout 60 runuser -u ops -- named -g -c /tmp/dns/named.conf 2>&1 || true");
        assert!(confined.contains("named.conf: permission denied"), "{confined}");
    }
}
