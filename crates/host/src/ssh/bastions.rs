//! The sessions with bastions. Each host gets its own until a route has [`MAX_SESSIONS`], and further hosts share those.
//!
//! sshd drops some logins at random while ten are in progress (`MaxStartups`), so a large node pool cannot log in once for each host.
//! A [`Lane`] holds one of these sessions for all hosts that share it.
#![expect(clippy::disallowed_methods, reason = "tells an old failure from a recent one")]

use std::collections::HashMap;
use std::sync::{Arc, PoisonError, Weak};

use russh::client::Msg;
use russh::{ChannelOpenFailure, ChannelStream};
use tokio::sync::{Mutex, watch};
use tokio::time::Instant;

use super::error::{At, SshError};
use super::session::Session;

/// The maximum number of sessions for one route.
const MAX_SESSIONS: usize = 8;

/// The lanes that are in use, by the description of their route.
#[derive(Debug, Default)]
pub(crate) struct Bastions(std::sync::Mutex<HashMap<String, Vec<Weak<Lane>>>>);

/// The place for one session with the last bastion of a route. The session ends when no host uses the lane.
#[derive(Default)]
pub(super) struct Lane {
    /// The result of the last login, and the time at which it ended.
    last: Mutex<Option<(Instant, Result<Entered, At>)>>,
    /// Closed when the lane is dropped.
    used: watch::Sender<()>,
}

/// A session with the last bastion of a route, and the verified host keys of all its bastions.
pub(super) type Entered = (Arc<Session>, Vec<String>);

impl Bastions {
    /// Returns a new lane for the route, or the one with the fewest hosts.
    pub(super) fn lane(&self, route: String) -> Arc<Lane> {
        let mut all = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let lanes = all.entry(route).or_default();
        lanes.retain(|it| 0 < it.strong_count());
        let least_used = lanes.iter().min_by_key(|it| it.strong_count());
        let shared = least_used.filter(|_| MAX_SESSIONS <= lanes.len()).and_then(Weak::upgrade);
        shared.unwrap_or_else(|| {
            let lane = Arc::default();
            lanes.push(Arc::downgrade(&lane));
            lane
        })
    }
}

impl Lane {
    /// Returns the open session with the bastion, or else logs in by awaiting `login`. If that fails, the callers that were waiting get
    /// the same error instead of trying in turn, so an unreachable bastion costs one timeout.
    pub(super) async fn enter(
        &self,
        login: impl Future<Output = Result<Entered, At>>,
    ) -> Result<Entered, At> {
        let asked = Instant::now();
        let mut last = self.last.lock().await;
        match &*last {
            Some((_, Ok(entered))) if !entered.0.handle.is_closed() => Ok(entered.clone()),
            Some((ended, Err(error))) if asked < *ended => Err(error.clone()),
            _ => {
                let result = login.await;
                last.insert((Instant::now(), result)).1.clone()
            }
        }
    }

    /// Returns a future that completes when no host uses this lane.
    fn unused(&self) -> impl Future<Output = ()> + use<> {
        let mut used = self.used.subscribe();
        async move { while used.changed().await.is_ok() {} }
    }
}

/// The session with the hop before another.
pub(super) struct Before {
    pub(super) session: Arc<Session>,
    /// The lane of the session, if other hosts may share it.
    pub(super) lane: Option<Arc<Lane>>,
}

impl Before {
    pub(super) async fn channel_to(
        &self,
        host: &str,
        port: u16,
    ) -> Result<ChannelStream<Msg>, SshError> {
        let (session, host) = (Arc::clone(&self.session), host.to_owned());
        let opening = async move { session.channel_to(host, port.into()).await };
        let Some(unused) = self.lane.as_deref().map(Lane::unused) else { return opening.await };
        // The bastion may reach the host after the caller has given up. The task then closes the channel, which would otherwise stay open
        // in a shared session, and count against the host's `MaxStartups`.
        let task = tokio::spawn(async move {
            tokio::select! {
                opened = opening => Some(opened),
                () = unused => None,
            }
        });
        task.await.ok().flatten().unwrap_or_else(|| Err(russh::Error::SendError.into()))
    }
}

impl Session {
    async fn channel_to(&self, host: String, port: u32) -> Result<ChannelStream<Msg>, SshError> {
        match self.handle.channel_open_direct_tcpip(host, port, "127.0.0.1", 0).await {
            Ok(channel) => Ok(channel.into_stream()),
            Err(russh::Error::ChannelOpenFailure(
                ChannelOpenFailure::AdministrativelyProhibited,
            )) => Err(SshError::NoForwarding),
            Err(russh::Error::ChannelOpenFailure(failure)) => Err(SshError::Behind(failure)),
            Err(error) => Err(error.into()),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use tokio::time::sleep;

    use super::*;

    #[test]
    fn spreads_hosts_over_few_lanes() {
        let bastions = Bastions::default();
        let lanes: Vec<_> = (0..3 * MAX_SESSIONS).map(|_| bastions.lane("a".to_owned())).collect();
        assert!(lanes.iter().all(|it| Arc::strong_count(it) == 3));
        assert_eq!(Arc::strong_count(&bastions.lane("b".to_owned())), 1);
        drop(lanes);
        assert_eq!(Arc::strong_count(&bastions.lane("a".to_owned())), 1);
    }

    #[tokio::test(start_paused = true)]
    async fn waits_once_for_dead_bastion() {
        let (lane, limit, began) = (Lane::default(), Duration::from_secs(10), Instant::now());
        let login = async || {
            sleep(limit).await;
            Err(At { hop: "bastion".to_owned(), error: SshError::TimedOut { limit }.into() })
        };
        let (first, second) = tokio::join!(lane.enter(login()), lane.enter(login()));
        assert!(first.is_err() && second.is_err());
        assert_eq!(began.elapsed(), limit);
        assert!(lane.enter(login()).await.is_err());
        assert_eq!(began.elapsed(), 2 * limit);
    }
}
