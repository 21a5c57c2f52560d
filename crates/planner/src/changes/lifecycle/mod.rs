//! The life of the cluster: its bootstrap, its adoption, and the switch to other data.

pub(crate) mod adoption;
pub(crate) mod bootstrap;
pub(crate) mod fencing;
pub(crate) mod newest_data;
pub(crate) mod rollback;
mod third_volumes;
