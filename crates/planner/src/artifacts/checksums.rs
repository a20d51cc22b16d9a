//! Parser for the checksum files that projects publish.

use super::digest::{Digest, DigestError};

/// A reason why a checksum file yields no digest.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ChecksumError {
    /// A line is not a checksum. The text may be a captive portal's page or a mirror's error message.
    #[error("the checksum file is invalid: the line {0:?} contains no SHA-256 digest")]
    Unreadable(String),
    /// The file name is not listed. The checksums may belong to another release.
    #[error("the checksum file has no entry for {0}")]
    Absent(String),
    /// The file name is listed with two different digests.
    #[error("the checksum file has two different digests for {0}")]
    Twice(String),
}

/// Finds the digest of a file. Reads the lines of `sha256sum`, the tagged lines of BSD and OpenSSL, and a digest without a
/// name. Ignores byte order marks, comments, and the PGP signature around the checksums of runc.
///
/// # Errors
/// The file has no digest or conflicting digests, or any line is in none of these formats. A partly invalid checksum file is not trusted
/// at all.
pub fn find(text: &str, file: &str) -> Result<Digest, ChecksumError> {
    // Concatenated files have a byte order mark at the start of each part.
    let lines = text.split(['\r', '\n']).map(|it| it.trim_start_matches('\u{feff}').trim());
    let lines = lines.filter(|it| !it.is_empty() && !it.starts_with('#'));
    let lines = without_signature(lines.collect()).into_iter();
    let lines: Vec<_> =
        lines.map(|it| parse(without_comment(it, file))).collect::<Result<_, _>>()?;
    if let [(digest, None)] = lines[..] {
        return Ok(digest);
    }
    let mut found = lines.iter().filter(|(_, name)| *name == Some(file)).map(|(digest, _)| *digest);
    let Some(digest) = found.next() else { return Err(ChecksumError::Absent(file.to_owned())) };
    if found.all(|it| it == digest) {
        Ok(digest)
    } else {
        Err(ChecksumError::Twice(file.to_owned()))
    }
}

/// Removes the armour of PGP cleartext signatures, without verifying them.
fn without_signature(mut lines: Vec<&str>) -> Vec<&str> {
    let (mut is_header, mut is_signature) = (false, false);
    lines.retain(|line| {
        match *line {
            "-----BEGIN PGP SIGNED MESSAGE-----" => is_header = true,
            "-----BEGIN PGP SIGNATURE-----" => is_signature = true,
            "-----END PGP SIGNATURE-----" => is_signature = false,
            _ if is_signature || is_header && line.starts_with("Hash:") => {}
            _ => {
                is_header = false;
                return true;
            }
        }
        false
    });
    lines
}

/// Removes a comment, which begins with `#` after whitespace. In `build #12/FILE`, the `#` is part of a directory name.
fn without_comment<'a>(line: &'a str, file: &str) -> &'a str {
    let is_path = line.strip_suffix(file).is_some_and(|it| it.ends_with('/'));
    let comment = line.match_indices('#').find(|it| line[..it.0].ends_with(char::is_whitespace));
    let Some((at, _)) = comment else { return line };
    let before = line[..at].trim_end();
    if is_path && !before.ends_with(file) && before.contains(char::is_whitespace) {
        line
    } else {
        before
    }
}

/// Splits `SHA256 (NAME) = DIGEST` into digest and name.
fn split_tagged(line: &str) -> Option<(&str, &str)> {
    let (tag, rest) = line.split_once('(')?;
    let (name, digest) = rest.rsplit_once(')')?;
    let digest = digest.trim_start().strip_prefix('=')?.trim_start();
    matches!(tag.trim_end(), "SHA256" | "SHA2-256").then_some((digest, name))
}

