//! The `agent` commands: list what is on each agent, drain a host, or mark a host as permanently
//! gone.

use std::time::{Duration, Instant};

use clap::Subcommand;
use etcd_api::agents::{Agent, AgentCommandResult, AgentState, RETRYABLE_REFUSAL_CODE};
use etcd_api::requests::agents::{DrainAgent, ListAgents, MarkAgentGone, MayDeleteAgent};

use super::accepted::{self, Hint};
use super::{Context, pods};
use crate::arguments::flags::{Wait, Yes};
use crate::client::Client;
use crate::client::request::{Request, status_request};
use crate::commands::wait::{self, PollResult, WaitSettings};
use crate::failure::{Failure, Refusal};
use crate::output::progress::Row;
use crate::output::table::{self, Cell};
use crate::output::terminal::confirm;
use crate::output::{Output, Paint, Tone, one_line};
use crate::output::{phases, utc};

#[derive(Debug, Subcommand)]
pub(crate) enum AgentCommand {
    List(ListAgents),
    Gone {
        #[command(flatten)]
        request: MarkAgentGone,
        #[command(flatten)]
        yes: Yes,
        #[command(flatten)]
        wait: Wait,
    },
    Drain {
        #[command(flatten)]
        request: DrainAgent,
        #[command(flatten)]
        wait: Wait,
    },
    MayDelete(MayDeleteAgent),
}

pub(super) async fn run(
    command: AgentCommand,
    context: &Context<'_>,
) -> Result<(), Failure> {
    let output = context.output;
    match command {
        AgentCommand::List(request) => {
            context
                .show(&request, |agents| format_agent_table(&agents, output.paint))
                .await
        }
        AgentCommand::Gone { request, .. } if request.dry_run => {
            let sentence = format!("{} would be marked as gone.", request.host);
            pods::dry_run(&Request::of(&request), &sentence, context).await
        }
        AgentCommand::Gone { request, yes, wait } => {
            let answer = mark_gone(&context.client()?, &request, yes).await?;
            output.answer(&answer, |done: AgentCommandResult| done.message)?;
            super::operations::wait_if_requested(
                wait,
                &answer,
                pods::RECOVERY_PLAN,
                context,
            )
            .await
        }
        AgentCommand::Drain { request, wait } if wait.is_set => {
            drain(
                &context.client()?,
                &request,
                &context.wait_settings(pods::RECOVERY_PLAN),
                output,
            )
            .await
        }
        AgentCommand::Drain { request, .. } => {
            let answer = context.client()?.ask(&Request::of(&request)).await?;
            let (sentence, hint) = if request.dry_run {
                (format!("{} would be drained.", request.host), Hint::DryRun)
            } else {
                (
                    format!("{} is being drained.", request.host),
                    Hint::Watch(pods::RECOVERY_PLAN),
                )
            };
            accepted::print(output, &answer, &sentence, hint)
        }
        AgentCommand::MayDelete(request) => {
            context.show(&request, |result| result.message).await
        }
    }
}

/// Formats the table that `agent list` prints.
pub(crate) fn format_agent_table(agents: &[Agent], paint: Paint) -> String {
    let heads = ["HOST", "STATE", "PODS", "VOLUMES", "MAINTENANCE"];
    table::drawn(heads, agents.iter().map(row), paint)
}

fn row(agent: &Agent) -> [Cell; 5] {
    let state = match agent.state {
        AgentState::Reached => Cell::toned(Tone::Good, "reached"),
        AgentState::Unreachable => Cell::toned(Tone::Bad, "unreachable"),
        AgentState::Gone => Cell::toned(Tone::Bad, "gone"),
        AgentState::Unknown => Cell::plain("unknown"),
    };
    let volumes = agent.volumes.iter().map(|volume| {
        let size = format!("{} {} MB", volume.pod, volume.size_mb);
        match volume.kept_because {
            Some(_) => format!("{size} (kept)"),
            None => size,
        }
    });
    let volumes: Vec<String> = volumes.collect();
    let maintenance = match (agent.is_drained, agent.maintenance_from_ms) {
        (true, _) => Some("drained in Mesos".to_owned()),
        (false, from) => from.map(|from| format!("from {}", utc::text(from))),
    };
    let pods = Some(agent.pods.join(", ")).filter(|pods| !pods.is_empty());
    [
        Cell::plain(agent.host.clone()),
        state,
        Cell::maybe(pods.as_deref()),
        Cell::plain(volumes.join(", ")),
        Cell::maybe(maintenance.as_deref()),
    ]
}

/// Runs `agent gone`. Without `--yes`, it first shows the consequences from a dry run, and asks for
/// confirmation.
pub(crate) async fn mark_gone(
    client: &Client,
    request: &MarkAgentGone,
    yes: Yes,
) -> Result<crate::client::Answer, Failure> {
    let host = &request.host;
    if !yes.is_set {
        let preview = client
            .call(&MarkAgentGone {
                dry_run: true,
                ..request.clone()
            })
            .await?;
        confirm(
            &preview.message,
            &format!("Is the host {host} permanently gone?"),
        )?;
    }
    client.ask(&Request::of(request)).await
}

