//! `logs`: prints the log of a pod's etcd, and can follow it across restarts.

use std::time::{Duration, Instant};

use clap::Args;
use etcd_api::logs::Log;
use etcd_api::requests::pods::GetPodLog;

use crate::client::Client;
use crate::client::request::Request;
use crate::failure::Failure;
use crate::output::Output;

/// How long `logs --follow` waits between two requests while there are no new lines.
const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// How long `logs --follow` keeps retrying while it gets no response. This is longer than a restart
/// of the scheduler or of an agent takes.
const RETRY_TIMEOUT: Duration = Duration::from_secs(300);

#[derive(Debug, Args)]
pub(crate) struct LogsArgs {
    /// Show new lines as they come, also after a restart of the pod. Stop with Ctrl-C.
    #[arg(long, short)]
    follow: bool,
    #[command(flatten)]
    request: GetPodLog,
}

/// Prints the last lines of the log, and with `--follow` new lines as they are written.
///
/// # Errors
///
/// If the scheduler or the agent does not respond, or the output cannot be written.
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
            tokio::time::sleep(POLL_INTERVAL).await;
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
            true => read_with_retries(client, &next).await?,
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
        // Serialization cannot fail, because `Log` is plain data with string keys.
        return output.print(&serde_json::to_string(log).unwrap_or_default());
    }
    let lines = log.lines.iter().map(|line| format!("{line}\n"));
    output.write(&lines.collect::<String>())
}

/// Reads the next part of the log, and retries for up to `RETRY_TIMEOUT` while the scheduler or the
/// agent is unreachable.
async fn read_with_retries(client: &Client, request: &Request) -> Result<Log, Failure> {
    let started = Instant::now();
    let mut has_warned = false;
    loop {
        match client.read(request).await {
            Err(why) if why.may_pass() && started.elapsed() < RETRY_TIMEOUT => {
                if !std::mem::replace(&mut has_warned, true) {
                    let why = why.to_string();
                    let why = why.trim_end_matches('.');
                    eprintln!("dcos-etcd: {why}; trying again");
                }
            }
            answered => return answered,
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}
