//! BIND as a child process: its own directory, its own key, a high port of 127.0.0.1 or `::1`.

use std::fmt::Write as _;
use std::fs;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, TcpListener, UdpSocket};
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use clients::dns::{
    Algorithm, Answer, Change, Client, DnsError, Key, Name, Question, RData, RecordType, Server,
    Settings, Transport, Update, Updated, ask,
};
use rustix::process::{Pid, Signal, kill_process};
use tempfile::TempDir;

/// Timeout for the server to start, long enough for a busy machine.
const LIMIT: Duration = Duration::from_secs(20);

/// The TSIG algorithms. Each has a key of the same name, with the secret of the key `ha`, that may update the zone too.
pub const ALGORITHMS: [&str; 5] =
    ["hmac-sha256", "hmac-sha384", "hmac-sha512", "hmac-sha1", "hmac-md5"];

/// A running server.
pub struct Bind {
    /// The address and port, in the form that the DNS client takes.
    pub server: Server,
    /// The TSIG secret in base64, as `tsig-keygen` prints it.
    pub secret: String,
    settings: Settings,
    directory: TempDir,
    child: Child,
}

/// Options that distinguish a server from a plain primary.
#[derive(Clone, Copy, Default)]
pub struct Special<'a> {
    /// The primary from which this server transfers the zone.
    pub primary: Option<&'a Bind>,
    /// The port of a secondary that this server notifies of changes.
    pub secondary: Option<u16>,
    /// Makes the zone file invalid.
    pub is_broken: bool,
}

/// Returns the path of `named`. If it is not installed, records the skip and returns `None`, or panics if `CI` is set.
fn named() -> Option<&'static Path> {
    let found = ["/usr/sbin/named", "/usr/local/sbin/named"].map(Path::new);
    let found = found.into_iter().find(|it| it.exists());
    if found.is_none() {
        crate::skipped::record_or_fail_in_ci("named is not installed; `scripts/setup` installs it");
    }
    found
}

/// Returns a port that is free at `address` for both UDP and TCP.
pub fn free_port(address: IpAddr) -> u16 {
    (0..100)
        .find_map(|_| {
            let port = TcpListener::bind((address, 0)).ok()?.local_addr().ok()?.port();
            UdpSocket::bind((address, port)).ok()?;
            Some(port)
        })
        .expect("a port is free")
}

/// Returns true if `::1` is available as the address of a second name server.
pub fn has_ipv6() -> bool {
    let has = UdpSocket::bind((Ipv6Addr::LOCALHOST, 0)).is_ok();
    if !has {
        crate::skipped::record_or_fail_in_ci("there is no ::1 for a second name server");
    }
    has
}

impl Bind {
    /// Starts a primary for `example.test`. Returns `None` if BIND is not installed.
    pub fn start() -> Option<Self> {
        Self::with(Special::default())
    }

    /// Starts a server with these options; a secondary listens on `::1`. Returns `None` if BIND is not installed.
    pub fn with(special: Special<'_>) -> Option<Self> {
        let address = match special.primary {
            Some(_) => IpAddr::from(Ipv6Addr::LOCALHOST),
            None => Ipv4Addr::LOCALHOST.into(),
        };
        let program = named()?;
        // Another process may take the port before BIND binds it.
        let mut started = Self::launch(program, address, free_port(address), special);
        for _ in 0..10 {
            if started.as_ref().is_err_and(|log| log.contains("unable to listen")) {
                started = Self::launch(program, address, free_port(address), special);
            }
        }
        Some(started.unwrap_or_else(|log| panic!("BIND has exited:\n{log}")))
    }

    /// Starts a server on the given port. Returns `None` if BIND is not installed.
    pub fn at(address: IpAddr, port: u16, special: Special<'_>) -> Option<Self> {
        let started = Self::launch(named()?, address, port, special);
        Some(started.unwrap_or_else(|log| panic!("BIND has exited:\n{log}")))
    }

