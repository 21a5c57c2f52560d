//! Prepares the machine: [`machine`] installs missing Debian packages, [`etcd`] builds etcd,
//! [`own_programs`] the scheduler if `etcd-local` was installed alone, [`browser`], [`python`] and
//! [`zookeeper`] bring other programs for tests, and [`debian`] makes a Debian to test packages in.

pub mod applications;
pub mod azurite;
pub mod browser;
pub mod conda;
pub mod debian;
pub mod etcd;
pub mod machine;
pub mod original_etcd;
pub(crate) mod own_binaries;
pub mod prometheus;
pub mod python;
pub mod zookeeper;
