//! The keeper of the endpoints of the Service `kubernetes`, for API servers that do not publish their own addresses.
//!
//! Each host of the control plane runs one, without an election. Hosts that disagree overwrite each other slowly, and each writes only
//! addresses that answer it.
#![expect(clippy::disallowed_methods, reason = "checks addresses by the clock")]

use std::collections::{BTreeMap, BTreeSet};
use std::error::Error;
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use clients::kubernetes::{Api, Request};
use formats::balancer::Checks;
use formats::renewal::ServiceEndpoints;
use futures_util::future::join_all;
use serde_json::{Value, json};
use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout};

use super::objects::{api_endpoints, api_slice, endpoint_addresses, slice_addresses};
use crate::error::chain;
use crate::host::log::log;
use crate::services::daemon::{Logged, log_once};
use crate::services::monitor::Checker;

/// The pause between two checks of an address, and after a failure.
const PAUSE: Duration = Duration::from_secs(1);

/// The pause between two health checks while all load balancers answer. It is longer than [`PAUSE`] to save TLS handshakes.
const CALM_PAUSE: Duration = Duration::from_secs(3);

/// The time without an answer after which an address is withdrawn. It is longer than a failover of a virtual IP.
const GRACE: Duration = Duration::from_secs(10);

/// The pause before a host repeats a write that somebody else has undone.
const REPEAT_PAUSE: Duration = Duration::from_secs(10);

/// The longest pause before a host withdraws a load balancer again. Another host has published it in between, so it still works there.
const MAX_WITHDRAWAL_PAUSE: Duration = Duration::from_mins(30);

/// The longest wait for a change of the EndpointSlice.
const WATCH_LIMIT: Duration = Duration::from_secs(30);

/// Maximum age of a connection. It is shorter than the lifetime of the connection's client certificate.
const MAX_SESSION_AGE: Duration = Duration::from_mins(3);

type Addresses = BTreeSet<SocketAddr>;

/// The results of the checks.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
struct Answers {
    /// The addresses that have answered within [`GRACE`].
    recent: Addresses,
    /// True if some address has answered throughout [`GRACE`]. Before that, the others may be about to recover too.
    is_settled: bool,
}

/// Keeps the endpoints current. `ca` is the path of the cluster's CA bundle, and `connect` reaches the host's API server. Never returns.
pub(crate) async fn keep(
    settings: &ServiceEndpoints,
    ca: String,
    connect: impl AsyncFn() -> Result<Api, Box<dyn Error>>,
) {
    let answers = watch::Sender::default();
    let publish = async {
        let (mut keeper, mut logged) =
            (Keeper { settings, answers: answers.subscribe(), written: None }, Logged::default());
        loop {
            let ended = async { keeper.session(&connect().await?).await }.await;
            log_once(
                &mut logged,
                ended.err().map(|it| {
                    format!("cannot keep the endpoints of the Service kubernetes: {}", chain(&*it))
                }),
            );
            sleep(PAUSE).await;
        }
    };
    tokio::join!(
        publish,
        check(settings, Checker::new(Checks::of_api_servers(ca)).accepting_denial(), &answers)
    );
}

async fn check(settings: &ServiceEndpoints, checker: Checker, answers: &watch::Sender<Answers>) {
    let (mut last_passes, mut answering_since) = (BTreeMap::new(), None);
    loop {
        let ask = async |at: &SocketAddr| {
            checker.session(*at).await.ok()?.check().await.ok().map(|()| (*at, Instant::now()))
        };
        // The API servers matter only while a load balancer fails.
        let mut passed: Vec<_> =
            join_all(settings.balancers.iter().map(ask)).await.into_iter().flatten().collect();
        let is_calm = !passed.is_empty() && passed.len() == settings.balancers.len();
        if passed.is_empty() {
            passed.extend(join_all(settings.servers.iter().map(ask)).await.into_iter().flatten());
        }
        answering_since =
            (!passed.is_empty()).then(|| answering_since.unwrap_or_else(Instant::now));
        last_passes.extend(passed);
        last_passes.retain(|_, it: &mut Instant| it.elapsed() < GRACE);
        let now = Answers {
            recent: last_passes.keys().copied().collect(),
            is_settled: answering_since.is_some_and(|it| GRACE <= it.elapsed()),
        };
        answers.send_if_modified(|it| std::mem::replace(it, now.clone()) != now);
        sleep(if is_calm && now.is_settled { CALM_PAUSE } else { PAUSE }).await;
    }
}

