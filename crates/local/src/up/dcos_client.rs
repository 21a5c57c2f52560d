//! Installs the real `dcos` client and its `dcos etcd` subcommand for the local cluster.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use anyhow::Result;
use etcd_launch::write_executable;

use super::env::quoted;
use crate::commands::run;
use crate::error::OrCannot;
use crate::layout::Layout;
use crate::setup::python;

const INSTALL_TIMEOUT: Duration = Duration::from_secs(300);

/// The directory with the `dcos` command, for `PATH`.
pub(super) fn directory(layout: &Layout) -> PathBuf {
    layout.root().join("bin")
}

/// Installs the `dcos` client and its `etcd` subcommand, which needs a running gateway. The client
/// keeps its configuration in the cluster's directory, so the user's `~/.dcos` and the clusters in
/// it are not touched.
pub(super) fn install(
    layout: &Layout,
    cache: &Path,
    progress: &dyn Fn(&str),
) -> Result<()> {
    let client = python::dcos_client(cache, progress)?;
    let (directory, home) = (directory(layout), layout.root().join("dcos"));
    for path in [&directory, &home] {
        fs::create_dir_all(path).or_cannot("create", path)?;
    }
    let script = format!(
        "#!/bin/sh\nunset DCOS_CONFIG DCOS_CLUSTER\n\
         DCOS_DIR={} PYTHONWARNINGS=ignore PATH={}:\"$PATH\" exec {} \"$@\"\n",
        quoted(home.as_os_str()),
        quoted(client.parent().unwrap_or(cache).as_os_str()),
        quoted(client.as_os_str()),
    );
    let wrapper = directory.join("dcos");
    write_executable(&wrapper, script).or_cannot("write", &wrapper)?;
    let mut command = Command::new(wrapper);
    command
        .args(["package", "install", "etcd", "--cli", "--yes"])
        .env("NO_PROXY", "*")
        .env("DCOS_URL", format!("http://{}", layout.gateway_address()))
        .env("DCOS_ACS_TOKEN", layout.token()?);
    run(
        command,
        "install `dcos etcd`",
        INSTALL_TIMEOUT,
        &home.join("install.log"),
    )
    .map(drop)
}
