//! The member list, and the read that shows whether a member is part of a quorum.

use std::net::SocketAddr;

use async_recursion::async_recursion as boxed;
use etcd_client::proto::PbMemberListResponse;
use etcd_client::{GetOptions, ResponseHeader};
use tonic::Code;

use super::{Api, CallError, NO_KEY, ask};

/// Membership of a cluster, from a linearizable member list.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Members {
    /// ID of the cluster.
    pub cluster: u64,
    /// Voters and learners.
    pub members: Vec<Member>,
}

/// A member of a cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Member {
    /// ID that was assigned when the member was added.
    pub id: u64,
    /// Name of the member. Empty until it has started.
    pub name: String,
    /// URLs at which the other members reach it.
    pub peer_urls: Vec<String>,
    /// True if the member is a learner, which has no vote.
    pub is_learner: bool,
}

impl Api {
    /// Performs a linearizable read, which also succeeds during a NOSPACE alarm. Returns the Raft term, unless etcd's own
    /// authentication hides it from this client.
    ///
    /// # Errors
    /// The call fails or times out, the cluster has no quorum, or this member is a learner.
    #[boxed]
    pub async fn read_with_quorum(&self) -> Result<Option<u64>, CallError> {
        let header = ask("read with a quorum", self.read_nothing()).await?;
        Ok(header.map(|it| it.raft_term()))
    }

    /// Returns the member's revision after it has applied every write that the cluster had committed when the call began.
    ///
    /// # Errors
    /// The call fails or times out, the cluster has no quorum, or this member is a learner.
    #[boxed]
    pub async fn revision_with_quorum(&self) -> Result<u64, CallError> {
        let revision = match ask("read with a quorum", self.read_nothing()).await? {
            Some(header) => header.revision(),
            None => self.status().await?.header.unwrap_or_default().revision,
        };
        Ok(revision.unsigned_abs())
    }

    /// Returns the member list as a quorum knows it. Success therefore also shows that this member serves requests.
    ///
    /// # Errors
    /// The call fails or times out, the cluster has no quorum, or this member is a learner.
    #[boxed]
    pub async fn members(&self) -> Result<Members, CallError> {
        let PbMemberListResponse { header, members } = self.list().await?;
        let members = members.into_iter().map(|it| Member {
            id: it.id,
            name: it.name,
            peer_urls: it.peer_ur_ls,
            is_learner: it.is_learner,
        });
        let cluster = header.map(|it| it.cluster_id).unwrap_or_default();
        Ok(Members { cluster, members: members.collect() })
    }

    /// Returns the client addresses of the voters that have started, as this member knows them. [`Self::read_with_quorum`] brings the
    /// member up to date.
    ///
    /// # Errors
    /// The call fails or times out, or this member is a learner.
    #[boxed]
    pub async fn voter_addresses(&self) -> Result<Vec<SocketAddr>, CallError> {
        let listed = ask("list the members", self.0.cluster_client().member_list()).await?.0;
        let voters = listed.members.into_iter().filter(|it| !it.is_learner);
        let urls = voters.flat_map(|it| it.client_ur_ls);
        Ok(urls.filter_map(|it| formats::urls::https_socket(&it)).collect())
    }

    async fn list(&self) -> Result<PbMemberListResponse, CallError> {
        let listed = async {
            // etcd-client requests the member's local list, which may be stale. A preceding linearizable read brings the member up to
            // date, as etcd itself does for a linearizable list.
            self.read_nothing().await?;
            self.0.cluster_client().member_list().await
        };
        Ok(ask("list the members", listed).await?.0)
    }

    async fn read_nothing(&self) -> Result<Option<ResponseHeader>, etcd_client::Error> {
        match self.0.kv_client().get(NO_KEY, Some(GetOptions::new().with_count_only())).await {
            Ok(mut read) => Ok(read.take_header()),
            // With authentication enabled, etcd checks permissions only after the member is up to date (`Range` in
            // server/etcdserver/v3_server.go). A denied read is therefore enough, and listing members needs no permission.
            Err(etcd_client::Error::GRpcStatus(it)) if it.code() == Code::PermissionDenied => {
                Ok(None)
            }
            Err(error) => Err(error),
        }
    }
}
