//! `logs`: what a pod's etcd writes, also across restarts.

use std::time::{Duration, Instant};

use clap::Args;
use etcd_api::logs::Log;
use etcd_api::requests::pods::GetPodLog;

use crate::client::Client;
use crate::client::request::Request;
use crate::failure::Failure;
use crate::output::Output;

/// Between two questions while there is nothing new.
const LOOK_EVERY: Duration = Duration::from_secs(1);

/// A restart of the scheduler, or of an agent, takes less time.
const AWAY_FOR: Duration = Duration::from_secs(300);

#[derive(Debug, Args)]
pub(crate) struct LogsArgs {
    /// Show new lines as they come, also after a restart of the pod. Stop with Ctrl-C.
    #[arg(long, short)]
    follow: bool,
    #[command(flatten)]
    request: GetPodLog,
}

/// Shows the last lines, and with `--follow` new ones as they come.
///
/// # Errors
///
/// If the scheduler or the agent does not answer, or the output fails.
pub(crate) async fn show(
    client: &Client,
    args: &LogsArgs,
    output: &Output,
) -> Result<(), Failure> {
    let mut log = client.call(&args.request).await?;
    let mut is_empty = true;
    loop {
        is_empty &= log.lines.is_empty();
        print(&log, output)?;
        if !log.more && !args.follow {
            break;
        }
        if !log.more {
            tokio::time::sleep(LOOK_EVERY).await;
            if output.is_closed() {
                return Ok(());
            }
        }
        let next = Request::of(&GetPodLog {
            lines: None,
            after: Some(log.next.clone()),
            ..args.request.clone()
        });
        log = match args.follow {
            true => read_patiently(client, &next).await?,
            false => client.read(&next).await?,
        };
    }
    if is_empty && args.request.lines > Some(0) && !args.request.executor && !output.json
    {
        let pod = &log.pod;
        eprintln!(
            "dcos-etcd: etcd has written nothing yet. See `logs {pod} --executor`, and `status` \
             for what {pod} waits for."
        );
    }
    Ok(())
}

fn print(log: &Log, output: &Output) -> Result<(), Failure> {
    let Log { pod, host, .. } = log;
    if log.restarted && !output.json {
        eprintln!("dcos-etcd: {pod} was launched again, on {host}. Its new log follows.");
    }
    if log.lines.is_empty() {
        return Ok(());
    }
    if output.json {
        // Plain data with names for keys can always be written.
        return output.print(&serde_json::to_string(log).unwrap_or_default());
    }
    let lines = log.lines.iter().map(|line| format!("{line}\n"));
    output.write(&lines.collect::<String>())
}

/// Waits for a scheduler or an agent that is away.
async fn read_patiently(client: &Client, request: &Request) -> Result<Log, Failure> {
    let started = Instant::now();
    let mut is_told = false;
    loop {
        match client.read(request).await {
            Err(why) if why.may_pass() && started.elapsed() < AWAY_FOR => {
                if !std::mem::replace(&mut is_told, true) {
                    let why = why.to_string();
                    let why = why.trim_end_matches('.');
                    eprintln!("dcos-etcd: {why}; trying again");
                }
            }
            answered => return answered,
        }
        tokio::time::sleep(LOOK_EVERY).await;
    }
}
