//! SSH user authentication, by public key only. Passwords and agent forwarding are not supported.
#![expect(
    clippy::disallowed_methods,
    reason = "reads keys and certificates, speaks to an ssh-agent"
)]

use std::fs;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::{Arc, LazyLock};

use formats::text::decode;
use russh::client::AuthResult;
use russh::keys::agent::AgentIdentity;
use russh::keys::agent::client::AgentClient;
use russh::keys::ssh_key::private::KeypairData;
use russh::keys::{
    Algorithm, Certificate, Error as KeyError, HashAlg, PrivateKey, PrivateKeyWithHashAlg,
    PublicKey as RusshPublicKey,
};
use russh::{AgentAuthError, MethodSet, Signer};
use rustix::process::{Resource, getrlimit};
use secrecy::SecretString;
use tokio::net::UnixStream;
use tokio::sync::Semaphore;
use tokio::task::spawn_blocking;

use super::error::SshError;
use super::known_hosts::Key as PublicKey;
use super::rsa::RsaKey;
use super::session::{End, Session};
use super::text::key_lines;
use super::{Connection, Identities, Key, private_key};

/// Limits the logins that use an ssh-agent at the same time. Each takes an open file, and ssh-agent queues only 128 connections.
static AGENT_LOGINS: LazyLock<Semaphore> = LazyLock::new(|| {
    let files = getrlimit(Resource::Nofile).current.unwrap_or(u64::MAX);
    Semaphore::new((files / 16).clamp(4, 64).try_into().unwrap_or(4))
});

/// A loaded private key or an ssh-agent to log in with, and an optional certificate.
pub(super) enum Credentials {
    Pair { key: Arc<PrivateKey>, certificate: Option<Certificate> },
    Rsa { key: RsaKey, public: RusshPublicKey, certificate: Option<Certificate> },
    Agent { socket: PathBuf, only: Option<Only>, certificate: Option<Certificate> },
}

/// A filter that selects one key of an ssh-agent.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Only {
    Key(PublicKey),
    /// A fingerprint of the form `SHA256:…`.
    Fingerprint(String),
}

impl Credentials {
    /// Reads and decrypts the connection's keys, and returns at least one credential. Decrypting a key can take most of a second.
    pub(super) async fn load(connection: &Connection) -> Result<Vec<Self>, SshError> {
        let certificate = connection.certificate_file.as_deref().map(certificate).transpose()?;
        let one = match &connection.key {
            Key::Text(text) => Self::open(text.clone(), connection, certificate).await?,
            Key::File(path) => Self::read(path, connection, certificate).await?,
            Key::Agent { socket, key } => {
                let only = key.as_deref().map(Only::parse).transpose()?;
                Self::Agent { socket: socket.clone(), only, certificate }
            }
            Key::Identities(it) => return Self::all(it, connection, certificate).await,
        };
        Ok(vec![one])
    }

    /// Loads all available identities. A key that cannot be opened here is tried through the ssh-agent, which may hold it.
    async fn all(
        identities: &Identities,
        connection: &Connection,
        certificate: Option<Certificate>,
    ) -> Result<Vec<Self>, SshError> {
        let by_agent = |only| {
            let socket = identities.agent.clone()?;
            Some(Self::Agent { socket, only, certificate: certificate.clone() })
        };
        let (mut all, mut first) = (Vec::new(), None);
        for path in &identities.files {
            match Self::read(path, connection, certificate.clone()).await {
                Ok(it) => all.push(it),
                Err(error) => {
                    let held = public_half(path).and_then(|it| by_agent(Some(Only::Key(it))));
                    if held.is_none() && !is_missing(&error) {
                        first.get_or_insert(error);
                    }
                    all.extend(held);
                }
            }
        }
        if !identities.is_only {
            all.extend(by_agent(None));
        }
        if all.is_empty() { Err(first.unwrap_or(SshError::NoIdentity)) } else { Ok(all) }
    }

    async fn read(
        path: &Path,
        connection: &Connection,
        certificate: Option<Certificate>,
    ) -> Result<Self, SshError> {
        let bytes =
            fs::read(path).map_err(|source| SshError::KeyFile { path: path.to_owned(), source })?;
        let command = "openssl pkey -inform DER -in FILE -out NEW";
        let text = decode(&bytes).into_owned();
        let opened = if text.contains(char::REPLACEMENT_CHARACTER) {
            Err(SshError::key_format("in DER, not in PEM", command))
        } else {
            Self::open(text.into(), connection, certificate).await
        };
        opened.map_err(|it| it.of_file(path))
    }

