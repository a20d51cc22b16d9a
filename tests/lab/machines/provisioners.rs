//! Lab hosts as Terraform resources.
//!
//! Each machine is a `terraform_data` whose provisioners ask a thread of the test to wipe and start a lab host. As in a cloud, the
//! resource is complete before the machine has booted.

use std::fs;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::Duration;

use harness::lab::cluster::Cluster;

/// The machine that loses its power when it is deleted. The others close their connections, as in an orderly shutdown.
const WITHOUT_SHUTDOWN: usize = 2;

/// The resource of the machines. Each entry of `local.machines` has an `address`, and an `image` whose change replaces the machine.
pub(super) const MACHINES: &str = r#"
resource "terraform_data" "machine" {
  for_each = local.machines

  input            = each.value.address
  triggers_replace = each.value.image

  provisioner "local-exec" {
    command = "touch create-${self.input}; timeout 60 sh -c 'while [ -e create-${self.input} ]; do sleep 0.1; done'"
  }

  provisioner "local-exec" {
    when    = destroy
    command = "touch delete-${self.input}; timeout 60 sh -c 'while [ -e delete-${self.input} ]; do sleep 0.1; done'"
  }
}
"#;

/// Switches all hosts off, and lets the provisioners create and delete them while `test` runs. The `known_hosts` file stays empty,
/// because no key exists before its machine.
pub(super) fn with_machines(on: &Cluster, test: impl FnOnce()) {
    let at = &on.at;
    fs::write(at.path("known_hosts"), "").unwrap();
    let block = fs::read_to_string(at.path("provider.tf")).unwrap();
    let of_lab = format!("\"{}\"", on.lab.known_hosts().display());
    at.provider(&block.replace(&of_lab, "\"known_hosts\"\n    host_key_policy = \"accept-new\""));
    for host in 0..on.lab.hosts.len() {
        on.lab.cut_power(host);
    }
    let is_ended = AtomicBool::new(false);
    thread::scope(|scope| {
        scope.spawn(|| serve_machines(on, &is_ended));
        let _end = EndOnDrop(&is_ended);
        test();
    });
}

/// Performs the provisioners' requests until `is_ended` is set.
fn serve_machines(on: &Cluster, is_ended: &AtomicBool) {
    let lab = &on.lab;
    while !is_ended.load(Ordering::Relaxed) {
        for host in 0..lab.hosts.len() {
            let request = |verb: &str| on.at.path(&format!("{verb}-{}", lab.address(host)));
            if request("delete").exists() {
                if host == WITHOUT_SHUTDOWN && lab.hosts[host].is_running() {
                    lab.cut_power(host);
                } else {
                    lab.hosts[host].kill();
                }
                fs::remove_file(request("delete")).unwrap();
            }
            if request("create").exists() {
                lab.hosts[host].wipe();
                lab.hosts[host].build(&lab.layout).unwrap();
                lab.write_known_hosts();
                lab.hosts[host].start(&lab.layout);
                fs::remove_file(request("create")).unwrap();
            }
        }
        thread::sleep(Duration::from_millis(100));
    }
}

/// Sets the flag when dropped, so that a failed assertion also ends the thread that serves the machines.
struct EndOnDrop<'a>(&'a AtomicBool);

impl Drop for EndOnDrop<'_> {
    fn drop(&mut self) {
        self.0.store(true, Ordering::Relaxed);
    }
}
