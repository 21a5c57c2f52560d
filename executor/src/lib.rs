//! The executor: runs and watches one etcd process on an agent.
//!
//! | question | file |
//! |---|---|
//! | may etcd start on this data directory? | `data_gate.rs` |
//! | what is on the volume, and how is it changed? | `volume.rs` |
//! | when is data deleted that was set aside? | `aside_removal.rs` |
//! | are programs and ports as they should be? | `program_check.rs` |
//! | does etcd compare its data with its peers' first? | `peer_comparison.rs` |
//! | how is etcd called? | `etcd_arguments.rs` |
//! | how does etcd end with the executor? | `run_etcd.rs` |
//! | how much memory and time may the container use? | `container_limits.rs` |
//! | one run of the etcd process | `etcd_process.rs` |
//! | how much of its log does etcd keep in memory? | `log_in_memory.rs` |
//! | which log lines are in a crash report? | `log_tail.rs` |
//! | why does etcd fail, by its log and by the kernel? | `log_findings.rs`, `process_state.rs` |
//! | which lines of etcd's log are left out? | `refused_connections.rs` |
//! | how far has the member's log come? | `progress.rs` |
//! | what does the end of etcd's log say about its data? | `data_signs.rs` |
//! | would etcd accept other options? | `trial.rs` |
//! | all runs of the member in one container | `member.rs` |
//! | what happens on the volume before each of them? | `member/volume_check.rs` |
//! | can a backup be restored? | `verification.rs` |
//! | how is a restore staged, and replaced data exported? | `volume_jobs.rs`, `headroom.rs` |
//! | which data that was set aside must stay? | `kept_data.rs` |
//! | how does the executor get and send files itself? | `download.rs`, `upload.rs` |
//! | how much free disk space is there? | `volume_room.rs` |
//! | what does the scheduler want? | `spec_reading.rs` |
//! | where do reports go? | `reporter.rs` |
//! | how does the executor talk to the Mesos agent? | `mesos_task.rs` |

mod agent_session;
pub mod aside_removal;
pub mod backoff;
mod certificate_check;
pub mod certificates;
pub mod container_limits;
pub mod data_gate;
pub mod data_signs;
mod download;
pub mod etcd_arguments;
pub mod etcd_process;
mod headroom;
mod health_report;
mod kept_data;
mod log_findings;
pub mod log_in_memory;
mod log_level;
mod log_redaction;
mod log_rotation;
pub mod log_tail;
mod lone_etcd;
pub mod member;
pub mod mesos_task;
pub mod peer_comparison;
mod peer_links;
mod process_state;
pub mod program_check;
pub mod progress;
pub mod refused_connections;
pub mod reporter;
pub mod restoring;
pub mod run_etcd;
pub mod spec_reading;
pub mod task_health;
pub mod trial;
mod upload;
pub mod verification;
pub mod volume;
mod volume_jobs;
pub mod volume_room;
mod wal_reserve;
