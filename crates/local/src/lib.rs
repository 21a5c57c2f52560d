//! The one-machine mode: real Apache Mesos on loopback.
//!
//! It has three rooms. Each uses only those before it:
//!
//! * The Mesos that tests start: [`cluster`] puts it together. [`programs`] fetches and
//!   builds master, agent and their helpers. [`mesos`] starts and stops them, [`daemon`] is
//!   one such process, [`guard`] what each of them is before it becomes itself. [`fetcher`]
//!   stands in for `mesos-fetcher`, [`mounts`] makes disks, [`addresses`] leases loopback
//!   ranges, and [`reaper`] ends what agents leave behind. [`network`] gives hosts networks of their
//!   own, and [`names`] stands in for the DNS of DC/OS there. [`vip`] stands in for its load balancer.
//! * [`gateway`] plays the parts of DC/OS that install and run the service.
//! * [`up`] is `make up`: Mesos, the gateway and the service in one directory.
//!
//! [`setup`] finds or builds etcd, and installs what the machine lacks.
//!
//! No emulated Mesos anywhere: what runs is Apache Mesos 1.11.0's own code, started
//! by a `main()` of ours. Where this machine can, limits of CPU, memory and disk are enforced
//! ([`mesos::Isolation`]).

pub mod addresses;
mod cache;
pub mod cluster;
mod commands;
pub mod daemon;
mod discovery;
mod error;
pub mod fetcher;
pub mod gateway;
pub mod guard;
mod layout;
pub mod mesos;
pub mod mounts;
pub mod names;
pub mod network;
pub mod processes;
pub mod programs;
pub mod reaper;
pub mod setup;
pub mod up;
pub mod vip;
pub mod waiting;

pub use cache::cache_directory;
pub use etcd_launch::write_executable;
pub use rustix::process::Signal;

/// A process that another test starts holds the files of this one until its program begins.
#[cfg(test)]
fn until(what: &str, is_so: impl Fn() -> bool) {
    for _ in 0..1000 {
        if is_so() {
            return;
        }
        std::thread::sleep(std::time::Duration::from_millis(10));
    }
    panic!("not within 10 s: {what}");
}
