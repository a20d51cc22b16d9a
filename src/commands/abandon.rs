//! `terraform-provider-ha abandon`: the removal of a resource whose create has stopped halfway, and which no Terraform state has.

use std::collections::BTreeSet;
use std::io::{self, Write};
use std::process::ExitCode;
use std::time::Duration;

use planner::name::List;
use tfplugin::api::Context;
use tfplugin::diagnostics::Diagnostics;
use tfplugin::serve::log_directory;
use tokio_util::sync::CancellationToken;

use crate::provider::from_saved_settings;
use crate::resources::unfinished::type_of;
use crate::shared::inventory::{Inventory, NotedCreate, PROVIDER, explained};

const USAGE: &str = "usage: terraform-provider-ha abandon [ID [--lost HOST]…]
Without an ID, lists the unfinished creates that this user has begun on this machine.
With an ID, removes that resource from its hosts, as a destroy would. --lost skips a host that is gone for good.";

/// The time limit of one removal.
const LIMIT: Duration = Duration::from_mins(20);

/// The command line.
#[derive(Debug, Default, PartialEq, Eq)]
struct Arguments {
    id: Option<String>,
    lost: BTreeSet<String>,
}

impl Arguments {
    fn parse(mut words: impl Iterator<Item = String>) -> Option<Self> {
        let mut parsed = Self::default();
        while let Some(word) = words.next() {
            if word == "--lost" {
                parsed.lost.insert(words.next()?);
            } else if word.starts_with('-') || parsed.id.is_some() {
                return None;
            } else {
                parsed.id = Some(word.to_lowercase());
            }
        }
        Some(parsed)
    }
}

/// Lists the unfinished creates or removes one, and returns the exit code.
pub fn run() -> ExitCode {
    let words = std::env::args_os().skip(2).map(|word| word.to_string_lossy().into_owned());
    let result =
        Arguments::parse(words).ok_or_else(|| io::Error::other(USAGE)).and_then(|arguments| {
            let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
            let result = runtime.block_on(abandon(&arguments, &mut io::stdout()));
            // A hung agent must not keep the process from exiting.
            runtime.shutdown_background();
            result
        });
    let Err(error) = result else { return ExitCode::SUCCESS };
    // If standard error is closed, the exit code still reports the failure.
    let _ = writeln!(io::stderr(), "{error}");
    ExitCode::FAILURE
}

async fn abandon(arguments: &Arguments, output: &mut impl Write) -> io::Result<()> {
    let inventory = Inventory::new(&log_directory(PROVIDER)?, serde_json::Value::Null);
    let failed = |errors: Diagnostics| io::Error::other(explained(&errors).trim_end());
    let mut found = BTreeSet::new();
    for NotedCreate { provider, create } in inventory.creates()? {
        let Some(kind) = type_of(&create) else { continue };
        let search = async {
            let client = from_saved_settings(&provider)?;
            Ok((kind.find(&client, &create).await?, client))
        };
        let (leftover, client) = match search.await {
            Ok((Some(leftover), client)) if !leftover.is_complete => (leftover, client),
            Ok(_) => {
                inventory.forget_create(&create);
                continue;
            }
            // This create may belong to another cluster than the one to remove.
            Err(errors) => {
                writeln!(output, "{}", failed(errors))?;
                continue;
            }
        };
        let id = &leftover.create.record.id;
        let place = format!("{} on {}", leftover.title, List(&leftover.hosts));
        if arguments.id.as_ref() == Some(id) {
            writeln!(output, "Removing the unfinished {place}")?;
            let context = Context::new(CancellationToken::new(), LIMIT);
            let warnings =
                kind.remove(&client, &leftover, &arguments.lost, &context).await.map_err(failed)?;
            inventory.forget_create(&create);
            writeln!(output, "{}Removed.", explained(&warnings))?;
        } else if arguments.id.is_none() && !found.contains(id) {
            writeln!(output, "{id}  {place}")?;
        }
        found.insert(id.clone());
    }
    match &arguments.id {
        None if found.is_empty() => writeln!(output, "No unfinished create was found."),
        Some(id) if !found.contains(id) => Err(io::Error::other(format!(
            "No unfinished create with the ID {id:?} was found. Run the command without an ID to list them. If the create has finished on a host, import the resource and destroy it."
        ))),
        _ => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_arguments() {
        let parse = |line: &str| Arguments::parse(line.split_whitespace().map(str::to_owned));
        let expected = Arguments { id: Some("6f".to_owned()), lost: ["a".to_owned()].into() };
        assert_eq!(parse("--lost a 6F"), Some(expected));
        for line in ["--help", "6f --lost", "6f 7a"] {
            assert_eq!(parse(line), None, "{line}");
        }
    }
}
