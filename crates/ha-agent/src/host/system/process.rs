//! Processes of this host, as `/proc` describes them.
#![expect(clippy::disallowed_methods, reason = "reads /proc")]

use std::fs;
use std::time::Duration;

use rustix::process::{Pid, Signal, kill_process};
use sha256::Sha256;

/// The unit of the times in `/proc/PID/stat` (`USER_HZ`), which is the same on all supported architectures.
const TICKS_PER_SECOND: u64 = 100;

/// The fields of `/proc/PID/stat` that the agent needs.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Stat {
    pub(crate) id: i32,
    pub(crate) is_dead: bool,
    /// Stopped by a signal such as SIGSTOP.
    is_stopped: bool,
    parent: i32,
    pub(crate) session: i32,
    /// The processor time, in clock ticks.
    cpu: u64,
    /// The start time, in clock ticks since boot.
    pub(crate) started: u64,
}

impl Stat {
    /// Reads the status of a process. Returns `None` if there is no such process.
    pub(crate) fn of(id: i32) -> Option<Self> {
        Self::parse(id, &fs::read_to_string(format!("/proc/{id}/stat")).ok()?)
    }

    /// Parses `/proc/PID/stat`. Field numbers follow proc_pid_stat(5). Field 2 is a name in parentheses that may contain any character.
    fn parse(id: i32, text: &str) -> Option<Self> {
        let fields: Vec<_> = text.rsplit_once(')')?.1.split_whitespace().collect();
        let field = |number: usize| fields.get(number - 3).copied();
        Some(Self {
            id,
            is_dead: matches!(field(3)?, "Z" | "X"),
            is_stopped: field(3)? == "T",
            parent: field(4)?.parse().ok()?,
            session: field(6)?.parse().ok()?,
            cpu: field(14)?.parse::<u64>().ok()?.saturating_add(field(15)?.parse().ok()?),
            started: field(22)?.parse().ok()?,
        })
    }
}

/// The work that a process has done since it started.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Work {
    pub(crate) cpu_milliseconds: u64,
    /// The bytes read from storage. It stays 0 if the kernel does not account for I/O.
    pub(crate) read_bytes: u64,
}

impl Work {
    /// Reads the counters of a process. They are 0 if there is no such process.
    pub(crate) fn of(id: u32) -> Self {
        let ticks = Stat::of(id.cast_signed()).map_or(0, |it| it.cpu);
        let io = fs::read_to_string(format!("/proc/{id}/io")).unwrap_or_default();
        let read = io.lines().find_map(|it| it.strip_prefix("read_bytes: ")?.parse().ok());
        Self { cpu_milliseconds: ticks * (1000 / TICKS_PER_SECOND), read_bytes: read.unwrap_or(0) }
    }

    /// Returns true if the process has read nothing since `before`, and has used less than 0.5 % of a processor during `elapsed`. The
    /// runtime of a Go program uses less than that while the program waits.
    pub(crate) fn is_idle_since(self, before: Self, elapsed: Duration) -> bool {
        let cpu =
            Duration::from_millis(self.cpu_milliseconds.saturating_sub(before.cpu_milliseconds));
        self.read_bytes <= before.read_bytes && cpu <= elapsed / 200
    }
}

/// Lists all processes.
pub(crate) fn all() -> impl Iterator<Item = Stat> {
    let entries = fs::read_dir("/proc").into_iter().flatten().flatten();
    entries.filter_map(|it| Stat::of(it.file_name().to_str()?.parse().ok()?))
}

/// Returns the time since a process started.
pub(crate) fn age(id: u32) -> Option<Duration> {
    let uptime = fs::read_to_string("/proc/uptime").ok()?;
    // The uptime has two decimals, so removing the point converts it to ticks.
    let now: u64 = uptime.split(' ').next()?.replace('.', "").parse().ok()?;
    let ticks = now.saturating_sub(Stat::of(id.cast_signed())?.started);
    Some(Duration::from_millis(ticks * (1000 / TICKS_PER_SECOND)))
}

/// Returns true if a process is still systemd, which prepares to execute the program of a service.
pub(crate) fn is_systemd(id: u32) -> bool {
    let program = fs::read_link(format!("/proc/{id}/exe")).unwrap_or_default();
    program.file_name().is_some_and(|name| name.as_encoded_bytes().starts_with(b"systemd"))
}

/// Returns the arguments of a process without its program. They are empty if there is no such process.
pub(crate) fn arguments(id: u32) -> Vec<String> {
    let line = fs::read(format!("/proc/{id}/cmdline")).unwrap_or_default();
    String::from_utf8_lossy(&line).split_terminator('\0').skip(1).map(str::to_owned).collect()
}

