//! Creates and updates with unknown values that are applied to in-memory hosts.

use serde_json::{Value as Json, json};
use testkit::sequences::IDENTITY;
use tfplugin::api::erase_resource;
use tfplugin::value::Datum;

use super::planned::{RECIPIENT, balancer, hosts};
use super::{Case, assert_none};
use crate::drivers::fake::stack;
use crate::drivers::load_balancer;
use crate::lifecycle::host_resource::OnHosts;
use crate::resources::control_plane::ControlPlane;
use crate::resources::etcd_backup::EtcdBackup;
use crate::resources::etcd_cluster::EtcdCluster;
use crate::resources::load_balancer::LoadBalancer;
use crate::tests::fake_engine::{SimulatedHosts, Terraform, context};
use crate::tests::plans::edited;

const HOSTS: [&str; 3] = ["192.0.2.1", "192.0.2.2", "192.0.2.3"];

/// Applies a configuration and then an edit of it, and returns the failures of both. `input` is an attribute that comes from another
/// resource.
async fn create_and_update(
    terraform: &mut Terraform,
    machines: &impl SimulatedHosts,
    (config, edit): (Json, Json),
    input: Option<(&str, &Datum)>,
) -> Vec<String> {
    let mut failures = Vec::new();
    for (name, config) in [("create", config.clone()), ("update", edited(config, &edit))] {
        let (client, mut config) = (terraform.client(machines), terraform.config(&config));
        if let (Datum::Map(all), Some((attribute, value))) = (&mut config, input) {
            all.insert(attribute.to_owned(), value.clone());
        }
        terraform.refresh(&client).await.unwrap();
        let before = terraform.clone();
        let planned = terraform.plan(&client, &config).await.unwrap();
        Box::pin(terraform.apply_plan(&client, &config, &planned, &context())).await.unwrap();
        let case = Case {
            name,
            terraform: &before,
            client: &client,
            config: &config,
            planned: &planned.state,
            applied: terraform.stored.as_ref().map(|it| &it.state),
        };
        failures.extend(case.failures().await);
    }
    failures
}

#[tokio::test(start_paused = true)]
async fn applies_load_balancer() {
    let machines = load_balancer::fake::Machines::new(&["192.0.2.11", "192.0.2.12", "192.0.2.13"]);
    let mut terraform = Terraform::new(erase_resource(OnHosts(LoadBalancer)), json!({}));
    let configs = (balancer(), json!({"nodes": hosts("k l m")}));
    assert_none(&Box::pin(create_and_update(&mut terraform, &machines, configs, None)).await);
}

mod ci {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn applies_etcd_backup_and_control_plane() {
        let binaries = ["kube-apiserver", "kube-controller-manager", "kube-scheduler"];
        let files = binaries.iter().map(|it| format!("v1.34.4/bin/linux/amd64/{it}"));
        let files = files.chain(["etcd-v3.6.16-linux-amd64.tar.gz".to_owned()]);
        let checksums: serde_json::Map<_, _> =
            files.map(|it| (it, Json::from("a".repeat(64)))).collect();
        let provider =
            json!({"artifacts": {"checksums": checksums}, "recovery_identity": IDENTITY});
        let machines = stack::Machines::new(&HOSTS);
        machines.programs().kubernetes.skips_delays = true;
        let resources = [
            erase_resource(OnHosts(EtcdCluster)),
            erase_resource(OnHosts(EtcdBackup)),
            erase_resource(OnHosts(ControlPlane)),
        ];
        let [mut etcd, mut backup, mut control_plane] =
            resources.map(|it| Terraform::new(it, provider.clone()));
        let named = |name: &str, failures: Vec<String>| -> Vec<String> {
            failures.iter().map(|it| format!("{name}: {it}")).collect()
        };

        let config = json!({
            "name": "prod", "version": "3.6.16", "members": hosts("a b c"),
            "deletion_protection": false,
        });
        let configs = (config, json!({"election_timeout": "2s"}));
        let found = Box::pin(create_and_update(&mut etcd, &machines, configs, None)).await;
        let mut failures = named("etcd", found);
        let access = etcd.stored.as_ref().unwrap().state.get("access").unwrap();

        let config = json!({
            "name": "manual", "schedule": "0 0 1 1 *", "directory": "/srv/etcd",
            "retention": {"last": 3}, "triggers": {"now": "1"},
        });
        let (configs, input) =
            ((config, json!({"triggers": {"now": "2"}})), Some(("cluster", access)));
        let found = Box::pin(create_and_update(&mut backup, &machines, configs, input)).await;
        failures.extend(named("backup", found));

        let config = json!({
            "name": "prod", "version": "1.34.4", "endpoint": "api.example.test:6443",
            "shutdown_delay": "0s", "nodes": hosts("a b"), "recovery_recipients": [RECIPIENT],
            "deletion_protection": false,
        });
        let (configs, input) = ((config, json!({"nodes": hosts("a b c")})), Some(("etcd", access)));
        let found =
            Box::pin(create_and_update(&mut control_plane, &machines, configs, input)).await;
        failures.extend(named("control plane", found));
        assert_none(&failures);
    }
}
