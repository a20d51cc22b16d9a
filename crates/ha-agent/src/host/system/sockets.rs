//! The established TCP connections of this host, listed and closed through the kernel's socket diagnostics (sock_diag(7)).

use std::io;
use std::net::{IpAddr, SocketAddr};
use std::os::fd::OwnedFd;

use rustix::net::{
    AddressFamily, RecvFlags, SendFlags, SocketFlags, SocketType, netlink, recv, send, socket_with,
};

/// The types of messages.
const ERROR: u16 = 2;
const DONE: u16 = 3;
const LIST: u16 = 20;
const DESTROY: u16 = 21;

/// The flags `NLM_F_REQUEST` with `NLM_F_DUMP`, and with `NLM_F_ACK`.
const DUMP: u16 = 0x301;
const ACKNOWLEDGE: u16 = 0x005;

const TCP: u8 = 6;
const ESTABLISHED: u32 = 1 << 1;

/// The sizes of `nlmsghdr` and `inet_diag_sockid`.
const HEADER_BYTES: usize = 16;
const ID_BYTES: usize = 48;

/// An established connection.
#[derive(Clone, Debug)]
pub(crate) struct Connection {
    pub(crate) local: SocketAddr,
    pub(crate) remote: SocketAddr,
    pub(crate) user: u32,
    id: [u8; ID_BYTES],
}

/// Lists the connections that a listener on `local` has accepted, or has yet to accept.
pub(crate) fn accepted_at(local: SocketAddr) -> io::Result<Vec<Connection>> {
    let all = list(local.ip(), [local.port(), 0])?;
    Ok(all.into_iter().filter(|it| it.local == local || local.ip().is_unspecified()).collect())
}

/// Lists the connections that this host has opened to `remote`.
pub(crate) fn opened_to(remote: SocketAddr) -> io::Result<Vec<Connection>> {
    let all = list(remote.ip(), [0, remote.port()])?;
    Ok(all.into_iter().filter(|it| it.remote == remote).collect())
}

/// Closes a connection, unless it has ended since it was listed.
pub(crate) fn close(connection: &Connection) -> io::Result<()> {
    match call(DESTROY, ACKNOWLEDGE, connection.local.ip(), &connection.id) {
        // The connection has ended meanwhile.
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        result => result.map(drop),
    }
}

/// Lists the connections of the address family of `sample_ip` that have this local and remote port. 0 stands for any port.
fn list(sample_ip: IpAddr, [local, remote]: [u16; 2]) -> io::Result<Vec<Connection>> {
    let mut id = [0; ID_BYTES];
    id[..4].copy_from_slice(&[local.to_be_bytes(), remote.to_be_bytes()].concat());
    call(LIST, DUMP, sample_ip, &id)
}

/// Sends an `inet_diag_req_v2`, and returns the connections in the answer.
fn call(
    kind: u16,
    flags: u16,
    sample_ip: IpAddr,
    id: &[u8; ID_BYTES],
) -> io::Result<Vec<Connection>> {
    let family = if sample_ip.is_ipv4() { AddressFamily::INET } else { AddressFamily::INET6 };
    let family = u8::try_from(family.as_raw()).map_err(io::Error::other)?;
    let body = [&[family, TCP, 0, 0][..], &ESTABLISHED.to_ne_bytes(), id].concat();
    let length = u32::try_from(HEADER_BYTES + body.len()).map_err(io::Error::other)?;
    let request =
        [&length.to_ne_bytes()[..], &kind.to_ne_bytes(), &flags.to_ne_bytes(), &[0; 8], &body]
            .concat();
    let socket = socket_with(
        AddressFamily::NETLINK,
        SocketType::DGRAM,
        SocketFlags::CLOEXEC,
        Some(netlink::SOCK_DIAG),
    )?;
    send(&socket, &request, SendFlags::empty())?;
    receive(&socket, sample_ip)
}

fn receive(socket: &OwnedFd, sample_ip: IpAddr) -> io::Result<Vec<Connection>> {
    let (mut buffer, mut all) = (vec![0; 32 << 10], Vec::new());
    let malformed = || io::Error::other("the kernel's list of sockets is malformed");
    loop {
        let (received, _) = recv(socket, &mut buffer[..], RecvFlags::empty())?;
        let mut rest = &buffer[..received];
        while let Some((length, kind)) = field(rest, 0).zip(field(rest, 4)) {
            let length = u32::from_ne_bytes(length) as usize;
            let body = rest.get(HEADER_BYTES..length).ok_or_else(malformed)?;
            if matches!(u16::from_ne_bytes(kind), DONE | ERROR) {
                let code = field(body, 0).map_or(0, i32::from_ne_bytes);
                return if code < 0 { Err(io::Error::from_raw_os_error(-code)) } else { Ok(all) };
            }
            all.push(parse_connection(body, sample_ip).ok_or_else(malformed)?);
            rest = rest.get(length.next_multiple_of(4)..).unwrap_or_default();
        }
    }
}

/// Parses an `inet_diag_msg`.
fn parse_connection(message: &[u8], sample_ip: IpAddr) -> Option<Connection> {
    let id: [u8; ID_BYTES] = field(message, 4)?;
    let end = |port: usize, address: usize| {
        let address = if sample_ip.is_ipv4() {
            field::<4>(&id, address)?.into()
        } else {
            field::<16>(&id, address)?.into()
        };
        Some(SocketAddr::new(address, u16::from_be_bytes(field(&id, port)?)))
    };
    Some(Connection {
        local: end(0, 4)?,
        remote: end(2, 20)?,
        user: u32::from_ne_bytes(field(message, 64)?),
        id,
    })
}

fn field<const N: usize>(bytes: &[u8], at: usize) -> Option<[u8; N]> {
    bytes.get(at..)?.first_chunk().copied()
}

#[cfg(test)]
#[allow(clippy::disallowed_methods, reason = "opens connections to list")]
mod tests {
    use std::collections::BTreeSet;
    use std::net::{TcpListener, TcpStream};

    use super::*;

    #[test]
    fn lists_clients_of_listener() {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let at = listener.local_addr().unwrap();
        let clients: Vec<_> = (0..100).map(|_| TcpStream::connect(at).unwrap()).collect();
        let found = accepted_at(at).unwrap();
        let remotes: BTreeSet<_> = found.iter().map(|it| it.remote).collect();
        assert_eq!(remotes, clients.iter().map(|it| it.local_addr().unwrap()).collect());
        let _accepted = listener.accept().unwrap();
        let own = rustix::process::geteuid().as_raw();
        assert!(list(at.ip(), [0, at.port()]).unwrap().iter().all(|it| it.user == own));
    }
}
