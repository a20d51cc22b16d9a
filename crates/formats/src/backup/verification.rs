//! Verification of the digest at the end of a snapshot.

use sha256::Sha256;

/// Size of the trailing digest, which is the SHA-256 of all preceding bytes.
const TRAILER: usize = 32;
/// The database before the digest is a multiple of this size. etcd detects the digest by the remainder of the file size (`hasChecksum`
/// in `etcdutl/snapshot`).
const SECTOR: u64 = 512;

/// A reason why a snapshot failed digest verification.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ProofError {
    /// There is no data before the digest.
    #[error("it is empty")]
    Empty,
    /// The size is invalid: the snapshot was truncated, or bytes were inserted.
    #[error("its size of {0} bytes is invalid, so it may be truncated")]
    Size(u64),
    /// The digest does not match the data.
    #[error("its digest does not match")]
    Digest,
}

/// Streaming verifier of a snapshot's digest.
#[derive(Debug, Default)]
pub struct Proof {
    digest: Sha256,
    sure: u64,
    /// The last bytes, which may be the digest.
    held: Vec<u8>,
}

impl Proof {
    /// Adds the next chunk of the snapshot.
    pub fn push(&mut self, part: &[u8]) {
        self.held.extend_from_slice(part);
        let sure = self.held.len().saturating_sub(TRAILER);
        self.digest.update(&self.held[..sure]);
        self.sure += sure as u64;
        self.held.drain(..sure);
    }

    /// Returns the state of a hasher that was given all chunks so far, which saves hashing them a second time.
    pub fn hasher(&self) -> Sha256 {
        let mut all = self.digest.clone();
        all.update(&self.held);
        all
    }

    /// Verifies the digest after the last chunk. Returns the size in bytes, including the digest.
    ///
    /// # Errors
    /// The snapshot is empty, has an invalid size, or does not match its digest.
    pub fn finish(self) -> Result<u64, ProofError> {
        let size = self.sure + self.held.len() as u64;
        if self.sure == 0 {
            return Err(ProofError::Empty);
        }
        if !self.sure.is_multiple_of(SECTOR) {
            return Err(ProofError::Size(size));
        }
        if self.digest.finalize()[..] != self.held[..] {
            return Err(ProofError::Digest);
        }
        Ok(size)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn whole() -> Vec<u8> {
        let mut data = vec![7; 1024];
        data.extend(Sha256::digest(&data));
        data
    }

    #[test]
    fn refuses_truncated_snapshot() {
        let check = |change: fn(&mut Vec<u8>), expected: Result<u64, ProofError>| {
            let mut data = whole();
            change(&mut data);
            for size in [1, 31, 32, 33, 4096] {
                let mut proof = Proof::default();
                data.chunks(size).for_each(|it| proof.push(it));
                assert_eq!(proof.finish(), expected, "in parts of {size}");
            }
        };
        check(|_| (), Ok(1056));
        check(|it| it[500] ^= 1, Err(ProofError::Digest));
        check(|it| it[1050] ^= 1, Err(ProofError::Digest));
        check(|it| it.truncate(1055), Err(ProofError::Size(1055)));
        check(|it| it.push(0), Err(ProofError::Size(1057)));
        check(|it| drop(it.drain(..512)), Err(ProofError::Digest));
        check(|it| it.truncate(32), Err(ProofError::Empty));
        check(Vec::clear, Err(ProofError::Empty));
    }
}
