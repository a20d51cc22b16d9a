//! The launcher that binds the listening sockets and then executes Nginx.
//!
//! Nginx cannot bind to an address that its host does not have, and only one node holds the virtual IP at a time. The sockets are
//! therefore created here, and passed on with the mechanism that Nginx uses for live binary upgrades (`ngx_add_inherited_sockets`).
#![expect(clippy::disallowed_methods, reason = "writes the file of Nginx, and becomes Nginx")]

use std::fs;
use std::io;
use std::net::SocketAddr;
use std::os::fd::{AsRawFd as _, OwnedFd};
use std::os::unix::process::CommandExt as _;
use std::process::Command;

use formats::nginx::listens;
use rustix::net::{AddressFamily, SocketFlags, SocketType, sockopt};

use crate::options::Balancer;

const PROGRAM: &str = "/usr/sbin/nginx";
/// The environment variable that lists inherited sockets: descriptor numbers, each followed by `;`.
const SOCKETS_VARIABLE: &str = "NGINX";
/// The listen backlog, which is the default of Nginx.
const BACKLOG: i32 = 511;

/// Replaces this process with Nginx. Returns only on failure.
pub(crate) fn start_nginx(args: &Balancer) -> io::Error {
    let sockets = match prepare(args) {
        Ok(sockets) => sockets,
        Err(error) => return error,
    };
    let number = |it: &OwnedFd| format!("{};", it.as_raw_fd());
    let numbers: String = sockets.iter().map(number).collect();
    let error = Command::new(PROGRAM)
        .arg("-c")
        .arg(super::nginx::running_config(&args.run))
        .env(SOCKETS_VARIABLE, numbers)
        .exec();
    io::Error::new(error.kind(), format!("cannot run {PROGRAM}: {error}"))
}

fn prepare(args: &Balancer) -> io::Result<Vec<OwnedFd>> {
    let config = fs::read_to_string(&args.config)?;
    fs::write(super::nginx::running_config(&args.run), &config)?;
    for entry in fs::read_dir(&args.run)? {
        let path = entry?.path();
        // A killed Nginx leaves its Unix socket behind, and the next Nginx could not bind to that path.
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

/// Creates a listening socket that stays open across `exec`. The host need not have `address`.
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
    rustix::net::listen(&socket, BACKLOG)?;
    Ok(socket)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn binds_to_address_of_other_node() {
        // This address is reserved for documentation (RFC 5737), so no host has it.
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
        let args = Balancer { config, run };
        assert_eq!(prepare(&args).unwrap().len(), 1);
        let text = fs::read_to_string(args.run.join("nginx.conf")).unwrap();
        assert_eq!(text, "listen 127.0.0.1:0 so_keepalive=on;\n");
        assert!(!args.run.join("alive.sock").exists());
    }
}
