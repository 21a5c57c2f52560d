//! Installs etcd 3.3.12, the version in the original DC/OS etcd package. Tests use it as the source
//! of a migration.

use std::path::{Path, PathBuf};

use anyhow::Result;

/// Returns the directory with `etcd` and `etcdctl`, and installs them from conda-forge first if
/// they are not in `cache`.
pub fn ensure(cache: &Path, progress: &dyn Fn(&str)) -> Result<PathBuf> {
    Ok(super::conda::ensure(cache, "etcd", "3.3.12", progress)?.join("bin"))
}
