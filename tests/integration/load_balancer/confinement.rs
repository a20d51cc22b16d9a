//! A test of the refusal under Debian's SELinux policy. Files stand in for the kernel's; the lab has a machine with the real policy.

use std::fs;

use harness::engine::Engine;

use crate::load_balancer::workspace::Workspace;

mod ci {
    use super::*;

    #[test]
    fn asks_for_selinux_module() {
        let Some(on) = Workspace::new(Engine::Tofu) else { return };
        on.spec(&["lb1"], &["cp1"], "");
        let kernel = on.root("lb1").join("sys/fs/selinux");
        fs::create_dir_all(kernel.join("booleans")).unwrap();
        fs::write(kernel.join("enforce"), "1").unwrap();
        fs::write(kernel.join("booleans/haproxy_bind_all_tcp_ports"), "0 0").unwrap();
        on.apply_fails().prints("the SELinux policy of this host does not let HAProxy run");
        fs::write(kernel.join("booleans/ha_load_balancer"), "1 1").unwrap();
        on.apply_until_clean();
    }
}
