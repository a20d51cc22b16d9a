//! The one command that places the agent where it is not yet, and starts it. Pure.
//!
//! It is made of our own constants, hexadecimal digits, numbers and an [`InstallDirectory`]: no other text of a user gets into
//! it. It stands in single quotes, as one line without `'`, `!` and `\`, so that every login shell hands it to `sh` as it is,
//! and it uses what POSIX and busybox have, and `sha256sum`.

use std::fmt::Write as _;

use sha256::hex;

use crate::hello::Nonce;
use crate::{Binaries, InstallDirectory};

/// Agents lie by the first digits of their digests. Only root writes there.
const DIGITS: usize = 16;
/// Agents of other versions are removed this many days after they were placed; who needs one places it again.
const DAYS: u32 = 7;

/// What the script sends before the agent speaks.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Word {
    /// The login shell is past; sudo comes next.
    Login,
    /// sudo is past as well.
    Here,
    /// The agent is missing: send the one for this machine, as `uname -m` calls it.
    Need(String),
    /// There is none for this machine.
    Machine(String),
    /// The agent cannot be placed.
    Failed(&'static str),
    /// The agent runs; from here on the stream is its own.
    Hello,
}

/// Steps that can fail, by the words for them.
const FAILURES: [(&str, &str); 6] = [
    ("sha256sum", "the command `sha256sum` is missing"),
    (
        "directory",
        "its directory cannot be made. If `/usr` is read-only there, set `install_directory` of the provider block to another \
         directory, such as `/opt/ha`",
    ),
    ("write", "it cannot be written"),
    ("digest", "its checksum is wrong after the transfer"),
    ("move", "it cannot be put in its place"),
    (
        "noexec",
        "its directory does not allow binaries to run (mounted with `noexec`?): set `install_directory` of the provider block \
         to another one",
    ),
];

/// How to become root.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Rise {
    /// We are.
    Root,
    /// By sudo that asks nothing.
    Sudo,
    /// By sudo that may ask for a password, with the nonce in its prompt. Where the prompt is another one, it is given unasked,
    /// and [`skip`] drops what sudo has not read.
    SudoAsks,
}

/// The command for the login shell.
pub(super) fn command(
    rise: Rise,
    nonce: &Nonce,
    agents: &Binaries,
    directory: &InstallDirectory,
) -> String {
    let login = format!("echo ha-agent {} login; exec", nonce.as_str());
    let before = match rise {
        Rise::Root => "exec".to_owned(),
        Rise::Sudo => format!("{login} sudo -n --"),
        Rise::SudoAsks => format!("{login} sudo -S -p '{}' --", prompt(nonce)),
    };
    format!("{before} sh -c '{}'", script(rise, nonce, agents, directory))
}

/// Reads up to the line that has the nonce.
fn skip(nonce: &Nonce) -> String {
    format!("until [ \"$l\" = {} ]; do read -r l || exit 1; done; ", nonce.as_str())
}

/// What sudo asks with. sudo-rs puts other words around it.
pub(super) fn prompt(nonce: &Nonce) -> String {
    format!("{}:", nonce.as_str())
}

fn script(rise: Rise, nonce: &Nonce, agents: &Binaries, directory: &InstallDirectory) -> String {
    let skip = if rise == Rise::SudoAsks { skip(nonce) } else { String::new() };
    let (nonce, binaries, directory) = (nonce.as_str(), directory.binaries(), directory.agents());
    let mut machines = String::new();
    for agent in agents.all() {
        let (machine, size, digest) = (agent.machine, agent.size, hex(&agent.sha256));
        let short = &digest[..DIGITS];
        let _ = write!(machines, "{machine}) d={directory}/{short} h={digest} n={size};; ");
    }
    // `true` where a redirection may fail, as the failing one of a special built-in would end the shell.
    // What was interrupted fails by its digest and is removed. The file is synced, since a later start trusts its name.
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
        &format!("find {directory} -mindepth 1 -maxdepth 1 -mtime +{DAYS} -exec rm -rf {{}} + 2>/dev/null; "),
        "}; ",
        &format!("exec $p serve --nonce {nonce} --binaries {binaries}"),
    ]
    .concat()
}

/// Reads what stands behind the nonce. `None`: nothing that the script or the agent reports.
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
        // The agent reports the number of its format, which its greeting will report again.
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
        let script = script(Rise::SudoAsks, &Nonce::new().unwrap(), &agents, &usual());
        assert!(!script.contains(['\'', '!', '\\', '\n']), "{script}");
    }

    #[test]
    fn is_valid_shell_script() {
        let (_directory, agents) = agents();
        let nonce = Nonce::new().unwrap();
        for rise in [Rise::Root, Rise::Sudo, Rise::SudoAsks] {
            let command = command(rise, &nonce, &agents, &usual());
            for text in [&command, &script(rise, &nonce, &agents, &usual())] {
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
        let check = |rise, beginning: &str| {
            let command = command(rise, &nonce, &agents, &usual());
            assert!(command.starts_with(beginning), "{command}");
        };
        check(Rise::Root, "exec sh -c 'umask 022; ");
        let login = format!("echo ha-agent {} login; exec", nonce.as_str());
        check(Rise::Sudo, &format!("{login} sudo -n -- sh -c 'umask 022; "));
        let prompt = prompt(&nonce);
        check(Rise::SudoAsks, &format!("{login} sudo -S -p '{prompt}' -- sh -c 'umask 022; "));
    }

    /// As where `/usr` is read-only.
    #[test]
    fn names_attribute_for_other_directory() {
        let (_directory, agents) = agents();
        let nonce = Nonce::new().unwrap();
        // No user makes a directory there.
        let nowhere = InstallDirectory::parse("/proc/ha").unwrap();
        let command = command(Rise::Root, &nonce, &agents, &nowhere);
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
        // Each word that the script can report has its sentence.
        let (_directory, agents) = agents();
        let script = script(Rise::Root, &Nonce::new().unwrap(), &agents, &usual());
        let printed = script.split("fail ").skip(1).filter_map(|it| it.split([';', ' ']).next());
        for what in printed.filter(|it| !it.starts_with('$')) {
            assert!(matches!(word(&format!("fail {what}")), Some(Word::Failed(_))), "{what}");
        }
    }
}
