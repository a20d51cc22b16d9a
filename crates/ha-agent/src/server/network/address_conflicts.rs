//! Detection of other hosts that claim an IP address, and of VRRP routers, on the network of an interface.
//!
//! The kernel resolves the address, as it would for any packet sent there. The replies are captured on raw sockets, because the kernel
//! itself keeps only the last reply. ARP is RFC 826, neighbour discovery RFC 4861, VRRP RFC 5798.
#![expect(clippy::disallowed_methods, reason = "opens sockets, and waits by the clock")]

use std::collections::BTreeSet;
use std::ffi::OsString;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, UdpSocket};
use std::os::fd::{AsFd as _, OwnedFd};
use std::time::{Duration, Instant};

use agent_api::{ListenReply, ListenRequest, Router};
use bytes::Bytes;
use rustix::event::{PollFd, PollFlags, Timespec, poll};
use rustix::net::sockopt::{set_ip_add_membership, set_ipv6_add_membership};
use rustix::net::{
    AddressFamily, Protocol, RecvFlags, SocketFlags, SocketType, eth, ipproto, recvfrom,
    socket_with,
};
use tokio::task::spawn_blocking;

use crate::error::AgentError;
use crate::host::executable;
use crate::host::system::program::{self, Call};

/// The maximum listening time in milliseconds. Any host that is present answers sooner.
const MAX_LISTEN_MILLISECONDS: u32 = 10_000;
const FORGET_LIMIT: Duration = Duration::from_secs(5);

/// The discard port (RFC 863). No listener is needed: the packet only makes the kernel resolve the address.
const DISCARD: u16 = 9;

const ALL_ROUTERS: Ipv4Addr = Ipv4Addr::new(224, 0, 0, 18);
const ALL_ROUTERS_6: Ipv6Addr = Ipv6Addr::new(0xff02, 0, 0, 0, 0, 0, 0, 0x12);
const VRRP: u32 = 112;
const NEIGHBOUR_ADVERTISEMENT: u8 = 136;

/// A parsed and validated [`ListenRequest`].
struct ListenTarget {
    address: IpAddr,
    own: IpAddr,
    interface: String,
    limit: Duration,
}

/// Listens for the requested time, and returns the hosts that claim the address and the virtual routers that advertised.
pub(crate) async fn listen(request: ListenRequest) -> Result<ListenReply, AgentError> {
    let args = parse(request)?;
    forget(&args).await?;
    let heard = spawn_blocking(move || hear(&args));
    heard.await.map_err(AgentError::failed("listen"))?
}

fn parse(request: ListenRequest) -> Result<ListenTarget, AgentError> {
    let ListenRequest { address, own, interface, limit } = request;
    let invalid =
        || AgentError::Invalid(format!("{address:?} and {own:?} must both be IP addresses"));
    let (address, own): (IpAddr, IpAddr) =
        address.parse().ok().zip(own.parse().ok()).ok_or_else(invalid)?;
    if address.is_ipv4() != own.is_ipv4() || address == own || address.is_multicast() {
        return Err(AgentError::Invalid(format!(
            "{address} is not an address that can be probed from {own}"
        )));
    }
    let is_name = |it: u8| it.is_ascii_alphanumeric() || b"-_.".contains(&it);
    if !(1..=15).contains(&interface.len()) || !interface.bytes().all(is_name) {
        return Err(AgentError::Invalid(format!("{interface:?} is not a valid interface name")));
    }
    if MAX_LISTEN_MILLISECONDS < limit {
        return Err(AgentError::Invalid(format!(
            "the listening time must be at most {MAX_LISTEN_MILLISECONDS} ms"
        )));
    }
    Ok(ListenTarget { address, own, interface, limit: Duration::from_millis(limit.into()) })
}

/// Flushes the address from the neighbour cache, because the kernel does not resolve an address that is cached.
async fn forget(args: &ListenTarget) -> Result<(), AgentError> {
    let family = if args.address.is_ipv4() { "-4" } else { "-6" };
    let to = args.address.to_string();
    let arguments = [family, "neighbour", "flush", "to", &to, "dev", &args.interface];
    let call = Call {
        program: executable::find("ip")?,
        arguments: arguments.map(OsString::from).to_vec(),
        input: Bytes::new(),
        limit: FORGET_LIMIT,
        ending: None,
        until: Bytes::new(),
    };
    program::run(call).await?.success("flush the neighbour cache entry of the address").map(drop)
}

