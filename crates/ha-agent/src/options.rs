//! The agent's command line. Units on hosts contain these spellings, so none of them may change.

use std::ffi::{OsStr, OsString};
use std::net::{IpAddr, SocketAddr};
use std::num::ParseIntError;
use std::path::PathBuf;
use std::time::Duration;

use clap::builder::{PathBufValueParser, TypedValueParser};
use clap::{Args, Parser};
use formats::{defragmentation, renewal};
use serde::de::DeserializeOwned;

/// The provider starts this program. It is not meant to be run by hand.
#[derive(Debug, PartialEq, Eq, Parser)]
#[command(name = "ha-agent")]
pub(super) enum Subcommand {
    /// Answer the provider's calls.
    Serve(Options),
    /// Keep a service running.
    Supervise(Supervised),
    /// Replace this process with a program.
    Launch(Launch),
    /// Check that a proxy is alive.
    Probe(Probe),
    /// Wait until the host has an address.
    AwaitAddress { address: IpAddr },
    /// Run a program when this host acquires an address.
    FollowAddress(Follow),
    /// Replace this process with Nginx.
    Nginx(Balancer),
    /// Monitor the backends of a load balancer.
    CheckBackends(Balancer),
    /// Take scheduled snapshots.
    Backup(BackupDaemon),
    /// Renew certificates, optionally below the root directory of a local host.
    RenewCertificates {
        #[arg(value_parser = json::<Box<renewal::Settings>>)]
        settings: Box<renewal::Settings>,
        #[arg(value_parser = absolute_path())]
        root: Option<PathBuf>,
    },
    /// Defragment the etcd member when it is due, optionally below the root directory of a local host.
    Defragment {
        #[arg(value_parser = json::<Box<defragmentation::Settings>>)]
        settings: Box<defragmentation::Settings>,
        #[arg(value_parser = absolute_path())]
        root: Option<PathBuf>,
    },
    /// Connect an API server to etcd.
    EtcdProxy(EtcdProxy),
    /// Connect a node to the API servers.
    ApiProxy(ApiProxy),
    /// Tell load balancers whether this host reaches the Service at an address.
    Answer { service: SocketAddr },
    /// Kill the parent process if it gives no sign of life for a time.
    Watch { seconds: u32 },
    /// Print the version.
    #[command(long_flag = "version")]
    Version,
}

/// Arguments of `supervise`.
#[derive(Debug, PartialEq, Eq, Args)]
pub(super) struct Supervised {
    #[arg(long, value_parser = absolute_path())]
    pub(super) root: Option<PathBuf>,
    /// Unit name with its suffix, such as `etcd.service`.
    #[arg(long)]
    pub(super) unit: String,
}

/// Arguments of `launch`.
#[derive(Debug, PartialEq, Eq, Args)]
pub(super) struct Launch {
    /// Process ID of the expected parent. The program starts only under this parent, and does not outlive it.
    pub(super) parent: i32,
    /// Limit on open files. 0 keeps the inherited limit.
    pub(super) open_files: u64,
    #[command(flatten)]
    pub(super) command: CommandLine,
}

/// The command line of another program.
#[derive(Debug, PartialEq, Eq, Args)]
pub(super) struct CommandLine {
    /// The program and its arguments.
    // As separate fields, they would lose a `--` or `--help` that directly follows the program.
    #[arg(required = true, trailing_var_arg = true, value_name = "COMMAND")]
    pub(super) words: Vec<OsString>,
}

impl CommandLine {
    pub(super) fn program(&self) -> &OsStr {
        self.words.first().map(OsString::as_os_str).unwrap_or_default()
    }

    pub(super) fn arguments(&self) -> &[OsString] {
        self.words.get(1..).unwrap_or_default()
    }
}

