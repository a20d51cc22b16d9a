//! Table tests that resolve provider blocks in given environments.

mod config_file;
mod logged;
mod proxy_command;

use std::sync::Arc;
use std::time::Duration;

use serde_json::{Value as Json, json};

use clients::dns::Server;
use host::ssh::{Bastion, Connection, Key};
use secrecy::ExposeSecret as _;
use tfplugin::model::{Model, decode};
use tfplugin::path::Path;
use tfplugin::plan;
use tfplugin::wire::notation::datum;

use self::logged::logged;
use super::*;

const KEY: &str = "-----BEGIN OPENSSH PRIVATE KEY-----\nhunter2\n";

/// Environment of a user with a home directory and an SSH agent.
pub(crate) const USUAL: &[(&str, &str)] = &[("HOME", "/home/ada"), ("SSH_AUTH_SOCK", "/run/agent")];

/// Validates and resolves a provider block as `ConfigureProvider` does, with the given environment variables.
pub(crate) fn configure(
    config: &Json,
    environment: &[(&str, &str)],
) -> Result<Client, Diagnostics> {
    let schema = Settings::schema(0);
    let config = datum(config, schema.ty());
    let errors = plan::check(&schema.attributes, &config);
    if errors.has_errors() {
        return Err(errors);
    }
    let found = |name: &str| {
        let found = environment.iter().find(|(it, _)| *it == name);
        found.map(|(_, value)| (*value).to_owned())
    };
    read(&decode(&config)?, &found)
}

fn reported(result: Result<Client, Diagnostics>) -> Vec<String> {
    let errors = result.err().unwrap_or_default();
    errors.iter().map(|it| format!("{}: {}", it.path(), it.summary())).collect()
}

/// Asserts the errors of a configuration, each as `path: summary`.
#[track_caller]
pub(super) fn check(config: Json, environment: &[(&str, &str)], expected: &[&str]) {
    assert_eq!(reported(configure(&config, environment)), expected, "{config}");
}

pub(crate) fn client(config: Json, environment: &[(&str, &str)]) -> Client {
    configure(&config, environment).unwrap()
}

/// Returns a client that has no agent binary, and therefore fails to connect before it opens a socket.
pub(crate) fn offline_client(config: Json) -> Client {
    let mut client = client(config, USUAL);
    client.hosts = Arc::new(Hosts::new(String::new(), Some("/nonexistent".into())));
    client
}

fn usual(client: &Client) -> Arc<Connection> {
    client.connection(None, &Path::default()).unwrap()
}

fn shown(key: &Key) -> String {
    match key {
        Key::Text(text) => format!("text {}", text.expose_secret()),
        Key::File(path) => format!("file {}", path.display()),
        Key::Agent { socket, key } => format!("agent at {} {:?}", socket.display(), key.as_deref()),
        Key::Identities(it) => format!("files {:?}, agent {:?}", it.files, it.agent),
    }
}

#[test]
fn requires_one_private_key() {
    let two = |name: &str| format!("ssh.{name}: A connection has more than one SSH key");
    check(
        json!({"ssh": {"private_key": KEY, "private_key_file": "a"}}),
        USUAL,
        &[&two("private_key_file")],
    );
    check(json!({"ssh": {"private_key_file": "a", "agent": true}}), USUAL, &[&two("agent")]);
    check(json!({"ssh": {"private_key": KEY, "agent": true}}), USUAL, &[&two("agent")]);
    check(json!({"ssh": {"private_key_file": "a", "agent": false}}), USUAL, &[]);
    let stray = "ssh.agent_key: `agent_key` is set without an SSH agent";
    check(json!({"ssh": {"agent_key": "SHA256:x", "private_key_file": "a"}}), USUAL, &[stray]);
    check(json!({"ssh": {"agent_key": "SHA256:x", "agent": false}}), USUAL, &[stray]);
    check(json!({"ssh": {"agent_key": "SHA256:x"}}), USUAL, &[]);
    check(
        json!({"ssh": {"agent": true, "passphrase": "hunter2"}}),
        USUAL,
        &["ssh.passphrase: `passphrase` conflicts with `agent`"],
    );
    let alone = &USUAL[..1];
    check(json!({"ssh": {"agent": true}}), alone, &["ssh.agent: No SSH agent was found"]);
    check(json!({"ssh": {"agent_key": "x"}}), alone, &["ssh.agent: No SSH agent was found"]);
    let none = "ssh: `ssh` of the provider block has no SSH key";
    check(json!({"ssh": {}}), alone, &[none]);
    check(json!({"ssh": {"agent": false}}), USUAL, &[none]);
    check(json!({"ssh": {}}), &[USUAL[0], ("HA_SSH_PRIVATE_KEY", KEY)], &[]);
}

