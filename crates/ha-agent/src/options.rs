//! Parser of the agent's command line. Performs no I/O.

use std::ffi::OsString;
use std::net::{IpAddr, SocketAddr};
use std::path::PathBuf;
use std::str::FromStr;
use std::time::Duration;

/// Default time without a heartbeat after which the agent exits.
const SILENCE: Duration = Duration::from_secs(30);

/// Default timeout of a probe. It is below one second, the interval at which keepalived runs the probe.
const PROBE_LIMIT: Duration = Duration::from_millis(800);

pub(super) const USAGE: &str = "\
usage: ha-agent serve --nonce TEXT [--root DIRECTORY] [--binaries DIRECTORY] [--silence MILLISECONDS]
       ha-agent supervise --unit NAME [--root DIRECTORY]
       ha-agent launch PARENT OPEN-FILES PROGRAM [ARGUMENT…]
       ha-agent probe --socket PATH [--limit MILLISECONDS]
       ha-agent await-address ADDRESS
       ha-agent follow-address ADDRESS PROGRAM [ARGUMENT…]
       ha-agent nginx --config PATH --run DIRECTORY
       ha-agent check-backends --config PATH --run DIRECTORY
       ha-agent backup --settings PATH [--root DIRECTORY]
       ha-agent renew-certificates SETTINGS [ROOT]
       ha-agent defragment SETTINGS [ROOT]
       ha-agent etcd-proxy SETTINGS-FILE STATE-DIRECTORY
       ha-agent api-proxy SETTINGS-FILE PORT
       ha-agent answer SERVICE-ADDRESS
       ha-agent watch SECONDS
       ha-agent --version

The provider starts this program. It is not meant to be run by hand.
";

#[derive(Debug, PartialEq, Eq)]
pub(super) enum Subcommand {
    Serve(Options),
    Supervise(Supervised),
    Launch(Launch),
    Probe(Probe),
    /// Wait until the host has this address.
    AwaitAddress(IpAddr),
    Follow(Follow),
    /// Replace this process with Nginx.
    Nginx(Balancer),
    /// Monitor the backends of a load balancer.
    CheckBackends(Balancer),
    Backup(BackupDaemon),
    /// Renew certificates, optionally below the root directory of a local host.
    Renew(Box<formats::renewal::Settings>, Option<PathBuf>),
    /// Defragment the etcd member when it is due, optionally below the root directory of a local host.
    Defragment(Box<formats::defragmentation::Settings>, Option<PathBuf>),
    EtcdProxy(EtcdProxy),
    ApiProxy(ApiProxy),
    /// Tell load balancers whether this host reaches the Service at this address.
    Answer(SocketAddr),
    /// Kill the parent process if it gives no sign of life for this many seconds.
    Watch(u32),
    Version,
}

/// Arguments of `supervise`, which keeps a service running.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Supervised {
    pub(super) root: Option<PathBuf>,
    /// Unit name with its suffix, such as `etcd.service`.
    pub(super) unit: String,
}

/// Arguments of `launch`, which replaces this process with a program.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Launch {
    /// Process ID of the expected parent. The program starts only under this parent, and does not outlive it.
    pub(super) parent: i32,
    /// Limit on open files. 0 keeps the inherited limit.
    pub(super) open_files: u64,
    pub(super) program: OsString,
    pub(super) arguments: Vec<OsString>,
}

/// Arguments of `probe`, which checks that a proxy is alive.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Probe {
    /// Unix socket on which the proxy answers.
    pub(super) socket: PathBuf,
    /// Timeout after which the proxy counts as dead.
    pub(super) limit: Duration,
}

/// Arguments of `follow-address`, which runs a program when this host acquires an address.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Follow {
    pub(super) address: IpAddr,
    pub(super) program: PathBuf,
    pub(super) arguments: Vec<OsString>,
}

/// Arguments of `nginx` and `check-backends`. Paths already include the root directory of a local host.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Balancer {
    /// Configuration file that lists all backends.
    pub(super) config: PathBuf,
    /// Runtime directory.
    pub(super) run: PathBuf,
}