    /// Starts `program` and waits until it answers. Returns its log if it exits.
    fn launch(
        program: &Path,
        address: IpAddr,
        port: u16,
        special: Special<'_>,
    ) -> Result<Self, String> {
        let directory = tempfile::tempdir().unwrap();
        let secret = special.primary.map_or_else(|| keygen("ha"), |it| it.secret.clone());
        let configuration = configuration(address, port, &secret, special);
        fs::write(directory.path().join("named.conf"), configuration).unwrap();
        fs::write(directory.path().join("zone"), zone(special.is_broken)).unwrap();
        // The package's AppArmor profile keeps the installed path out of temporary directories. `cp` makes the copy, because a file that
        // this process has open for writing can leak into a child of another test, and then cannot be executed.
        let copy = directory.path().join("named");
        assert!(Command::new("cp").arg(program).arg(&copy).status().unwrap().success());
        let mut command = Command::new(copy);
        // Run in the foreground, on one thread, and log to stderr.
        command.args(["-g", "-n", "1", "-c", "named.conf"]);
        command.current_dir(directory.path()).stdin(Stdio::null()).stdout(Stdio::null());
        command.stderr(fs::File::create(directory.path().join("log")).unwrap());
        let child = command.spawn().unwrap_or_else(|err| panic!("{command:?}: {err}"));
        let server = Server { address: address.to_string(), port };
        let raw = BASE64_STANDARD.decode(&secret).unwrap();
        let settings = Settings {
            servers: vec![server.clone()],
            key: Some(Key::new("ha", Algorithm::Sha256, raw).unwrap()),
            transport: Transport::Udp,
            timeout: Duration::from_millis(500),
            retries: 3,
        };
        let mut bind = Self { server, secret, settings, directory, child };
        let began = Instant::now();
        while !bind.answers(special.is_broken) {
            if bind.child.try_wait().unwrap().is_some() {
                return Err(bind.log());
            }
            assert!(began.elapsed() < LIMIT, "it does not answer:\n{}", bind.log());
            std::thread::sleep(Duration::from_millis(10));
        }
        Ok(bind)
    }

    fn answers(&self, is_broken: bool) -> bool {
        match self.ask("ns1", "A") {
            Ok(answer) => is_broken || !answer.data.is_empty(),
            Err(DnsError::Answered(_)) => is_broken,
            Err(_) => false,
        }
    }

    fn log(&self) -> String {
        fs::read_to_string(self.directory.path().join("log")).unwrap_or_default()
    }

    /// Queries the records of a name and type.
    pub fn ask(&self, name: &str, ty: &str) -> Result<Answer, DnsError> {
        let question = Question { name: fully_qualified(name), ty: ty.parse().unwrap() };
        let by = tokio::time::Instant::now() + Duration::from_secs(2);
        block_on(ask(&self.server, &self.settings, &question, by))
    }

    /// Returns the TTL and the records, such as `30: 10.0.0.1 10.0.0.2`, or `-` if there are none.
    #[track_caller]
    pub fn shows(&self, name: &str, ty: &str) -> String {
        let answer = self.ask(name, ty).unwrap();
        let Some(ttl) = answer.ttl else { return "-".to_owned() };
        let mut data: Vec<_> = answer.data.iter().map(ToString::to_string).collect();
        data.sort();
        format!("{ttl}: {}", data.join(" "))
    }

    /// Replaces the records of a name and type, bypassing the provider. Empty `data` deletes them.
    #[track_caller]
    pub fn put(&self, name: &str, ty: &str, ttl: u32, data: &[&str]) {
        Self::put_with(&self.settings, name, ty, ttl, data);
    }

    /// Like [`Self::put`], but signs with the key of one of the [`ALGORITHMS`].
    #[track_caller]
    pub fn put_signed(&self, algorithm: &str, name: &str, ty: &str, data: &[&str]) {
        let raw = BASE64_STANDARD.decode(&self.secret).unwrap();
        let key = Key::new(algorithm, Algorithm::named(algorithm).unwrap(), raw).unwrap();
        let settings = Settings { key: Some(key), ..self.settings.clone() };
        Self::put_with(&settings, name, ty, 30, data);
    }

