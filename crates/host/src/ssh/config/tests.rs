//! Table-driven tests that configuration files resolve to the same destination as in ssh.

use std::fs;
use std::path::Path;
use std::time::Duration;

use proptest::prelude::*;
use tempfile::TempDir;

use super::*;
use crate::InstallDirectory;
use crate::ssh::HostKeyPolicy;

/// Creates a temporary home directory with the given files in `.ssh`.
fn home(files: &[(&str, &str)]) -> TempDir {
    let home = tempfile::tempdir().unwrap();
    for (name, text) in files {
        let path = home.path().join(".ssh").join(name);
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        fs::write(path, text).unwrap();
    }
    home
}

fn connection(home: &Path, settled: &[Keyword]) -> Connection {
    let files = vec![home.join(".ssh/id_ed25519")];
    let config = ConfigFile {
        path: home.join(".ssh/config"),
        home: home.to_owned(),
        local_user: "ada".to_owned(),
        shell: "/bin/sh".to_owned(),
        agent: None,
        settled: settled.to_vec(),
    };
    Connection {
        user: "root".to_owned(),
        port: 22,
        key: Key::Identities(Identities { files, agent: None, is_only: false }),
        passphrase: None,
        certificate_file: None,
        known_hosts_files: vec![home.join(".ssh/known_hosts"), SYSTEM_KNOWN_HOSTS.into()],
        host_key_alias: None,
        host_key_policy: HostKeyPolicy::Strict,
        sudo_password: None,
        bastions: Vec::new(),
        proxy_command: None,
        connect_timeout: Duration::from_secs(10),
        boot_wait: Duration::ZERO,
        config: Some(config),
        origin: None,
    }
}

fn ask(home: &Path, host: &str, connection: Connection) -> Result<Target, String> {
    let (address, user) = (host.to_owned(), connection.user.clone());
    let (port, connection) = (connection.port, Arc::new(connection));
    let install_directory = InstallDirectory::default();
    let target = Target {
        address,
        port,
        user,
        host_key: None,
        previous_host_key: None,
        connection,
        install_directory,
    };
    locate(target, &[]).map_err(|it| it.to_string().replace(&home.display().to_string(), "~"))
}

/// Formats the target as `ops@10.0.0.1:22`, followed by its bastions.
fn shown(target: &Target) -> String {
    let hop = |it: &Bastion| format!(" via {}@{}:{}", it.user, it.address, it.port);
    let hops: String = target.connection.bastions.iter().map(hop).collect();
    format!("{}@{}:{}{hops}", target.user, target.address, target.port)
}

#[track_caller]
fn check(config: &str, host: &str, expected: &str) {
    let home = home(&[("config", config)]);
    let found = ask(home.path(), host, connection(home.path(), &[]));
    let found = found.map_or_else(|it| it, |it| shown(&it));
    assert_eq!(found, expected, "{host} in {config:?}");
}

#[test]
fn takes_first_value_of_matching_blocks() {
    let config =
        "User all\nHost a b\n  Port 1\n\tHostName=10.0.0.1\nhost *\n  port = 2\n  User last\n";
    check(config, "a", "all@10.0.0.1:1");
    check(config, "c", "all@c:2");
    check("Host db-* !db-9\nPort 1", "db-1", "root@db-1:1");
    check("Host db-* !db-9\nPort 1", "db-9", "root@db-9:22");
    check("Host !db-9 db-*\nPort 1", "db-9", "root@db-9:22");
    check("Host db-?\nPort 1", "db-10", "root@db-10:22");
    check("Host a # not b\nPort 1 # or 2\n#Port 3", "a", "root@a:1");
    check("Host a\nHostName %h.example.com\nUser \"%u %%\"", "a", "ada %@a.example.com:22");
    check("\u{feff}Host a\r\n  Port 1\r\n", "a", "root@a:1");
    check("Host a\r  Port 1\r", "a", "root@a:1");
    check("Compression yes\nLocalCommand 'x\nHost a\nPort 1", "a", "root@a:1");
    check("", "a", "root@a:22");
}

