//! The scheduler: everything around the planner that touches clocks, files, networks and
//! processes. `start/mod.rs` puts the parts together, and ARCHITECTURE.md lists the layers.

#![cfg_attr(
    test,
    expect(
        clippy::disallowed_methods,
        reason = "tests spawn servers and call stores directly"
    )
)]

mod adapters;
mod api;
mod controllers;
mod cycle;
mod http;
mod options_gate;
mod start;
mod state;
mod telemetry;
mod web_ui;

#[cfg(test)]
use simulation::{chance, digest, etcd};
pub use start::process::main;

#[cfg(test)]
#[path = "../../crates/backup-service/tests/fixtures/etcd_process.rs"]
#[expect(
    dead_code,
    reason = "only the backup service's tests restore a cluster"
)]
mod etcd_process;
#[cfg(test)]
#[path = "../tests/fixtures/release_1_7_0.rs"]
mod release_1_7_0;
#[cfg(test)]
#[path = "../tests/fixtures/release_2_0_0.rs"]
mod release_2_0_0;
#[cfg(test)]
mod sample_tests;
#[cfg(test)]
#[path = "../tests/fixtures/samples.rs"]
mod samples;
#[cfg(test)]
#[path = "../tests/fixtures/sentences.rs"]
mod sentences;
/// The planner's stand-ins for Mesos and etcd.
#[cfg(test)]
#[path = "../../crates/planner/tests/simulation"]
#[expect(
    dead_code,
    unused_imports,
    reason = "only the planner's tests inject faults"
)]
mod simulation {
    pub(crate) mod chance;
    pub(crate) mod digest;
    pub(crate) mod etcd;
    pub(crate) mod world;
}
