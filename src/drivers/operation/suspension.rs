//! Observation of hosts that leave or return, and execution of the suspension planner's steps.
#![expect(clippy::disallowed_methods, reason = "waits for services by the clock")]

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;

use host::messages::Unit;
use host::messages::dialled::Outcome as Dialled;
use host::messages::service_request::Action as Service;
use host::{HostError, Locked};
use planner::Next;
use planner::node_pool::eviction::DrainPolicy;
use planner::node_pool::node::Drainer;
use planner::operation::mark::{Mark, Purpose};
use planner::operation::suspension::{
    Action, Host, Node, Observed, Presence, Services, Share, Step, resume, suspend,
};
use planner::operation::{Refusal, Role};
use tokio::time::Instant;

use super::nodes::{FoundNode, Nodes};
use super::rolling::{FIRST_PATIENCE, START_PATIENCE};
use super::seen_host::SeenHost;
use super::view::View;
use super::{Cluster, units, unobserved};
use crate::drivers::marks::{self, About};
use crate::drivers::records::read_all;
use crate::drivers::seen;
use crate::engine::record::Record;
use crate::engine::{Fleet, FleetKey, Run, World, by_spelling, most_severe};

/// The pool's own cordon is used, so that the pool counts the node as unavailable, and uncordons the machine that replaces it.
const DRAINER: Drainer = Drainer::Pool;

/// A host that is taken out of service.
#[derive(Clone, Debug)]
pub struct Departure {
    /// The key of the machine in the cluster.
    pub host: String,
    /// The policy for its pods.
    pub drain: DrainPolicy,
    /// True if the user has declared the machine lost.
    pub is_lost: bool,
    /// The `instance_id` of the machine.
    pub instance: Option<String>,
    /// The name of its Node object, for the case that the host does not answer.
    pub node: Option<String>,
    /// The addresses at which it may be serving, for the case that the host does not answer.
    pub servers: Vec<SocketAddr>,
}

impl Departure {
    /// Describes a host that is expected to answer.
    pub fn of(host: &str, drain: DrainPolicy) -> Self {
        Self {
            host: host.to_owned(),
            drain,
            is_lost: false,
            instance: None,
            node: None,
            servers: Vec::new(),
        }
    }
}

/// The direction of a run.
#[derive(Clone, Copy)]
pub(super) enum Goal<'a> {
    Out { purpose: Purpose, spared: &'a [Role] },
    Back,
}

/// One run that takes hosts out of service or puts them back.
pub(super) struct Suspension<'a> {
    cluster: &'a Cluster,
    fleet: &'a mut Fleet,
    hosts: Vec<Departure>,
    goal: Goal<'a>,
    run: &'a Run,
    latest: Option<Latest>,
    /// The hosts whose nodes this run has drained.
    drained: BTreeSet<String>,
    ready_by: Instant,
}

/// The details of the latest observation, which the steps need.
struct Latest {
    view: View,
    nodes: Nodes,
    hosts: BTreeMap<String, SeenHost>,
}

impl<'a> Suspension<'a> {
    pub(super) fn new(
        cluster: &'a Cluster,
        fleet: &'a mut Fleet,
        hosts: Vec<Departure>,
        goal: Goal<'a>,
        run: &'a Run,
    ) -> Self {
        Self {
            cluster,
            fleet,
            hosts,
            goal,
            run,
            latest: None,
            drained: BTreeSet::new(),
            ready_by: Instant::now() + FIRST_PATIENCE,
        }
    }

    /// Describes the services that stay stopped on the returning hosts.
    pub(super) fn held_back(&self) -> Vec<String> {
        let mut services = Vec::new();
        for (key, host) in self.latest.iter().flat_map(|latest| &latest.hosts) {
            services.extend(host.held_layers.iter().map(|layer| format!("{layer} on {key}")));
            let backups = host.held_backups.iter().map(|title| title.replace('_', "/"));
            services.extend(backups.map(|name| format!("the backup {name:?} on {key}")));
        }
        services
    }

    /// Reads the records of the hosts that answer and are not part of this run.
    async fn records_of_others(&self, view: &View) -> Vec<Record> {
        let is_other = |key: &&String| self.hosts.iter().all(|it| it.host != **key);
        let keys = view.hosts.keys().filter(is_other).map(FleetKey::from).collect();
        read_all(&self.cluster.readers, &keys).await.into_values().flatten().collect()
    }

