//! Calls that move much data, and whose progress appears in the log.

use std::convert::Infallible;
use std::time::Duration;

use agent_api::agent_client::AgentClient;
use formats::size::Size;
use tokio::time::sleep;
use tonic::{Response, Status};
use tracing::info;

use super::channel::Channel;
use super::messages::{Transfer, TransfersRequest};
use super::{Host, HostError};

/// The interval between two log lines about a transfer.
const INTERVAL: Duration = Duration::from_secs(5);
/// A transfer that has lasted fewer milliseconds has no meaningful rate yet.
const MIN_MILLISECONDS: u64 = 1000;

impl Host {
    /// Like [`Self::call`], but logs the agent's transfers while the call lasts.
    pub(super) async fn long_call<T>(
        &self,
        what: impl Into<String>,
        call: impl AsyncFnOnce(AgentClient<Channel>) -> Result<Response<T>, Status>,
    ) -> Result<T, HostError> {
        tokio::select! {
            biased;
            answer = self.call(what, call) => answer,
            never = Box::pin(self.log_transfers()) => match never {},
        }
    }

    async fn log_transfers(&self) -> Infallible {
        let _turn = self.turn_to_log().await;
        loop {
            sleep(INTERVAL).await;
            // If the connection is lost, the call itself reports that.
            let Ok(reply) = self.client().transfers(TransfersRequest {}).await else { continue };
            for Transfer { what, done, total, milliseconds } in reply.into_inner().transfers {
                if milliseconds < MIN_MILLISECONDS {
                    continue;
                }
                let rate = Size(done).rate(Duration::from_millis(milliseconds));
                let total =
                    if total < done { String::new() } else { format!(" of {}", Size(total)) };
                info!(host = %self.name(), "{what}: {}{total}, {rate}", Size(done));
            }
        }
    }
}
