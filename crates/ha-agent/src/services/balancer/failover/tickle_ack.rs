//! Packets that make the clients of the previous holder of the virtual IP notice that their connections are gone.
//!
//! A client answers a segment with a wrong sequence number with an ACK (RFC 9293 and 5961). This host does not know the connection, and
//! resets it. Samba's CTDB calls such a segment a tickle ACK.

use std::collections::BTreeSet;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::os::fd::OwnedFd;

use rustix::net::{
    AddressFamily, SendFlags, SocketFlags, SocketType, bind, ipproto, sendto, socket_with,
};

const ACK: u8 = 0x10;

/// Connection tracking calls an ACK outside the window invalid, so it does not reach a pod or pass a stateful firewall. It passes a
/// SYN-ACK, which it takes for a late copy.
const SYN_ACK: u8 = 0x12;

/// Sends both segments from the address and port `frontend` to each client.
///
/// # Errors
/// Fails if this host does not have the address, or may not open a raw socket.
pub(super) fn send(frontend: SocketAddr, clients: &BTreeSet<SocketAddr>) -> io::Result<()> {
    let mut socket = open(frontend.ip())?;
    for client in clients.iter().filter(|it| it.is_ipv4() == frontend.is_ipv4()) {
        let to = SocketAddr::new(client.ip(), 0);
        for segment in [SYN_ACK, ACK].map(|flags| segment(frontend, *client, flags)) {
            if sendto(&socket, &segment, SendFlags::empty(), &to).is_err() {
                // Packets for dead clients fill the socket for seconds, while they wait for an answer to ARP.
                socket = open(frontend.ip())?;
                // One client without a route must not stop the others.
                let _ = sendto(&socket, &segment, SendFlags::empty(), &to);
            }
        }
    }
    Ok(())
}

/// Opens a raw socket that never blocks.
fn open(from: IpAddr) -> io::Result<OwnedFd> {
    let family = if from.is_ipv4() { AddressFamily::INET } else { AddressFamily::INET6 };
    let flags = SocketFlags::CLOEXEC | SocketFlags::NONBLOCK;
    let socket = socket_with(family, SocketType::RAW, flags, Some(ipproto::TCP))?;
    bind(&socket, &SocketAddr::new(from, 0))?;
    Ok(socket)
}

/// Builds a TCP header whose sequence numbers are 0.
fn segment(from: SocketAddr, to: SocketAddr, flags: u8) -> Vec<u8> {
    const HEADER_WORDS: u8 = 5;
    let ports = [from.port(), to.port()].map(u16::to_be_bytes).concat();
    let mut header =
        [&ports[..], &[0; 8], &[HEADER_WORDS << 4, flags, 0xff, 0xff], &[0; 4]].concat();
    let octets = |it: SocketAddr| match it.ip() {
        IpAddr::V4(it) => it.octets().to_vec(),
        IpAddr::V6(it) => it.octets().to_vec(),
    };
    // The pseudo headers of both families have the same sum: addresses, protocol and length.
    let summed =
        [octets(from), octets(to), vec![0, 6, 0, 4 * HEADER_WORDS], header.clone()].concat();
    let add = |sum: u16, word: &[u8]| {
        let (sum, carry) = sum.overflowing_add(u16::from_be_bytes([word[0], word[1]]));
        sum + u16::from(carry)
    };
    header[16..18].copy_from_slice(&(!summed.chunks_exact(2).fold(0, add)).to_be_bytes());
    header
}
