//! The records that one discovery has read from the hosts. Each host is asked once, with the local login settings.

use std::collections::BTreeMap;
use std::time::Duration;

use formats::consumers::Consumers;
use futures_util::future::join_all;
use host::ssh::UnknownKey;
use host::{Host, HostError, HostName, Target};
use planner::health::Unusable;
use tfplugin::path::Path;
use tokio::time::timeout;

use super::Knowledge;
use super::login::{Destination, Login, NamedHost};
use crate::commands::terminal;
use crate::drivers::records::{HostEntries, HostObject, resource_records};
use crate::engine::record::Record;
use crate::engine::unusable;
use crate::provider::host_model::{HostModel, target};
use crate::provider::inventory::explained;

/// The time that a host has to accept the connection and return its records.
const TIMEOUT: Duration = Duration::from_secs(20);

/// The answers of all hosts that were asked so far.
pub(super) struct Answers<'a> {
    pub(super) knowledge: &'a Knowledge,
    /// The logins from the inventory or the command line, and the host keys that were accepted since. The logins for the hosts in a
    /// record are derived from them.
    trusted_logins: Vec<Login>,
    by_destination: BTreeMap<Destination, Result<Answer, Unusable>>,
}

/// The records that were read from one host.
pub(super) struct Answer {
    pub(super) host: Host,
    pub(super) target: Target,
    pub(super) records: Vec<Record>,
    /// The names of all records, including those that cannot be parsed.
    pub(super) record_names: Vec<String>,
    /// The control planes that use the etcd clusters on this host, by the names of those clusters.
    pub(super) consumers: BTreeMap<String, Consumers>,
}

impl<'a> Answers<'a> {
    pub(super) fn new(knowledge: &'a Knowledge, trusted_logins: Vec<Login>) -> Self {
        Self { knowledge, trusted_logins, by_destination: BTreeMap::new() }
    }

    pub(super) fn was_asked(&self, host: &NamedHost) -> bool {
        self.by_destination.contains_key(&host.destination())
    }

    /// Returns the answer of a host. Returns `None` if the host is unreachable or was not asked.
    pub(super) fn get(&self, host: &NamedHost) -> Option<&Answer> {
        self.by_destination.get(&host.destination())?.as_ref().ok()
    }

    /// Returns the reason why a host that was asked has not answered.
    pub(super) fn failure(&self, host: &NamedHost) -> Option<&Unusable> {
        self.by_destination.get(&host.destination())?.as_ref().err()
    }

    /// Derives the login for the host `name`, which a record on the host `source` lists. Returns `None` if the recorded host is invalid.
    pub(super) fn derive_login(
        &self,
        source: &NamedHost,
        name: &str,
        recorded: &HostObject,
    ) -> Option<NamedHost> {
        let login = source.login.derive(recorded, &self.trusted_logins)?;
        Some(NamedHost { name: name.to_owned(), login })
    }

    /// Calls [`Self::derive_login`] for each entry, and leaves out the invalid hosts.
    pub(super) fn derive_logins(
        &self,
        source: &NamedHost,
        entries: &HostEntries,
    ) -> Vec<NamedHost> {
        entries.iter().filter_map(|(name, it)| self.derive_login(source, name, &it.host)).collect()
    }

    /// Reads the records of these hosts concurrently. Failures are handled one by one, because they may need a question to the user.
    pub(super) async fn ask(&mut self, hosts: &[NamedHost]) {
        let results = join_all(hosts.iter().map(|host| read(self.knowledge, host, None))).await;
        for (host, result) in hosts.iter().zip(results) {
            let result = match result {
                Ok(answer) => Ok(answer),
                Err(failure) => self.retry(host, failure).await,
            };
            if let Ok(answer) = &result {
                self.pin_host_key(host, answer);
            }
            self.by_destination.insert(host.destination(), result);
        }
    }

