//! Installation of missing distribution packages. Installed packages keep their version.
#![expect(clippy::disallowed_methods, reason = "measures how long another process holds a lock")]

mod manager;

use std::ffi::OsString;
use std::sync::Arc;
use std::time::Duration;

use agent_api::{EnsurePackagesReply, EnsurePackagesRequest, Package};
use bytes::Bytes;
use tokio::time::{Instant, sleep};

use self::manager::Manager;
use crate::error::AgentError;
use crate::host::executable;
use crate::host::facts::system;
use crate::host::files::name;
use crate::host::files::path_handle::Root;
use crate::host::system::mutex;
use crate::host::system::program::{self, Call, Ended};
use crate::server::change::{Host, JournaledChange};

/// The timeout of an installation, which allows for a slow link. After it the package manager is killed and needs repair.
const LIMIT: Duration = Duration::from_mins(30);
const OBSERVATION_LIMIT: Duration = Duration::from_mins(1);
/// The maximum wait for another process's package lock. It matches the timeouts in the options of [`Manager`].
const LOCK_LIMIT: Duration = Duration::from_mins(5);
/// The polling interval for the package lock. Waiters are not notified when it becomes free.
const LOCK_PAUSE: Duration = Duration::from_millis(500);
const MAX_PACKAGES: usize = 200;

/// Installs the requested packages that are missing.
pub(super) async fn ensure(
    host: &Arc<Host>,
    mut request: EnsurePackagesRequest,
) -> Result<EnsurePackagesReply, AgentError> {
    let claim = request.claim.take();
    check(&request.names)?;
    let journaled =
        JournaledChange::new(format!("ensure the packages {}", request.names.join(" ")), &request);
    let here = Arc::clone(host);
    let work = async move {
        let manager = manager(&here.root)?;
        let before = query(manager, &request.names).await?;
        if absent(&before).is_empty() {
            return Ok(EnsurePackagesReply { changed: false, packages: before });
        }
        let _alone = mutex::alone(&here.root, LIMIT, here.life.ending()).await?;
        // Query again, because the previous holder of the mutex may have installed the same packages.
        let missing = absent(&query(manager, &request.names).await?);
        if !missing.is_empty() {
            install(manager, &missing).await?;
        }
        let packages = query(manager, &request.names).await?;
        match &absent(&packages)[..] {
            [] => Ok(EnsurePackagesReply { changed: !missing.is_empty(), packages }),
            still => {
                let still = still.join(" ");
                Err(AgentError::Refused(format!(
                    "still missing after the package manager reported success: {still}"
                )))
            }
        }
    };
    host.change(claim, journaled, work).await
}

/// Returns the state of each package, in the order of `names`. A failure is reported in each package's `error` field, so that it is not
/// mistaken for an absent package.
pub(super) async fn observe(root: &Root, names: &[String]) -> Vec<Package> {
    let seen = async {
        check(names)?;
        query(manager(root)?, names).await
    };
    seen.await.unwrap_or_else(|error| {
        let error = tonic::Status::from(error).message().to_owned();
        let unobserved = |name: &String| Package {
            name: name.clone(),
            error: error.clone(),
            ..Package::default()
        };
        names.iter().map(unobserved).collect()
    })
}

fn check(names: &[String]) -> Result<(), AgentError> {
    if names.len() > MAX_PACKAGES {
        return Err(AgentError::Invalid(format!(
            "the request names more than {MAX_PACKAGES} packages"
        )));
    }
    names.iter().try_for_each(|it| name::package(it))
}

fn manager(root: &Root) -> Result<Manager, AgentError> {
    if root.is_own() {
        return Err(AgentError::Refused(
            "packages cannot be installed on a local host that has a `root` directory".to_owned(),
        ));
    }
    let os = system::release()?;
    Manager::of(&os).ok_or_else(|| {
        AgentError::Refused(format!("no package manager is known for the distribution {:?}", os.id))
    })
}

async fn query(manager: Manager, names: &[String]) -> Result<Vec<Package>, AgentError> {
    if names.is_empty() {
        return Ok(Vec::new());
    }
    let ended = call(&[manager.query(), &words(names)].concat(), OBSERVATION_LIMIT).await?;
    if !manager.is_answer(ended.status.code(), &ended.stderr) {
        ended.success("query the installed packages")?;
        return Err(AgentError::Refused("the package manager's query failed".to_owned()));
    }
    let text = String::from_utf8_lossy(&ended.stdout);
    let package = |name: &String| Package {
        name: name.clone(),
        version: manager.version(&text, name).unwrap_or_default(),
        error: String::new(),
    };
    Ok(names.iter().map(package).collect())
}

fn absent(packages: &[Package]) -> Vec<String> {
    let absent = packages.iter().filter(|it| it.version.is_empty());
    absent.map(|it| it.name.clone()).collect()
}