#[test]
fn prefers_configuration_to_environment() {
    let full = [USUAL, &[("HA_SSH_PRIVATE_KEY", KEY), ("HA_SUDO_PASSWORD", "hunter3")]].concat();
    let key = |ssh: Json, environment: &[(&str, &str)]| {
        shown(&usual(&client(json!({ "ssh": ssh }), environment)).key)
    };
    let agent = |key: Option<&str>| format!("agent at /run/agent {key:?}");
    let text = format!("text {KEY}");
    assert_eq!(key(json!({"private_key_file": "~/k"}), &full), "file /home/ada/k");
    assert_eq!(key(json!({}), &full), text);
    assert_eq!(key(json!({"agent": false}), &full), text);
    assert_eq!(key(json!({"agent": true}), &full), agent(None));
    assert_eq!(key(json!({"agent_key": "SHA256:x"}), &full), agent(Some("SHA256:x")));
    assert_eq!(key(Json::Null, USUAL), agent(None));
    assert_eq!(key(json!({"private_key": KEY}), &[USUAL[0]]), text);
    let password = |ssh: Json| {
        let connection = usual(&client(json!({ "ssh": ssh }), &full));
        connection.sudo_password.as_ref().map(|it| it.expose_secret().to_owned())
    };
    assert_eq!(password(json!({})).as_deref(), Some("hunter3"));
    assert_eq!(password(json!({"sudo_password": "mine"})).as_deref(), Some("mine"));
}

#[test]
fn defaults_missing_settings() {
    let connection = usual(&client(json!({}), USUAL));
    assert_eq!(
        format!("{connection:?}"),
        "Connection { user: \"root\", port: 22, key: Agent { socket: \"/run/agent\", key: None }, passphrase: None, \
         certificate_file: None, known_hosts_files: [\"/home/ada/.ssh/known_hosts\", \"/etc/ssh/ssh_known_hosts\"], \
         host_key_alias: None, host_key_policy: Strict, sudo_password: None, bastions: [], proxy_command: None, \
         connect_timeout: 10s, boot_wait: 300s, config: None, origin: None }"
    );
    let client = client(json!({"dns": {"rfc2136": {"servers": ["10.0.0.53"]}}}), USUAL);
    let expected = Rfc2136 {
        servers: vec![Server { address: "10.0.0.53".to_owned(), port: 53 }],
        key: None,
        tcp_only: false,
        timeout: Duration::from_secs(3),
        retries: 3,
    };
    assert_eq!(client.dns(), Ok(&expected));
    assert_eq!(client.artifacts, Ok(Artifacts::default()));
}

#[test]
fn finds_home_of_user() {
    check(
        json!({"ssh": {"private_key_file": "~bob/key"}}),
        USUAL,
        &["ssh.private_key_file: Cannot expand `~` in `ssh.private_key_file`"],
    );
    let homeless = &[("SSH_AUTH_SOCK", "/run/agent")];
    let unknown = "ssh.known_hosts_file: Cannot expand `~` in `ssh.known_hosts_file`";
    check(json!({"ssh": {"agent": true}}), homeless, &[unknown]);
    check(json!({"ssh": {"agent": true, "known_hosts_file": "/etc/known"}}), homeless, &[]);
}

