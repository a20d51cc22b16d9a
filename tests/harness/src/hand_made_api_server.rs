//! An API server that runs without the provider and without controllers, so that a test needs only its binary.

use std::fs::{self, File};
use std::net::IpAddr;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use clients::kubernetes::{Api, Credentials};
use rcgen::{BasicConstraints, CertificateParams, CertifiedIssuer, DnType, IsCa, KeyPair};
use serde_json::json;
use tempfile::TempDir;
use tokio::net::TcpStream;

use crate::binaries::binaries;
use crate::hand_made_etcd::HandMadeEtcd;
use crate::lived_in::Kubectl;
use crate::processes::{Daemon, until};
use crate::versions::{ETCD, KUBERNETES, minor};

const PORT: u16 = 6443;

/// An API server that encrypts Secrets, with an etcd of its own. Dropping it kills both.
pub struct HandMadeApiServer {
    process: Option<Daemon>,
    /// Its etcd. Taking it kills the member.
    pub etcd: Option<HandMadeEtcd>,
    /// The kubectl of a user in `system:masters`.
    pub kubectl: Kubectl,
    program: PathBuf,
    address: IpAddr,
    flags: Vec<String>,
    ca: CertifiedIssuer<'static, KeyPair>,
    directory: TempDir,
}

impl HandMadeApiServer {
    /// Starts a release of the minor of `version` on a loopback address, with further flags, and waits until it is ready. Returns `None`
    /// if this machine cannot obtain it.
    pub fn start(version: &str, address: IpAddr, flags: &[&str]) -> Option<Self> {
        let programs = if minor(version) == minor(KUBERNETES.as_str()) {
            binaries("kubernetes", KUBERNETES.as_str())?
        } else {
            binaries("api-server", version)?
        };
        let directory = tempfile::tempdir().unwrap();
        let mut params = CertificateParams::default();
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        let mut server = Self {
            process: None,
            etcd: Some(HandMadeEtcd::start(
                &binaries("etcd", ETCD)?,
                address,
                &directory.path().join("etcd"),
            )),
            kubectl: Kubectl::new(&directory.path().join("kubeconfig")),
            program: programs.join("kube-apiserver"),
            address,
            flags: flags.iter().map(|it| (*it).to_owned()).collect(),
            ca: CertifiedIssuer::self_signed(params, KeyPair::generate().unwrap()).unwrap(),
            directory,
        };
        server.write_files();
        server.restart();
        until("the hand-made API server is ready", || {
            server.kubectl.try_run("get --raw /readyz").ok()
        });
        Some(server)
    }

    fn directory(&self) -> &Path {
        self.directory.path()
    }

    /// Returns a certificate and its key. It is valid for the server's address too.
    fn issue(&self, user: &str, group: &str) -> (String, String) {
        let mut params = CertificateParams::new([self.address.to_string()]).unwrap();
        params.distinguished_name.push(DnType::CommonName, user);
        params.distinguished_name.push(DnType::OrganizationName, group);
        let key = KeyPair::generate().unwrap();
        (params.signed_by(&key, &*self.ca).unwrap().pem(), key.serialize_pem())
    }

    fn write_files(&self) {
        let (certificate, key) = self.issue("admin", "system:masters");
        let keys = json!([{ "name": "k1", "secret": format!("{}=", "A".repeat(43)) }]);
        let encryption = json!({
            "apiVersion": "apiserver.config.k8s.io/v1",
            "kind": "EncryptionConfiguration",
            "resources": [{ "resources": ["secrets"], "providers": [{ "secretbox": { "keys": keys } }] }],
        });
        let server = format!("https://{}:{PORT}", self.address);
        let kubeconfig = json!({
            "apiVersion": "v1",
            "kind": "Config",
            "clusters": [{ "name": "it", "cluster": { "server": server, "certificate-authority": "ca.crt" } }],
            "users": [{ "name": "it", "user": { "client-certificate": "own.crt", "client-key": "own.key" } }],
            "contexts": [{ "name": "it", "context": { "cluster": "it", "user": "it" } }],
            "current-context": "it",
        });
        for (name, content) in [
            ("ca.crt", self.ca.pem()),
            ("own.crt", certificate),
            ("own.key", key),
            ("encryption.json", encryption.to_string()),
            ("kubeconfig", kubeconfig.to_string()),
        ] {
            fs::write(self.directory().join(name), content).unwrap();
        }
    }

    /// Returns the command that starts the server.
    pub fn command(&self) -> Command {
        let mut command = Command::new(&self.program);
        command
            .current_dir(self.directory())
            .arg(format!("--etcd-servers=http://{}:2379", self.address))
            .arg(format!("--bind-address={}", self.address))
            .args([
                "--advertise-address=192.0.2.1",
                "--endpoint-reconciler-type=none",
                "--service-cluster-ip-range=10.96.0.0/24",
                "--authorization-mode=RBAC",
                // Only a controller manager creates the service accounts that this plugin demands.
                "--disable-admission-plugins=ServiceAccount",
                "--client-ca-file=ca.crt",
                "--tls-cert-file=own.crt",
                "--tls-private-key-file=own.key",
                "--service-account-issuer=https://issuer.test",
                "--service-account-key-file=own.crt",
                "--service-account-signing-key-file=own.key",
                "--encryption-provider-config=encryption.json",
            ])
            .args(&self.flags);
        command
    }

    /// Kills the server, and starts it with an empty log. Does not wait for it.
    pub fn restart(&mut self) {
        self.process = None;
        let log = File::create(self.directory().join("log")).unwrap();
        self.process = Some(Daemon::start(self.command().stderr(log)));
    }

    /// Returns the log of the running process.
    pub fn log(&self) -> String {
        fs::read_to_string(self.directory().join("log")).unwrap()
    }

    /// Opens a connection as a member of `system:masters`.
    pub async fn connect(&self) -> Api {
        self.connect_as("admin", "system:masters").await
    }

    /// Opens a connection as a user in one group.
    pub async fn connect_as(&self, user: &str, group: &str) -> Api {
        let stream = TcpStream::connect((self.address, PORT)).await.unwrap();
        Api::open(stream, self.address, &self.credentials(user, group)).await.unwrap()
    }

    /// Opens an administrator's connection that is opened again when the server ends it, and counts those times in `reconnects`.
    pub async fn connect_lastingly(&self, reconnects: Arc<AtomicUsize>) -> Api {
        let server = (self.address, PORT);
        let reconnect = move || {
            reconnects.fetch_add(1, Ordering::Relaxed);
            async move { TcpStream::connect(server).await.ok() }
        };
        let stream = TcpStream::connect(server).await.unwrap();
        let credentials = self.credentials("admin", "system:masters");
        Api::open_reconnecting(stream, reconnect, self.address, &credentials).await.unwrap()
    }

    fn credentials(&self, user: &str, group: &str) -> Credentials {
        let (certificate, key) = self.issue(user, group);
        Credentials::new(&self.ca.pem(), &certificate, &key).unwrap()
    }
}