    /// Returns the hosts that answer and keep a mark about `key`, or should.
    fn witnesses<'v>(&self, view: &'v View, key: &str) -> BTreeSet<&'v String> {
        // A host on which nothing can be written would block the run, and a run does not use it either.
        let unusable = self.fleet.failures().all();
        view.hosts.keys().filter(|other| *other != key && !unusable.contains_key(*other)).collect()
    }

    async fn describe(&self, latest: &Latest, departure: &Departure) -> Host {
        let key = &departure.host;
        let location = self.cluster.machines[key].location();
        let marks: Vec<Option<&Mark>> = self
            .witnesses(&latest.view, key)
            .into_iter()
            .map(|witness| latest.view.hosts[witness].marks.about(&location))
            .collect();
        let is_current = |mark: &Mark| match self.goal {
            Goal::Out { purpose, .. } => mark.purpose == purpose,
            Goal::Back => true,
        };
        let witnesses = marks.iter().filter(|mark| mark.is_some_and(is_current)).count();
        let seen = latest.hosts.get(key);
        let presence = match seen {
            Some(seen) => Presence::Seen(Services {
                mark: seen.mark.as_ref().map(|mark| mark.purpose),
                enabled: share(&seen.units, units::is_enabled),
                running: share(&seen.units, units::is_running),
            }),
            None if departure.is_lost => Presence::Lost,
            None if self.is_serving(&latest.view, &departure.servers).await => Presence::Unseen,
            None => Presence::Dead,
        };
        let node = match latest.node(departure) {
            Some(found) => Node::Known(found.cordon(DRAINER, self.drained.contains(key)).await),
            None if seen.is_some_and(|seen| seen.is_node) && !latest.nodes.has_api() => {
                Node::Unknown
            }
            None => Node::None,
        };
        let awaits_kubelet =
            seen.zip(latest.node(departure)).is_some_and(|(seen, FoundNode { node, .. })| {
                !node.has_reported(&seen.boot_id) || !node.is_ready() && !node.awaits_network()
            });
        Host {
            name: key.clone(),
            presence,
            node,
            awaits_kubelet,
            witnesses,
            unaware: marks.len() - witnesses,
            held_back: seen.map(|seen| seen.held_layers.clone()).unwrap_or_default(),
        }
    }

    /// Returns true unless another host has tried all these servers, and no host finds one of them open.
    async fn is_serving(&self, view: &View, servers: &[SocketAddr]) -> bool {
        if servers.is_empty() {
            return false;
        }
        let others = view.hosts.keys().map(FleetKey::from).collect();
        let dialled =
            self.cluster.readers.observe_some(&others, async |_, host| host.dial(servers).await);
        let dialled = seen(dialled.await);
        dialled.is_empty() || dialled.values().flatten().any(|it| it.outcome() == Dialled::Open)
    }

    async fn mark(
        &mut self,
        latest: &Latest,
        departure: &Departure,
        purpose: Purpose,
    ) -> Result<(), HostError> {
        let key = &departure.host;
        let seen = latest.hosts.get(key);
        let mut mark = Mark::new(key, self.cluster.machines[key].location(), purpose);
        mark.instance.clone_from(&departure.instance);
        mark.addresses = latest.view.addresses(key);
        if let Some(seen) = seen {
            let earlier = seen.mark.as_ref();
            mark.addresses.extend(earlier.into_iter().flat_map(|it| &it.addresses));
            let was_enabled = |unit: &&Unit| {
                units::is_enabled(unit) || earlier.is_some_and(|it| it.units.contains(&unit.name))
            };
            mark.units =
                seen.units.iter().filter(was_enabled).map(|unit| unit.name.clone()).collect();
        }
        // A member that is down does not report its address.
        mark.addresses.extend(self.cluster.readers.ssh_address(&key.into()));
        let witnesses = self.witnesses(&latest.view, key).into_iter().map(FleetKey::from).collect();
        let about = About::Other(&mark.location);
        most_severe(
            self.fleet
                .some(&witnesses, async |_, host| marks::write(&host, about, &mark).await)
                .await,
        )?;
        if seen.is_some() {
            self.fleet
                .one(key, async |_, host| marks::write(&host, About::Itself, &mark).await)
                .await?;
        }
        Ok(())
    }

    async fn unmark(&mut self, latest: &Latest, key: &str) -> Result<(), HostError> {
        self.fleet.one(key, async |_, host| marks::remove(&host, About::Itself).await).await?;
        let location = self.cluster.machines[key].location();
        let witnesses = self.witnesses(&latest.view, key).into_iter().map(FleetKey::from).collect();
        let removed = self
            .fleet
            .some(&witnesses, async |_, host| marks::remove(&host, About::Other(&location)).await);
        most_severe(removed.await).map(drop)
    }

    async fn change_services(
        &mut self,
        latest: &Latest,
        key: &str,
        action: Action,
    ) -> Result<(), HostError> {
        let seen =
            latest.hosts.get(key).ok_or_else(|| unobserved(&self.cluster.machines[key].name))?;
        let names: Vec<String> = seen.units.iter().map(|unit| unit.name.clone()).collect();
        let parts = self.cluster.parts_on(key);
        let changed = self.fleet.one(key, async |_, host| match action {
            Action::Enable => set_all(&host, Service::Enable, &names).await,
            Action::Start => {
                // A service that an earlier run has held back is still disabled.
                let disabled = seen.units.iter().filter(|unit| !units::is_enabled(unit));
                let disabled: Vec<String> = disabled.map(|unit| unit.name.clone()).collect();
                set_all(&host, Service::Enable, &disabled).await?;
                units::start(&host, &names).await
            }
            _ => {
                // Disabling comes first, so that a reboot in between finishes the step.
                set_all(&host, Service::Disable, &names).await?;
                latest.view.hand_over_leadership(key, None).await;
                units::hand_over_leases(&host, &parts).await?;
                units::stop(&host, &names).await
            }
        });
        changed.await.map(drop)
    }
}

