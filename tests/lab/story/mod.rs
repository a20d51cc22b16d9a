//! The promises of the README, as one story on lab hosts. The last release creates the README's cluster, and today's provider takes it
//! through failures, changes and a disaster, while real clients use it. From the takeover on, it has the policy, the webhooks and the other
//! objects of a cluster that people live in.
//!
//! `CHAPTER=grows` runs one chapter alone, after the chapter that it needs, on a cluster that today's provider creates. The time bounds
//! only separate a working failover from a broken one; `availability` has the tight bounds.

mod changes;
mod disaster;
mod failures;
mod lost;
mod on_call;
mod readme;

use std::collections::BTreeMap;
use std::os::unix::fs::symlink;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::time::{Duration, Instant};
use std::{env, fs};

use harness::colleague::Colleague;
use harness::engine::Engine;
use harness::guide::RECIPIENT;
use harness::lab::Lab;
use harness::lab::clients::{Clients, Lap};
use harness::lab::stacked::Stacked;
use harness::lived_in::LivedIn;
use harness::release::Release;
use harness::run::Run;
use harness::transcript;
use harness::versions::{ETCD_PREVIOUS_PATCH, KUBERNETES};

use crate::etcd::client::Client;
use crate::overrides::Overrides;

/// The keys of the hosts in the configuration, in the order of their numbers in the lab.
const NAMES: [&str; 6] = ["a", "b", "c", "d", "e", "f"];

/// The longest pause of a writer or a watch, in seconds. A failover takes 3 s. Without it, clients wait for 30 s or longer.
const PAUSE: f64 = 20.0;

/// The longest pause of a controller, in seconds. The lease of a lost leader takes 17 s to pass to another host.
const CONTROLLER_PAUSE: f64 = 45.0;

/// The longest wait until `status` passes after a change.
const RECOVERY: Duration = Duration::from_mins(2);

const TAKES_OVER: &str = "takes_over";

const CHAPTERS: [Chapter; 11] = [
    Chapter { name: TAKES_OVER, needs: None, run: changes::takes_over },
    Chapter { name: "survives_mistakes", needs: None, run: changes::survives_mistakes },
    Chapter { name: "repairs_removals", needs: None, run: changes::repairs_removals },
    Chapter {
        name: "survives_frozen_members",
        needs: None,
        run: failures::survives_frozen_members,
    },
    Chapter { name: "loses_power", needs: None, run: failures::loses_power },
    Chapter { name: "replaces_host", needs: Some("loses_power"), run: failures::replaces_host },
    Chapter { name: "grows", needs: None, run: changes::grows },
    Chapter { name: "shrinks", needs: Some("grows"), run: changes::shrinks },
    Chapter { name: "installs_patches", needs: None, run: changes::installs_patches },
    Chapter { name: "takes_snapshot", needs: None, run: disaster::takes_snapshot },
    Chapter { name: "recovers", needs: Some("takes_snapshot"), run: disaster::recovers },
];

/// One event in the life of the cluster.
struct Chapter {
    name: &'static str,
    /// The earlier chapter without which this one cannot run.
    needs: Option<&'static str>,
    run: fn(&mut Story),
}

/// The cluster and its clients, as the previous chapter has left them.
struct Story {
    /// The clients on client-go, which also verify each acknowledged write by the next.
    clients: Clients,
    /// A client of etcd that remembers every acknowledged write.
    ledger: Client,
    lived_in: LivedIn,
    cluster: Stacked,
    /// The lab's numbers of the hosts that are in the configuration.
    hosts: Vec<usize>,
    overrides: Overrides,
    /// The person who was called when a host lost its power.
    on_call: Option<Colleague>,
    /// True if Terraform runs the whole story, so that the output must be that of the transcripts.
    has_transcripts: bool,
}

#[test]
fn keeps_promises_of_readme() {
    tell(Engine::Terraform);
}

mod soak {
    use super::*;