/// Returns the name and the SHA-256 of each variable with which a process was started.
pub(crate) fn environment(id: u32) -> Vec<(String, [u8; 32])> {
    let block = fs::read(format!("/proc/{id}/environ")).unwrap_or_default();
    let block = String::from_utf8_lossy(&block);
    let variables = block.split('\0').filter_map(|it| it.split_once('='));
    variables.map(|(name, value)| (name.to_owned(), Sha256::digest(value))).collect()
}

/// Returns the path of a program or library that a process runs, and that was replaced or removed since it started.
pub(crate) fn replaced_file(id: u32) -> Option<String> {
    first_replaced(&fs::read_to_string(format!("/proc/{id}/maps")).ok()?).map(str::to_owned)
}

/// Searches the text of `/proc/PID/maps`. Code outside the directories of packages is ignored, because a JIT compiler keeps its code in
/// deleted files too.
fn first_replaced(maps: &str) -> Option<&str> {
    maps.lines().filter(|it| it.contains(" r-xp ")).find_map(|line| {
        let path = line[line.find('/')?..].strip_suffix(" (deleted)")?;
        ["/usr/", "/lib", "/sbin/"].iter().any(|it| path.starts_with(it)).then_some(path)
    })
}

/// The processes that are stopped by a signal.
pub(crate) struct Stopped(Vec<Stat>);

impl Stopped {
    pub(crate) fn find() -> Self {
        Self(all().filter(|it| it.is_stopped).collect())
    }

    /// Lists the stopped processes of a service: its main process and the children of that process.
    pub(crate) fn of(&self, main: u32) -> impl Iterator<Item = Pid> {
        let main = main.cast_signed();
        let own = self.0.iter().filter(move |it| main != 0 && (it.id == main || it.parent == main));
        own.filter_map(|it| Pid::from_raw(it.id))
    }
}

/// Sends SIGCONT to the stopped processes of the service whose main process is `main`.
pub(crate) fn resume(main: u32) {
    for process in Stopped::find().of(main) {
        // The process may have ended meanwhile. The next observation shows whether the service is still frozen.
        let _ = kill_process(process, Signal::CONT);
    }
}

#[cfg(test)]
mod tests {
    use std::process::Command;
    use std::time::Duration;

    use super::*;

    #[test]
    fn finds_replaced_code() {
        let current = "55d0-55d1 r-xp 00000000 fe:00 12    /usr/sbin/haproxy\n\
                       7f00-7f01 r-xp 00000000 00:01 13    /memfd:sljit (deleted)\n\
                       7f02-7f03 r--p 00000000 fe:00 14    /usr/lib/locale/locale-archive (deleted)\n\
                       7ffd-7ffe r-xp 00000000 00:00 0     [vdso]\n";
        assert_eq!(first_replaced(current), None);
        let updated =
            format!("{current}7f04-7f05 r-xp 00026000 fe:00 15    /usr/lib/libc.so.6 (deleted)\n");
        assert_eq!(first_replaced(&updated), Some("/usr/lib/libc.so.6"));
    }

    #[test]
    fn parses_process_with_any_name() {
        let rest = "1 7 9 0 -1 4194304 1 2 3 4 5 6 7 8 20 0 1 0 12345 99 1";
        let sleeping = Stat {
            id: 7,
            is_dead: false,
            is_stopped: false,
            parent: 1,
            session: 9,
            cpu: 11,
            started: 12345,
        };
        for name in ["(sh)", "(a) Z 1 (b)", "(\n)"] {
            let seen = Stat::parse(7, &format!("7 {name} S {rest}\n"));
            assert_eq!(seen.as_ref(), Some(&sleeping), "{name}");
        }
        assert!(Stat::parse(7, &format!("7 (sh) Z {rest}\n")).unwrap().is_dead);
        for text in ["", "7 (sh) S 1", "7 (sh"] {
            assert_eq!(Stat::parse(7, text), None);
        }
    }

    #[test]
    fn reads_arguments_of_process() {
        assert_eq!(arguments(std::process::id()), std::env::args().skip(1).collect::<Vec<_>>());
        assert_eq!(arguments(0), [""; 0]);
        let path = ("PATH".to_owned(), Sha256::digest(std::env::var("PATH").unwrap()));
        assert!(environment(std::process::id()).contains(&path));
    }

    #[test]
    fn resumes_stopped_child() {
        let mut child = Command::new("sleep").arg("60").spawn().unwrap();
        let (own, id) = (std::process::id(), Pid::from_child(&child));
        let becomes = |is_stopped: bool| {
            (0..1000).any(|_| {
                std::thread::sleep(Duration::from_millis(5));
                Stopped::find().of(own).any(|it| it == id) == is_stopped
            })
        };
        assert!(age(child.id()).unwrap().as_secs() < 30);
        kill_process(id, Signal::STOP).unwrap();
        assert!(becomes(true));
        assert_eq!(Stopped::find().of(0).count(), 0);
        resume(child.id());
        assert!(becomes(false));
        child.kill().unwrap();
        child.wait().unwrap();
    }
}
