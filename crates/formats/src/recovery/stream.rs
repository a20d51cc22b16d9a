//! Streaming encryption and decryption of a binary age file, in chunks of 64 KiB.

use std::io::{self, ErrorKind, Read, Write};

use super::header::{Broken, CHUNK_BYTES, Cipher, Header, TAG_BYTES, chunk_nonce, content};
use super::seal::{generate, print_header};
use super::{FileKey, Recipient, SealError, Share};

/// Size of a full chunk in the file.
const SEALED_BYTES: usize = CHUNK_BYTES + TAG_BYTES;

/// A reason why an age file cannot be decrypted. It is the payload of an [`io::Error`] of the kind `InvalidData`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum DecryptError {
    /// The header is malformed or too large.
    #[error("the age header is damaged")]
    Header,
    /// The MAC of the header does not match.
    #[error("the age header is damaged, or the key belongs to another file")]
    Key,
    /// The file ends before its last chunk.
    #[error("the encrypted data is truncated")]
    Truncated,
    /// The chunk at the end of the file fails authentication. A cut and a change inside the chunk look the same.
    #[error("the encrypted data is truncated, or damaged at its end")]
    End,
    /// A chunk before the end of the file fails authentication.
    #[error("the encrypted data is damaged")]
    Damaged,
    /// The file continues after its last chunk.
    #[error("other data follows the encrypted data")]
    Trailing,
}

impl From<DecryptError> for io::Error {
    fn from(error: DecryptError) -> Self {
        Self::new(ErrorKind::InvalidData, error)
    }
}

fn cipher_failed(_: Broken) -> io::Error {
    io::Error::other(SealError::Cipher)
}

/// A writer that encrypts. The file is incomplete until [`Encryptor::finish`] is called.
pub struct Encryptor<W> {
    into: W,
    key: FileKey,
    cipher: Cipher,
    /// Plaintext of the current chunk. A full chunk stays here until it is known whether it is the last one.
    chunk: Vec<u8>,
    index: u64,
}

impl<W: Write> Encryptor<W> {
    /// Generates a file key, and writes the header for these recipients.
    ///
    /// # Errors
    /// There is no recipient, or the cipher or the writer fails.
    pub fn new(into: W, recipients: &[Recipient]) -> io::Result<Self> {
        if recipients.is_empty() {
            return Err(io::Error::new(ErrorKind::InvalidInput, "there is no recipient"));
        }
        let (key, nonce, shares) = generate(recipients).map_err(cipher_failed)?;
        Self::with_keys(into, &key, &nonce, &shares)
    }

    pub(super) fn with_keys(
        mut into: W,
        key: &FileKey,
        nonce: &[u8; 16],
        shares: &[Share],
    ) -> io::Result<Self> {
        into.write_all(print_header(key, shares).map_err(cipher_failed)?.as_bytes())?;
        into.write_all(nonce)?;
        let cipher = content(key, nonce).map_err(cipher_failed)?;
        Ok(Self { into, key: *key, cipher, chunk: Vec::with_capacity(SEALED_BYTES), index: 0 })
    }

    /// Returns the secret key with which a [`Decryptor`] reads this file.
    pub fn file_key(&self) -> FileKey {
        self.key
    }

    /// Writes the last chunk, and returns the inner writer without flushing it.
    ///
    /// # Errors
    /// The cipher or the writer fails.
    pub fn finish(mut self) -> io::Result<W> {
        self.write_chunk(true)?;
        Ok(self.into)
    }

    fn write_chunk(&mut self, is_last: bool) -> io::Result<()> {
        let nonce = chunk_nonce(self.index, is_last);
        // The index also advances after a failure, so that no nonce is used twice.
        self.index += 1;
        let sealed = self.cipher.seal(nonce, &mut self.chunk).map_err(cipher_failed);
        let written = sealed.and_then(|()| self.into.write_all(&self.chunk));
        self.chunk.clear();
        written
    }
}

impl<W: Write> Write for Encryptor<W> {
    fn write(&mut self, buf: &[u8]) -> io::Result<usize> {
        if self.chunk.len() == CHUNK_BYTES && !buf.is_empty() {
            self.write_chunk(false)?;
        }
        let length = buf.len().min(CHUNK_BYTES - self.chunk.len());
        self.chunk.extend_from_slice(&buf[..length]);
        Ok(length)
    }

    /// Flushes the inner writer. The format does not allow writing the current chunk early.
    fn flush(&mut self) -> io::Result<()> {
        self.into.flush()
    }
}

