//! An S3 object store for tests: versitygw on a directory, behind a TCP proxy that can cut connections.

use std::fs;
use std::io::{self, Read as _, Write as _};
use std::net::{Shutdown, SocketAddr, TcpListener, TcpStream};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::sync::Arc;
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, AtomicI64, Ordering};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use crate::binaries::binaries;
use crate::local_hosts::LocalHosts;
use agent_api::ObjectStore;
use formats::backup::{Bucket, Keys};

pub const BUCKET: &str = "backups";
pub const ACCESS: &str = "hunter2-access-of-the-store";
pub const SECRET: &str = "hunter2-secret-of-the-store";

/// Sets the keys in the provider block of [`Gateway::provider`] for one run of the engine.
pub fn give_keys(command: &mut Command, secret: &str) {
    command.env("TF_VAR_access_key", ACCESS).env("TF_VAR_secret_key", secret);
}

pub struct Gateway {
    program: PathBuf,
    dir: PathBuf,
    behind: SocketAddr,
    front: SocketAddr,
    certificate: PathBuf,
    key: PathBuf,
    running: Mutex<Option<Child>>,
    /// The number of bytes that the proxy still forwards to the store.
    left: Arc<AtomicI64>,
    proxy: Option<JoinHandle<()>>,
    /// Tells the proxy to end at its next connection.
    is_dropped: Arc<AtomicBool>,
}

impl Gateway {
    /// Starts the store and its proxy. Returns `None` and prints a notice if the versitygw binary is missing.
    pub fn new(on: &LocalHosts) -> Option<Self> {
        let home = binaries("versitygw", "default")?;
        let (behind, front) = ((on.number(200), 7070).into(), (on.number(201), 7070).into());
        let front: SocketAddr = front;
        let made = rcgen::generate_simple_self_signed([front.ip().to_string()]).unwrap();
        let (certificate, key) = (on.path("store.crt"), on.path("store.key"));
        fs::write(&certificate, made.cert.pem()).unwrap();
        fs::write(&key, made.signing_key.serialize_pem()).unwrap();
        let dir = on.path("store");
        fs::create_dir_all(dir.join(BUCKET)).unwrap();
        let left = Arc::new(AtomicI64::new(i64::MAX));
        let is_dropped = Arc::new(AtomicBool::new(false));
        let mut found = Self {
            program: home.join("versitygw"),
            dir,
            behind,
            front,
            certificate,
            key,
            running: Mutex::new(None),
            left: Arc::clone(&left),
            proxy: None,
            is_dropped: Arc::clone(&is_dropped),
        };
        let listener = TcpListener::bind(front).unwrap();
        found.proxy = Some(thread::spawn(move || {
            let clients = listener.incoming().flatten();
            for client in clients.take_while(|_| !is_dropped.load(Ordering::SeqCst)) {
                forward(&client, behind, &left);
            }
        }));
        found.start();
        Some(found)
    }

    pub fn start(&self) {
        let child = Command::new(&self.program)
            .args(["--quiet", "--port", &self.behind.to_string()])
            .arg("--cert")
            .arg(&self.certificate)
            .arg("--key")
            .arg(&self.key)
            .arg("posix")
            .arg(&self.dir)
            .env("ROOT_ACCESS_KEY", ACCESS)
            .env("ROOT_SECRET_KEY", SECRET)
            .stdout(Stdio::null())
            .stderr(Stdio::null())
            .spawn()
            .unwrap();
        *self.running.lock().unwrap() = Some(child);
        let until = Instant::now() + Duration::from_secs(20);
        while TcpStream::connect(self.behind).is_err() {
            assert!(Instant::now() < until, "the store does not start");
            thread::sleep(Duration::from_millis(50));
        }
    }

    /// Kills the store, as a power failure would.
    pub fn kill(&self) {
        if let Some(mut child) = self.running.lock().unwrap().take() {
            child.kill().unwrap();
            child.wait().unwrap();
        }
    }

    /// Forwards this many more bytes to the store, and then cuts the connections.
    pub fn cut_after(&self, bytes: i64) {
        self.left.store(bytes, Ordering::SeqCst);
    }

    pub fn repair(&self) {
        self.left.store(i64::MAX, Ordering::SeqCst);
    }

