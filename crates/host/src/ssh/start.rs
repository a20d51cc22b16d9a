//! Startup of the agent over SSH: runs the start script, answers sudo's password prompt, uploads the agent if needed, and waits for its
//! first line.

use std::future::{Future, pending};
use std::path::PathBuf;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use russh::client::Msg;
use russh::{ChannelMsg, ChannelReadHalf, ChannelWriteHalf};
use secrecy::{ExposeSecret as _, SecretString};
use tokio::time::timeout;

use super::error::SshError;
use super::script::{self, Elevation, Word};
use super::session::Session;
use super::stdio::{ShellOutput, Stdio, Tail};
use crate::error::{DISK_FULL, disk_trouble};
use crate::hello::{Lines, Nonce};
use crate::{Binaries, InstallDirectory};

/// Timeout from the start of the login shell to the script's first message. sudo alone can take 20 s on a host that cannot resolve its
/// own name.
const FIRST_OUTPUT_TIMEOUT: Duration = Duration::from_secs(30);
/// Time of silence after which sudo is assumed to wait for the password, with an unrecognised prompt or with none.
const SILENCE: Duration = Duration::from_secs(3);
/// Timeout from the script's first message to the agent's first line. Enough to upload a few megabytes over a slow link and sync them to
/// disk.
const UPLOAD_LIMIT: Duration = Duration::from_mins(5);
/// Time to wait for the error output of a script that has failed.
const ERROR_OUTPUT_TIMEOUT: Duration = Duration::from_secs(3);

/// The upload that runs while events are being read.
type Sending = Pin<Box<dyn Future<Output = ()> + Send>>;

/// The state of the exchange with the start script.
struct Talk {
    read: ChannelReadHalf,
    write: Arc<ChannelWriteHalf<Msg>>,
    lines: Lines,
    printed: ShellOutput,
    /// Output on stdout that preceded the script's messages.
    noise: Tail,
    /// True once the login shell has started the command.
    is_in: bool,
    prompt: String,
    /// Number of times that sudo has shown `prompt`.
    asked: usize,
}

/// An event from the remote command.
enum Event {
    Word(Word),
    /// sudo asks for the password.
    Asked,
    Refused,
    /// The command has ended.
    End,
    /// The SSH session was lost.
    Lost,
}

/// Starts the agent as root, installing it first if needed, and returns its stdin and stdout.
pub(super) async fn start(
    session: Session,
    user: &str,
    password: Option<&SecretString>,
    (agents, directory): (&Binaries, &InstallDirectory),
) -> Result<Stdio, SshError> {
    let nonce = Nonce::new().ok_or(SshError::NoRandomness)?;
    let password = password.filter(|_| user != "root");
    let elevation = match password {
        _ if user == "root" => Elevation::Root,
        None => Elevation::Sudo,
        Some(_) => Elevation::SudoAsks,
    };
    let command = script::command(elevation, &nonce, agents, directory);
    let mut talk = Talk::begin(&session, &nonce, &command).await?;
    let begun =
        timeout(FIRST_OUTPUT_TIMEOUT, talk.until_here(&session, user, password, &nonce)).await;
    match begun {
        Ok(begun) => begun?,
        Err(_) => return Err(talk.mute()),
    }
    let greeted = timeout(UPLOAD_LIMIT, talk.until_hello(&session, agents)).await;
    match greeted {
        Ok(greeted) => greeted?,
        Err(_) => return Err(SshError::InstallSlow { limit: UPLOAD_LIMIT, text: talk.text() }),
    }
    let Talk { read, write, lines, printed, .. } = talk;
    Ok(Stdio::new(session, read, &write, lines.rest(), printed))
}

impl Talk {
    async fn begin(session: &Session, nonce: &Nonce, command: &str) -> Result<Self, SshError> {
        let opened = timeout(FIRST_OUTPUT_TIMEOUT, session.handle.channel_open_session()).await;
        let channel = match opened {
            Ok(Err(russh::Error::ChannelOpenFailure(_))) => return Err(SshError::NoExec),
            Ok(opened) => opened?,
            Err(_) => {
                return Err(SshError::Mute { limit: FIRST_OUTPUT_TIMEOUT, text: String::new() });
            }
        };
        channel.exec(true, command).await?;
        let (read, write) = channel.split();
        let prompt = script::prompt(nonce);
        let (write, lines) = (Arc::new(write), Lines::new(nonce));
        let (printed, noise) = (ShellOutput::default(), Tail::default());
        Ok(Self { read, write, lines, printed, noise, is_in: false, prompt, asked: 0 })
    }

    /// Waits until the login shell and sudo have started the script. Sends the password only when sudo asks for it: input that sudo does
    /// not read goes to the command, and sudo may log it.
    async fn until_here(
        &mut self,
        session: &Session,
        user: &str,
        password: Option<&SecretString>,
        nonce: &Nonce,
    ) -> Result<(), SshError> {
        let mut unsent = password;
        loop {
            let event = match unsent {
                Some(_) if self.is_in => {
                    timeout(SILENCE, self.next()).await.unwrap_or(Ok(Event::Asked))
                }
                _ => self.next().await,
            };
            match event? {
                Event::Word(Word::Here) => {
                    if password.is_some() {
                        self.report(nonce.as_str()).await;
                    }
                    return Ok(());
                }
                Event::Word(Word::Login) => self.is_in = true,
                Event::Word(_) => (),
                Event::Refused => return Err(SshError::NoExec),
                Event::Asked if 1 < self.asked => return Err(SshError::SudoPassword),
                Event::Asked => {
                    // A prompt before the login has finished is only a login script that echoes the command.
                    if let Some(password) = unsent.take_if(|_| self.is_in) {
                        self.report(password.expose_secret()).await;
                    }
                }
                Event::End => {
                    let status = self.printed.status();
                    if self.is_in {
                        return Err(SshError::sudo(user, status, self.text()));
                    }
                    let text = [self.noise.text(), self.text()].concat();
                    return Err(SshError::Shell { status, text });
                }
                Event::Lost => return Err(self.lost(session)),
            }
        }
    }

