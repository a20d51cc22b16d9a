//! A parser for private keys in the common formats: OpenSSH, PEM (PKCS #1, PKCS #8, SEC 1) and PuTTY. For an unsupported format, the
//! error names the format and the command that converts it.
//!
//! The SSH library parses the OpenSSH and PuTTY formats. PEM is handled here, because the library decrypts only some PEM keys and needs
//! the `rsa` crate for RSA keys (RUSTSEC-2023-0071).

use aws_lc_rs::cipher::{
    AES_128, AES_192, AES_256, DecryptionContext, PaddedBlockDecryptingKey, UnboundCipherKey,
};
use aws_lc_rs::iv::FixedLength;
use formats::text::decode;
use md5::{Digest as _, Md5};
use pem::Pem;
use pkcs8::der::asn1::UintRef;
use pkcs8::der::{Error as DerError, Reader as _, SliceReader};
use pkcs8::pkcs5::Error as Pkcs5Error;
use pkcs8::{EncryptedPrivateKeyInfoRef, PrivateKeyInfoRef};
use russh::keys::pkcs8::decode_pkcs8;
use russh::keys::ssh_key::private::{RsaKeypair, RsaPrivateKey};
use russh::keys::ssh_key::public::RsaPublicKey;
use russh::keys::ssh_key::{Error as SshKeyError, Mpint};
use russh::keys::{Error as KeyError, PrivateKey, decode_secret_key};
use secrecy::{ExposeSecret, SecretString};

use super::error::SshError;
use super::known_hosts::Key as PublicKey;
use super::text::key_lines;

/// The object identifier of RSA keys in PKCS #8, RFC 8017.
const RSA: &str = "1.2.840.113549.1.1.1";
/// The command that rewrites a key in OpenSSH format.
const REWRITE: &str = "ssh-keygen -p -f FILE";

/// Parses a private key and decrypts it if needed, which can take most of a second.
pub(super) fn parse(
    text: &SecretString,
    passphrase: Option<&SecretString>,
) -> Result<PrivateKey, SshError> {
    let lines = SecretString::from(key_lines(text.expose_secret()));
    let (text, lines) = (text.expose_secret(), lines.expose_secret());
    let passphrase = passphrase.map(ExposeSecret::expose_secret);
    if let Some(refusal) = refusal(text) {
        return Err(refusal);
    }
    if lines.starts_with("PuTTY-User-Key-File-") {
        return putty(lines, passphrase);
    }
    let is_key = |it: &Pem| it.tag().ends_with("PRIVATE KEY") && !it.tag().starts_with("OPENSSH");
    let blocks = pem::parse_many(lines).unwrap_or_default();
    if let Some(block) = blocks.iter().find(|it| is_key(it)) {
        return in_pem(block, passphrase);
    }
    match decode_secret_key(lines, passphrase) {
        Ok(key) => Ok(key),
        Err(KeyError::KeyIsEncrypted) => Err(SshError::NoPassphrase),
        // The PEM block is damaged.
        Err(KeyError::UnsupportedKeyType { .. }) => Err(SshError::Key(KeyError::CouldNotReadKey)),
        Err(error) if passphrase.is_some() => Err(SshError::Passphrase(error)),
        Err(error) => Err(SshError::Key(error)),
    }
}

/// Returns an error if `text` is a public key, or a private key in the unsupported ssh.com format.
fn refusal(text: &str) -> Option<SshError> {
    let text = decode(text);
    let text = text.trim();
    let is_public = text.contains("-- BEGIN SSH2 PUBLIC KEY")
        || text.contains("PUBLIC KEY--") && !text.contains("PRIVATE KEY--");
    if is_public || PublicKey::parse(text).is_some() {
        return Some(SshError::PublicKey);
    }
    let is_foreign = text.contains("---- BEGIN SSH2 ENCRYPTED PRIVATE KEY ----");
    is_foreign
        .then(|| SshError::key_format("in the format of ssh.com", "ssh-keygen -i -f FILE >NEW"))
}