/// Returns the addresses to publish. An empty set means that nothing answers, and that the published addresses stay.
fn wanted(settings: &ServiceEndpoints, answers: &Answers, published: &Addresses) -> Addresses {
    let may_stay = |it: &SocketAddr| !answers.is_settled && published.contains(it);
    let of = |all: &[SocketAddr]| -> Addresses {
        all.iter()
            .copied()
            .filter(|it| !it.ip().is_loopback() && (answers.recent.contains(it) || may_stay(it)))
            .collect()
    };
    Some(of(&settings.balancers))
        .filter(|it| !it.is_empty())
        .unwrap_or_else(|| of(&settings.servers))
}

struct Keeper<'a> {
    settings: &'a ServiceEndpoints,
    answers: watch::Receiver<Answers>,
    written: Option<Written>,
}

/// The last write of this host.
struct Written {
    addresses: Addresses,
    time: Instant,
    /// The number of times that the host has repeated it, because others have undone it.
    repeats: u32,
}

impl Written {
    /// Returns the pause before the write is repeated. `balancers` are those that are published.
    fn pause(&self, mut balancers: impl Iterator<Item = SocketAddr>) -> Duration {
        if balancers.all(|it| self.addresses.contains(&it)) {
            return REPEAT_PAUSE;
        }
        MAX_WITHDRAWAL_PAUSE.min(REPEAT_PAUSE.saturating_mul(4_u32.saturating_pow(self.repeats)))
    }
}

impl Keeper<'_> {
    async fn session(&mut self, api: &Api) -> Result<(), Box<dyn Error>> {
        let slice_key = api_slice();
        let endpoints_key = api_endpoints();
        let began = Instant::now();
        while began.elapsed() < MAX_SESSION_AGE {
            let (slice, version) = api.get_for_watch(&slice_key).await?;
            let published = slice_addresses(&slice.unwrap_or_default());
            let listed = endpoint_addresses(&api.get(&endpoints_key).await?.unwrap_or_default());
            let wanted = wanted(self.settings, &self.answers.borrow_and_update(), &published);
            let is_due = !wanted.is_empty() && (wanted != published || wanted != listed);
            let balancers = self.settings.balancers.iter().copied();
            self.written.take_if(|it| it.addresses != wanted);
            let same = self.written.as_ref();
            let is_repeated = same.is_some_and(|it| {
                it.time.elapsed() < it.pause(balancers.filter(|at| published.contains(at)))
            });
            let repeats = same.map_or(0, |it| it.repeats.saturating_add(1));
            // The last API server that publishes its own address empties both objects when it stops.
            if is_due && (!is_repeated || published.is_empty()) {
                let [slice, endpoints] = objects(&wanted);
                api.request(Request::Apply(&slice), &slice_key).await?;
                api.request(Request::Apply(&endpoints), &endpoints_key).await?;
                log(&format!("the Service kubernetes leads to {wanted:?}"));
                self.written = Some(Written { addresses: wanted, time: Instant::now(), repeats });
                sleep(PAUSE / 10).await;
                continue;
            }
            let changed = timeout(
                if is_due { PAUSE } else { WATCH_LIMIT },
                api.until_changed(&slice_key, &version),
            );
            tokio::select! {
                changed = changed => changed.unwrap_or(Ok(()))?,
                _ = self.answers.changed() => {}
            }
            // A watch that the server refuses ends at once.
            sleep(PAUSE / 10).await;
        }
        Ok(())
    }
}

