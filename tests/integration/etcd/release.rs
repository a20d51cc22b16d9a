//! A test of the release archive that `scripts/dist` builds: both engines install it, and it contains the agent for the hosts.

use std::fs;
use std::path::Path;
use std::process::Command;

use harness::local_etcd::Local;
use harness::run::Run;

use crate::engines::for_each_engine;

for_each_engine! {
    with Local::new;
    installs_release_archive_from_mirror: terraform in soak, tofu in soak;
}

const RELEASE: &str = concat!("terraform-provider-ha_", env!("CARGO_PKG_VERSION"));

fn installs_release_archive_from_mirror(on: &Local) {
    let mirror = on.path("mirror").join(on.engine.registry()).join("terraform-ha/ha");
    fs::create_dir_all(&mirror).unwrap();
    let platform = pack(on, &mirror);
    let sums = format!("{RELEASE}_SHA256SUMS");
    let check = output_of(Command::new("sha256sum").args(["--check", &sums]).current_dir(&mirror));
    assert_eq!(check, format!("{RELEASE}_{platform}.zip: OK\n{RELEASE}_manifest.json: OK\n"));
    let archive = mirror.join(format!("{RELEASE}_{platform}.zip"));
    let list = output_of(Command::new("unzip").arg("-Z1").arg(&archive));
    let program = format!("terraform-provider-ha_v{}", env!("CARGO_PKG_VERSION"));
    assert_eq!(
        list.lines().collect::<Vec<_>>(),
        ["LICENSE", "LICENSE-THIRD-PARTY", &format!("ha-agent_{platform}"), &program]
    );
    let notices = output_of(Command::new("unzip").arg("-p").arg(&archive).arg("*-THIRD-PARTY"));
    for text in ["Tokio Contributors", "-------- aws-lc/LICENSE"] {
        assert!(notices.contains(text), "{text}");
    }

    on.providers(&format!("  filesystem_mirror {{ path = \"{}\" }}", on.path("mirror").display()));
    on.spec(&["a"], "deletion_protection = false\n  on_destroy = \"purge\"");
    let run = |arguments: &[&str]| -> Run {
        let mut command = on.command(arguments);
        // The provider must find the agent in its own directory.
        command.env_remove("HA_AGENT_DIRECTORY");
        on.output(&arguments.join(" "), command).succeeds()
    };
    run(&["init"]).prints(&format!("Installed terraform-ha/ha v{}", env!("CARGO_PKG_VERSION")));
    run(&["apply", "-auto-approve"]);
    assert_eq!(on.etcdctl("a", &["member", "list"]).lines().count(), 1);
    run(&["destroy", "-auto-approve"]);
}

/// Packs the binaries that were built with this test into a release archive, and returns its operating system and architecture.
fn pack(on: &Local, to: &Path) -> String {
    let agents = fs::read_dir(on.path("agents")).unwrap().map(|it| it.unwrap().path());
    let agents: Vec<_> = agents.collect();
    let [agent] = &agents[..] else { panic!("{agents:?}") };
    let platform = agent.file_name().unwrap().to_str().unwrap().replace("ha-agent_", "");
    // Strip the debug information, so that compressing and hashing are fast.
    let program = on.path("program");
    let mut strip = Command::new("install");
    strip.args(["-s", env!("CARGO_BIN_EXE_terraform-provider-ha")]).arg(&program);
    output_of(&mut strip);
    let mut dist = Command::new(harness::paths::script("release/pack"));
    dist.arg(to).args([env!("CARGO_PKG_VERSION"), &platform]).arg(program).arg(agent);
    output_of(&mut dist);
    platform
}

/// Runs a command, asserts that it succeeds, and returns its stdout.
fn output_of(command: &mut Command) -> String {
    let output = command.output().unwrap();
    assert!(output.status.success(), "{command:?}: {output:?}");
    String::from_utf8(output.stdout).unwrap()
}
