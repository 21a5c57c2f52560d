//! Reads the samples of releases 1.7.0 and 2.0.0. Those of a module's private types are read in that module's `sample_tests.rs`.

mod backup_store;
mod coverage;
mod release_2_0_0;
mod state_store;
