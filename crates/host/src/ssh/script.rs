//! The shell command that installs the agent if it is missing, and starts it. Pure.
//!
//! The command contains only constants, hexadecimal digits, numbers and an [`InstallDirectory`]; no other user input reaches it. The
//! script is one line in single quotes, without `'`, `!` or `\`, so that every login shell passes it to `sh` unchanged. It needs only
//! `sha256sum` and tools that POSIX and busybox provide.

use std::fmt::Write as _;

use sha256::hex;

use crate::hello::Nonce;
use crate::{Binaries, InstallDirectory};

/// Number of leading digits of an agent's digest that name its directory. Only root can write there.
const DIGEST_DIGITS: usize = 16;
/// Age in days after which other versions of the agent are removed. A provider that needs such a version installs it again.
const RETENTION_DAYS: u32 = 7;

/// A status message from the start script, or the agent's first line.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Word {
    /// The login shell has started the command; sudo comes next.
    Login,
    /// The script is running, after sudo if that was needed.
    Here,
    /// The agent is missing. The script waits for the binary for this architecture, as `uname -m` names it.
    Need(String),
    /// No agent exists for this architecture.
    Machine(String),
    /// The agent could not be installed, for the given reason.
    Failed(&'static str),
    /// The agent is running. The rest of the stream belongs to the agent.
    Hello,
}

/// The script's failure codes, each with its error message.
const FAILURES: [(&str, &str); 7] = [
    ("sha256sum", "the command `sha256sum` is missing"),
    (
        "directory",
        "its directory cannot be created. If `/usr` is read-only there, set `install_directory` of the provider block to another \
         directory, such as `/opt/ha`",
    ),
    ("write", "the binary cannot be written"),
    ("digest", "its checksum is wrong after the transfer"),
    ("move", "the binary cannot be moved into place"),
    (
        "noexec",
        "its directory does not allow binaries to run (mounted with `noexec`?): set `install_directory` of the provider block \
         to another one",
    ),
    ("fapolicyd", formats::fapolicyd::ADVICE),
];

/// The method of becoming root.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Elevation {
    /// The login user is already root.
    Root,
    /// Use sudo without a password.
    Sudo,
    /// Use sudo, which may ask for a password with the nonce in its prompt. If the prompt is not recognised, the password is sent
    /// anyway, and [`skip`] discards it if sudo did not read it.
    SudoAsks,
}

/// Returns the command for the login shell.
pub(super) fn command(
    elevation: Elevation,
    nonce: &Nonce,
    agents: &Binaries,
    directory: &InstallDirectory,
) -> String {
    let login = format!("echo ha-agent {} login; exec", nonce.as_str());
    let before = match elevation {
        Elevation::Root => "exec".to_owned(),
        Elevation::Sudo => format!("{login} sudo -n --"),
        Elevation::SudoAsks => format!("{login} sudo -S -p '{}' --", prompt(nonce)),
    };
    format!("{before} sh -c '{}'", script(elevation, nonce, agents, directory))
}

/// Returns shell code that discards input up to and including the line with the nonce.
fn skip(nonce: &Nonce) -> String {
    format!("until [ \"$l\" = {} ]; do read -r l || exit 1; done; ", nonce.as_str())
}

/// Returns the password prompt for sudo. sudo-rs surrounds it with text of its own.
pub(super) fn prompt(nonce: &Nonce) -> String {
    format!("{}:", nonce.as_str())
}

fn script(
    elevation: Elevation,
    nonce: &Nonce,
    agents: &Binaries,
    directory: &InstallDirectory,
) -> String {
    let skip = if elevation == Elevation::SudoAsks { skip(nonce) } else { String::new() };
    let (nonce, binaries, directory) = (nonce.as_str(), directory.binaries(), directory.agents());
    let mut machines = String::new();
    for agent in agents.all() {
        let (machine, size, digest) = (agent.machine, agent.size, hex(&agent.sha256));
        let short = &digest[..DIGEST_DIGITS];
        let _ = write!(machines, "{machine}) d={directory}/{short} h={digest} n={size};; ");
    }
    // A redirection that may fail is attached to `true`, because a failed redirection of a special built-in would exit the shell. An
    // interrupted upload fails the digest check and is removed. The file is synced, because later starts trust it by name. A shell
    // reports a denied program by the status 126.
    [
        "umask 022; ",
        &format!("say() {{ echo \"ha-agent {nonce} $*\"; }}; "),
        "fail() { say fail $1; exit 1; }; ",
        "say here; ",
        &skip,
        "m=$(uname -m); ",
        &format!("case $m in {machines}*) say machine $m; exit 1;; esac; "),
        &format!("p=$d/ha-agent; t={directory}/{nonce}.tmp; "),
        "[ -x $p ] && [ -O $p ] || { ",
        "command -v sha256sum >/dev/null || fail sha256sum; ",
        "mkdir -p $d && true >$t || fail directory; ",
        "trap \"rm -f $t\" EXIT; ",
        "say need $m; ",
        "head -c $n >$t || fail write; ",
        "echo \"$h  $t\" | sha256sum -c >/dev/null || fail digest; ",
        "chmod 0755 $t && { sync $t || sync; } && mv -f $t $p || fail move; ",
        "[ -x $p ] || fail noexec; ",
        &format!("find {directory} -mindepth 1 -maxdepth 1 -mtime +{RETENTION_DAYS} -exec rm -rf {{}} + 2>/dev/null; "),
        "}; ",
        "[ -e /run/fapolicyd.pid ] || [ -e /run/fapolicyd/fapolicyd.pid ] && ",
        "{ $p --version >/dev/null || [ $? -ne 126 ] || fail fapolicyd; }; ",
        &format!("exec $p serve --nonce {nonce} --binaries {binaries}"),
    ]
    .concat()
}

