//! `terraform-provider-ha kubeconfig`: an administrator's kubeconfig, and the credential plugin that its form without a key calls.
#![expect(
    clippy::disallowed_methods,
    reason = "reads the environment, and renews by the clock under a lock"
)]

use std::fs::{File, TryLockError};
use std::io;
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};

use serde::{Deserialize, Serialize};
use serde_json::json;
use tfplugin::api::Context;
use tfplugin::model::{configured, format_duration, parse_duration};
use tfplugin::schema::Check;
use tfplugin::value::{Datum, Value};
use time::OffsetDateTime;
use tokio::time::{sleep, timeout};
use tokio_util::sync::CancellationToken;

use super::knowledge::Knowledge;
use super::terminal::{ClusterOption, say};
use crate::attributes::kubeconfig::{
    ClientSubject, Credentials, Server, credentials, file, file_with_login,
};
use crate::attributes::timestamp::timestamp;
use crate::drivers::control_plane::ADMINISTRATORS;
use crate::drivers::local_file::{create_file, replace_file};
use crate::provider::inventory::{self, Known, explained};
use crate::validation::client_certificate;

const EXEC_API: &str = "client.authentication.k8s.io/v1";
/// The time limit for the hosts to sign.
const LIMIT: Duration = Duration::from_mins(1);

/// The seconds by which kubectl gives up a certificate early, so that it does not expire during a request or by the server's clock.
const MARGIN: i64 = 60;

/// The pause between two attempts to take the lock for a renewal.
const LOCK_PAUSE: Duration = Duration::from_millis(50);

/// The command line.
#[derive(Debug, clap::Args)]
pub(super) struct Arguments {
    /// Write the kubeconfig to this file, with mode 0600. An existing file is replaced
    #[arg(long, short, value_name = "FILE")]
    output: Option<PathBuf>,
    /// Leave out the key. kubectl then calls this binary, which renews a cached certificate over SSH
    #[arg(long)]
    exec: bool,
    /// The name in the audit log. Default: USER@MACHINE
    #[arg(long, value_name = "NAME", value_parser = user)]
    user: Option<String>,
    /// The lifetime of the certificate, from 10m to 24h. Default: 8h, or 1h with --exec
    #[arg(long, value_name = "DURATION", value_parser = ttl)]
    ttl: Option<Duration>,
    /// Answer kubectl as the credential plugin of the control plane with this ID
    #[arg(long, value_name = "ID", hide = true, conflicts_with_all = ["output", "exec"])]
    credential: Option<String>,
    #[command(flatten)]
    cluster: ClusterOption,
}

/// A certificate in the cache of the credential plugin.
#[derive(Serialize, Deserialize)]
struct Cached {
    user: String,
    certificate: String,
    key: String,
    /// The end of its validity, in Unix seconds.
    expires: i64,
}

fn checked(check: &Check, text: &str) -> Result<(), String> {
    if check.accepts(&Datum::from(text)) {
        Ok(())
    } else {
        Err(format!("it must be {}", check.wanted()))
    }
}

fn user(text: &str) -> Result<String, String> {
    checked(&client_certificate::user(), text).map(|()| text.to_owned())
}

fn ttl(text: &str) -> Result<Duration, String> {
    checked(&client_certificate::ttl(), text)?;
    parse_duration(text).map_err(|error| error.to_string())
}

fn default_user() -> String {
    let name = std::env::var("USER").or_else(|_| std::env::var("LOGNAME"));
    let name = name.unwrap_or_else(|_| rustix::process::getuid().as_raw().to_string());
    let user = format!("{name}@{}", rustix::system::uname().nodename().to_string_lossy());
    user.chars().take(64).collect()
}

