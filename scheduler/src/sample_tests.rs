//! Tests that the sample data that releases 1.7.0 and 2.0.0 have stored can still be read. Samples
//! of a module's private types are tested in that module's `sample_tests.rs`.

mod backup_store;
mod coverage;
mod release_2_0_0;
mod state_store;
