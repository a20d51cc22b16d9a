//! Process-level faults: interrupts, killed processes, high concurrency and unread pipes.

use std::fs;
use std::process::{Child, Command};
use std::thread;

use harness::processes::{Running, children, ended, is_gone, until};
use harness::run::Run;
use harness::workspace::{Workspace, thing};
use rustix::process::{Pid, Signal, kill_process, kill_process_group};
use serde_json::json;

use crate::engines::for_each_engine;

for_each_engine! {
    with Workspace::new;
    stops_update_at_safe_point: terraform in test, tofu in ci;
    replaces_interrupted_create: terraform in test, tofu in soak;
    saves_partial_result_after_sigterm: terraform in test, tofu in soak;
    leaves_no_process_after_second_interrupt: terraform in test, tofu in ci;
    leaves_no_process_after_killed_engine: terraform in test, tofu in ci;
    keeps_state_after_killed_provider: terraform in test, tofu in soak;
    serves_without_encryption: terraform in test, tofu in soak;
    applies_fifty_objects_at_once: terraform in test, tofu in soak;
    serves_eight_engines_at_once: terraform in test, tofu in soak;
    writes_to_engine_log: terraform in test, tofu in soak;
    tolerates_slow_log_reader: terraform in test, tofu in soak;
}

/// The number of steps of a `SLOW` operation. No test waits for all of them.
const STEPS: usize = 400;
const SLOW: &str = "delay = \"20s\"";

fn steps(at: &Workspace) -> usize {
    at.events().iter().filter(|it| it.starts_with("step a ")).count()
}

/// Starts an apply, and returns once the provider has begun its third step.
fn during_an_apply(at: &Workspace) -> Running {
    let running = Running::new(at.spawn_apply(|_| ()));
    until("the third step", || (3 <= steps(at)).then_some(()));
    running
}

fn during_an_update(at: &Workspace) -> Running {
    at.thing("note = \"old\"");
    at.apply();
    at.thing(&format!("note = \"new\"\nsize = 4\n{SLOW}"));
    during_an_apply(at)
}

fn pid(running: &Running) -> Pid {
    Pid::from_raw(running.pid().try_into().unwrap()).unwrap()
}

/// Sends SIGINT to the whole process group, including the provider, as Ctrl-C does.
fn interrupt(running: &Running) {
    kill_process_group(pid(running), Signal::INT).unwrap();
}

fn stops_update_at_safe_point(at: &Workspace) {
    let running = during_an_update(at);
    interrupt(&running);
    stops_at_a_safe_point(at, running);
}

/// Sends SIGTERM to the process group, as a service manager or a CI server does.
fn saves_partial_result_after_sigterm(at: &Workspace) {
    let running = during_an_update(at);
    kill_process_group(pid(&running), Signal::TERM).unwrap();
    stops_at_a_safe_point(at, running);
}

fn stops_at_a_safe_point(at: &Workspace, running: Running) {
    Run::new("an apply that was stopped", &running.end())
        .fails()
        .prints("Error: Interrupted at a safe point")
        .prints(&format!("Stopped after step {} of {STEPS}. Apply again.", steps(at)));
    assert!(steps(at) < STEPS);
    // The completed part of the update is saved, and the next plan contains the rest.
    let stored = at.stored("a").unwrap();
    assert_eq!(stored["attributes"]["size"], 4);
    assert_eq!(stored["attributes"]["note"], "old");
    assert!(stored.get("status").is_none(), "it is not tainted");
    at.thing("note = \"new\"\nsize = 4");
    at.apply_until_clean();
    assert_eq!(at.object("a").unwrap()["note"], "new");
}

fn replaces_interrupted_create(at: &Workspace) {
    at.thing(SLOW);
    let running = during_an_apply(at);
    interrupt(&running);
    Run::new("an interrupted apply", &running.end())
        .fails()
        .prints("Error: Interrupted at a safe point");
    assert_eq!(at.stored("a").unwrap()["status"], "tainted");
    at.thing("");
    at.apply_until_clean().prints("1 added, 0 changed, 1 destroyed");
}

fn leaves_no_process_after_second_interrupt(at: &Workspace) {
    let running = during_an_update(at);
    let plugins = children(running.pid());
    assert!(!plugins.is_empty());
    interrupt(&running);
    // The second interrupt may arrive before or after the provider has stopped. The test must pass in both cases.
    let _ = kill_process_group(pid(&running), Signal::INT);
    let output = running.end();
    assert!(!output.status.success());
    until("the end of the provider", || plugins.iter().all(|it| is_gone(*it)).then_some(()));
    assert!(steps(at) < STEPS);
    at.thing("note = \"new\"\nsize = 4");
    at.apply_until_clean();
}

fn leaves_no_process_after_killed_engine(at: &Workspace) {
    let running = during_an_update(at);
    let plugins = children(running.pid());
    assert!(!plugins.is_empty());
    kill_process(pid(&running), Signal::KILL).unwrap();
    until("the end of the provider", || plugins.iter().all(|it| is_gone(*it)).then_some(()));
    drop(running.end());
    // The provider stopped between two steps and wrote the object, but the engine did not live to save the state.
    assert!(steps(at) < STEPS);
    assert_eq!(at.object("a").unwrap()["size"], json!(4));
    assert_eq!(at.attributes()["size"], json!(1));
    at.thing("note = \"new\"\nsize = 4");
    at.apply_until_clean();
    assert_eq!(at.object("a").unwrap()["note"], "new");
}