impl Suspension<'_> {
    async fn read_nodes(&self, hosts: &BTreeMap<String, SeenHost>) -> Nodes {
        let nodes = hosts.iter().filter(|(_, seen)| seen.is_node);
        let machines: BTreeMap<_, _> =
            nodes.map(|(key, seen)| (seen.machine_id.as_str(), key.as_str())).collect();
        let names: BTreeSet<_> = self.hosts.iter().filter_map(|it| it.node.as_deref()).collect();
        let none = Nodes::default();
        if machines.is_empty() && names.is_empty() {
            return none;
        }
        let known = self.latest.as_ref().map_or(&none, |latest| &latest.nodes);
        known.read_again(self.cluster, &machines, names).await
    }
}

impl Latest {
    fn node(&self, departure: &Departure) -> Option<FoundNode<'_>> {
        match self.hosts.get(&departure.host) {
            Some(seen) if seen.is_node => self.nodes.on_machine(&seen.machine_id),
            Some(_) => None,
            // The pods of a dead node never terminate.
            None => {
                self.nodes.named(departure.node.as_ref()?).filter(|found| found.node.is_alive())
            }
        }
    }
}

impl World for Suspension<'_> {
    type Observed = Observed;
    type Step = Step;
    type Refusal = Refusal;

    async fn observe(&mut self) -> Result<Observed, HostError> {
        let cluster = self.cluster;
        let is_returning = matches!(self.goal, Goal::Back);
        let keys = self.hosts.iter().map(|departure| FleetKey::from(&departure.host)).collect();
        let hosts = self
            .fleet
            .some(&keys, async |key, host| SeenHost::observe(cluster, key.as_str(), &host).await);
        let (hosts, view) = tokio::join!(hosts, View::observe(cluster));
        let mut hosts = by_spelling(seen(hosts));
        if is_returning {
            let others = self.records_of_others(&view).await;
            for (key, host) in &mut hosts {
                host.keep_returning(cluster, key, &view, &others);
            }
        }
        let nodes = self.read_nodes(&hosts).await;
        let latest = Latest { view, nodes, hosts };
        let mut described = Vec::new();
        for departure in &self.hosts {
            described.push(self.describe(&latest, departure).await);
        }
        let observed = Observed {
            layers: latest.view.layers.clone(),
            hosts: described,
            has_contact: !latest.view.hosts.is_empty()
                || cluster.parts.is_empty() && !latest.hosts.is_empty(),
            is_overdue: self.ready_by < Instant::now(),
        };
        self.latest = Some(latest);
        Ok(observed)
    }

    fn next(&self, observed: &Observed) -> Next<Step, Refusal> {
        match self.goal {
            Goal::Out { purpose, spared } => suspend(purpose, spared, observed),
            Goal::Back => resume(observed),
        }
    }

    async fn perform(&mut self, Step { action, host: key }: &Step) -> Result<(), HostError> {
        let departure = self.hosts.iter().find(|departure| departure.host == *key).cloned();
        let (Some(latest), Some(departure)) = (self.latest.take(), departure) else {
            return Err(unobserved(&self.cluster.machines[key].name));
        };
        let performed = match (*action, latest.node(&departure)) {
            (Action::Mark(purpose), _) => self.mark(&latest, &departure, purpose).await,
            (Action::Unmark, _) => self.unmark(&latest, key).await,
            (Action::Drain, Some(node)) => node.drain(DRAINER, departure.drain, self.run).await,
            (Action::Uncordon, Some(node)) => {
                node.uncordon(DRAINER, departure.drain, self.run).await
            }
            (Action::Drain | Action::Uncordon, None) => Ok(()),
            (Action::Stop | Action::Enable | Action::Start, _) => {
                self.change_services(&latest, key, *action).await
            }
        };
        if *action == Action::Drain && performed.is_ok() {
            self.drained.insert(key.clone());
        }
        let patience =
            if matches!(self.goal, Goal::Back) { START_PATIENCE } else { FIRST_PATIENCE };
        self.ready_by = Instant::now() + patience;
        performed
    }
}

fn share(units: &[Unit], has_property: fn(&Unit) -> bool) -> Share {
    let with = units.iter().filter(|unit| has_property(unit)).count();
    Share { with, without: units.len() - with }
}

async fn set_all(host: &Locked, action: Service, units: &[String]) -> Result<(), HostError> {
    for unit in units {
        host.service(action, unit).await?;
    }
    Ok(())
}
