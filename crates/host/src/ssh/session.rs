//! SSH sessions along a route of bastions. Each hop is reached through the previous one, verified, and logged in to.
#![expect(clippy::disallowed_methods, reason = "reads known_hosts, and the clock for certificates")]

use std::fs;
use std::io;
use std::net::IpAddr;
use std::path::Path;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use formats::text::decode;
use russh::client::{DisconnectReason, Handle, Handler, connect_stream};
use russh::keys::PublicKeyOrCertificate;
use tokio::time::timeout;

use super::address::{self, AddressError};
use super::authenticate::{self, Credentials};
use super::bastions::{Bastions, Before, Entered};
use super::error::{At, SshError, printable};
use super::host_key::{HostKeyError, Trust};
use super::known_hosts::{Key, Name, PORT};
use super::protocol::config;
use super::proxy_process::{self, ProxyReport, ProxyStream};
use super::wire::{ConnectionGuard, GuardedStream, Prompt, within};
use super::{Connection, SYSTEM_KNOWN_HOSTS, Target};
use crate::Stream;

/// Maximum number of characters that are kept of a login banner.
const MAX_BANNER_CHARS: usize = 1024;

/// The hops to a target: its bastions in order, then the target itself.
pub(super) struct Route<'a> {
    bastions: Vec<Hop<'a>>,
    last: Hop<'a>,
}

/// One hop of a route, with validated settings.
struct Hop<'a> {
    /// The hop's description in error messages.
    label: String,
    host: &'a str,
    port: u16,
    user: &'a str,
    pin: Option<Key>,
    /// The key that is pinned for the previous address of this hop.
    previous: Option<Key>,
    /// The limit for the TCP connection alone, if it is not the whole connection timeout.
    dial_limit: Option<Duration>,
    connection: &'a Connection,
}

/// An authenticated session with a verified server. Dropping it ends the session.
pub(super) struct Session {
    pub(super) handle: Handle<Verifier>,
    pub(super) seen: Arc<Seen>,
    /// The server's verified host key.
    pub(super) host_key: String,
    _connection_guard: ConnectionGuard,
}

/// Information collected from the peer during a session: its host key, its banner, and the reason for the disconnect.
#[derive(Debug, Default)]
pub(super) struct Seen(Mutex<Observed>);

#[derive(Debug, Default)]
struct Observed {
    key: Option<Key>,
    banner: String,
    end: Option<End>,
}

/// The reason why a session ended.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum End {
    /// The peer disconnected with this message.
    Message(String),
    /// The connection was lost, or another error ended the session.
    Broken(String),
}

impl<'a> Route<'a> {
    /// Builds the route to `target` and validates its addresses, users and pinned keys. Does not connect.
    pub(super) fn to(target: &'a Target) -> Result<Self, At> {
        let bastions = target.connection.bastions.iter().map(|it| {
            Hop::to(
                "bastion ",
                &it.address,
                it.port,
                &it.user,
                it.host_key.as_deref(),
                &it.connection,
            )
        });
        let bastions = bastions.collect::<Result<_, _>>()?;
        let pin = target.host_key.as_deref();
        let last =
            Hop::to("", &target.address, target.port, &target.user, pin, &target.connection)?;
        let previous = target.previous_host_key.as_deref().and_then(Key::parse);
        Ok(Self { bastions, last: Hop { previous, ..last } })
    }

    /// Limits the wait for the TCP connection to the final hop.
    pub(super) fn with_dial_limit(mut self, limit: Option<Duration>) -> Self {
        self.last.dial_limit = limit;
        self
    }

    /// Returns true if the final hop may present `key`.
    pub(super) fn trusts(&self, key: &str) -> bool {
        Key::parse(key).is_some_and(|key| self.last.trust().is_ok_and(|it| it.accepts(&key)))
    }

