//! Predicts how much the database grows with new revisions, by splitting leaf pages as bbolt does.
//!
//! etcd appends revisions in order. A leaf is closed before it exceeds 90 % of a page, but only
//! once it has two entries, and it always takes whole pages. So two values of 2 KiB take 8 KiB.

const PAGE_BYTES: u64 = 4096;
const FILL_LIMIT_BYTES: u64 = PAGE_BYTES * 9 / 10;
const LEAF_HEADER_BYTES: u64 = 16;
const MIN_ENTRIES: u64 = 2;
/// The bytes that each leaf takes in a branch page: an entry of 33 bytes, in a page that is filled
/// to only 90 %.
const BRANCH_ENTRY_BYTES: u64 = 37;

#[derive(Default)]
pub(crate) struct Growth {
    closed_leaves_bytes: u64,
    open_leaf_bytes: u64,
    open_leaf_entries: u64,
}

impl Growth {
    pub(crate) fn append(&mut self, entry_bytes: u64) {
        if self.open_leaf_entries >= MIN_ENTRIES
            && LEAF_HEADER_BYTES + self.open_leaf_bytes + entry_bytes > FILL_LIMIT_BYTES
        {
            *self = Growth {
                closed_leaves_bytes: self.bytes(),
                ..Growth::default()
            };
        }
        self.open_leaf_bytes += entry_bytes;
        self.open_leaf_entries += 1;
    }

    pub(crate) fn bytes(&self) -> u64 {
        match self.open_leaf_entries {
            0 => self.closed_leaves_bytes,
            _ => {
                self.closed_leaves_bytes
                    + (LEAF_HEADER_BYTES + self.open_leaf_bytes)
                        .next_multiple_of(PAGE_BYTES)
                    + BRANCH_ENTRY_BYTES
            }
        }
    }
}
