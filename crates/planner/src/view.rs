//! What operators see: plans, and why pods wait.

pub(crate) mod explain;
pub(crate) mod kept_volumes;
pub(crate) mod other_clusters;
pub(crate) mod risks;
