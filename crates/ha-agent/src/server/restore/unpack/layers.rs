//! The search for the database inside layers of compression, archives and encryption.

use std::cell::{Cell, OnceCell};
use std::fmt::Display;
use std::fs::File;
use std::io::{self, BufReader, Read};
use std::os::fd::AsFd as _;

use formats::backup::SPARE;
use formats::backup::pages::Head;
use formats::recovery::{Decryptor, FileKey, read_header};

use super::Stop;
use super::database::{Database, describe};
use super::format::Format;
use crate::error::AgentError;
use crate::host::files::path_handle::{HostPath, Root};
use crate::host::files::space::{available, full};
use crate::server::restore::temp_file::Draft;

/// Maximum number of layers around a database. `.tar.gz.age` has three.
const MAX_DEPTH: usize = 5;
/// Maximum total output of all layers. It bounds the time for data that is skipped and so never reaches the disk.
const MAX_OUTPUT: u64 = if cfg!(test) { 16 << 20 } else { 256 << 30 };
/// Maximum memory for decoding xz, in KiB. `xz -9` needs 65 MiB.
const MAX_XZ_KIB: u32 = 128 << 10;
/// Maximum number of file names in a message.
const MAX_NAMES: usize = 10;

/// Finds the only database in `file`, and writes it to a temporary file for `into`.
pub(super) fn extract(
    root: &Root,
    file: &File,
    key: Option<FileKey>,
    into: &HostPath,
) -> Result<Database, Stop> {
    let watch = Watch::default();
    let (found, others) = (None, Vec::new());
    let mut search =
        Search { root, file, into, key, is_decrypted: false, watch: &watch, found, others };
    let mut from = file;
    let done = search.visit(&mut from, "", 0);
    if let Some(cause) = watch.failure.get() {
        return Err(Stop::Unusable(cause.clone()));
    }
    done?;
    match search.found {
        Some((_, database)) => Ok(database),
        None if search.others.is_empty() => {
            Err(Stop::Unusable("the archive has no etcd database, and no other file".to_owned()))
        }
        None => Err(Stop::Unusable(format!(
            "the archive has no etcd database, only {}",
            search.others.join(", ")
        ))),
    }
}

/// State that all layers share.
#[derive(Default)]
struct Watch {
    /// The first failure of any layer. Later failures only follow from it.
    failure: OnceCell<String>,
    output: Cell<u64>,
}

/// A decoder whose output and failures are recorded in a [`Watch`].
struct Layer<'a> {
    decoder: &'a mut dyn Read,
    format: &'static str,
    watch: &'a Watch,
}

impl Read for Layer<'_> {
    fn read(&mut self, into: &mut [u8]) -> io::Result<usize> {
        // The xz decoder takes an empty read for the end of a block.
        if into.is_empty() {
            return Ok(0);
        }
        let cause = match self.decoder.read(into) {
            Ok(length) => {
                self.watch.output.set(self.watch.output.get() + length as u64);
                if self.watch.output.get() <= MAX_OUTPUT {
                    return Ok(length);
                }
                format!("it unpacks to more than {MAX_OUTPUT} bytes")
            }
            // The errors of age already name their cause.
            Err(error) if self.format == "age" => error.to_string(),
            Err(error) => undecodable(self.format, &error),
        };
        Err(io::Error::other(self.watch.failure.get_or_init(|| cause).clone()))
    }
}

fn undecodable(format: &str, error: &dyn Display) -> String {
    format!("its {format} data is truncated or damaged: {error}")
}

struct Search<'a> {
    root: &'a Root,
    /// The stored file, which is the outermost layer.
    file: &'a File,
    into: &'a HostPath,
    key: Option<FileKey>,
    is_decrypted: bool,
    watch: &'a Watch,
    /// The database, with its name in the archive.
    found: Option<(String, Database)>,
    /// Quoted names of the first files that are not databases.
    others: Vec<String>,
}