/// How long to wait before repeating a drain request that was deferred because another host is
/// being drained. Each request adds an entry to the scheduler's event log.
const DRAIN_RETRY_INTERVAL: Duration = Duration::from_secs(5);

/// Runs `agent drain --wait`: requests the drain, and waits until the host may be deleted. If other
/// hosts are being drained, it waits for those first.
pub(crate) async fn drain(
    client: &Client,
    request: &DrainAgent,
    wait_settings: &WaitSettings,
    output: &Output,
) -> Result<(), Failure> {
    let host = &request.host;
    let may_delete_request = Request::of(&MayDeleteAgent { host: host.clone() });
    let timeout_message = format!("{host} is not empty. Do not delete it yet");
    // The outcome of the drain request: `None` until the scheduler has accepted it or refused it
    // with a conflict.
    let mut drain_outcome: Option<Result<(), Refusal>> = None;
    let mut deferred: Option<(Instant, Row)> = None;
    let emptied = wait::until(wait_settings, &timeout_message, async || {
        if let Some((since, why)) = &deferred
            && since.elapsed() < DRAIN_RETRY_INTERVAL
        {
            return Ok(PollResult::Pending(vec![why.clone()]));
        }
        if drain_outcome.is_none() {
            drain_outcome = Some(match client.ask(&Request::of(request)).await {
                Ok(answer) => {
                    if let Ok(AgentCommandResult { message, .. }) = answer.parse()
                        && !output.json
                    {
                        eprintln!("{}", one_line(&message));
                    }
                    Ok(())
                }
                Err(Failure::Refused(why)) if is_temporary(&why) => {
                    let why = Row::working(host, "waiting for its turn", &why.text);
                    deferred = Some((Instant::now(), why.clone()));
                    return Ok(PollResult::Pending(vec![why]));
                }
                // A conflict is not a failure yet, because the host may already be empty. The
                // request below checks that.
                Err(Failure::Refused(why)) if why.status == CONFLICT => Err(why),
                Err(failure) => return Err(failure),
            });
            deferred = None;
        }
        Ok(match client.ask(&may_delete_request).await {
            Ok(answer) => PollResult::Done(answer),
            Err(Failure::Refused(why)) if is_temporary(&why) => {
                let mut rows = vec![Row::working(host, "draining", &why.text)];
                rows.extend(phases::rows(
                    &client.read(&status_request()).await?,
                    &wait_settings.plan,
                ));
                PollResult::Pending(rows)
            }
            Err(Failure::Refused(mut why)) if why.status == CONFLICT => {
                if let Some(Err(refusal)) = &drain_outcome {
                    why.text = format!("{}\n- {}", why.text, refusal.text);
                }
                PollResult::Failed(Failure::Refused(why))
            }
            Err(failure) => return Err(failure),
        })
    });
    output.answer(&emptied.await?, |answer: AgentCommandResult| answer.message)
}

/// The HTTP status with which the scheduler refuses a request that conflicts with the current
/// state.
const CONFLICT: u16 = 409;

fn is_temporary(refusal: &Refusal) -> bool {
    refusal.code.as_deref() == Some(RETRYABLE_REFUSAL_CODE)
}

#[cfg(test)]
mod tests {
    use etcd_api::agents::AgentVolume;

    use super::*;

    #[test]
    fn a_table_of_agents() {
        let volume = |pod: &str, kept_because: Option<&str>| AgentVolume {
            pod: pod.into(),
            volume_id: "v".into(),
            reservation_id: "r".into(),
            size_mb: 5120,
            kept_because: kept_because.map(str::to_owned),
        };
        let agent = |host: &str, state, pods: &[&str], volumes| Agent {
            host: host.into(),
            agent_id: "S0".into(),
            state,
            pods: pods.iter().map(|pod| (*pod).to_owned()).collect(),
            volumes,
            maintenance_from_ms: None,
            is_drained: false,
        };
        let mut agents = vec![
            agent(
                "10.0.0.2",
                AgentState::Reached,
                &["etcd-0"],
                vec![volume("etcd-0", None)],
            ),
            agent(
                "10.0.0.3",
                AgentState::Unreachable,
                &[],
                vec![volume("etcd-3", Some("fewer members"))],
            ),
        ];
        agents[0].maintenance_from_ms = Some(1_700_000_000_000);
        agents[1].is_drained = true;
        assert_eq!(
            format_agent_table(&agents, Paint::Plain),
            "\
HOST      STATE        PODS    VOLUMES                MAINTENANCE
10.0.0.2  reached      etcd-0  etcd-0 5120 MB         from 2023-11-14T22:13:20.000Z
10.0.0.3  unreachable  -       etcd-3 5120 MB (kept)  drained in Mesos
"
        );
    }
}
