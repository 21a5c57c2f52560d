//! Tests that take minutes. Tests start in the order of their names, so that these come first and
//! the others run beside them.

mod dcos;
pub(super) mod etcd_versions;
mod journeys;
mod newcomer;
mod packages;
mod slow_copy;
mod update_faults;
