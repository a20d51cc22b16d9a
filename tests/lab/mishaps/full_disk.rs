//! A test of a repair while another host cannot write.

use harness::engine::Engine;
use harness::lab::cluster::{ABC, Cluster, VERSION};

/// The directory of the agent's locks, which is on the root file system of most hosts.
const STATE: &str = "/var/lib/ha-agent";

#[test]
fn repairs_member_while_other_disk_is_unwritable() {
    let Some(on) = &Cluster::new(Engine::Tofu, 3) else { return };
    on.lab.small_disk(2, STATE, 4);
    on.spec(VERSION, &ABC, "");
    on.at.apply();
    let repairs = |condition: &str| {
        on.lab.ssh(0, "systemctl stop etcd-prod");
        on.at
            .apply()
            .prints(&format!("The disk of c is {condition}"))
            .prints("the apply could not use c")
            .prints(&format!("its disk is {condition}"))
            .never_prints("another run");
        assert_eq!(on.members(0).len(), 3);
    };
    on.lab.fill(2, STATE);
    repairs("full");
    // A member exits sooner or later if its data is on that disk too.
    on.lab.ssh(2, "systemctl stop etcd-prod");
    repairs("full");
    on.lab.free(2, STATE);
    on.lab.ssh(2, &format!("mount -o remount,ro {STATE}"));
    repairs("read-only");
    on.lab.ssh(2, &format!("mount -o remount,rw {STATE}"));
    on.at.apply_until_clean();
}
