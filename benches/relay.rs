//! A proxy command that delays an SSH connection as a long network path does, without limiting its bandwidth. The benchmark binary
//! serves as this command, because not every kernel has netem.

use std::fs::File;
use std::io;
use std::net::{Shutdown, TcpStream};
use std::os::fd::AsFd as _;
use std::time::Duration;
use std::{env, thread};

use harness::relay::forward;

use crate::report::Result;

/// The first argument that starts the benchmark binary as the relay.
pub(crate) const MODE: &str = "relay";

/// Returns the argument of the provider's `ssh` object that connects through the relay.
pub(crate) fn proxy_command() -> Result<String> {
    Ok(format!("proxy_command = [\"{}\", \"{MODE}\", \"%h:%p\"]", env::current_exe()?.display()))
}

/// Connects stdin and stdout to `address`, until the other end closes the connection.
pub(crate) fn serve(address: &str, round_trip: Duration) -> Result<()> {
    // The handshake of TCP takes one round trip.
    thread::sleep(round_trip);
    let stream = TcpStream::connect(address)?;
    stream.set_nodelay(true)?;
    let outgoing = stream.try_clone()?;
    thread::spawn(move || {
        // After an error, the host notices the end of the stream and closes the connection.
        let _ = forward(io::stdin(), &outgoing, round_trip / 2);
        let _ = outgoing.shutdown(Shutdown::Write);
    });
    // `Stdout` would buffer until the end of a line.
    let stdout = File::from(io::stdout().as_fd().try_clone_to_owned()?);
    Ok(forward(stream, stdout, round_trip / 2)?)
}