fn hear(args: &ListenTarget) -> Result<ListenReply, AgentError> {
    let raw = |family, kind, protocol| {
        let flags = SocketFlags::CLOEXEC | SocketFlags::NONBLOCK;
        socket_with(family, kind, flags, Some(protocol)).map_err(AgentError::failed("listen"))
    };
    let number = std::num::NonZeroU32::new(VRRP).map(Protocol::from_raw);
    let vrrp =
        number.ok_or_else(|| AgentError::Invalid("invalid VRRP protocol number".to_owned()))?;
    let (family, claims) = match args.address {
        IpAddr::V4(_) => {
            (AddressFamily::INET, raw(AddressFamily::PACKET, SocketType::DGRAM, eth::ARP)?)
        }
        IpAddr::V6(_) => {
            (AddressFamily::INET6, raw(AddressFamily::INET6, SocketType::RAW, ipproto::ICMPV6)?)
        }
    };
    let adverts = raw(family, SocketType::RAW, vrrp)?;
    join(&adverts, args)?;
    // Errors are ignored: an undeliverable packet means that no host has the address.
    if let Ok(asks) = UdpSocket::bind(SocketAddr::new(args.own, 0)) {
        let _ = asks.send_to(&[], SocketAddr::new(args.address, DISCARD));
    }
    let (mut owners, mut routers) = (BTreeSet::new(), BTreeSet::new());
    let end = Instant::now() + args.limit;
    while let Some(left) = end.checked_duration_since(Instant::now()).filter(|it| !it.is_zero()) {
        let mut both = [&claims, &adverts].map(|it| PollFd::new(it, PollFlags::IN));
        let left = Timespec::try_from(left)
            .map_err(|_| AgentError::Invalid("the listening time is too long".to_owned()))?;
        match poll(&mut both, Some(&left)) {
            Ok(_) | Err(rustix::io::Errno::INTR) => {}
            Err(error) => return Err(AgentError::failed("listen")(error)),
        }
        while let Some((packet, _)) = receive(&claims) {
            owners.extend(owner(&packet, args.address));
        }
        while let Some((packet, from)) = receive(&adverts) {
            routers.extend(from.and_then(|from| router(&packet, from)));
        }
    }
    let router =
        |(id, address): (u8, IpAddr)| Router { id: id.into(), address: address.to_string() };
    Ok(ListenReply {
        owners: owners.into_iter().collect(),
        routers: routers.into_iter().map(router).collect(),
    })
}

fn join(socket: &OwnedFd, args: &ListenTarget) -> Result<(), AgentError> {
    let joined = match args.own {
        IpAddr::V4(own) => set_ip_add_membership(socket.as_fd(), &ALL_ROUTERS, &own),
        IpAddr::V6(_) => {
            let index = nix::net::if_::if_nametoindex(args.interface.as_str());
            let index = index
                .map_err(AgentError::failed(format!("find the interface {}", args.interface)))?;
            set_ipv6_add_membership(socket.as_fd(), &ALL_ROUTERS_6, index)
        }
    };
    joined.map_err(AgentError::failed("listen for VRRP advertisements"))
}

/// Returns the next queued packet and its sender's IP address, without blocking.
fn receive(socket: &OwnedFd) -> Option<(Vec<u8>, Option<IpAddr>)> {
    let mut buffer = [0; 2048];
    let (_, length, from) = recvfrom(socket, &mut buffer[..], RecvFlags::empty()).ok()?;
    let from = from.and_then(|it| SocketAddr::try_from(it).ok()).map(|it| it.ip());
    Some((buffer.get(..length)?.to_vec(), from))
}

