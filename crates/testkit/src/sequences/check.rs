//! The checks after each step.
#![expect(clippy::disallowed_methods, reason = "copies snapshots to a directory")]

use std::collections::BTreeSet;
use std::fs;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use formats::backup::Manifest;

use super::config::SNAPSHOTS;
use super::credentials::{Credential, Expectation, Held};
use super::operator::{Operator, Snapshot, certificates};
use super::{Key, Machine, Resource, System};

impl<S: System> Operator<S> {
    /// Checks the cluster and the plan, then adds the credentials and a Secret for later checks.
    pub(super) fn check(&mut self, target: Option<Resource>) -> Result<(), String> {
        self.system.has_no_violations()?;
        self.check_data()?;
        self.check_secrets()?;
        self.check_credentials()?;
        self.check_hand_edits(target)?;
        let plan = self.system.plan_is_empty(&self.config, target);
        plan.map_err(|why| format!("the plan is not empty: {why}"))?;
        if std::mem::take(&mut self.wants_snapshot) {
            self.copy_snapshot()?;
        }
        self.issue_credentials(target)?;
        let name = format!("secret-{}", self.log.len());
        self.system.write_secret(self.first(Resource::ControlPlane), &name)?;
        self.secrets.insert(name);
        Ok(())
    }

    pub(super) fn first(&self, resource: Resource) -> Machine {
        *self.config.hosts(resource).values().next().unwrap()
    }

    fn check_secrets(&mut self) -> Result<(), String> {
        // A restore that was interrupted and taken back may or may not have happened.
        let restores = std::mem::take(&mut self.unchecked_restores);
        let applied = self.config.restore.as_ref().and_then(|it| restores.get(&it.generation));
        let mut allowed: Vec<&BTreeSet<String>> = match applied {
            Some(secrets) => vec![secrets],
            None => restores.values().chain([&self.secrets]).collect(),
        };
        for (key, machine) in &self.config.nodes {
            let found = self.system.secrets(*machine);
            let found = found.map_err(|why| format!("cannot read Secrets through {key}: {why}"))?;
            if !allowed.contains(&&found) {
                return Err(format!("{key} has the Secrets {found:?}, not any of {allowed:?}"));
            }
            allowed.retain(|it| **it == found);
        }
        self.secrets = allowed[0].clone();
        // A restore that has happened also ends all earlier ones.
        let done = restores.iter().rfind(|it| *it.1 == self.secrets).map_or(0, |it| *it.0);
        self.abandoned_restores.extend(restores);
        self.abandoned_restores.retain(|generation, _| done < *generation);
        Ok(())
    }

    fn check_credentials(&mut self) -> Result<(), String> {
        for Held { credential, generation, expectation } in &mut self.credentials {
            let name = format!("a credential of {:?} {generation}", credential.signer);
            if *expectation == Expectation::NeverAgain && self.system.accepted_meanwhile(credential)
            {
                return Err(format!("{name} was retired, and was accepted again for a while"));
            }
            for (key, machine) in self.config.hosts(credential.signer.resource()) {
                *expectation = match (*expectation, self.system.accepts(*machine, credential)) {
                    (Expectation::Accepted | Expectation::Either, true) => Expectation::Accepted,
                    (Expectation::Accepted, false) => return Err(format!("{key} refuses {name}")),
                    (_, true) => return Err(format!("{key} accepts {name}, which is retired")),
                    (_, false) => Expectation::NeverAgain,
                };
            }
        }
        Ok(())
    }

    /// Gives a client a credential of each current key for which none has one.
    fn issue_credentials(&mut self, target: Option<Resource>) -> Result<(), String> {
        for key in [Key::EtcdCa, Key::Ca, Key::FrontProxyCa, Key::ServiceAccount] {
            let generation = self.config.generation(key);
            let is_current = |it: &Held| {
                (it.credential.signer, it.generation, it.expectation)
                    == (key, generation, Expectation::Accepted)
            };
            if !key.resource().is_included_in(target) || self.credentials.iter().any(is_current) {
                continue;
            }
            let machine = self.first(key.resource());
            let credential = if key == Key::ServiceAccount {
                Credential { signer: key, text: self.system.token(machine)?, ca: String::new() }
            } else {
                let files = self.system.files(machine, certificates(key.resource()));
                Credential::sign(key, &files).ok_or_else(|| format!("a host lacks {key:?}"))?
            };
            let is_new =
                |it: &Held| it.generation == generation || it.credential.ca != credential.ca;
            if key != Key::ServiceAccount && !self.credentials.iter().all(is_new) {
                return Err(format!("{key:?} {generation} is the CA of another rotation number"));
            }
            let expectation = Expectation::Accepted;
            self.credentials.push(Held { credential, generation, expectation });
        }
        Ok(())
    }

    /// Copies the newest snapshot and its manifest to the machine that runs Terraform.
    fn copy_snapshot(&mut self) -> Result<(), String> {
        let members = self.config.members.values();
        let files: Vec<_> = members.flat_map(|it| self.system.files(*it, SNAPSHOTS)).collect();
        let manifests = files.iter().filter_map(|(name, text)| {
            let name = name.strip_suffix(".json")?;
            Some((Manifest::parse(text, name).ok()?.taken, name))
        });
        // A snapshot that was taken with a wrong clock is weeks ahead.
        let tomorrow = SystemTime::now() + Duration::from_hours(24);
        let tomorrow = tomorrow.duration_since(UNIX_EPOCH).unwrap().as_secs().cast_signed();
        let newest = manifests.filter(|it| it.0 < tomorrow).map(|it| it.1).max();
        let newest = newest.ok_or("no host has a snapshot")?;
        let directory = self.system.safe_place();
        let file = directory.join(format!("{newest}.db.zst"));
        if self.snapshots.iter().any(|it| it.file == file) {
            return Err("no new snapshot was taken".to_owned());
        }
        for (name, content) in files.iter().filter(|(name, _)| name.starts_with(newest)) {
            fs::write(directory.join(name), content).unwrap();
        }
        self.snapshots.push(Snapshot { file, secrets: self.secrets.clone() });
        Ok(())
    }
}