impl Search<'_> {
    /// Searches a stream. `name` is its path in the enclosing archives, and empty outside an archive. `depth` is the number of layers
    /// around it.
    fn visit(&mut self, from: &mut dyn Read, name: &str, depth: usize) -> Result<(), Stop> {
        if MAX_DEPTH < depth {
            return Err(Stop::Unusable(format!(
                "it has more than {MAX_DEPTH} layers of compression, archives and encryption: unpack it first"
            )));
        }
        let mut start = Vec::new();
        Read::take(&mut *from, Head::BYTES).read_to_end(&mut start)?;
        let mut from = start.as_slice().chain(from);
        match Format::detect(&start) {
            Format::Database(Ok(head)) => self.database(&head, &mut from, name),
            Format::Database(Err(damage)) => Err(Stop::Unusable(describe(&damage))),
            Format::Gzip => {
                self.decode("gzip", &mut flate2::read::MultiGzDecoder::new(from), name, depth)
            }
            Format::Zstd => {
                self.decode("zstd", &mut zstd::stream::read::Decoder::new(from)?, name, depth)
            }
            Format::Xz => {
                let from = BufReader::new(from);
                let mut decoder = lzma_rust2::XzReader::new_mem_limit(from, true, MAX_XZ_KIB);
                self.decode("xz", &mut decoder, name, depth)
            }
            Format::Bzip2 => {
                self.decode("bzip2", &mut bzip2::read::MultiBzDecoder::new(from), name, depth)
            }
            Format::Age => self.decrypt(&mut from, name, depth),
            Format::Tar => self.tar(&mut from, name, depth),
            Format::Zip if depth == 0 => self.zip(self.file, name, depth),
            Format::Zip => {
                let copy = self.spool(&mut from, depth)?;
                self.zip(copy.part.file(), name, depth)
            }
            Format::Other(why) if name.is_empty() => Err(Stop::Unusable(why.to_owned())),
            Format::Other(_) => {
                if self.others.len() < MAX_NAMES {
                    self.others.push(format!("{name:?}"));
                } else if self.others.len() == MAX_NAMES {
                    self.others.push("and more".to_owned());
                }
                Ok(())
            }
        }
    }

    fn database(&mut self, head: &Head, from: &mut dyn Read, name: &str) -> Result<(), Stop> {
        if let Some((first, _)) = &self.found {
            return Err(Stop::Unusable(format!(
                "the archive has more than one database, {first:?} and {name:?}: extract the one to restore"
            )));
        }
        self.found = Some((name.to_owned(), Database::write(self.root, self.into, head, from)?));
        Ok(())
    }

    fn decode(
        &mut self,
        format: &'static str,
        decoder: &mut dyn Read,
        name: &str,
        depth: usize,
    ) -> Result<(), Stop> {
        let mut layer = Layer { decoder, format, watch: self.watch };
        self.visit(&mut layer, name, depth + 1)
    }

    fn decrypt(&mut self, mut from: &mut dyn Read, name: &str, depth: usize) -> Result<(), Stop> {
        if self.is_decrypted {
            return Err(Stop::Unusable(
                "it has more than one encrypted file or layer: decrypt it with `age --decrypt` first".to_owned(),
            ));
        }
        let header = read_header(&mut from)?;
        let Some(key) = self.key else { return Err(Stop::Encrypted(header)) };
        self.is_decrypted = true;
        self.decode("age", &mut Decryptor::new(from, &header, &key)?, name, depth)
    }

    fn tar(&mut self, from: &mut dyn Read, name: &str, depth: usize) -> Result<(), Stop> {
        let broken = |it: io::Error| Stop::Unusable(undecodable("tar", &it));
        let mut archive = tar::Archive::new(from);
        for entry in archive.entries().map_err(broken)? {
            let mut entry = entry.map_err(broken)?;
            let kind = entry.header().entry_type();
            let path = String::from_utf8_lossy(&entry.path_bytes()).into_owned();
            if (kind.is_file() || kind.is_gnu_sparse()) && !is_metadata(&path) {
                self.decode("tar", &mut entry, &join(name, &path), depth)?;
            }
        }
        // The enclosing layers verify their checksums at their end.
        io::copy(archive.into_inner(), &mut io::sink())?;
        Ok(())
    }

    fn zip(&mut self, file: &File, name: &str, depth: usize) -> Result<(), Stop> {
        let archive = zip::ZipArchive::new(BufReader::new(file));
        let mut archive = archive.map_err(|it| Stop::Unusable(undecodable("zip", &it)))?;
        for index in 0..archive.len() {
            let path = archive.name_for_index(index).unwrap_or_default().to_owned();
            if path.ends_with('/') || is_metadata(&path) {
                continue;
            }
            let mut entry = archive.by_index(index).map_err(|it| {
                Stop::Unusable(format!("{path:?} in the zip archive cannot be read: {it}"))
            })?;
            self.decode("zip", &mut entry, &join(name, &path), depth)?;
        }
        Ok(())
    }

    /// Copies a zip archive to a temporary file, because its table of contents is at its end. The size is not known in advance, so the
    /// copy may use only half of the free space. The database needs the other half.
    fn spool(&self, from: &mut dyn Read, depth: usize) -> Result<Draft, Stop> {
        let path =
            HostPath::parse(&[self.into.bytes(), format!(".{depth}.zip").as_bytes()].concat())?;
        let draft = Draft::begin(self.root, &path, 0)?;
        let mut file = draft.part.file();
        let room = available(file.as_fd()).saturating_sub(SPARE) / 2;
        let copied = io::copy(&mut Read::take(from, room), &mut file);
        if copied.map_err(AgentError::failed(format!("write {path}")))? == room {
            let what = format!("the content of {path}");
            return Err(full(file.as_fd(), &what, room.saturating_add(SPARE + 1)).into());
        }
        Ok(draft)
    }
}

/// Returns true for the files in which macOS stores extended attributes.
fn is_metadata(path: &str) -> bool {
    path.split('/').any(|it| it == "__MACOSX" || it.starts_with("._"))
}

/// Returns the path of a file in an archive, which may itself be in an archive. The result is never empty.
fn join(archive: &str, path: &str) -> String {
    if archive.is_empty() && !path.is_empty() {
        path.to_owned()
    } else {
        format!("{archive}/{path}")
    }
}
