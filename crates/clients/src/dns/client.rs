//! Queries and updates with failover between several name servers.
#![expect(clippy::disallowed_methods, reason = "keeps a time limit")]

use std::time::Duration;

use async_recursion::async_recursion as boxed;
use hickory_proto::op::ResponseCode;
use tokio::time::{Instant, sleep, timeout_at};
use tracing::warn;

use super::exchange::{SendOptions, exchange};
use super::{Answer, DnsError, Failed, Question, Server, Settings, Update};

/// Initial and maximum pause before all servers are tried again. A server that is starting needs about this long.
const FIRST_PAUSE: Duration = Duration::from_millis(100);
const LONGEST_PAUSE: Duration = Duration::from_secs(2);

/// A client that tries servers in turn, for the duration of one operation. The server that answered last is tried first.
#[derive(Debug)]
pub struct Client<'a> {
    settings: &'a Settings,
    /// Indices into the configured servers, in the order in which they are tried.
    order: Vec<usize>,
}

/// An authoritative answer and the server that gave it.
#[derive(Clone, Debug, PartialEq)]
pub struct Lookup {
    /// The server that answered.
    pub server: Server,
    /// True if this is the first configured server. The others may lag behind it.
    pub is_first: bool,
    /// The server's answer.
    pub answer: Answer,
}

/// Outcome of an update that a server has answered.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Updated {
    /// All changes were applied.
    Done,
    /// A prerequisite failed, and nothing was changed.
    Unmet {
        /// True if records exist that must not. False if required records are missing.
        exists: bool,
        /// True if the prerequisite concerns all records of the name, and not just one type.
        of_name: bool,
    },
}

impl<'a> Client<'a> {
    /// Creates a client without sending anything.
    pub fn new(settings: &'a Settings) -> Self {
        Self { settings, order: (0..settings.servers.len()).collect() }
    }

    /// Returns the settings of the client.
    pub fn settings(&self) -> &'a Settings {
        self.settings
    }

    /// Queries the servers until one gives an authoritative answer, with the configured number of retries.
    ///
    /// # Errors
    /// No server gave an authoritative answer within the retries and before the deadline `by`.
    #[boxed]
    pub async fn observe(&mut self, question: &Question, by: Instant) -> Result<Lookup, Failed> {
        let mut failed = Failed::default();
        for round in 0..=self.settings.retries {
            if 0 < round {
                let pause = FIRST_PAUSE.saturating_mul(1 << (round - 1).min(8)).min(LONGEST_PAUSE);
                if timeout_at(by, sleep(pause)).await.is_err() {
                    break;
                }
            }
            for index in self.order.clone() {
                let server = &self.settings.servers[index];
                let has_refused =
                    |(it, error): &(Server, DnsError)| it == server && error.is_refusal();
                if failed.errors.iter().any(has_refused) {
                    continue;
                }
                let Some(options) = self.send_options(by) else { return Err(failed) };
                let asked = exchange(server, question.message(false), options).await;
                match asked.map(|it| Answer::read(&it, question)) {
                    Ok(answer) if answer.is_authoritative => {
                        self.order.retain(|it| *it != index);
                        self.order.insert(0, index);
                        let server = server.clone();
                        return Ok(Lookup { server, is_first: index == 0, answer });
                    }
                    Ok(_) => failed.note(server, DnsError::NotAuthoritative),
                    Err(error) => failed.note(server, error),
                }
            }
            if !failed.is_transient() {
                break;
            }
        }
        Err(failed)
    }

    /// Sends an update to each server in turn, until one answers or may have applied it.
    ///
    /// # Errors
    /// No server accepted the update. If [it may have been applied](Failed::may_have_run), only a new query can tell.
    #[boxed]
    pub async fn update(&mut self, update: &Update, by: Instant) -> Result<Updated, Failed> {
        let mut failed = Failed::default();
        for index in self.order.clone() {
            let server = &self.settings.servers[index];
            let Some(options) = self.send_options(by) else { return Err(failed) };
            match exchange(server, update.message(), options).await {
                Ok(answer) => {
                    self.order.retain(|it| *it != index);
                    self.order.insert(0, index);
                    return Ok(updated(answer.response_code));
                }
                Err(error) => {
                    warn!(%server, %error, "DNS update failed on this server");
                    let may_have_run = error.may_have_run();
                    failed.note(server, error);
                    self.order.retain(|it| *it != index);
                    self.order.push(index);
                    if may_have_run {
                        break;
                    }
                }
            }
        }
        Err(failed)
    }

    /// Returns the options for sending one message, or `None` if the deadline has passed.
    fn send_options(&self, by: Instant) -> Option<SendOptions<'a>> {
        let left = by.saturating_duration_since(Instant::now());
        let Settings { key, transport, timeout, .. } = self.settings;
        let options =
            SendOptions { key: key.as_ref(), transport: *transport, timeout: left.min(*timeout) };
        (!left.is_zero()).then_some(options)
    }
}

fn updated(code: ResponseCode) -> Updated {
    let unmet = |exists, of_name| Updated::Unmet { exists, of_name };
    match code {
        ResponseCode::YXDomain => unmet(true, true),
        ResponseCode::YXRRSet => unmet(true, false),
        ResponseCode::NXDomain => unmet(false, true),
        ResponseCode::NXRRSet => unmet(false, false),
        _ => Updated::Done,
    }
}

/// Sends a recursive query to one server. The query is signed only if the server is one of the configured servers.
///
/// # Errors
/// The server refused the query, or did not answer within the retries and before the deadline `by`.
#[boxed]
pub async fn ask(
    server: &Server,
    settings: &Settings,
    question: &Question,
    by: Instant,
) -> Result<Answer, DnsError> {
    let key = settings.key.as_ref().filter(|_| settings.servers.contains(server));
    let mut error = DnsError::NoAnswer(Duration::ZERO);
    for _ in 0..=settings.retries {
        let left = by.saturating_duration_since(Instant::now());
        if left.is_zero() {
            break;
        }
        let (transport, timeout) = (settings.transport, settings.timeout.min(left));
        match exchange(server, question.message(true), SendOptions { key, transport, timeout })
            .await
        {
            Ok(answer) => return Ok(Answer::read(&answer, question)),
            Err(refusal) if refusal.is_refusal() => return Err(refusal),
            Err(other) => error = other,
        }
    }
    Err(error)
}