/// Parses a key in PuTTY format. RSA keys are not supported in this format.
fn putty(lines: &str, passphrase: Option<&str>) -> Result<PrivateKey, SshError> {
    if lines.lines().next().is_some_and(|it| it.ends_with("ssh-rsa")) {
        let command = "puttygen FILE -O private-openssh -o NEW";
        return Err(SshError::key_format("an RSA key in the format of PuTTY", command));
    }
    let is_open = lines.contains("\nEncryption: none\n");
    if !is_open && passphrase.is_none() {
        return Err(SshError::NoPassphrase);
    }
    // Discard the library's error, because it quotes the key file.
    decode_secret_key(lines, passphrase).map_err(|_| {
        let failed = if is_open { SshError::Key } else { SshError::Passphrase };
        failed(KeyError::CouldNotReadKey)
    })
}

/// Parses a PEM block in any format except OpenSSH's. Ignores the passphrase if the key is not encrypted.
fn in_pem(block: &Pem, passphrase: Option<&str>) -> Result<PrivateKey, SshError> {
    let tag = block.tag();
    if let Some(cipher) = block.headers().get("DEK-Info") {
        let passphrase = passphrase.ok_or(SshError::NoPassphrase)?;
        return der(tag, &decrypt(block, cipher, passphrase)?).map_err(SshError::Passphrase);
    }
    if tag != "ENCRYPTED PRIVATE KEY" {
        return der(tag, block.contents()).map_err(SshError::Key);
    }
    let passphrase = passphrase.ok_or(SshError::NoPassphrase)?;
    let unknown = || SshError::key_format("encrypted with an outdated PKCS #8 scheme", REWRITE);
    let info = EncryptedPrivateKeyInfoRef::try_from(block.contents()).map_err(|_| unknown())?;
    let opened = info.decrypt(passphrase).map_err(|error| match error {
        pkcs8::Error::EncryptedPrivateKey(
            Pkcs5Error::NoPbes1CryptSupport | Pkcs5Error::UnsupportedAlgorithm { .. },
        ) => unknown(),
        error => SshError::Passphrase(error.into()),
    })?;
    der(tag, opened.as_bytes()).map_err(SshError::Passphrase)
}

/// Parses the unencrypted DER content of a PEM block with the given tag.
fn der(tag: &str, der: &[u8]) -> Result<PrivateKey, KeyError> {
    if tag == "RSA PRIVATE KEY" {
        return pkcs1(der);
    }
    match decode_pkcs8(der, None) {
        Err(KeyError::UnknownAlgorithm(kind)) if kind.to_string() == RSA => {
            pkcs1(PrivateKeyInfoRef::try_from(der)?.private_key.as_bytes())
        }
        read => read,
    }
}

/// Decrypts a key that OpenSSL's `PEM_write_RSAPrivateKey` encrypted: AES-CBC with a key derived by MD5.
fn decrypt(block: &Pem, cipher: &str, passphrase: &str) -> Result<Vec<u8>, SshError> {
    let unknown = || {
        let name = cipher.split(',').next().unwrap_or_default().escape_debug();
        SshError::key_format(format!("encrypted with {name}"), REWRITE)
    };
    let (name, iv) = cipher.split_once(',').ok_or_else(unknown)?;
    let (algorithm, length) = match name {
        "AES-128-CBC" => (&AES_128, 16),
        "AES-192-CBC" => (&AES_192, 24),
        "AES-256-CBC" => (&AES_256, 32),
        _ => return Err(unknown()),
    };
    let iv = u128::from_str_radix(iv.trim(), 16).map_err(|_| unknown())?.to_be_bytes();
    let mut key = Vec::new();
    while key.len() < length {
        let digest = Md5::new();
        let last = &key[key.len().saturating_sub(16)..];
        let digest = digest.chain_update(last).chain_update(passphrase).chain_update(&iv[..8]);
        key.extend_from_slice(&digest.finalize());
    }
    let mut der = block.contents().to_vec();
    let opened = UnboundCipherKey::new(algorithm, &key[..length])
        .and_then(PaddedBlockDecryptingKey::cbc_pkcs7)
        .and_then(|cipher| {
            let iv = DecryptionContext::Iv128(FixedLength::from(iv));
            cipher.decrypt(&mut der, iv).map(|it| it.len())
        });
    let length = opened.map_err(|_| SshError::Passphrase(KeyError::CouldNotReadKey))?;
    der.truncate(length);
    Ok(der)
}

