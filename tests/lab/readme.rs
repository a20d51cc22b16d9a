//! The README's story on lab hosts: its configuration, the loss of the host a, its edit, and its excerpts of the output.

use std::fs;
use std::os::unix::fs::symlink;

use harness::engine::Engine;
use harness::guide::{RECIPIENT, blocks};
use harness::lab::stacked::Stacked;
use harness::load::Load;
use harness::paths;
use harness::run::Run;

use crate::health::status;
use crate::load_balancer::faults::{DETECTION, FAILOVER, during};

const README: &str = include_str!("../../README.md");
const STORY: &str = "## When a host dies";

/// Replaces the README's addresses by those of the lab.
pub(crate) fn in_lab(on: &Stacked, text: &str) -> String {
    let text = text.replace("10.0.0.100", &on.lab().virtual_ip());
    (0..on.lab().hosts.len()).fold(text, |text, host| {
        text.replace(&format!("10.0.0.1{}", host + 1), on.lab().address(host))
    })
}

/// Applies the README's configuration, and returns it.
pub(crate) fn create(on: &Stacked) -> String {
    let (_, rest) = README.split_once("```terraform\n").unwrap();
    let (config, at) = (in_lab(on, rest.split_once("```").unwrap().0), on.at());
    symlink(paths::repository().join("modules"), at.path("modules")).unwrap();
    fs::write(at.path("recovery.pub"), format!("{RECIPIENT}\n")).unwrap();
    let admin = "resource \"ha_kubeconfig_file\" \"admin\" {\n  control_plane = module.control_plane.control_plane\n  path = abspath(\"kubeconfig\")\n}\n";
    fs::write(at.path("admin.tf"), admin).unwrap();
    at.config(&config);
    at.run(&["init"]).succeeds();
    at.apply_until_clean().never_prints("its keys have no backup");
    config
}

/// Applies a diff in which each removed line is followed by the lines that replace it.
fn edited(config: &str, diff: &str) -> String {
    format!("\n{diff}").split("\n-").skip(1).fold(config.to_owned(), |config, hunk| {
        let (old, rest) = hunk.split_once('\n').unwrap();
        let new: Vec<_> = rest.lines().filter_map(|it| it.strip_prefix('+')).collect();
        assert!(config.contains(old), "the configuration lacks {old:?}");
        config.replace(old, &new.join("\n"))
    })
}

/// Asserts that the output has the parts of an excerpt in their order. Only `…` stands for other text, so no list of steps may go on.
#[track_caller]
fn assert_shows(run: &Run, excerpt: &str) {
    let flat = |text: &str| text.split_whitespace().collect::<Vec<_>>().join(" ");
    let output = flat(&run.text);
    let mut rest = output.as_str();
    for part in excerpt.split('…').map(flat) {
        let found = rest.split_once(&part);
        rest = found
            .unwrap_or_else(|| panic!("the README's {part:?} is not in the output:\n{}", run.text))
            .1;
    }
    assert!(
        !rest.trim_start().starts_with(char::is_numeric),
        "the README lacks steps:\n{}",
        run.text
    );
}

#[test]
fn replaces_dead_host_with_one_plan_and_one_apply() {
    let Some(on) = Stacked::new(Engine::Terraform, 4) else { return };
    let (config, at) = (create(&on), on.at());
    status(at).succeeds().prints("The API of prod answers").never_prints("advice");
    let load = Load::start(on.env.to(), &on.env.caller());
    load.runs_on();
    assert_eq!(on.env.holder(&[0, 1]), 0);
    let lap = during(&load, "a loses its power", || {
        on.lab().cut_power(0);
        on.env.holder(&[1]);
    });
    // After the virtual IP has moved, a request may still wait for the dead API server.
    assert!(lap.outage < FAILOVER + DETECTION, "{lap:?}");
    drop(load);

    let [shown, plan] = blocks(README, STORY, "text")[..] else {
        panic!("the story needs two excerpts")
    };
    let report = status(at).fails();
    assert_shows(&report, &in_lab(&on, shown));
    assert_eq!(report.text.matches("Cause: ").count(), 1, "{}", report.text);

    let diff = in_lab(&on, blocks(README, STORY, "diff")[0]);
    let replaced = edited(&config, &diff);
    at.config(&replaced.replace("lost_hosts", "# lost_hosts"));
    at.plan_fails().prints("set `lost_hosts = [\"a\"]`");
    at.config(&replaced);
    let planned = at.run(&["plan", "-out=plan"]).succeeds().never_prints("expected to fail");
    assert_shows(&planned, &in_lab(&on, plan));
    at.run(&["apply", "plan"]).succeeds();
    at.plan_is_empty();
    status(at).succeeds().prints("etcd cluster prod: healthy, tolerates 1 failed host");
    Load::start(on.env.to(), &on.env.caller()).runs_on();
    at.run(&["output", "-raw", "recovery_bundle"]).prints("BEGIN AGE ENCRYPTED FILE");

    at.config(&replaced.replace("  lost_hosts", "  deletion_protection = false\n  lost_hosts"));
    at.apply();
    at.destroy();
    for host in 1..4 {
        let left = "systemctl list-units --all --plain --no-legend 'etcd-*' 'kube-*'";
        assert_eq!(on.lab().ssh(host, left), "", "h{host}");
    }
}