/// A reader that decrypts. It returns only authenticated bytes, and reports the end only if the file is complete.
pub struct Decryptor<R> {
    from: R,
    cipher: Cipher,
    /// The next chunk and one more byte, whose absence marks the last chunk.
    sealed: Vec<u8>,
    plain: io::Cursor<Vec<u8>>,
    index: u64,
    is_done: bool,
}

impl<R: Read> Decryptor<R> {
    /// Verifies the header. `from` must be positioned after the header, where [`super::read_header`] leaves it.
    ///
    /// # Errors
    /// The reader fails, or a [`DecryptError`] occurs.
    pub fn new(mut from: R, header: &[u8], key: &FileKey) -> io::Result<Self> {
        let header = Header::parse(header).ok_or(DecryptError::Header)?;
        header.verify(key).map_err(|Broken| DecryptError::Key)?;
        let mut nonce = Vec::new();
        from.by_ref().take(16).read_to_end(&mut nonce)?;
        let nonce: [u8; 16] = nonce.try_into().map_err(|_| DecryptError::Truncated)?;
        Ok(Self {
            from,
            cipher: content(key, &nonce).map_err(cipher_failed)?,
            sealed: Vec::with_capacity(SEALED_BYTES + 1),
            plain: io::Cursor::default(),
            index: 0,
            is_done: false,
        })
    }

    fn read_chunk(&mut self) -> io::Result<()> {
        let missing = SEALED_BYTES + 1 - self.sealed.len();
        self.from.by_ref().take(missing as u64).read_to_end(&mut self.sealed)?;
        let is_last = self.sealed.len() <= SEALED_BYTES;
        let length = self.sealed.len().min(SEALED_BYTES);
        // Only an empty file has an empty last chunk.
        if length < TAG_BYTES + usize::from(self.index != 0) {
            return Err(DecryptError::Truncated.into());
        }
        let open = |last| self.cipher.open(chunk_nonce(self.index, last), &self.sealed[..length]);
        let plain = open(is_last).map_err(|Broken| match (is_last, open(!is_last).is_ok()) {
            (true, true) => DecryptError::Truncated,
            (true, false) => DecryptError::End,
            (false, true) => DecryptError::Trailing,
            (false, false) => DecryptError::Damaged,
        })?;
        self.sealed.drain(..length);
        self.plain = io::Cursor::new(plain);
        self.index += 1;
        self.is_done = is_last;
        Ok(())
    }
}

impl<R: Read> Read for Decryptor<R> {
    fn read(&mut self, buf: &mut [u8]) -> io::Result<usize> {
        if !self.is_done && self.plain.position() == self.plain.get_ref().len() as u64 {
            self.read_chunk()?;
        }
        self.plain.read(buf)
    }
}

#[cfg(test)]
#[cfg(feature = "aws-lc-rs")]
#[allow(clippy::disallowed_methods, reason = "a test runs age")]
mod tests {
    use std::process::{Command, Stdio};

    use super::*;
    use crate::recovery::{FileKeyError, Identity, file_key, is_encrypted, read_header};

    const SECRET: &str =
        "AGE-SECRET-KEY-1GFPYYSJZGFPYYSJZGFPYYSJZGFPYYSJZGFPYYSJZGFPYYSJZGFPQ4EGAEX";
    const SIZES: [usize; 7] =
        [0, 1, CHUNK_BYTES - 1, CHUNK_BYTES, CHUNK_BYTES + 1, 2 * CHUNK_BYTES, 200_000];

    fn recipient() -> Recipient {
        SECRET.parse::<Identity>().unwrap().recipient()
    }

    fn other() -> Recipient {
        Identity::of([7; 32]).unwrap().recipient()
    }

    fn plain(size: usize) -> Vec<u8> {
        (0..=250_u8).cycle().take(size).collect()
    }

    fn encrypt(plain: &[u8], to: &[Recipient]) -> (Vec<u8>, FileKey) {
        let mut encryptor = Encryptor::new(Vec::new(), to).unwrap();
        for part in plain.chunks(10_000) {
            encryptor.write_all(part).unwrap();
        }
        let key = encryptor.file_key();
        (encryptor.finish().unwrap(), key)
    }

    fn header(mut file: &[u8]) -> Vec<u8> {
        read_header(&mut file).unwrap()
    }

    fn decrypt(mut file: &[u8], key: &FileKey) -> Result<Vec<u8>, DecryptError> {
        let mut plain = Vec::new();
        let read = read_header(&mut file)
            .and_then(|it| Decryptor::new(file, &it, key)?.read_to_end(&mut plain));
        read.map(|_| plain).map_err(|it| it.downcast().unwrap())
    }

