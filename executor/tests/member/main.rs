//! One member with a real etcd and without Mesos: `etcd-executor run-member`
//! takes a launch spec from a file and reports in lines on standard output.
//!
//! | subject | file |
//! |---|---|
//! | start, stop, crash, death of the executor | `life.rs` |
//! | a learner that waits for etcd's timeout | `late_learner.rs`, `snapshot_proxy.rs` |
//! | whose data may be started | `data.rs` |
//! | when data that was set aside goes | `set_aside.rs` |
//! | paused, and what an operator did meanwhile | `paused.rs` |
//! | older and damaged data | `data_signs.rs` |
//! | a new cluster that begins with a snapshot | `restoring.rs` |
//! | a download that becomes the database | `in_place.rs`, `snapshots.rs` |
//! | a volume with directories that the member may not use | `foreign_files.rs` |
//! | programs, ports and specs that cannot be used | `refusals.rs` |
//! | options that are tried beside the member | `trial.rs` |
//! | an executor in a sandbox of its own | `sandbox.rs`, `executor.rs` |
//! | which etcd | `etcd_program.rs` |

#![expect(
    clippy::unwrap_used,
    reason = "in a test's own machinery a panic is the report"
)]

mod data;
mod data_signs;
mod etcd_program;
mod executor;
mod foreign_files;
mod in_place;
mod late_learner;
mod life;
mod paused;
mod refusals;
mod restoring;
mod sandbox;
mod set_aside;
mod snapshot_proxy;
mod snapshots;
mod trial;
