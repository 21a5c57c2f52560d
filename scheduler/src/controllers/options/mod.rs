//! Which options apply, what they name, and what they mean for the planner.

pub(crate) mod binaries;
pub mod brought;
pub(crate) mod client_impact;
pub mod etcd_choice;
mod hazards;
pub mod marathon;
pub mod options_in_use;
pub mod target;

pub use crate::adapters::secrets;
pub(crate) mod zookeeper_place;
