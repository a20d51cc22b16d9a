//! Tests of SSH authentication and of sudo.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use harness::lab::program::{run, text};
use harness::lab::{ECHO_PASSWORD, Lab, PASSWORD};
use harness::processes::within;
use host::ssh::{Connection, Identities, Key};
use secrecy::SecretString;
use tempfile::TempDir;

use super::{
    AGENT_DIRECTORY, WRONG, as_user, configure, connection, fails, has_no_agent, keygen, public,
    show, target, works,
};

/// An ssh-agent with keys, which is killed on drop.
pub(super) struct SshAgent {
    process: Child,
    socket: PathBuf,
    _directory: TempDir,
}

impl SshAgent {
    pub(super) fn with(keys: &[&Path]) -> Self {
        let directory = tempfile::tempdir().unwrap();
        let socket = directory.path().join("socket");
        let mut command = Command::new("ssh-agent");
        command.arg("-D").arg("-a").arg(&socket).stdout(Stdio::null());
        let process = command.spawn().unwrap();
        assert!(within(Duration::from_secs(5), || socket.exists()));
        for key in keys {
            let mut add = Command::new("ssh-add");
            let added = add.arg(key).env("SSH_AUTH_SOCK", &socket).output().unwrap();
            assert!(added.status.success(), "{}", text(&added));
        }
        Self { process, socket, _directory: directory }
    }

    pub(super) fn key(&self, only: Option<&str>) -> Key {
        Key::Agent { socket: self.socket.clone(), key: only.map(String::from) }
    }
}