    async fn open(
        text: SecretString,
        connection: &Connection,
        certificate: Option<Certificate>,
    ) -> Result<Self, SshError> {
        let passphrase = connection.passphrase.clone();
        let opened = spawn_blocking(move || private_key::parse(&text, passphrase.as_ref())).await;
        let key = opened.unwrap_or(Err(SshError::Key(KeyError::CouldNotReadKey)))?;
        match (&certificate, &connection.certificate_file) {
            (Some(it), Some(path)) if it.public_key() != key.public_key().key_data() => {
                return Err(SshError::OtherCertificate { path: path.clone() });
            }
            _ => {}
        }
        match key.key_data() {
            KeypairData::Rsa(pair) => {
                let public = key.public_key().clone();
                Ok(Self::Rsa { key: RsaKey::new(pair)?, public, certificate })
            }
            KeypairData::SkEd25519(_) | KeypairData::SkEcdsaSha2NistP256(_) => {
                Err(SshError::HardwareKey)
            }
            _ => Ok(Self::Pair { key: Arc::new(key), certificate }),
        }
    }
}

fn is_missing(error: &SshError) -> bool {
    matches!(error, SshError::KeyFile { source, .. } if source.kind() == io::ErrorKind::NotFound)
}

/// Returns the public key of a private key that cannot be opened, from the key file itself or from the `.pub` file next to it.
fn public_half(path: &Path) -> Option<PublicKey> {
    let read = |path: &Path| fs::read(path).ok().map(|it| decode(&it).into_owned());
    let in_private = |text: &str| {
        let key = PrivateKey::from_openssh(key_lines(text)).ok()?;
        PublicKey::from_blob(key.public_key().to_bytes().ok()?)
    };
    let mut public = path.as_os_str().to_owned();
    public.push(".pub");
    let own = read(path).and_then(|it| PublicKey::parse(&it).or_else(|| in_private(&it)));
    own.or_else(|| PublicKey::parse(&read(Path::new(&public))?))
}

fn certificate(path: &Path) -> Result<Certificate, SshError> {
    Certificate::read_file(path)
        .map_err(|source| SshError::Certificate { path: path.to_owned(), source })
}

impl Only {
    fn parse(text: &str) -> Result<Self, SshError> {
        let text = text.trim();
        if text.starts_with("SHA256:") && !text.contains(char::is_whitespace) {
            return Ok(Self::Fingerprint(text.to_owned()));
        }
        PublicKey::parse(text).map(Self::Key).ok_or(SshError::AgentKey)
    }

    fn allows(&self, identity: &AgentIdentity) -> bool {
        let key = identity.public_key();
        match self {
            Self::Key(only) => {
                key.to_bytes().ok().and_then(PublicKey::from_blob).as_ref() == Some(only)
            }
            Self::Fingerprint(only) => key.fingerprint(HashAlg::Sha256).to_string() == *only,
        }
    }
}

/// Tries `credentials` in order until the server accepts one.
pub(super) async fn authenticate(
    session: &mut Session,
    user: &str,
    credentials: &[Credentials],
) -> Result<(), SshError> {
    let mut refusal = SshError::AgentEmpty;
    for it in credentials {
        match log_in(session, user, it).await {
            Ok(()) => return Ok(()),
            Err(error) if session.handle.is_closed() => return Err(error),
            // Keep a denial by the host, which is more informative than a later error such as a key missing from the ssh-agent.
            Err(error) if !matches!(refusal, SshError::Denied { .. }) => refusal = error,
            Err(_) => (),
        }
    }
    Err(refusal)
}

async fn log_in(
    session: &mut Session,
    user: &str,
    credentials: &Credentials,
) -> Result<(), SshError> {
    match credentials {
        Credentials::Pair { key, certificate: Some(certificate) } => {
            let (key, certificate) = (Arc::clone(key), certificate.clone());
            let answer = session.handle.authenticate_openssh_cert(user, key, certificate).await?;
            judge(session, answer)
        }
        Credentials::Pair { key, certificate: None } => {
            let key = PrivateKeyWithHashAlg::new(Arc::clone(key), None);
            let answer = session.handle.authenticate_publickey(user, key).await?;
            judge(session, answer)
        }
        Credentials::Rsa { key, public, certificate } => {
            // Always choose a hash: the default would be SHA-1, which servers refuse.
            let hash = hash(session, &public.algorithm()).await?.or(Some(HashAlg::Sha512));
            let (handle, mut signer) = (&mut session.handle, key);
            let answer = if let Some(of) = certificate.clone() {
                handle.authenticate_certificate_with(user, of, hash, &mut signer).await
            } else {
                let public = public.clone();
                handle.authenticate_publickey_with(user, public, hash, &mut signer).await
            };
            judge(session, answer?)
        }
        Credentials::Agent { socket, only, certificate } => {
            by_agent(session, user, socket, only.as_ref(), certificate.as_ref()).await
        }
    }
}