/// Parses a two-prime `RSAPrivateKey` as defined in RFC 8017.
#[expect(clippy::many_single_char_names, reason = "they are called so there")]
fn pkcs1(der: &[u8]) -> Result<PrivateKey, KeyError> {
    let [n, e, d, p, q, _, _, iqmp] = SliceReader::new(der)?.sequence(|it| {
        let _version: u8 = it.decode()?;
        let mut numbers = [const { Vec::new() }; 8];
        for number in &mut numbers {
            *number = it.decode::<UintRef<'_>>()?.as_bytes().to_vec();
        }
        Ok::<_, DerError>(numbers)
    })?;
    let [n, e, d, p, q, iqmp] = [n, e, d, p, q, iqmp].map(|it| Mpint::from_positive_bytes(&it));
    let key = || -> Result<_, SshKeyError> {
        RsaKeypair::new(RsaPublicKey::new(e, n)?, RsaPrivateKey::new(d, iqmp, p, q)?)
    };
    Ok(key()?.into())
}

#[cfg(test)]
#[allow(clippy::disallowed_methods, reason = "ssh-keygen writes the files that are read")]
mod tests {
    use std::fs;
    use std::path::{Path, PathBuf};
    use std::process::Command;

    use tempfile::TempDir;

    use super::*;

    /// Generates a key with ssh-keygen and returns its path.
    fn key(dir: &TempDir, kind: &str, bits: &str) -> PathBuf {
        let path = dir.path().join(kind);
        keygen(&["-t", kind, "-b", bits, "-N", ""], &path);
        path
    }

    fn keygen(arguments: &[&str], path: &Path) {
        let mut command = Command::new("ssh-keygen");
        assert!(command.arg("-q").args(arguments).arg("-f").arg(path).status().unwrap().success());
    }

    fn read(path: &Path, passphrase: Option<&str>) -> Result<PrivateKey, SshError> {
        let text = fs::read_to_string(path).unwrap();
        parse(&text.into(), passphrase.map(SecretString::from).as_ref())
    }

    #[test]
    #[cfg_attr(not(feature = "all-tests"), ignore = "needs ssh-keygen")]
    fn reads_rsa_key_in_every_format() {
        let dir = tempfile::tempdir().unwrap();
        let path = key(&dir, "rsa", "2048");
        let public = fs::read_to_string(path.with_extension("pub")).unwrap();
        let check = |text: String, passphrase: Option<&str>| {
            let key = parse(&text.clone().into(), passphrase.map(SecretString::from).as_ref());
            let key = key.unwrap_or_else(|it| panic!("{it}: {}", text.lines().next().unwrap()));
            let read = key.public_key().to_openssh().unwrap();
            assert!(public.starts_with(read.trim()), "{read}");
        };
        let mut old = String::new();
        for (format, begin) in [
            ("RFC4716", "-----BEGIN OPENSSH PRIVATE KEY-----"),
            ("PEM", "-----BEGIN RSA PRIVATE KEY-----"),
            ("PKCS8", "-----BEGIN PRIVATE KEY-----"),
        ] {
            keygen(&["-p", "-P", &old, "-N", "", "-m", format], &path);
            let text = fs::read_to_string(&path).unwrap();
            assert!(text.starts_with(begin), "{format}");
            check(text.clone(), None);
            check(text.replace('\n', "\r\n"), None);
            check(text.trim_end().to_owned(), None);
            check(text, Some("not needed"));

            old = "secret-phrase".to_owned();
            keygen(&["-p", "-P", "", "-N", &old, "-m", format], &path);
            let text = fs::read_to_string(&path).unwrap();
            check(text.clone(), Some(&old));
            check(text.replace('\n', "\r\n"), Some(&old));
            assert!(matches!(read(&path, None), Err(SshError::NoPassphrase)), "{format}");
            let wrong = read(&path, Some("wrong")).unwrap_err();
            assert!(matches!(wrong, SshError::Passphrase(_)), "{format}: {wrong:?}");
        }
    }

    #[test]
    #[cfg_attr(not(feature = "all-tests"), ignore = "needs ssh-keygen")]
    fn ignores_passphrase_of_open_key() {
        let dir = tempfile::tempdir().unwrap();
        let path = key(&dir, "ecdsa", "256");
        keygen(&["-p", "-P", "", "-N", "", "-m", "PKCS8"], &path);
        assert!(read(&path, Some("not needed")).is_ok());
    }