    /// Connects through all hops. Returns the session with the target and the verified host keys of the bastions.
    pub(super) async fn go(&self, bastions: &Bastions) -> Result<(Session, Vec<String>), At> {
        let (mut before, mut keys) = (None, Vec::new());
        if let Some((first, others)) = self.bastions.split_first() {
            let lane = bastions.lane(self.bastions.iter().map(Hop::identity).collect());
            let session;
            (session, keys) = lane.enter(Box::pin(first.enter_with(others))).await?;
            before = Some(Before { session, lane: Some(lane) });
        }
        let session = self.last.enter(before).await.map_err(|it| self.failed(it))?;
        Ok((session, keys))
    }

    /// Attributes `error` to the final hop.
    pub(super) fn failed(&self, error: SshError) -> At {
        self.last.failed(error)
    }
}

impl<'a> Hop<'a> {
    fn to(
        kind: &str,
        address: &'a str,
        port: u16,
        user: &'a str,
        pin: Option<&str>,
        connection: &'a Connection,
    ) -> Result<Self, At> {
        // Escape the user and the address, because they have not been validated yet.
        let mut label = format!("{kind}{}@{}", user.escape_debug(), address.escape_debug());
        if let Some(origin) = &connection.origin {
            label = format!("{label} ({})", printable(origin.as_bytes()));
        }
        let checked = || {
            let pin = pin.map(|it| Key::parse(it).ok_or(AddressError::Pin)).transpose()?;
            Ok((address::address(address)?, address::user(user)?, pin))
        };
        match checked() {
            Ok((host, user, pin)) => Ok(Self {
                label,
                host,
                port,
                user,
                pin,
                previous: None,
                dial_limit: None,
                connection,
            }),
            Err(error) => Err(At { hop: label, error: Arc::new(SshError::Address(error)) }),
        }
    }

    fn failed(&self, error: SshError) -> At {
        At { hop: self.label.clone(), error: Arc::new(error) }
    }

    /// Describes everything that decides whom this hop reaches, trusts and logs in as. It contains no secret.
    fn identity(&self) -> String {
        let (Self { host, port, user, pin, .. }, it) = (self, self.connection);
        let trust = (pin, &it.known_hosts_files, &it.host_key_alias, it.host_key_policy);
        format!("{:?}", (host, port, &it.proxy_command, trust, user, &it.key, &it.certificate_file))
    }

    /// Logs in to this bastion, and through it to the others in turn.
    async fn enter_with(&self, others: &[Self]) -> Result<Entered, At> {
        let mut session = Arc::new(self.enter(None).await.map_err(|it| self.failed(it))?);
        let mut keys = vec![session.host_key.clone()];
        for hop in others {
            let before = Some(Before { session, lane: None });
            session = Arc::new(hop.enter(before).await.map_err(|it| hop.failed(it))?);
            keys.push(session.host_key.clone());
        }
        Ok((session, keys))
    }

    async fn enter(&self, before: Option<Before>) -> Result<Session, SshError> {
        let trust = self.trust()?;
        // Decrypting a key is slow by design, so it does not count towards the connection timeout.
        let credentials = Credentials::load(self.connection).await?;
        let limit = self.connection.connect_timeout;
        let proxy = if before.is_none() { self.start_proxy()? } else { None };
        let (proxy, report) = proxy.unzip();
        let entered = timeout(limit, async {
            let (stream, connection_guard) = match (before, proxy) {
                (None, Some(proxy)) => {
                    let (stream, connection_guard) = GuardedStream::new(proxy, ());
                    (Box::new(stream) as Box<dyn Stream>, connection_guard)
                }
                (None, None) => {
                    let tcp = Prompt::dial(self.host, self.port, self.dial_limit).await;
                    let tcp = tcp.map_err(SshError::Dial)?;
                    let (stream, connection_guard) = GuardedStream::new(tcp, ());
                    (Box::new(stream) as Box<dyn Stream>, connection_guard)
                }
                (Some(before), _) => {
                    // The bastion may be slow to resolve a name, which says nothing about the host.
                    let limit = self.dial_limit.filter(|_| self.host.parse::<IpAddr>().is_ok());
                    let channel = within(limit, before.channel_to(self.host, self.port))
                        .await
                        .map_err(SshError::Dial)??;
                    let (stream, connection_guard) = GuardedStream::new(channel, before);
                    (Box::new(stream) as Box<dyn Stream>, connection_guard)
                }
            };
            self.log_in(stream, connection_guard, trust, &credentials).await
        })
        .await
        .unwrap_or(Err(SshError::TimedOut { limit }));
        match report {
            Some(report) => entered.map_err(|it| report.explain(it)),
            None => entered,
        }
    }

