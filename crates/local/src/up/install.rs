//! Builds a release from the programs of this build, and installs it through the gateway: the same
//! way as `dcos package install`.

use std::fs;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail};
use etcd_config::load::{Origin, options_file_warnings, read_document};
use etcd_universe::release::{self, Parts, VERSION};
use etcd_universe::{Package, render, schema};
use serde_json::{Value, json};

use crate::daemon::Daemon;
use crate::error::OrCannot;
use crate::gateway::services::Kept;
use crate::layout::Layout;
use crate::setup::etcd::{self, EtcdBinaries};

const GATEWAY_WITHIN: Duration = Duration::from_secs(20);
const LOOK_AGAIN: Duration = Duration::from_millis(50);

/// Programs of about five builds.
const PROGRAMS_KEPT: usize = 16;

/// The ports of a member, as the scheduler is told.
const PORTS: [&str; 2] = ["ETCDFW_ETCD__CLIENT_PORT", "ETCDFW_ETCD__PEER_PORT"];

/// Builds the release that the gateway offers.
pub(super) fn build(
    layout: &Layout,
    programs: &Path,
    releases: &[EtcdBinaries],
    cache: &Path,
) -> Result<Package> {
    let parts = Parts {
        programs: programs.to_owned(),
        etcd: releases
            .iter()
            .map(|release| etcd::archive(release, cache))
            .collect::<Result<_>>()?,
        etcd_version: releases
            .iter()
            .map(|release| release.version.clone())
            .collect(),
        url: layout.files_url(),
    };
    forget_old_programs(&layout.release());
    Ok(release::build(&parts, &layout.release())?)
}

/// Each build leaves programs behind, which members may still need for a while.
fn forget_old_programs(release: &Path) {
    let entries = fs::read_dir(release).into_iter().flatten();
    let age = |path: &PathBuf| {
        let modified = fs::metadata(path).and_then(|it| it.modified()).ok();
        modified
            .and_then(|time| time.elapsed().ok())
            .unwrap_or_default()
    };
    let entries = entries.filter_map(|entry| Some(entry.ok()?.path()));
    let mut programs: Vec<PathBuf> = entries
        .filter(|path| path.is_dir() && !path.ends_with("packages"))
        .collect();
    programs.sort_by_key(age);
    for old in programs.iter().skip(PROGRAMS_KEPT) {
        // What cannot be deleted is tried again by the next `make up`.
        let _ = fs::remove_dir_all(old);
    }
}

/// Reads an options file as DC/OS takes it.
pub(super) fn read_options(path: &Path) -> Result<Value> {
    let text = fs::read(path).or_cannot("read", path)?;
    let (_, options) = read_document(&text, &Origin::File(path.to_owned()))?;
    for line in options_file_warnings(&text) {
        eprintln!("{line}");
    }
    // Files for the scheduler may have lists where DC/OS wants text.
    Ok(schema::for_dcos(&options))
}

/// What is to run.
pub(super) struct Wanted {
    /// `None` to keep the options that the service has.
    options: Option<Value>,
    /// The service's app, if it is installed.
    installed: Option<String>,
    /// The ports of a member.
    pub(super) ports: [u16; 2],
}

impl Wanted {
    /// Checks what can be checked before anything is started.
    pub(super) fn new(
        layout: &Layout,
        package: Package,
        options: Option<Value>,
    ) -> Result<Self> {
        let installed = Kept::read(layout)?.services.into_iter().next();
        let present = installed
            .as_ref()
            .map(|(_, service)| service.options.clone());
        let options_in_force = options.clone().or(present).unwrap_or_else(|| json!({}));
        let app = render::app(&package, &options_in_force, None, "")?;
        let port = |variable: &str| app["env"][variable].as_str()?.parse().ok();
        Ok(Wanted {
            options,
            installed: installed.map(|(id, _)| id),
            ports: PORTS.map(|variable| port(variable).unwrap_or_default()),
        })
    }

