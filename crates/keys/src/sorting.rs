//! An external merge sort that orders revisions by key, whereas etcd stores them by revision
//! number. Runs that fit into memory are sorted, and are merged while they are read.

use std::cmp::Reverse;
use std::collections::BinaryHeap;
use std::io;
use std::ops::Range;

use crate::scratch::{Records, Scratch, SpillBuffer};

const RUN_BYTES: usize = if cfg!(test) { 2000 } else { 2 << 20 };

/// A key, and the numeric fields of one of its revisions.
pub(crate) type Row = (Vec<u8>, [i64; 10]);

pub(crate) struct Sorter {
    spilled_rows: SpillBuffer,
    runs: Vec<Range<u64>>,
    rows: Vec<Row>,
    buffered_bytes: usize,
}

impl Sorter {
    pub(crate) fn new(scratch: &Scratch) -> Self {
        Sorter {
            spilled_rows: SpillBuffer::new(scratch),
            runs: Vec::new(),
            rows: Vec::new(),
            buffered_bytes: 0,
        }
    }

    pub(crate) fn add(&mut self, row: Row) -> io::Result<()> {
        if self.rows.is_empty() {
            // Allocate the whole run at once, because growing the vector would fragment the heap.
            self.rows.reserve_exact(RUN_BYTES / size_of::<Row>() + 1);
        }
        self.buffered_bytes += size_of::<Row>() + row.0.len();
        self.rows.push(row);
        match self.buffered_bytes < RUN_BYTES {
            true => Ok(()),
            false => self.end_run(),
        }
    }

    /// Sorts the buffered rows and writes them out as one run. The caller must call this after
    /// adding the last row.
    pub(crate) fn end_run(&mut self) -> io::Result<()> {
        let start = self.spilled_rows.length();
        self.rows.sort_unstable();
        for (key, numbers) in std::mem::take(&mut self.rows) {
            self.spilled_rows.append_record(&numbers, &key)?;
        }
        self.runs.push(start..self.spilled_rows.length());
        self.buffered_bytes = 0;
        Ok(())
    }

    pub(crate) fn sorted(&self) -> io::Result<SortedRows<'_>> {
        let runs = self
            .runs
            .iter()
            .map(|run| self.spilled_rows.records(run.clone()));
        let mut sorted = SortedRows {
            runs: runs.collect(),
            heads: BinaryHeap::new(),
        };
        (0..self.runs.len()).try_for_each(|run| sorted.refill(run))?;
        Ok(sorted)
    }
}

pub(crate) struct SortedRows<'a> {
    runs: Vec<Records<'a>>,
    heads: BinaryHeap<Reverse<(Row, usize)>>,
}

impl SortedRows<'_> {
    fn refill(&mut self, run: usize) -> io::Result<()> {
        if let Some((numbers, key)) = self.runs[run].next()? {
            self.heads.push(Reverse(((key, numbers), run)));
        }
        Ok(())
    }

    /// The key of the next row.
    pub(crate) fn peek_key(&self) -> Option<&[u8]> {
        self.heads.peek().map(|Reverse(((key, _), _))| &key[..])
    }

    /// Takes the next row if it has this key, and otherwise returns `None`.
    pub(crate) fn next_with_key(&mut self, key: &[u8]) -> io::Result<Option<Row>> {
        if self.peek_key() == Some(key)
            && let Some(Reverse((row, run))) = self.heads.pop()
        {
            self.refill(run)?;
            return Ok(Some(row));
        }
        Ok(None)
    }
}