fn keeps_state_after_killed_provider(at: &Workspace) {
    let running = during_an_update(at);
    let [plugin] = children(running.pid())[..] else { panic!("one provider is expected") };
    kill_process(Pid::from_raw(plugin.try_into().unwrap()).unwrap(), Signal::KILL).unwrap();
    let output = running.end();
    assert_eq!(output.status.code(), Some(1));
    assert_eq!(at.attributes()["size"], json!(1));
    at.thing("note = \"new\"\nsize = 4");
    at.apply_until_clean();
}

fn serves_without_encryption(at: &Workspace) {
    at.thing("");
    let plainly = |command: &mut Command| {
        command.env("TF_DISABLE_PLUGIN_TLS", "1");
    };
    Run::new("an apply without TLS", &Running::new(at.spawn_apply(plainly)).end()).succeeds();
    at.plan_is_empty();
}

fn applies_fifty_objects_at_once(at: &Workspace) {
    at.config(
        r#"
        resource "probe_thing" "many" {
          count = 50
          name  = "many-${count.index}"
          delay = "1s"
        }
        "#,
    );
    let many = ["apply", "-auto-approve", "-parallelism=50"];
    at.run(&many).succeeds().prints("50 added, 0 changed, 0 destroyed");
    let events = at.events();
    let created = events.iter().filter(|it| it.starts_with("create many-")).count();
    assert_eq!(created, 50);
    // Many creations began before the first one finished. The exact number depends on the machine.
    let first = events.iter().position(|it| it.starts_with("create ")).unwrap();
    let begun = events[..first].iter().filter(|it| it.ends_with(" 1")).count();
    assert!(10 < begun, "{:?}", &events[..first]);
    at.plan_is_empty();
    at.run(&["destroy", "-auto-approve", "-parallelism=50"]).succeeds().prints("50 destroyed");
}

fn serves_eight_engines_at_once(at: &Workspace) {
    let workspaces: Vec<_> = (0..8).map(|_| Workspace::new(at.engine)).collect();
    let start = |at: &Workspace| {
        at.config(&(thing("a", "delay = \"200ms\"") + &thing("b", "note = probe_thing.a.id")));
        Running::new(at.spawn_apply(|_| ()))
    };
    let running: Vec<_> = workspaces.iter().map(start).collect();
    for (at, running) in workspaces.iter().zip(running) {
        Run::new("one of eight applies", &running.end()).succeeds();
        assert_eq!(at.stored("b").unwrap()["attributes"]["note"], "thing-a");
    }
}

fn writes_to_engine_log(at: &Workspace) {
    at.thing("delay = \"50ms\"");
    let log = at.path("log");
    let traced = |command: &mut Command| {
        command.env("TF_LOG", "TRACE").env("TF_LOG_PATH", &log);
    };
    Run::new("a traced apply", &Running::new(at.spawn_apply(traced)).end()).succeeds();
    let log = fs::read_to_string(log).unwrap();
    let line = |what: &str| {
        let mut lines = log.lines().filter(|it| it.contains("provider.terraform-provider-probe"));
        lines.find(|it| it.contains(what)).unwrap_or_else(|| panic!("no line of {what:?}:\n{log}"))
    };
    let step = line(": step:");
    assert!(step.contains("[INFO]"), "{step}");
    for field in ["count=1", "step=1", "name=a", "tf_rpc=ApplyResourceChange", "@module="] {
        assert!(step.contains(field), "{field} is not in {step}");
    }
    assert!(line(": creating").contains("tf_resource_type=probe_thing"));
    assert!(line("tf_rpc=PlanResourceChange").contains("[DEBUG]"));
}

/// Leaves the engine's log unread until the pipe fills. The engine then blocks regardless of the provider, and the apply must still
/// succeed.
fn tolerates_slow_log_reader(at: &Workspace) {
    at.thing("delay = \"1s\"");
    let mut child: Child = at.spawn_apply(|command| {
        command.env("TF_LOG", "TRACE");
    });
    let mut stderr = child.stderr.take().unwrap();
    // A pipe holds 16 pages, and fewer bytes when lines do not fill them.
    let waiting = || rustix::io::ioctl_fionread(&stderr).unwrap();
    until("a pipe that fills", || (32 << 10 < waiting()).then_some(()));
    assert!(child.try_wait().unwrap().is_none(), "the engine must block on the full pipe");
    let late = thread::spawn(move || std::io::copy(&mut stderr, &mut std::io::sink()).unwrap());
    let mut stdout = child.stdout.take().unwrap();
    thread::spawn(move || std::io::copy(&mut stdout, &mut std::io::sink()));
    assert!(ended(child).success());
    assert!(64 << 10 < late.join().unwrap(), "the log must be larger than the pipe");
    at.plan_is_empty();
}