/// Returns the sender's MAC address if `packet` is an ARP packet or a neighbour advertisement that claims `address`.
fn owner(packet: &[u8], address: IpAddr) -> Option<String> {
    let link = match address {
        IpAddr::V4(address) => {
            // Accept any ARP packet for Ethernet and IPv4: request, reply or announcement.
            (packet.get(..6)? == [0, 1, 8, 0, 6, 4]).then_some(())?;
            (packet.get(14..18)? == address.octets()).then_some(())?;
            packet.get(8..14)?
        }
        IpAddr::V6(address) => {
            (*packet.first()? == NEIGHBOUR_ADVERTISEMENT).then_some(())?;
            (packet.get(8..24)? == address.octets()).then_some(())?;
            // The target link-layer address option.
            (packet.get(24..26)? == [2, 1]).then_some(())?;
            packet.get(26..32)?
        }
    };
    Some(link.iter().map(|it| format!("{it:02x}")).collect::<Vec<_>>().join(":"))
}

/// Returns the virtual router ID and the sender of a VRRP advertisement. An IPv4 packet begins with its IP header.
fn router(packet: &[u8], from: IpAddr) -> Option<(u8, IpAddr)> {
    let head = if from.is_ipv4() { usize::from(packet.first()? & 15) * 4 } else { 0 };
    // The low four bits are the packet type (1 is an advertisement). The high four bits are the version.
    (packet.get(head)? & 15 == 1).then_some(())?;
    Some((*packet.get(head + 1)?, from))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn detects_address_owner() {
        let arp = |operation: u8| {
            let mut packet = vec![0, 1, 8, 0, 6, 4, 0, operation];
            packet.extend([2, 0, 0, 0, 0, 7, 10, 0, 0, 100]);
            packet.extend([2, 0, 0, 0, 0, 1, 10, 0, 0, 11]);
            packet
        };
        let v4 = |last: u8| IpAddr::from([10, 0, 0, last]);
        for operation in [1, 2] {
            assert_eq!(owner(&arp(operation), v4(100)).as_deref(), Some("02:00:00:00:00:07"));
            assert_eq!(owner(&arp(operation), v4(11)), None, "it only asks for it");
        }
        let v6: Ipv6Addr = "fd00::64".parse().unwrap();
        let mut packet = vec![NEIGHBOUR_ADVERTISEMENT, 0, 0, 0, 0x60, 0, 0, 0];
        packet.extend(v6.octets());
        packet.extend([2, 1, 2, 0, 0, 0, 0, 7]);
        assert_eq!(owner(&packet, v6.into()).as_deref(), Some("02:00:00:00:00:07"));
        assert_eq!(owner(&packet, "fd00::65".parse().unwrap()), None);
        for length in 0..packet.len() {
            assert_eq!(owner(&packet[..length], v6.into()), None);
            assert_eq!(owner(&arp(2)[..length.min(17)], v4(100)), None);
        }
    }

    #[test]
    fn reads_virtual_router_id() {
        let from = IpAddr::from([10, 0, 0, 9]);
        let mut packet = vec![0x46];
        packet.extend([0; 23]);
        packet.extend([0x31, 71, 200, 1]);
        assert_eq!(router(&packet, from), Some((71, from)));
        let from6 = IpAddr::from(Ipv6Addr::LOCALHOST);
        assert_eq!(router(&[0x31, 72], from6), Some((72, from6)));
        for other in [&[][..], &[0x31], &[0x32, 72]] {
            assert_eq!(router(other, from6), None);
        }
    }

    #[test]
    fn refuses_invalid_question() {
        let request = |address: &str, own: &str, interface: &str, limit| ListenRequest {
            address: address.to_owned(),
            own: own.to_owned(),
            interface: interface.to_owned(),
            limit,
        };
        assert!(parse(request("10.0.0.100", "10.0.0.11", "eth0", 500)).is_ok());
        for wrong in [
            request("x", "10.0.0.11", "eth0", 500),
            request("10.0.0.100", "", "eth0", 500),
            request("10.0.0.100", "fd00::1", "eth0", 500),
            request("10.0.0.11", "10.0.0.11", "eth0", 500),
            request("224.0.0.18", "10.0.0.11", "eth0", 500),
            request("10.0.0.100", "10.0.0.11", "eth0; x", 500),
            request("10.0.0.100", "10.0.0.11", "", 500),
            request("10.0.0.100", "10.0.0.11", "eth0", MAX_LISTEN_MILLISECONDS + 1),
        ] {
            assert!(matches!(parse(wrong), Err(AgentError::Invalid(_))));
        }
    }
}
