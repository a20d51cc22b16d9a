//! Repair of private keys whose lines an editor, a heredoc or a variable has changed. Pure.

use formats::text::decode;

/// Restores the line structure of a private key whose whitespace or line breaks were changed by an editor, a heredoc or a variable.
pub(super) fn key_lines(text: &str) -> String {
    let around = |it: char| it.is_whitespace() || matches!(it, '"' | '\'');
    let mut text = decode(text).trim_matches(around).replace("\r\n", "\n").replace('\r', "\n");
    if !text.contains('\n') {
        text = text.replace("\\r", "").replace("\\n", "\n");
    }
    if !text.contains('\n') {
        text = text.replace("KEY-----", "KEY-----\n").replace("-----END", "\n-----END");
    }
    let is_pem = text.contains("-----BEGIN ");
    let (mut lines, mut is_header) = (String::new(), false);
    for line in text.lines().map(str::trim) {
        if line.starts_with("-----") || line.contains(':') {
            lines.push_str(line);
        } else if !line.is_empty() {
            lines.extend(line.split_whitespace());
        } else if !(is_pem && is_header) {
            // Drop empty lines, except the one that ends the PEM headers.
            continue;
        }
        is_header = line.contains(':');
        // The PuTTY parser requires a space after the colon, even if the value is empty.
        lines.push_str(if line.ends_with(':') { " \n" } else { "\n" });
    }
    lines
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn restores_lines_of_key() {
        let plain =
            "-----BEGIN OPENSSH PRIVATE KEY-----\nAAAA\nBB==\n-----END OPENSSH PRIVATE KEY-----\n";
        for text in [
            plain.to_owned(),
            format!("\u{feff}{plain}"),
            plain.trim_end().to_owned(),
            plain.replace('\n', "\r\n"),
            plain.replace('\n', "\r"),
            plain.replace('\n', " \n"),
            plain.replace('\n', "\n\n"),
            format!("\n    {}", plain.replace('\n', "\n    ")),
            plain.replace('\n', "\\n"),
            plain.replace('\n', "\\r\\n"),
            format!("\"{}\"", plain.replace('\n', "\\n")),
        ] {
            assert_eq!(key_lines(&text), plain, "{text:?}");
        }
        let joined = plain.replace("AAAA\n", "AAAA");
        assert_eq!(key_lines(&plain.replace('\n', " ")), joined);
        let encrypted = "-----BEGIN RSA PRIVATE KEY-----\nProc-Type: 4,ENCRYPTED\nDEK-Info: AES-128-CBC,AB\n\nAAAA\n\
                         -----END RSA PRIVATE KEY-----\n";
        for text in [encrypted.to_owned(), encrypted.replace('\n', "\n  ")] {
            assert_eq!(key_lines(&text), encrypted);
        }
        let putty = "PuTTY-User-Key-File-3: ssh-ed25519\nEncryption: none\nComment: \nPublic-Lines: 1\nAAAA\n";
        for text in [putty.to_owned(), putty.replace(" \n", "\n"), putty.replace('\n', "\n\n")] {
            assert_eq!(key_lines(&text), putty);
        }
    }

    proptest! {
        #[test]
        fn restores_any_wrap(
            body in prop::collection::vec("[A-Za-z0-9+/=]{1,70}", 1..5),
            end in "(\n|\r\n|\r| \n|\n\n|\\\\n)",
            indent in " {0,4}",
        ) {
            let body = body.join("\n");
            let plain = format!("-----BEGIN EC PRIVATE KEY-----\n{body}\n-----END EC PRIVATE KEY-----\n");
            prop_assert_eq!(key_lines(&plain.replace('\n', &format!("{end}{indent}"))), plain);
        }

        #[test]
        fn survives_any_text(text in "\\PC*") {
            key_lines(&text);
        }
    }
}
