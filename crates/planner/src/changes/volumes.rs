//! The work on the data that no member uses: [`readers`] list it, [`export`] saves it, and operators [`save`] or
//! [`release`] the volumes that pods have left. What it finds is in the table of volumes.

pub(crate) mod export;
pub(crate) mod readers;
pub(crate) mod release;
pub(crate) mod retained;
pub mod save;

pub use release::ReleaseError;
