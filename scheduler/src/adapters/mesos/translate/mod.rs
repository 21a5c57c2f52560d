//! Protobuf to the planner's types and back. The only place that knows both.

pub(crate) mod agents;
pub(crate) mod agents_page;
mod bases;
mod disks;
pub(crate) mod found;
pub(crate) mod hidden;
mod network;
pub(crate) mod offers;
pub(crate) mod operations;
pub(crate) mod reservations;
pub(crate) mod statuses;
pub(crate) mod tasks;
pub(crate) mod unused;

#[cfg(test)]
mod goldens;
#[cfg(test)]
#[path = "../../../../tests/fixtures/resources.rs"]
pub(crate) mod resources;
