//! The text of a unit. What needs escaping, and how, is from systemd.unit(5), systemd.service(5) and systemd.syntax(7).

use std::time::Duration;

use super::environment::{environment_path, is_in_file};
use super::sandbox;
use super::{Definition, Restart, Start};

/// What `on-failure` takes for a clean end in addition to status 0: signals that ask to end (`is_clean_exit` in systemd's
/// src/shared/exit-status.c). The administrator that sends one by hand does not want the service to stay down.
const ASKS_TO_END: &str = "SIGHUP SIGINT SIGTERM SIGPIPE";

/// The unit as a file.
pub fn render(definition: &Definition) -> String {
    text(definition, Edition { is_released: false, has_sandbox: true })
}

/// The unit of a service that has no file with its environment.
pub fn render_inline(definition: &Definition) -> String {
    text(definition, Edition { is_released: true, has_sandbox: true })
}

/// The same unit as the first release wrote it. Stamps of what was started stand for this text, so that nothing restarts for what
/// units have got since.
pub fn render_released(definition: &Definition) -> String {
    text(definition, Edition { is_released: true, has_sandbox: false })
}

/// A unit that runs a command once, whose start ends when that does. Lines of a script stay in their argument.
pub fn render_command(argv: &[String]) -> String {
    let command = command(argv).replace('\n', r"\n").replace('\r', r"\r");
    format!("[Service]\nType=oneshot\nExecStart={command}\n")
}

/// Which of the later additions a unit has.
#[derive(Clone, Copy)]
pub(super) struct Edition {
    /// It has its environment in itself, and no settings for core dumps and signals.
    pub(super) is_released: bool,
    pub(super) has_sandbox: bool,
}

pub(super) fn text(
    definition: &Definition,
    Edition { is_released, has_sandbox }: Edition,
) -> String {
    let it = definition;
    let mut unit = Text(
        "# Written by terraform-provider-ha. The next apply undoes changes.\n[Unit]\n".to_owned(),
    );
    unit.set("Description", &literal(&it.description));
    unit.list("After", &it.after);
    unit.list("Wants", &it.wants);
    // The default gives up after five failures within ten seconds.
    unit.set("StartLimitIntervalSec", "0");

    unit.section("Service");
    unit.set(
        "Type",
        match it.start {
            Start::Simple => "simple",
            Start::Notify => "notify",
        },
    );
    unit.list("User", it.user.as_slice());
    unit.list("Group", it.group.as_slice());
    if let Some(path) = &it.working_directory {
        unit.set("WorkingDirectory", &literal(path));
    }
    for (name, value) in it.environment.iter().filter(|it| is_released || !is_in_file(it.0)) {
        unit.set("Environment", &quoted(&format!("{name}={value}")));
    }
    if !is_released {
        // The unit is the same whether there is one.
        unit.set("EnvironmentFile", &format!("-{}", environment_path(&definition.unit())));
    }
    for argv in &it.start_pre {
        unit.set("ExecStartPre", &command(argv));
    }
    unit.set("ExecStart", &command(std::iter::once(&it.program).chain(&it.arguments)));
    if let Some(signal) = it.reload {
        unit.set("ExecReload", &format!("/bin/kill -{} $MAINPID", signal.name()));
    }
    for argv in &it.stop_post {
        unit.set("ExecStopPost", &command(argv));
    }
    unit.set(
        "Restart",
        match it.restart {
            Restart::Always => "always",
            Restart::OnFailure => "on-failure",
        },
    );
    if it.restart == Restart::OnFailure && !is_released {
        unit.set("RestartForceExitStatus", ASKS_TO_END);
    }
    unit.set("RestartSec", &time(it.restart_delay));
    // The main process is asked to end; what it leaves behind is killed. The supervisor does the same.
    unit.set("KillMode", "mixed");
    unit.set("KillSignal", &format!("SIG{}", it.stop_signal.name()));
    unit.set("TimeoutStopSec", &time(it.stop_timeout));
    if let Some(number) = it.open_files {
        unit.set("LimitNOFILE", &number.to_string());
    }
    if !is_released {
        // A dump holds the keys that were in memory.
        unit.set("LimitCORE", "0");
    }
    if !it.state_directories.is_empty() {
        unit.list("StateDirectory", &it.state_directories);
        unit.set("StateDirectoryMode", "0700");
    }
    unit.list("RuntimeDirectory", &it.runtime_directories);
    for (name, value) in it.hardening.iter().map(|it| it.setting()) {
        unit.set(name, value);
    }
    for path in &it.writable {
        unit.set("ReadWritePaths", &quoted(path));
    }
    if let Some(names) = &it.capabilities {
        unit.set("CapabilityBoundingSet", &names.join(" "));
        unit.set("AmbientCapabilities", &names.join(" "));
    }
    if has_sandbox {
        unit.sandbox(&sandbox::settings(it));
    }

    unit.section("Install");
    unit.set("WantedBy", "multi-user.target");
    unit.0
}

struct Text(String);

impl Text {
    fn sandbox(&mut self, settings: &[(&str, String)]) {
        if !settings.is_empty() {
            self.0.extend([sandbox::HEADING, "\n"]);
        }
        for (name, value) in settings {
            self.set(name, value);
        }
    }

    fn section(&mut self, name: &str) {
        self.0.extend(["\n[", name, "]\n"]);
    }

    fn set(&mut self, name: &str, value: &str) {
        self.0.extend([name, "=", value, "\n"]);
    }

    /// Names that need no escaping. An empty list is left out.
    fn list(&mut self, name: &str, values: &[String]) {
        if !values.is_empty() {
            self.set(name, &values.join(" "));
        }
    }
}

/// A value that is the rest of its line. A `%` would begin a specifier.
fn literal(text: &str) -> String {
    text.replace('%', "%%")
}

/// A value that is one word whatever it holds.
fn quoted(text: &str) -> String {
    format!("\"{}\"", literal(text).replace('\\', r"\\").replace('"', "\\\""))
}

/// Each argument is a word, in which a `$` would begin a variable. In quotes, a lone `;` separates no commands.
fn command<'a>(argv: impl IntoIterator<Item = &'a String>) -> String {
    let words: Vec<_> = argv.into_iter().map(|it| quoted(&it.replace('$', "$$"))).collect();
    words.join(" ")
}

fn time(time: Duration) -> String {
    let milliseconds = time.as_millis();
    if milliseconds.is_multiple_of(1000) {
        return format!("{}s", milliseconds / 1000);
    }
    format!("{milliseconds}ms")
}
