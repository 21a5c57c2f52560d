//! Warns about binaries that are linked with glibc.
//!
//! DC/OS 2 enables a seccomp profile by default that answers `clone3` with `EPERM`. From 2.34 on, glibc creates threads
//! with that call, and falls back only on `ENOSYS`. musl does not use it.

use std::fs;
use std::path::Path;

use anyhow::{Context, Result};

/// The binaries that run inside Mesos containers, where the seccomp profile applies.
const BINARIES: [&str; 2] = ["etcd-scheduler", "etcd-executor"];

/// The header of the ELF note that glibc's startup code adds to each executable, static or not: the lengths of its name
/// and content, the type `NT_GNU_ABI_TAG`, and the name. Stripping keeps it.
const ABI_TAG: &[u8] = b"\x04\0\0\0\x10\0\0\0\x01\0\0\0GNU\0";

/// How many bytes at the start of a binary are searched for `ABI_TAG`. Linkers put notes right
/// after the program headers, and a later match could be arbitrary data.
const SEARCHED_BYTES: usize = 4096;

/// Returns a warning for each of `BINARIES` in `directory` that is linked with glibc.
pub(crate) fn warnings(directory: &Path) -> Result<Vec<String>> {
    let mut warnings = Vec::new();
    for name in BINARIES {
        let path = directory.join(name);
        let binary =
            fs::read(&path).with_context(|| format!("cannot read {}", path.display()))?;
        if is_linked_with_glibc(&binary) {
            warnings.push(format!(
                "{} is linked with glibc. With glibc 2.34 or later, it cannot start threads under the default seccomp \
                 profile of DC/OS 2. Use the binaries of `make release`, which are linked with musl",
                path.display()
            ));
        }
    }
    Ok(warnings)
}

fn is_linked_with_glibc(binary: &[u8]) -> bool {
    let head = &binary[..binary.len().min(SEARCHED_BYTES)];
    head.starts_with(b"\x7fELF")
        && head.windows(ABI_TAG.len()).any(|bytes| bytes == ABI_TAG)
}

#[cfg(all(test, target_os = "linux"))]
mod tests {
    use super::*;

    #[test]
    fn only_a_binary_with_glibc_is_named() {
        let directory = tempfile::tempdir().unwrap();
        let [scheduler, executor] = BINARIES.map(|name| directory.path().join(name));
        fs::copy(std::env::current_exe().unwrap(), &executor).unwrap();
        let tag_as_data = [b"\x7fELF", &[0; SEARCHED_BYTES][..], ABI_TAG].concat();
        for other in [&b""[..], b"#!/bin/sh", &tag_as_data] {
            fs::write(&scheduler, other).unwrap();
            let warnings = warnings(directory.path()).unwrap();
            assert_eq!(
                warnings.len(),
                usize::from(cfg!(target_env = "gnu")),
                "{warnings:?}"
            );
            assert!(
                warnings
                    .iter()
                    .all(|warning| warning.contains("etcd-executor"))
            );
        }
    }
}