#[test]
fn follows_jumps() {
    check("Host a\nProxyJump b", "a", "root@a:22 via root@b:22");
    check("Host a\nProxyJump ops@b:2,[::1]:3", "a", "root@a:22 via ops@b:2 via root@[::1]:3");
    check("Host a\nProxyJump ssh://ops@b:2/", "a", "root@a:22 via ops@b:2");
    let chain = "Host a\nProxyJump b,c\nHost b\nHostName 10.0.0.2\nProxyJump d\nHost c\nUser x\nProxyJump e\n";
    check(chain, "a", "root@a:22 via root@d:22 via root@10.0.0.2:22 via x@c:22");
    check("Host b\nProxyJump none\nHost *\nProxyJump b", "a", "root@a:22 via root@b:22");
    let endless = "~/.ssh/config, line 2: the `ProxyJump` chain forms a loop or is too long";
    check("Host *\nProxyJump b", "a", endless);
    check("Host a\nProxyCommand none\nProxyJump b", "a", "root@a:22");
    check("Host a\nProxyJump b\nProxyCommand nc", "a", "root@a:22 via root@b:22");
    check("Host c\nProxyCommand nc", "a", "root@a:22");
}

/// Returns the expanded proxy command of the first hop, with `|` between its words.
fn first_command(target: &Target) -> Option<String> {
    let (address, port, user, connection) = match target.connection.bastions.first() {
        Some(it) => (&it.address, it.port, &it.user, &it.connection),
        None => (&target.address, target.port, &target.user, &target.connection),
    };
    Some(connection.proxy_command.as_ref()?.expand(address, port, user).unwrap().join("|"))
}

#[test]
fn runs_proxy_command_of_first_hop() {
    let check = |config: &str, route: &str, line: Option<&str>| {
        let home = home(&[("config", config)]);
        let found = ask(home.path(), "a", connection(home.path(), &[])).unwrap();
        assert_eq!(shown(&found), route, "{config}");
        let expected = line.map(|it| format!("/bin/sh|-c|exec {it}"));
        assert_eq!(first_command(&found), expected, "{config}");
    };
    let tokens = "HostName i-1\nPort 2\nUser ops\nProxyCommand relay %r@%h:%p %n %%";
    check(tokens, "ops@i-1:2", Some("relay ops@i-1:2 a %"));
    check("ProxyCommand=sh -c \"x  ${Y}\" # it's", "root@a:22", Some("sh -c \"x  ${Y}\" # it's"));
    check("ProxyCommand one\nProxyCommand two\nProxyJump b", "root@a:22", Some("one"));
    check("ProxyCommand None\nProxyCommand relay", "root@a:22", None);
    check("ProxyJump none\nProxyCommand relay", "root@a:22", None);
    let jumps = "Host a\nProxyJump b,c\nHost b\nHostName i-2\nHost *\nProxyCommand relay %h %n";
    check(jumps, "root@a:22 via root@i-2:22 via root@c:22", Some("relay i-2 b"));
}

#[test]
fn refuses_invalid_proxy_command() {
    let invalid = "~/.ssh/config, line 1: `ProxyCommand` must name a program, and may use only the tokens `%h`, `%p`, `%r`, `%n` and `%%`";
    check("ProxyCommand relay %d", "a", invalid);
    check("ProxyCommand", "a", invalid);
}

#[test]
fn prefers_proxy_command_attribute_to_file() {
    for config in ["HostName i-1\nProxyCommand file", "HostName i-1\nProxyJump b"] {
        let home = home(&[("config", config)]);
        let words = ["own", "%h", "%n"].map(str::to_owned).to_vec();
        let proxy_command = Some(ProxyCommand::new(words));
        let own = Connection { proxy_command, ..connection(home.path(), &[]) };
        let found = ask(home.path(), "a", own).unwrap();
        assert_eq!(first_command(&found).as_deref(), Some("own|i-1|a"), "{config}");
    }
}

#[test]
fn hides_proxy_command_and_ignores_it_with_bastions() {
    let home = home(&[("config", "ProxyCommand relay hunter2")]);
    let found = ask(home.path(), "a", connection(home.path(), &[])).unwrap();
    assert!(!format!("{found:?}").contains("hunter2"), "{found:?}");
    let direct = ask(home.path(), "a", connection(home.path(), &[Keyword::ProxyJump])).unwrap();
    assert_eq!(first_command(&direct), None);
}

