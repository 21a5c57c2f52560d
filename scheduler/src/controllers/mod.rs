//! The controllers: components that run alongside the event loop and make their decisions outside
//! the planner.

pub(crate) mod backups;
pub(crate) mod certificates;
pub(crate) mod findings;
pub(crate) mod options;
pub(crate) mod secrets;
pub(crate) mod state_copies;
pub(crate) mod state_file;