    #[test]
    fn keeps_promises_of_readme_with_tofu() {
        tell(Engine::Tofu);
    }
}

fn tell(engine: Engine) {
    let chapters = selected();
    let Some(lab) = Lab::with_packages(NAMES.len()) else { return };
    let cluster = Stacked::on(lab, engine);
    let creator = (chapters[0].name == TAKES_OVER).then(Release::last);
    let mut story = chapter("creates", || Story::create(cluster, creator.as_ref()));
    story.has_transcripts = matches!(engine, Engine::Terraform) && chapters.len() == CHAPTERS.len();
    for Chapter { name, run, .. } in chapters {
        chapter(name, || run(&mut story));
    }
    chapter("destroys", || changes::destroys(&mut story));
}

/// Returns the chapter that `CHAPTER` names and the one that it needs, or all chapters.
fn selected() -> Vec<&'static Chapter> {
    let Ok(name) = env::var("CHAPTER") else { return CHAPTERS.iter().collect() };
    let Some(wanted) = CHAPTERS.iter().find(|it| it.name == name) else {
        panic!("there is no chapter {name}; the chapters are {:?}", CHAPTERS.map(|it| it.name))
    };
    CHAPTERS.iter().filter(|it| it.name == name || Some(it.name) == wanted.needs).collect()
}

/// Runs a part of the story, and names it if it fails.
fn chapter<T>(name: &str, run: impl FnOnce() -> T) -> T {
    let began = Instant::now();
    let Ok(result) = catch_unwind(AssertUnwindSafe(run)) else {
        let is_in_every_run = CHAPTERS.iter().all(|it| it.name != name);
        let alone = if is_in_every_run { TAKES_OVER } else { name };
        panic!("the chapter {name} failed; to run it alone: CHAPTER={alone} scripts/stage story")
    };
    eprintln!("the chapter {name} passed in {:.0?}", began.elapsed());
    result
}

impl Story {
    /// Applies the README's configuration with a release, or with today's provider, furnishes the cluster, and starts the clients.
    fn create(mut cluster: Stacked, release: Option<&Release>) -> Self {
        if let Some(release) = release {
            cluster.use_release(release);
        }
        symlink(cluster.sources().join("modules"), cluster.path("modules")).unwrap();
        fs::write(cluster.path("recovery.pub"), format!("{RECIPIENT}\n")).unwrap();
        let admin = r#"resource "ha_kubeconfig_file" "admin" {
          control_plane = module.control_plane.control_plane
          path          = abspath("kubeconfig")
        }"#;
        fs::write(cluster.path("admin.tf"), admin).unwrap();
        cluster.config(&readme::configuration(&cluster));

        // etcd begins one patch release below the README's, so that a real one can be installed later.
        cluster.offer_etcd(&[ETCD_PREVIOUS_PATCH]);
        let mut overrides = Overrides::default();
        overrides.set(&cluster, "etcd_version", &format!("{ETCD_PREVIOUS_PATCH:?}"));
        overrides.set(&cluster, "kubernetes_version", &format!("\"{KUBERNETES}\""));
        cluster.run(&["init"]).succeeds();
        cluster.apply_until_clean();
        cluster.lab.favor(&[0, 1, 2]);
        let lived_in = LivedIn::furnish(&cluster.path("kubeconfig"), cluster.lab.gateway());

