//! The answers of a simulated member to the provider's requests.

use clients::etcd::fake::{Answer, DowngradeInfo, Question, ResponseHeader};
use clients::etcd::{AlarmMember, Member, Members, StatusResponse};
use tokio::time::Instant;
use tonic::{Code, Status};

use super::cluster::SimulatedMember;
use super::programs::{Process, Programs};
use crate::drivers::fake::machines::Hosts;

/// The ways in which a member fails a request.
pub(super) enum Declined {
    Answered(Status),
    /// The member has no quorum, so the request times out.
    Late,
}

impl Programs {
    /// Handles a request to the member on this host.
    pub(super) fn answer(
        &mut self,
        hosts: &Hosts,
        at: &str,
        question: Question,
        now: Instant,
    ) -> Result<Answer, Declined> {
        let gone = || Declined::Answered(Status::unavailable("the connection is closed"));
        let process = self.running.get(at).ok_or_else(gone)?.clone();
        let (id, own) = (process.cluster, process.member);
        let mut cluster = self.clusters.get(&id).ok_or_else(gone)?.clone();
        let present = self.present(hosts, &cluster);
        if question == Question::Status {
            let header = ResponseHeader {
                cluster_id: id,
                member_id: own,
                revision: Self::revision(&hosts[at]),
                raft_term: 2,
            };
            return Ok(Answer::Status(StatusResponse {
                header: Some(header),
                version: process.flags.version.to_string(),
                db_size: i64::try_from(cluster.size(own)).unwrap_or(i64::MAX),
                db_size_in_use: i64::try_from(cluster.in_use(own)).unwrap_or(i64::MAX),
                leader: cluster.leader.unwrap_or_default(),
                raft_index: 9,
                storage_version: format!("3.{}.0", cluster.minor),
                downgrade_info: cluster
                    .downgrade
                    .map(|it| DowngradeInfo { enabled: true, target_version: format!("3.{it}.0") }),
                is_learner: !cluster.is_voter(own),
                ..StatusResponse::default()
            }));
        }
        if !cluster.is_voter(own) {
            let text = "etcdserver: rpc not supported for learner";
            return Err(Declined::Answered(Status::new(Code::Unavailable, text)));
        }
        if question == Question::Hash {
            return Ok(Answer::Hash(self.has_wrong_data(hosts, at).into()));
        }
        if !present.contains_key(&own) || !cluster.has_majority(&present) {
            return Err(Declined::Late);
        }
        let done = match question {
            Question::TryWrite if process.flags.limits_requests => {
                Err(Status::invalid_argument("etcdserver: request is too large"))
            }
            Question::Status | Question::Hash | Question::TryWrite => Ok(()),
            Question::Members => {
                let member = |(id, it): (&u64, &SimulatedMember)| Member {
                    id: *id,
                    name: it.name.clone(),
                    peer_urls: vec![it.peer_url.clone()],
                    is_learner: it.is_learner,
                };
                let members = cluster.members.iter().map(member).collect();
                return Ok(Answer::Members(Members { cluster: id, members }));
            }
            Question::Alarms => {
                let alarm = |(member, alarm): &(u64, i32)| AlarmMember {
                    member_id: *member,
                    alarm: *alarm,
                };
                return Ok(Answer::Alarms(cluster.alarms.iter().map(alarm).collect()));
            }
            Question::AddLearner(url) => cluster.add(url, own, &present, now),
            Question::Promote(id) => cluster.promote(id, &present),
            Question::Remove(id) => cluster.remove(id, own, &present, now).map(drop),
            Question::Update(id, url) => cluster.update(id, url),
            Question::MoveLeader(target) => cluster.move_leader(own, target, &present),
            Question::Compact(_) => {
                cluster.is_compacted = true;
                Ok(())
            }
            Question::Downgrade(version) => cluster.set_downgrade(&version),
            Question::Defragment => cluster.defragment(own),
            Question::Disarm(id, alarm) => {
                self.disarm(&mut cluster, id, alarm);
                Ok(())
            }
            Question::Count => return Ok(Answer::Count(self.has_objects.into())),
            Question::Bundle(key) => return Ok(Answer::Bundle(self.bundles.get(&key).cloned())),
            Question::SetBundle(key, text) => self.set_bundle(key, text),
            Question::Pass => {
                self.pass(id, &mut cluster, &present);
                Ok(())
            }
        };
        done.map_err(Declined::Answered)?;
        self.clusters.insert(id, cluster);
        self.evict(hosts, id);
        self.keep_up(hosts);
        Ok(Answer::Done)
    }

    fn set_bundle(&mut self, key: String, text: Option<String>) -> Result<(), Status> {
        match text {
            Some(_) if self.has_alarm() => {
                return Err(Status::resource_exhausted(
                    "etcdserver: mvcc: database space exceeded",
                ));
            }
            Some(text) => self.bundles.insert(key, text),
            None => self.bundles.remove(&key),
        };
        Ok(())
    }

    /// Ends the processes of members that were removed from the cluster.
    fn evict(&mut self, hosts: &Hosts, id: u64) {
        let Some(cluster) = self.clusters.get(&id) else { return };
        let is_out = |it: &Process| it.cluster == id && !cluster.members.contains_key(&it.member);
        let out: Vec<_> = self
            .running
            .iter()
            .filter(|(_, it)| is_out(it))
            .map(|(at, it)| (at.clone(), it.unit.clone()))
            .collect();
        for (at, unit) in out {
            self.running.remove(&at);
            self.end(&hosts[&at], &at, &unit, "it was removed from its cluster");
        }
    }
}
