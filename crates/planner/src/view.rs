//! What operators see: plans, and why pods wait.

pub(crate) mod explain;
pub(crate) mod kept_volumes;
pub mod notes;
pub(crate) mod other_clusters;
pub mod plans;
pub(crate) mod risks;
pub mod volumes;
