//! Released items that others have superseded. They keep their paths and their behaviour, and are deprecated so that
//! the compiler stops our own code from using them.

mod compaction;
pub(crate) mod holding;