    /// Asks a host again: with its unknown key if the user accepts that, and then with another key from the inventory.
    async fn retry(&mut self, host: &NamedHost, mut failure: Failure) -> Result<Answer, Unusable> {
        if let Some(key) = failure.unknown_key.take()
            && self.knowledge.may_ask
            && user_accepts_key(host, &key).await
        {
            match read(self.knowledge, host, Some(&key.text)).await {
                Ok(answer) => return Ok(answer),
                Err(second_failure) => failure = second_failure,
            }
        }
        self.retry_with_other_key(host).await.ok_or(failure.reason)
    }

    /// Tries another key that the inventory has for a host, as it does after a plan of a cluster that was created again. Only the key
    /// that works stays trusted.
    async fn retry_with_other_key(&mut self, host: &NamedHost) -> Option<Answer> {
        let mut pinned = self.trusted_logins.iter().filter(|it| it.host.host_key.is_some());
        let login = pinned.rfind(|it| differs_in_key(it, &host.login))?.clone();
        let with_other_key = NamedHost { name: host.name.clone(), login };
        let answer = read(self.knowledge, &with_other_key, None).await.ok()?;
        self.trusted_logins.retain(|it| !differs_in_key(it, &with_other_key.login));
        Some(answer)
    }

    /// Trusts the key that a host without a pinned key has presented. The records list the host again, and the user should not have to
    /// accept its key twice.
    fn pin_host_key(&mut self, host: &NamedHost, answer: &Answer) {
        if host.login.host.host_key.is_some() {
            return;
        }
        if let Some(key) = answer.host.key() {
            let mut pinned = host.login.clone();
            pinned.host.host_key = Some(key.to_owned());
            self.trusted_logins.push(pinned);
        }
    }
}

/// Returns true if two logins lead to the same machine, but expect different host keys.
fn differs_in_key(one: &Login, other: &Login) -> bool {
    one.destination() == other.destination() && one.host.host_key != other.host.host_key
}

/// Asks the user about an unknown host key. Without a terminal the answer is no.
async fn user_accepts_key(host: &NamedHost, key: &UnknownKey) -> bool {
    let (address, key) = (host.login.address(), &key.fingerprint);
    let question = format!("The host at {address} has the unknown key {key}. Trust it?");
    terminal::ask(question).await == Some(true)
}

/// Reads the records of a host. `accepted_key` is a host key that the user has just accepted.
async fn read(
    knowledge: &Knowledge,
    host: &NamedHost,
    accepted_key: Option<&str>,
) -> Result<Answer, Failure> {
    let invalid = |errors| Failure::from(Unusable::from(explained(&errors).trim_end()));
    let client = knowledge.client(&host.login.provider).map_err(invalid)?;
    let model = HostModel::from_stored(&host.login.host).map_err(invalid)?;
    // A host from the command line is named by its address or directory, which may be no valid name.
    let name = if host.name.parse::<HostName>().is_ok() { &host.name } else { "host" };
    let target = target(&model, name, &Path::root("host"), &client, accepted_key)
        .map_err(|unresolved| invalid(unresolved.into_error().into()))?;

    let request = async {
        let connection = client.hosts.connect_to_read(&target).await?;
        let stored = connection.records(&[]).await?;
        Ok::<_, HostError>((connection, stored))
    };
    let Ok(response) = timeout(TIMEOUT, request).await else {
        return Err(Unusable::from(format!("the host has not answered within {TIMEOUT:?}")).into());
    };
    let (connection, stored) = response?;

    let records = resource_records(&stored);
    let mut consumers = BTreeMap::new();
    for record in &records {
        let list_name = Consumers::record(&record.name);
        if let Some(list) = stored.iter().find(|it| it.name == list_name)
            && let Ok(list) = serde_json::from_slice(&list.content)
        {
            consumers.insert(record.name.clone(), list);
        }
    }
    let record_names = stored.into_iter().map(|it| it.name).collect();
    Ok(Answer { host: connection, target, records, record_names, consumers })
}

/// The reason why a host has not answered.
struct Failure {
    reason: Unusable,
    unknown_key: Option<UnknownKey>,
}

impl From<Unusable> for Failure {
    fn from(reason: Unusable) -> Self {
        Self { reason, unknown_key: None }
    }
}

impl From<HostError> for Failure {
    fn from(error: HostError) -> Self {
        Self { reason: unusable(&error), unknown_key: error.unknown_key() }
    }
}
