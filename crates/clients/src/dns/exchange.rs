//! A single request and response with one name server.
#![expect(clippy::disallowed_methods, reason = "opens sockets, and signs with the time of day")]

use std::io;
use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use hickory_proto::op::{Message, MessageType, OpCode, ResponseCode};
use hickory_proto::rr::rdata::tsig::TsigError;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpStream, UdpSocket, lookup_host};
use tokio::time::{Instant, timeout_at};
use tracing::debug;

use super::message::{MAX_BY_UDP, is_answer};
use super::{Code, DnsError, Key, Server, Transport, tsig};

/// Options for sending one message.
#[derive(Clone, Copy, Debug)]
pub(super) struct SendOptions<'a> {
    pub(super) key: Option<&'a Key>,
    pub(super) transport: Transport,
    /// Timeout for the response.
    pub(super) timeout: Duration,
}

/// Sends the message and waits for the response. With a key, the signature of the response is verified.
///
/// # Errors
/// No valid response arrived, or the server returned an error code.
pub(super) async fn exchange(
    server: &Server,
    mut message: Message,
    options: SendOptions<'_>,
) -> Result<Message, DnsError> {
    let limit = Limit { until: Instant::now() + options.timeout, of: options.timeout };
    let now = SystemTime::now().duration_since(UNIX_EPOCH).map_or(0, |it| it.as_secs());
    let (bytes, mac) = match options.key {
        Some(key) => tsig::sign(&mut message, key, now).map_err(DnsError::Unsendable)?,
        None => (message.to_vec().map_err(DnsError::Unsendable)?, Vec::new()),
    };
    let asked = Asked { message: &message, key: options.key, mac: &mac, now };
    debug!(%server, id = message.id, op = ?message.op_code, bytes = bytes.len(), "sending DNS request");
    let found = lookup_host((server.address.as_str(), server.port));
    let addresses = limit.within(found, DnsError::Unresolved).await?;
    let mut result = Err(DnsError::Unresolved(io::Error::other("no address found")));
    for address in addresses {
        let fits = bytes.len() <= usize::from(MAX_BY_UDP);
        result = match options.transport {
            Transport::Udp if fits => by_udp(address, &bytes, &asked, limit).await,
            _ => by_tcp(address, &bytes, &asked, limit).await,
        };
        // Some addresses of a name may be unreachable from this machine, so try the next one.
        if !matches!(result, Err(DnsError::Unreachable(_))) {
            break;
        }
    }
    debug!(%server, id = message.id, code = ?result.as_ref().map(|it| it.response_code), "DNS request finished");
    result
}

/// Deadline for a response, and the timeout that it was computed from.
#[derive(Clone, Copy)]
struct Limit {
    until: Instant,
    of: Duration,
}

impl Limit {
    async fn within<T>(
        self,
        work: impl Future<Output = io::Result<T>>,
        error: fn(io::Error) -> DnsError,
    ) -> Result<T, DnsError> {
        match timeout_at(self.until, work).await {
            Ok(done) => done.map_err(error),
            Err(_) => Err(DnsError::NoAnswer(self.of)),
        }
    }
}

async fn by_udp(
    at: SocketAddr,
    bytes: &[u8],
    asked: &Asked<'_>,
    limit: Limit,
) -> Result<Message, DnsError> {
    let any = match at {
        SocketAddr::V4(_) => SocketAddr::from((Ipv4Addr::UNSPECIFIED, 0)),
        SocketAddr::V6(_) => SocketAddr::from((Ipv6Addr::UNSPECIFIED, 0)),
    };
    let socket = UdpSocket::bind(any).await.map_err(DnsError::Unreachable)?;
    socket.connect(at).await.map_err(DnsError::Unreachable)?;
    socket.send(bytes).await.map_err(DnsError::Unreachable)?;
    let mut buffer = vec![0; usize::from(u16::MAX)];
    let mut wrong = None;
    loop {
        // Anybody can send a UDP packet, so remember an invalid response and keep waiting for a valid one.
        let received = match limit.within(socket.recv(&mut buffer), DnsError::Unreachable).await {
            Err(DnsError::NoAnswer(_)) if wrong.is_some() => {
                return wrong.map_or(Err(DnsError::Malformed), Err);
            }
            received => received?,
        };
        match asked.judge(buffer.get(..received).unwrap_or_default()) {
            // Only queries are repeated over TCP. An answered update was applied, and would be applied twice.
            Ok(answer) if answer.truncation && answer.op_code == OpCode::Query => {
                return by_tcp(at, bytes, asked, limit).await;
            }
            Err(Judged::Wrong(error)) => wrong = Some(error),
            Err(Judged::Final(error)) => return Err(error),
            Ok(answer) => return Ok(answer),
        }
    }
}

