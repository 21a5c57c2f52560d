//! Positioned file I/O (reads and writes at an offset) that also works on Windows.

#[cfg(not(unix))]
use std::io::{self, Read, Seek, SeekFrom, Write};
#[cfg(unix)]
pub use std::os::unix::fs::FileExt;

/// A substitute for `std::os::unix::fs::FileExt`. Unlike the original, it moves the file's cursor.
#[cfg(not(unix))]
pub trait FileExt {
    /// Moves the file's cursor to `offset`, and returns the file.
    fn at(&self, offset: u64) -> io::Result<&std::fs::File>;

    fn read_at(&self, buffer: &mut [u8], offset: u64) -> io::Result<usize> {
        self.at(offset)?.read(buffer)
    }

    fn read_exact_at(&self, buffer: &mut [u8], offset: u64) -> io::Result<()> {
        self.at(offset)?.read_exact(buffer)
    }

    fn write_all_at(&self, buffer: &[u8], offset: u64) -> io::Result<()> {
        self.at(offset)?.write_all(buffer)
    }
}

#[cfg(not(unix))]
impl FileExt for std::fs::File {
    fn at(mut self: &Self, offset: u64) -> io::Result<&Self> {
        self.seek(SeekFrom::Start(offset)).map(|_| self)
    }
}