pub(super) async fn run(arguments: &Arguments) -> io::Result<String> {
    let knowledge = Knowledge::of_user()?;
    let user = arguments.user.clone().unwrap_or_else(default_user);
    let ttl = arguments.ttl.unwrap_or(Duration::from_hours(if arguments.exec { 1 } else { 8 }));
    let subject = ClientSubject { user: &user, group: ADMINISTRATORS, ttl };
    let name = arguments.cluster.name();
    if let Some(id) = &arguments.credential {
        return answer_kubectl(&knowledge.without_questions(), name, id, subject).await;
    }
    let known = control_plane(&knowledge, name).await?;
    let credentials = sign(&knowledge, &known, subject).await?;
    let ca = known.access.ca_certificate.as_deref().unwrap_or_default();
    let endpoint = endpoint(&knowledge, &known)
        .await
        .map_err(|errors| io::Error::other(explained(&errors)))?;
    let server = Server { endpoint: &endpoint, ca, name: None };
    let text = if arguments.exec {
        inventory::write(
            &knowledge.inventory.credentials_path(&known),
            &Cached::new(&user, &credentials),
        )?;
        file_with_login(known.name(), server, &user, &plugin(&known, subject)?)
    } else {
        file(known.name(), server, &user, &credentials)
    };
    let Some(path) = &arguments.output else { return Ok(text) };
    replace_file(path, text.as_bytes())
        .map_err(|error| io::Error::other(format!("Cannot write {}: {error}.", path.display())))?;
    let validity = if arguments.exec {
        "kubectl renews its certificate over SSH".to_owned()
    } else {
        format!("It is valid until {}", timestamp(credentials.expires))
    };
    Ok(format!("Wrote {} for the user {user}. {validity}.", path.display()))
}

async fn endpoint(
    knowledge: &Knowledge,
    known: &Known,
) -> Result<String, tfplugin::diagnostics::Diagnostics> {
    let (client, access) = (knowledge.client(&known.provider)?, configured(known.access.json())?);
    Ok(crate::attributes::kubeconfig::endpoint_in_use(&client, &Value::Known(access)).await)
}

/// Returns the current entry of the cluster's control plane.
async fn control_plane(knowledge: &Knowledge, name: Option<&str>) -> io::Result<Known> {
    let mut entries = knowledge.cluster(name).await?;
    entries.retain(|known| known.endpoint().is_some());
    let text = "The cluster has no control plane. `terraform-provider-ha clusters` lists the names for --cluster.";
    entries.pop().ok_or_else(|| io::Error::other(text))
}

async fn sign(
    knowledge: &Knowledge,
    known: &Known,
    subject: ClientSubject<'_>,
) -> io::Result<Credentials> {
    let signing = async {
        let client = knowledge.client(&known.provider)?;
        let access = Value::Known(configured(known.access.json())?);
        credentials(&client, &access, subject, &Context::new(CancellationToken::new(), LIMIT)).await
    };
    signing.await.map_err(|errors| io::Error::other(explained(&errors)))
}

/// Returns the login of a kubeconfig that calls this binary. JSON is valid YAML.
fn plugin(known: &Known, subject: ClientSubject<'_>) -> io::Result<String> {
    let arguments = [
        "kubeconfig".to_owned(),
        format!("--credential={}", known.id),
        format!("--cluster={}", known.name()),
        format!("--user={}", subject.user),
        format!("--ttl={}", format_duration(subject.ttl)),
    ];
    // The plugin must find the same inventory, wherever kubectl is started.
    let state = tfplugin::serve::state_directory(inventory::PROVIDER)?;
    let exec = json!({
        "apiVersion": EXEC_API,
        "command": std::env::current_exe()?.to_string_lossy(),
        "args": arguments,
        "env": [{"name": "HA_LOG_DIRECTORY", "value": state.to_string_lossy()}],
        "interactiveMode": "Never",
        "installHint": "The provider has moved. Run `terraform-provider-ha kubeconfig --exec` again.",
    });
    Ok(format!("exec: {exec}"))
}

