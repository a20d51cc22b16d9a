//! Tests of downloading etcd from a mirror, and a minimal HTTP server that acts as the mirror.

use std::fs;
use std::io::{Read as _, Write as _};
use std::net::{Shutdown, TcpListener, TcpStream};
use std::path::Path;
use std::sync::{Arc, Mutex};
use std::thread;

use harness::local_etcd::Local;
use harness::versions::ETCD;

use crate::engines::for_each_engine;

for_each_engine! {
    with Local::new;
    downloads_once_and_uploads_to_hosts: terraform in ci, tofu in soak;
    refuses_binary_with_other_checksum: terraform in ci, tofu in soak;
    installs_from_directory_without_network: terraform in ci, tofu in soak;
}

const ABC: [&str; 3] = ["a", "b", "c"];

/// Serves the files of a directory by the last segment of the URL, until the test ends. Returns the port and the requested URLs.
pub(crate) fn serve(directory: &Path) -> (u16, Arc<Mutex<Vec<String>>>) {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let port = listener.local_addr().unwrap().port();
    let asked = Arc::<Mutex<Vec<String>>>::default();
    let (seen, directory) = (Arc::clone(&asked), directory.to_owned());
    thread::spawn(move || {
        for stream in listener.incoming() {
            // A client may disconnect before the response is complete.
            let _ = answer(stream.unwrap(), &directory, &seen);
        }
    });
    (port, asked)
}

fn answer(
    mut stream: TcpStream,
    directory: &Path,
    seen: &Mutex<Vec<String>>,
) -> std::io::Result<()> {
    let (mut request, mut byte) = (Vec::new(), [0]);
    while !request.ends_with(b"\r\n\r\n") {
        stream.read_exact(&mut byte)?;
        request.push(byte[0]);
    }
    let request = String::from_utf8(request).unwrap();
    let url = request.split(' ').nth(1).unwrap().to_owned();
    seen.lock().unwrap().push(url.clone());
    let Ok(content) = fs::read(directory.join(url.rsplit('/').next().unwrap())) else {
        return stream
            .write_all(b"HTTP/1.1 404 None\r\ncontent-length: 0\r\nconnection: close\r\n\r\n");
    };
    let head = format!(
        "HTTP/1.1 200 OK\r\ncontent-length: {}\r\nconnection: close\r\n\r\n",
        content.len()
    );
    stream.write_all(head.as_bytes())?;
    let end = if url.contains("/cut/") { content.len() / 2 } else { content.len() };
    stream.write_all(&content[..end])?;
    stream.shutdown(Shutdown::Write)
}

pub(crate) fn provider(on: &Local, artifacts: &str) {
    provider_that(on, "provider", artifacts);
}

/// Writes the provider block, with `fetch` as the value of `artifacts.fetch_from`.
pub(crate) fn provider_that(on: &Local, fetch: &str, artifacts: &str) {
    let text = format!(
        "terraform {{\n  required_providers {{\n    ha = {{ source = \"terraform-ha/ha\" }}\n  }}\n}}\n\
         provider \"ha\" {{\n  artifacts = {{\n    fetch_from = \"{fetch}\"\n{artifacts}\n  }}\n}}\n"
    );
    fs::write(on.path("provider.tf"), text).unwrap();
}

/// Returns the URL settings for the mirror at `at`, with the archives below `dir`.
pub(crate) fn urls(at: &str, dir: &str) -> String {
    let file = "etcd-v{version}-{os}-{arch}.tar.gz";
    format!(
        "etcd_url = \"http://{at}/{dir}/{file}\"\n\
         checksums_url = {{ etcd = \"http://{at}/SHA256SUMS\" }}\n"
    )
}

/// The mirror's name does not resolve, so the download works only through the proxy.
fn downloads_once_and_uploads_to_hosts(on: &Local) {
    let (port, asked) = serve(&on.programs);
    let proxy = format!("proxy = \"http://127.0.0.1:{port}\"\n");
    provider(on, &(urls("mirror.invalid", "whole") + &proxy));
    on.spec(&ABC, "deletion_protection = false\n  on_destroy = \"purge\"");
    on.apply_until_clean();
    assert_eq!(on.etcdctl("a", &["member", "list"]).lines().count(), 3);
    let asked = asked.lock().unwrap();
    let archives: Vec<_> = asked.iter().filter(|it| it.ends_with(".tar.gz")).collect();
    assert_eq!(archives.len(), 1, "{asked:?}");
    assert!(archives[0].starts_with("http://mirror.invalid/whole/etcd-v"), "{asked:?}");
}

/// Any download would go through the proxy, and the test asserts that the proxy receives no request.
fn installs_from_directory_without_network(on: &Local) {
    let (port, asked) = serve(&on.programs);
    let directory = on.programs.display();
    for (fetch, node) in [("provider", "a"), ("host", "b")] {
        provider_that(
            on,
            fetch,
            &format!("directory = \"{directory}\"\nproxy = \"http://127.0.0.1:{port}\"\n"),
        );
        on.spec(&[node], "deletion_protection = false\n  on_destroy = \"purge\"");
        on.apply_until_clean();
        assert_eq!(on.etcdctl(node, &["member", "list"]).lines().count(), 1);
        on.destroy();
    }
    assert!(asked.lock().unwrap().is_empty(), "{asked:?}");
}

fn refuses_binary_with_other_checksum(on: &Local) {
    let (port, _) = serve(&on.programs);
    let at = format!("127.0.0.1:{port}");
    on.spec(&["a"], "");
    let check = |artifacts: &str, printed: &str| {
        provider(on, artifacts);
        on.apply_fails().prints(&format!("cannot install etcd {ETCD}")).prints(printed);
        assert!(!on.root("a").join("usr/local/lib/ha/etcd").join(ETCD).exists());
        assert!(on.processes("a", "etcd").is_empty());
    };
    check(&urls(&at, "cut"), "cannot fetch");
    let none = urls(&at, "whole").replace("/etcd-v", "/none-v");
    let known = format!(
        "checksums = {{ \"none-v{ETCD}-linux-amd64.tar.gz\" = \"{0}\", \"none-v{ETCD}-linux-arm64.tar.gz\" = \"{0}\" }}",
        "a".repeat(64)
    );
    check(&(none + &known), "404");
    let other = known.replace("none-v", "etcd-v");
    check(&(urls(&at, "whole") + &other), "its SHA-256 is");
}