#[test]
fn names_attribute_of_invalid_value() {
    let wrong = |path: &str| format!("{path}: Invalid value for `{path}`");
    for (ssh, path) in [
        (json!({"port": 0}), "ssh.port"),
        (json!({"user": "-l"}), "ssh.user"),
        (json!({"private_key": "~/.ssh/id"}), "ssh.private_key"),
        (json!({"private_key_file": ""}), "ssh.private_key_file"),
        (json!({"host_key_policy": "no"}), "ssh.host_key_policy"),
        (json!({"connect_timeout": "0s"}), "ssh.connect_timeout"),
        (json!({"bastions": [{"address": "-h"}]}), "ssh.bastions[0].address"),
        (json!({"bastions": [{"address": "h", "host_key": "x"}]}), "ssh.bastions[0].host_key"),
    ] {
        check(json!({ "ssh": ssh }), USUAL, &[&wrong(path)]);
    }
    let invalid_error = |path: &str| format!("{path}: Invalid type or format of `{path}`");
    check(json!({"ssh": {"port": 65536}}), USUAL, &[&invalid_error("ssh.port")]);
    check(json!({"ssh": {"boot_wait": "5"}}), USUAL, &[&invalid_error("ssh.boot_wait")]);
    check(
        json!({"connections": {"../a": {}}}),
        USUAL,
        &["connections[\"../a\"]: Invalid connection name"],
    );
}

#[test]
fn applies_settings_of_bastion() {
    let config = json!({
        "ssh": {"user": "ops", "port": 2200, "bastions": [
            {"address": "near", "port": 22},
            {"address": "far", "user": "jump", "connection": "edge"},
        ]},
        "connections": {"edge": {"user": "root", "private_key_file": "/k"}},
    });
    let client = client(config, USUAL);
    let connection = usual(&client);
    let shown = |it: &Bastion| format!("{}@{}:{}", it.user, it.address, it.port);
    let hops: Vec<_> = connection.bastions.iter().map(shown).collect();
    assert_eq!(hops, ["ops@near:22", "jump@far:22"]);
    let alone = Connection { bastions: Vec::new(), ..(*connection).clone() };
    assert_eq!(format!("{:?}", connection.bastions[0].connection), format!("{alone:?}"));
    let edge = client.connection(Some("edge"), &Path::default()).unwrap();
    assert!(Arc::ptr_eq(&connection.bastions[1].connection, &edge));
}

#[test]
fn refuses_bastion_loop() {
    let by =
        |name: &str| json!({"bastions": [{"address": "h"}, {"address": "i", "connection": name}]});
    let at = |name: &str| format!("connections[\"{name}\"].bastions[1].connection");
    let circle = |name: &str| format!("{}: Bastions form a loop", at(name));
    check(json!({"connections": {"a": by("a")}}), USUAL, &[&circle("a")]);
    let ring = json!({"connections": {"a": by("b"), "b": by("c"), "c": by("a")}});
    check(ring.clone(), USUAL, &[&circle("c")]);
    let errors = configure(&ring, USUAL).unwrap_err();
    assert!(errors.iter().next().unwrap().detail().contains("a → b → c → a"));
    let gone = "ssh.bastions[1].connection: A bastion refers to an unknown connection";
    check(json!({"ssh": by("x")}), USUAL, &[gone]);
    check(json!({"ssh": by("x"), "connections": {"x": null}}), USUAL, &[gone]);
    check(
        json!({"connections": {"a": by("b"), "b": by("c"), "c": {}}, "ssh": by("b")}),
        USUAL,
        &[],
    );
}

