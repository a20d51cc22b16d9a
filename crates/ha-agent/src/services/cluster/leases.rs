//! The handover of the leader leases of this host's controllers, between applies.
//!
//! A lease is freed once its holder's process has exited, so that a standby need not wait for it to expire. The holder is killed if the
//! host shuts down, or if the host's API server fails its checks while another one passes them.
#![expect(clippy::disallowed_methods, reason = "rereads the list of API servers by the clock")]

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::error::Error;
use std::net::SocketAddr;
use std::time::Duration;

use clients::kubernetes::{Api, Credentials, controller_address, holder_host};
use formats::balancer::Checks;
use formats::renewal::Approver;
use futures_util::future::{select_all, select_ok};
use tokio::time::{Instant, sleep, timeout};

use super::objects::{api_slice, slice_addresses};
use crate::error::chain;
use crate::host::files::path_handle::Root;
use crate::host::log::log;
use crate::host::system::process::{self, Stat};
use crate::host::units;
use crate::services::daemon::{Logged, log_once};
use crate::services::monitor::{Checker, Monitor};
use crate::services::proxy::{Routing, connect};

/// The pause between two connections to the API server.
const RECONNECT_PAUSE: Duration = Duration::from_secs(1);

/// The maximum age of a connection. It is shorter than the lifetime of the connection's client certificate.
const MAX_SESSION_AGE: Duration = Duration::from_mins(1);

/// The age at which a leader's list of the API servers is read again.
const MAX_LIST_AGE: Duration = Duration::from_secs(10);

/// The pause between two looks at the leaders' processes.
const LOOK_PAUSE: Duration = Duration::from_millis(100);

/// The time limit for freeing a lease. After that, it expires as usual.
const RELEASE_LIMIT: Duration = Duration::from_secs(5);

type Failure = Box<dyn Error>;

/// A process of this host that has held a lease.
#[derive(Clone, Debug, PartialEq, Eq)]
struct Leader {
    unit: String,
    /// The identity in the lease, which no other process has.
    holder: String,
    process: u32,
}

/// The leaders on this host. `credentials` issues those of an administrator.
pub(crate) struct Leases<'a, C> {
    root: &'a Root,
    settings: &'a Approver,
    credentials: C,
    /// The leaders, by the name of their lease. They are learnt while this host's API server works.
    leaders: RefCell<BTreeMap<String, Leader>>,
    /// The addresses of all API servers or of their load balancers, including this host's.
    servers: RefCell<BTreeSet<SocketAddr>>,
}

impl<'a, C: Fn() -> Result<Credentials, Failure>> Leases<'a, C> {
    pub(crate) fn new(root: &'a Root, settings: &'a Approver, credentials: C) -> Self {
        let (leaders, servers) = Default::default();
        Self { root, settings, credentials, leaders, servers }
    }

    /// Follows the leaders, and frees their leases. Returns at once on a host without controllers to follow.
    pub(crate) async fn run(&self) {
        if self.settings.controllers.is_empty() {
            return;
        }
        let learn = async {
            let mut logged = Logged::default();
            loop {
                let error = self.learn().await.err();
                let text =
                    error.map(|it| format!("cannot read the leader leases: {}", chain(&*it)));
                log_once(&mut logged, text);
                sleep(RECONNECT_PAUSE).await;
            }
        };
        let release = async {
            loop {
                sleep(LOOK_PAUSE).await;
                self.release_exited().await;
            }
        };
        tokio::join!(learn, release, self.follow_api_servers());
    }

    /// Hands over all leases if the host shuts down.
    pub(crate) async fn finish(&self) {
        if !self.leaders.borrow().is_empty() && units::is_going_down().await {
            self.kill("the host shuts down").await;
            while !self.leaders.borrow().is_empty() {
                self.release_exited().await;
                sleep(LOOK_PAUSE / 5).await;
            }
        }
    }

    async fn learn(&self) -> Result<(), Failure> {
        let credentials = (self.credentials)()?;
        let api = open(self.settings.server, &credentials).await?;
        let controllers = self.settings.controllers.iter();
        let watches =
            controllers.map(|(lease, unit)| Box::pin(self.follow(&api, lease, unit, &credentials)));
        timeout(MAX_SESSION_AGE, select_all(watches)).await.map_or(Ok(()), |(ended, ..)| ended)
    }

    /// Follows the holder of one lease, until the watch ends. Each renewal is another chance to identify the holder's process.
    async fn follow(
        &self,
        api: &Api,
        lease: &str,
        unit: &str,
        credentials: &Credentials,
    ) -> Result<(), Failure> {
        let hostname = rustix::system::uname().nodename().to_string_lossy().into_owned();
        let (mut watch, mut listed) = (api.watch_lease(lease).await?, None::<Instant>);
        while let Some(holder) = watch.next_holder().await {
            self.leaders.borrow_mut().retain(|name, it| name != lease || it.holder == holder);
            if holder_host(&holder) != hostname {
                continue;
            }
            let is_known = self.leaders.borrow().contains_key(lease);
            if !is_known
                && let Some(process) = self.leading_process(lease, unit, credentials).await?
            {
                let leader = Leader { unit: unit.to_owned(), holder, process };
                self.leaders.borrow_mut().insert(lease.to_owned(), leader);
            }
            if listed.is_none_or(|it| MAX_LIST_AGE <= it.elapsed()) {
                self.list_servers(api).await?;
                listed = Some(Instant::now());
            }
        }
        Ok(())
    }

