//! Reads the samples of release 1.7.0. Those of a module's private types are read in that module's `sample_tests.rs`.

mod backup_store;
mod coverage;
mod state_store;