#[test]
fn requires_referenced_settings() {
    let asked = Path::root("members").key("a").attribute("host").attribute("connection");
    let check = |config: Json, name: Option<&str>, summary: &str, detail: &str| {
        let Err(Unresolved::Invalid(error)) = client(config, &[]).connection(name, &asked) else {
            panic!("there is a connection")
        };
        assert_eq!((error.summary(), error.path()), (summary, &asked));
        assert!(error.detail().contains(detail), "{}", error.detail());
    };
    let summary = format!("`{asked}` refers to a name that the provider block does not define");
    check(
        json!({}),
        Some("edge"),
        &summary,
        "no `connections[\"edge\"]`. `connections` has no entries.",
    );
    let a = json!({"private_key_file": "/k", "known_hosts_file": "/h"});
    check(json!({"connections": {"a": a}}), Some("b"), &summary, "Defined names: \"a\".");
    // An omitted `ssh` causes no error until a host needs the connection.
    check(json!({}), None, "`ssh` of the provider block has no SSH key", "HA_SSH_PRIVATE_KEY");
    let lookup = client(json!({}), &[]);
    assert!(matches!(lookup.dns(), Err(Unresolved::Invalid(_))));
    assert!(matches!(lookup.recovery_identity(), Err(Unresolved::Invalid(_))));
    assert!(matches!(lookup.object_store("a", &asked), Err(Unresolved::Invalid(_))));
}

#[test]
fn limits_effect_of_unknown_values() {
    let check = |config: Json, name: Option<&str>, expected: Option<&str>| {
        let found = client(config.clone(), USUAL).connection(name, &Path::default());
        let path = match found {
            Ok(_) => None,
            Err(Unresolved::Unknown(Unknown::Provider(path))) => Some(path.to_string()),
            Err(other) => panic!("{config}: {other:?}"),
        };
        assert_eq!(path.as_deref(), expected, "{config}");
    };
    check(json!({"ssh": "?"}), None, Some("ssh"));
    check(json!({"ssh": {"private_key": "?"}}), None, Some("ssh.private_key"));
    check(json!({"ssh": {"private_key": "?", "agent": true}}), None, Some("ssh.private_key"));
    check(json!({"ssh": {"agent": true, "boot_wait": "?"}}), None, Some("ssh.boot_wait"));
    check(json!({"ssh": {"bastions": "?"}}), None, Some("ssh.bastions"));
    let hop = json!({"bastions": [{"address": "?"}]});
    check(json!({"ssh": hop}), None, Some("ssh.bastions[0].address"));
    let some = json!({"a": {}, "b": {"private_key": "?"}, "c": "?"});
    let behind = |name: &str| json!({"ssh": {"bastions": [{"address": "h", "connection": name}]}, "connections": some});
    check(behind("a"), None, None);
    check(behind("b"), None, Some("connections[\"b\"].private_key"));
    check(behind("c"), None, Some("connections[\"c\"]"));
    check(behind("c"), Some("a"), None);
    check(behind("a"), Some("b"), Some("connections[\"b\"].private_key"));
    check(json!({"connections": "?"}), None, None);
    check(json!({"connections": "?"}), Some("a"), Some("connections"));
    let open =
        json!({"ssh": {"bastions": [{"address": "h", "connection": "x"}]}, "connections": "?"});
    check(open, None, Some("connections"));
    // An invalid value is reported even though another value is unknown.
    let both = json!({"ssh": {"private_key": "?", "certificate_file": "~bob/x"}});
    assert_eq!(
        reported(configure(&both, USUAL)),
        ["ssh.certificate_file: Cannot expand `~` in `ssh.certificate_file`"]
    );
}

#[test]
fn allows_other_unknown_parts() {
    let config = json!({
        "artifacts": {"etcd_url": "?"}, "dns": {"rfc2136": "?"}, "recovery_identity": "?",
        "install_directory": "?",
        "object_stores": {"a": {"s3": {"bucket": "?", "instance_role": true}}, "b": "?"},
    });
    let client = client(config, USUAL);
    let unknown = |path: &str| {
        Unresolved::Unknown(Unknown::Provider(match path.split_once('.') {
            Some((root, rest)) => Path::root(root).attribute(rest),
            None => Path::root(path),
        }))
    };
    assert_eq!(client.artifacts, Err(unknown("artifacts.etcd_url")));
    assert_eq!(client.dns(), Err(unknown("dns.rfc2136")));
    assert_eq!(client.recovery_identity(), Err(unknown("recovery_identity")));
    assert_eq!(client.install_directory(), Err(unknown("install_directory")));
    for name in ["a", "b"] {
        let store = client.object_store(name, &Path::default());
        assert!(matches!(store, Err(Unresolved::Unknown(_))), "{name}: {store:?}");
    }
}

