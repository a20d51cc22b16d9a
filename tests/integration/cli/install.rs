//! Installation with `init`: of the test build of the provider, copied as by `make install`, and of the module from a Git tag.

use std::fs;
use std::process::Command;

use harness::agents::{agent, agents_in};
use harness::directory::Directory;
use harness::engine::Engine;
use harness::versions::fill;
use harness::workspace::platform;

/// The module's required arguments. Some engine versions check them before they install providers.
const ARGUMENTS: &str = r#"
  name               = "prod"
  etcd_version       = "@ETCD@"
  kubernetes_version = "@KUBERNETES@"
  endpoint           = "api.example.test:6443"
  hosts              = { a = { address = "192.0.2.1" } }
"#;

mod ci {
    use super::*;

    #[test]
    fn installs_for_both_engines() {
        let home = tempfile::tempdir().unwrap();
        let agents = agents_in(home.path().join("agents"), agent());
        let agent = fs::read_dir(agents).unwrap().next().unwrap().unwrap().path();
        let script = harness::paths::script("build/install-files");
        let mut install = Command::new(script);
        install.args([env!("CARGO_PKG_VERSION"), env!("CARGO_BIN_EXE_terraform-provider-ha")]);
        install.arg(agent).env("HOME", home.path()).env_remove("XDG_DATA_HOME");
        let output = install.output().unwrap();
        assert!(output.status.success(), "{output:?}");
        let linked = home.path().join(".local/bin/terraform-provider-ha");
        let script =
            harness::processes::stdout_of(Command::new(linked).args(["completion", "bash"]));
        assert!(script.contains("suspend"), "{script}");

        for engine in [Engine::Terraform, Engine::Tofu] {
            let at = Directory::new(engine);
            let root = at.path("host");
            fs::create_dir(&root).unwrap();
            // This data source needs an agent, so the plan also checks that the provider finds the agent binary next to its own.
            at.config(&format!(
                "terraform {{\n  required_providers {{\n    ha = {{ source = \"terraform-ha/ha\" }}\n  }}\n}}\n\
                 data \"ha_etcd_snapshots\" \"this\" {{\n  directory = \"/backups\"\n  \
                 host = {{ name = \"a\", address = \"127.0.0.1\", transport = \"local\", root = \"{}\" }}\n}}\n",
                root.display()
            ));
            let run = |verb: &str| {
                let mut command = at.command(&[verb]);
                command.env("HOME", home.path());
                command.env_remove("TF_CLI_CONFIG_FILE").env_remove("XDG_DATA_HOME");
                at.output(verb, command).succeeds()
            };
            run("init");
            run("plan").never_prints("Warning:");
        }
    }

    /// Stops after `init`, so the test needs neither a working provider binary nor a network.
    #[test]
    fn fetches_module_by_tag() {
        const VERSION: &str = env!("CARGO_PKG_VERSION");
        let repository = tempfile::tempdir().unwrap();
        let run = |program: &str, arguments: &[&str]| {
            let mut command = Command::new(program);
            command.args(arguments).current_dir(&repository);
            // Ignores the user's Git configuration, which may require signed commits.
            command.env("GIT_CONFIG_GLOBAL", "/dev/null").env("GIT_CONFIG_NOSYSTEM", "1");
            let output = command.output().unwrap();
            assert!(output.status.success(), "{program} {arguments:?}: {output:?}");
        };
        run("cp", &["-R", concat!(env!("CARGO_MANIFEST_DIR"), "/modules"), "."]);
        run("git", &["init", "--quiet"]);
        run("git", &["add", "modules"]);
        let author = ["-c", "user.name=test", "-c", "user.email=test@example.test"];
        run("git", &[author.as_slice(), &["commit", "--quiet", "--message=release"]].concat());
        run("git", &["tag", &format!("v{VERSION}")]);

        for engine in [Engine::Terraform, Engine::Tofu] {
            let at = Directory::new(engine);
            at.providers(&format!("  filesystem_mirror {{ path = {:?} }}", at.path("mirror")));
            at.config(&format!(
                "module \"control_plane\" {{\n  \
                 source = \"git::file://{}//modules/control-plane?ref=v{VERSION}\"\n{}}}\n",
                repository.path().display(),
                fill(ARGUMENTS)
            ));
            let provider = at.path("mirror").join(engine.registry()).join("terraform-ha/ha");
            let [older, right] = ["0.0.9", VERSION].map(|it| provider.join(it));
            fs::create_dir_all(older.join(platform())).unwrap();
            fs::write(older.join(platform()).join("terraform-provider-ha"), "").unwrap();
            let wanted = format!("no available releases match the given constraints >= {VERSION}");
            at.run(&["init"]).fails().prints(&wanted);
            fs::rename(older, right).unwrap();
            at.run(&["init"]).succeeds();
        }
    }
}