/// Arguments of `backup`, which takes scheduled snapshots.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct BackupDaemon {
    pub(super) root: Option<PathBuf>,
    /// Path of the settings file. It already includes the root directory of a local host.
    pub(super) settings: PathBuf,
}

/// Arguments of `etcd-proxy`, which connects an API server to etcd. Paths already include the root directory of a local host.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct EtcdProxy {
    /// The settings file.
    pub(super) settings: PathBuf,
    /// The directory in which the proxy stores the members that etcd has reported.
    pub(super) state: PathBuf,
}

/// Arguments of `api-proxy`, which connects a node to the API servers.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct ApiProxy {
    /// The settings file.
    pub(super) settings: PathBuf,
    /// The port on the loopback interface.
    pub(super) port: u16,
}

/// Arguments of `serve`, which answers the provider's calls.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Options {
    /// Marker in the agent's first output line, by which the client finds that line after any output of a login script.
    pub(super) nonce: String,
    /// Directory that acts as the file system root of a local host.
    pub(super) root: Option<PathBuf>,
    /// Directory for binaries on the host.
    pub(super) binaries: Option<String>,
    pub(super) client_silence: Duration,
}

/// Parses the arguments that follow the program name. Returns `None` if they are invalid.
pub(super) fn parse(arguments: impl IntoIterator<Item = OsString>) -> Option<Subcommand> {
    let mut arguments = arguments.into_iter();
    match arguments.next()?.to_str()? {
        "--version" if arguments.next().is_none() => return Some(Subcommand::Version),
        "serve" => {}
        "supervise" => return supervised(arguments).map(Subcommand::Supervise),
        "probe" => return probed(arguments).map(Subcommand::Probe),
        "await-address" => return only(arguments).map(Subcommand::AwaitAddress),
        "answer" => return only(arguments).map(Subcommand::Answer),
        "watch" => return only(arguments).map(Subcommand::Watch),
        "follow-address" => {
            let address = arguments.next()?.to_str()?.parse().ok()?;
            let (program, arguments) = (arguments.next()?.into(), arguments.collect());
            return Some(Subcommand::Follow(Follow { address, program, arguments }));
        }
        "nginx" => return balancer(arguments).map(Subcommand::Nginx),
        "check-backends" => return balancer(arguments).map(Subcommand::CheckBackends),
        "backup" => return backup_daemon(arguments).map(Subcommand::Backup),
        "renew-certificates" => {
            let settings = serde_json::from_str(arguments.next()?.to_str()?).ok()?;
            return with_root(arguments, |root| Subcommand::Renew(Box::new(settings), root));
        }
        "defragment" => {
            let settings = serde_json::from_str(arguments.next()?.to_str()?).ok()?;
            return with_root(arguments, |root| Subcommand::Defragment(Box::new(settings), root));
        }
        "etcd-proxy" => {
            let (settings, state) = (arguments.next()?.into(), arguments.next()?.into());
            let proxy = Subcommand::EtcdProxy(EtcdProxy { settings, state });
            return arguments.next().is_none().then_some(proxy);
        }
        "api-proxy" => {
            let (settings, port) =
                (arguments.next()?.into(), arguments.next()?.to_str()?.parse().ok()?);
            return arguments
                .next()
                .is_none()
                .then_some(Subcommand::ApiProxy(ApiProxy { settings, port }));
        }
        "launch" => {
            let mut number = || arguments.next()?.into_string().ok();
            let (parent, open_files) = (number()?.parse().ok()?, number()?.parse().ok()?);
            let (program, arguments) = (arguments.next()?, arguments.collect());
            return Some(Subcommand::Launch(Launch { parent, open_files, program, arguments }));
        }
        _ => return None,
    }
    let (nonce, root, binaries) = (String::new(), None, None);
    let mut options = Options { nonce, root, binaries, client_silence: SILENCE };
    while let Some(name) = arguments.next() {
        let value = arguments.next()?;
        match name.to_str()? {
            "--nonce" => options.nonce = value.into_string().ok()?,
            "--root" => options.root = Some(value.into()),
            "--binaries" => options.binaries = Some(value.into_string().ok()?),
            "--silence" => {
                options.client_silence = Duration::from_millis(value.to_str()?.parse().ok()?);
            }
            _ => return None,
        }
    }
    let is_nonce = (8..=64).contains(&options.nonce.len())
        && options.nonce.bytes().all(|it| it.is_ascii_alphanumeric());
    (is_nonce && is_root(options.root.as_ref())).then_some(Subcommand::Serve(options))
}

