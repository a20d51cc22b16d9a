//! The stored form of a snapshot: compressed first, then encrypted. All conversions stream, so memory does not grow with the size.

use std::io::{self, Read, Write};

use formats::backup::{Compression, Manifest, Proof};
use formats::recovery::{Decryptor, Encryptor, FileKey, Recipient, read_header};
use sha256::Sha256;

/// The size of the read buffer.
const CHUNK: usize = 64 << 10;
/// The Zstandard compression level. This is the library's default, which keeps up with a disk.
const LEVEL: i32 = 3;

/// Writes a snapshot in the form that its manifest describes. Returns the key of the file if it is encrypted.
pub(super) fn encode(
    from: &mut impl Read,
    to: impl Write,
    manifest: &Manifest,
) -> io::Result<Option<FileKey>> {
    if !manifest.is_encrypted() {
        return compress(from, to, manifest).map(|()| None);
    }
    let recipients: Result<Vec<Recipient>, _> =
        manifest.recipients.iter().map(|it| it.parse()).collect();
    let mut encryptor = Encryptor::new(to, &recipients.map_err(io::Error::other)?)?;
    compress(from, &mut encryptor, manifest)?;
    let key = encryptor.file_key();
    encryptor.finish()?;
    Ok(Some(key))
}

fn compress(from: &mut impl Read, mut to: impl Write, manifest: &Manifest) -> io::Result<()> {
    if manifest.compression == Compression::None {
        return copy(from, |part| to.write_all(part));
    }
    let mut encoder = zstd::stream::write::Encoder::new(to, LEVEL)?;
    encoder.include_checksum(true)?;
    encoder.set_pledged_src_size(Some(manifest.database_size))?;
    copy(from, |part| encoder.write_all(part))?;
    encoder.finish().map(drop)
}

/// Verifies a stored snapshot against the digest at the end of its original data. `key` is the key of an encrypted file.
pub(super) fn prove(
    stored: &mut impl Read,
    compression: Compression,
    key: Option<&FileKey>,
) -> io::Result<()> {
    let mut proof = Proof::default();
    let push = |part: &[u8]| -> io::Result<()> {
        proof.push(part);
        Ok(())
    };
    if let Some(key) = key {
        let header = read_header(stored)?;
        unpack(&mut Decryptor::new(stored, &header, key)?, compression, push)?;
    } else {
        unpack(stored, compression, push)?;
    }
    proof.finish().map(drop).map_err(io::Error::other)
}

/// Decompresses a stored snapshot and passes it to `to` in chunks.
pub(super) fn unpack(
    stored: &mut impl Read,
    compression: Compression,
    to: impl FnMut(&[u8]) -> io::Result<()>,
) -> io::Result<()> {
    match compression {
        Compression::None => copy(stored, to),
        Compression::Zstd => copy(&mut zstd::stream::read::Decoder::new(stored)?, to),
    }
}

/// Reads `from` to its end and passes each chunk to `to`.
fn copy(from: &mut impl Read, mut to: impl FnMut(&[u8]) -> io::Result<()>) -> io::Result<()> {
    let mut buffer = vec![0; CHUNK];
    loop {
        match from.read(&mut buffer) {
            Ok(0) => return Ok(()),
            Ok(read) => to(&buffer[..read])?,
            Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
            Err(error) => return Err(error),
        }
    }
}

/// A reader that hashes and counts the bytes that it reads.
pub(crate) struct Hashing<R> {
    reader: R,
    digest: Sha256,
    size: u64,
}

impl<R: Read> Hashing<R> {
    pub(crate) fn new(reader: R) -> Self {
        Self { reader, digest: Sha256::new(), size: 0 }
    }

    /// Reads the remaining bytes, then returns the digest and size of the whole input.
    pub(crate) fn finish(mut self) -> io::Result<([u8; 32], u64)> {
        copy(&mut self, |_| Ok(()))?;
        Ok((self.digest.finalize(), self.size))
    }
}

impl<R: Read> Read for Hashing<R> {
    fn read(&mut self, into: &mut [u8]) -> io::Result<usize> {
        let read = self.reader.read(into)?;
        self.digest.update(&into[..read]);
        self.size += read as u64;
        Ok(read)
    }
}