    /// Starts the connection's proxy command, if it has one.
    fn start_proxy(&self) -> Result<Option<(ProxyStream, Arc<ProxyReport>)>, SshError> {
        let Some(command) = &self.connection.proxy_command else { return Ok(None) };
        let words = command.expand(self.host, self.port, self.user)?;
        proxy_process::start(&command.program, &words).map(Some)
    }

    fn trust(&self) -> Result<Trust, SshError> {
        let read = |path: &Path| match fs::read(path) {
            Ok(bytes) => Ok(decode(&bytes).into_owned()),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(String::new()),
            // Ignore an unreadable system-wide file, which the user may be unable to fix.
            Err(_) if path == Path::new(SYSTEM_KNOWN_HOSTS) => Ok(String::new()),
            Err(source) => Err(SshError::KnownHosts { path: path.to_owned(), source }),
        };
        let connection = self.connection;
        let files = connection.known_hosts_files.iter();
        let files = files.map(|it| read(it).map(|text| (it.clone(), text)));
        let files = files.collect::<Result<_, SshError>>()?;
        let name = match &connection.host_key_alias {
            Some(alias) => Name::new(alias, PORT),
            None => Name::new(self.host, self.port),
        };
        let trust = Trust::new(name, self.pin.clone(), files, connection.host_key_policy);
        Ok(trust.with_previous(self.previous.clone()))
    }

    async fn log_in(
        &self,
        stream: Box<dyn Stream>,
        connection_guard: ConnectionGuard,
        trust: Trust,
        credentials: &[Credentials],
    ) -> Result<Session, SshError> {
        let seen = Arc::new(Seen::default());
        let config = Arc::new(config(&trust));
        let verifier = Verifier { trust, seen: Arc::clone(&seen) };
        let connected = connect_stream(config, stream, verifier).await;
        let handle = connected
            .map_err(|it| shut_out(&connection_guard).unwrap_or_else(|| it.into_error()))?;
        let host_key = seen.observe(|it| it.key.as_ref().map(Key::text)).unwrap_or_default();
        let mut session = Session { handle, seen, host_key, _connection_guard: connection_guard };
        authenticate::authenticate(&mut session, self.user, credentials).await?;
        Ok(session)
    }
}

/// Detects that sshd has blocked this client or is overloaded. In those cases it sends a sentence instead of its version
/// (`drop_connection` in sshd.c).
fn shut_out(connection_guard: &ConnectionGuard) -> Option<SshError> {
    let greeting = connection_guard.greeting();
    let sentences: [&[u8]; 2] = [b"Not allowed at this time", b"Exceeded MaxStartups"];
    let is_one = sentences.iter().any(|it| greeting.starts_with(it));
    is_one.then(|| SshError::ShutOut { text: printable(greeting).trim().to_owned() })
}

/// The SSH client handler. It verifies the server's host key, and records the banner and the reason for a disconnect.
pub(super) struct Verifier {
    trust: Trust,
    seen: Arc<Seen>,
}

/// The reason why a session could not be established or has ended.
#[derive(Debug)]
pub(super) enum Stop {
    HostKey(HostKeyError),
    Ssh(russh::Error),
}

impl Stop {
    fn into_error(self) -> SshError {
        match self {
            Self::HostKey(host_key_error) => host_key_error.into(),
            Self::Ssh(russh::Error::NoCommonAlgo { kind, theirs, .. }) => {
                super::protocol::no_common_algorithm(&kind, &theirs)
            }
            Self::Ssh(error) => error.into(),
        }
    }
}

impl From<russh::Error> for Stop {
    fn from(error: russh::Error) -> Self {
        Self::Ssh(error)
    }
}