/// Arguments of `probe`.
#[derive(Debug, PartialEq, Eq, Args)]
pub(super) struct Probe {
    /// Unix socket on which the proxy answers.
    #[arg(long)]
    pub(super) socket: PathBuf,
    /// Milliseconds after which the proxy counts as dead. The default is below one second, the interval at which keepalived runs the probe.
    #[arg(long, default_value = "800", value_parser = milliseconds)]
    pub(super) limit: Duration,
}

/// Arguments of `follow-address`.
#[derive(Debug, PartialEq, Eq, Args)]
pub(super) struct Follow {
    pub(super) address: IpAddr,
    #[command(flatten)]
    pub(super) command: CommandLine,
}

/// Arguments of `nginx` and `check-backends`. Paths already include the root directory of a local host.
#[derive(Debug, PartialEq, Eq, Args)]
pub(super) struct Balancer {
    /// Configuration file that lists all backends.
    #[arg(long)]
    pub(super) config: PathBuf,
    /// Runtime directory.
    #[arg(long)]
    pub(super) run: PathBuf,
}

/// Arguments of `backup`.
#[derive(Debug, PartialEq, Eq, Args)]
pub(super) struct BackupDaemon {
    #[arg(long, value_parser = absolute_path())]
    pub(super) root: Option<PathBuf>,
    /// Path of the settings file. It already includes the root directory of a local host.
    #[arg(long)]
    pub(super) settings: PathBuf,
}

/// Arguments of `etcd-proxy`. Paths already include the root directory of a local host.
#[derive(Debug, PartialEq, Eq, Args)]
pub(super) struct EtcdProxy {
    /// The settings file.
    pub(super) settings: PathBuf,
    /// The directory in which the proxy stores the members that etcd has reported.
    pub(super) state: PathBuf,
}

/// Arguments of `api-proxy`.
#[derive(Debug, PartialEq, Eq, Args)]
pub(super) struct ApiProxy {
    /// The settings file.
    pub(super) settings: PathBuf,
    /// The port on the loopback interface.
    pub(super) port: u16,
}

/// Arguments of `serve`.
#[derive(Debug, PartialEq, Eq, Args)]
pub(super) struct Options {
    /// Marker in the agent's first output line, by which the client finds that line after any output of a login script.
    #[arg(long, value_parser = nonce)]
    pub(super) nonce: String,
    /// Directory that acts as the file system root of a local host.
    #[arg(long, value_parser = absolute_path())]
    pub(super) root: Option<PathBuf>,
    /// Directory for binaries on the host.
    #[arg(long)]
    pub(super) binaries: Option<String>,
    /// Milliseconds without a heartbeat after which the agent exits.
    #[arg(long = "silence", default_value = "30000", value_parser = milliseconds)]
    pub(super) client_silence: Duration,
}

fn absolute_path() -> impl TypedValueParser<Value = PathBuf> {
    PathBufValueParser::new()
        .try_map(|path| if path.is_absolute() { Ok(path) } else { Err("the path is not absolute") })
}

fn milliseconds(text: &str) -> Result<Duration, ParseIntError> {
    text.parse().map(Duration::from_millis)
}

fn json<T: DeserializeOwned>(text: &str) -> serde_json::Result<T> {
    serde_json::from_str(text)
}

fn nonce(text: &str) -> Result<String, &'static str> {
    let is_nonce =
        (8..=64).contains(&text.len()) && text.bytes().all(|it| it.is_ascii_alphanumeric());
    is_nonce.then(|| text.to_owned()).ok_or("a nonce has 8 to 64 letters and digits")
}

#[cfg(test)]
mod tests {
    use super::*;

    const SILENCE: Duration = Duration::from_secs(30);
    const PROBE_LIMIT: Duration = Duration::from_millis(800);

    fn given(line: &str) -> Option<Subcommand> {
        Subcommand::try_parse_from(format!("ha-agent {line}").split_whitespace()).ok()
    }