async fn by_agent(
    session: &mut Session,
    user: &str,
    socket: &Path,
    only: Option<&Only>,
    certificate: Option<&Certificate>,
) -> Result<(), SshError> {
    let failed = |source| SshError::AgentSocket { socket: socket.to_owned(), source };
    let _turn = AGENT_LOGINS.acquire().await;
    let mut agent = AgentClient::connect(UnixStream::connect(socket).await.map_err(failed)?);
    if let Some(binding) = session.handle.agent_session_binding() {
        // Some ssh-agents only sign for a verified destination. Others do not support session binding, so ignore errors.
        let _ = agent.bind_session(binding, false).await;
    }
    let mut identities = agent.request_identities().await.map_err(SshError::Agent)?;
    identities.retain(|it| {
        only.is_none_or(|only| only.allows(it))
            && certificate.is_none_or(|of| {
                matches!(it, AgentIdentity::PublicKey { key, .. } if key.key_data() == of.public_key())
            })
    });
    let mut answer = Err(SshError::AgentEmpty);
    for identity in identities {
        let hash = hash(session, &identity.public_key().algorithm()).await?;
        let mut signer = Plain(&mut agent);
        let tried = match (identity, certificate) {
            (AgentIdentity::PublicKey { .. }, Some(of)) => {
                let of = of.clone();
                session.handle.authenticate_certificate_with(user, of, hash, &mut signer).await
            }
            (AgentIdentity::PublicKey { key, .. }, None) => {
                session.handle.authenticate_publickey_with(user, key, hash, &mut signer).await
            }
            (AgentIdentity::Certificate { certificate, .. }, _) => {
                let agent = signer.0;
                session.handle.authenticate_certificate_with(user, certificate, hash, agent).await
            }
        };
        answer = match tried {
            Ok(answer) => judge(session, answer),
            // The key's owner declined, or the ssh-agent is locked. Another key may still work.
            Err(AgentAuthError::Key(error)) => Err(SshError::Agent(error)),
            Err(AgentAuthError::Send(_)) => Err(ended(session)),
        };
        if answer.is_ok() || session.handle.is_closed() {
            break;
        }
    }
    answer
}

/// Returns the best RSA signature hash that the server supports, or `None` for other key types, whose hash is fixed.
async fn hash(session: &Session, algorithm: &Algorithm) -> Result<Option<HashAlg>, SshError> {
    if !algorithm.clone().is_rsa() {
        return Ok(None);
    }
    Ok(session.handle.best_supported_rsa_hash().await?.unwrap_or(Some(HashAlg::Sha512)))
}

/// A signer that asks the ssh-agent for a signature by the plain key, because the ssh-agent may not have been given the certificate.
struct Plain<'a>(&'a mut AgentClient<UnixStream>);

impl Signer for Plain<'_> {
    type Error = AgentAuthError;

    async fn auth_sign(
        &mut self,
        identity: &AgentIdentity,
        hash: Option<HashAlg>,
        data: Vec<u8>,
    ) -> Result<Vec<u8>, AgentAuthError> {
        let key = AgentIdentity::from(identity.public_key().into_owned());
        Ok(self.0.sign_request(&key, hash, data).await?)
    }
}

fn judge(session: &Session, answer: AuthResult) -> Result<(), SshError> {
    let (offers, partial) = match answer {
        AuthResult::Success => return Ok(()),
        AuthResult::Failure { remaining_methods, partial_success } => {
            (names(&remaining_methods), partial_success)
        }
    };
    if partial {
        return Err(SshError::Partial { wants: offers });
    }
    // The library reports a lost session as a failure without methods.
    if offers.is_empty() && session.handle.is_closed() {
        return Err(ended(session));
    }
    Err(SshError::Denied { offers, text: session.seen.banner() })
}

fn names(methods: &MethodSet) -> String {
    methods.iter().map(Into::<&'static str>::into).collect::<Vec<&str>>().join(", ")
}

/// Returns the error for a session that ended during the login. It includes the banner, in which a booting host explains why it closes
/// the connection.
fn ended(session: &Session) -> SshError {
    match session.seen.end() {
        Some(End::Message(text)) => SshError::Disconnected { text },
        Some(End::Broken(text)) => {
            SshError::Closed { text: [session.seen.banner(), text].join(" ") }
        }
        None => SshError::Closed { text: session.seen.banner() },
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const KEY: &str =
        "ssh-ed25519 AAAAC3NzaC1lZDI1NTE5AAAAINlYVhx+CToGrQJH4H/XBXtQ+YOdZnMNrrCt9F8nOzjy";

    fn identity() -> AgentIdentity {
        russh::keys::PublicKey::from_openssh(KEY).unwrap().into()
    }

    #[test]
    fn selects_agent_key_by_comment_or_fingerprint() {
        let fingerprint = "SHA256:oJxdnL5PKxYvu2WHB82ZkZndw4CO3WNM1a3Qo5amM/g";
        for text in [KEY, &format!("{KEY} me@desk\n"), fingerprint] {
            assert!(Only::parse(text).unwrap().allows(&identity()), "{text}");
        }
        for text in [
            "ssh-ed25519 AAAAC3NzaC1lZDI1NTE5AAAAIE43RZBLLyT/6L1e5n2V1OYocWF3OrACecPNqfke9+Bg",
            "SHA256:abc",
        ] {
            assert!(!Only::parse(text).unwrap().allows(&identity()), "{text}");
        }
        for text in ["", "SHA256: abc", "MD5:00:11", "id_ed25519"] {
            assert!(matches!(Only::parse(text), Err(SshError::AgentKey)), "{text}");
        }
    }
}