/// Installs packages using the host's current package lists. If that fails, refreshes the lists and tries once more.
async fn install(manager: Manager, names: &[String]) -> Result<(), AgentError> {
    let command = [manager.install(), &words(names)].concat();
    let first = call_unlocked(&command, LOCK_LIMIT).await?;
    let Some(refresh) = manager.refresh().filter(|_| !first.status.success()) else {
        return success(first, &format!("install {}", names.join(" ")));
    };
    success(call_unlocked(refresh, LOCK_LIMIT).await?, "refresh the package lists")?;
    success(call_unlocked(&command, LOCK_LIMIT).await?, &format!("install {}", names.join(" ")))
}

/// Runs `command`, and retries it for up to `limit` while another process holds a lock that it needs.
async fn call_unlocked(command: &[&str], limit: Duration) -> Result<Ended, AgentError> {
    let began = Instant::now();
    loop {
        let ended = call(command, LIMIT).await?;
        let locked = if ended.status.success() { None } else { Manager::locked(&ended.stderr) };
        let Some(locked) = locked else { return Ok(ended) };
        if limit <= began.elapsed() {
            return Err(AgentError::Refused(format!(
                "another process has held the package manager's lock for {limit:?}. Wait for it to finish, or stop it, and \
                 apply again: {locked}"
            )));
        }
        sleep(LOCK_PAUSE).await;
    }
}

/// Converts a failed run into an error. Quotes the end of the output, where package managers print the cause.
fn success(ended: Ended, doing: &str) -> Result<(), AgentError> {
    let tail = |text: &[u8]| text[text.len().saturating_sub(1500)..].to_vec();
    let (stderr, stdout) = (tail(&ended.stderr), tail(&ended.stdout));
    let text = if stderr.trim_ascii().is_empty() { stdout } else { stderr };
    Ended { stderr: text, ..ended }.success(doing).map(drop)
}

fn words(names: &[String]) -> Vec<&str> {
    names.iter().map(String::as_str).collect()
}

/// Runs `command`, whose first word names the binary.
async fn call(command: &[&str], limit: Duration) -> Result<Ended, AgentError> {
    let [name, arguments @ ..] = command else {
        return Err(AgentError::Invalid("the command is empty".to_owned()));
    };
    let program = executable::find(name).or_else(|error| match manager::other_name(name) {
        Some(other) => executable::find(other).map_err(|_| error),
        None => Err(error),
    })?;
    let arguments = arguments.iter().map(OsString::from).collect();
    // The command is not killed when the agent shuts down, because that would leave packages half installed.
    let (input, until) = (Bytes::new(), Bytes::new());
    program::run(Call { program, arguments, input, limit, until, ending: None }).await
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn waits_for_lists_lock() {
        let dir = tempfile::tempdir().unwrap();
        let free = dir.path().join("free");
        let script = "test -e \"$0\" && exit; touch \"$0\"
            echo 'E: Could not get lock /lists/lock. It is held by process 7 (apt-get)' >&2; exit 100";
        let command = ["sh", "-c", script, free.to_str().unwrap()];
        let error = call_unlocked(&command, Duration::ZERO).await.unwrap_err().to_string();
        assert!(error.ends_with("It is held by process 7 (apt-get)"), "{error}");
        std::fs::remove_file(&free).unwrap();
        assert!(call_unlocked(&command, LOCK_LIMIT).await.unwrap().status.success());
    }

    #[tokio::test]
    async fn reports_failed_query() {
        let dir = tempfile::tempdir().unwrap();
        let root = Root::open(Some(dir.path())).unwrap();
        let seen = observe(&root, &["haproxy".to_owned()]).await;
        let error =
            "packages cannot be installed on a local host that has a `root` directory".to_owned();
        let name = "haproxy".to_owned();
        assert_eq!(seen, [Package { name, version: String::new(), error }]);
        let seen = observe(&Root::open(None).unwrap(), &["--purge".to_owned()]).await;
        assert!(!seen[0].error.is_empty());
        assert_eq!(observe(&root, &[]).await, []);
    }

    #[tokio::test]
    #[cfg_attr(not(feature = "all-tests"), ignore = "needs a package manager")]
    async fn queries_this_machine() {
        let root = Root::open(None).unwrap();
        let Ok(manager) = manager(&root) else {
            return testkit::skipped::record_or_fail_in_ci(
                "the distribution has no known package manager",
            );
        };
        let name = match manager {
            Manager::Apt => "dpkg",
            Manager::Dnf | Manager::Zypper => "rpm",
            Manager::Apk => "apk-tools",
        };
        let seen = observe(&root, &[name.to_owned(), "no-such-package".to_owned()]).await;
        assert!(seen[0].version.starts_with(|it: char| it.is_ascii_digit()), "{seen:?}");
        assert_eq!((seen[1].version.as_str(), seen[1].error.as_str()), ("", ""));
    }
}
