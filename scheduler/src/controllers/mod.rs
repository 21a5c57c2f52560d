//! Work that runs beside the event loop and is decided outside the planner.

pub mod backups;
pub mod certificates;
pub mod options;