    /// Runs `age` on `input`.
    fn age(arguments: &[&str], input: &[u8]) -> Vec<u8> {
        let mut command = Command::new("age");
        command.args(arguments).stdin(Stdio::piped()).stdout(Stdio::piped());
        let mut child = command.spawn().expect("scripts/tools/debian installs age");
        let mut stdin = child.stdin.take().unwrap();
        let output = std::thread::scope(|scope| {
            scope.spawn(move || stdin.write_all(input).unwrap());
            child.wait_with_output().unwrap()
        });
        assert!(output.status.success());
        output.stdout
    }

    #[test]
    fn round_trips_any_size() {
        for size in SIZES {
            let (file, key) = encrypt(&plain(size), &[other(), recipient()]);
            assert!(is_encrypted(&file));
            let tags = TAG_BYTES * size.div_ceil(CHUNK_BYTES).max(1);
            assert_eq!(file.len(), header(&file).len() + 16 + size + tags);
            assert_eq!(file_key(&header(&file), SECRET), Ok(key));
            assert!(decrypt(&file, &key).is_ok_and(|it| it == plain(size)), "{size} bytes");
        }
        assert_ne!(encrypt(b"", &[other()]).1, encrypt(b"", &[other()]).1);
        assert!(Encryptor::new(Vec::new(), &[]).is_err());
    }

    #[test]
    fn names_cause_of_damage() {
        let (file, key) = encrypt(&plain(3 * CHUNK_BYTES), &[recipient()]);
        let error = |file: &[u8]| decrypt(file, &key).err().unwrap();
        let payload = header(&file).len() + 16;
        for end in [30, payload - 1, payload, payload + SEALED_BYTES, payload + SEALED_BYTES + 16] {
            assert_eq!(error(&file[..end]), DecryptError::Truncated, "{end} bytes");
        }
        assert_eq!(error(&file[..file.len() - 1]), DecryptError::End);
        assert_eq!(error(&[&file[..], b"\n"].concat()), DecryptError::Trailing);
        let mut changed = file.clone();
        changed[payload + SEALED_BYTES + 9] ^= 1;
        assert_eq!(error(&changed), DecryptError::Damaged);
        let mut reordered = file.clone();
        reordered[payload..payload + 2 * SEALED_BYTES].rotate_left(SEALED_BYTES);
        assert_eq!(error(&reordered), DecryptError::Damaged);
        assert_eq!(error(&vec![b'a'; 100_000]), DecryptError::Header);
        assert_eq!(decrypt(&file, &[0; 16]).err(), Some(DecryptError::Key));
    }

    #[test]
    fn tells_wrong_identity_from_damaged_header() {
        let (file, key) = encrypt(b"data", &[recipient()]);
        let ours = String::from_utf8(header(&file)).unwrap();
        let derive = |header: &str, identity: &str| file_key(header.as_bytes(), identity);
        let several = format!("# created: today\nAGE-PLUGIN-YUBIKEY-1\n{SECRET}\n");
        assert_eq!(derive(&ours, &several), Ok(key));
        assert_eq!(derive(&ours, &recipient().to_string()), Err(FileKeyError::Identity));
        let theirs = header(&encrypt(b"data", &[other()]).0);
        assert_eq!(file_key(&theirs, SECRET), Err(FileKeyError::OtherRecipients));
        assert_eq!(derive(&ours[..60], SECRET), Err(FileKeyError::Damaged));
        let extended = ours.replace("\n---", "\n-> other\n\n---");
        assert_eq!(derive(&extended, SECRET), Err(FileKeyError::Damaged));
        let passphrase = ours.replace("-> X25519", "-> scrypt");
        assert_eq!(derive(&passphrase, SECRET), Err(FileKeyError::Unsupported));
    }

    #[test]
    #[cfg_attr(not(feature = "all-tests"), ignore = "needs age")]
    fn exchanges_files_with_age() {
        let identity = std::env::temp_dir().join(format!("ha-age-test-{}", std::process::id()));
        std::fs::write(&identity, SECRET).unwrap();
        for size in SIZES {
            let plain = plain(size);
            let ours = encrypt(&plain, &[other(), recipient()]).0;
            let decrypted = age(&["--decrypt", "--identity", identity.to_str().unwrap()], &ours);
            assert!(decrypted == plain, "{size} bytes");
            let theirs = age(&["--recipient", &recipient().to_string()], &plain);
            let key = file_key(&header(&theirs), SECRET).unwrap();
            assert!(decrypt(&theirs, &key).is_ok_and(|it| it == plain), "{size} bytes");
        }
        std::fs::remove_file(identity).unwrap();
    }
}
