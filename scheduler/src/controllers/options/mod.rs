//! Handles changes of a service's options, from a scheduler start or from an API request. Each
//! change becomes a proposal. `inspection` tests the files and stores that the proposal names, and
//! the [options gate](crate::options_gate) decides whether it may be stored.
//!
//! | Question | Module |
//! |---|---|
//! | What does a scheduler start propose, and what does it store? | `startup` |
//! | What do a merge, a replacement, a cancel and a restored state propose? | `proposals`, `etcd_source` |
//! | Which of the available etcd releases does the service get? | `etcd_releases` |
//! | Do the binaries, files and store of a proposal work? | `inspection`, `binaries` |
//! | To which options does `update cancel` return? | `rollback` |
//! | What applies if the stored options cannot be read? | `unreadable` |
//! | What will clients notice? | `client_impact` |

pub(crate) mod binaries;
pub(crate) mod client_impact;
pub(crate) mod etcd_releases;
mod etcd_source;
pub(crate) mod inspection;
pub(crate) mod proposals;
pub(crate) mod rollback;
pub(crate) mod start_options;
pub(crate) mod startup;
pub(crate) mod stored;
pub(crate) mod unreadable;
pub(crate) mod zookeeper_location;

#[cfg(test)]
mod tests;
