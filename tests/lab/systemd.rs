//! Tests of the agent with the systemd and the package manager of a real host.

use std::env;
use std::sync::Arc;
use std::time::Duration;

use formats::service::{
    Definition, Secrets, Service, environment_path, render, render_environment,
};
use harness::lab::Lab;
use harness::processes::until;
use host::messages::service_request::Action;
use host::{File, Hosts, Locked, Target, Transport, WaitPolicy};

use crate::ssh::{block_on, root};

/// Strings that systemd, a shell or a line parser might misinterpret.
const HOSTILE: [&str; 16] = [
    "",
    " ",
    " a b ",
    "'",
    "\"",
    "\\",
    "\\n\\x41\\",
    "%",
    "%%h %i",
    "$HOME ${HOME} $$",
    ";",
    "#",
    "-",
    "@!:+",
    "ü ☃ 🦀",
    "a=b\u{a0}*?[~",
];

/// A script that prints a line and keeps running.
const PROGRAM: &str = "echo \"it is printed ☃\"; while :; do sleep 60; done";

async fn lock(lab: &Lab) -> Locked {
    let agents = env::var_os("HA_AGENT_DIRECTORY").expect("`make lab` builds the agents");
    let hosts = Arc::new(Hosts::new("lab".to_owned(), Some(agents.into())));
    let target = Target { name: "a".parse().unwrap(), transport: Transport::Ssh(root(lab, 0)) };
    hosts.connect(&target, WaitPolicy::Once).await.unwrap().lock("lab", 0).await.unwrap()
}

#[test]
fn runs_services_and_installs_packages() {
    let Some(lab) = Lab::with_plain_hosts(1) else { return };
    make_repository(&lab);
    block_on(async {
        let host = lock(&lab).await;
        hostile_strings_arrive(&lab, &host).await;
        assert!(host.ensure_packages(&["lab-package"]).await.unwrap());
        assert!(!host.ensure_packages(&["lab-package"]).await.unwrap());
        let unknown = host.ensure_packages(&["lab-none"]).await.unwrap_err().to_string();
        assert!(unknown.contains("Unable to locate package lab-none"), "{unknown}");
    });
    assert_eq!(lab.ssh(0, "cat /usr/share/lab-package"), "it is here\n");
}

async fn hostile_strings_arrive(lab: &Lab, host: &Locked) {
    let mut service = Service::new("hostile", "Gets what a reader of units may mistake", "/bin/sh");
    service.arguments =
        ["-c", PROGRAM, "name"].iter().chain(&HOSTILE).map(|&it| it.to_owned()).collect();
    let variable =
        |(number, value): (usize, &&str)| (format!("HOSTILE_{number}"), (*value).to_owned());
    service.environment = HOSTILE.iter().enumerate().map(variable).collect();
    // The `sleep` child does not receive the stop signal.
    service.stop_timeout = Duration::from_secs(1);
    let definition = Definition::new(service).unwrap();
    let path = format!("/etc/systemd/system/{}", definition.unit());
    let content = render(&definition).into_bytes();
    host.put(File { path, content, mode: 0o644, ..File::default() }).await.unwrap();
    let path = environment_path(&definition.unit());
    let content = render_environment(&definition, &Secrets::default()).into_bytes();
    host.put(File { path, content, mode: 0o600, ..File::default() }).await.unwrap();
    host.service(Action::ReadUnits, "").await.unwrap();
    let unit = host.service(Action::Start, &definition.unit()).await.unwrap().unwrap();
    assert_eq!((unit.load.as_str(), unit.active.as_str()), ("loaded", "active"));

    let process = "/proc/$(systemctl show -p MainPID --value hostile)";
    let split = |what: &str| -> Vec<String> {
        let text = lab.ssh(0, &format!("cat {process}/{what}"));
        text.trim_end_matches('\0').split('\0').map(str::to_owned).collect()
    };
    // Only the arguments are compared, because the program's path may differ.
    assert_eq!(split("cmdline")[1..], definition.arguments);
    let environment = split("environ");
    for (name, value) in &definition.environment {
        assert!(environment.contains(&format!("{name}={value}")), "{name}: {environment:?}");
    }
    let printed =
        || lab.ssh(0, "journalctl -o cat -u hostile").contains("it is printed").then_some(());
    until("the line in the journal", printed);
    let log = host.logs("hostile.service", 10).await.unwrap();
    assert!(log.contains("it is printed ☃"), "{log}");
    host.service(Action::Stop, &definition.unit()).await.unwrap();
}

