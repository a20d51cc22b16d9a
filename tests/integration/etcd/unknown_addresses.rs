//! Clusters on machines whose addresses are known only after the apply.

use harness::directory::Directory;
use harness::engine::Engine;
use harness::local_etcd::Local;
use harness::versions::{ETCD, fill};

use crate::etcd::backups::ABC;
use crate::etcd::repairs::holds_the_fruit;

const CONFIG: &str = r#"
terraform {
  required_providers { ha = { source = "terraform-ha/ha" } }
}

# A plan of new resources never uses the key.
provider "ha" {
  ssh = { private_key = "-----BEGIN OPENSSH PRIVATE KEY-----\nunused\n" }
}

# Stands for machines whose addresses are known after the apply.
resource "terraform_data" "vm" {
  for_each = { a = "192.0.2.11", b = "192.0.2.12", c = "192.0.2.13" }
  input    = each.value
}

resource "ha_etcd_cluster" "this" {
  name    = "u"
  version = "@ETCD@"
  members = { for key, vm in terraform_data.vm : key => { host = { address = vm.output } } }
}

resource "ha_etcd_backup" "this" {
  name      = "nightly"
  cluster   = ha_etcd_cluster.this.access
  schedule  = "0 2 * * *"
  retention = { last = 3 }
  directory = "/srv/etcd"
}
"#;

/// Configures three members that take their addresses from machines. A new `image` replaces the machines. A new `tag` keeps them, but
/// also makes their addresses unknown.
fn configure(on: &Local, image: u32, tag: u32, more: &str) {
    let addresses = ABC.map(|node| format!("{node} = {:?}", on.address(node))).join(", ");
    let hosts = on.path("hosts").display().to_string();
    on.config(&format!(
        r#"
resource "terraform_data" "vm" {{
  for_each         = {{ {addresses} }}
  input            = {{ address = each.value, tag = {tag} }}
  triggers_replace = {image}
}}

locals {{
  hosts = {{ for key, vm in terraform_data.vm : key => {{ address = vm.output.address, transport = "local", root = "{hosts}/${{key}}" }} }}
}}

resource "ha_machines" "this" {{
  hosts = local.hosts
}}

resource "ha_etcd_cluster" "this" {{
  name       = "prod"
  version    = "{ETCD}"
  members    = {{ for key, host in local.hosts : key => {{ host = host }} }}
  depends_on = [ha_machines.this]
  {more}
}}
"#
    ));
}

mod ci {
    use super::*;

    #[test]
    fn refuses_new_image_and_names_way_for_machines_that_stay() {
        const WAY_OUT: &str = "deletion_protection = false";
        let Some(on) = &Local::new(Engine::Terraform) else { return };
        configure(on, 1, 1, "");
        on.apply();
        on.etcdctl("a", &["put", "fruit", "apple"]);
        let processes = || ABC.map(|node| on.processes(node, "etcd"));
        let before = processes();

        for (image, tag) in [(2, 1), (1, 2)] {
            configure(on, image, tag, "");
            let refused = on.apply_fails().prints("would lose the etcd quorum");
            refused.prints(WAY_OUT).never_prints("-target");
        }
        for more in [WAY_OUT, ""] {
            configure(on, 1, 2, more);
            on.apply_until_clean();
        }
        assert_eq!(processes(), before);
        holds_the_fruit(on, "c");
    }

    #[test]
    fn plans_backup_of_machines_from_same_apply() {
        for engine in [Engine::Terraform, Engine::Tofu] {
            let at = Directory::with_ha(engine);
            at.config(&fill(CONFIG));
            at.plan().prints("5 to add");
        }
    }
}
