//! The parser of an API server's encryption configuration.

use serde_json::Value;

use crate::control_plane::{EncryptionKey, Kms, NamedKey};
use crate::yaml;

/// The parsed content of an encryption configuration.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct EncryptionFile {
    /// The keys of all providers that have their keys in the file.
    pub(crate) keys: Vec<NamedKey>,
    /// Descriptions of all other providers, and of encrypted resources other than Secrets.
    pub(crate) others: Vec<String>,
    /// True if the file has the control plane's KMS plugin.
    pub(crate) has_kms: bool,
    /// True if the file lists any resource. An API server does not load a file that lists none.
    has_resources: bool,
    /// The type of the provider that writes Secrets: the first provider of the first entry that covers them.
    secrets_provider: Option<String>,
}

impl EncryptionFile {
    /// Parses an `EncryptionConfiguration` in YAML or JSON.
    ///
    /// # Errors
    /// Returns the reason if the file is malformed or has unknown fields.
    pub fn parse(content: &[u8]) -> Result<Self, String> {
        let text =
            std::str::from_utf8(content).map_err(|_| "the file is not valid UTF-8".to_owned())?;
        let documents = yaml::documents(text).map_err(|it| it.to_string())?;
        let mut found = Self::default();
        for document in documents.iter().filter(|it| !it.is_null()) {
            let [_, _, resources] = fields(document, ["apiVersion", "kind", "resources"])?;
            for resource in list(resources, "resources")? {
                found.read_resource(resource)?;
            }
        }
        Ok(found)
    }

    fn read_resource(&mut self, resource: &Value) -> Result<(), String> {
        let [names, providers] = fields(resource, ["resources", "providers"])?;
        let names = list(names, "resources")?.iter().map(text).collect::<Result<Vec<_>, _>>()?;
        let others: Vec<_> = names.iter().filter(|it| *it != "secrets").cloned().collect();
        let has_secrets = names.iter().any(|it| ["secrets", "*.", "*.*"].contains(&it.as_str()));
        self.has_resources = true;
        let mut encrypts = false;
        for provider in list(providers, "providers")? {
            let Value::Object(provider) = provider else {
                return Err("a provider is not a mapping".to_owned());
            };
            for (name, settings) in provider {
                if has_secrets {
                    self.secrets_provider.get_or_insert_with(|| name.clone());
                }
                encrypts |= name != "identity";
                self.read_provider(name, settings)?;
            }
        }
        if encrypts && !others.is_empty() {
            self.others.push(format!("the encryption of {}", others.join(", ")));
        }
        Ok(())
    }

    fn read_provider(&mut self, provider: &str, settings: &Value) -> Result<(), String> {
        match provider {
            "identity" => {}
            "kms"
                if settings.get("name").is_some_and(|it| text(it).as_deref() == Ok(Kms::NAME)) =>
            {
                self.has_kms = true;
            }
            "secretbox" | "aescbc" | "aesgcm" => {
                let [keys] = fields(settings, ["keys"])?;
                for key in list(keys, "keys")? {
                    let [name, secret] = fields(key, ["name", "secret"])?;
                    let name = name.map(text).transpose()?.unwrap_or_default();
                    let secret = secret.map(text).transpose()?.unwrap_or_default();
                    let secret: String = secret.split_whitespace().collect();
                    self.keys.push(NamedKey { provider: provider.to_owned(), name, secret });
                }
            }
            other => {
                let name = settings.get("name").and_then(|it| text(it).ok());
                let name = name.map(|it| format!(" {it:?}")).unwrap_or_default();
                self.others.push(format!("provider {other}{name}"));
            }
        }
        Ok(())
    }

    /// Returns whether an API server that loads this file writes Secrets unencrypted.
    pub fn stores_plaintext(&self) -> bool {
        self.has_resources && self.secrets_provider.as_ref().is_none_or(|it| it == "identity")
    }

