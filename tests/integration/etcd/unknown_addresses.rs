//! Plans of a cluster and its backup on machines whose addresses are known only after the apply. No host is contacted.

use harness::directory::Directory;
use harness::engine::Engine;
use harness::versions::fill;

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

mod ci {
    use super::*;

    #[test]
    fn plans_backup_of_machines_from_same_apply() {
        for engine in [Engine::Terraform, Engine::Tofu] {
            let at = Directory::with_ha(engine);
            at.config(&fill(CONFIG));
            at.plan().prints("5 to add");
        }
    }
}
