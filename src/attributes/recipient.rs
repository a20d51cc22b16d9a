//! Validation of age public keys in a configuration.

use formats::recovery::{Recipient, RecipientError};
use tfplugin::diagnostics::Diagnostic;
use tfplugin::path::Path;

use crate::reports::explain::refused;

/// The beginnings of other public keys that age or its plugins accept.
const OTHER_KINDS: [&str; 7] =
    ["ssh-", "ecdsa-", "age1yubikey1", "age1tpm1", "age1se1", "age1pq1", "age1tag1"];

/// Parses an age public key. An error never repeats the text, which may be a private key of any kind.
pub(crate) fn parse_recipient(text: &str, at: Path) -> Result<Recipient, Diagnostic> {
    let text = text.trim();
    text.parse().map_err(|error| {
        let title = "Invalid age recipient";
        if error == RecipientError::Secret {
            return refused(title, Some(at), &error);
        }
        if OTHER_KINDS.iter().any(|it| text.starts_with(it)) {
            let detail = "The provider encrypts only to age's X25519 keys. SSH keys and the keys of plugins, such as a YubiKey's, are not supported.";
            return refused(title, Some(at), detail).hint(
                "Create a key with `age-keygen`. To protect its file with your other key, encrypt it with `age -r`.",
            );
        }
        let detail = "The value is not an age public key (`age1…`), or has a typing error.";
        refused(title, Some(at), detail).hint("Copy the output of `age-keygen -y KEY_FILE`.")
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn trims_key_and_names_other_kinds() {
        let parse = |text: &str| parse_recipient(text, Path::root("recipients"));
        let key = "age1zvkyg2lqzraa2lnjvqej32nkuu0ues2s82hzrye869xeexvn73equnujwj";
        assert_eq!(parse(&format!("{key}\r\n")).unwrap().to_string(), key);
        for text in ["ssh-ed25519 AAAA ada", "age1yubikey1qwerty"] {
            assert!(parse(text).unwrap_err().detail().contains("not supported"), "{text}");
        }
    }

    #[test]
    fn never_repeats_private_key() {
        for text in ["AGE-SECRET-KEY-1HIDDEN", "-----BEGIN PRIVATE KEY-----HIDDEN"] {
            let error = parse_recipient(text, Path::root("recipients")).unwrap_err();
            assert!(!format!("{error:?}").contains("HIDDEN"), "{error:?}");
        }
    }
}
