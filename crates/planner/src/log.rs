//! Service logs: the line that explains why a service exits.
//!
//! A log is the output of `journalctl --output=short-iso`, or the file that the agent's supervisor writes.

use formats::supervisor_log::{STOPPED, exit_reason};
use serde::Deserialize;

use crate::undecryptable::UndecryptableSecret;

/// Maximum number of characters that a message quotes.
const MAX_QUOTED: usize = 300;

/// Lines of systemd that report an exit which nobody requested.
const SYSTEMD_EXITS: [&str; 3] =
    ["Main process exited", "Control process exited", "Failed with result"];

/// Lines of systemd that explain an exit better than anything the program printed.
const SYSTEMD_CAUSES: [&str; 7] = [
    "Failed to execute",
    "Failed to locate executable",
    "Unable to locate executable",
    "Failed to set up mount namespacing",
    "Failed to set up special execution directory",
    "Failed at step",
    "OOM killer",
];

/// Prefixes of fatal messages of Go, Kubernetes, HAProxy, Nginx and containerd.
const FATAL: [&str; 7] = [
    "panic: ",
    "fatal error: ",
    "Error: ",
    "flag provided but not defined",
    "[ALERT]",
    "nginx: [emerg]",
    "containerd: ",
];

/// One run of a service: the log messages from a start to the following restart or stop.
#[derive(Debug)]
pub struct Run<'a>(Vec<&'a str>);

/// Returns the line that explains why a service exited last, or the last error of a service that still runs.
///
/// The line is shortened and safe to store: one that may hold a secret is replaced by a note.
pub fn decisive_line(log: &str) -> Option<String> {
    let run = Run::last(log);
    let line = run.decisive_line()?;
    // The errors that follow from such a Secret do not name it.
    let undecryptable =
        run.messages().iter().rev().find_map(|it| UndecryptableSecret::named_in(it));
    match undecryptable {
        Some(secret) if !run.has_exited() => Some(secret.to_string()),
        _ => Some(quotable(&line)),
    }
}

/// Returns true if a log line mentions a credential, or has a URL with a user name.
pub fn may_hold_secret(line: &str) -> bool {
    const WORDS: [&str; 6] =
        ["password", "passphrase", "secret", "token", "private key", "authorization"];
    let has_user = |rest: &str| rest.split(['/', ' ']).next().is_some_and(|it| it.contains('@'));
    // The cipher of Secrets has that word in its name.
    let line = line.to_lowercase().replace("secretbox", "");
    WORDS.iter().any(|word| line.contains(word)) || line.split("://").skip(1).any(has_user)
}

/// Shortens a line, or replaces it by a note if it may hold a secret.
pub(crate) fn quotable(line: &str) -> String {
    if may_hold_secret(line) {
        return "(not shown: the line may hold a secret)".to_owned();
    }
    let printable = line.chars().map(|it| if it.is_control() { ' ' } else { it });
    let ellipsis = (MAX_QUOTED < line.chars().count()).then_some('…');
    printable.take(MAX_QUOTED).chain(ellipsis).collect()
}

impl<'a> Run<'a> {
    /// Returns the run that exited last, or the current run if the one before it was stopped on request.
    ///
    /// A service in a restart loop gives the same result at every moment of the loop.
    pub fn last(log: &'a str) -> Self {
        let messages: Vec<_> = log.lines().map(message).filter(|it| !it.is_empty()).collect();
        // Output of a process can arrive after systemd's line about its exit, so that line does not end a run.
        let is_end = |it: &&str| {
            it.contains("Scheduled restart job") || is_stop(it) || exit_reason(it).is_some()
        };
        let runs = messages.split_inclusive(is_end).map(|it| Self(it.to_vec()));
        // Before version 254, systemd logs "Stopped" after each scheduled restart.
        let mut runs = runs.filter(|run| !run.0.iter().all(|it| is_stop(it))).rev();
        let current = runs.next().unwrap_or(Self(Vec::new()));
        match runs.next() {
            Some(previous) if !current.has_exited() && previous.has_exited() => previous,
            _ => current,
        }
    }

    /// Returns true if the process ended without a request to stop.
    pub fn has_exited(&self) -> bool {
        self.exit().is_some()
    }

    /// Returns the messages of the run, oldest first.
    pub fn messages(&self) -> &[&'a str] {
        &self.0
    }