/// Returns the EndpointSlice and the Endpoints as an API server would write them. All addresses have the same family and port.
fn objects(addresses: &Addresses) -> [Value; 2] {
    let first = addresses.first();
    let ports =
        json!([{ "name": "https", "port": first.map(SocketAddr::port), "protocol": "TCP" }]);
    let each =
        |item: fn(IpAddr) -> Value| -> Value { addresses.iter().map(|it| item(it.ip())).collect() };
    let slice = json!({
        "apiVersion": "discovery.k8s.io/v1",
        "kind": "EndpointSlice",
        "metadata": { "name": "kubernetes", "labels": { "kubernetes.io/service-name": "kubernetes" } },
        "addressType": if first.is_some_and(SocketAddr::is_ipv6) { "IPv6" } else { "IPv4" },
        "endpoints": each(|it| json!({ "addresses": [it], "conditions": { "ready": true } })),
        "ports": ports,
    });
    let endpoints = json!({
        "apiVersion": "v1",
        "kind": "Endpoints",
        "metadata": { "name": "kubernetes", "labels": { "endpointslice.kubernetes.io/skip-mirror": "true" } },
        "subsets": [{ "addresses": each(|it| json!({ "ip": it })), "ports": ports }],
    });
    [slice, endpoints]
}

#[cfg(test)]
mod tests {
    use super::*;

    fn addresses(numbers: &[u8]) -> Addresses {
        numbers.iter().map(|it| SocketAddr::from(([192, 0, 2, *it], 6443))).collect()
    }

    #[test]
    fn publishes_addresses_that_answer() {
        let [balancers, servers] =
            [[101, 102], [1, 2]].map(|it| addresses(&it).into_iter().collect());
        let settings = ServiceEndpoints { balancers, servers };
        let check = |recent: &[u8], is_settled, published: &[u8], expected: &[u8]| {
            let answers = Answers { recent: addresses(recent), is_settled };
            assert_eq!(wanted(&settings, &answers, &addresses(published)), addresses(expected));
        };
        check(&[101, 1], true, &[101, 102], &[101]);
        check(&[101], false, &[1, 2], &[101]);
        // Before the load balancer exists, and after its address has changed.
        check(&[1, 2], false, &[], &[1, 2]);
        check(&[2], false, &[100], &[2]);
        // After an outage, an API server answers a moment before the load balancers do.
        check(&[1], false, &[101, 102], &[101, 102]);
        check(&[1], true, &[101, 102], &[1]);
        check(&[], false, &[100], &[]);
    }

    #[test]
    fn gives_way_to_hosts_that_reach_load_balancer() {
        let seconds = |written: &[u8], published: &[u8]| {
            [0, 1, 2, 3, 4, 99].map(|repeats| {
                let written =
                    Written { addresses: addresses(written), time: Instant::now(), repeats };
                written.pause(addresses(published).into_iter()).as_secs()
            })
        };
        assert_eq!(seconds(&[1, 2], &[101]), [10, 40, 160, 640, 1800, 1800]);
        assert_eq!(seconds(&[101], &[]), [10; 6]);
        assert_eq!(seconds(&[101, 102], &[101]), [10; 6]);
    }

    #[test]
    fn reads_own_objects() {
        let all = addresses(&[1, 2]);
        let [slice, endpoints] = objects(&all);
        assert_eq!(slice_addresses(&serde_json::from_value(slice).unwrap()), all);
        assert_eq!(endpoint_addresses(&serde_json::from_value(endpoints).unwrap()), all);
        let emptied = serde_json::from_str(r#"{"endpoints":null,"ports":null}"#).unwrap();
        assert_eq!(slice_addresses(&emptied), [].into());
    }
}
