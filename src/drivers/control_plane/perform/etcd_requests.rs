//! Requests to the etcd cluster: checking for existing objects, signing client certificates, and registering as a consumer.

use std::collections::BTreeSet;
use std::time::Duration;

use clients::etcd::{Api, CallError, Credentials};
use formats::consumers::{Consumer, Consumers};
use host::messages::SignRequest;
use host::{HostError, Locked};
use planner::control_plane::{Data, EncryptionKey, Keyring};
use planner::health::CommonCause;
use planner::name::Name;
use serde_json::{Value as Json, json};

use super::adoption::take_offer;
use crate::drivers::control_plane::keys::certificates::sign_all;
use crate::drivers::control_plane::{ControlPlane, RunConfig};
use crate::drivers::etcd_client::{self, issue};
use crate::drivers::journal::Journal as _;
use crate::drivers::records::{ControlPlaneRecord, HostObject, RecordType as _};
use crate::drivers::{Recorded, record_name, write_record};
use crate::engine::record::{Claim, Record};
use crate::engine::{Fleet, FleetKey, causes, chain};

/// The lifetime of the provider's etcd client certificate. Longer than any observation.
const CERTIFICATE_LIFETIME: Duration = Duration::from_mins(10);

impl ControlPlane<'_> {
    /// Checks once whether etcd already has objects, if no API server has been started yet. The check is repeated right before the first
    /// start.
    pub(crate) async fn check_etcd_data(&mut self) {
        let is_begun = || self.observations.values().any(|it| it.is_ours() && it.facts.is_begun);
        if self.data == Data::Unknown && !self.run_config.is_known && !is_begun() {
            self.data = self.find_data().await;
        }
    }

    /// Checks whether etcd has keys below `etcd_prefix`. Returns `Data::Unknown` if no member answers.
    pub(crate) async fn find_data(&self) -> Data {
        let prefix = self.run_config.desired.etcd_prefix.as_str();
        match self.ask_etcd(|api| async move { api.has_below(prefix).await }).await {
            Ok(true) if self.may_adopt().await => Data::Adoptable,
            Ok(true) => Data::Present,
            Ok(false) => Data::Absent,
            Err(error) => {
                tracing::warn!(error, "cannot check etcd for existing objects");
                Data::Unknown
            }
        }
    }

    /// Calls [`ask_etcd`] for the etcd cluster of this run.
    pub(crate) async fn ask_etcd<T: Send, A>(
        &self,
        ask: impl Fn(Api) -> A + Sync,
    ) -> Result<T, String>
    where
        A: Future<Output = Result<T, CallError>> + Send,
    {
        ask_etcd(self.etcd, &self.run_config.etcd, ask).await
    }

    /// Registers the control plane on all etcd hosts, and signs the requests on the first one that can. Releases the locks on the etcd
    /// hosts afterwards.
    pub(crate) async fn sign_for_etcd(
        &mut self,
        requests: &[SignRequest],
    ) -> Result<Vec<String>, HostError> {
        let done = self.sign_on_etcd_hosts(requests).await;
        self.etcd.release().await;
        done
    }

    async fn sign_on_etcd_hosts(
        &mut self,
        requests: &[SignRequest],
    ) -> Result<Vec<String>, HostError> {
        let keys: Vec<FleetKey> = self.etcd.keys().cloned().collect();
        let secret = self.first_secret();
        self.register_with_etcd(secret.as_ref()).await;
        let mut why = None;
        for key in keys {
            let one = BTreeSet::from([key]);
            let signed = self.etcd.some(&one, async |_, host| sign_all(&host, requests).await);
            match signed.await.into_values().next() {
                Some(Ok(made)) => return Ok(made),
                Some(Err(error)) => why = Some(error),
                None => {}
            }
        }
        Err(why.unwrap_or_else(|| HostError::Failed {
            host: self.run_config.called.clone(),
            call: "sign the etcd client certificates".to_owned(),
            reason: "`etcd.hosts` is empty".to_owned(),
        }))
    }

    /// Records the fingerprints of the keys that encrypt Secrets on all etcd hosts, and releases the locks on them.
    pub(crate) async fn report_to_etcd(&mut self, secret: Option<&EncryptionKey>) {
        self.register_with_etcd(secret).await;
        self.etcd.release().await;
    }

    /// Repeats the registration after an update, for the etcd hosts that have missed it. A creation has just registered.
    pub(crate) async fn register_again(&mut self) {
        if self.run_config.is_known {
            let secret = self.first_secret();
            self.report_to_etcd(secret.as_ref()).await;
        }
    }

    fn first_secret(&self) -> Option<EncryptionKey> {
        self.observations.values().filter(|it| it.is_ours()).find_map(|it| it.keyring.first.clone())
    }

    async fn register_with_etcd(&mut self, secret: Option<&EncryptionKey>) {
        let (claim, id) = (self.etcd_claim(), self.run_config.own.id.clone());
        let all = self.etcd.keys().cloned().collect();
        let own = self.as_consumer(secret);
        let own = Some((&own, &self.run_config.desired.lost_hosts));
        let cluster = &self.run_config.etcd.name;
        let noted = self.etcd.some(&all, async |_, host| {
            take_offer(&host, cluster, &id).await?;
            update_consumers(&host, &claim, &id, own).await
        });
        // An unreachable host is tolerated, because the other hosts have the same record.
        for (key, error) in noted.await.into_iter().filter_map(|(key, it)| Some((key, it.err()?))) {
            tracing::warn!(host = %key, error = %chain(&error), "cannot register the control plane on this etcd host");
        }
    }

    /// Removes the control plane from the consumers of the etcd cluster. Its objects stay in etcd. An unreachable host keeps its record.
    pub async fn unregister_from_etcd(&mut self) {
        let (claim, id) = (self.etcd_claim(), self.run_config.own.id.clone());
        let all = self.etcd.keys().cloned().collect();
        let noted =
            self.etcd.some(&all, async |_, host| update_consumers(&host, &claim, &id, None).await);
        for (key, error) in noted.await.into_iter().filter_map(|(key, it)| Some((key, it.err()?))) {
            tracing::warn!(host = %key, error = %chain(&error), "cannot unregister the control plane from this etcd host");
        }
        self.etcd.release().await;
    }

    /// Returns the consumer record. A restore of etcd uses it to stop the API servers and to tell which keys can decrypt the data.
    fn as_consumer(&self, secret: Option<&EncryptionKey>) -> Consumer {
        let own = &self.run_config.own;
        let nodes = desired_record(&self.run_config).nodes;
        let hosts = nodes.into_iter().map(|(key, node)| (key, json!(node.host))).collect();
        let encryption_key = secret.map(|first| {
            let rotated = self.latest_keyring().unwrap_or_default();
            Keyring { first: Some(first.clone()), ..rotated }.fingerprints().join(",")
        });
        Consumer { name: own.claim.name.clone(), hosts, encryption_key }
    }

    fn etcd_claim(&self) -> Claim {
        let name = self.run_config.etcd.name.to_string();
        Claim { kind: etcd_client::KIND.to_owned(), name, id: None, given: None }
    }
}

