//! Tests of an etcd cluster that is about to take down the last member that running API servers use.

use std::sync::Arc;

use planner::control_plane::Route;
use serde_json::{Value as Json, json};
use testkit::sequences::IDENTITY;
use tfplugin::api::erase_resource;
use tfplugin::value::Datum;

use super::{Outcome, Terraform, context};
use crate::drivers::fake::stack::Machines;
use crate::lifecycle::host_resource::OnHosts;
use crate::resources::control_plane::ControlPlane;
use crate::resources::etcd_cluster::EtcdCluster;
use crate::tests::plans::edited;

const NODES: &str = "abc";

fn address(key: char) -> String {
    format!("192.0.2.{}", u32::from(key) - 96)
}

fn hosts(keys: &str) -> Json {
    let host = |key: char| (key.to_string(), json!({"host": {"address": address(key)}}));
    Json::Object(keys.chars().map(host).collect())
}

fn cluster(members: &str) -> Json {
    json!({"name": "prod", "version": "3.6.16", "members": hosts(members)})
}

struct Workspace {
    machines: Arc<Machines>,
    etcd: Terraform,
    control_plane: Terraform,
}

impl Workspace {
    /// Creates the nodes a, b and c with the only etcd member a, and then adds the members d and e to etcd alone.
    async fn new(route: Route) -> Self {
        let binaries = ["kube-apiserver", "kube-controller-manager", "kube-scheduler"];
        let files = binaries.iter().map(|it| format!("v1.34.4/bin/linux/amd64/{it}"));
        let files = files.chain(["etcd-v3.6.16-linux-amd64.tar.gz".to_owned()]);
        let checksums: serde_json::Map<_, _> =
            files.map(|it| (it, Json::from("a".repeat(64)))).collect();
        let provider =
            json!({"artifacts": {"checksums": checksums}, "recovery_identity": IDENTITY});
        let addresses: Vec<_> = ('a'..='e').map(address).collect();
        let machines = Machines::new(&addresses.iter().map(String::as_str).collect::<Vec<_>>());
        machines.programs().kubernetes.skips_delays = true;
        machines.programs().kubernetes.lacks_server_name = route == Route::Direct;
        let resources =
            [erase_resource(OnHosts(EtcdCluster)), erase_resource(OnHosts(ControlPlane))];
        let [etcd, control_plane] = resources.map(|it| Terraform::new(it, provider.clone()));
        let mut it = Self { machines, etcd, control_plane };
        it.apply_etcd(&cluster("a")).await.unwrap();
        it.apply_control_plane().await;
        it.apply_etcd(&cluster("ade")).await.unwrap();
        it
    }

    async fn apply_etcd(&mut self, config: &Json) -> Outcome {
        Box::pin(self.etcd.apply(&self.machines, Some(config))).await
    }

    async fn apply_control_plane(&mut self) {
        let terraform = &mut self.control_plane;
        let mut config = terraform.config(&json!({
            "name": "prod", "version": "1.34.4", "endpoint": "api.example.test:6443",
            "shutdown_delay": "0s", "nodes": hosts(NODES), "recovery_recipients": [],
        }));
        let access = self.etcd.stored.as_ref().unwrap().state.get("access").unwrap();
        let Datum::Map(all) = &mut config else { panic!("the configuration is not an object") };
        all.insert("etcd".to_owned(), access.clone());
        let client = terraform.client(&self.machines);
        Box::pin(terraform.refresh(&client)).await.unwrap();
        let planned = Box::pin(terraform.plan(&client, &config)).await.unwrap();
        Box::pin(terraform.apply_plan(&client, &config, &planned, &context())).await.unwrap();
    }

    /// Returns the process ID of the API server on each node.
    fn processes(&self) -> Vec<u32> {
        let process = |key| self.machines.host(&address(key)).reads("kube-apiserver-prod.service");
        NODES.chars().map(|key| process(key).unwrap().0).collect()
    }

    #[track_caller]
    fn assert_answers(&self, nodes: &str) {
        let state = &self.control_plane.stored.as_ref().unwrap().state;
        let ca = state.get("ca_certificate").unwrap().as_str().unwrap();
        for key in nodes.chars() {
            let answer = self.machines.programs().answers(&self.machines.hosts, &address(key), ca);
            assert_eq!(answer, Ok(()), "{key}");
        }
    }
}

mod ci {
    use super::*;

    /// The API server on a keeps its list of one member, because that member is on its own host.
    #[tokio::test(start_paused = true)]
    async fn restarts_api_server_before_its_last_member_goes_down() {
        let rolling = edited(cluster("ade"), &json!({"election_timeout": "2s"}));
        for config in [cluster("de"), rolling] {
            let mut on = Box::pin(Workspace::new(Route::Direct)).await;
            on.apply_control_plane().await;
            let before = on.processes();
            on.apply_etcd(&config).await.unwrap();
            let after = on.processes();
            assert_ne!(after[0], before[0]);
            assert_eq!(after[1..], before[1..]);
            on.assert_answers(NODES);
        }
    }

    #[tokio::test(start_paused = true)]
    async fn refuses_removal_until_api_server_can_restart() {
        let mut on = Box::pin(Workspace::new(Route::Direct)).await;
        let before = on.processes();
        let error = on.apply_etcd(&cluster("de")).await.unwrap_err();
        assert!(error.contains("its unit names no healthy member that stays"), "{error}");
        assert_eq!(on.processes(), before);
        on.assert_answers(NODES);

        on.apply_etcd(&cluster("ade")).await.unwrap();
        on.apply_control_plane().await;
        on.machines.host(&address('c')).set_unreachable(true);
        let error = on.apply_etcd(&cluster("de")).await.unwrap_err();
        assert!(error.contains("too few other API servers"), "{error}");
        on.assert_answers("ab");

        on.machines.host(&address('c')).set_unreachable(false);
        on.apply_etcd(&cluster("de")).await.unwrap();
        on.assert_answers(NODES);
    }

    #[tokio::test(start_paused = true)]
    async fn removes_member_once_proxies_can_use_another() {
        let mut on = Box::pin(Workspace::new(Route::Proxy)).await;
        let before = on.processes();
        on.machines.programs().closed_to_proxies = [address('d'), address('e')].into();
        let error = on.apply_etcd(&cluster("de")).await.unwrap_err();
        assert!(error.contains("the etcd proxy of prod on a can use a, but none"), "{error}");
        on.machines.programs().closed_to_proxies.clear();
        on.apply_etcd(&cluster("de")).await.unwrap();
        on.assert_answers(NODES);
        on.apply_control_plane().await;
        assert_eq!(on.processes(), before);
    }
}
