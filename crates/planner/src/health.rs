//! What was observed of the cluster: quorum, members, alarms.

pub mod alarms;
pub(crate) mod answers;
mod assessment;
pub(crate) mod certificates;
pub(crate) mod clocks;
pub(crate) mod defragmenting;
pub mod expiry;
mod finding;
pub(crate) mod history;
pub(crate) mod links;
pub(crate) mod member_list;
pub mod member_status;
pub(crate) mod newer_members;
pub(crate) mod other_clusters;
pub mod planned;
pub mod quorum;
pub(crate) mod quorum_loss;
pub(crate) mod readings;
pub(crate) mod risks;
pub mod serving;
pub mod tolerance;
mod witness_table;

pub(crate) use assessment::KILL_RETRY_INTERVAL;
pub use assessment::assess;