    #[track_caller]
    fn put_with(settings: &Settings, name: &str, ty: &str, ttl: u32, data: &[&str]) {
        let record_type: RecordType = ty.parse().unwrap();
        let mut changes = vec![Change::Remove(fully_qualified(name), record_type)];
        let data = data.iter().map(|it| RData::try_from_str(record_type, it).unwrap());
        changes.extend(data.map(|it| Change::Add(fully_qualified(name), ttl, it)));
        let zone = Name::from_ascii("example.test.").unwrap();
        let update = Update { zone, prerequisites: Vec::new(), changes };
        let by = tokio::time::Instant::now() + Duration::from_secs(5);
        let updated = block_on(Client::new(settings).update(&update, by));
        assert_eq!(updated.unwrap(), Updated::Done);
    }

    /// Stops the process with SIGSTOP, so that its ports stay open but nothing answers.
    pub fn freeze(&self) {
        kill_process(self.pid(), Signal::STOP).unwrap();
    }

    /// Resumes the process after [`Self::freeze`].
    pub fn thaw(&self) {
        kill_process(self.pid(), Signal::CONT).unwrap();
    }

    fn pid(&self) -> Pid {
        Pid::from_child(&self.child)
    }
}

impl Drop for Bind {
    fn drop(&mut self) {
        // SIGKILL also ends a frozen process, and the server has no data to save.
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

/// Runs a future on a new runtime.
pub fn block_on<T>(future: impl Future<Output = T>) -> T {
    tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap().block_on(future)
}

fn fully_qualified(name: &str) -> Name {
    let text =
        if name == "@" { "example.test.".to_owned() } else { format!("{name}.example.test.") };
    Name::from_ascii(text).unwrap()
}

/// Generates a TSIG secret, in base64.
pub fn keygen(name: &str) -> String {
    let output = Command::new("/usr/sbin/tsig-keygen").args(["-a", "hmac-sha256", name]).output();
    let text = String::from_utf8(output.unwrap().stdout).unwrap();
    text.split("secret \"").nth(1).unwrap().split('"').next().unwrap().to_owned()
}

fn configuration(address: IpAddr, port: u16, secret: &str, special: Special<'_>) -> String {
    let (v4, v6) = match address {
        IpAddr::V4(_) => ("127.0.0.1", "none"),
        IpAddr::V6(_) => ("none", "::1"),
    };
    let others = ALGORITHMS
        .map(|it| format!("key \"{it}\" {{ algorithm {it}; secret \"{secret}\"; }};"))
        .join("\n");
    let mut text = format!(
        r#"
        options {{
            directory "."; listen-on port {port} {{ {v4}; }}; listen-on-v6 port {port} {{ {v6}; }};
            pid-file none; session-keyfile none; recursion no; dnssec-validation no;
            allow-transfer {{ key "ha"; }}; notify explicit; minimal-responses yes; max-refresh-time 3600;
        }};
        controls {{ }};
        key "ha" {{ algorithm hmac-sha256; secret "{secret}"; }};
        {others}
        key "reader" {{ algorithm hmac-sha256; secret "{secret}"; }};
        "#
    );
    let zone = match special {
        Special { primary: Some(primary), .. } => format!(
            "type secondary; file \"copy\"; allow-notify {{ any; }}; primaries {{ 127.0.0.1 port {} key \"ha\"; }};",
            primary.server.port
        ),
        Special { secondary, .. } => {
            let notified = secondary.map(|it| format!("also-notify {{ ::1 port {it}; }};"));
            let notified = notified.unwrap_or_default();
            let allowed = ALGORITHMS.map(|it| format!("key \"{it}\";")).join(" ");
            format!(
                "type primary; file \"zone\"; allow-update {{ key \"ha\"; {allowed} }}; notify-delay 0; {notified}"
            )
        }
    };
    writeln!(text, "zone \"example.test\" {{ {zone} }};").unwrap();
    text
}

fn zone(is_broken: bool) -> String {
    let soa = if is_broken { "@ SOA what is this" } else { "@ SOA ns1 admin 1 3600 600 86400 5" };
    format!(
        "$ORIGIN example.test.\n$TTL 60\n{soa}\n@ NS ns1\n@ NS ns2\nns1 A 127.0.0.1\nns2 AAAA ::1\n"
    )
}
