//! Lookup of users and groups. A static binary cannot use the name service switch, so accounts that are not in the account files (LDAP,
//! sssd, systemd-userdb) are looked up with the system's `getent`.
#![expect(clippy::disallowed_methods, reason = "starts getent")]

use std::io::{self, Read as _};
use std::process::{Command, Stdio};
use std::sync::mpsc;
use std::thread;
use std::time::Duration;

use super::observe;
use crate::error::AgentError;
use crate::host::executable;
use crate::host::files::path_handle::{HostPath, Root};

/// The maximum size to read, which exceeds any real account file.
const MAX_BYTES: u64 = 16 << 20;
/// The timeout of `getent`, which hangs while a directory server is down.
const LIMIT: Duration = Duration::from_secs(20);

/// The numeric IDs of a user or group entry.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Account {
    pub(crate) number: u32,
    /// The primary group of a user, or `None` for a group.
    pub(crate) group: Option<u32>,
}

/// A database of accounts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Database {
    Users,
    Groups,
}

impl Database {
    /// Returns the database's name in `/etc` and for `getent`.
    fn name(self) -> &'static str {
        match self {
            Self::Users => "passwd",
            Self::Groups => "group",
        }
    }

    /// Returns "user" or "group", for messages.
    pub(super) fn kind(self) -> &'static str {
        match self {
            Self::Users => "user",
            Self::Groups => "group",
        }
    }
}

/// Looks up an account by name. The account files come first, as in the `nsswitch.conf` of distributions, so that an unreachable
/// directory server does not delay local lookups. May block.
pub(crate) fn account(
    root: &Root,
    database: Database,
    name: &str,
) -> Result<Option<Account>, AgentError> {
    let path = HostPath::parse(format!("/etc/{}", database.name()).as_bytes())?;
    if let Some(handle) = root.find(&path)?
        && let Some(content) = observe::follow(&handle, MAX_BYTES)?
        && let Some(found) = find(&String::from_utf8_lossy(&content), name)
    {
        return Ok(Some(found));
    }
    let Ok(getent) = executable::find("getent") else { return Ok(None) };
    if root.is_own() || name.is_empty() || name.starts_with('-') {
        return Ok(None);
    }
    let mut command = Command::new(getent);
    command.args([database.name(), name]);
    ask(command, LIMIT)
}

/// Returns the IDs of the groups whose entry in `/etc/group` lists `user`.
pub(crate) fn memberships(root: &Root, user: &str) -> Result<Vec<u32>, AgentError> {
    let Some(handle) = root.find(&HostPath::parse(b"/etc/group")?)? else { return Ok(Vec::new()) };
    let content = observe::follow(&handle, MAX_BYTES)?.unwrap_or_default();
    Ok(listing(&String::from_utf8_lossy(&content), user))
}

fn listing(text: &str, user: &str) -> Vec<u32> {
    let number = |line: &str| {
        let fields: Vec<_> = line.split(':').collect();
        let is_member = fields.get(3)?.split(',').any(|it| it == user);
        is_member.then(|| fields[2].parse().ok())?
    };
    text.lines().filter_map(number).collect()
}

/// Runs a `getent` command and parses the entry that it prints. Exit status 2 means that the name does not exist (getent(1)).
fn ask(mut command: Command, limit: Duration) -> Result<Option<Account>, AgentError> {
    let failed = || AgentError::failed::<io::Error>("look up an account with getent");
    let mut child = command
        .env_clear()
        .env("PATH", executable::DIRECTORIES.join(":"))
        .env("LC_ALL", "C.UTF-8")
        .stdin(Stdio::null())
        .stdout(Stdio::piped())
        .stderr(Stdio::null())
        .spawn()
        .map_err(failed())?;
    let (sender, answer) = mpsc::channel();
    if let Some(mut output) = child.stdout.take() {
        thread::spawn(move || {
            let mut text = Vec::new();
            let read = output.read_to_end(&mut text).map(|_| text);
            // The receiver is gone after a timeout.
            let _ = sender.send(read);
        });
    }
    let Ok(text) = answer.recv_timeout(limit) else {
        // The process may have just exited.
        let _ = child.kill();
        let _ = child.wait();
        return Err(AgentError::Refused(format!(
            "the name service of the host has not answered within {limit:?}: try `getent passwd` there, and see \
             /etc/nsswitch.conf"
        )));
    };
    let text = text.map_err(failed())?;
    let status = child.wait().map_err(failed())?;
    match status.code() {
        Some(0) => Ok(String::from_utf8_lossy(&text).lines().next().and_then(entry)),
        Some(2) => Ok(None),
        _ => Err(AgentError::Refused(format!(
            "the host's name service lookup failed: getent: {}",
            executable::describe(status)
        ))),
    }
}

fn find(text: &str, name: &str) -> Option<Account> {
    entry(text.lines().find(|it| it.split(':').next() == Some(name))?)
}

fn entry(line: &str) -> Option<Account> {
    let fields: Vec<_> = line.split(':').collect();
    let number = fields.get(2)?.parse().ok()?;
    Some(Account { number, group: fields.get(3).and_then(|it| it.parse().ok()) })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn finds_account_by_whole_name() {
        let text = "root:x:0:0:root:/root:/bin/sh\nbad\netcd:x:998:997::/:/bin/false\n";
        assert_eq!(find(text, "etcd"), Some(Account { number: 998, group: Some(997) }));
        assert_eq!(find("etcd:x:997:a,b\n", "etcd"), Some(Account { number: 997, group: None }));
        for name in ["etc", "bad", "x", "", "etcd:x"] {
            assert_eq!(find(text, name), None, "{name:?}");
        }
    }

    #[test]
    fn lists_groups_of_member() {
        let text = "adm:x:4:syslog,etcd\netcd:x:997:\nbad\nssl-cert:x:110:etcd\nx:x:1:etcd2\n";
        assert_eq!(listing(text, "etcd"), [4, 110]);
    }

    fn answer(script: &str, limit: Duration) -> Result<Option<Account>, AgentError> {
        let mut command = Command::new("/bin/sh");
        command.args(["-c", script]);
        ask(command, limit)
    }

    #[test]
    fn reads_name_service() {
        let long = Duration::from_secs(20);
        let check = |script: &str, expected: Option<Account>| {
            assert_eq!(answer(script, long).unwrap(), expected, "{script}");
        };
        let user = Account { number: 5001, group: Some(5002) };
        check("echo 'etcd:*:5001:5002:etcd:/:/bin/false'", Some(user));
        // A directory service may append its domain to the name.
        check("echo 'etcd@example.test:*:5001:5002::/:/bin/false'", Some(user));
        check("echo 'etcd:*:5002:'", Some(Account { number: 5002, group: None }));
        check("exit 2", None);
        answer("exit 1", long).unwrap_err();
        let slow = answer("exec sleep 60", Duration::from_millis(50)).unwrap_err().to_string();
        assert!(slow.contains("has not answered within 50ms"), "{slow}");
    }

    #[test]
    fn finds_accounts_of_this_machine() {
        let root = Root::open(None).unwrap();
        let check = |database, name: &str, number| {
            assert_eq!(account(&root, database, name).unwrap().map(|it| it.number), number);
        };
        check(Database::Users, "root", Some(0));
        check(Database::Groups, "root", Some(0));
        check(Database::Users, "nobody-of-this-name", None);
        check(Database::Users, "--version", None);
    }
}