#[test]
fn judges_match_blocks() {
    check("Match all\nPort 1", "a", "root@a:1");
    check("Match host a,b\nPort 1", "a", "root@a:1");
    check("Match !host a\nPort 1", "a", "root@a:22");
    check("Host a\nHostName b\nMatch host b originalhost=a\nPort 1", "a", "root@b:1");
    check("Match user root localuser ada\nPort 1", "a", "root@a:1");
    check("Match user x\nPort 1", "a", "root@a:22");
    check("Match exec \"test x\" host b\nPort 1", "a", "root@a:22");
    check("Match exec \"test x\"\nForwardAgent yes\nHost a\nPort 1", "a", "root@a:1");
    let unclear =
        "~/.ssh/config, line 1: the provider cannot evaluate `Match exec`, which sets Port";
    check("Match exec \"test x\"\nPort 1", "a", unclear);
    check("Host a\nPort 22\nMatch exec \"test x\"\nPort 1", "a", "root@a:22");
    check("Match exec \"test x\"\nIdentityFile k\nIdentitiesOnly yes", "a", "root@a:22");
}

#[test]
fn names_invalid_line() {
    check("Host a\nPort x", "a", "~/.ssh/config, line 2: `Port` has no valid value");
    check("Host a\nPort", "a", "~/.ssh/config, line 2: `Port` has no valid value");
    check("\nHost \"a", "a", "~/.ssh/config, line 2: a quote is not closed");
    let token = "~/.ssh/config, line 1: `%C` is not supported";
    let home = home(&[("config", "IdentityFile ~/%C")]);
    let error = ask(home.path(), "a", connection(home.path(), &[])).unwrap_err();
    assert!(error.starts_with(token), "{error}");
    fs::remove_file(home.path().join(".ssh/config")).unwrap();
    let error = ask(home.path(), "a", connection(home.path(), &[])).unwrap_err();
    assert_eq!(error, "~/.ssh/config cannot be read");
}

#[test]
fn reads_included_files() {
    let home = home(&[
        ("config", "Include conf.d/*.conf ~/.ssh/gone\nHost a\nInclude own\nHost *\nUser last\n"),
        ("conf.d/2.conf", "Host a\nPort 2"),
        ("conf.d/1.conf", "Host b\nPort 1"),
        ("conf.d/.3.conf", "Port 3"),
        ("own", "HostName own\nHost b\nUser wrong\n"),
        ("loop", "Include loop"),
    ]);
    let shown = |host| shown(&ask(home.path(), host, connection(home.path(), &[])).unwrap());
    assert_eq!((shown("a"), shown("b")), ("last@own:2".to_owned(), "last@b:1".to_owned()));
    fs::write(home.path().join(".ssh/config"), "Include loop").unwrap();
    let error = ask(home.path(), "a", connection(home.path(), &[])).unwrap_err();
    assert_eq!(
        error,
        "~/.ssh/loop, line 1: `Include` directives form a loop or are nested too deeply"
    );
}

#[test]
fn finds_keys_and_known_hosts() {
    let config = "Host a\nIdentityFile \"~/k 1\"\nIdentityFile %d/%r-%n\nIdentitiesOnly yes\n\
                  UserKnownHostsFile ~/h1 /h2\nHostKeyAlias alias\n";
    let home = home(&[("config", config)]);
    let at = |name: &str| home.path().join(name);
    let found = ask(home.path(), "a", connection(home.path(), &[])).unwrap().connection;
    let Key::Identities(keys) = &found.key else { panic!("{:?}", found.key) };
    assert_eq!((&keys.files, keys.is_only), (&vec![at("k 1"), at("root-a")], true));
    assert_eq!(found.known_hosts_files, [at("h1"), "/h2".into(), SYSTEM_KNOWN_HOSTS.into()]);
    assert_eq!(found.host_key_alias.as_deref(), Some("alias"));
    let origin = found.origin.as_deref().unwrap();
    assert!(origin.contains("/.ssh/config sets for a: IdentityFile ~/k 1, "), "{origin}");

    let other = ask(home.path(), "b", connection(home.path(), &[])).unwrap().connection;
    let usual = connection(home.path(), &[]);
    assert_eq!(format!("{:?}", other.key), format!("{:?}", usual.key));
    assert_eq!(other.known_hosts_files, usual.known_hosts_files);
    assert!(other.origin.as_deref().unwrap().ends_with("/.ssh/config has no settings for b"));
}

