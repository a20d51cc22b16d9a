//! A Kubernetes object as etcd stores it. The field numbers are those of `generated.proto` in `k8s.io/apimachinery`.

use prost::Message;

/// The name under which the provider and the agent apply objects.
pub const FIELD_MANAGER: &str = "terraform-provider-ha";

/// The bytes before each object.
const MAGIC: &[u8] = b"k8s\0";

#[derive(Message)]
struct Envelope {
    #[prost(message, required, tag = "2")]
    object: Object,
}

#[derive(Message)]
struct Object {
    #[prost(message, required, tag = "1")]
    metadata: Metadata,
}

#[derive(Message)]
struct Metadata {
    #[prost(message, repeated, tag = "17")]
    managed_fields: Vec<ManagedFields>,
}

#[derive(Message)]
struct ManagedFields {
    #[prost(string, tag = "1")]
    manager: String,
    #[prost(message, required, tag = "7")]
    fields: Fields,
}

#[derive(Message)]
struct Fields {
    #[prost(string, tag = "1")]
    json: String,
}

/// Returns true if the provider or the agent has set this field of an object, and nobody has changed it since.
pub fn has_applied(stored: &[u8], field: &str) -> bool {
    let Some(Ok(envelope)) = stored.strip_prefix(MAGIC).map(Envelope::decode) else { return false };
    let name = format!("\"f:{field}\"");
    let entries = envelope.object.metadata.managed_fields;
    entries.iter().any(|it| it.manager == FIELD_MANAGER && it.fields.json.contains(&name))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn finds_owner_of_field() {
        let stored = |owner_of_subsets: &str| {
            let entries = [(FIELD_MANAGER, "metadata"), (owner_of_subsets, "subsets")];
            let managed_fields = entries.map(|(manager, field)| ManagedFields {
                manager: manager.to_owned(),
                fields: Fields { json: format!(r#"{{"f:{field}":{{}}}}"#) },
            });
            let metadata = Metadata { managed_fields: managed_fields.into() };
            [MAGIC, &Envelope { object: Object { metadata } }.encode_to_vec()].concat()
        };
        assert!(has_applied(&stored(FIELD_MANAGER), "subsets"));
        assert!(!has_applied(&stored("kube-apiserver"), "subsets"));
        assert!(!has_applied(b"k8s:enc:secretbox:v1:key1:", "subsets"));
    }
}
