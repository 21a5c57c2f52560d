//! `etcd-scheduler plan-update`: shows what new options would change.
//!
//! A restart of the scheduler also brings new programs, so without `--url` both options and
//! programs are compared. A running scheduler keeps its programs.

use std::fmt::{Display, Write as _};
use std::path::Path;
use std::time::Duration;

use etcd_api::configurations::{ChangePreview, ChangeRefused};
use etcd_api::token_file::best_token;
use etcd_config::ChangeClass;
use etcd_config::load::Loaded;
use etcd_config::text_file;
use etcd_planner::model::programs::Programs;

use crate::adapters::secrets::SecretReader;
use crate::adapters::store::{STORE_FILE, StoreError};
use crate::controllers::options::binaries;
use crate::controllers::options::etcd_releases::EtcdHistory;
use crate::controllers::options::start_options::StartOptions;
use crate::controllers::options::startup::{self, Preview};
use crate::start;

/// A scheduler answers within milliseconds.
const ANSWER_WITHIN: Duration = Duration::from_secs(30);

/// Without a running scheduler, the health of the members is unknown.
const ORDER_IN_WORDS: &str = "\
Unhealthy members are restarted first, then followers, then the leader. Each restart waits \
until the member before is a healthy voter.";

/// A request can change options, and programs only change when the scheduler restarts.
const KEEPS_PROGRAMS: &str = "\
The running scheduler keeps its etcd and executor binaries. To compare binaries, stop the \
scheduler and run plan-update without --url.";

/// Digits of a checksum that are shown, enough to tell two programs apart.
const CHECKSUM_DIGITS: usize = 12;

/// Compares options and programs with the state store of a stopped scheduler. Fetches
/// nothing.
///
/// # Errors
///
/// Why the comparison failed, or every reason why the change would be refused.
pub(crate) async fn from_store(loaded: &Loaded) -> Result<String, String> {
    let options = &loaded.options;
    let directory = &options.scheduler.state_dir;
    // Opening a store makes one where there is none.
    if options.scheduler.zookeeper.is_none() && !directory.join(STORE_FILE).is_file() {
        return Err(format!(
            "no state store in {}. Set scheduler.state_dir, or name a running scheduler with \
             --url",
            directory.display()
        ));
    }
    let unreadable =
        |why: StoreError| format!("{why}. To ask a running scheduler, use --url");
    let no_start = |why: &dyn Display| {
        format!("the scheduler would not start with these options: {why}")
    };
    let store = start::open_store(options).await.map_err(unreadable)?;
    let started = StartOptions::new(loaded, Default::default());
    let options = &started.effective(&store).map_err(unreadable)?.options;
    let history = EtcdHistory::read(&store).map_err(unreadable)?;
    let served = binaries::preview_binaries(options, &[], &history)
        .await
        .map_err(|why| no_start(&why))?;
    let secrets = SecretReader::without_account();
    let findings = Box::pin(startup::inspect(&store, &started, served, &secrets)).await;
    let preview = startup::preview(&store, &started, &findings.map_err(unreadable)?);
    let preview = preview.map_err(unreadable)?;
    preview.map(|it| told(&it)).map_err(refused)
}

fn refused(why: impl Display) -> String {
    format!("the change would be refused:\n{why}")
}

fn told(preview: &Preview) -> String {
    let mut lines: Vec<String> =
        preview.changes.iter().map(ToString::to_string).collect();
    lines.extend(other_programs(
        &preview.current_binaries,
        &preview.new_binaries,
    ));
    // A single step has its line already.
    if preview.upgrade_path.len() > 2 {
        let path: Vec<String> = preview
            .upgrade_path
            .iter()
            .map(ToString::to_string)
            .collect();
        lines.push(etcd_api::configurations::describe_upgrade_path(&path));
    }
    if lines.is_empty() {
        lines.push("Nothing would change.".to_owned());
    }
    if !preview.members.is_empty() {
        let members = preview.members.iter().map(|(pod, runs)| match runs {
            true => pod.to_string(),
            false => format!("{pod} (not running)"),
        });
        let members: Vec<String> = members.collect();
        lines.push(ORDER_IN_WORDS.to_owned());
        lines.push(format!("Members to restart: {}", members.join(", ")));
    }
    lines.join("\n") + "\n"
}