/// Parses the text after the nonce. Returns `None` if it is not a message of the script or the agent.
pub(super) fn word(line: &str) -> Option<Word> {
    match line.split_once(' ').unwrap_or((line, "")) {
        ("login", "") => Some(Word::Login),
        ("here", "") => Some(Word::Here),
        ("need", machine) => Some(Word::Need(machine.to_owned())),
        ("machine", machine) => Some(Word::Machine(machine.to_owned())),
        ("fail", what) => {
            let found = FAILURES.iter().find(|(word, _)| *word == what);
            found.map(|(_, text)| Word::Failed(text))
        }
        // The agent's first line is its protocol version, which the Hello call reports again.
        (format, "") if format.parse::<u32>().is_ok() => Some(Word::Hello),
        _ => None,
    }
}

#[cfg(test)]
#[allow(clippy::disallowed_methods, reason = "runs the script in a shell")]
mod tests {
    use std::fs;
    use std::io::Write as _;
    use std::process::{Command, Stdio};

    use super::*;

    fn agents() -> (tempfile::TempDir, Binaries) {
        let directory = tempfile::tempdir().unwrap();
        fs::write(directory.path().join("ha-agent_linux_amd64"), "abc").unwrap();
        fs::write(directory.path().join("ha-agent_linux_arm64"), "abcd").unwrap();
        let agents = Binaries::in_directory(directory.path()).unwrap();
        (directory, agents)
    }

    fn usual() -> InstallDirectory {
        InstallDirectory::default()
    }

    #[test]
    fn passes_any_login_shell() {
        let (_directory, agents) = agents();
        let script = script(Elevation::SudoAsks, &Nonce::new().unwrap(), &agents, &usual());
        assert!(!script.contains(['\'', '!', '\\', '\n']), "{script}");
    }

    #[test]
    fn is_valid_shell_script() {
        let (_directory, agents) = agents();
        let nonce = Nonce::new().unwrap();
        for elevation in [Elevation::Root, Elevation::Sudo, Elevation::SudoAsks] {
            let command = command(elevation, &nonce, &agents, &usual());
            for text in [&command, &script(elevation, &nonce, &agents, &usual())] {
                assert!(Command::new("sh").args(["-n", "-c", text]).status().unwrap().success());
            }
        }
    }

    #[test]
    fn drops_password_that_sudo_left() {
        let nonce = Nonce::new().unwrap();
        for left in ["", "pass word*\\n\n"] {
            let mut command = Command::new("sh");
            command
                .arg("-c")
                .arg(skip(&nonce) + "cat")
                .stdin(Stdio::piped())
                .stdout(Stdio::piped());
            let mut shell = command.spawn().unwrap();
            let input = format!("{left}{}\nthe agent's", nonce.as_str());
            shell.stdin.take().unwrap().write_all(input.as_bytes()).unwrap();
            let output = shell.wait_with_output().unwrap();
            assert_eq!(String::from_utf8_lossy(&output.stdout), "the agent's");
        }
    }

    #[test]
    fn asks_for_sudo_first() {
        let (_directory, agents) = agents();
        let nonce = Nonce::new().unwrap();
        let check = |elevation, beginning: &str| {
            let command = command(elevation, &nonce, &agents, &usual());
            assert!(command.starts_with(beginning), "{command}");
        };
        check(Elevation::Root, "exec sh -c 'umask 022; ");
        let login = format!("echo ha-agent {} login; exec", nonce.as_str());
        check(Elevation::Sudo, &format!("{login} sudo -n -- sh -c 'umask 022; "));
        let prompt = prompt(&nonce);
        check(Elevation::SudoAsks, &format!("{login} sudo -S -p '{prompt}' -- sh -c 'umask 022; "));
    }

    /// Simulates a host whose `/usr` is read-only.
    #[test]
    fn names_attribute_for_other_directory() {
        let (_directory, agents) = agents();
        let nonce = Nonce::new().unwrap();
        // Not even root can create a directory in /proc.
        let nowhere = InstallDirectory::parse("/proc/ha").unwrap();
        let command = command(Elevation::Root, &nonce, &agents, &nowhere);
        let output = Command::new("sh").args(["-c", &command]).output().unwrap();
        let printed = String::from_utf8(output.stdout).unwrap();
        let line = printed.lines().last().and_then(|it| it.strip_prefix("ha-agent "));
        let line = line.and_then(|it| it.strip_prefix(nonce.as_str())).unwrap();
        let Some(Word::Failed(text)) = word(line.trim()) else { panic!("{printed}") };
        assert!(text.contains("`install_directory`"), "{text}");
    }

    #[test]
    fn reads_script_output() {
        let check = |line: &str, expected| assert_eq!(word(line), expected, "{line}");
        check("login", Some(Word::Login));
        check("here", Some(Word::Here));
        check("need x86_64", Some(Word::Need("x86_64".to_owned())));
        check("machine riscv64", Some(Word::Machine("riscv64".to_owned())));
        check("fail digest", Some(Word::Failed(FAILURES[3].1)));
        check("fail what", None);
        check("1", Some(Word::Hello));
        check("1 2", None);
        check("", None);
        // Every failure code in the script has an error message.
        let (_directory, agents) = agents();
        let script = script(Elevation::Root, &Nonce::new().unwrap(), &agents, &usual());
        let printed = script.split("fail ").skip(1).filter_map(|it| it.split([';', ' ']).next());
        for what in printed.filter(|it| !it.starts_with('$')) {
            assert!(matches!(word(&format!("fail {what}")), Some(Word::Failed(_))), "{what}");
        }
    }
}
