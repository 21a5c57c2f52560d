//! Tests that take minutes. Tests start in alphabetical order, so this module's name makes them
//! start first, and the shorter tests run alongside them.

mod dcos;
pub(super) mod etcd_versions;
mod journeys;
mod newcomer;
mod packages;
mod slow_copy;
mod update_faults;
