//! Reads etcd's database file without etcd. It makes a single sequential pass, so the file can also
//! be streamed from an archive or from a member.
//!
//! | question | file |
//! |---|---|
//! | which pages are in use, and by which bucket? | `pages.rs` |
//! | what has etcd written into them? | `reading.rs` |
//! | which keys are there, in one database or in two? | `database.rs` |
//! | how does memory stay small? | `sorting.rs`, `scratch.rs` |
//! | what do `backup keys`, `get` and `diff` answer? | `key_listing.rs`, in the forms of `report.rs` |
//! | which prefix fills the database? | `usage.rs` |
//! | what does the restore of a prefix do with each key? | `restoring.rs` |
//! | which access do its users and roles give? | `auth.rs` |
//! | how is a changed copy of a database written? | `rewriting.rs`, `pages/bulk.rs` |
//! | what does a continuous backup record? | `changes.rs`, and from a snapshot `history.rs` |
//! | at which revision does a compaction lose no key? | `compaction.rs` |
//! | how are keys and values written as text? | `text.rs` |
//!
//! This crate has no network code. It is kept small, so that it can be compiled with optimizations
//! in every Cargo profile.

pub mod auth;
pub mod changes;
pub mod compaction;
mod database;
mod growth;
pub mod history;
pub mod key_listing;
pub mod migration;
pub mod pages;
pub mod positioned;
mod reading;
pub mod report;
pub mod restoring;
pub mod rewriting;
mod scratch;
mod sorting;
pub mod text;
pub mod usage;

pub use database::{Database, Key, Version};
pub use reading::ReadFilter;
pub use scratch::Scratch;

/// Why a database cannot be read.
#[derive(Debug, thiserror::Error)]
pub enum KeysError {
    /// The first page is not that of an etcd database.
    #[error("it is not an etcd database")]
    NoDatabase,
    /// A page that is in use does not have the format that etcd writes.
    #[error("page {page} of its database, at byte {byte}, {what}")]
    Damaged {
        page: u64,
        /// The offset of the page in the uncompressed file.
        byte: u64,
        /// What is wrong with the page, as the end of the error message.
        what: &'static str,
    },
    /// The snapshot's checksum does not match. bbolt pages have no checksums of their own, so the
    /// location of the damage is unknown.
    #[error("its first {0} bytes do not match the checksum that follows them")]
    Checksum(u64),
    /// Reading the input failed after this number of bytes.
    #[error("after {0} bytes: {1}")]
    ReadFailed(u64, std::io::Error),
    /// An I/O error in a temporary file, or in the callback that receives the results.
    #[error(transparent)]
    Io(#[from] std::io::Error),
}

#[cfg(test)]
mod tests;
