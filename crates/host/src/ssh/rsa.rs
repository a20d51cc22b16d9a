//! RSA signatures for SSH logins, computed by aws-lc. The SSH library would use the `rsa` crate, which leaks the key through a timing
//! side channel (RUSTSEC-2023-0071).

use aws_lc_rs::rand::SystemRandom;
use aws_lc_rs::rsa::{KeyPair, KeyPairComponents, PublicKeyComponents};
use aws_lc_rs::signature::{RSA_PKCS1_SHA256, RSA_PKCS1_SHA512};
use num_bigint::BigUint;
use russh::Signer;
use russh::keys::agent::AgentIdentity;
use russh::keys::ssh_encoding::{Encode, Error as EncodingError};
use russh::keys::ssh_key::Mpint;
use russh::keys::ssh_key::private::RsaKeypair;
use russh::keys::{Error as KeyError, HashAlg};

use super::error::SshError;

/// The smallest modulus that OpenSSH 9.1 and newer and aws-lc accept for signatures.
const MIN_BITS: u64 = 2048;

/// A private key that was checked to be consistent.
pub(super) struct RsaKey(KeyPair);

impl RsaKey {
    pub(super) fn new(key: &RsaKeypair) -> Result<Self, SshError> {
        let (public, private) = (key.public(), key.private());
        let bits = number(public.n())?.bits();
        if bits < MIN_BITS {
            return Err(SshError::ShortRsaKey { bits });
        }
        let d = number(private.d())?;
        // OpenSSH stores all key components except the two CRT exponents, so compute those.
        let exponent = |prime: &Mpint| {
            let prime = number(prime)?;
            let one = BigUint::from(1_u8);
            if prime <= one {
                return Err(SshError::Key(KeyError::KeyIsCorrupt));
            }
            Ok((&d % (prime - one)).to_bytes_be())
        };
        let pair = KeyPair::from_components(&KeyPairComponents {
            public_key: PublicKeyComponents { n: bytes(public.n())?, e: bytes(public.e())? },
            d: bytes(private.d())?,
            p: bytes(private.p())?,
            q: bytes(private.q())?,
            dP: &exponent(private.p())?,
            dQ: &exponent(private.q())?,
            qInv: bytes(private.iqmp())?,
        });
        pair.map(Self).map_err(|_| SshError::Key(KeyError::KeyIsCorrupt))
    }

    /// Signs `data` and returns the algorithm name and the signature, encoded as in RFC 8332.
    fn sign(&self, hash: HashAlg, data: &[u8]) -> Result<Vec<u8>, SshError> {
        let (name, algorithm) = match hash {
            HashAlg::Sha256 => ("rsa-sha2-256", &RSA_PKCS1_SHA256),
            _ => ("rsa-sha2-512", &RSA_PKCS1_SHA512),
        };
        let mut signature = vec![0; self.0.public_modulus_len()];
        self.0
            .sign(algorithm, &SystemRandom::new(), data, &mut signature)
            .map_err(|_| SshError::Key(KeyError::KeyIsCorrupt))?;
        let mut encoded = Vec::new();
        name.encode(&mut encoded).map_err(unwritable)?;
        signature.encode(&mut encoded).map_err(unwritable)?;
        Ok(encoded)
    }
}

fn bytes(number: &Mpint) -> Result<&[u8], SshError> {
    number.as_positive_bytes().ok_or(SshError::Key(KeyError::KeyIsCorrupt))
}

fn number(number: &Mpint) -> Result<BigUint, SshError> {
    bytes(number).map(BigUint::from_bytes_be)
}

fn unwritable(error: EncodingError) -> SshError {
    SshError::Key(error.into())
}

impl Signer for &RsaKey {
    type Error = SshError;

    async fn auth_sign(
        &mut self,
        _: &AgentIdentity,
        hash: Option<HashAlg>,
        mut data: Vec<u8>,
    ) -> Result<Vec<u8>, SshError> {
        let signature = self.sign(hash.unwrap_or(HashAlg::Sha512), &data)?;
        signature.encode(&mut data).map_err(unwritable)?;
        Ok(data)
    }
}

#[cfg(test)]
mod tests {
    use aws_lc_rs::encoding::AsDer as _;
    use aws_lc_rs::rsa::KeySize;
    use aws_lc_rs::signature::{
        KeyPair as _, RSA_PKCS1_2048_8192_SHA256, RSA_PKCS1_2048_8192_SHA512, UnparsedPublicKey,
    };
    use base64::Engine as _;
    use base64::prelude::BASE64_STANDARD;
    use russh::keys::ssh_encoding::Decode as _;
    use russh::keys::ssh_key::private::{KeypairData, RsaPrivateKey};
    use russh::keys::ssh_key::public::RsaPublicKey;

    use super::super::private_key;
    use super::*;

    fn key() -> (KeyPair, RsaKeypair) {
        let pair = KeyPair::generate(KeySize::Rsa2048).unwrap();
        let der = BASE64_STANDARD.encode(pair.as_der().unwrap().as_ref());
        let text = format!("-----BEGIN PRIVATE KEY-----\n{der}\n-----END PRIVATE KEY-----\n");
        let key = private_key::parse(&text.into(), None).unwrap();
        let KeypairData::Rsa(read) = key.key_data().clone() else { panic!("not RSA") };
        (pair, read)
    }

    #[test]
    fn signs_with_sha2_only() {
        let (pair, read) = key();
        let rsa = RsaKey::new(&read).unwrap();
        for (hash, name, algorithm) in [
            (HashAlg::Sha256, "rsa-sha2-256", &RSA_PKCS1_2048_8192_SHA256),
            (HashAlg::Sha512, "rsa-sha2-512", &RSA_PKCS1_2048_8192_SHA512),
        ] {
            let signed = rsa.sign(hash, b"data").unwrap();
            let mut reader = signed.as_slice();
            assert_eq!(String::decode(&mut reader).unwrap(), name);
            let signature = Vec::<u8>::decode(&mut reader).unwrap();
            let public = UnparsedPublicKey::new(algorithm, pair.public_key().as_ref());
            assert!(reader.is_empty() && public.verify(b"data", &signature).is_ok(), "{name}");
        }
    }

    #[test]
    fn refuses_short_or_corrupt_key() {
        let number = |bits: usize| Mpint::from_positive_bytes(&vec![0xff; bits / 8]);
        let (_, read) = key();
        let private = read.private();
        for (n, expected) in [(number(1024), "has 1024 bits"), (number(2048), "cannot be parsed")] {
            let public = RsaPublicKey::new(read.public().e().clone(), n).unwrap();
            let error = RsaKey::new(&RsaKeypair::new(public, private.clone()).unwrap()).err();
            assert!(error.unwrap().to_string().contains(expected));
        }
        let one = Mpint::from_positive_bytes(&[1]);
        let [d, iqmp, q] = [private.d(), private.iqmp(), private.q()].map(Clone::clone);
        let private = RsaPrivateKey::new(d, iqmp, one, q).unwrap();
        assert!(RsaKey::new(&RsaKeypair::new(read.public().clone(), private).unwrap()).is_err());
    }
}
