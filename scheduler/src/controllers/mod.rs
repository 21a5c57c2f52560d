//! Work that runs beside the event loop and is decided outside the planner.

pub(crate) mod backups;
pub(crate) mod certificates;
pub(crate) mod findings;
pub(crate) mod options;
pub(crate) mod secrets;
pub(crate) mod state_copies;
pub(crate) mod state_file;
