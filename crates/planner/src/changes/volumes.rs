//! Handles data on volumes that no member uses: [`readers`] list it, [`export`] saves it as
//! backups, and operators [`save`] or [`release`] the volumes that pods have left. The results are
//! recorded in the table of volumes.

pub(crate) mod export;
pub(crate) mod readers;
pub(crate) mod release;
pub(crate) mod retained;
pub mod save;

pub use release::ReleaseError;