        // At the full rate, five hosts need more than two cores, and the story would measure the machine.
        let clients = Clients::start_slowly(&cluster.path("kubeconfig"));
        let ledger = Client::start_slowly(&cluster, &(0..NAMES.len()).collect::<Vec<_>>());
        Self {
            clients,
            ledger,
            lived_in,
            cluster,
            hosts: vec![0, 1, 2],
            overrides,
            on_call: None,
            has_transcripts: false,
        }
    }

    /// Asserts that the transcript with this name shows the output of these commands.
    #[track_caller]
    fn assert_recorded(&self, name: &str, runs: &[(&str, &Run)]) {
        if self.has_transcripts {
            transcript::assert_recorded(name, runs);
        }
    }

    /// Sets an argument of the module.
    fn set(&mut self, argument: &'static str, value: &str) {
        self.overrides.set(&self.cluster, argument, value);
    }

    /// Configures the second encryption key. The next apply rotates to it, unless an earlier chapter has done so.
    fn set_second_key(&mut self) {
        self.set("rotations", "{ encryption_key = 2 }");
    }

    /// Configures these hosts, with the SSH host keys that they have now.
    fn set_hosts(&mut self, hosts: Vec<usize>) {
        let entry = |host: &usize| {
            let (address, key) = (self.cluster.lab.address(*host), self.cluster.host_key(*host));
            format!("{} = {{ address = \"{address}\", {key} }}", NAMES[*host])
        };
        let entries: Vec<_> = hosts.iter().map(entry).collect();
        self.set("hosts", &format!("{{ {} }}", entries.join(", ")));
        self.hosts = hosts;
    }

    /// Runs `event`, and asserts that the clients carried on and lost no acknowledged write. Returns their measurements.
    #[track_caller]
    fn carries_on(&mut self, event: impl FnOnce(&Self)) -> Lap {
        self.clients.lap();
        event(self);
        self.clients.await_progress();
        let lap = self.clients.lap();
        eprintln!("{lap:?}");
        let pauses = &lap.pauses;
        assert!(0 < lap.writes && lap.lost == 0, "{lap:?}");
        assert!(pauses.writers.max(pauses.watches) < PAUSE, "{lap:?}");
        assert!(pauses.controller_manager.max(pauses.scheduler) < CONTROLLER_PAUSE, "{lap:?}");
        lap
    }

    /// Runs kubectl against the API server of one host.
    fn kubectl_on(&self, host: usize, line: &str) -> Result<String, String> {
        let address = self.cluster.lab.address(host);
        self.cluster
            .kubectl(&format!("{line} --server=https://{address}:6443 --request-timeout=3s"))
    }

    /// Returns the process ID of each of these units on each of these hosts. All must be running.
    fn processes(&self, hosts: &[usize], units: &[&str]) -> BTreeMap<String, String> {
        let mut found = BTreeMap::new();
        for host in hosts {
            let command = format!("systemctl show --value -p MainPID {}", units.join(" "));
            let ids = self.cluster.ssh(*host, &command);
            for (unit, id) in units.iter().zip(ids.split_whitespace()) {
                assert_ne!(id, "0", "{unit} does not run on {}", NAMES[*host]);
                found.insert(format!("{unit} on {}", NAMES[*host]), id.to_owned());
            }
        }
        found
    }

    /// Asserts that exactly the configured hosts are voting members, that each has a ready API server, that etcd has every acknowledged
    /// write, and that neither a plan nor `status` finds anything.
    #[track_caller]
    fn assert_whole(&self) {
        // A host that has just joined gets as many requests as the others, so it needs the same share of the processors.
        self.cluster.lab.favor(&self.hosts);
        self.cluster.plan_is_empty();
        let voters: BTreeMap<_, _> =
            self.hosts.iter().map(|it| (NAMES[*it].to_owned(), false)).collect();
        assert_eq!(self.cluster.members(self.hosts[0]), voters);
        for host in &self.hosts {
            self.cluster.until_ready(*host);
        }
        self.ledger.assert_complete();
        let tolerated = self.hosts.len() / 2;
        self.cluster
            .until_healthy(RECOVERY)
            .prints("The API of prod answers")
            .prints(&format!("etcd cluster prod: healthy, tolerates {tolerated} failed host"));
    }

    /// Asserts that a host has no unit of etcd or Kubernetes.
    #[track_caller]
    fn assert_bare(&self, host: usize) {
        let units = "systemctl list-units --all --plain --no-legend 'etcd-*' 'kube-*'";
        assert_eq!(self.cluster.ssh(host, units), "", "{}", NAMES[host]);
    }
}