    #[test]
    #[cfg_attr(not(feature = "all-tests"), ignore = "needs openssl")]
    fn decrypts_every_key_size_of_openssl() {
        let dir = tempfile::tempdir().unwrap();
        for cipher in ["-aes128", "-aes192", "-aes256", "-des3"] {
            let out = dir.path().join("out");
            let mut command = Command::new("openssl");
            command.args(["genrsa", "-traditional", cipher, "-passout", "pass:secret", "-out"]);
            assert!(command.arg(&out).arg("2048").output().unwrap().status.success());
            let opened = read(&out, Some("secret"));
            if cipher == "-des3" {
                let text = opened.unwrap_err().to_string();
                assert!(text.contains("DES-EDE3-CBC") && text.contains("ssh-keygen -p"), "{text}");
            } else {
                assert!(opened.is_ok(), "{cipher}: {opened:?}");
            }
        }
    }

    #[test]
    fn hides_text_that_is_not_a_key() {
        for text in [
            "",
            "secret-text",
            "-----BEGIN OPENSSH PRIVATE KEY-----\nsecret-text\n",
            "-----BEGIN RSA PRIVATE KEY-----\nsecret-text\n-----END RSA PRIVATE KEY-----\n",
            "-----BEGIN RSA PRIVATE KEY-----\nAAAA\n-----END RSA PRIVATE KEY-----\n",
        ] {
            for passphrase in [None, Some(SecretString::from("secret-phrase"))] {
                let error = parse(&text.into(), passphrase.as_ref()).unwrap_err();
                let shown = format!("{error} {error:?}");
                assert!(!shown.contains("secret"), "{shown}");
            }
        }
    }

    #[test]
    #[cfg_attr(not(feature = "all-tests"), ignore = "needs openssl")]
    fn decrypts_every_format_of_openssl() {
        let dir = tempfile::tempdir().unwrap();
        let run = |arguments: &str, out: &str| {
            let mut command = Command::new("openssl");
            command.current_dir(dir.path()).args(arguments.split(' ')).args(["-out", out]);
            let output = command.output().unwrap();
            assert!(
                output.status.success(),
                "{arguments}: {}",
                String::from_utf8_lossy(&output.stderr)
            );
        };
        run("genpkey -algorithm ed25519", "ed25519");
        run("ecparam -name prime256v1 -genkey", "ecdsa");
        for arguments in [
            "ec -in ecdsa -aes256 -passout pass:secret",
            "ec -in ecdsa -aes128 -passout pass:secret",
            "pkcs8 -topk8 -in ecdsa -passout pass:secret",
            "pkcs8 -topk8 -in ed25519 -passout pass:secret",
        ] {
            run(arguments, "out");
            let out = dir.path().join("out");
            let kind = if arguments.contains("ed25519") { "ed25519" } else { "ecdsa" };
            let plain = read(&dir.path().join(kind), Some("not needed")).unwrap();
            let opened =
                read(&out, Some("secret")).unwrap_or_else(|it| panic!("{arguments}: {it}"));
            assert_eq!(opened.public_key().key_data(), plain.public_key().key_data());
            assert!(matches!(read(&out, None), Err(SshError::NoPassphrase)), "{arguments}");
            assert!(
                matches!(read(&out, Some("wrong")), Err(SshError::Passphrase(_))),
                "{arguments}"
            );
        }
        for old in ["des3", "aes-256-cbc -v2prf hmacWithSHA1"] {
            run(&format!("pkcs8 -topk8 -in ecdsa -v2 {old} -passout pass:secret"), "out");
            let text = read(&dir.path().join("out"), Some("secret")).unwrap_err().to_string();
            assert!(text.contains("`ssh-keygen -p -f FILE`"), "{old}: {text}");
        }
    }

