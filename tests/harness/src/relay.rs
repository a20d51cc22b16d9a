//! A long network path for TCP connections, because not every kernel has netem.

use std::io::{self, Read, Write};
use std::net::{Shutdown, SocketAddr, TcpListener, TcpStream};
use std::sync::mpsc;
use std::thread;
use std::time::{Duration, Instant};

/// Listens on a free port of `address`, and forwards each connection to `target` as if that were `round_trip` away. Returns the
/// listening address. The relay runs until the process exits.
pub fn listen(address: &str, target: SocketAddr, round_trip: Duration) -> SocketAddr {
    let listener = TcpListener::bind((address, 0)).unwrap();
    let own = listener.local_addr().unwrap();
    let pass = move |from: TcpStream, to: TcpStream| {
        // After an error too, the other end learns that the stream has ended.
        let _ = to.set_nodelay(true).and_then(|()| forward(from, &to, round_trip / 2));
        let _ = to.shutdown(Shutdown::Both);
    };
    let serve = move |client: TcpStream| -> io::Result<()> {
        // The handshake of TCP takes one round trip.
        thread::sleep(round_trip);
        let server = TcpStream::connect(target)?;
        let (from, to) = (server.try_clone()?, client.try_clone()?);
        thread::spawn(move || pass(from, to));
        pass(client, server);
        Ok(())
    };
    thread::spawn(move || {
        for client in listener.incoming().flatten() {
            thread::spawn(move || serve(client));
        }
    });
    own
}

/// Writes everything from `source` to `sink`, each piece `delay` after it was read.
pub fn forward(
    mut source: impl Read + Send + 'static,
    mut sink: impl Write,
    delay: Duration,
) -> io::Result<()> {
    let (sender, in_flight) = mpsc::channel();
    thread::spawn(move || {
        let mut buffer = vec![0; 256 << 10];
        while let Ok(count @ 1..) = source.read(&mut buffer) {
            if sender.send((Instant::now() + delay, buffer[..count].to_vec())).is_err() {
                return;
            }
        }
    });
    for (due, bytes) in in_flight {
        thread::sleep(due.saturating_duration_since(Instant::now()));
        sink.write_all(&bytes)?;
    }
    Ok(())
}
