//! Client for the runtime API on HAProxy's admin socket (`doc/management.txt` of HAProxy, section 9.3).

use std::collections::BTreeMap;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _};
use tokio::time::timeout;

/// Timeout for a command. A hung process accepts the connection but sends nothing.
const LIMIT: Duration = Duration::from_secs(3);
/// Maximum response size. Each backend server takes a few hundred bytes.
const MAX_RESPONSE_BYTES: u64 = 4 << 20;
/// Flags for maintenance and draining that an administrator has forced (`SRV_ADMF_*` in `include/haproxy/server-t.h`).
const BY_ORDER: u32 = 0x01 | 0x08;
/// The flag of an enabled health check (`CHK_ST_ENABLED` in `include/haproxy/check-t.h`).
const CHECKED: u32 = 0x04;

/// The values of `srv_check_status` for `L7OK` and `L4OK` (`HCHK_STATUS_…` in HAProxy's `check-t.h`).
const PASSED_REQUEST: &str = "15";
const PASSED_CONNECTION: &str = "6";

/// Status of a running HAProxy process.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Status {
    /// The `description` in the loaded configuration. Empty if it has none.
    pub description: String,
    /// Servers of one backend section, by name.
    pub servers: BTreeMap<String, Server>,
}

/// A backend server.
#[derive(Clone, Debug, PartialEq, Eq)]
#[expect(clippy::struct_excessive_bools, reason = "independent facts")]
pub struct Server {
    /// Address of the server.
    pub endpoint: SocketAddr,
    /// True if the health checks allow the server to receive connections.
    pub is_up: bool,
    /// True if an admin command has put the server into maintenance or drain mode.
    pub is_drained: bool,
    /// True if the server has the weight 0, so that it receives no new connections.
    pub is_withheld: bool,
    /// True unless an admin command has disabled the health checks.
    pub is_checked: bool,
    /// Number of current sessions.
    pub sessions: u64,
    /// Status as HAProxy shows it, such as `UP`, `DOWN 1/2` or `DRAIN`.
    pub state: String,
    /// Result of the last health check, such as `L7OK` or `L4TOUT`. Empty if no check has run.
    pub last_check: String,
}

/// Sends commands, separated by `;`, and returns HAProxy's response.
///
/// # Errors
/// The stream fails, HAProxy does not respond within 3 s, or the response is not UTF-8.
pub async fn order(
    mut stream: impl AsyncRead + AsyncWrite + Unpin,
    orders: &str,
) -> io::Result<String> {
    let asked = async {
        stream.write_all(format!("{orders}\n").as_bytes()).await?;
        let mut text = String::new();
        (&mut stream).take(MAX_RESPONSE_BYTES).read_to_string(&mut text).await?;
        Ok(text)
    };
    timeout(LIMIT, asked).await.unwrap_or_else(|_| Err(io::ErrorKind::TimedOut.into()))
}

/// Returns the status of the HAProxy process, with the servers of the backend section `part`.
///
/// # Errors
/// HAProxy does not respond, or the response cannot be parsed.
pub async fn status(stream: impl AsyncRead + AsyncWrite + Unpin, part: &str) -> io::Result<Status> {
    let orders = format!("show info;show servers state {part};show stat {part} 4 -1");
    let text = order(stream, &orders).await?;
    read(&text).ok_or_else(|| {
        io::Error::new(io::ErrorKind::InvalidData, "the response is not an HAProxy status")
    })
}