    /// Returns the unfiltered line that [`decisive_line`] quotes.
    pub fn decisive_line(&self) -> Option<String> {
        let lines = || self.0.iter().copied();
        let of_systemd = lines().find(|line| SYSTEMD_CAUSES.iter().any(|it| line.contains(it)));
        // Go prints only "fatal error: fault" before it.
        let signal = || lines().find(|it| it.starts_with("[signal SIGBUS"));
        if let Some(line) = of_systemd.or_else(signal) {
            return Some(without_unit(line).to_owned());
        }
        let entries = || lines().filter_map(Entry::parse);
        if let Some(fatal) = entries().find(|it| it.is_fatal) {
            return Some(fatal.text);
        }
        let error = entries().next_back().map(|it| it.text);
        let Some(exit) = self.exit() else { return error };
        // A process's last output does not explain why a signal killed it.
        let is_own_exit = exit.contains("code=exited") || exit.starts_with("exit status");
        let last_output = || {
            let is_output = |it: &&str| !it.contains(".service") && !it.starts_with("Start");
            lines().take_while(|it| !it.ends_with(exit)).filter(is_output).last().map(str::to_owned)
        };
        let explanation = if is_own_exit { error.or_else(last_output) } else { None };
        Some(explanation.unwrap_or_else(|| exit.to_owned()))
    }

    fn exit(&self) -> Option<&'a str> {
        self.0.iter().find_map(|line| match exit_reason(line) {
            Some(reason) => (reason != STOPPED).then_some(reason),
            None => SYSTEMD_EXITS.iter().any(|it| line.contains(it)).then(|| without_unit(line)),
        })
    }
}

/// An error message of a program.
struct Entry {
    is_fatal: bool,
    text: String,
}

impl Entry {
    /// Returns `None` for a line that is neither an error nor fatal.
    fn parse(line: &str) -> Option<Self> {
        if FATAL.iter().any(|it| line.starts_with(it)) {
            return Some(Self { is_fatal: true, text: line.to_owned() });
        }
        Self::of_etcd(line).or_else(|| Self::of_kubernetes(line))
    }

    fn of_etcd(line: &str) -> Option<Self> {
        #[derive(Deserialize)]
        struct Line {
            level: String,
            #[serde(default)]
            caller: String,
            msg: String,
            error: Option<String>,
        }
        let Line { level, caller, msg, error } = serde_json::from_str(line).ok()?;
        // If etcd cannot repair a half-written log record, only a warning has the reason, such as a full disk. The fatal message that
        // follows describes the record.
        let is_failed_repair = level == "warn" && caller.starts_with("wal/repair.go:");
        let is_fatal = is_failed_repair || matches!(level.as_str(), "fatal" | "panic");
        let text = match error {
            // etcd logs every startup error under this message.
            Some(error) if msg == "discovery failed" => error,
            Some(error) => format!("{msg}: {error}"),
            None => msg,
        };
        (is_fatal || level == "error").then_some(Self { is_fatal, text })
    }

    /// Parses the format of klog: `E0102 15:04:05.000000  42 run.go:72] message`.
    fn of_kubernetes(line: &str) -> Option<Self> {
        let (header, text) = line.split_once("] ")?;
        let date = header.strip_prefix(['E', 'F'])?.get(..4)?;
        let is_fatal = header.starts_with('F') || text.starts_with("\"command failed\"");
        date.bytes().all(|it| it.is_ascii_digit()).then(|| Self { is_fatal, text: text.to_owned() })
    }
}

/// Removes the time, host and process that journalctl puts before a message.
fn message(line: &str) -> &str {
    let is_dated = line.get(4..5) == Some("-") && line.get(10..11) == Some("T");
    line.split_once("]: ").filter(|_| is_dated).map_or(line, |it| it.1).trim()
}

fn without_unit(line: &str) -> &str {
    line.split_once(".service: ").map_or(line, |it| it.1)
}

fn is_stop(line: &str) -> bool {
    line.starts_with("Stopped ")
}

#[cfg(test)]
mod tests {
    use super::*;

    const STARTED: &str = "Started x.service - X.";
    const EXITED: &str = "x.service: Main process exited, code=exited, status=1/FAILURE";
    const RESTART: [&str; 3] = [
        "x.service: Failed with result 'exit-code'.",
        "x.service: Scheduled restart job, restart counter is at 7.",
        "Stopped x.service - X.",
    ];

    fn journal(messages: &[&str]) -> String {
        messages.iter().flat_map(|it| ["2027-01-02T15:04:05+0000 h1 x[42]: ", it, "\n"]).collect()
    }

