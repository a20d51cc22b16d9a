//! A Terraform working directory for DNS tests, with an optional name server.

use std::fs;
use std::ops::Deref;
use std::os::unix::fs::PermissionsExt as _;

use clients::dns::Server;
use harness::bind::{Bind, Special};
use harness::directory::Directory;
use harness::engine::Engine;
use serde_json::Value;

/// A [`Directory`] with the `ha` provider. The TSIG secret is passed in the environment.
pub(crate) struct Workspace {
    directory: Directory,
}

impl Workspace {
    /// Creates an empty workspace.
    pub(crate) fn new(engine: Engine) -> Self {
        Self { directory: Directory::with_ha(engine) }
    }

    /// Runs the provider with a clock that is two hours behind. BIND's clock cannot be faked instead, because libfaketime is
    /// incompatible with the allocator of Debian's build.
    pub(crate) fn clock_behind(&self) {
        let (dir, provider) = (self.path("skewed"), env!("CARGO_BIN_EXE_terraform-provider-ha"));
        fs::create_dir(&dir).unwrap();
        let script = format!(
            "#!/bin/sh\nexec env FAKETIME_DONT_FAKE_MONOTONIC=1 faketime -f -2h {provider} \"$@\"\n"
        );
        let path = dir.join("terraform-provider-ha");
        fs::write(&path, script).unwrap();
        fs::set_permissions(&path, fs::Permissions::from_mode(0o755)).unwrap();
        self.overrides(&dir);
    }

    /// Creates a workspace and starts a primary server that its provider block uses.
    pub(crate) fn with_bind(engine: Engine) -> Option<(Self, Bind)> {
        Self::with_server(engine, Special::default())
    }

    pub(crate) fn with_server(engine: Engine, special: Special<'_>) -> Option<(Self, Bind)> {
        let bind = Bind::with(special)?;
        let mut at = Self::new(engine);
        at.secret(&bind.secret);
        at.servers(&[&bind.server], "");
        Some((at, bind))
    }

    /// Writes the provider block. `more` holds further arguments of `rfc2136`.
    pub(crate) fn servers(&self, servers: &[&Server], more: &str) {
        let servers: Vec<_> = servers.iter().map(|it| format!("\"{it}\"")).collect();
        let servers = servers.join(", ");
        let key = if more.contains("key_name") { "" } else { "key_name = \"ha\"" };
        let text = format!(
            r#"
            terraform {{
              required_providers {{
                ha = {{ source = "terraform-ha/ha" }}
              }}
            }}
            provider "ha" {{
              dns = {{ rfc2136 = {{
                servers = [{servers}]
                timeout = "500ms"
                retries = 1
                {key}
                {more}
              }} }}
            }}
            "#
        );
        self.provider(&text);
    }

    /// Sets the TSIG secret, in base64.
    pub(crate) fn secret(&mut self, secret: &str) {
        self.directory.environment = vec![("HA_TSIG_SECRET".to_owned(), secret.into())];
    }

    /// Writes a configuration with only `ha_dns_record.api`. It defaults to the A record `api` in the zone `example.test`.
    pub(crate) fn record(&self, arguments: &str) {
        self.config(&record("api", arguments));
    }

    /// Returns the state of `ha_dns_record.<name>`.
    pub(crate) fn stored(&self, name: &str) -> Option<Value> {
        let has_state = self.path("terraform.tfstate").exists();
        has_state.then(|| self.stored_of("ha_dns_record", name))?
    }

    /// Returns the attributes of `ha_dns_record.api` in the state.
    #[track_caller]
    pub(crate) fn attributes(&self) -> Value {
        self.stored("api").expect("the record is in the state")["attributes"].clone()
    }
}

impl Deref for Workspace {
    type Target = Directory;

    fn deref(&self) -> &Directory {
        &self.directory
    }
}

pub(crate) fn record(name: &str, arguments: &str) -> String {
    let ty = if arguments.contains("type ") { "" } else { "type = \"A\"" };
    let zone = if arguments.contains("zone ") { "" } else { "zone = \"example.test\"" };
    let label =
        if arguments.contains("name ") { String::new() } else { format!("name = \"{name}\"") };
    format!("resource \"ha_dns_record\" \"{name}\" {{\n{zone}\n{label}\n{ty}\n{arguments}\n}}\n")
}

/// Returns an address at which nothing listens, for tests that query no server.
pub(crate) fn dead_server() -> Server {
    Server { address: "127.0.0.1".to_owned(), port: 1 }
}