impl Drop for SshAgent {
    fn drop(&mut self) {
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}

#[test]
fn logs_in_or_explains_failure() {
    let Some(lab) = Lab::with_plain_hosts(1) else { return };
    let to = |change: &dyn Fn(&mut Connection)| {
        let mut connection = connection(&lab);
        change(&mut connection);
        target(&lab, 0, connection)
    };
    let began = Instant::now();
    works(&to(&|_| ()));
    eprintln!("first contact: {:?}", began.elapsed());
    let list_agents = format!("find {AGENT_DIRECTORY} -type f -printf '%p %m %U %T@\\n'");
    let first = lab.ssh(0, &list_agents);
    assert!(first.contains("/ha-agent 755 0 ") && first.lines().count() == 1, "{first}");
    let began = Instant::now();
    let text = fs::read_to_string(lab.key()).unwrap();
    works(&to(&|it| it.key = Key::Text(text.clone().into())));
    eprintln!("second contact: {:?}", began.elapsed());
    assert_eq!(lab.ssh(0, &list_agents), first, "it was placed again");
    let saved = lab.directory().join("saved");
    fs::write(&saved, format!("\u{feff}{}", text.replace('\n', "\r\n"))).unwrap();
    works(&to(&|it| it.key = Key::File(saved.clone())));
    works(&to(&|it| it.key = Key::Text(text.replace('\n', "\\n").into())));
    has_no_agent(&lab, 0);

    let encrypted = lab.directory().join("encrypted");
    fs::copy(lab.key(), &encrypted).unwrap();
    keygen(&["-p", "-P", "", "-N", "lab-passphrase", "-f", &show(&encrypted)]);
    let with = |passphrase: Option<&str>| {
        to(&|it| {
            it.key = Key::File(encrypted.clone());
            it.passphrase = passphrase.map(SecretString::from);
        })
    };
    works(&with(Some("lab-passphrase")));
    fails(&with(None), false, "is encrypted: set `passphrase`");
    fails(&with(Some(WRONG)), false, "cannot be decrypted with this `passphrase`");

    let other = lab.directory().join("other");
    keygen(&["-t", "ed25519", "-N", "", "-f", &show(&other)]);
    fails(&to(&|it| it.key = Key::File(other.clone())), false, "is not accepted for this user");
    fails(&to(&|it| it.key = Key::File("/none".into())), false, "/none cannot be read");
    let half = other.with_extension("pub");
    fails(
        &to(&|it| it.key = Key::File(half.clone())),
        false,
        "a public key was given instead of a private key",
    );
    fails(&to(&|it| it.user = "nobody-here".to_owned()), false, "nobody-here@");
    fails(&to(&|it| it.user = "-l".to_owned()), false, "is not a valid user name");

    let agent = SshAgent::with(&[&other, &accepted_key(&lab, "rsa", "2048")]);
    works(&to(&|it| it.key = agent.key(None)));

    let agent = SshAgent::with(&[&other, &lab.key()]);
    works(&to(&|it| it.key = agent.key(None)));
    works(&to(&|it| it.key = agent.key(Some(&public(&lab.key())))));
    // An encrypted `IdentityFile` works if the ssh-agent holds that key.
    let by = |agent: Option<&SshAgent>| {
        let (files, agent) = (vec![encrypted.clone()], agent.map(|it| it.socket.clone()));
        let identities = Identities { files, agent, is_only: true };
        to(&|it| it.key = Key::Identities(identities.clone()))
    };
    works(&by(Some(&agent)));
    fails(&by(None), false, "is encrypted: set `passphrase`");
    let listed = run("ssh-keygen", &["-l", "-f", &show(&lab.key())]).unwrap();
    let fingerprint = listed.split(' ').nth(1).unwrap().to_owned();
    works(&to(&|it| it.key = agent.key(Some(&fingerprint))));
    fails(&to(&|it| it.key = agent.key(Some(&public(&other)))), false, "is not accepted");
    fails(&to(&|it| it.key = agent.key(Some("SHA256:none"))), false, "holds no usable key");
    let many: Vec<_> = (0..7).map(|it| lab.directory().join(format!("many{it}"))).collect();
    for it in &many {
        keygen(&["-t", "ed25519", "-N", "", "-f", &show(it)]);
    }
    let crowd = SshAgent::with(&many.iter().map(PathBuf::as_path).collect::<Vec<_>>());
    fails(&to(&|it| it.key = crowd.key(None)), false, "Too many authentication failures");
    drop(agent);
    let gone = Key::Agent { socket: crowd.socket.with_extension("gone"), key: None };
    fails(&to(&|it| it.key = gone.clone()), false, "cannot be reached");
    has_no_agent(&lab, 0);
}

/// Generates a key and authorises it on the first host.
fn accepted_key(lab: &Lab, kind: &str, bits: &str) -> PathBuf {
    let key = lab.directory().join(kind);
    keygen(&["-t", kind, "-b", bits, "-N", "", "-f", &show(&key)]);
    let keys = lab.hosts[0].root().join("root/.ssh/authorized_keys");
    let more = format!("{}\n{}\n", fs::read_to_string(&keys).unwrap(), public(&key));
    fs::write(&keys, more).unwrap();
    key
}

#[test]
fn logs_in_with_key_file_of_any_format() {
    let Some(lab) = Lab::with_plain_hosts(1) else { return };
    let [rsa, ecdsa] = [("rsa", "2048"), ("ecdsa", "256")].map(|it| accepted_key(&lab, it.0, it.1));
    let with = |key: &Path, passphrase: Option<&str>| {
        let (key, passphrase) = (Key::File(key.to_owned()), passphrase.map(SecretString::from));
        target(&lab, 0, Connection { key, passphrase, ..connection(&lab) })
    };
    let mut old = "";
    for format in ["RFC4716", "PEM", "PKCS8"] {
        keygen(&["-p", "-P", old, "-N", "", "-m", format, "-f", &show(&rsa)]);
        works(&with(&rsa, None));
        old = "lab-passphrase";
        keygen(&["-p", "-P", "", "-N", old, "-m", format, "-f", &show(&rsa)]);
        works(&with(&rsa, Some(old)));
        fails(&with(&rsa, Some(WRONG)), false, "cannot be decrypted with this `passphrase`");
    }
    let mut old = "";
    for format in ["PEM", "PKCS8"] {
        let new = "lab-passphrase";
        keygen(&["-p", "-P", old, "-N", new, "-m", format, "-f", &show(&ecdsa)]);
        works(&with(&ecdsa, Some(new)));
        old = new;
    }
    let short = lab.directory().join("short");
    keygen(&["-t", "rsa", "-b", "1024", "-N", "", "-f", &show(&short)]);
    fails(&with(&short, None), false, "has 1024 bits");
}

#[test]
fn names_missing_host_key_kind() {
    let Some(lab) = Lab::with_plain_hosts(1) else { return };
    lab.ssh(0, "test -e /etc/ssh/ssh_host_rsa_key || ssh-keygen -q -t rsa -N '' -f /etc/ssh/ssh_host_rsa_key");
    configure(&lab, 0, "HostKey /etc/ssh/ssh_host_rsa_key");
    fails(&target(&lab, 0, connection(&lab)), false, "Run `ssh-keygen -A` on it");
}

#[test]
fn logs_in_with_certificate() {
    let Some(lab) = Lab::with_plain_hosts(1) else { return };
    let [ca, key, rsa] = ["authority", "other", "rsa"].map(|it| lab.directory().join(it));
    for (it, kind) in [(&ca, "ed25519"), (&key, "ed25519"), (&rsa, "rsa")] {
        keygen(&["-t", kind, "-N", "", "-f", &show(it)]);
    }
    // `ssh-add` also loads a certificate that is next to the key. This copy of the key has none.
    let bare = lab.directory().join("bare");
    fs::copy(&key, &bare).unwrap();
    for it in [&key, &rsa] {
        let public = format!("{}.pub", show(it));
        keygen(&["-s", &show(&ca), "-I", "lab", "-n", "root", &public]);
    }
    fs::write(lab.hosts[0].root().join("etc/ssh/authority.pub"), public(&ca)).unwrap();
    configure(&lab, 0, "TrustedUserCAKeys /etc/ssh/authority.pub");

    let with = |key: Key, certificate: Option<&str>| {
        let certificate_file = certificate.map(|it| lab.directory().join(it));
        target(&lab, 0, Connection { key, certificate_file, ..connection(&lab) })
    };
    let certificate = Some("other-cert.pub");
    works(&with(Key::File(key.clone()), certificate));
    works(&with(Key::File(rsa.clone()), Some("rsa-cert.pub")));
    fails(&with(Key::File(key.clone()), None), false, "is not accepted for this user");
    fails(&with(Key::File(lab.key()), certificate), false, "does not match the private key");
    fails(&with(Key::File(key.clone()), Some("none")), false, "none cannot be read");
    let (knows_the_key, knows_both) = (SshAgent::with(&[&bare]), SshAgent::with(&[&key]));
    works(&with(knows_the_key.key(None), certificate));
    fails(&with(knows_the_key.key(None), None), false, "is not accepted for this user");
    works(&with(knows_both.key(None), certificate));
    works(&with(knows_both.key(None), None));
}

#[test]
fn becomes_root_with_sudo() {
    let Some(lab) = Lab::with_plain_hosts(1) else { return };
    let with = |user: &str, password: Option<&str>| {
        let sudo_password = password.map(SecretString::from);
        target(&lab, 0, Connection { sudo_password, ..as_user(&lab, user) })
    };
    works(&with("ops", None));
    // sudo does not ask for the password, so the password must not reach the agent's input.
    works(&with("ops", Some(PASSWORD)));
    // A password that sudo did not ask for would end up in its input log.
    lab.ssh(0, "echo 'Defaults log_input, iolog_flush' >/etc/sudoers.d/log");
    works(&with("ops", Some(PASSWORD)));
    let logs = "find /var/log/sudo-io -name stdin";
    assert_ne!(lab.ssh(0, logs), "");
    let found = format!("{logs} -exec zcat -f {{}} + | grep -acf <({ECHO_PASSWORD}) || true");
    assert_eq!(lab.ssh(0, &found).trim(), "0");
    lab.ssh(0, "rm /etc/sudoers.d/log");
    works(&with("opspw", Some(PASSWORD)));
    fails(&with("opspw", Some(WRONG)), false, "sudo does not accept `sudo_password`");
    let printed = fails(&with("opspw", None), false, "only from HA_SUDO_PASSWORD: ");
    assert!(printed.contains("password is required"), "{printed}");
    // A shell trace prints sudo's command line, which contains the prompt.
    let bashrc = lab.hosts[0].root().join("home/opspw/.bashrc");
    fs::write(&bashrc, "set -x\n").unwrap();
    works(&with("opspw", Some(PASSWORD)));
    lab.ssh(0, "chsh -s /usr/sbin/nologin ops");
    let printed = fails(&with("ops", None), false, "before it ran the provider's command");
    assert!(printed.contains("not available"), "{printed}");
    lab.ssh(0, "chsh -s /bin/sh ops");
    works(&with("ops", None));
    has_no_agent(&lab, 0);
}

mod soak {
    use super::*;

    /// sudo-rs has a different prompt. Debian 13 offers it in addition to sudo, and Ubuntu 25.10 uses it instead.
    #[test]
    fn becomes_root_with_sudo_rs() {
        let Some(lab) = Lab::with_sudo_rs() else { return };
        lab.ssh(0, "install -m 4755 $(readlink -f $(command -v sudo-rs)) /usr/bin/sudo");
        let with = |user: &str, password: Option<&str>| {
            let sudo_password = password.map(SecretString::from);
            target(&lab, 0, Connection { sudo_password, ..as_user(&lab, user) })
        };
        works(&with("ops", None));
        works(&with("ops", Some(PASSWORD)));
        works(&with("opspw", Some(PASSWORD)));
        fails(&with("opspw", Some(WRONG)), false, "sudo does not accept `sudo_password`");
        fails(&with("opspw", None), false, "or set `sudo_password`");
        has_no_agent(&lab, 0);
    }
}
