//! The ways in which options reach a service. Each combines them into a proposal, has `inspection` try what that
//! names, and asks the [options gate](crate::options_gate) for the permit to store it.
//!
//! | Question | Module |
//! |---|---|
//! | What does a start propose, and what does it store? | `startup` |
//! | What do a merge, a replacement, a cancel and a restored state propose? | `proposals`, `etcd_source` |
//! | Which of the releases that are carried does the service get? | `etcd_releases` |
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
pub(crate) mod zookeeper_place;

#[cfg(test)]
mod tests;
