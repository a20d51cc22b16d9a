//! A control plane with the CA of a company, and with a scheduler that packs its nodes.

mod soak {
    use std::fs;

    use harness::engine::Engine;
    use harness::local_control_plane::ControlPlaneEnv;
    use harness::paths::repository;

    fn configure(on: &ControlPlaneEnv, strategy: &str) {
        let directory = repository().join("tests/fixtures/pki/company");
        let directory = directory.display();
        let more = format!(
            r#"
  shutdown_delay = "0s"
  ca = {{
    certificate            = "${{trimspace(file("{directory}/ca.crt"))}}${{file("{directory}/root-p521.crt")}}"
    private_key_wo         = file("{directory}/ca.key")
    private_key_wo_version = 1
  }}
  scheduler_config = yamlencode({{
    apiVersion = "kubescheduler.config.k8s.io/v1"
    kind       = "KubeSchedulerConfiguration"
    profiles   = [{{ pluginConfig = [{{ name = "NodeResourcesFit", args = {{ scoringStrategy = {{ type = "{strategy}" }} }} }}] }}]
  }})"#
        );
        on.spec(&["a"], &more, "");
    }

    /// The CA has two `DC` and two `OU`, and its root has a P-521 key.
    #[test]
    fn runs_with_ca_of_active_directory_and_own_scheduler() {
        let Some(on) = ControlPlaneEnv::new(Engine::Terraform) else { return };
        configure(&on, "MostAllocated");
        on.apply_until_clean();
        on.until_kubectl("a", &["get", "sa", "default", "-o", "name"], "serviceaccount/default");
        on.subcommand(&["status"]).succeeds();

        let before = on.components("a");
        configure(&on, "Most");
        on.apply_fails().prints("Unsupported value");
        assert_eq!(on.components("a"), before);

        configure(&on, "LeastAllocated");
        on.apply_until_clean();
        let [server, manager, scheduler] = on.components("a");
        assert_eq!([server, manager], before[..2]);
        assert_ne!(scheduler, before[2]);
        let file = on.root("a").join("etc/kubernetes-prod/scheduler.yaml");
        assert!(fs::read_to_string(file).unwrap().contains("LeastAllocated"));
        on.subcommand(&["status"]).succeeds();
    }
}
