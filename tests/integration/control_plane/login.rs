//! Helpers for an OIDC login with a token from Dex, over TLS.

use std::fs;
use std::net::TcpStream;
use std::os::unix::fs::PermissionsExt as _;
use std::process::Command;
use std::time::Duration;

use harness::binaries::binaries;
use harness::local_control_plane::ControlPlaneEnv;
use harness::processes::{Daemon, until, until_within};
use serde_json::{Value, json};

/// A running Dex server. Dropping it ends the process.
pub(super) struct Dex {
    url: String,
    _process: Daemon,
}

impl Dex {
    pub(super) fn start(on: &ControlPlaneEnv) -> Option<Self> {
        let made = rcgen::generate_simple_self_signed([on.number(40).to_string()]).unwrap();
        fs::write(on.path("dex.crt"), made.cert.pem()).unwrap();
        fs::write(on.path("dex.key"), made.signing_key.serialize_pem()).unwrap();
        let address = format!("{}:5556", on.number(40));
        let mut command = Command::new(binaries("dex", "default")?.join("dex"));
        command.args([&address, "dex.crt", "dex.key"]).current_dir(on.path(""));
        let dex = Self { url: format!("https://{address}"), _process: Daemon::start(&mut command) };
        until("Dex listens", || TcpStream::connect(&address).ok());
        Some(dex)
    }

    /// Returns the `authentication` argument that makes API servers trust this issuer.
    pub(super) fn authentication(&self) -> String {
        format!(
            r#"authentication = {{ jwt = [{{
              issuer         = {{ url = "{}", audiences = ["kubernetes"], certificate_authority = file("dex.crt") }}
              claim_mappings = {{ username = {{ claim = "email", prefix = "" }}, groups = {{ claim = "groups", prefix = "oidc:" }} }}
            }}] }}"#,
            self.url
        )
    }

    /// Applies the issuer with a trailing slash, which the discovery document of Dex does not have.
    pub(super) fn refuses_trailing_slash(&self, on: &ControlPlaneEnv, configure: impl Fn(&str)) {
        let url = &self.url;
        configure(&self.authentication().replace(url, &format!("{url}/")));
        let run = on.apply_fails().prints(&format!("is \"{url}/\""));
        run.prints(&format!("names the issuer \"{url}\""));
        let file = on.root("a").join("etc/kubernetes-prod/authentication.yaml");
        assert!(!fs::read_to_string(file).unwrap().contains(url));
    }

    /// Fetches an ID token through the authorization code flow, with curl as the browser. Dex copies `nonce` into the claim of that
    /// name.
    pub(super) fn token(&self, on: &ControlPlaneEnv, nonce: &str) -> Value {
        let curl = |arguments: &[&str]| {
            let mut command = Command::new("curl");
            command.args(["-sL", "--noproxy", "*", "--cacert"]).arg(on.path("dex.crt"));
            String::from_utf8(command.args(arguments).output().unwrap().stdout).unwrap()
        };
        let url = &self.url;
        let client = format!("client_id=kubernetes&redirect_uri={url}/done");
        let login = format!(
            "{url}/auth?{client}&response_type=code&scope=openid+email+groups&nonce={nonce}"
        );
        let end = curl(&["-o", "/dev/null", "-w", "%{url_effective}", &login]);
        let (_, code) = end.split_once("/done?").expect(&end);
        let form = format!("{client}&client_secret=secret&grant_type=authorization_code&{code}");
        let answer = curl(&["-d", &form, &format!("{url}/token")]);
        serde_json::from_str::<Value>(&answer).expect(&answer)["id_token"].take()
    }

    /// Logs in with the module's kubeconfig and checks the group's permissions. A stub replaces the kubectl plugin and returns the
    /// token.
    pub(super) fn grants_rights_of_group(&self, on: &ControlPlaneEnv) {
        let credential = json!({
            "apiVersion": "client.authentication.k8s.io/v1", "kind": "ExecCredential",
            "status": {"token": self.token(on, "1")},
        });
        let plugin = on.path("programs/kubectl-oidc_login");
        let check = format!("[ \"$2\" = --oidc-issuer-url={} ]", self.url);
        fs::write(&plugin, format!("#!/bin/sh\n{check} && echo '{credential}'\n")).unwrap();
        fs::set_permissions(plugin, fs::Permissions::from_mode(0o755)).unwrap();
        let kubeconfig = on.state()["outputs"]["login"]["value"].take();
        fs::write(on.path("login"), kubeconfig.as_str().unwrap()).unwrap();

        on.kubectl("a", &["create", "role", "it", "--verb=list", "--resource=services"]);
        on.kubectl("a", &["create", "rolebinding", "it", "--role=it", "--group=oidc:authors"]);
        let list = |kind| {
            let output = on.ask_by("login", "a", &["get", kind, "-o", "name"]);
            String::from_utf8([output.stdout, output.stderr].concat()).unwrap()
        };
        let is_in = || (list("services") == "service/kubernetes\n").then_some(());
        until_within(Duration::from_mins(2), "the token is accepted", is_in);
        let refusal = list("secrets");
        assert!(refusal.contains("Forbidden"), "{refusal}");
    }
}
