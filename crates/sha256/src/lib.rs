//! SHA-256 by the cryptography that is linked for TLS anyway: in assembly, which is several times as fast as Rust on a
//! processor without instructions for it. Binaries of half a gigabyte are read by it at each plan.

use std::fmt::Write as _;

#[cfg(feature = "aws-lc-rs")]
use aws_lc_rs::digest::{Context, SHA256};
#[cfg(not(feature = "aws-lc-rs"))]
use ring::digest::{Context, SHA256};

/// Two digits a byte.
pub fn hex(bytes: &[u8]) -> String {
    bytes.iter().fold(String::new(), |mut text, byte| {
        // Writing to a string cannot fail.
        let _ = write!(text, "{byte:02x}");
        text
    })
}

/// A digest that is being made.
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
    /// The digest of nothing yet.
    pub fn new() -> Self {
        Self(Context::new(&SHA256))
    }

    /// The digest of what is there as a whole.
    pub fn digest(data: impl AsRef<[u8]>) -> [u8; 32] {
        let mut all = Self::new();
        all.update(data);
        all.finalize()
    }

    /// Adds what follows.
    pub fn update(&mut self, data: impl AsRef<[u8]>) {
        self.0.update(data.as_ref());
    }

    /// The digest of all that was added.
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
        // The example of FIPS 180-4, in its halves.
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