    /// Returns a provider block with this store as `s`, and with the binaries in `programs`. [`give_keys`] sets its keys.
    pub fn provider(&self, programs: &Path) -> String {
        let variable = |name: &str| {
            format!("variable \"{name}\" {{\n  default = null\n  ephemeral = true\n}}\n")
        };
        format!(
            "terraform {{\n  required_providers {{\n    ha = {{ source = \"terraform-ha/ha\" }}\n  }}\n}}\n{}{}\
             provider \"ha\" {{\n  artifacts = {{ directory = \"{}\" }}\n  object_stores = {{ s = {{ s3 = {{\n\
             bucket = \"{BUCKET}\"\nendpoint = \"https://{}\"\npath_style = true\nprefix = \"etcd/\"\n\
             ca_certificate = file(\"{}\")\naccess_key = var.access_key\nsecret_key = var.secret_key\n}} }} }}\n}}\n",
            variable("access_key"),
            variable("secret_key"),
            programs.display(),
            self.front,
            self.certificate.display()
        )
    }

    /// Returns the store's settings as an agent receives them.
    pub fn message(&self) -> ObjectStore {
        let bucket = Bucket {
            name: BUCKET.to_owned(),
            endpoint: Some(format!("https://{}", self.front)),
            path_style: true,
            prefix: "etcd/".to_owned(),
            ca_certificate: Some(fs::read_to_string(&self.certificate).unwrap()),
            ..Bucket::default()
        };
        let [access_key, secret_key] = [ACCESS, SECRET].map(str::to_owned);
        let keys = Keys { access_key, secret_key, session_token: None };
        let (bucket, keys) = (bucket.print().unwrap(), keys.print().unwrap());
        ObjectStore { bucket: bucket.into(), keys: keys.into() }
    }

    /// Returns the directory of the bucket.
    pub fn bucket(&self) -> PathBuf {
        self.dir.join(BUCKET)
    }

    /// Returns the files of the bucket's objects, sorted by name.
    pub fn objects(&self) -> Vec<PathBuf> {
        files(&self.bucket().join("etcd"))
    }
}

impl Drop for Gateway {
    fn drop(&mut self) {
        self.kill();
        // Free the proxy's port for the next store of the same test.
        self.is_dropped.store(true, Ordering::SeqCst);
        if let (Ok(_), Some(proxy)) = (TcpStream::connect(self.front), self.proxy.take()) {
            let _ = proxy.join();
        }
    }
}

/// Returns all files below a directory, sorted.
pub fn files(dir: &Path) -> Vec<PathBuf> {
    let Ok(entries) = fs::read_dir(dir) else { return Vec::new() };
    let mut found = Vec::new();
    for entry in entries.flatten() {
        match entry.file_type() {
            Ok(it) if it.is_dir() => found.extend(files(&entry.path())),
            Ok(it) if it.is_file() => found.push(entry.path()),
            _ => {}
        }
    }
    found.sort();
    found
}

fn forward(client: &TcpStream, to: SocketAddr, left: &Arc<AtomicI64>) {
    let Ok(server) = TcpStream::connect(to) else { return };
    if left.load(Ordering::SeqCst) <= 0 {
        return;
    }
    let ends = |it: &TcpStream| it.try_clone().unwrap();
    let (from, into, left) = (ends(client), ends(&server), Arc::clone(left));
    thread::spawn(move || {
        let limited = |read: usize| {
            let read = i64::try_from(read).unwrap();
            read <= left.fetch_sub(read, Ordering::SeqCst)
        };
        copy(&from, &into, limited);
    });
    let (from, into) = (server, ends(client));
    thread::spawn(move || copy(&from, &into, |_| true));
}

/// Copies data until either side closes or `is_allowed` rejects a chunk, and then shuts down both connections.
fn copy(mut from: &TcpStream, mut into: &TcpStream, is_allowed: impl Fn(usize) -> bool) {
    let mut buffer = vec![0; 64 << 10];
    let mut step = || -> io::Result<bool> {
        let read = from.read(&mut buffer)?;
        let resume = read > 0 && is_allowed(read);
        if resume {
            into.write_all(&buffer[..read])?;
        }
        Ok(resume)
    };
    while step().unwrap_or(false) {}
    let _ = from.shutdown(Shutdown::Both);
    let _ = into.shutdown(Shutdown::Both);
}
