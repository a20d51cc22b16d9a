//! A run of the CIS benchmark with kube-bench, compared with the commands and the result in the security guide.

use harness::binaries::binaries;
use harness::engine::Engine;
use harness::lab::cluster::Cluster;
use harness::lab::program::run;

mod soak {
    use super::*;

    #[test]
    fn passes_checks_as_documented() {
        let Some(release) = binaries("kube-bench", "default") else { return };
        let Some(on) = Cluster::with_kubernetes(Engine::Tofu, 1) else { return };
        on.spec_control_plane(
            &[("a", 0)],
            r#"anonymous_paths = []
            enable_admission_plugins = ["AlwaysPullImages"]
            api_server = { extra_args = ["--service-account-extend-token-expiration=false"] }"#,
        );
        on.at.apply();
        run(
            "cp",
            &[
                "-R",
                release.to_str().unwrap(),
                on.lab.hosts[0].root().join("bench").to_str().unwrap(),
            ],
        )
        .unwrap();

        let (_, page) =
            include_str!("../../docs/guides/security.md").split_once("## CIS benchmark").unwrap();
        let commands = page.split("```").nth(1).unwrap().trim_start_matches("shell");
        let report = on.lab.ssh(0, &format!("cd /bench; name=prod etcd=store{commands}"));
        for line in report.lines().filter(|it| it.starts_with("[FAIL]") || it.starts_with("[WARN]"))
        {
            let check = line.split(' ').nth(1).unwrap();
            assert!(
                page.split([' ', ',']).any(|it| it == check),
                "the guide does not explain {check}:\n{report}"
            );
        }
        assert!(
            page.contains(&format!("passes {} ", report.matches("[PASS]").count())),
            "{report}"
        );
    }
}
