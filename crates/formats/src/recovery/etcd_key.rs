//! The etcd key under which a control plane keeps its sealed bundle, so that every snapshot contains it. This is a stored format.

/// The beginning of each key. Kubernetes keys begin with a slash, so no API server reads or deletes these.
const BELOW: &str = "\0terraform-provider-ha/recovery-bundle";

/// Returns the key of the control plane `name`, whose objects are below `prefix`, such as `/registry`.
pub fn etcd_key(prefix: &str, name: &str) -> String {
    etcd_keys_below(prefix) + name
}

/// Returns the beginning of the keys of all control planes whose objects are below `prefix`.
pub fn etcd_keys_below(prefix: &str) -> String {
    format!("{BELOW}{prefix}/")
}

/// Returns true if `key` is the key of any control plane whose objects are below `prefix`.
pub fn is_etcd_key(key: &[u8], prefix: &str) -> bool {
    let name = key.strip_prefix(etcd_keys_below(prefix).as_bytes());
    name.is_some_and(|name| !name.contains(&b'/'))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tells_prefixes_apart() {
        let key = etcd_key("/registry", "prod");
        assert_eq!(key, "\0terraform-provider-ha/recovery-bundle/registry/prod");
        assert!(is_etcd_key(key.as_bytes(), "/registry"));
        for other in ["/registry-2", "/registry/test", "/other"] {
            assert!(!is_etcd_key(etcd_key(other, "prod").as_bytes(), "/registry"), "{other}");
        }
    }
}
