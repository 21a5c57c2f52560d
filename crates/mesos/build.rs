//! Compiles the protocol files under `proto/`. The client for etcd needs `protoc`, too.

use std::error::Error;

/// The files that import all others.
const ROOTS: [&str; 3] = [
    "proto/mesos/v1/scheduler/scheduler.proto",
    "proto/mesos/v1/executor/executor.proto",
    "proto/mesos/v1/master/master.proto",
];

fn main() -> Result<(), Box<dyn Error>> {
    println!("cargo::rerun-if-changed=proto");
    prost_build::Config::new()
        // Payloads are shared, not copied, between the stream and the reader.
        .bytes(["."])
        // Equal messages shall be equal bytes.
        .btree_map(["."])
        .include_file("mesos.rs")
        .compile_protos(&ROOTS, &["proto"])?;
    Ok(())
}