    fn command(line: &str) -> CommandLine {
        CommandLine { words: line.split(' ').map(OsString::from).collect() }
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
        let args = Launch { parent: 7, open_files: 0, command: command("/bin/x --root --") };
        assert_eq!(given("launch 7 0 /bin/x --root --"), Some(Subcommand::Launch(args)));
        let args = BackupDaemon { root: Some("/r".into()), settings: "/r/etc/x.json".into() };
        assert_eq!(
            given("backup --settings /r/etc/x.json --root /r"),
            Some(Subcommand::Backup(args))
        );
        let probe = |limit| Some(Subcommand::Probe(Probe { socket: "/run/x".into(), limit }));
        assert_eq!(given("probe --socket /run/x"), probe(PROBE_LIMIT));
        assert_eq!(given("probe --limit 5 --socket /run/x"), probe(Duration::from_millis(5)));
        let follow = Follow { address: [10, 0, 0, 100].into(), command: command("/bin/x --run") };
        let line = "follow-address 10.0.0.100 /bin/x --run";
        assert_eq!(given(line), Some(Subcommand::FollowAddress(follow)));
        let nginx = || Balancer { config: "/etc/x".into(), run: "/run/x".into() };
        let (nginx, watched) = (Subcommand::Nginx(nginx()), Subcommand::CheckBackends(nginx()));
        assert_eq!(given("nginx --config /etc/x --run /run/x"), Some(nginx));
        assert_eq!(given("check-backends --run /run/x --config /etc/x"), Some(watched));
        let awaited = Subcommand::AwaitAddress { address: [10, 0, 0, 11].into() };
        assert_eq!(given("await-address 10.0.0.11"), Some(awaited));
    }

    #[test]
    fn parses_positional_arguments() {
        let etcd = EtcdProxy { settings: "/etc/x".into(), state: "/var/x".into() };
        assert_eq!(given("etcd-proxy /etc/x /var/x"), Some(Subcommand::EtcdProxy(etcd)));
        let api = ApiProxy { settings: "/etc/x".into(), port: 7445 };
        assert_eq!(given("api-proxy /etc/x 7445"), Some(Subcommand::ApiProxy(api)));
        let service = ([10, 96, 0, 1], 443).into();
        assert_eq!(given("answer 10.96.0.1:443"), Some(Subcommand::Answer { service }));
        assert_eq!(given("watch 20"), Some(Subcommand::Watch { seconds: 20 }));
        let settings = r#"{"lock":"x","lifetime":60,"certificates":[["/a.crt","/ca"]],"endpoints":[],"credentials":["/a","/b","/c"]}"#;
        let renewal = given(&format!("renew-certificates {settings} /r"));
        assert!(matches!(renewal, Some(Subcommand::RenewCertificates { root: Some(_), .. })));
    }

    #[test]
    fn passes_arguments_of_program_unchanged() {
        for line in ["/bin/x", "/bin/x -- a", "/bin/x --help", "/bin/x -h --version"] {
            let Some(Subcommand::FollowAddress(follow)) =
                given(&format!("follow-address ::1 {line}"))
            else {
                panic!("{line}")
            };
            assert_eq!(follow.command, command(line));
            assert_eq!(follow.command.program(), "/bin/x");
            assert_eq!(follow.command.arguments(), &command(line).words[1..]);
        }
    }

    #[test]
    fn parses_defragmentation_settings() {
        let settings = r#"{"policy":{"schedule":"@daily","time_zone":"UTC","min_free_percent":40},"locks":["x"],"endpoint":"10.0.0.1:2379","credentials":["/a","/b","/c"],"data_dir":"/d"}"#;
        let with = |rest: &str| given(&format!("defragment {settings} {rest}"));
        let Some(Subcommand::Defragment { settings: found, root }) = with("/r") else { panic!() };
        assert_eq!((found.policy.min_free_percent, root), (40, Some("/r".into())));
        assert!(matches!(with(""), Some(Subcommand::Defragment { root: None, .. })));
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
