//! Validation of age public keys in a configuration.

use formats::recovery::{Recipient, RecipientError};
use tfplugin::diagnostics::Diagnostic;
use tfplugin::path::Path;

use crate::reports::explain::refused;

/// Parses an age public key. An error never repeats the text, which may be a private key of any kind.
pub(crate) fn parse_recipient(text: &str, at: Path) -> Result<Recipient, Diagnostic> {
    text.parse().map_err(|error| {
        let title = "Invalid age recipient";
        if error == RecipientError::Secret {
            return refused(title, Some(at), &error);
        }
        let detail = "The value is not an age public key (`age1…`), or has a typing error.";
        refused(title, Some(at), detail).hint("Copy the output of `age-keygen -y KEY_FILE`.")
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn never_repeats_private_key() {
        for text in ["AGE-SECRET-KEY-1HIDDEN", "-----BEGIN PRIVATE KEY-----HIDDEN"] {
            let error = parse_recipient(text, Path::root("recipients")).unwrap_err();
            assert!(!format!("{error:?}").contains("HIDDEN"), "{error:?}");
        }
    }
}
