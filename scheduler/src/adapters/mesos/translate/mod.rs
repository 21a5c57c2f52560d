//! Protobuf to the planner's types and back. The only place that knows both.

pub mod agents;
pub mod agents_page;
mod bases;
mod disks;
pub mod found;
pub mod hidden;
mod network;
pub mod offers;
pub mod operations;
pub mod reservations;
pub mod statuses;
pub mod tasks;
pub mod unused;

#[cfg(test)]
mod goldens;
#[cfg(test)]
#[path = "../../../../tests/fixtures/resources.rs"]
pub(crate) mod resources;
