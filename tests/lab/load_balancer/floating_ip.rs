//! A test of the script in `examples/floating-ip` on real hosts, with a mock of the hosting provider's API.

use std::io::{BufRead as _, BufReader, Write as _};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::sync::Arc;
use std::sync::atomic::AtomicUsize;
use std::sync::atomic::Ordering::SeqCst;
use std::{fs, io, thread};

use harness::engine::Engine;
use harness::processes::until;

use super::front::{Front, LBS};

/// The hosting provider's ID of the first host.
const FIRST_SERVER: usize = 4711;

/// Starts the mock, which drops its first connection. Returns its address and the server that the floating IP is assigned to.
fn mock_api(address: &str) -> (SocketAddr, Arc<AtomicUsize>) {
    let (listener, server) = (TcpListener::bind((address, 0)).unwrap(), Arc::default());
    let api = (listener.local_addr().unwrap(), Arc::clone(&server));
    // Errors are ignored, because a client may lose power.
    thread::spawn(move || {
        listener.incoming().flatten().skip(1).for_each(|it| drop(answer(&it, &server)));
    });
    api
}

fn answer(mut stream: &TcpStream, server: &AtomicUsize) -> io::Result<()> {
    let (mut reader, mut head) = (BufReader::new(stream), String::new());
    while 2 < reader.read_line(&mut head)? {}
    if !head.contains("Authorization: Bearer token") {
        return stream.write_all(b"HTTP/1.0 401 Unauthorized\r\n\r\n");
    }
    if head.starts_with("POST /floating_ips/815/actions/assign ") {
        let mut body = Vec::new();
        reader.read_until(b'}', &mut body)?;
        let mut body: serde_json::Value = serde_json::from_slice(&body)?;
        server.store(serde_json::from_value(body["server"].take())?, SeqCst);
    }
    write!(stream, "HTTP/1.0 200 OK\r\n\r\n{{\"floating_ip\": {{\"server\": {server:?}}}}}")
}

#[test]
fn moves_floating_ip_after_power_loss() {
    let Some(on) = Front::new(Engine::Terraform, 3) else { return };
    let (api, server) = mock_api(&on.lab.layout.gateway);
    for (_, host) in LBS {
        let script = concat!(env!("CARGO_MANIFEST_DIR"), "/examples/floating-ip/move-ip");
        let root = on.lab.hosts[host].root();
        fs::copy(script, root.join("usr/local/sbin/move-ip")).unwrap();
        fs::write(root.join("etc/move-ip.conf"), "header = \"Authorization: Bearer token\"\n")
            .unwrap();
    }
    let virtual_ip = format!(
        r#"virtual_ip = {{
          address   = "{}/32"
          interface = "host0"
          router_id = 71
          on_change = {{
            command = ["/usr/bin/env", "MOVE_IP_API=http://{api}", "/usr/local/sbin/move-ip", "{{host}}", "815", "lb1=4711", "lb2=4712"]
          }}
        }}"#,
        on.virtual_ip()
    );
    on.spec_with(&LBS, &[0], &virtual_ip);
    on.apply_until_clean("bring-up");
    let is_routed_to = |host| (server.load(SeqCst) == FIRST_SERVER + host).then_some(());
    let (holder, _) = on.settled_on(&[0, 1]);
    until("the API routes to the holder", || is_routed_to(holder));

    on.lab.cut_power(holder);
    let (standby, _) = on.settled_on(&[1 - holder]);
    until("the API routes to the standby", || is_routed_to(standby));
}