    async fn list_servers(&self, api: &Api) -> Result<(), Failure> {
        let mut servers = slice_addresses(&api.get(&api_slice()).await?.unwrap_or_default());
        servers.extend(self.settings.service.iter().flat_map(|it| &it.servers));
        servers.insert(self.settings.server);
        self.servers.replace(servers);
        Ok(())
    }

    /// Returns the process of `unit` if it says that it leads. Hosts may share a name, so the lease alone proves nothing.
    async fn leading_process(
        &self,
        lease: &str,
        unit: &str,
        credentials: &Credentials,
    ) -> Result<Option<u32>, Failure> {
        let process = self.main_process(unit).await?;
        let arguments = process::arguments(process);
        let Some(at) = controller_address(lease, &arguments).filter(|_| !arguments.is_empty())
        else {
            return Ok(None);
        };
        let controller = open(at, &credentials.for_any_server()).await?;
        Ok(controller.is_leader(lease).await?.then_some(process))
    }

    async fn main_process(&self, unit: &str) -> Result<u32, Failure> {
        let state = units::states(self.root, &[unit.to_owned()]).await?.pop();
        Ok(state.ok_or("systemd did not report the unit")?.process)
    }

    /// Kills this host's leading controllers if its API server fails a health check while another API server passes.
    ///
    /// A slow answer is no reason to kill them. They survive a short delay, and a new leader must first list every object of the cluster.
    async fn follow_api_servers(&self) {
        let checks = Checks::of_api_servers(format!("{}/ca.crt", self.settings.pki));
        let mut monitor = Monitor::new(Checker::new(checks).accepting_denial());
        let (mut routing, own) = (Routing::default(), self.settings.server);
        loop {
            let mut servers: Vec<_> = self.servers.borrow().iter().copied().collect();
            if self.leaders.borrow().is_empty() {
                servers.clear();
            }
            monitor.set_backends(&servers);
            routing.set_backends(&servers);
            monitor.adjust_intervals(|at| at == own);
            let events = monitor.events().await;
            if let Some(better) = monitor.record_events(events, &mut routing).get(&own)
                && monitor.has_failed(own)
            {
                self.kill(&format!("its API server fails its checks, but {better} passes them"))
                    .await;
            }
        }
    }

    /// Kills the leaders. A graceful stop would wait for the API server. systemd starts them again, unless it is stopping them.
    async fn kill(&self, reason: &str) {
        let leaders = self.leaders.borrow().clone();
        for Leader { unit, .. } in leaders.values().filter(|it| it.seems_alive()) {
            log(&format!("killing {unit}: {reason}"));
            units::kill(unit).await;
        }
    }

    async fn release_exited(&self) {
        let leaders = self.leaders.borrow().clone();
        for (lease, leader) in leaders.iter().filter(|(_, it)| !it.seems_alive()) {
            // Two leaders at once could do harm, so systemd must confirm the exit.
            if !self.main_process(&leader.unit).await.is_ok_and(|it| it != leader.process) {
                continue;
            }
            match timeout(RELEASE_LIMIT, self.release(lease, &leader.holder)).await {
                Ok(Ok(())) => log(&format!("the lease {lease} is free: its holder has exited")),
                Ok(Err(error)) => {
                    log(&format!("cannot free the lease {lease}: {}", chain(&*error)));
                }
                Err(_) => log(&format!("cannot free the lease {lease}: no API server answers")),
            }
            self.leaders.borrow_mut().retain(|_, it| it != leader);
        }
    }

    /// Frees a lease through the API server that answers first.
    async fn release(&self, lease: &str, holder: &str) -> Result<(), Failure> {
        let credentials = &(self.credentials)()?;
        let mut servers = self.servers.borrow().clone();
        servers.insert(self.settings.server);
        let once = async |at| Ok(open(at, credentials).await?.release_lease(lease, holder).await?);
        // A last renewal may still be under way.
        let attempt = async |at| match once(at).await {
            Ok::<_, Failure>(()) => Ok(()),
            Err(_) => once(at).await,
        };
        select_ok(servers.into_iter().map(|at| Box::pin(attempt(at)))).await.map(drop)
    }
}

async fn open(at: SocketAddr, credentials: &Credentials) -> Result<Api, Failure> {
    let reconnect = move || async move { connect(at).await.ok() };
    Ok(Api::open_reconnecting(connect(at).await?, reconnect, at.ip(), credentials).await?)
}

impl Leader {
    fn seems_alive(&self) -> bool {
        Stat::of(self.process.cast_signed()).is_some()
    }
}