impl Handler for Verifier {
    type Error = Stop;

    async fn check_server_key(&mut self, proved: &PublicKeyOrCertificate) -> Result<bool, Stop> {
        // A clock before 1970 is treated as 0, which correctly makes certificates invalid.
        let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default().as_secs();
        let key = self.trust.judge(proved, now).map_err(Stop::HostKey)?;
        self.seen.note(|it| it.key = Some(key));
        Ok(true)
    }

    async fn auth_banner(
        &mut self,
        banner: &str,
        _: &mut russh::client::Session,
    ) -> Result<(), Stop> {
        let text = printable(banner.as_bytes());
        self.seen.note(|it| it.banner = text.chars().take(MAX_BANNER_CHARS).collect());
        Ok(())
    }

    async fn disconnected(&mut self, reason: DisconnectReason<Stop>) -> Result<(), Stop> {
        let end = match reason {
            DisconnectReason::ReceivedDisconnect(reported) => {
                End::Message(printable(reported.message.as_bytes()))
            }
            DisconnectReason::Error(Stop::Ssh(russh::Error::NoAuthMethod)) => {
                End::Message("the host offers no authentication method".to_owned())
            }
            DisconnectReason::Error(Stop::Ssh(error)) => End::Broken(error.to_string()),
            DisconnectReason::Error(Stop::HostKey(host_key_error)) => {
                End::Broken(host_key_error.to_string())
            }
        };
        self.seen.note(|it| it.end = Some(end));
        Ok(())
    }
}

impl Seen {
    fn note(&self, change: impl FnOnce(&mut Observed)) {
        change(&mut self.0.lock().unwrap_or_else(PoisonError::into_inner));
    }

    fn observe<T>(&self, at: impl FnOnce(&Observed) -> T) -> T {
        at(&self.0.lock().unwrap_or_else(PoisonError::into_inner))
    }

    /// Returns the banner that the peer sent before the login.
    pub(super) fn banner(&self) -> String {
        self.observe(|it| it.banner.clone())
    }

    /// Returns the reason why the session ended, if one was recorded.
    pub(super) fn end(&self) -> Option<End> {
        self.observe(|it| it.end.clone())
    }

    /// Describes why a closed session ended. Falls back to a generic text, because a session through a bastion may end silently.
    pub(super) fn cause(&self) -> String {
        match self.end() {
            Some(End::Message(cause) | End::Broken(cause)) => cause,
            None => "the connection to the host was closed".to_owned(),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::path::PathBuf;

    use tokio::io::{AsyncWriteExt as _, duplex};

    use super::*;
    use crate::ssh::{HostKeyPolicy, Key as Credential};

    #[tokio::test]
    async fn names_penalty_of_sshd() {
        let none = || PathBuf::from("/nonexistent");
        let key = Credential::Agent { socket: none(), key: None };
        let connection = Connection {
            user: "ops".to_owned(),
            port: 22,
            key,
            passphrase: None,
            certificate_file: None,
            known_hosts_files: vec![none()],
            host_key_alias: None,
            host_key_policy: HostKeyPolicy::Strict,
            sudo_password: None,
            bastions: Vec::new(),
            proxy_command: None,
            connect_timeout: Duration::from_secs(10),
            boot_wait: Duration::ZERO,
            config: None,
            origin: None,
        };
        let hop = Hop::to("", "10.0.0.1", 22, "ops", None, &connection).unwrap();
        let credentials = Credentials::load(&connection).await.unwrap();
        let (near, mut far) = duplex(1024);
        far.write_all(b"Not allowed at this time\r\n").await.unwrap();
        far.shutdown().await.unwrap();
        let (stream, connection_guard) = GuardedStream::new(near, ());
        let trust = hop.trust().unwrap();
        let refused = hop.log_in(Box::new(stream), connection_guard, trust, &credentials).await;
        let text = refused.err().unwrap().to_string();
        assert!(text.contains("from this machine: Not allowed at this time. After"), "{text}");
        assert!(text.contains("PerSourcePenalties"), "{text}");
    }
}
