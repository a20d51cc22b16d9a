//! The settings with which the proxy and keepalived were started.

use std::collections::BTreeMap;

use host::messages::FactsReply;
use host::{Facts, Host, HostError};
use planner::launch::{Launched, Launches};

use super::host_facts::request;
use crate::drivers::load_balancer::layout::{HostLayout, StartSettings, Wanted};
use crate::drivers::{launches, stamp_path};

/// The stamp of a proxy or of keepalived that may have loaded an edited configuration. A reload ends it.
pub(crate) const RELOAD_IS_DUE: &[u8] = b"a reload is due\n";

/// The records of a node's services.
pub(super) struct Records {
    launches: BTreeMap<String, Launches<StartSettings>>,
    /// The stamp of the proxy. Releases up to febfdc63 stored its open-file limit there.
    proxy_stamp: Vec<u8>,
}

impl Records {
    /// Reads the records, and then the facts of the host.
    pub(super) async fn read(host: &Host, layout: &HostLayout) -> Result<(Self, Facts), HostError> {
        let (proxy, keepalived) = (layout.proxy_unit(), layout.keepalived_unit());
        let stamp = stamp_path(&proxy);
        let (of_proxy, of_keepalived, stamp, facts) = tokio::try_join!(
            launches::read(host, &proxy),
            launches::read(host, &keepalived),
            host.read(&stamp, 64),
            // A launch has no file but its unit, which the request names.
            host.facts(request(layout))
        )?;
        let found = [(proxy, of_proxy), (keepalived, of_keepalived)].into_iter();
        let launches = found.filter_map(|(unit, record)| Some((unit, record?))).collect();
        Ok((Self { launches, proxy_stamp: stamp.content.to_vec() }, facts))
    }

    pub(super) fn is_reload_due(&self) -> bool {
        self.proxy_stamp == RELOAD_IS_DUE
    }

    /// Combines the record of each wanted unit with its process. A service without a record is adopted.
    pub(super) fn launched(
        &self,
        wanted: &Wanted,
        facts: &FactsReply,
    ) -> BTreeMap<String, Launched<StartSettings>> {
        let open_files = String::from_utf8_lossy(&self.proxy_stamp).parse().unwrap_or_default();
        let mut all = BTreeMap::new();
        for (unit, launch) in &wanted.launches {
            let mut launched = launches::launched(self.launches.get(unit).cloned(), facts, unit);
            let mut assumed = launch.clone();
            assumed.settings.open_files = open_files;
            launched.adopt(assumed, false);
            all.insert(unit.clone(), launched);
        }
        all
    }
}
