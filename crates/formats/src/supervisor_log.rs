//! The lines that the agent's supervisor adds to the log of a service, on hosts without systemd. They take the place of systemd's
//! lines in the journal. Supervisors of earlier versions may still run, so the lines must not change.

/// The start of each line of the supervisor.
pub const PREFIX: &str = "ha-agent: ";
/// The reason for an exit that was requested.
pub const STOPPED: &str = "it was stopped";
const SEPARATOR: &str = " has ended: ";

/// Returns the line for the exit of a unit, without [`PREFIX`].
pub fn exit(unit: &str, reason: &str) -> String {
    format!("{unit}{SEPARATOR}{reason}")
}

/// Returns the reason from the line of an exit, or `None` for any other line.
pub fn exit_reason(line: &str) -> Option<&str> {
    Some(line.strip_prefix(PREFIX)?.split_once(SEPARATOR)?.1)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reads_line_of_released_supervisor() {
        let line = "ha-agent: etcd-prod.service has ended: it was stopped";
        assert_eq!(format!("{PREFIX}{}", exit("etcd-prod.service", STOPPED)), line);
        assert_eq!(exit_reason(line), Some(STOPPED));
        assert_eq!(exit_reason("the election has ended: b leads"), None);
    }
}
