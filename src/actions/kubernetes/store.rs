//! What the etcd cluster is asked for: whether there are objects already, and certificates for API servers.

use std::collections::BTreeSet;
use std::time::Duration;

use clients::etcd::{Api, Credentials};
use host::messages::SignRequest;
use host::{HostError, Locked};
use planner::kubernetes::{Data, EncryptionKey, Keyring};
use planner::name::Name;
use serde_json::Value as Json;

use super::{ControlPlane, RunConfig};
use crate::actions::etcd::{self, Consumer, Consumers, issue};
use crate::actions::host_state::Journal as _;
use crate::actions::{Recorded, record_name, write_record};
use crate::engine::chain;
use crate::engine::record::{Claim, Record};

/// Longer than any observation.
const BRIEF: Duration = Duration::from_mins(10);

impl ControlPlane<'_> {
    /// Matters before the first start alone; what was reported once is asked again right before it.
    pub(super) async fn ask_data(&mut self) {
        let is_begun = || self.observations.values().any(|it| it.is_ours() && it.facts.is_begun);
        if self.data == Data::Unknown && !self.run_config.is_known && !is_begun() {
            self.data = self.find_data().await;
        }
    }

    /// Asks until a member answers.
    pub(super) async fn find_data(&self) -> Data {
        let access = &self.run_config.etcd;
        let issued = match issue(self.etcd, access, "terraform-provider-ha", BRIEF).await {
            Ok(issued) => issued,
            Err(why) => {
                tracing::warn!(?why, "no host of etcd signs a certificate to look for objects");
                return Data::Unknown;
            }
        };
        let credentials = Credentials::new(&access.ca, &issued.certificate, &issued.key);
        let Ok(credentials) = credentials else { return Data::Unknown };
        let (credentials, prefix) = (&credentials, self.run_config.desired.etcd_prefix.as_str());
        let asked = self.etcd.first(async |key, host| {
            let unreachable = |error: clients::etcd::CallError| {
                let (host, source) = (host.name().clone(), Box::new(error));
                HostError::Unreachable { host, source }
            };
            let nowhere = || HostError::Failed {
                host: host.name().clone(),
                call: "look for objects".to_owned(),
                reason: "its member has no address".to_owned(),
            };
            let client = *access.members.get(&key).ok_or_else(nowhere)?;
            let stream = host.forward(&client.to_string()).await?;
            let api = Api::open(stream, client.ip(), credentials).await.map_err(unreachable)?;
            api.has_below(prefix).await.map_err(unreachable)
        });
        match asked.await {
            Ok(true) => Data::Present,
            Ok(false) => Data::Absent,
            Err(why) => {
                for (key, error) in why {
                    tracing::warn!(host = key, error = %chain(&error), "does not list objects");
                }
                Data::Unknown
            }
        }
    }

    /// Has certificates signed by the first host of etcd that can, and notes on all of its hosts who has got them. None of
    /// them stays locked.
    pub(super) async fn sign_for_etcd(
        &mut self,
        requests: &[SignRequest],
    ) -> Result<Vec<String>, HostError> {
        let done = self.sign_there(requests).await;
        self.etcd.release().await;
        done
    }

    async fn sign_there(&mut self, requests: &[SignRequest]) -> Result<Vec<String>, HostError> {
        let keys: Vec<String> = self.etcd.keys().map(str::to_owned).collect();
        let secret = self
            .observations
            .values()
            .filter(|it| it.is_ours())
            .find_map(|it| it.keyring.first.clone());
        self.note_there(secret.as_ref()).await;
        let mut why = None;
        for key in keys {
            let one = BTreeSet::from([key]);
            let signed = self.etcd.some(&one, async |_, host| {
                let mut made = Vec::new();
                for request in requests {
                    made.push(host.sign(request.clone()).await?);
                }
                Ok(made)
            });
            match signed.await.into_values().next() {
                Some(Ok(made)) => return Ok(made),
                Some(Err(error)) => why = Some(error),
                None => {}
            }
        }
        Err(why.unwrap_or_else(|| HostError::Failed {
            host: self.run_config.called.clone(),
            call: "have certificates signed for etcd".to_owned(),
            reason: "no host of the etcd cluster is known".to_owned(),
        }))
    }

    /// Notes on all hosts of etcd with which key Secrets are encrypted. None of them stays locked.
    pub(super) async fn report_to_etcd(&mut self, secret: Option<&EncryptionKey>) {
        self.note_there(secret).await;
        self.etcd.release().await;
    }

    async fn note_there(&mut self, secret: Option<&EncryptionKey>) {
        let (claim, id) = (self.etcd_claim(), self.run_config.own.id.clone());
        let all = self.etcd.keys().map(str::to_owned).collect();
        let own = self.as_consumer(secret);
        let own = Some((&own, &self.run_config.desired.lost_hosts));
        let noted = self.etcd.some(&all, async |_, host| note(&host, &claim, &id, own).await);
        // A host that does not answer now has the note from another.
        for (key, error) in noted.await.into_iter().filter_map(|(key, it)| Some((key, it.err()?))) {
            tracing::warn!(host = key, error = %chain(&error), "does not note who uses etcd");
        }
    }

    /// The objects stay; no client lives off the cluster any more. A host that does not answer keeps its note.
    pub(super) async fn take_leave_of_etcd(&mut self) {
        let (claim, id) = (self.etcd_claim(), self.run_config.own.id.clone());
        let all = self.etcd.keys().map(str::to_owned).collect();
        let noted = self.etcd.some(&all, async |_, host| note(&host, &claim, &id, None).await);
        for (key, error) in noted.await.into_iter().filter_map(|(key, it)| Some((key, it.err()?))) {
            tracing::warn!(host = key, error = %chain(&error), "keeps the note of who used etcd");
        }
        self.etcd.release().await;
    }

    /// What it takes to stop the API servers, should the data be restored, and to determine who can read it.
    fn as_consumer(&self, secret: Option<&EncryptionKey>) -> Consumer {
        let own = &self.run_config.own;
        let nodes = own.applied.get("nodes").and_then(|it| it.as_object());
        let transport = |(key, node): (&String, &Json)| (key.clone(), node["host"].clone());
        let hosts = nodes.into_iter().flatten().map(transport).collect();
        let encryption_key = secret.map(|first| {
            let rotated = self.latest_keyring().unwrap_or_default();
            Keyring { first: Some(first.clone()), ..rotated }.fingerprints().join(",")
        });
        Consumer { name: own.claim.name.clone(), hosts, encryption_key }
    }

    fn etcd_claim(&self) -> Claim {
        let name = self.run_config.etcd.name.to_string();
        Claim { kind: etcd::KIND.to_owned(), name, id: None, given: None }
    }
}

