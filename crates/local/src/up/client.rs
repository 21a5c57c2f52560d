//! What clients on this machine need, if the members have TLS.

use std::fs;
use std::path::Path;
use std::process::{Command, Output};
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use etcd_api::requests::ApiRequest;
use etcd_api::requests::tls::GetCaCertificates;

use super::env::OTHER_CLUSTER_VARIABLES;
use super::install;
use crate::layout::Layout;

/// Well within the year for which a client certificate is valid.
const RENEW_AFTER: Duration = Duration::from_hours(30 * 24);

/// Provides the certificates that these endpoints need, unless they exist for the current CA.
pub(super) async fn ensure_certificates(
    layout: &Layout,
    programs: &Path,
    service: &str,
    endpoints: &str,
) -> Result<()> {
    if !endpoints.starts_with("https:") {
        return Ok(());
    }
    let request = install::get(
        layout,
        &format!("/service/{service}{}", GetCaCertificates::ROUTE.path),
    )?;
    let authority = request.send().await?.error_for_status()?.bytes().await?;
    // Several shells may read the file `env` at once.
    let lock = fs::File::create(layout.client_directory().with_extension("lock"))?;
    lock.lock()?;
    let marker = layout.client_directory().join("issued-by");
    let issued = fs::metadata(&marker).and_then(|metadata| metadata.modified());
    let is_recent =
        issued.is_ok_and(|time| time.elapsed().is_ok_and(|age| age < RENEW_AFTER));
    if !is_recent || fs::read(&marker)? != authority {
        issue(layout, programs, service)?;
        fs::write(marker, authority)?;
    }
    Ok(())
}

/// Has `dcos-etcd` make a new key and certificate. An older one may be of an earlier cluster.
/// Members that sign for themselves let in everyone, and there is only their own certificate.
fn issue(layout: &Layout, programs: &Path, service: &str) -> Result<()> {
    let directory = layout.client_directory();
    // There may be none.
    let _ = fs::remove_dir_all(&directory);
    let run = |words: &[&str]| -> Result<Output> {
        let token = layout.token()?;
        let mut command = Command::new(programs.join("dcos-etcd"));
        for variable in OTHER_CLUSTER_VARIABLES {
            command.env_remove(variable);
        }
        command
            .env("NO_PROXY", "*")
            .env("DCOS_URL", format!("http://{}", layout.gateway_address()))
            .env("DCOS_ACS_TOKEN", token)
            .env("DCOS_ETCD_SERVICE_NAME", service)
            .args(words)
            .output()
            .context("cannot run dcos-etcd")
    };
    let out = directory.display().to_string();
    let issued = run(&["tls", "issue", "--cn", "root", "--out", &out])?;
    if issued.status.success() {
        return Ok(());
    }
    let authority = run(&["tls", "authority"])?;
    let error = String::from_utf8_lossy(&issued.stderr);
    ensure!(
        authority.status.success(),
        "no certificate for clients: {error}"
    );
    fs::create_dir_all(&directory)?;
    fs::write(directory.join(AUTHORITY), authority.stdout)?;
    Ok(())
}

/// The file with which clients check members.
pub(super) const AUTHORITY: &str = "ca.crt";
