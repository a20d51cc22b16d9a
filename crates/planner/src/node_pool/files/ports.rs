//! The TCP ports on which a kubelet listens.

use std::net::{IpAddr, Ipv4Addr, SocketAddr};

use super::Settings;
use super::firewall::KUBELET_PORT;

const HEALTH_PORT: u16 = 10248;

impl Settings {
    /// Returns the port of the kubelet's API.
    pub fn kubelet_port(&self) -> u16 {
        self.setting("port", "port").unwrap_or(KUBELET_PORT)
    }

    /// Returns the first port of the kubelet that one of these `listeners` has taken.
    pub fn taken_port(&self, listeners: &[SocketAddr]) -> Option<u16> {
        let address: IpAddr =
            self.setting("address", "address").unwrap_or(Ipv4Addr::UNSPECIFIED.into());
        let health_address = self.setting("healthzBindAddress", "healthz-bind-address");
        let health_port = self.setting("healthzPort", "healthz-port").unwrap_or(HEALTH_PORT);
        // Port 0 turns a server off, and no listener has it.
        let needed = [
            (address, self.kubelet_port()),
            (address, self.setting("readOnlyPort", "read-only-port").unwrap_or(0)),
            (health_address.unwrap_or(Ipv4Addr::LOCALHOST.into()), health_port),
        ];
        let is_taken = |(ip, port): &(IpAddr, u16)| {
            let mut others = listeners.iter().filter(|it| it.port() == *port).map(SocketAddr::ip);
            others.any(|other| other == *ip || other.is_unspecified() || ip.is_unspecified())
        };
        needed.into_iter().find(is_taken).map(|(_, port)| port)
    }

    /// Returns the value of a flag of the kubelet, or else that of the field of its configuration.
    fn setting<T: std::str::FromStr>(&self, field: &str, flag: &str) -> Option<T> {
        let prefix = format!("--{flag}=");
        match self.kubelet_arguments.iter().rev().find_map(|it| it.strip_prefix(&prefix)) {
            Some(value) => value.parse().ok(),
            None => self.kubelet.get(field)?.to_string().trim_matches('"').parse().ok(),
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;
    use crate::control_plane::Version;
    use crate::node_pool::Runtime;

    #[test]
    fn finds_port_that_another_program_holds() {
        let taken = |config: Value, flag: &str, listener: &str| {
            let settings = Settings {
                version: Version::new(34, 4),
                kubelet: config.as_object().unwrap().clone(),
                kubelet_arguments: vec![flag.to_owned()],
                has_cloud_provider: false,
                runtime: Runtime::default(),
                api_proxy: None,
                registry: String::new(),
            };
            settings.taken_port(&[listener.parse().unwrap()])
        };
        assert_eq!(taken(json!({}), "", "[::]:10250"), Some(10250));
        assert_eq!(taken(json!({}), "", "10.0.0.1:10250"), Some(10250));
        assert_eq!(taken(json!({}), "", "127.0.0.1:10248"), Some(10248));
        assert_eq!(taken(json!({}), "", "10.0.0.1:10248"), None);
        assert_eq!(taken(json!({ "address": "10.0.0.2" }), "", "10.0.0.1:10250"), None);
        assert_eq!(taken(json!({ "port": 10260 }), "", "[::]:10250"), None);
        assert_eq!(taken(json!({ "port": 10260 }), "--port=10270", "[::]:10270"), Some(10270));
    }
}