#[test]
fn requires_one_backend_and_store_kind() {
    check(json!({"dns": {}}), &[], &["dns: `dns` has no backend"]);
    check(
        json!({"object_stores": {"a": {}, "b": null}}),
        &[],
        &["object_stores[\"a\"]: `object_stores[\"a\"]` has no backend"],
    );
    check(
        json!({"object_stores": {"a b": {"s3": {"bucket": "b", "instance_role": true}}}}),
        &[],
        &["object_stores[\"a b\"]: Invalid object store name"],
    );
}

#[test]
fn reads_install_directory() {
    let binaries = |config| client(config, USUAL).install_directory().unwrap().binaries();
    assert_eq!(binaries(json!({})), "/usr/local/lib/ha");
    assert_eq!(binaries(json!({"install_directory": "/opt/ha"})), "/opt/ha/bin");
    let refused = configure(&json!({"install_directory": "/opt/h a"}), USUAL).err().unwrap();
    assert_eq!(refused.iter().next().unwrap().path().to_string(), "install_directory");
}

#[test]
fn validates_without_environment() {
    let validated = |config: Json| {
        let schema = Settings::schema(0);
        let errors = Ha.validate(&decode(&datum(&config, schema.ty())).unwrap());
        errors.iter().map(|it| it.path().to_string()).collect::<Vec<_>>()
    };
    let none: [&str; 0] = [];
    let config = json!({
        "ssh": {}, "connections": {"a": {"agent": true}},
        "dns": {"rfc2136": {"servers": ["a"], "key_name": "ha"}},
        "object_stores": {"a": {"s3": {"bucket": "b"}}},
    });
    assert_eq!(validated(config), none);
    assert_eq!(validated(json!({"ssh": {"agent": true, "private_key": KEY}})), ["ssh.agent"]);
}

#[test]
fn hides_secrets() {
    let config = json!({
        "ssh": {"private_key": KEY, "passphrase": "hunter6", "sudo_password": "hunter7",
            "bastions": [{"address": "h"}]},
        "connections": {"a": {"private_key": KEY}},
        "dns": {"rfc2136": {"servers": ["a"], "key_name": "ha", "key_secret": "aHVudGVy"}},
        "object_stores": {"a": {"s3": {"bucket": "b", "access_key": "hunter8", "secret_key": "hunter9"}}},
        "recovery_identity": "AGE-SECRET-KEY-1HUNTER",
    });
    let settings: Settings = decode(&datum(&config, Settings::schema(0).ty())).unwrap();
    let (client, log) = logged(|| client(config, USUAL));
    let identity = client.recovery_identity().unwrap();
    assert_eq!(identity.expose(), "AGE-SECRET-KEY-1HUNTER");
    let bytes = format!("{:?}", b"hunter");
    for printed in [format!("{settings:?}"), format!("{client:?}"), format!("{client:#?}"), log] {
        let printed = printed.to_lowercase();
        for secret in ["hunter", "ahvudgvy", bytes.as_str()] {
            assert!(!printed.contains(secret), "{secret} is in {printed}");
        }
    }
}

#[test]
fn names_caller() {
    let user = |name: &str| (name == "USER").then(|| "ada".to_owned());
    let (begin, end) = ("ada@", format!(", process {}", std::process::id()));
    let caller = caller(&user);
    assert!(caller.starts_with(begin) && caller.ends_with(&end), "{caller}");
}
