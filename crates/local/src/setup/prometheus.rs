//! `promtool` for tests. Debian's package is only unpacked, since installing it starts Prometheus.

use std::path::{Path, PathBuf};

use anyhow::Result;

use super::machine;
use crate::cache::fill_once;

/// Returns the path of `promtool`, and downloads it first if it is not in `cache`.
pub fn ensure(cache: &Path, progress: &dyn Fn(&str)) -> Result<PathBuf> {
    let root = cache.join("prometheus-1");
    fill_once(&root, "downloads Prometheus", progress, || {
        progress("downloading Prometheus (once)");
        machine::unpack(&["prometheus"], &root, progress)
    })?;
    Ok(root.join("usr/bin/promtool"))
}
