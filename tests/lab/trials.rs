//! Harmful edits that reach a host on another way than a rolling restart, and moves to an endpoint that does not work.

use std::fs;

use harness::engine::Engine;
use harness::lab::stacked::Stacked;
use harness::lived_in::Kubectl;
use harness::processes::until;
use serde_json::json;

const DENY: &str = r#"enable_admission_plugins = ["AlwaysDeny"]"#;
const ONE_MEMBER: &str = r#"etcd_members = ["h0"]"#;
const UNIT: &str = "kube-apiserver-prod.service";

mod soak {
    use super::*;

    #[test]
    fn tries_joining_host_behind_policy_and_repairs_all_hosts() {
        let Some(on) = Stacked::new(Engine::Terraform, 3) else { return };
        on.configure(&[0, 1], &[], ONE_MEMBER);
        on.at.apply();
        refuse_config_maps(&on);
        let servers = || [0, 1].map(|host| on.lab.process(host, "kube-apiserver").unwrap().0);

        let before = servers();
        on.configure(&[0, 1, 2], &[], &format!("{ONE_MEMBER}\n{DENY}"));
        on.at
            .apply_fails()
            .prints("was undone")
            .prints("h2 failed the check that its API server accepts writes");
        assert_eq!(servers(), before);
        assert_eq!(accepting(&on), [true; 3]);

        on.configure(&[0, 1, 2], &[], ONE_MEMBER);
        on.at.apply_until_clean().never_prints("could not be tried");
        on.configure(&[0, 1, 2], &[], &format!("{ONE_MEMBER}\n{DENY}"));
        on.at.apply_fails().prints("was undone").prints("which it passed before the change");
        assert_eq!(accepting(&on), [true; 3]);

        on.configure(&[0, 1, 2], &[], ONE_MEMBER);
        for host in 0..3 {
            let edit = format!(
                "sed -i 's/--enable-admission-plugins=/&AlwaysDeny,/' /etc/systemd/system/{UNIT}"
            );
            on.lab.ssh(
                host,
                &format!("{edit} && systemctl daemon-reload && systemctl restart {UNIT}"),
            );
        }
        on.until_kubectl("get --raw /readyz", |answer| answer == "ok");
        assert_eq!(accepting(&on), [false; 3]);
        on.at.apply_until_clean();
        assert_eq!(accepting(&on), [true; 3]);
    }

    #[test]
    fn keeps_previous_endpoint_until_new_one_answers() {
        let Some(on) = Stacked::new(Engine::Terraform, 3) else { return };
        let (at, old) = (&on.at, on.lab.virtual_ip());
        let network = old.rsplit_once('.').unwrap().0;
        let (taken, dead) = (format!("{network}.101"), format!("{network}.102"));
        let names = |address: &str| {
            let server = format!("https://{address}:6443");
            let printed = at.subcommand(&["kubeconfig"]).succeeds().text;
            [fs::read_to_string(at.path("kubeconfig")).unwrap(), printed]
                .map(|text| text.contains(&server))
        };
        on.configure(&[0, 1], &[], ONE_MEMBER);
        at.apply();

        // A virtual IP that another machine has.
        on.lab.ssh(2, &format!("ip address add {taken}/24 dev host0"));
        let moved = format!(
            "endpoint = \"{taken}:6443\"\nvirtual_ip = {{ address = \"{taken}/24\", router_id = 71 }}"
        );
        on.set(&format!(
            "{moved}\nprevious_endpoints = [\"{old}:6443\"]\nadditional_virtual_ips = {{ previous = {{ address = \"{old}\" }} }}"
        ));
        at.apply_fails();
        assert_eq!(names(&old), [true; 2]);
        at.subcommand(&["status"])
            .prints(&format!("does not answer at its new endpoint {taken}:6443"))
            .prints(&format!("answers at its previous endpoint {old}:6443"))
            .never_prints("DOWN");

        // The file follows in the first apply whose plan finds the new endpoint working.
        on.lab.ssh(2, &format!("ip address delete {taken}/24 dev host0"));
        at.apply();
        at.apply_until_clean();
        assert_eq!(names(&taken), [true; 2]);
        on.set(&moved);
        at.apply_until_clean();

        // A load balancer of the user's own that does not exist.
        let own = format!("endpoint = \"{dead}:6443\"");
        on.set(&format!(
            "{own}\nprevious_endpoints = [\"{taken}:6443\"]\nvirtual_ip = {{ address = \"{taken}/24\", router_id = 71 }}"
        ));
        at.apply_until_clean();
        assert_eq!(names(&taken), [true; 2]);
        let closing = format!("{own}\nload_balancer_nodes = []\nvirtual_ip = null");
        on.set(&closing);
        let way_past = format!("allow_outage_of = \"{taken}:6443\"");
        at.run(&["plan"])
            .fails()
            .prints(&format!("does not answer at the new endpoint {dead}:6443"))
            .prints(&way_past);
        on.set(&format!("{closing}\n{way_past}"));
        at.apply();
        assert_eq!(names(&dead), [true; 2]);
    }
}

/// Returns for each host whether its API server accepts a write.
fn accepting(on: &Stacked) -> [bool; 3] {
    [0, 1, 2].map(|host| {
        let server = format!("--server=https://{}:6443", on.lab.address(host));
        on.until_kubectl(&format!("{server} get --raw /readyz"), |answer| answer == "ok");
        on.kubectl(&format!("{server} create secret generic test --dry-run=server")).is_ok()
    })
}

/// Adds a policy that refuses new ConfigMaps without a label, in all namespaces.
fn refuse_config_maps(on: &Stacked) {
    let object = |kind: &str, spec| json!({"apiVersion": "admissionregistration.k8s.io/v1", "kind": kind, "metadata": {"name": "owners"}, "spec": spec});
    let rule = json!({"apiGroups": [""], "apiVersions": ["v1"], "operations": ["CREATE"], "resources": ["configmaps"]});
    let validations = json!([{"expression": "has(object.metadata.labels)"}]);
    Kubectl::new(&on.at.path("kubeconfig")).create(&[
        object(
            "ValidatingAdmissionPolicy",
            json!({"matchConstraints": {"resourceRules": [rule]}, "validations": validations}),
        ),
        object(
            "ValidatingAdmissionPolicyBinding",
            json!({"policyName": "owners", "validationActions": ["Deny"]}),
        ),
    ]);
    let write = "-n kube-system create configmap test --dry-run=server";
    until("the policy refuses a ConfigMap", || on.kubectl(write).is_err().then_some(()));
}
