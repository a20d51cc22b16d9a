//! Rendering of systemd units. Escaping follows systemd.unit(5), systemd.service(5) and systemd.syntax(7).

use std::time::Duration;

use super::environment::{environment_path, is_in_file};
use super::inherited_proxy::{CLUSTER_DESTINATIONS, render_proxy_exceptions};
use super::sandbox;
use super::{Definition, Restart, Start};

/// Signals that `on-failure` treats as a clean exit, like status 0 (`is_clean_exit` in systemd's src/shared/exit-status.c). They force a
/// restart here, because an administrator who sends one by hand does not want the service to stay down.
const ASKS_TO_END: &str = "SIGHUP SIGINT SIGTERM SIGPIPE";

/// Renders a one-shot unit, whose start completes when the command exits. Line breaks are escaped, so a script stays one argument.
pub fn render_command(argv: &[String]) -> String {
    format!("[Service]\nType=oneshot\nExecStart={}\n", render_arguments(argv))
}

/// Renders the words of a command line. Line breaks are escaped, so each word stays one argument.
pub fn render_arguments(argv: &[String]) -> String {
    command(argv).replace('\n', r"\n").replace('\r', r"\r")
}

/// Renders the line that sets an environment variable in a unit. Line breaks are escaped.
pub fn render_variable(name: &str, value: &str) -> String {
    let word = quoted(&format!("{name}={value}")).replace('\n', r"\n").replace('\r', r"\r");
    format!("Environment={word}")
}

/// Renders the unit file.
pub fn render(definition: &Definition) -> String {
    let it = definition;
    let mut unit = Text(
        "# Written by terraform-provider-ha. The next apply undoes changes.\n[Unit]\n".to_owned(),
    );
    unit.set("Description", &literal(&it.description));
    unit.list("After", &it.after);
    unit.list("Wants", &it.wants);
    // By default, systemd gives up after five failures within ten seconds.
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
    let is_inline = |name: &str| !(it.has_environment_file && is_in_file(name));
    for (name, value) in it.environment.iter().filter(|(name, _)| is_inline(name)) {
        unit.set("Environment", &quoted(&format!("{name}={value}")));
    }
    if it.has_environment_file {
        // The `-` makes the file optional, so the unit is the same with and without it.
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
    if it.restart == Restart::OnFailure {
        unit.set("RestartForceExitStatus", ASKS_TO_END);
    }
    unit.set("RestartSec", &time(it.restart_delay));
    // The main process gets the stop signal, and any remaining processes are killed. The supervisor does the same.
    unit.set("KillMode", "mixed");
    unit.set("KillSignal", &format!("SIG{}", it.stop_signal.name()));
    unit.set("TimeoutStopSec", &time(it.stop_timeout));
    if let Some(number) = it.open_files {
        unit.set("LimitNOFILE", &number.to_string());
    }
    if it.is_killed_last {
        // The value of the kubelet. Pods have -997 or more, and -1000 would rule out a kill altogether.
        unit.set("OOMScoreAdjust", "-999");
    }
    // A core dump would contain the keys that were in memory.
    unit.set("LimitCORE", "0");
    if !it.state_directories.is_empty() {
        unit.list("StateDirectory", &it.state_directories);
        unit.set("StateDirectoryMode", "0700");
    }
    unit.list("RuntimeDirectory", &it.runtime_directories);
    if !it.log_directories.is_empty() {
        unit.list("LogsDirectory", &it.log_directories);
        unit.set("LogsDirectoryMode", "0700");
    }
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
    if it.avoids_inherited_proxy {
        unit.0.extend([&render_proxy_exceptions(&it.name, CLUSTER_DESTINATIONS), "\n"]);
    }
    unit.sandbox(&sandbox::settings(it));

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

    /// Writes a list of names that need no escaping. Omits the setting if the list is empty.
    fn list(&mut self, name: &str, values: &[String]) {
        if !values.is_empty() {
            self.set(name, &values.join(" "));
        }
    }
}

/// Escapes a value that takes the rest of its line. An unescaped `%` would begin a specifier.
fn literal(text: &str) -> String {
    text.replace('%', "%%")
}

/// Quotes a value so that systemd reads it as one word, whatever it contains.
fn quoted(text: &str) -> String {
    format!("\"{}\"", literal(text).replace('\\', r"\\").replace('"', "\\\""))
}

/// Renders a command line with one quoted word per argument. `$` is escaped because it would begin a variable. Quoting keeps a lone `;`
/// from separating commands.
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