/// Creates a local repository with one package, as the host's only apt source.
fn make_repository(lab: &Lab) {
    let control = "Package: lab-package\\nVersion: 1.0\\nArchitecture: all\\nMaintainer: lab <lab@example.test>\\n\
                   Description: for a test\\n";
    lab.ssh(
        0,
        &format!(
            "set -e; rm -rf /etc/apt/sources.list /etc/apt/sources.list.d/*\n\
             mkdir -p /srv/packages /srv/tree/DEBIAN /srv/tree/usr/share; cd /srv/packages\n\
             printf '{control}' >/srv/tree/DEBIAN/control; echo it is here >/srv/tree/usr/share/lab-package\n\
             dpkg-deb --build --root-owner-group /srv/tree lab-package.deb\n\
             {{ printf '{control}'; echo Filename: ./lab-package.deb; echo Size: $(stat -c %s lab-package.deb)\n\
             echo SHA256: $(sha256sum lab-package.deb | cut -d ' ' -f 1); }} >Packages\n\
             echo 'deb [trusted=yes] file:/srv/packages ./' >/etc/apt/sources.list"
        ),
    );
}

/// A script that creates a repository for dnf and zypper, with dummies of the load balancer's packages. Both need at least one installed
/// package, and Debian's rpm keeps its database in the user's home directory by default.
const RPM_REPOSITORY: &str = r#"set -e
mkdir -p /srv/rpm /etc/rpm /etc/yum.repos.d /etc/zypp/repos.d; cd /srv/rpm
echo '%_dbpath /var/lib/rpm' >/etc/rpm/macros
for name in filesystem haproxy keepalived; do
    printf "Name: $name\nVersion: 1.0\nRelease: 1\nSummary: for a test\nLicense: MIT\nBuildArch: noarch\n%%description\n%%files\n" >spec
    rpmbuild -bb --quiet --define '_rpmdir /srv/rpm' --define '_topdir /tmp' spec
done
createrepo_c --quiet .
printf '[lab]\nname=lab\nbaseurl=file:///srv/rpm\ngpgcheck=0\n' | tee /etc/yum.repos.d/lab.repo >/etc/zypp/repos.d/lab.repo
rpm --install noarch/filesystem-1.0-1.noarch.rpm"#;

mod soak {
    use super::*;

    #[test]
    fn installs_packages_by_dnf_and_zypper() {
        let Some(lab) = Lab::with_rpm(1) else { return };
        lab.ssh(0, RPM_REPOSITORY);
        block_on(async {
            let host = lock(&lab).await;
            for (distribution, program) in [("fedora", "dnf"), ("rhel", "dnf5"), ("sles", "zypper")]
            {
                // Some hosts have dnf only under the name dnf5.
                let name = format!("test {program} != dnf5 || mv /usr/bin/dnf /usr/bin/dnf5");
                lab.ssh(
                    0,
                    &format!("rm /etc/os-release; echo ID={distribution} >/etc/os-release; {name}"),
                );
                let names = ["haproxy", "keepalived"];
                assert!(host.ensure_packages(&names).await.unwrap(), "{program}");
                assert!(!host.ensure_packages(&names).await.unwrap(), "{program}");
                assert_eq!(lab.ssh(0, "rpm --query haproxy keepalived").lines().count(), 2);
                lab.ssh(0, "rpm --erase haproxy keepalived");
                let unknown = host.ensure_packages(&["lab-none"]).await.unwrap_err().to_string();
                assert!(unknown.contains("lab-none"), "{unknown}");
            }
        });
    }
}
