//! SHA-256 from the cryptography library that is already linked for TLS.
//!
//! Its assembly code is several times faster than pure Rust on processors without SHA instructions. Speed matters because every plan
//! hashes binaries of half a gigabyte.

#[cfg(feature = "aws-lc-rs")]
use aws_lc_rs::digest::{Context, SHA256};
#[cfg(not(feature = "aws-lc-rs"))]
use ring::digest::{Context, SHA256};

/// Encodes bytes as lower-case hexadecimal, two digits per byte.
pub fn hex(bytes: &[u8]) -> String {
    hex::encode(bytes)
}

/// An incremental SHA-256 hasher.
#[derive(Clone)]
pub struct Sha256(Context);

impl std::fmt::Debug for Sha256 {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Sha256")
    }
}

impl Default for Sha256 {
    fn default() -> Self {
        Self::new()
    }
}

impl Sha256 {
    /// Creates a hasher with no input.
    pub fn new() -> Self {
        Self(Context::new(&SHA256))
    }

    /// Returns the digest of `data`.
    pub fn digest(data: impl AsRef<[u8]>) -> [u8; 32] {
        let mut all = Self::new();
        all.update(data);
        all.finalize()
    }

    /// Appends `data` to the input.
    pub fn update(&mut self, data: impl AsRef<[u8]>) {
        self.0.update(data.as_ref());
    }

    /// Returns the digest of all input.
    pub fn finalize(self) -> [u8; 32] {
        let mut digest = [0; 32];
        digest.copy_from_slice(self.0.finish().as_ref());
        digest
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn digests_as_published() {
        // The example digest from FIPS 180-4, split into two halves.
        let abc =
            [0xba78_16bf_8f01_cfea_4141_40de_5dae_2223, 0xb003_61a3_9617_7a9c_b410_ff61_f200_15ad];
        let halves = |it: [u8; 32]| {
            let (halves, _) = it.as_chunks::<16>();
            [u128::from_be_bytes(halves[0]), u128::from_be_bytes(halves[1])]
        };
        assert_eq!(halves(Sha256::digest("abc")), abc);
        let mut parts = Sha256::new();
        parts.update("a");
        parts.update("bc");
        assert_eq!(halves(parts.finalize()), abc);
    }
}