    /// Describes the entries that the provider does not manage. `ours` are the keys that the nodes have. If `ours` has no key of the
    /// first generation, any key with that generation's name is accepted.
    pub fn unmanaged(&self, ours: &[NamedKey]) -> Vec<String> {
        let has_name = |key: &NamedKey| {
            ours.iter().any(|it| it.provider == key.provider && it.name == key.name)
        };
        let is_first = |key: &NamedKey| {
            !has_name(key)
                && EncryptionKey::new(&key.secret).is_some_and(|it| NamedKey::own(1, &it) == *key)
        };
        let unknown = self.keys.iter().filter(|it| !is_first(it) && !ours.contains(it));
        let describe = |key: &NamedKey| {
            let more = if has_name(key) { " with a different secret" } else { "" };
            format!("{} key {:?}{more}", key.provider, key.name)
        };
        unknown.map(describe).chain(self.others.iter().cloned()).collect()
    }
}

/// Returns the values of the named fields. Rejects any other field, as Kubernetes does, because its meaning is unknown.
fn fields<'a, const N: usize>(
    of: &'a Value,
    names: [&str; N],
) -> Result<[Option<&'a Value>; N], String> {
    let Value::Object(entries) = of else {
        return Err(format!("expected a mapping with the fields {}", names.join(", ")));
    };
    if let Some((name, _)) = entries.iter().find(|it| !names.contains(&it.0.as_str())) {
        return Err(format!("unknown field {name:?}"));
    }
    Ok(names.map(|it| of.get(it)))
}

fn list<'a>(value: Option<&'a Value>, name: &str) -> Result<&'a [Value], String> {
    match value {
        Some(Value::Array(items)) => Ok(items),
        None | Some(Value::Null) => Ok(&[]),
        Some(_) => Err(format!("{name} is not a list")),
    }
}

