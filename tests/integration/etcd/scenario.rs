//! A test that the INFO log of the engine and the provider's own apply log both list each planned step.

use std::fs;

use harness::local_etcd::Local;

use crate::engines::for_each_engine;

for_each_engine! {
    with Local::new;
    logs_each_step_with_hosts_and_time: terraform in ci, tofu in soak;
}

fn logs_each_step_with_hosts_and_time(on: &Local) {
    on.spec(&["a"], "deletion_protection = false\n  on_destroy = \"purge\"");
    let log = on.path("story.log");
    let mut command = on.command(&["apply", "-auto-approve"]);
    let own = on.path("own-logs");
    command.env("TF_LOG", "INFO").env("TF_LOG_PATH", &log).env("HA_LOG_DIRECTORY", &own);
    let run = on.output("apply", command).succeeds();
    // The plan lists steps such as `2. install etcd 3.7.4 on a`.
    let steps = run.text.lines().filter_map(|it| {
        let (number, step) = it.trim_start_matches(['│', ' ']).split_once(". ")?;
        number.parse::<u32>().is_ok().then_some(step)
    });
    let steps: Vec<_> = steps.collect();
    assert!(3 < steps.len(), "{}", run.text);
    assert!(run.text.contains(" watch\n"), "{}", run.text);
    let own = fs::read_dir(own).unwrap().map(|it| it.unwrap().path());
    let own: Vec<_> = own.filter(|path| path.extension().is_some_and(|it| it == "log")).collect();
    let [own] = own.as_slice() else { panic!("one apply has one log: {own:?}") };
    let own = fs::read_to_string(own).unwrap();
    let log = fs::read_to_string(&log).unwrap();
    let reported: Vec<_> = log.lines().filter(|it| it.contains("ha.engine.converge")).collect();
    for step in steps {
        let line = reported.iter().find(|it| it.contains(&format!("step=\"{step}\"")));
        let line =
            line.unwrap_or_else(|| panic!("{step:?} is not reported:\n{}", reported.join("\n")));
        assert!(line.contains("hosts=a ") && line.contains("took="), "{line}");
        let line = format!("Z ha_etcd_cluster prod: {step}: done (hosts=a, took=");
        assert!(own.contains(&line), "{line:?} is not in its own log:\n{own}");
    }
    assert!(own.ends_with("Z ha_etcd_cluster prod: apply complete\n"), "{own}");
    on.destroy();
}