async fn by_tcp(
    at: SocketAddr,
    bytes: &[u8],
    asked: &Asked<'_>,
    limit: Limit,
) -> Result<Message, DnsError> {
    let Ok(length) = u16::try_from(bytes.len()) else {
        return Err(DnsError::Unsendable("the message is longer than 65535 bytes".into()));
    };
    let mut stream = match timeout_at(limit.until, TcpStream::connect(at)).await {
        Ok(stream) => stream.map_err(DnsError::Unreachable)?,
        Err(_) => return Err(DnsError::Unreachable(io::ErrorKind::TimedOut.into())),
    };
    let both = async {
        stream.write_all(&[&length.to_be_bytes(), bytes].concat()).await?;
        let mut buffer = vec![0; usize::from(stream.read_u16().await?)];
        stream.read_exact(&mut buffer).await?;
        Ok(buffer)
    };
    let answer = limit.within(both, DnsError::Broken).await?;
    asked.judge(&answer).map_err(|(Judged::Wrong(error) | Judged::Final(error))| error)
}

/// A sent request, with the data needed to validate its response.
struct Asked<'a> {
    message: &'a Message,
    key: Option<&'a Key>,
    /// The signature of the message.
    mac: &'a [u8],
    now: u64,
}

/// A reason why a response is not a usable answer.
enum Judged {
    /// The response is invalid, and anybody may have sent it.
    Wrong(DnsError),
    /// The server reported an error.
    Final(DnsError),
}

impl Asked<'_> {
    fn judge(&self, bytes: &[u8]) -> Result<Message, Judged> {
        let wrong = || Judged::Wrong(DnsError::Malformed);
        let answer = Message::from_vec(bytes).map_err(|_| wrong())?;
        let is_ours = answer.message_type == MessageType::Response
            && (answer.id, answer.op_code) == (self.message.id, self.message.op_code)
            && (answer.queries.is_empty() || answer.queries == self.message.queries);
        if !is_ours {
            return Err(wrong());
        }
        let is_signed = match self.key {
            None => true,
            Some(key) => self.check(bytes, &answer, key)?,
        };
        let code = answer.response_code;
        match is_answer(answer.op_code, code) {
            true if is_signed => Ok(answer),
            true => Err(Judged::Wrong(DnsError::Unsigned)),
            // Accept an unsigned error code: a server that could not check the signature does not sign its response.
            false => Err(Judged::Final(DnsError::Answered(refusal(code)))),
        }
    }

    /// Verifies the signature of the answer. Returns false if it has none.
    fn check(&self, bytes: &[u8], answer: &Message, key: &Key) -> Result<bool, Judged> {
        let Some(signature) = answer.signature() else { return Ok(false) };
        let tsig = &signature.data;
        let answered = |code| Err(Judged::Final(DnsError::Answered(code)));
        match tsig.error {
            // These two errors cannot be signed (RFC 8945, section 5.2). Accepting them is harmless, whoever sent them.
            Some(TsigError::BadKey) => return answered(Code::BadKey),
            Some(TsigError::BadSig) => return answered(Code::BadSig),
            _ => {}
        }
        if !tsig::is_signed(bytes, key, self.mac) {
            return Err(Judged::Wrong(DnsError::BadSignature));
        }
        if tsig.error == Some(TsigError::BadTime) {
            // The time of the server in 48 bits (RFC 8945, section 5.2.3).
            let theirs = (tsig.other.len() == 6)
                .then(|| tsig.other.iter().fold(0_i64, |sum, it| (sum << 8) | i64::from(*it)));
            let ours = i64::try_from(self.now).unwrap_or(i64::MAX);
            return answered(Code::BadTime { ahead: theirs.map(|it| it.saturating_sub(ours)) });
        }
        if !tsig::is_fresh(tsig, self.now) {
            return Err(Judged::Wrong(DnsError::Stale(tsig.time.abs_diff(self.now))));
        }
        Ok(true)
    }
}

fn refusal(code: ResponseCode) -> Code {
    match code {
        ResponseCode::FormErr => Code::FormErr,
        ResponseCode::ServFail => Code::ServFail,
        ResponseCode::NXDomain => Code::NxDomain,
        ResponseCode::NotImp => Code::NotImp,
        ResponseCode::Refused => Code::Refused,
        ResponseCode::NotAuth => Code::NotAuth,
        ResponseCode::NotZone => Code::NotZone,
        other => Code::Other(other.into()),
    }
}