#[test]
fn ignores_latin1_outside_used_values() {
    let check = |config: &[u8], expected: &str| {
        let home = home(&[("config", "")]);
        fs::write(home.path().join(".ssh/config"), config).unwrap();
        let found = ask(home.path(), "a", connection(home.path(), &[]));
        assert_eq!(found.map_or_else(|it| it, |it| shown(&it)), expected, "{config:?}");
    };
    check(b"# B\xfcro\nHost a # M\xfcller\nPort 1 # gr\xfcn\n", "root@a:1");
    check(b"Host b\xfcro\nUser j\xfcrgen\nHost a\nPort 1\n", "root@a:1");
    let refused = "~/.ssh/config, line 2: the value is not UTF-8; save the file as UTF-8";
    check(b"Host a\nUser j\xfcrgen\n", refused);
    check(b"Host a\nInclude b\xfcro\n", refused);
    check(b"# B\xfcro\rHost a\rPort 1\r", "root@a:1");
}

#[test]
fn refuses_utf16_without_byte_order_mark() {
    let home = home(&[("config", "H\0o\0s\0t\0 \0a\0\n\0")]);
    let error = ask(home.path(), "a", connection(home.path(), &[])).map(drop).unwrap_err();
    assert!(error.starts_with("~/.ssh/config cannot be read"), "{error}");
}

#[test]
fn prefers_attributes_to_file() {
    let config = "Host *\nUser file\nPort 1\nIdentityFile k\nProxyCommand nc\nHost jump\nHostName 10.0.0.9\n";
    let home = home(&[("config", config)]);
    let settled = [Keyword::User, Keyword::IdentityFile, Keyword::ProxyJump];
    let base = Connection {
        user: "ops".to_owned(),
        key: Key::File("/own".into()),
        ..connection(home.path(), &settled)
    };
    let jump = Bastion {
        address: "jump".to_owned(),
        port: 7,
        user: "ops".to_owned(),
        host_key: None,
        connection: Arc::new(base.clone()),
        settled: vec![Keyword::Port],
    };
    let found = ask(home.path(), "a", Connection { bastions: vec![jump], ..base }).unwrap();
    assert_eq!(shown(&found), "ops@a:1 via ops@10.0.0.9:7");
    assert!(matches!(&found.connection.key, Key::File(_)));
    let plain = Connection { config: None, ..connection(home.path(), &[]) };
    assert_eq!(shown(&ask(home.path(), "jump", plain).unwrap()), "root@jump:22");
}

proptest! {
    #[test]
    fn agrees_with_plain_search(blocks in prop::collection::vec(("!?[ab*]", "!?[ab*?]", 1..9_u16), 0..5)) {
        let text = blocks.iter().map(|(one, other, port)| format!("Host {one} {other}\nPort {port}\n"));
        let home = home(&[("config", text.collect::<String>().as_str())]);
        let is_about = |pattern: &str| !pattern.starts_with('!') && pattern != "b";
        let excludes = |pattern: &str| pattern.starts_with('!') && pattern != "!b";
        let first = blocks.iter().find(|(one, other, _)| {
            (is_about(one) || is_about(other)) && !excludes(one) && !excludes(other)
        });
        let found = ask(home.path(), "a", connection(home.path(), &[])).unwrap();
        prop_assert_eq!(found.port, first.map_or(22, |(_, _, port)| *port));
    }

    #[test]
    fn survives_any_file(
        lines in prop::collection::vec("(Host|Match|match all|Port|User|ProxyJump|ProxyCommand|IdentityFile|Include|\\PC{0,3})[ =]?(\\PC{0,9}|[a*!?%h,:@'\" ]{0,9})", 0..9),
        host in "[a-c.:]{1,5}",
    ) {
        let home = home(&[("config", lines.join("\n").as_str())]);
        let _ = ask(home.path(), &host, connection(home.path(), &[]));
    }
}