/// Parses the only argument of a subcommand.
fn only<T: FromStr>(mut arguments: impl Iterator<Item = OsString>) -> Option<T> {
    let value = arguments.next()?.to_str()?.parse().ok()?;
    arguments.next().is_none().then_some(value)
}

/// Completes a subcommand whose last, optional argument is the root directory of a local host.
fn with_root(
    mut arguments: impl Iterator<Item = OsString>,
    subcommand: impl FnOnce(Option<PathBuf>) -> Subcommand,
) -> Option<Subcommand> {
    let root = arguments.next().map(PathBuf::from);
    (is_root(root.as_ref()) && arguments.next().is_none()).then(|| subcommand(root))
}

fn supervised(mut arguments: impl Iterator<Item = OsString>) -> Option<Supervised> {
    let (mut root, mut unit) = (None, None);
    while let Some(name) = arguments.next() {
        let value = arguments.next()?;
        match name.to_str()? {
            "--root" => root = Some(PathBuf::from(value)),
            "--unit" => unit = Some(value.into_string().ok()?),
            _ => return None,
        }
    }
    is_root(root.as_ref()).then_some(Supervised { root, unit: unit? })
}

fn backup_daemon(mut arguments: impl Iterator<Item = OsString>) -> Option<BackupDaemon> {
    let (mut root, mut settings) = (None, None);
    while let Some(name) = arguments.next() {
        let value = arguments.next()?;
        match name.to_str()? {
            "--root" => root = Some(PathBuf::from(value)),
            "--settings" => settings = Some(PathBuf::from(value)),
            _ => return None,
        }
    }
    is_root(root.as_ref()).then_some(BackupDaemon { root, settings: settings? })
}

fn balancer(mut arguments: impl Iterator<Item = OsString>) -> Option<Balancer> {
    let (mut config, mut run) = (None, None);
    while let Some(name) = arguments.next() {
        let value = Some(PathBuf::from(arguments.next()?));
        match name.to_str()? {
            "--config" => config = value,
            "--run" => run = value,
            _ => return None,
        }
    }
    Some(Balancer { config: config?, run: run? })
}

fn probed(mut arguments: impl Iterator<Item = OsString>) -> Option<Probe> {
    let (mut socket, mut limit) = (None, PROBE_LIMIT);
    while let Some(name) = arguments.next() {
        let value = arguments.next()?;
        match name.to_str()? {
            "--socket" => socket = Some(PathBuf::from(value)),
            "--limit" => limit = Duration::from_millis(value.to_str()?.parse().ok()?),
            _ => return None,
        }
    }
    Some(Probe { socket: socket?, limit })
}

