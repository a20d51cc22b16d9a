//! A file that one thread writes while others read it, so that several passes over a snapshot take only as long as the slowest.

use std::fs::File;
use std::io::{self, Read, Write};
use std::os::fd::AsFd as _;
use std::os::unix::fs::FileExt as _;
use std::panic::resume_unwind;
use std::sync::{Condvar, Mutex, PoisonError};
use std::thread;

use formats::backup::SPARE;

use super::space::available;

/// Readers are woken once this many new bytes are written.
const STEP: u64 = 1 << 20;

/// A file that may still be being written. Its readers wait for more data instead of stopping at its current end.
#[derive(Debug)]
pub(crate) struct Growing<'a> {
    file: &'a File,
    extent: Mutex<Extent>,
    changed: Condvar,
}

#[derive(Clone, Copy, Debug, Default)]
struct Extent {
    size: u64,
    is_final: bool,
}

/// The writer of a [`Growing`] file. Readers reach the end of the file once it is dropped. It fails before it fills the disk.
#[derive(Debug)]
pub(crate) struct Writer<'a> {
    of: &'a Growing<'a>,
    size: u64,
    announced: u64,
}

/// A reader that begins at the start of a [`Growing`] file, and waits for the writer. It does not use the position of the file.
#[derive(Debug)]
pub(crate) struct Reader<'a> {
    of: &'a Growing<'a>,
    position: u64,
}

impl<'a> Growing<'a> {
    /// Wraps an empty file. Its readers wait until a [`Writer`] has been created and dropped.
    pub(crate) fn empty(file: &'a File) -> Self {
        Self { file, extent: Mutex::default(), changed: Condvar::new() }
    }

    /// Wraps a file that is already written.
    pub(crate) fn complete(file: &'a File) -> io::Result<Self> {
        let extent = Mutex::new(Extent { size: file.metadata()?.len(), is_final: true });
        Ok(Self { file, extent, changed: Condvar::new() })
    }

    pub(crate) fn writer(&self) -> Writer<'_> {
        Writer { of: self, size: 0, announced: 0 }
    }

    pub(crate) fn reader(&self) -> Reader<'_> {
        Reader { of: self, position: 0 }
    }

    fn announce(&self, extent: Extent) {
        *self.extent.lock().unwrap_or_else(PoisonError::into_inner) = extent;
        self.changed.notify_all();
    }
}

impl Write for Writer<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let written = self.of.file.write_at(bytes, self.size)?;
        self.size += written as u64;
        if self.announced + STEP <= self.size {
            // The size of a compressed file is not known in advance, and others write to the disk too.
            if available(self.of.file.as_fd()) < SPARE {
                return Err(io::ErrorKind::StorageFull.into());
            }
            self.announced = self.size;
            self.of.announce(Extent { size: self.size, is_final: false });
        }
        Ok(written)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

impl Drop for Writer<'_> {
    fn drop(&mut self) {
        self.of.announce(Extent { size: self.size, is_final: true });
    }
}

impl Read for Reader<'_> {
    fn read(&mut self, into: &mut [u8]) -> io::Result<usize> {
        let extent = self.of.extent.lock().unwrap_or_else(PoisonError::into_inner);
        let extent =
            self.of.changed.wait_while(extent, |it| it.size == self.position && !it.is_final);
        let left = extent.unwrap_or_else(PoisonError::into_inner).size - self.position;
        let length = into.len().min(left.try_into().unwrap_or(usize::MAX));
        self.of.file.read_exact_at(&mut into[..length], self.position)?;
        self.position += length as u64;
        Ok(length)
    }
}

/// Runs `here` on this thread and `beside` on another, and returns both results.
pub(crate) fn both<A, B: Send>(
    here: impl FnOnce() -> A,
    beside: impl FnOnce() -> B + Send,
) -> (A, B) {
    thread::scope(|scope| {
        let beside = scope.spawn(beside);
        (here(), beside.join().unwrap_or_else(|it| resume_unwind(it)))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(file: &Growing<'_>) -> Vec<u8> {
        let mut all = Vec::new();
        file.reader().read_to_end(&mut all).unwrap();
        all
    }

    #[test]
    fn gives_each_reader_all_data() {
        for size in [0, 1, STEP, 3 * STEP + 7] {
            let data: Vec<u8> = (0..size).map(|it| (it % 251).try_into().unwrap()).collect();
            let file = tempfile::tempfile().unwrap();
            let growing = Growing::empty(&file);
            let write = || {
                let mut writer = growing.writer();
                data.chunks(5000).for_each(|it| writer.write_all(it).unwrap());
            };
            let ((), (first, second)) = both(write, || both(|| read(&growing), || read(&growing)));
            assert!(first == data && second == data, "{size}");
            assert!(read(&Growing::complete(&file).unwrap()) == data, "{size}");
        }
    }
}