/// Returns true if the record of a node names another etcd cluster than the configuration does.
pub(super) fn had_other_etcd(recorded: &Recorded, run_config: &RunConfig) -> bool {
    let Recorded::Ours(record) = recorded else { return false };
    let ids = [&record.applied, &run_config.own.applied].map(|it| it.get("etcd")?["id"].as_str());
    matches!(ids, [Some(before), Some(now)] if before != now)
}

/// Returns true if `other` is the record of a control plane that `own` has replaced. A recovery without the state gives a new id.
fn is_replaced(other: &Consumer, own: &Consumer, lost_hosts: &BTreeSet<Name>) -> bool {
    let is_gone = |(key, host): (&String, &Json)| {
        lost_hosts.iter().any(|it| it.as_str() == key)
            || own.hosts.values().any(|it| it["address"] == host["address"])
    };
    other.name == own.name && other.hosts.iter().all(is_gone)
}

/// Records on a host of etcd that the control plane `id` uses the cluster, or with `None` that it no longer does. `own` also has its
/// `lost_hosts`. Does nothing on a host that has no record of the cluster.
async fn note(
    host: &Locked,
    claim: &Claim,
    id: &str,
    own: Option<(&Consumer, &BTreeSet<Name>)>,
) -> Result<(), HostError> {
    let records = host.records(&[&record_name(claim), &Consumers::name(claim)]).await?;
    let stored = records.iter().find(|it| it.name == record_name(claim));
    let Some(stored) = stored else { return Ok(()) };
    let Ok(mut record) = Record::parse(stored.format, &stored.content) else { return Ok(()) };
    let before = record.consumers.clone();
    let known = Consumers::of(&records, claim);
    let mut now = known.clone().unwrap_or_default();
    if let Some((own, lost_hosts)) = own {
        for (other, _) in now.0.extract_if(.., |_, it| is_replaced(it, own, lost_hosts)) {
            record.consumers.remove(&other);
        }
        now.0.insert(id.to_owned(), own.clone());
        record.consumers.insert(id.to_owned());
    } else {
        now.0.remove(id);
        record.consumers.remove(id);
    }
    // The ids go first: if this is interrupted, the next call still finds a replaced control plane among the details.
    if record.consumers != before {
        write_record(host, claim, &record).await?;
    }
    if known.is_some_and(|it| it != now) {
        now.put(host, claim).await?;
    }
    Ok(())
}
