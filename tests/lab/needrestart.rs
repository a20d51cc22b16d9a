//! A host on which needrestart restarts services after each update, as on Ubuntu 24.04.

use std::process::Command;
use std::thread;

use harness::engine::Engine;
use harness::lab::Lab;
use harness::lab::stacked::Stacked;
use harness::paths;

const UPDATE_LIBC: &str = "apt-get install -y --reinstall /srv/libc6.deb";
const ONE_SERVER: &str =
    "etcd_members = [\"h0\"]\ncontrol_plane_nodes = [\"h0\"]\nshutdown_delay = \"0s\"";
const PENDING: &str = "needs a restart to use updated packages";

mod soak {
    use super::*;

    #[test]
    fn leaves_restarts_to_provider() {
        let Some(lab) = Lab::with_needrestart(2) else { return };
        let on = Stacked::on(lab, Engine::Tofu);
        let (lab, at) = (&on.lab, &on.at);
        let pids = |units: &str| lab.ssh(0, &format!("systemctl show -p MainPID --value {units}"));
        // An update of libc makes systemd close its connections. The second update is like one that runs through sudo, which drops the environment.
        let script = format!(
            "echo $DEBIAN_FRONTEND >>/ran && {UPDATE_LIBC} && env -i PATH=$PATH {UPDATE_LIBC} && echo end >>/ran"
        );
        let maintenance = |round: u8| {
            format!(
                "maintenance = {{ triggers = {{ round = {round} }}, command = [\"sh\", \"-c\", \"{script}\"] }}\n{ONE_SERVER}"
            )
        };

        // The installation of HAProxy restarts no service that runs an outdated library.
        lab.ssh(0, "systemd-run --unit=other sleep inf && dpkg --install /srv/libc6.deb");
        let other = pids("other");
        on.configure(&[0, 1], &[], &maintenance(1));
        at.apply();
        assert_eq!(pids("other"), other);
        at.plan().run.never_prints(PENDING);

        // An update of the provider replaces the program of the running etcd proxy.
        lab.ssh(0, "cd /usr/local/lib/ha/etcd-proxy-prod && cp ha-agent new && mv new ha-agent");
        let kept = "haproxy-prod keepalived-prod kube-etcd-proxy-prod";
        let before = pids(kept);
        lab.ssh(0, UPDATE_LIBC);
        assert_ne!(pids("other"), other, "needrestart did not run");
        assert_eq!(pids(kept), before);
        let mut plan = at.command(&["plan", "-detailed-exitcode"]);
        plan.env("HA_REQUIRE_HEALTHY", "1");
        at.output("plan", plan)
            .plans_nothing()
            .prints(&format!("haproxy-prod.service on h0 {PENDING}"))
            .prints(&format!("keepalived-prod.service on h0 {PENDING}"));
        let mut status = Command::new(paths::built().join("terraform-provider-ha"));
        status.arg("status").envs(at.bare().get_envs().filter_map(|it| Some((it.0, it.1?))));
        at.output("status", status)
            .succeeds()
            .prints(&format!("advice: h0: haproxy-prod.service {PENDING}"));

        on.configure(&[0, 1], &[], &maintenance(2));
        at.apply();
        assert_eq!(lab.ssh(0, "cat /ran"), "noninteractive\nend\n");
        at.plan().run.never_prints(PENDING);

        // The unit refuses a stop, but neither the kill that the guide advises nor a reboot.
        let round = |more: &str| {
            format!("maintenance = {{ triggers = {{ round = 3 }}, {more} }}\n{ONE_SERVER}")
        };
        on.configure(&[0, 1], &[], &round("command = [\"sleep\", \"1234\"]"));
        thread::scope(|scope| {
            scope.spawn(|| at.apply_fails().prints("the command failed"));
            lab.ssh(0, "timeout 120 sh -c 'until pgrep -xf \"sleep 1234\"; do sleep 1; done' && systemctl kill ha-maintenance");
        });
        let boot = lab.boot_id(1);
        on.configure(&[0, 1], &[], &round("reboot = true"));
        at.apply();
        assert_ne!(lab.boot_id(1), boot);
        at.destroy();
        assert_eq!(lab.ssh(0, "grep -rl terraform-provider-ha /etc/needrestart || true"), "");
    }
}
