//! Temporary files. They are unnamed, so a crash leaves no data behind.

use std::fs::File;
use std::io::{self, BufRead, BufReader, Read};
use std::ops::Range;

use std::path::PathBuf;

use crate::positioned::FileExt;

const SPILL_THRESHOLD_BYTES: usize = 256 << 10;

/// Where temporary files are created, and how much disk space they must leave free.
#[derive(Clone, Debug)]
pub struct Scratch {
    pub directory: PathBuf,
    /// Writing fails once the disk has fewer free bytes than this.
    pub min_free_bytes: u64,
}

impl Scratch {
    /// Creates an unnamed temporary file.
    ///
    /// # Errors
    ///
    /// If the directory is not writable.
    pub fn file(&self) -> io::Result<File> {
        tempfile::tempfile_in(&self.directory)
    }
}

/// An append-only buffer with random read access. It stays in memory while it is small, and then
/// spills to a temporary file.
pub(crate) struct SpillBuffer {
    scratch: Scratch,
    file: Option<File>,
    spilled_bytes: u64,
    in_memory: Vec<u8>,
}

impl SpillBuffer {
    pub(crate) fn new(scratch: &Scratch) -> Self {
        SpillBuffer {
            scratch: scratch.clone(),
            file: None,
            spilled_bytes: 0,
            in_memory: Vec::new(),
        }
    }

    pub(crate) fn length(&self) -> u64 {
        self.spilled_bytes + self.in_memory.len() as u64
    }

    pub(crate) fn append(&mut self, bytes: &[u8]) -> io::Result<()> {
        self.in_memory.extend_from_slice(bytes);
        if self.in_memory.len() < SPILL_THRESHOLD_BYTES {
            return Ok(());
        }
        self.spill().map_err(|why| {
            let directory = self.scratch.directory.display();
            io::Error::other(format!(
                "cannot write a temporary file in {directory}: {why}"
            ))
        })
    }

    fn spill(&mut self) -> io::Result<()> {
        let file = match &mut self.file {
            Some(file) => file,
            none => none.insert(self.scratch.file()?),
        };
        #[cfg(unix)]
        if rustix::fs::fstatvfs(&*file)
            .map(|disk| disk.f_bavail.saturating_mul(disk.f_frsize))?
            < self.scratch.min_free_bytes
        {
            let limit = self.scratch.min_free_bytes >> 20;
            return Err(io::Error::other(format!(
                "less than {limit} MB are free. Free up disk space, or name a longer prefix"
            )));
        }
        file.write_all_at(&self.in_memory, self.spilled_bytes)?;
        self.spilled_bytes += self.in_memory.len() as u64;
        self.in_memory.clear();
        Ok(())
    }

    /// Appends one record: the numbers, followed by the length-prefixed bytes.
    pub(crate) fn append_record(
        &mut self,
        numbers: &[i64],
        bytes: &[u8],
    ) -> io::Result<()> {
        for number in numbers.iter().chain(&[bytes.len() as i64]) {
            self.in_memory.extend_from_slice(&number.to_le_bytes());
        }
        self.append(bytes)
    }

    pub(crate) fn range_reader(&self, range: Range<u64>) -> RangeReader<'_> {
        RangeReader {
            buffer: self,
            range,
        }
    }

    pub(crate) fn records(&self, range: Range<u64>) -> Records<'_> {
        Records(BufReader::new(self.range_reader(range)))
    }
}

/// A reader for a byte range of a [`SpillBuffer`].
pub(crate) struct RangeReader<'a> {
    buffer: &'a SpillBuffer,
    range: Range<u64>,
}

impl Read for RangeReader<'_> {
    fn read(&mut self, output: &mut [u8]) -> io::Result<usize> {
        let (buffer, offset) = (self.buffer, self.range.start);
        let length = (self.range.end - offset).min(output.len() as u64) as usize;
        let output = &mut output[..length];
        let read = match &buffer.file {
            Some(file) if offset < buffer.spilled_bytes => {
                file.read_at(output, offset)?
            }
            _ => (&buffer.in_memory[(offset - buffer.spilled_bytes) as usize..])
                .read(output)?,
        };
        self.range.start += read as u64;
        Ok(read)
    }
}

/// Reads what [`SpillBuffer::append_record`] wrote.
pub(crate) struct Records<'a>(BufReader<RangeReader<'a>>);

impl Records<'_> {
    pub(crate) fn next<const N: usize>(
        &mut self,
    ) -> io::Result<Option<([i64; N], Vec<u8>)>> {
        if self.0.fill_buf()?.is_empty() {
            return Ok(None);
        }
        let (mut numbers, mut length) = ([[0; 8]; N], [0; 8]);
        self.0.read_exact(numbers.as_flattened_mut())?;
        self.0.read_exact(&mut length)?;
        let mut bytes = vec![0; u64::from_le_bytes(length) as usize];
        self.0.read_exact(&mut bytes)?;
        Ok(Some((numbers.map(i64::from_le_bytes), bytes)))
    }
}