/// Asks all members through their hosts, and returns the first answer, or else the errors of all members.
pub(crate) async fn ask_etcd<T: Send, A>(
    etcd: &Fleet,
    access: &etcd_client::Access,
    ask: impl Fn(Api) -> A + Sync,
) -> Result<T, String>
where
    A: Future<Output = Result<T, CallError>> + Send,
{
    let issued = issue(etcd, access, "terraform-provider-ha", CERTIFICATE_LIFETIME).await;
    let issued = issued.map_err(|why| CommonCause::clauses(&why))?;
    let credentials = Credentials::new(&access.ca, &issued.certificate, &issued.key);
    let (credentials, ask) = (&credentials.map_err(|it| chain(&it))?, &ask);
    let asked = etcd.first(async |key, host| {
        let unreachable = |error: CallError| {
            let (host, source) = (host.name().clone(), Box::new(error));
            HostError::Unreachable { host, source }
        };
        let nowhere = || HostError::Failed {
            host: host.name().clone(),
            call: "check etcd for existing objects".to_owned(),
            reason: "the etcd member on this host has no client address".to_owned(),
        };
        let client = *access.members.get(&key).ok_or_else(nowhere)?;
        let stream = host.forward(&client.to_string()).await?;
        let api = Api::open(stream, client.ip(), credentials).await.map_err(unreachable)?;
        ask(api).await.map_err(unreachable)
    });
    asked.await.map_err(|why| causes(&why))
}

/// Returns the configuration that this run writes to the records.
fn desired_record(run_config: &RunConfig) -> ControlPlaneRecord {
    ControlPlaneRecord::of(&run_config.own.record(true)).unwrap_or_default()
}

/// Returns true if the record of a node names another etcd cluster than the configuration does.
pub(crate) fn had_other_etcd(recorded: &Recorded, run_config: &RunConfig) -> bool {
    let Recorded::Ours(record) = recorded else { return false };
    let recorded_id = ControlPlaneRecord::of(record).and_then(|it| it.etcd.id);
    let desired_id = desired_record(run_config).etcd.id;
    matches!((recorded_id, desired_id), (Some(recorded), Some(desired)) if recorded != desired)
}

/// Returns true if `other` is the record of a control plane that `own` has replaced. A recovery without the state gives a new id.
fn is_replaced(other: &Consumer, own: &Consumer, lost_hosts: &BTreeSet<Name>) -> bool {
    let address = |host: &Json| HostObject::of(host)?.address;
    let is_gone = |(key, host): (&String, &Json)| {
        lost_hosts.iter().any(|it| it.as_str() == key)
            || own.hosts.values().any(|it| address(it) == address(host))
    };
    other.name == own.name && other.hosts.iter().all(is_gone)
}

/// Records on an etcd host that the control plane `id` uses the cluster. `own` is its consumer record and its `lost_hosts`; `None`
/// removes the entry. Does nothing on a host that has no record of the cluster.
async fn update_consumers(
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