fn is_root(root: Option<&PathBuf>) -> bool {
    root.is_none_or(|it| it.is_absolute())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn given(line: &str) -> Option<Subcommand> {
        parse(line.split_whitespace().map(OsString::from))
    }

    #[test]
    fn parses_command_line() {
        assert_eq!(given("--version"), Some(Subcommand::Version));
        let args = Options {
            nonce: "12345678".to_owned(),
            root: None,
            binaries: None,
            client_silence: SILENCE,
        };
        assert_eq!(given("serve --nonce 12345678"), Some(Subcommand::Serve(args)));
        let args = Options {
            nonce: "abcdefgh".to_owned(),
            root: Some("/r".into()),
            binaries: Some("/b".to_owned()),
            client_silence: Duration::from_millis(5),
        };
        assert_eq!(
            given("serve --root /r --silence 5 --binaries /b --nonce abcdefgh"),
            Some(Subcommand::Serve(args))
        );
    }

    #[test]
    fn parses_service_command_lines() {
        let args = Supervised { root: Some("/r".into()), unit: "a.service".to_owned() };
        assert_eq!(
            given("supervise --unit a.service --root /r"),
            Some(Subcommand::Supervise(args))
        );
        let args = Launch {
            parent: 7,
            open_files: 0,
            program: "/bin/x".into(),
            arguments: vec!["--root".into(), "--".into()],
        };
        assert_eq!(given("launch 7 0 /bin/x --root --"), Some(Subcommand::Launch(args)));
        let args = BackupDaemon { root: Some("/r".into()), settings: "/r/etc/x.json".into() };
        assert_eq!(
            given("backup --settings /r/etc/x.json --root /r"),
            Some(Subcommand::Backup(args))
        );
        let probe = |limit| Some(Subcommand::Probe(Probe { socket: "/run/x".into(), limit }));
        assert_eq!(given("probe --socket /run/x"), probe(PROBE_LIMIT));
        assert_eq!(given("probe --limit 5 --socket /run/x"), probe(Duration::from_millis(5)));
        let follow = Follow {
            address: [10, 0, 0, 100].into(),
            program: "/bin/x".into(),
            arguments: vec!["--run".into()],
        };
        let line = "follow-address 10.0.0.100 /bin/x --run";
        assert_eq!(given(line), Some(Subcommand::Follow(follow)));
        let nginx = || Balancer { config: "/etc/x".into(), run: "/run/x".into() };
        let (nginx, watched) = (Subcommand::Nginx(nginx()), Subcommand::CheckBackends(nginx()));
        assert_eq!(given("nginx --config /etc/x --run /run/x"), Some(nginx));
        assert_eq!(given("check-backends --run /run/x --config /etc/x"), Some(watched));
        let awaited = Subcommand::AwaitAddress([10, 0, 0, 11].into());
        assert_eq!(given("await-address 10.0.0.11"), Some(awaited));
    }

    #[test]
    fn parses_defragmentation_settings() {
        let settings = r#"{"policy":{"schedule":"@daily","time_zone":"UTC","min_free_percent":40},"locks":["x"],"endpoint":"10.0.0.1:2379","credentials":["/a","/b","/c"],"data_dir":"/d"}"#;
        let with = |rest: &str| given(&format!("defragment {settings} {rest}"));
        let Some(Subcommand::Defragment(found, root)) = with("/r") else { panic!() };
        assert_eq!((found.policy.min_free_percent, root), (40, Some("/r".into())));
        assert!(matches!(with(""), Some(Subcommand::Defragment(_, None))));
        assert_eq!((with("r"), with("/r /s"), given("defragment {}")), (None, None, None));
    }

    #[test]
    fn refuses_invalid_arguments() {
        for line in [
            "",
            "serve",
            "serve --nonce",
            "serve --nonce short",
            "serve --nonce 1234567;",
            "serve --nonce 12345678 --root relative",
            "serve --nonce 12345678 --silence soon",
            "serve --nonce 12345678 --what 1",
            "--version now",
            "supervise",
            "supervise --root /r",
            "supervise --unit a.service --root r",
            "launch",
            "launch 7 0",
            "launch 7 x /bin/x",
            "backup --root /r",
            "backup --settings",
            "probe",
            "probe --socket",
            "probe --limit 5",
            "probe --socket /x --limit soon",
            "follow-address 10.0.0.100",
            "follow-address eth0 /bin/x",
            "nginx --config /etc/x",
            "check-backends --run",
            "await-address",
            "await-address eth0",
            "await-address 10.0.0.11 10.0.0.12",
        ] {
            assert_eq!(given(line), None, "{line}");
        }
    }
}