/// Parses a line into its digest and its file name without directories. A `*` before the name marks binary mode, and the
/// name `-` is standard input.
fn parse(line: &str) -> Result<(Digest, Option<&str>), ChecksumError> {
    let parts = split_tagged(line).or_else(|| line.split_once(char::is_whitespace));
    let (digest, name) = parts.unwrap_or((line, "-"));
    let name = name.trim_start();
    let name = name.strip_prefix('*').unwrap_or(name);
    let name = name.rsplit(['/', '\\']).next().filter(|it| *it != "-");
    let unreadable = |_: DigestError| ChecksumError::Unreadable(line.chars().take(60).collect());
    Ok((digest.parse().map_err(unreadable)?, name))
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn reads_both_checksum_forms() {
        let [a, b] = ["a", "b"].map(|it| it.repeat(64));
        let check = |text: String, expected: Result<&str, ChecksumError>| {
            let expected = expected.map(|it| it.parse().unwrap());
            assert_eq!(find(&text, "x.tar.gz"), expected, "{text}");
        };
        let absent = || Err(ChecksumError::Absent("x.tar.gz".to_owned()));
        check(a.clone(), Ok(&a));
        check(format!("{a}\n"), Ok(&a));
        check(format!("{a}  x.tar.gz\n{b}  y.tar.gz\n"), Ok(&a));
        check(format!("# of today\r\n\r\n{b} *./out/x.tar.gz\r\n{a}  y\r\n"), Ok(&b));
        check(format!("{a}  x.tar.gz\n{a}  x.tar.gz\n"), Ok(&a));
        check(format!("{a}  y.tar.gz\n"), absent());
        check(format!("{a}  xx.tar.gz\n{b}  x.tar.gz.sig\n"), absent());
        check(format!("{a}\n{b}\n"), absent());
        check(String::new(), absent());
        check(
            format!("{a}  x.tar.gz\n{b}  x.tar.gz\n"),
            Err(ChecksumError::Twice("x.tar.gz".into())),
        );
        check("<html>".to_owned(), Err(ChecksumError::Unreadable("<html>".to_owned())));
        let line = format!("{}  x.tar.gz", "a".repeat(40));
        check(line.clone(), Err(ChecksumError::Unreadable(line)));
    }

    #[test]
    fn reads_variants_of_same_line() {
        let [a, b] = ["a", "b"].map(|it| it.repeat(64));
        for text in [
            format!("\u{feff}{a}"),
            format!("\u{feff}# Release\r\n{a}  x.tar.gz\r\n"),
            format!("\u{feff}{b}  y\n\u{feff}{a}  x.tar.gz\n"),
            format!("{b}  y\r{a}  x.tar.gz\r"),
            format!("{a}  x.tar.gz # verified\n{b}  y\t#x.tar.gz"),
            format!("{a}  x.tar.gz # from https://example.test/x.tar.gz"),
            format!("{a} # verified"),
            format!("{a}  build #12/x.tar.gz\n{b}  y"),
            format!("{}\t.\\out\\x.tar.gz", a.to_uppercase()),
            format!("{a}  -"),
            format!("SHA256 (x.tar.gz) = {a} # verified\nSHA256 (y) = {b}"),
            format!("SHA2-256(out/x.tar.gz)= {a}"),
        ] {
            assert_eq!(find(&text, "x.tar.gz"), Ok(a.parse().unwrap()), "{text:?}");
        }
        assert!(find(&format!("{a}  y # x.tar.gz"), "x.tar.gz").is_err());
        assert!(find(&format!("SHA3-256 (x.tar.gz) = {a}"), "x.tar.gz").is_err());
    }

    #[test]
    fn reads_checksums_inside_pgp_signature() {
        let [a, b] = ["a", "b"].map(|it| it.repeat(64));
        let signed = format!(
            "-----BEGIN PGP SIGNED MESSAGE-----\nHash: SHA256\n\n{a}  runc.amd64\n{b}  runc.arm64\n\
             -----BEGIN PGP SIGNATURE-----\n\niQJEBAEBCAAuFiEE\n=x1Zk\n-----END PGP SIGNATURE-----\n"
        );
        for text in [signed.clone(), signed.replace('\n', "\r\n"), signed.repeat(2)] {
            assert_eq!(find(&text, "runc.arm64"), Ok(b.parse().unwrap()), "{text:?}");
        }
        assert!(find(&format!("{signed}<html>"), "runc.arm64").is_err());
    }

    proptest! {
        #[test]
        fn survives_any_text(text in "(\\PC|[ \n\r\t*#]){0,200}") {
            let _ = find(&text, "x");
        }
    }
}
