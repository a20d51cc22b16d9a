//! The observation behind a failed connection, which chooses the advice.

/// The kind of observation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Evidence {
    /// The connection timed out, or there is no route.
    NoAnswer,
    /// The other machine has refused the connection.
    Refused,
    /// The health check got no answer in time. The network may lose its packets, or the server may be slow.
    LateAnswer,
    /// The name of the server has no address.
    UnknownName,
    /// The connection works, but the answer fails the health check.
    FailedCheck,
    /// The host has missed a change, so it may connect to a previous address.
    MissedChange,
    /// The service reports the failure without its cause.
    Unexplained,
}

impl Evidence {
    /// Classifies the result of a load balancer's health check: a status of HAProxy, such as `L4TOUT`, or the monitor's error.
    pub fn of_health_check(result: &str) -> Self {
        let result = result.to_lowercase();
        let has = |words: &[&str]| words.iter().any(|word| result.contains(word));
        if has(&["refused"]) {
            Self::Refused
        } else if has(&["l4tout", "no route", "unreachable", "timed out"]) {
            Self::NoAnswer
        } else if has(&["l6rsp", "l7rsp", "l7sts", "status ", "certificate"]) {
            Self::FailedCheck
        } else if has(&["l6tout", "l7tout", "no answer in time"]) {
            Self::LateAnswer
        } else {
            Self::Unexplained
        }
    }

    /// Returns true if packets may not get through.
    pub fn points_at_network(self) -> bool {
        match self {
            Self::NoAnswer | Self::Refused | Self::LateAnswer => true,
            Self::UnknownName | Self::FailedCheck | Self::MissedChange | Self::Unexplained => false,
        }
    }

    /// Returns the next action for the unit that has made this observation.
    pub(super) fn advice(self, service: &str) -> String {
        let firewall = "with `nft list ruleset` or `iptables -S`";
        match self {
            Self::NoAnswer => format!(
                "If the other machine runs, check the firewall and the routes on both sides, {firewall}. The service reconnects without an apply."
            ),
            Self::Refused => format!("Check that the other service runs and listens at that address. If it does, look for a firewall rule that rejects the connection, {firewall}."),
            Self::LateAnswer => format!("Check whether the other service is slow on its own host too. If it is not, check the firewall and the routes on both sides, {firewall}."),
            Self::UnknownName => "Check the DNS record of that name, and the name servers of the host.".to_owned(),
            Self::FailedCheck => "The connection works. Run `terraform plan`, which shows whether an interrupted apply has left other settings for the health check. Otherwise the log of the API server has the cause.".to_owned(),
            Self::MissedChange => "This host has missed a change of the configuration, so it may use a previous address. Run `terraform apply`.".to_owned(),
            Self::Unexplained => format!("Look for the cause in the log of the service, with `journalctl -u {service}` on that host."),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn blames_firewall_only_for_failed_connection() {
        for (result, expected) in [
            ("L4TOUT", Evidence::NoAnswer),
            ("L4CON; No route to host (os error 113)", Evidence::NoAnswer),
            ("L4CON; Connection refused (os error 111)", Evidence::Refused),
            ("L6RSP", Evidence::FailedCheck),
            ("L7STS", Evidence::FailedCheck),
            ("DOWN; status 401 Unauthorized", Evidence::FailedCheck),
            (
                "DOWN; invalid peer certificate: certificate not valid for name",
                Evidence::FailedCheck,
            ),
            ("L7TOUT", Evidence::LateAnswer),
            ("DOWN; no answer in time", Evidence::LateAnswer),
            ("DOWN", Evidence::Unexplained),
        ] {
            let evidence = Evidence::of_health_check(result);
            assert_eq!(evidence, expected, "{result}");
            assert_eq!(
                evidence.advice("haproxy").contains("firewall"),
                evidence.points_at_network(),
                "{result}"
            );
        }
    }
}