    /// Test keys generated by puttygen 0.78. They are not authorised anywhere.
    const PUTTY: [(&str, &str); 3] = [
        (
            "PuTTY-User-Key-File-3: ssh-ed25519\nEncryption: none\nComment: ada@desk\nPublic-Lines: 2\n\
             AAAAC3NzaC1lZDI1NTE5AAAAIIbMTxyaBN1vcXrhCPEiyClxIYOToRDHxgmdCq9B\nkl2j\nPrivate-Lines: 1\n\
             AAAAILB7TA4bYDk3wkU+4UgVE2A4cB0FdnkxY7UB+zMOO1jK\n\
             Private-MAC: c6b6fc73ca1ad9b9ba07e285d181bc340675eef6ee912f581f759bed1bce1b6a\n",
            "ssh-ed25519 AAAAC3NzaC1lZDI1NTE5AAAAIIbMTxyaBN1vcXrhCPEiyClxIYOToRDHxgmdCq9Bkl2j",
        ),
        (
            "PuTTY-User-Key-File-3: ssh-ed25519\nEncryption: aes256-cbc\nComment: ada@desk\nPublic-Lines: 2\n\
             AAAAC3NzaC1lZDI1NTE5AAAAIIbMTxyaBN1vcXrhCPEiyClxIYOToRDHxgmdCq9B\nkl2j\nKey-Derivation: Argon2id\n\
             Argon2-Memory: 8\nArgon2-Passes: 1\nArgon2-Parallelism: 1\nArgon2-Salt: 36ed5b19a45f49785b1d8142fc2e2712\n\
             Private-Lines: 1\nJr4WmSyb+kq8MvFTQvWZX6OsYTthr2yzkWGKBFk1f467nF9IQpbfLIFdO8YDi+xD\n\
             Private-MAC: 643e43f931730d39c3faea3b2469bd296453e41a167321f48aa4581a02723f6a\n",
            "ssh-ed25519 AAAAC3NzaC1lZDI1NTE5AAAAIIbMTxyaBN1vcXrhCPEiyClxIYOToRDHxgmdCq9Bkl2j",
        ),
        (
            "PuTTY-User-Key-File-2: ecdsa-sha2-nistp256\nEncryption: aes256-cbc\nComment: \nPublic-Lines: 3\n\
             AAAAE2VjZHNhLXNoYTItbmlzdHAyNTYAAAAIbmlzdHAyNTYAAABBBBgmS7iURKMd\n\
             Oe/bhhseA3mrDxP7LiGX0JVbl4JR/dUq2IF+CKqHc+tebfDoz/5mh5rrFiUjvqZA\nqzmq5Gk5Y+0=\nPrivate-Lines: 1\n\
             paB2rfp2IaHrfw7sYrEcCwVLG2eF1aM5pe3QA3Yh3z36GxKq+Dr1hZ4hDO/rDq3a\n\
             Private-MAC: 3fbb5faf6238b4eccf436a9acf6cb0941d6f0a42\n",
            "ecdsa-sha2-nistp256 AAAAE2VjZHNhLXNoYTItbmlzdHAyNTYAAAAIbmlzdHAyNTYAAABBBBgmS7iURKMdOe/bhhseA3mrDxP7LiGX0JVbl4JR/dUq2IF+CKqHc+tebfDoz/5mh5rrFiUjvqZAqzmq5Gk5Y+0=",
        ),
    ];

    #[test]
    fn reads_putty_file() {
        let secret = SecretString::from("secret-phrase");
        for (text, public) in PUTTY {
            for text in [text.to_owned(), text.replace('\n', "\r\n"), text.replace('\n', "\n  ")] {
                let key = parse(&text.into(), Some(&secret)).unwrap();
                let read = key.public_key().to_openssh().unwrap();
                assert!(read.starts_with(public), "{read}");
            }
        }
        let encrypted = || SecretString::from(PUTTY[1].0);
        assert!(matches!(parse(&encrypted(), None), Err(SshError::NoPassphrase)));
        let wrong = parse(&encrypted(), Some(&"wrong".into()));
        assert!(matches!(wrong, Err(SshError::Passphrase(_))));
        let corrupt = PUTTY[0].0.replace("Private-Lines: 1", "secret-text");
        let error = parse(&corrupt.into(), None).unwrap_err();
        assert!(!format!("{error} {error:?}").contains("secret-text"), "{error:?}");
    }

    #[test]
    fn names_command_for_foreign_format() {
        let public = PUTTY[0].1;
        for (text, expected) in [
            (
                "PuTTY-User-Key-File-3: ssh-rsa\r\nEncryption: none\r\n",
                "`puttygen FILE -O private-openssh -o NEW`",
            ),
            (
                "---- BEGIN SSH2 ENCRYPTED PRIVATE KEY ----\nP2/56wAA\n",
                "`ssh-keygen -i -f FILE >NEW`",
            ),
            (public, "a public key"),
            (format!("\u{feff}{public} ada@desk\r\n").as_str(), "a public key"),
            ("-----BEGIN PUBLIC KEY-----\nMCow\n-----END PUBLIC KEY-----\n", "a public key"),
            ("---- BEGIN SSH2 PUBLIC KEY ----\nAAAA\n", "a public key"),
        ] {
            let refused = parse(&text.into(), None).unwrap_err().to_string();
            assert!(refused.contains(expected), "{text:?}: {refused}");
        }
    }
}