    /// Sends a line. Ignores a write error, because the next event reports the cause.
    async fn report(&mut self, line: &str) {
        let _ = self.write.data_bytes(format!("{line}\n")).await;
    }

    /// Waits for the agent's first line, and uploads the agent if the script requests it.
    async fn until_hello(&mut self, session: &Session, agents: &Binaries) -> Result<(), SshError> {
        let mut sending: Sending = Box::pin(pending());
        loop {
            let event = tokio::select! {
                event = self.next() => event?,
                () = &mut sending => {
                    sending = Box::pin(pending());
                    continue;
                }
            };
            match event {
                Event::Word(Word::Hello) => return Ok(()),
                Event::Word(Word::Need(machine)) => {
                    let content = content(agents, machine).await?;
                    let write = Arc::clone(&self.write);
                    // Ignore write errors: the script verifies the upload.
                    sending = Box::pin(async move { drop(write.data_bytes(content).await) });
                }
                Event::Word(Word::Machine(machine)) => return Err(SshError::Machine { machine }),
                Event::Word(Word::Failed(what)) => {
                    let _ = timeout(ERROR_OUTPUT_TIMEOUT, self.listen_on()).await;
                    let text = self.text();
                    // A read-only `/usr` is often intended, so the script's own advice fits that case better.
                    let what =
                        if disk_trouble(&text) == Some(DISK_FULL) { DISK_FULL } else { what };
                    return Err(SshError::Install { what, text });
                }
                Event::Word(Word::Login | Word::Here) | Event::Asked | Event::Refused => (),
                Event::End => {
                    return Err(SshError::Ended {
                        status: self.printed.status(),
                        text: self.text(),
                    });
                }
                Event::Lost => return Err(self.lost(session)),
            }
        }
    }

    fn lost(&self, session: &Session) -> SshError {
        SshError::Lost { cause: session.seen.cause(), text: self.text() }
    }

    async fn listen_on(&mut self) {
        while !matches!(self.next().await, Ok(Event::End | Event::Lost) | Err(_)) {}
    }

    /// Returns the next event. Cancellation safe: dropping the future loses no data.
    async fn next(&mut self) -> Result<Event, SshError> {
        loop {
            while let Some(line) = self.lines.line()? {
                if let Some(word) = script::word(&line) {
                    return Ok(Event::Word(word));
                }
            }
            match self.read.wait().await {
                Some(ChannelMsg::Data { data }) => {
                    if !self.is_in {
                        self.noise.push(&data);
                    }
                    self.lines.hear(&data);
                }
                Some(ChannelMsg::Failure) => return Ok(Event::Refused),
                None => return Ok(Event::Lost),
                Some(ChannelMsg::Close) => return Ok(Event::End),
                Some(message) => {
                    self.printed.note(&message);
                    let asked = prompts(&self.printed.stderr().text(), &self.prompt);
                    if self.asked < asked {
                        self.asked = asked;
                        return Ok(Event::Asked);
                    }
                }
            }
        }
    }

    /// Returns the output on stderr, without the sudo prompts.
    fn text(&self) -> String {
        self.printed.stderr().text().replace(&self.prompt, "")
    }

    /// Returns the error for a shell or a sudo that did not respond in time.
    fn mute(&self) -> SshError {
        let (limit, text) = (FIRST_OUTPUT_TIMEOUT, self.text());
        if self.is_in { SshError::SudoMute { limit, text } } else { SshError::Mute { limit, text } }
    }
}

/// Counts sudo's password prompts in `stderr`. Ignores the prompt after `-p`, where a shell that traces its commands prints it.
fn prompts(stderr: &str, prompt: &str) -> usize {
    let is_asked = |before: &str| !before.trim_end_matches(['\'', '"']).ends_with("-p ");
    stderr.match_indices(prompt).filter(|(at, _)| is_asked(&stderr[..*at])).count()
}

/// Reads the agent binary for the architecture `machine`.
async fn content(agents: &Binaries, machine: String) -> Result<Bytes, SshError> {
    let Some(agent) = agents.of(&machine) else { return Err(SshError::Machine { machine }) };
    let unreadable = |source| SshError::Binary { path: PathBuf::from(&agent.path), source };
    Ok(tokio::fs::read(&agent.path).await.map_err(unreadable)?.into())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn counts_prompts_of_every_sudo() {
        for (stderr, expected) in [
            ("", 0),
            ("cafe:", 1),
            ("cafe:Sorry, try again.\ncafe:", 2),
            ("[sudo: cafe:] Password: ", 1),
            (
                "[sudo: cafe:] Passwort: sudo: Authentication failed, try again.\n[sudo: cafe:] Passwort: ",
                2,
            ),
            ("+ exec sudo -S -p cafe: -- sh -c 'umask 022'\n", 0),
            ("+ exec sudo -S -p 'cafe:' -- sh -c 'umask 022'\ncafe:", 1),
            ("Verification code: ", 0),
        ] {
            assert_eq!(prompts(stderr, "cafe:"), expected, "{stderr}");
        }
    }
}