/// Programs that would change.
pub(super) fn other_programs(present: &Programs, wanted: &Programs) -> Vec<String> {
    let executor = (executor(present), executor(wanted));
    let etcd = (etcd(present), etcd(wanted));
    [("the executor", executor), ("etcd", etcd)]
        .into_iter()
        .filter(|(_, (from, to))| from != to)
        .map(|(what, (from, to))| {
            format!("{what}: {from} => {to} ({})", ChangeClass::RollingRestart)
        })
        .collect()
}

fn executor(programs: &Programs) -> String {
    match &programs.executor {
        Some(executor) => short(executor.sha256.as_str()),
        None => "unknown".to_owned(),
    }
}

fn etcd(programs: &Programs) -> String {
    let sums = programs.checksums.iter();
    let mut parts: Vec<String> = sums
        .map(|(name, sum)| format!("{name} {}", short(sum.as_str())))
        .collect();
    if let Some(archive) = &programs.archive {
        parts.push(format!(
            "{}, {}",
            etcd_config::hide_url_secrets(&archive.uri),
            short(archive.sha256.as_str())
        ));
    }
    let version = match programs.version {
        Some(version) => version.to_string(),
        // Nothing is fetched to find out.
        None => "unknown version".to_owned(),
    };
    format!("{version} ({})", parts.join(", "))
}

fn short(checksum: &str) -> String {
    let digits = checksum.get(..CHECKSUM_DIGITS).unwrap_or(checksum);
    format!("SHA-256 {digits}...")
}

/// Asks a running scheduler what the options of a file would change.
///
/// # Errors
///
/// Why the comparison failed, or every reason why the change would be refused.
pub(crate) async fn from_scheduler(
    url: &str,
    token_file: Option<&Path>,
    options: &Path,
) -> Result<String, String> {
    let read = |path: &Path| {
        let text = text_file::read(path);
        text.map_err(|why| format!("cannot read {}: {why}", path.display()))
    };
    let body = read(options)?;
    let url = format!(
        "{}/v1/configurations/target?dry_run=true",
        url.trim_end_matches('/')
    );
    let no_answer = |why: String| format!("{url} gave no usable answer: {why}");
    let failed = |error: reqwest::Error| no_answer(error.without_url().to_string());
    let client = etcd_resolver::http_client()
        .timeout(ANSWER_WITHIN)
        .build()
        .map_err(failed)?;
    let mut request = client.put(&url).body(body);
    if let Some(file) = token_file {
        let text = read(file)?;
        let no_token = || format!("the file {} contains no token", file.display());
        request = request.bearer_auth(best_token(&text).ok_or_else(no_token)?);
    }
    let response = request.send().await.map_err(failed)?;
    let status = response.status();
    let answer = response.text().await.map_err(failed)?;
    if status.is_success() {
        let change: ChangePreview = serde_json::from_str(&answer)
            .map_err(|error| no_answer(error.to_string()))?;
        return Ok(told_live(&change));
    }
    match serde_json::from_str::<ChangeRefused>(&answer) {
        Ok(answer) => Err(refused(answer.message)),
        Err(_) => Err(no_answer(format!("{status}: {}", answer.trim()))),
    }
}

fn told_live(preview: &ChangePreview) -> String {
    let change = &preview.change;
    let mut text = String::new();
    for change in &change.changes {
        let (option, from, to) = (&change.option, &change.from, &change.to);
        let _ = writeln!(text, "{option}: {from} => {to} ({})", change.meaning);
    }
    if change.changes.is_empty() {
        text.push_str("Nothing would change.\n");
    }
    if preview.restart_rounds > 1
        || !preview.replaced.is_empty()
        || preview.order_rule.is_some()
    {
        let _ = writeln!(text, "{}", preview.member_changes().join("\n"));
    } else if change.restarts_members {
        let order = change.order.join(", ");
        let _ = writeln!(text, "Members to restart, in this order: {order}");
    }
    for wait in &preview.waits_for {
        let _ = writeln!(text, "The change waits for {wait}.");
    }
    for warning in &change.warnings {
        let _ = writeln!(text, "warning: {warning}");
    }
    let _ = writeln!(text, "{KEEPS_PROGRAMS}");
    text
}

#[cfg(test)]
mod tests;