fn text(value: &Value) -> Result<String, String> {
    match value {
        Value::Null => Ok(String::new()),
        Value::String(it) => Ok(it.clone()),
        Value::Bool(_) | Value::Number(_) => Ok(value.to_string()),
        Value::Array(_) | Value::Object(_) => Err("a name or secret is not a string".to_owned()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const OURS: &str = "MDEyMzQ1Njc4OWFiY2RlZjAxMjM0NTY3ODlhYmNkZWY=";
    const OTHER: &str = "ZmVkY2JhOTg3NjU0MzIxMGZlZGNiYTk4NzY1NDMyMTA=";

    /// Returns the file as the provider writes it.
    fn own() -> String {
        format!(
            "apiVersion: apiserver.config.k8s.io/v1\nkind: EncryptionConfiguration\nresources:\n- resources:\n  - secrets\n  \
             providers:\n  - secretbox:\n      keys:\n      - name: k1\n        secret: {OURS}\n  - identity: {{}}\n"
        )
    }

    #[track_caller]
    fn check(content: &str, expected: &[&str]) {
        let ours = [NamedKey::own(1, &EncryptionKey::new(OURS).unwrap())];
        let found = EncryptionFile::parse(content.as_bytes()).map(|it| it.unmanaged(&ours));
        let shown = format!("{found:?}");
        assert!(![OURS, OTHER].iter().any(|it| shown.contains(it)), "{shown}");
        assert_eq!(
            found.as_deref(),
            Ok(&expected.iter().map(|it| (*it).to_owned()).collect::<Vec<_>>()[..]),
            "{content}"
        );
    }

    #[test]
    fn recognises_own_file_however_written() {
        let own = own();
        check(&own, &[]);
        check("", &[]);
        check("# nothing\n", &[]);
        check(&own.replace('\n', "\r\n"), &[]);
        check(&format!("\u{feff}{own}"), &[]);
        check(&format!("---\n# by ops\n{own}...\n"), &[]);
        check(&own.replace(OURS, &format!("\"{OURS}\" # the key")), &[]);
        check(&own.replace(OURS, &format!("|\n          {OURS}")), &[]);
        check(
            &own.replace(
                "- name: k1\n        secret:",
                "- {secret: X, name: 'k1'}\n      - name: k1\n        secret:",
            )
            .replace('X', OURS),
            &[],
        );
        check(
            &format!(
                r#"{{"resources": [{{"providers": [{{"identity": {{}}}}, {{"secretbox": {{"keys": [{{"secret": "{OURS}", "name": "k1"}}]}}}}],
                 "resources": ["secrets"]}}], "kind": "EncryptionConfiguration", "apiVersion": "apiserver.config.k8s.io/v1"}}"#
            ),
            &[],
        );
        check(&own.replace("  - identity: {}\n", "  - identity:\n"), &[]);
    }

    #[test]
    fn names_what_is_not_ours() {
        let own = own();
        let more = |text: &str| own.replace("  - identity: {}\n", text);
        check(
            &own.replace(
                "      - name: k1",
                &format!("      - name: k2\n        secret: {OTHER}\n      - name: k1"),
            ),
            &["secretbox key \"k2\""],
        );
        check(&own.replace("name: k1", "name: K1"), &["secretbox key \"K1\""]);
        check(&own.replace(OURS, OTHER), &["secretbox key \"k1\" with a different secret"]);
        check(
            &more(&format!(
                "  - aescbc:\n      keys: [{{name: old, secret: {OTHER}}}, {{name: 2, secret: c2hvcnQ=}}]\n"
            )),
            &["aescbc key \"old\"", "aescbc key \"2\""],
        );
        check(
            &more("  - kms: {apiVersion: v2, name: vault, endpoint: unix:///run/kms}\n"),
            &["provider kms \"vault\""],
        );
        check(&own.replace("secretbox:", "Secretbox:"), &["provider Secretbox"]);
        check(
            &own.replace("- secrets\n", "- secrets\n  - configmaps\n"),
            &["the encryption of configmaps"],
        );
        let plain = "- resources: [configmaps]\n  providers: [{identity: {}}]\n";
        check(&format!("{own}{plain}"), &[]);
    }

    #[test]
    fn detects_file_that_stores_secrets_unencrypted() {
        let check = |content: &str, expected: bool| {
            let file = EncryptionFile::parse(content.as_bytes()).unwrap();
            assert_eq!(file.stores_plaintext(), expected, "{content}");
        };
        let own = own();
        let plain =
            |name| format!("- {{resources: ['{name}'], providers: [{{identity: {{}}}}]}}\n");
        let before =
            |name| own.replacen("resources:\n", &format!("resources:\n{}", plain(name)), 1);
        check(&own, false);
        check("", false);
        check(&before("configmaps"), false);
        check(&format!("{own}{}", plain("*.*")), false);
        check(&own.replace("  - secretbox:", "  - identity: {}\n  - secretbox:"), true);
        check(&before("secrets"), true);
        check(&before("*."), true);
        check(&format!("resources:\n{}", plain("configmaps")), true);
    }

    #[test]
    fn refuses_what_is_not_understood() {
        let check = |content: &[u8], expected: &str| {
            let printed = EncryptionFile::parse(content).unwrap_err();
            assert!(printed.contains(expected) && !printed.contains(OURS), "{printed}");
        };
        let own = own();
        check(b"\xff\xfea\0", "the file is not valid UTF-8");
        check(own.replace("  - identity", "\t- identity").as_bytes(), "tab");
        check(own.replace("name: k1", "name: \"k1").as_bytes(), "line ");
        check(own.replace("providers", "Providers").as_bytes(), "unknown field \"Providers\"");
        check(own.replace("keys:", "keys: 1 #").as_bytes(), "line ");
        check(b"secrets", "expected a mapping with the fields");
        check(b"resources: 7", "resources is not a list");
    }

    #[test]
    fn accepts_any_own_key_where_none_is_known() {
        let file = EncryptionFile::parse(own().as_bytes()).unwrap();
        assert_eq!(file.unmanaged(&[]), [""; 0]);
    }
}
