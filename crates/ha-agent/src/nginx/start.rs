//! Becomes Nginx.
//!
//! Nginx binds to no address that its host does not have, and a virtual IP is with one node at a time. So the socket is made here,
//! and handed over as from one version of Nginx to the next while it runs (`ngx_add_inherited_sockets`).
#![expect(clippy::disallowed_methods, reason = "writes the file of Nginx, and becomes Nginx")]

use std::fs;
use std::io;
use std::net::SocketAddr;
use std::os::fd::{AsRawFd as _, OwnedFd};
use std::os::unix::process::CommandExt as _;
use std::process::Command;

use formats::nginx::listens;
use rustix::net::{AddressFamily, SocketFlags, SocketType, sockopt};

use crate::options::Nginx;

const PROGRAM: &str = "/usr/sbin/nginx";
/// Numbers of sockets, each with a `;`.
const SOCKETS: &str = "NGINX";
/// What Nginx asks for on its own.
const WAITING: i32 = 511;

/// Returns only when it could not be done.
pub(crate) fn start(args: &Nginx) -> io::Error {
    let sockets = match prepare(args) {
        Ok(sockets) => sockets,
        Err(error) => return error,
    };
    let number = |it: &OwnedFd| format!("{};", it.as_raw_fd());
    let numbers: String = sockets.iter().map(number).collect();
    let error =
        Command::new(PROGRAM).arg("-c").arg(super::running(&args.run)).env(SOCKETS, numbers).exec();
    io::Error::new(error.kind(), format!("cannot run {PROGRAM}: {error}"))
}

fn prepare(args: &Nginx) -> io::Result<Vec<OwnedFd>> {
    let config = fs::read_to_string(&args.config)?;
    fs::write(super::running(&args.run), &config)?;
    for entry in fs::read_dir(&args.run)? {
        let path = entry?.path();
        // One that was killed leaves its socket, to which the next could not bind.
        if path.extension().is_some_and(|it| it == "sock") {
            fs::remove_file(path)?;
        }
    }
    let bound = |at: SocketAddr| {
        bind(at)
            .map_err(|error| io::Error::new(error.kind(), format!("cannot bind to {at}: {error}")))
    };
    listens(&config).into_iter().map(bound).collect()
}

/// Stays open in the binary that this one becomes.
fn bind(address: SocketAddr) -> io::Result<OwnedFd> {
    let family = if address.is_ipv4() { AddressFamily::INET } else { AddressFamily::INET6 };
    let flags = SocketFlags::NONBLOCK;
    let socket = rustix::net::socket_with(family, SocketType::STREAM, flags, None)?;
    sockopt::set_socket_reuseaddr(&socket, true)?;
    if address.is_ipv4() {
        sockopt::set_ip_freebind(&socket, true)?;
    } else {
        sockopt::set_ipv6_v6only(&socket, true)?;
        sockopt::set_ipv6_freebind(&socket, true)?;
    }
    rustix::net::bind(&socket, &address)?;
    rustix::net::listen(&socket, WAITING)?;
    Ok(socket)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn binds_to_address_of_other_node() {
        // For documentation (RFC 5737): no host has it.
        let socket = bind("192.0.2.1:0".parse().unwrap()).unwrap();
        let flags = rustix::io::fcntl_getfd(&socket).unwrap();
        assert!(flags.is_empty(), "it would be closed in the next program");
    }

    #[test]
    fn removes_socket_of_killed_process() {
        let directory = tempfile::tempdir().unwrap();
        let (config, run) = (directory.path().join("source"), directory.path().join("run"));
        fs::create_dir(&run).unwrap();
        fs::write(run.join("alive.sock"), "").unwrap();
        fs::write(&config, "listen 127.0.0.1:0 so_keepalive=on;\n").unwrap();
        let args = Nginx { config, run };
        assert_eq!(prepare(&args).unwrap().len(), 1);
        let text = fs::read_to_string(args.run.join("nginx.conf")).unwrap();
        assert_eq!(text, "listen 127.0.0.1:0 so_keepalive=on;\n");
        assert!(!args.run.join("alive.sock").exists());
    }
}