/// Returns an `ExecCredential`. A certificate is renewed when a third of its lifetime is left. If that fails, it is used to its end.
/// Of the processes that need a renewal at the same time, one performs it.
async fn answer_kubectl(
    knowledge: &Knowledge,
    name: Option<&str>,
    id: &str,
    subject: ClientSubject<'_>,
) -> io::Result<String> {
    let path = knowledge
        .inventory
        .credentials_path(&Known { id: inventory::plain_id(id), ..Known::default() });
    let now = OffsetDateTime::from(SystemTime::now()).unix_timestamp();
    let reserve = i64::try_from(subject.ttl.as_secs() / 3).unwrap_or_default();
    let read =
        || inventory::read(&path).filter(|it: &Cached| it.user == subject.user && now < it.end());
    let is_fresh = |it: &&Cached| now + reserve < it.expires;
    if let Some(cached) = read().as_ref().filter(is_fresh) {
        return cached.answer();
    }
    let lock = RenewalLock::take(&path);
    if let RenewalLock::Busy(file) = &lock {
        if read().is_none() {
            await_release(file).await;
        }
        // If the other process has failed, this one finds out the reason itself.
        if let Some(cached) = read() {
            return cached.answer();
        }
    }
    let cached = read();
    if let Some(cached) = cached.as_ref().filter(is_fresh) {
        return cached.answer();
    }
    let renewal = async {
        let known = control_plane(knowledge, name).await?;
        if known.id != id {
            return Err(io::Error::other(
                "The control plane was created anew, and has another CA. Run `terraform-provider-ha kubeconfig --exec` again.",
            ));
        }
        let renewed = Cached::new(subject.user, &sign(knowledge, &known, subject).await?);
        inventory::write(&path, &renewed).map(|()| renewed)
    };
    match (renewal.await, cached) {
        (Ok(renewed), _) => renewed.answer(),
        (Err(error), Some(cached)) => {
            say(&format!("Warning: the certificate for kubectl was not renewed. {error}"));
            cached.answer()
        }
        (Err(error), None) => Err(error),
    }
}

/// The result of one attempt to lock the renewal of a cached certificate.
enum RenewalLock {
    /// This process holds the lock until it drops the file.
    Held { _file: File },
    /// Another process is renewing.
    Busy(File),
    /// The file system offers no lock. The renewal works without one.
    Unavailable,
}

impl RenewalLock {
    fn take(cache: &Path) -> Self {
        let Ok(file) = open_lock_file(cache) else { return Self::Unavailable };
        match file.try_lock() {
            Ok(()) => Self::Held { _file: file },
            Err(TryLockError::WouldBlock) => Self::Busy(file),
            Err(TryLockError::Error(_)) => Self::Unavailable,
        }
    }
}

/// Opens the lock file next to a cache, and creates it and its directory if necessary.
fn open_lock_file(cache: &Path) -> io::Result<File> {
    let path = cache.with_extension("lock");
    match create_file(&path, b"") {
        Err(error) if error.kind() != io::ErrorKind::AlreadyExists => Err(error),
        _ => File::options().write(true).open(&path),
    }
}

/// Waits until the holder of the lock has finished, but no longer than its renewal should take.
async fn await_release(file: &File) {
    let released = async {
        while matches!(file.try_lock_shared(), Err(TryLockError::WouldBlock)) {
            sleep(LOCK_PAUSE).await;
        }
    };
    // Neither a timeout nor a shared lock that stays until the exit keeps this process from working.
    let _ = timeout(LIMIT, released).await;
    let _ = file.unlock();
}

impl Cached {
    fn new(user: &str, credentials: &Credentials) -> Self {
        Self {
            user: user.to_owned(),
            certificate: credentials.certificate.clone(),
            key: credentials.key.clone(),
            expires: credentials.expires.unix_timestamp(),
        }
    }

    /// Returns the time until which kubectl may use the certificate, in Unix seconds.
    fn end(&self) -> i64 {
        self.expires - MARGIN
    }

    fn answer(&self) -> io::Result<String> {
        let expires = OffsetDateTime::from_unix_timestamp(self.end()).map_err(io::Error::other)?;
        let status = json!({
            "clientCertificateData": self.certificate,
            "clientKeyData": self.key,
            "expirationTimestamp": timestamp(expires),
        });
        Ok(json!({"apiVersion": EXEC_API, "kind": "ExecCredential", "status": status}).to_string())
    }
}
