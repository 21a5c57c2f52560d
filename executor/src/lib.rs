//! The executor: runs and watches one etcd process on an agent. `ARCHITECTURE.md` has its layers.

mod command_line;
mod jobs;
mod log;
mod process;
#[cfg(test)]
mod sample_tests;
mod supervisor;
mod task;
mod volume;

pub use command_line::run;