    #[test]
    fn picks_line_of_each_program() {
        let cases: [(&[&str], &str); 8] = [
            (
                &[
                    r#"{"level":"info","msg":"opened backend db"}"#,
                    r#"{"level":"error","msg":"bootstrap failed","error":"walpb: crc mismatch"}"#,
                    r#"{"level":"fatal","msg":"discovery failed","error":"walpb: crc mismatch"}"#,
                ],
                "walpb: crc mismatch",
            ),
            (
                &[
                    r#"{"level":"panic","msg":"failed to open database","error":"invalid database"}"#,
                    "panic: failed to open database",
                    "goroutine 128 [running]:",
                ],
                "failed to open database: invalid database",
            ),
            (&["fatal error: fault", "[signal SIGBUS: bus error]"], "[signal SIGBUS: bus error]"),
            (
                &[
                    r#"E0102 15:04:05.000000  42 run.go:72] "command failed" err="no such file""#,
                    "E0102 15:04:05.100000  42 watch.go:7] context canceled",
                ],
                r#""command failed" err="no such file""#,
            ),
            (&["Error: unknown flag: --x", "Usage:"], "Error: unknown flag: --x"),
            (
                &["[ALERT] (42) : cannot bind", "[ALERT] (42) : exiting"],
                "[ALERT] (42) : cannot bind",
            ),
            (
                &["x.service: Failed to execute /opt/x: Permission denied"],
                "Failed to execute /opt/x: Permission denied",
            ),
            (&["reading the settings", "the settings: not found"], "the settings: not found"),
        ];
        for (output, expected) in cases {
            let run = [&[STARTED], output, &[EXITED], &RESTART].concat();
            let two_runs = [run.clone(), run.clone()].concat();
            // Truncate the log after each line of the second run.
            for length in run.len()..=two_runs.len() {
                let line = decisive_line(&journal(&two_runs[..length]));
                assert_eq!(line.as_deref(), Some(expected), "after {length} lines");
            }
        }
    }

    #[test]
    fn ignores_runs_before_requested_stop() {
        let old = [STARTED, "panic: old", EXITED, RESTART[1], STARTED, "serving", RESTART[2]];
        assert_eq!(decisive_line(&journal(&[&old[..], &[STARTED]].concat())), None);
        let hangs = [STARTED, "E0102 15:04:05.000000  42 a.go:7] etcd does not answer"];
        let line = decisive_line(&journal(&[&old[..], &hangs].concat()));
        assert_eq!(line.as_deref(), Some("etcd does not answer"));
        assert_eq!(decisive_line(""), None);
    }

    #[test]
    fn quotes_signal_of_killed_process() {
        let killed = "x.service: Main process exited, code=killed, status=9/KILL";
        let line = decisive_line(&journal(&[STARTED, "serving", killed]));
        assert_eq!(line.as_deref(), Some("Main process exited, code=killed, status=9/KILL"));
    }

    #[test]
    fn reads_log_of_supervisor() {
        let check = |log: &str, expected| assert_eq!(decisive_line(log).as_deref(), expected);
        check(
            "no such file\nha-agent: x.service has ended: exit status 1\nnext\n",
            Some("no such file"),
        );
        check("ha-agent: x.service has ended: cannot start x\n", Some("cannot start x"));
        check("bye\nha-agent: x.service has ended: it was stopped\n", None);
    }

    #[test]
    fn quotes_no_secret_and_no_long_line() {
        for line in ["panic: bad Token abc", "panic: GET https://ops:abc@example.test/x"] {
            assert!(!decisive_line(line).unwrap().contains("abc"), "{line}");
        }
        assert!(!may_hold_secret("https://example.test/etcd@v3 and ops@example.test"));
        let long = decisive_line(&format!("panic: \u{1b}{}", "ä".repeat(5000))).unwrap();
        assert_eq!(long.chars().count(), MAX_QUOTED + 1);
        assert!(!long.contains('\u{1b}'));
    }

    #[test]
    fn names_secret_that_api_server_cannot_decrypt() {
        let log = r#"E0104 18:01:02.268897   14688 cacher.go:482] cacher (secrets): unexpected ListAndWatch error: failed to list *core.Secret: unable to transform key "/registry/secrets/shop/db": no matching key was found for the provided Secretbox transformer; reinitializing...
E0104 18:01:03.132109   14688 transformer.go:164] "failed to decrypt data" err="no matching key was found for the provided Secretbox transformer""#;
        assert_eq!(decisive_line(log).unwrap(), "cannot decrypt the Secret shop/db");
    }

    #[test]
    fn names_missing_path_instead_of_first_command() {
        let cause = "Failed to set up mount namespacing: /run/systemd/unit-root/var/lib/etcd/prod: No such file or directory";
        let log = format!(
            "etcd-prod.service: {cause}\n\
             etcd-prod.service: Failed at step NAMESPACE spawning /bin/rm: No such file or directory\n\
             etcd-prod.service: Control process exited, code=exited, status=226/NAMESPACE\n"
        );
        assert_eq!(decisive_line(&log).unwrap(), cause);
    }
}
