//! Tests of the rules for a restart, on a service with one flag, one variable and one file.

use super::*;

const FILE: &str = "/etc/a.conf";

/// A host with one service, whose settings are a number.
#[derive(Default)]
struct Host {
    record: Option<Launches<u32>>,
    process: Process,
    /// The command in the unit.
    arguments: Vec<String>,
    environment: BTreeMap<String, String>,
    starts: u32,
}

fn launch(settings: u32, rendering: &str) -> Launch<u32> {
    Launch {
        settings,
        arguments: vec![format!("--mode={settings}"), format!("--style={rendering}")],
        environment: digests([("TOKEN", "hunter2")]),
        files: digests([(FILE, format!("{settings} {rendering}"))]),
    }
}

impl Host {
    fn started() -> Self {
        let mut host = Self::default();
        host.write(launch(1, "old"));
        host.restart();
        host.record = host.observe().after_start();
        host
    }

    fn observe(&self) -> Launched<u32> {
        Launched::new(self.record.clone(), self.process.clone())
    }

    fn write(&mut self, launch: Launch<u32>) {
        self.record = Some(self.observe().before_write(launch.clone()));
        self.set_file(launch.files[FILE].clone());
        (self.arguments, self.environment) = (launch.arguments, launch.environment);
    }

    fn set_file(&mut self, digest: String) {
        self.process.files.insert(FILE.to_owned(), FileFacts { digest, is_newer: true });
    }

    fn restart(&mut self) {
        self.starts += 1;
        self.process.id = self.starts.to_string();
        self.process.arguments.clone_from(&self.arguments);
        self.process.environment.clone_from(&self.environment);
        self.process.environment.extend(digests([("INVOCATION_ID", &self.process.id)]));
        self.process.files.values_mut().for_each(|it| it.is_newer = false);
    }

    fn add_drop_in(&mut self, setting: &str) {
        let path = format!("/{setting}.conf");
        self.process.drop_ins.push(DropIn { path, settings: vec![setting.to_owned()] });
    }

    /// Describes the settings of the process, its deviation, its drop-in and its doubt.
    fn verdict(&self) -> String {
        let seen = self.observe();
        let parts = [
            seen.settings().map(ToString::to_string),
            seen.deviation().map(|it| it.to_string()),
            seen.overriding_drop_in().map(str::to_owned),
            seen.is_doubtful().then(|| "doubtful".to_owned()),
        ];
        parts.into_iter().flatten().collect::<Vec<_>>().join("; ")
    }
}

#[test]
fn follows_settings_and_not_their_rendering() {
    let mut host = Host::started();
    host.write(launch(1, "new"));
    assert_eq!(host.verdict(), "1");
    host.restart();
    host.write(launch(1, "newest"));
    assert_eq!(host.verdict(), "1");
    host.write(launch(2, "newest"));
    assert_eq!((host.verdict().as_str(), host.observe().settings_on_disk()), ("1", Some(&2)));
    host.restart();
    assert_eq!(host.verdict(), "2");
}

#[test]
fn keeps_process_that_has_not_read_edit() {
    let mut host = Host::started();
    host.set_file(digest("edited"));
    assert_eq!((host.verdict().as_str(), host.observe().settings_on_disk()), ("1", None));
    host.write(launch(1, "old"));
    assert_eq!(host.verdict(), "1");
}

#[test]
fn names_edits_without_their_values() {
    let mut host = Host::started();
    host.arguments[0] = "--mode=open".to_owned();
    host.environment = digests([("TOKEN", "other"), ("GODEBUG", "x")]);
    host.set_file(digest("edited"));
    host.restart();
    assert_eq!(host.verdict(), "1; a restart resets --mode, GODEBUG, TOKEN");
    assert_eq!(host.observe().after_start(), None);
}

#[test]
fn remembers_edit_whose_file_is_restored() {
    let mut host = Host::started();
    host.set_file(digest("edited"));
    host.restart();
    let named = "1; a restart resets what it has read from /etc/a.conf";
    assert_eq!(host.verdict(), named);
    // First a user restores the file, and then an apply is interrupted before its restart.
    host.set_file(launch(1, "old").files[FILE].clone());
    assert_eq!(host.verdict(), named);
    host.write(launch(1, "old"));
    assert_eq!(host.verdict(), named);
    host.restart();
    assert_eq!(host.verdict(), "1");
}

#[test]
fn restarts_for_drop_in_only_once_it_is_gone() {
    let mut host = Host::started();
    host.add_drop_in("LimitNOFILE");
    host.add_drop_in("Environment");
    assert_eq!(host.verdict(), "1");
    host.environment.clear();
    host.restart();
    assert_eq!(host.verdict(), "1; /Environment.conf");
    host.add_drop_in("ExecStart");
    host.arguments.pop();
    host.restart();
    assert_eq!(host.verdict(), "1; /ExecStart.conf");
    host.process.drop_ins.clear();
    assert_eq!(host.verdict(), "1; a restart resets --style, TOKEN");
}

#[test]
fn adopts_process_of_release() {
    let adopted = |edit: fn(&mut Host)| {
        let mut host = Host::started();
        edit(&mut host);
        let mut seen = Launched::new(None, host.process.clone());
        assert_eq!(seen.settings(), None);
        seen.adopt(launch(1, "old"), false);
        assert_eq!(seen.settings_on_disk(), None, "the record is still to be stored");
        host.record = Some(seen.before_write(launch(1, "old")));
        host.verdict()
    };
    assert_eq!(adopted(|_| ()), "1");
    assert_eq!(adopted(|it| it.process.arguments[0].push('0')), "1; a restart resets --mode");
    assert_eq!(adopted(|it| it.set_file(launch(1, "old").files[FILE].clone())), "1; doubtful");
}
