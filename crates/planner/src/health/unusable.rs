//! The reasons why hosts cannot be used, grouped so that a message states each cause once.

use std::fmt;

use crate::name::List;

/// The reason why a host cannot be used. The cause does not name the host, so that hosts with the same problem have equal causes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Unusable {
    /// The SSH login that failed, such as `ops@10.0.0.11` or `bastion ops@jump`. `None` if the failure is not about SSH.
    pub login: Option<String>,
    /// The problem, with the next action if one is known.
    pub cause: String,
    /// True if the machine has not answered at all. Only such a machine may be lost.
    pub is_silent: bool,
}

impl Unusable {
    /// Creates the reason for a machine that has not answered at all.
    pub fn silent(cause: &str) -> Self {
        Self { is_silent: true, ..cause.into() }
    }
}

impl From<String> for Unusable {
    fn from(cause: String) -> Self {
        Self { login: None, cause, is_silent: false }
    }
}

impl From<&str> for Unusable {
    fn from(cause: &str) -> Self {
        cause.to_owned().into()
    }
}

impl fmt::Display for Unusable {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.login {
            Some(login) => write!(f, "{login}: {}", self.cause),
            None => f.write_str(&self.cause),
        }
    }
}

impl std::error::Error for Unusable {}

/// Hosts that cannot be used for the same cause. Displays as "a, b: ops@10.0.0.11, ops@10.0.0.12: the host does not answer".
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CommonCause {
    /// The names of the hosts.
    pub hosts: Vec<String>,
    /// The cause, with the logins of all these hosts.
    pub reason: Unusable,
}

impl CommonCause {
    /// Groups hosts by their cause, in the order of the first host of each group.
    pub fn group<'a>(
        failures: impl IntoIterator<Item = (impl ToString, &'a Unusable)>,
    ) -> Vec<Self> {
        let mut groups: Vec<(&Unusable, Vec<String>, Vec<&str>)> = Vec::new();
        for (host, failure) in failures {
            let at =
                groups.iter().position(|it| it.0.cause == failure.cause).unwrap_or_else(|| {
                    groups.push((failure, Vec::new(), Vec::new()));
                    groups.len() - 1
                });
            let (_, hosts, logins) = &mut groups[at];
            hosts.push(host.to_string());
            // Hosts behind one bastion fail at the same login.
            logins.extend(failure.login.as_deref().filter(|it| !logins.contains(it)));
        }
        let group = |(first, hosts, logins): (&Unusable, _, Vec<&str>)| {
            let login = (!logins.is_empty()).then(|| logins.join(", "));
            Self { hosts, reason: Unusable { login, ..first.clone() } }
        };
        groups.into_iter().map(group).collect()
    }

    /// Returns one clause for each distinct cause, separated by semicolons, for use inside another message.
    pub fn clauses<'a>(
        failures: impl IntoIterator<Item = (impl ToString, &'a Unusable)>,
    ) -> String {
        Self::group(failures).iter().map(Self::to_string).collect::<Vec<_>>().join("; ")
    }

    /// Returns the names of the hosts, separated by commas.
    pub fn names(&self) -> String {
        List(&self.hosts).to_string()
    }
}

impl fmt::Display for CommonCause {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}", self.names(), self.reason)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn states_each_cause_once() {
        let at =
            |login: &str, cause: &str| Unusable { login: Some(login.to_owned()), ..cause.into() };
        let failures = [
            ("a", at("ops@1", "the key is not accepted")),
            ("b", at("bastion ops@jump", "the host does not answer")),
            ("c", at("ops@3", "the key is not accepted")),
            ("d", at("bastion ops@jump", "the host does not answer")),
            ("e", "its disk is not mounted".into()),
        ];
        assert_eq!(
            CommonCause::clauses(failures.iter().map(|it| (it.0, &it.1))),
            "a, c: ops@1, ops@3: the key is not accepted; b, d: bastion ops@jump: the host does not answer; e: its disk is not mounted"
        );
    }
}