    /// Installs the package, or updates what is installed. Returns the service's name.
    pub(super) async fn install(&self, layout: &Layout) -> Result<String> {
        match &self.installed {
            None => {
                let options = self.options.clone().unwrap_or_else(|| json!({}));
                let body = json!({"packageName": "etcd", "options": options});
                eprintln!("installing the package etcd {VERSION}");
                post(layout, "/package/install", "package.install", &body).await?;
            }
            Some(id) => {
                let options = self.options.clone();
                let body = json!({
                    "appId": id, "packageVersion": VERSION,
                    "replace": options.is_some(), "options": options,
                });
                eprintln!(
                    "the package etcd is installed; applying any changed binaries and options"
                );
                post(layout, "/cosmos/service/update", "service.update", &body).await?;
            }
        }
        let services = Kept::read(layout)?.services.into_values();
        let first = services.map(|service| service.name().to_owned()).next();
        first.context("the gateway has no service")
    }
}

fn client() -> Result<reqwest::Client> {
    let client = reqwest::Client::builder()
        .no_proxy()
        .tls_certs_only([])
        .timeout(GATEWAY_WITHIN);
    Ok(client.build()?)
}

/// A question to the gateway.
pub(super) fn get(layout: &Layout, path: &str) -> Result<reqwest::RequestBuilder> {
    let url = format!("http://{}{path}", layout.gateway_address());
    Ok(client()?.get(url).bearer_auth(layout.token()?))
}

/// Sends what the `dcos` client would send.
async fn post(layout: &Layout, path: &str, name: &str, body: &Value) -> Result<()> {
    let media_type = |kind: &str| {
        format!("application/vnd.dcos.{name}-{kind}+json;charset=utf-8;version=v1")
    };
    let answer = client()?
        .post(format!("http://{}{path}", layout.gateway_address()))
        .header("Content-Type", media_type("request"))
        .header("Accept", media_type("response"))
        .bearer_auth(layout.token()?)
        .body(body.to_string())
        .send()
        .await?;
    if answer.status().is_success() {
        return Ok(());
    }
    let text = answer.text().await?;
    let problem: Value = serde_json::from_str(&text).unwrap_or_default();
    let details = problem["data"]["errors"].as_array().into_iter().flatten();
    let details: String = details
        .filter_map(|error| error["message"].as_str())
        .map(|message| format!("\n{message}"))
        .collect();
    bail!("{}{details}", problem["message"].as_str().unwrap_or(&text))
}

/// Waits until the gateway answers.
pub(super) async fn wait_for_gateway(
    layout: &Layout,
    gateway: &mut Daemon,
) -> Result<()> {
    let started = Instant::now();
    let (client, url) = (client()?, format!("http://{}/", layout.gateway_address()));
    while client.get(&url).send().await.is_err() {
        if !gateway.is_running() || started.elapsed() > GATEWAY_WITHIN {
            return Err(gateway.ended());
        }
        tokio::time::sleep(LOOK_AGAIN).await;
    }
    Ok(())
}

async fn app(layout: &Layout, service: &str) -> Option<Value> {
    let request = get(layout, &format!("/marathon/v2/apps/{service}")).ok()?;
    let answer = request.send().await.ok()?.text().await.ok()?;
    serde_json::from_str(&answer).ok()
}

/// Whether the scheduler from before an update may still be the one that answers.
pub(super) async fn is_deploying(layout: &Layout, service: &str) -> bool {
    app(layout, service)
        .await
        .is_some_and(|answer| answer.pointer("/app/deployments/0").is_some())
}

/// Why the scheduler of a service exited, unless it has been started again.
pub(super) async fn failure(layout: &Layout, service: &str) -> Option<String> {
    let answer = app(layout, service).await?;
    let (app, failure) = (&answer["app"], &answer["app"]["lastTaskFailure"]);
    let is_launched = app["tasks"]
        .get(0)
        .is_some_and(|task| task["state"] != "TASK_DROPPED");
    if is_launched || failure["version"] != app["version"] {
        return None;
    }
    failure["message"].as_str().map(str::to_owned)
}
