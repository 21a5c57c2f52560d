//! Which options apply, what they name, and what they mean for the planner.

pub mod brought;
pub mod etcd_choice;
pub mod marathon;
pub mod options_in_use;
pub mod target;

pub use crate::adapters::secrets;
