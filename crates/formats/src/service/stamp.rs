//! Stable text form of a service. Hosts store its digest to detect whether a process was started with the current unit.
//!
//! The text is a stored format: every name and spelling below must stay, even if fields and types are renamed. Write a new field only
//! when it differs from its default, or else upgrading the provider would restart every member.

use std::fmt;

use super::{Hardening, Restart, Service, Signal, Start};

/// Returns the stamp text of a service, in version 1 of the format.
pub fn stamp_text(service: &Service) -> String {
    format!("{:?}", Stored(service))
}

struct Stored<'a>(&'a Service);

impl fmt::Debug for Stored<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let it = self.0;
        f.debug_struct("Service")
            .field("name", &it.name)
            .field("description", &it.description)
            .field("program", &it.program)
            .field("arguments", &it.arguments)
            .field("environment", &it.environment)
            .field("user", &it.user)
            .field("group", &it.group)
            .field("working_directory", &it.working_directory)
            .field("restart", &Word(restart(it.restart)))
            .field("restart_delay", &it.restart_delay)
            .field("stop_signal", &Word(signal(it.stop_signal)))
            .field("stop_timeout", &it.stop_timeout)
            .field("reload", &it.reload.map(|it| Word(signal(it))))
            .field("start", &Word(start(it.start)))
            .field("after", &it.after)
            .field("wants", &it.wants)
            .field("open_files", &it.open_files)
            .field("hardening", &Words(it.hardening.iter().map(|it| hardening(*it)).collect()))
            .field("writable", &it.writable)
            .field("capabilities", &it.capabilities)
            .field("state_directories", &it.state_directories)
            .field("runtime_directories", &it.runtime_directories)
            .field("start_pre", &it.start_pre)
            .field("stop_post", &it.stop_post)
            .finish()
    }
}

/// A string whose `Debug` output has no quotes.
struct Word(&'static str);

impl fmt::Debug for Word {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.0)
    }
}

struct Words(Vec<&'static str>);

impl fmt::Debug for Words {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_set().entries(self.0.iter().map(|it| Word(it))).finish()
    }
}

fn restart(it: Restart) -> &'static str {
    match it {
        Restart::Always => "Always",
        Restart::OnFailure => "OnFailure",
    }
}

fn start(it: Start) -> &'static str {
    match it {
        Start::Simple => "Simple",
        Start::Notify => "Notify",
    }
}

fn signal(it: Signal) -> &'static str {
    match it {
        Signal::Hup => "Hup",
        Signal::Int => "Int",
        Signal::Quit => "Quit",
        Signal::Term => "Term",
        Signal::Usr1 => "Usr1",
        Signal::Usr2 => "Usr2",
    }
}

fn hardening(it: Hardening) -> &'static str {
    match it {
        Hardening::Privileges => "Privileges",
        Hardening::System => "System",
        Hardening::Home => "Home",
        Hardening::Temporary => "Temporary",
        Hardening::Memory => "Memory",
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    /// The text that the first release of the provider wrote on hosts.
    const RELEASED: &str = concat!(
        r#"Service { name: "etcd-prod", description: "etcd of prod", program: "/usr/local/lib/ha/etcd/3.6.16/etcd", "#,
        r#"arguments: ["--name=a", "say \"hi\""], environment: {"ETCD_X": "1"}, user: Some("etcd"), group: None, "#,
        r#"working_directory: None, restart: OnFailure, restart_delay: 1.5s, stop_signal: Term, stop_timeout: 90s, "#,
        r#"reload: Some(Hup), start: Notify, after: ["network-online.target"], wants: [], open_files: Some(65536), "#,
        r#"hardening: {Privileges, System, Home, Temporary, Memory}, writable: ["/var/lib/etcd"], capabilities: Some([]), "#,
        r#"state_directories: [], runtime_directories: [], start_pre: [["/bin/true", "x"]], stop_post: [] }"#,
    );

    #[test]
    fn keeps_released_text() {
        let mut service =
            Service::new("etcd-prod", "etcd of prod", "/usr/local/lib/ha/etcd/3.6.16/etcd");
        service.arguments = vec!["--name=a".to_owned(), "say \"hi\"".to_owned()];
        service.environment.insert("ETCD_X".to_owned(), "1".to_owned());
        service.user = Some("etcd".to_owned());
        service.restart = Restart::OnFailure;
        service.restart_delay = Duration::from_millis(1500);
        service.reload = Some(Signal::Hup);
        service.start = Start::Notify;
        service.after = vec!["network-online.target".to_owned()];
        service.open_files = Some(65_536);
        service.hardening = Hardening::ALL.iter().copied().collect();
        service.writable = vec!["/var/lib/etcd".to_owned()];
        service.capabilities = Some(Vec::new());
        service.start_pre = vec![vec!["/bin/true".to_owned(), "x".to_owned()]];
        assert_eq!(stamp_text(&service), RELEASED);
    }
}
