//! Which options apply, what they name, and what they mean for the planner.

pub(crate) mod binaries;
pub(crate) mod brought;
pub(crate) mod client_impact;
pub(crate) mod etcd_choice;
mod hazards;
pub(crate) mod marathon;
pub(crate) mod options_in_use;
pub(crate) mod target;

pub(crate) mod zookeeper_place;
