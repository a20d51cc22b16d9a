//! The edits of the careless operator. None of them looks at the health of the cluster.

use serde_json::{Value as Json, json};
use testkit::sequences::Machine;

use super::config::{Member, NODES, SNAPSHOTS};
use super::{Sequence, Theme};
use crate::tests::fake_engine::sequences::workspace::{ETCD_VERSIONS, KUBERNETES_VERSIONS};

#[derive(Clone, Copy, Debug)]
enum Edit {
    Nothing,
    ReplaceMachines,
    /// Replaces all machines, and leaves `restore` as it is.
    ChangeImage,
    Scale,
    /// Adds or removes `instance_id`.
    ToggleIds,
    Restore,
    RemoveRestore,
    ToggleEtcdVersion,
    ToggleKubernetesVersion,
    /// Restores the snapshot from before the upgrade, with the earlier version of Kubernetes.
    GoBack,
}

impl Sequence<'_> {
    /// Makes one or two edits.
    pub(super) fn edit(&mut self) {
        use Edit::{Nothing, ReplaceMachines, Restore, ToggleKubernetesVersion};

        let edits: &[Edit] = match self.theme {
            Theme::Machines => &[
                ReplaceMachines,
                ReplaceMachines,
                Edit::ChangeImage,
                Restore,
                Restore,
                Restore,
                Edit::ToggleIds,
            ],
            Theme::Corruption => {
                &[Nothing, Nothing, Nothing, ReplaceMachines, ReplaceMachines, Restore]
            }
            Theme::Versions => &[
                Nothing,
                ToggleKubernetesVersion,
                ToggleKubernetesVersion,
                ToggleKubernetesVersion,
                Edit::GoBack,
            ],
            Theme::Everything => &[
                Nothing,
                ReplaceMachines,
                ReplaceMachines,
                Edit::Scale,
                Edit::ToggleIds,
                Restore,
                Edit::RemoveRestore,
                Edit::ToggleEtcdVersion,
                ToggleKubernetesVersion,
                Edit::GoBack,
            ],
        };
        for _ in 0..=self.rng.below(2) {
            let edit = edits[self.rng.below(edits.len())];
            self.make(edit);
        }
    }

    fn make(&mut self, edit: Edit) {
        let other = |all: [&'static str; 2], now: &str| if all[0] == now { all[1] } else { all[0] };
        match edit {
            Edit::ReplaceMachines => {
                let keys = self.some_members();
                if 1 < keys.len() && self.rng.one_in(2) {
                    self.restore();
                }
                self.replace(&keys);
            }
            Edit::ChangeImage => {
                let keys: Vec<char> = self.config.members.keys().copied().collect();
                self.replace(&keys);
            }
            Edit::Scale => self.scale(),
            Edit::ToggleIds => {
                for key in self.some_members() {
                    let member = self.config.members.get_mut(&key).unwrap();
                    // Without an ID, no plan can see that a machine is replaced at the same address.
                    let is_in_place = self
                        .config
                        .existing
                        .get(&member.machine)
                        .is_some_and(|id| *id != member.id);
                    member.has_instance_id = !member.has_instance_id || is_in_place;
                }
            }
            Edit::Restore => self.restore(),
            Edit::RemoveRestore => self.config.restore = Json::Null,
            Edit::ToggleEtcdVersion => {
                self.config.etcd_version = other(ETCD_VERSIONS, self.config.etcd_version);
            }
            Edit::ToggleKubernetesVersion => {
                self.config.kubernetes_version =
                    other(KUBERNETES_VERSIONS, self.config.kubernetes_version);
            }
            Edit::GoBack if self.has_way_back() => {
                self.config.kubernetes_version = KUBERNETES_VERSIONS[0];
                self.set_restore(json!({"directory": SNAPSHOTS, "snapshot": "before-upgrade"}));
            }
            Edit::GoBack | Edit::Nothing => {}
        }
    }

    fn has_way_back(&self) -> bool {
        self.workspace.machines.programs().snapshots.iter().any(|it| it.is_before_upgrade)
    }

    /// Returns one, some or all keys of `members`.
    fn some_members(&mut self) -> Vec<char> {
        let mut keys: Vec<char> = self.config.members.keys().copied().collect();
        for _ in 0..self.rng.below(keys.len()) {
            keys.remove(self.rng.below(keys.len()));
        }
        keys
    }

    fn replace(&mut self, keys: &[char]) {
        let is_in_place = self.rng.one_in(3);
        let keeps_keys = is_in_place || self.rng.one_in(2);
        let drops_ids = self.rng.one_in(6);
        for key in keys {
            let old = self.config.members[key];
            let Some((new_key, mut new)) = self.new_member() else { return };
            if is_in_place {
                new = Member { machine: old.machine, has_static_address: true, ..new };
            } else {
                new.has_instance_id = old.has_instance_id && !drops_ids;
            }
            self.config.members.remove(key);
            self.config.members.insert(if keeps_keys { *key } else { new_key }, new);
        }
    }

    fn scale(&mut self) {
        let size = if self.config.members.len() == 3 { [1, 5][self.rng.below(2)] } else { 3 };
        while size < self.config.members.len() {
            let key = self.one_of(self.config.members.clone().into_keys()).unwrap();
            self.config.members.remove(&key);
        }
        while self.config.members.len() < size
            && let Some((key, member)) = self.new_member()
        {
            self.config.members.insert(key, member);
        }
    }

    /// Returns an unused key, and a machine that does not exist yet. Returns `None` if all addresses are in use.
    fn new_member(&mut self) -> Option<(char, Member)> {
        let wanted = self.config.wanted_machines();
        let is_free =
            |it: &Machine| !wanted.contains_key(it) && !self.config.existing.contains_key(it);
        // As in a cloud, an address is used again only after the others.
        let addresses = (1..NODES[0].0).map(Machine).cycle().skip(self.config.last_id).take(10);
        let machine = addresses.into_iter().find(is_free)?;
        let mut keys = ('a'..'x').cycle().skip(self.config.last_id);
        let key = keys.find(|key| !self.config.members.contains_key(key))?;
        self.config.last_id += 1;
        let has_static_address = self.rng.one_in(2);
        Some((
            key,
            Member { machine, id: self.config.last_id, has_instance_id: true, has_static_address },
        ))
    }

    fn restore(&mut self) {
        let name = self.one_of(self.judge.copied.clone()).unwrap();
        let member = self.one_of(self.config.members.clone().into_keys());
        let source = match self.rng.below(9) {
            0..2 => json!({"from": "survivor"}),
            2 => json!({"from": "survivor", "member": member}),
            3..6 => json!({"directory": SNAPSHOTS}),
            6 => json!({"directory": SNAPSHOTS, "snapshot": name}),
            7 => json!({"store": "s"}),
            _ => json!({"file": self.directory.path().join(format!("{name}.db.zst"))}),
        };
        self.set_restore(source);
    }

    fn set_restore(&mut self, mut source: Json) {
        self.config.generation += 1;
        source["generation"] = self.config.generation.into();
        source["discard_current_data"] = (!self.rng.one_in(8)).into();
        source["clients_stopped"] = true.into();
        self.config.restore = source;
    }
}
