//! Continuous sampling of how many API servers the load balancers of a lab consider up.

use std::io::{Read as _, Write as _};
use std::net::{SocketAddr, TcpStream};
use std::sync::{Arc, Mutex};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use crate::lab::Lab;
use crate::lab::endpoint::{METRICS_PORT, count_up};

/// Interval between two samples of one load balancer. An API server that restarts is away for seconds.
const INTERVAL: Duration = Duration::from_millis(200);

/// Timeout of one sample.
const TIMEOUT: Duration = Duration::from_secs(1);

/// Threads that read the metrics of HAProxy on every host of a lab, until this value is dropped. Hosts that do not answer are skipped.
pub struct Redundancy {
    shared: Arc<Mutex<Shared>>,
    samplers: Vec<JoinHandle<()>>,
}

struct Shared {
    is_ended: bool,
    began: Instant,
    fewest: Option<Sample>,
}

/// One answer of one load balancer.
#[derive(Clone, Copy, Debug)]
pub struct Sample {
    /// The number of API servers that the load balancer considered up.
    pub up: usize,
    /// The host of the load balancer.
    pub host: usize,
    /// The time since the beginning of the lap.
    pub after: Duration,
}

impl Redundancy {
    /// Begins to sample.
    pub fn start(lab: &Lab) -> Self {
        let shared = Shared { is_ended: false, began: Instant::now(), fewest: None };
        let shared = Arc::new(Mutex::new(shared));
        let sampler = |host: usize| {
            let address = SocketAddr::new(lab.address(host).parse().unwrap(), METRICS_PORT);
            let shared = Arc::clone(&shared);
            thread::spawn(move || sample(host, address, &shared))
        };
        let samplers = (0..lab.hosts.len()).map(sampler).collect();
        Self { shared, samplers }
    }

    /// Returns the first sample with the fewest API servers since the previous call, and begins a new lap. Returns `None` if no load
    /// balancer has answered.
    pub fn lap(&self) -> Option<Sample> {
        let mut shared = self.shared.lock().unwrap();
        shared.began = Instant::now();
        shared.fewest.take()
    }
}

impl Drop for Redundancy {
    fn drop(&mut self) {
        if let Ok(mut shared) = self.shared.lock() {
            shared.is_ended = true;
        }
        for sampler in self.samplers.drain(..) {
            let ended = sampler.join();
            assert!(ended.is_ok() || thread::panicking(), "a sampler panicked");
        }
    }
}

fn sample(host: usize, address: SocketAddr, shared: &Mutex<Shared>) {
    // A new load balancer needs a few health checks to find its API servers, and takes no clients until then.
    let mut has_started = false;
    while !shared.lock().unwrap().is_ended {
        if let Some(up) = read_metrics(address).as_deref().map(count_up) {
            has_started |= 2 <= up;
            let mut shared = shared.lock().unwrap();
            if has_started && shared.fewest.is_none_or(|it| up < it.up) {
                let after = shared.began.elapsed();
                shared.fewest = Some(Sample { up, host, after });
            }
        }
        thread::sleep(INTERVAL);
    }
}

/// Returns HAProxy's metrics of its servers. Starting `curl` for each sample would slow the hosts down.
fn read_metrics(address: SocketAddr) -> Option<String> {
    let mut stream = TcpStream::connect_timeout(&address, TIMEOUT).ok()?;
    stream.set_read_timeout(Some(TIMEOUT)).ok()?;
    stream.write_all(b"GET /metrics?scope=server HTTP/1.0\r\n\r\n").ok()?;
    let mut response = String::new();
    stream.read_to_string(&mut response).ok()?;
    let (head, body) = response.split_once("\r\n\r\n")?;
    if head.split(' ').nth(1) != Some("200") {
        return None;
    }
    if head.contains("chunked") { join_chunks(body) } else { Some(body.to_owned()) }
}

/// Decodes a body in chunked transfer encoding. Returns `None` if it is incomplete, as when HAProxy is stopped during the response.
fn join_chunks(mut rest: &str) -> Option<String> {
    let mut body = String::new();
    loop {
        let (size, data) = rest.split_once("\r\n")?;
        let size = usize::from_str_radix(size, 16).ok()?;
        if size == 0 {
            return Some(body);
        }
        body.push_str(data.get(..size)?);
        rest = data.get(size + 2..)?;
    }
}
