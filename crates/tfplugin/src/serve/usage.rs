//! Command-line parsing and help text for users who start the plugin by hand.

use super::{About, Command};

/// The action that the command-line arguments select. Terraform passes no arguments.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Wanted {
    Serve,
    Debug,
    Watch,
    Version,
    Help,
    Unknown(String),
}

/// Parses the first argument. Options may have one dash or two, as in Go binaries.
pub(super) fn wanted(mut arguments: impl Iterator<Item = String>) -> Wanted {
    let Some(argument) = arguments.next() else { return Wanted::Serve };
    match argument.as_str() {
        "--debug" | "-debug" => Wanted::Debug,
        "watch" => Wanted::Watch,
        "--version" | "-version" | "-v" => Wanted::Version,
        "--help" | "-help" | "-h" => Wanted::Help,
        _ => Wanted::Unknown(argument),
    }
}

pub(super) fn version(about: &About) -> String {
    format!("{} {}\n", binary(about), about.version)
}

pub(super) fn help(about: &About, commands: &[Command]) -> String {
    let commands = commands.iter().map(|it| format!("  {:<10} {}\n", it.name, it.help));
    let commands = commands.collect::<Vec<_>>().concat();
    let (binary, name, version) = (binary(about), about.name, about.version);
    let source = about.source();
    format!(
        "{binary} {version} is a provider for Terraform and OpenTofu.
They start it automatically. Run it by hand only for the commands and options below.

To use it, put this into a configuration and run `terraform init` or `tofu init`:

  terraform {{
    required_providers {{
      {name} = {{
        source  = \"{source}\"
        version = \"{version}\"
      }}
    }}
  }}

Commands:
  watch      show the steps of the running apply, or of the next one, until it ends
{commands}
Options:
  --debug    serve in the foreground until Ctrl-C, for a debugger; prints how to attach to it
  --version  print the version
  --help     print this help
"
    )
}

pub(super) fn unknown(about: &About, commands: &[Command], argument: &str) -> String {
    format!("{}: unknown argument {argument:?}\n\n{}", binary(about), help(about, commands))
}

fn binary(about: &About) -> String {
    format!("terraform-provider-{}", about.name)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_arguments() {
        let check = |typed: &[&str], meant| {
            assert_eq!(wanted(typed.iter().map(ToString::to_string)), meant, "{typed:?}");
        };
        check(&[], Wanted::Serve);
        check(&["--debug"], Wanted::Debug);
        check(&["-debug"], Wanted::Debug);
        check(&["watch"], Wanted::Watch);
        check(&["-v"], Wanted::Version);
        check(&["--help"], Wanted::Help);
        check(&["serve"], Wanted::Unknown("serve".to_owned()));
    }

    #[test]
    fn prints_source_without_default_host() {
        let source =
            |address| About { address, name: "ha", version: "1.2.3", crates: &[] }.source();
        assert_eq!(source("registry.terraform.io/terraform-ha/ha"), "terraform-ha/ha");
        assert_eq!(source("example.com/terraform-ha/ha"), "example.com/terraform-ha/ha");
    }
}