/// Parses the output of the status commands. Returns `None` if a part is missing or malformed.
fn read(text: &str) -> Option<Status> {
    let lines = || text.lines();
    lines().find(|it| it.starts_with("Pid: "))?;
    let description = lines().find_map(|it| it.strip_prefix("description: ")).unwrap_or_default();
    let states = table(text, "# be_id ", ' ')?;
    let counts = table(text, "# pxname,", ',')?;
    let mut servers = BTreeMap::new();
    for row in states {
        let of = |name: &str| row.get(name).copied();
        let name = of("srv_name")?;
        let address: IpAddr = of("srv_addr")?.parse().ok()?;
        let counted = counts.iter().find(|it| it.get("svname") == Some(&name))?;
        let order: u32 = of("srv_admin_state")?.parse().ok()?;
        // The monitor suspends the checks of a server that is up. `show stat` then hides its state and its last result.
        let (state, last_check) = match (*counted.get("status")?, of("srv_check_status")) {
            ("no check", Some(PASSED_REQUEST)) => ("UP", "L7OK"),
            ("no check", Some(PASSED_CONNECTION)) => ("UP", "L4OK"),
            (state, _) => (state, *counted.get("check_status")?),
        };
        let server = Server {
            endpoint: SocketAddr::new(address, of("srv_port")?.parse().ok()?),
            // 0 is stopped; 1 and 2 are starting and running.
            is_up: matches!(of("srv_op_state")?, "1" | "2"),
            is_drained: order & BY_ORDER != 0,
            is_withheld: of("srv_uweight") == Some("0"),
            is_checked: of("srv_check_state")
                .and_then(|it| it.parse::<u32>().ok())
                .is_none_or(|it| it & CHECKED != 0),
            sessions: counted.get("scur")?.parse().ok()?,
            state: state.to_owned(),
            last_check: last_check.to_owned(),
        };
        servers.insert(name.to_owned(), server);
    }
    Some(Status { description: description.trim().to_owned(), servers })
}

/// Parses the table whose header line begins with `head`, up to the next empty line. Each row maps column names to values. Returns
/// `None` if there is no such header.
fn table<'a>(
    text: &'a str,
    head: &str,
    separator: char,
) -> Option<Vec<BTreeMap<&'a str, &'a str>>> {
    let mut lines = text.lines().skip_while(|it| !it.starts_with(head));
    let names: Vec<_> = lines.next()?.trim_start_matches("# ").split(separator).collect();
    let rows = lines.take_while(|it| !it.trim().is_empty());
    Some(rows.map(|it| names.iter().copied().zip(it.split(separator)).collect()).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Output of HAProxy 2.6, with fewer columns.
    const TEXT: &str = "\
Name: HAProxy
Pid: 17760
description: 0123

1
# be_id be_name srv_id srv_name srv_addr srv_op_state srv_admin_state srv_uweight srv_check_state srv_port
3 back 1 cp1 127.0.0.1 0 0 1 6 6443
3 back 2 cp2 2001:db8::1 2 8 0 2 6443

# pxname,svname,qcur,scur,status,check_status
back,cp1,0,0,DOWN,L4CON
back,cp2,0,17,DRAIN,L7OK

";

    #[test]
    fn reads_process_status() {
        let status = read(TEXT).unwrap();
        assert_eq!(status.description, "0123");
        let server =
            |endpoint: &str, is_up, is_drained, sessions, state: &str, check: &str| Server {
                endpoint: endpoint.parse().unwrap(),
                is_up,
                is_drained,
                is_withheld: is_drained,
                is_checked: !is_drained,
                sessions,
                state: state.to_owned(),
                last_check: check.to_owned(),
            };
        assert_eq!(
            status.servers["cp1"],
            server("127.0.0.1:6443", false, false, 0, "DOWN", "L4CON")
        );
        assert_eq!(
            status.servers["cp2"],
            server("[2001:db8::1]:6443", true, true, 17, "DRAIN", "L7OK")
        );
    }

    #[test]
    fn reads_last_result_of_suspended_check() {
        let text = TEXT
            .replace("srv_port", "srv_check_status srv_port")
            .replace("0 0 1 6 6443", "2 0 1 2 15 6443")
            .replace("0 2 6443", "0 2 1 6443")
            .replace("DOWN,L4CON", "no check,");
        let server = &read(&text).unwrap().servers["cp1"];
        assert!(server.is_up && !server.is_checked);
        assert_eq!([&server.state, &server.last_check], ["UP", "L7OK"]);
    }

    #[test]
    fn refuses_truncated_answer() {
        let lines: Vec<_> = TEXT.split_inclusive('\n').collect();
        for from in 0..lines.len() - 1 {
            let text: String = lines[..from].concat();
            // A server without statistics is not reported.
            assert!(read(&text).is_none_or(|it| it.servers.is_empty()), "{text}");
        }
        assert_eq!(read("Unknown command: 'show info'"), None);
    }

    #[tokio::test(start_paused = true)]
    async fn gives_up_hung_process() {
        let (near, _far) = tokio::io::duplex(64);
        let error = order(near, "show info").await.unwrap_err();
        assert_eq!(error.kind(), io::ErrorKind::TimedOut);
    }
}
