//! The command line of `migrate`.

use std::collections::BTreeMap;

use formats::recovery::Recipient;
use serde_json::Value as Json;

pub(super) const USAGE: &str = "\
usage: terraform-provider-ha migrate --recipient AGE_KEY [--module SOURCE] [SSH OPTIONS] HOST
       terraform-provider-ha migrate --snapshot [SSH OPTIONS] HOST…

The first form reads a control plane host of a kubeadm cluster. It writes main.tf, kubeadm.age and report.txt into this directory.
The second form waits until all the control plane hosts have stopped their API servers, and saves their etcd as snapshot.db.
Neither changes the cluster.

  --recipient AGE_KEY   the public age key (age1…) to which the cluster's keys are sealed
  --module SOURCE       the source of the module in main.tf; default: ../modules/control-plane

The SSH options are those of `ssh` in the provider block:
  --user USER, --port PORT, --private-key-file FILE, --known-hosts-file FILE, --config-file FILE
";

/// The work that the command line asks for.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Task {
    Help,
    Read { host: String, recipient: Recipient, module: String },
    Snapshot { hosts: Vec<String> },
}

/// The arguments of `ssh` in the provider block.
pub(super) type Ssh = BTreeMap<String, Json>;

/// Parses the arguments after `migrate`. An option is `--name value` or `--name=value`.
pub(super) fn parse(mut words: impl Iterator<Item = String>) -> Result<(Task, Ssh), String> {
    let (mut hosts, mut ssh, mut recipient, mut is_snapshot) =
        (Vec::new(), Ssh::new(), None, false);
    let mut module = "../modules/control-plane".to_owned();
    while let Some(word) = words.next() {
        let (name, attached) =
            word.split_once('=').map_or((word.as_str(), None), |it| (it.0, Some(it.1)));
        let mut value = || {
            attached
                .map(str::to_owned)
                .or_else(|| words.next())
                .ok_or_else(|| format!("{name} needs a value"))
        };
        match name {
            "--help" | "-h" => return Ok((Task::Help, ssh)),
            "--snapshot" => is_snapshot = true,
            "--module" => module = value()?,
            "--recipient" => {
                recipient =
                    Some(value()?.trim().parse().map_err(|why| format!("--recipient: {why}"))?);
            }
            "--port" => {
                let port: u16 =
                    value()?.parse().map_err(|_| "--port must be a number up to 65535")?;
                ssh.insert("port".to_owned(), port.into());
            }
            "--user" | "--private-key-file" | "--known-hosts-file" | "--config-file" => {
                ssh.insert(name[2..].replace('-', "_"), value()?.into());
            }
            _ if name.starts_with('-') => return Err(format!("unknown option {name}")),
            _ if name.contains('@') => return Err(format!("{word}: name the user with --user")),
            _ => hosts.push(word),
        }
    }
    let task = match (&hosts[..], recipient) {
        ([], _) => return Err("no host is named".to_owned()),
        _ if is_snapshot => Task::Snapshot { hosts },
        ([host], Some(recipient)) => Task::Read { host: host.clone(), recipient, module },
        ([_], None) => {
            return Err("--recipient is missing; `age-keygen -o key.txt` creates a key".to_owned());
        }
        _ => return Err("name only one host: the others are found through the API".to_owned()),
    };
    Ok((task, ssh))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parsed(line: &str) -> Result<(Task, Ssh), String> {
        parse(line.split_whitespace().map(str::to_owned))
    }

    #[test]
    fn reads_both_spellings_of_options() {
        let task = Task::Snapshot { hosts: vec!["a".to_owned(), "b".to_owned()] };
        let ssh = [("port".to_owned(), 2222.into()), ("config_file".to_owned(), "x=y".into())];
        assert_eq!(parsed("a --port 2222 --snapshot --config-file=x=y b"), Ok((task, ssh.into())));
    }

    #[test]
    fn names_each_mistake() {
        for (line, expected) in [
            ("", "no host"),
            ("a", "--recipient is missing"),
            ("a b", "only one host"),
            ("a --user", "--user needs a value"),
            ("a --force", "unknown option --force"),
            ("root@a", "--user"),
            ("a --recipient=ssh-ed25519", "--recipient: "),
        ] {
            let error = parsed(line).unwrap_err();
            assert!(error.contains(expected), "{line}: {error}");
        }
    }
}
