//! Tests of `proxy_command` in the provider block.

use host::Transport;

use super::*;
use crate::provider::host_model::{HostModel, target};

fn command_of(connection: &Connection) -> String {
    format!("{:?}", connection.proxy_command)
}

#[test]
fn refuses_invalid_proxy_command() {
    let invalid = "ssh.proxy_command: Invalid value for `ssh.proxy_command`";
    for words in [json!([]), json!([""]), json!(["relay", "%C"]), json!(["relay", "100%"])] {
        check(json!({"ssh": {"proxy_command": words}}), USUAL, &[invalid]);
    }
}

#[test]
fn waits_for_unknown_proxy_command() {
    for words in [json!("?"), json!(["relay", "?"])] {
        let client = client(json!({"ssh": {"proxy_command": words}}), USUAL);
        let found = client.connection(None, &Path::default());
        assert!(matches!(found, Err(Unresolved::Unknown(_))), "{found:?}");
    }
}

#[test]
fn gives_proxy_command_to_first_bastion() {
    for (name, expected) in [(None, "outer"), (Some("plain"), "outer"), (Some("own"), "inner")] {
        let config = json!({
            "ssh": {"proxy_command": ["outer"], "bastions": [{"address": "h", "connection": name}]},
            "connections": {"plain": {}, "own": {"proxy_command": ["inner"]}},
        });
        let found = command_of(&usual(&client(config, USUAL)).bastions[0].connection);
        assert!(found.contains(expected), "{name:?}: {found}");
    }
}

#[test]
fn reaches_instance_id_with_saved_proxy_command() {
    let block =
        json!({"ssh": {"proxy_command": ["aws", "ssm", "start-session", "--target", "%h"]}});
    let saved = saved_login::note(&configured(&block).unwrap());
    assert_eq!(saved["ssh"]["proxy_command"], block["ssh"]["proxy_command"]);
    let client = read(&configured(&saved).unwrap(), &|_| Some("/home/ada".to_owned())).unwrap();
    let model = HostModel { address: "i-0123456789abcdef0".into(), ..HostModel::default() };
    let found = target(&model, "a", &Path::root("host"), &client, None).unwrap();
    let Transport::Ssh(found) = found.transport else { panic!("the host is not reached by SSH") };
    assert_eq!(found.address, "i-0123456789abcdef0");
    assert!(command_of(&found.connection).contains("aws"));
}

#[test]
fn saves_relative_program_as_absolute_path() {
    let block = json!({"ssh": {"proxy_command": ["./relay", "%h"]}});
    let saved = saved_login::note(&configured(&block).unwrap());
    let program = saved["ssh"]["proxy_command"][0].as_str().unwrap();
    assert!(program.starts_with('/') && program.ends_with("/relay"), "{program}");
}
