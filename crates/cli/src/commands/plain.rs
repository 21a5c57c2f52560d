//! Commands that need nothing but their row: one request, whose answer is shown.

use etcd_api::Message;
use etcd_api::agents::AgentCommandResult;
use etcd_api::asks::{CommandId, Given, arg};
use etcd_api::backups::Backup;
use etcd_api::configurations::ConfigurationDiff;

use crate::client::request::Request;
use crate::client::{Answer, Client, NOTHING_TO_DO, refusal};
use crate::commands::wait::{self, Waiting};
use crate::commands::wish::Wish;
use crate::commands::{agents, backup, deployment, tls, update, volumes};
use crate::failure::Failure;
use crate::output::{Output, laid_out, one_line, tree, utc};

/// What the scheduler adds to the answer of a plan command.
#[derive(serde::Deserialize)]
struct Remarks {
    remarks: String,
}

/// Asks, shows the answer, and with `--wait` follows the plan of the row.
pub(crate) async fn run(
    client: &Client,
    given: &Given,
    waiting: &Waiting,
    output: &Output,
) -> Result<(), Failure> {
    let wish = Wish::note(client, given).await?;
    let request = Request::of(given);
    let answer = match given.ask.id() {
        Some(CommandId::PlanStatus | CommandId::UpdateStatus) => {
            deployment::read_plan(client, given.required(arg::PLAN), &request).await?
        }
        _ => ask(client, &request).await?,
    };
    output.prose(&drawn(given, &answer, output)?)?;
    if let Ok(Remarks { remarks }) = answer.parse()
        && !output.json
    {
        output.prose(&remarks)?;
    }
    match given.is_set(arg::WAIT) {
        true => wait::until_so(client, waiting, wish.as_ref()).await,
        false => Ok(()),
    }
}

/// Asks, and finds out why a plan command changes nothing.
async fn ask(client: &Client, request: &Request) -> Result<Answer, Failure> {
    let mut refusal = match client.ask(request).await {
        Err(Failure::Refused(refusal)) if refusal.status == NOTHING_TO_DO => refusal,
        answered => return answered,
    };
    if let [version, plans, plan, _] = request.path.as_slice()
        && let Ok(plan) = client.read(&Request::get(&[version, plans, plan])).await
    {
        let is_idle = wait::was_not_started(client, &request.path[2]).await;
        refusal.text = refusal::nothing_to_do(request, &plan, is_idle);
    }
    Err(Failure::Refused(refusal))
}

/// The text for an answer: a drawing if there is one, else the sentence of the row, else the JSON.
fn drawn(given: &Given, answer: &Answer, output: &Output) -> Result<String, Failure> {
    let (ask, paint) = (given.ask, output.paint);
    Ok(match ask.id() {
        _ if output.json => laid_out(answer),
        Some(CommandId::PlanStatus | CommandId::UpdateStatus) => {
            tree::plan(given.required(arg::PLAN), &answer.parse()?, paint)
        }
        Some(CommandId::PodStatus) => tree::pods(&answer.parse()?, paint),
        Some(CommandId::PodStatusOfOne) => tree::pod(&answer.parse()?, paint),
        Some(CommandId::AgentList) => agents::drawn(&answer.parse::<Vec<_>>()?, paint),
        Some(CommandId::VolumeList) => volumes::format(&answer.parse::<Vec<_>>()?, paint),
        Some(CommandId::AgentMayDelete) => answer.parse::<AgentCommandResult>()?.message,
        Some(
            CommandId::DebugDismissMigration
            | CommandId::StateIgnore
            | CommandId::StateKept,
        ) => answer.parse::<Message>()?.message,
        Some(CommandId::TlsStatus) => tls::drawn(&answer.parse()?, utc::now(), paint),
        Some(CommandId::BackupList) => backup::listed(&answer.parse()?, paint),
        Some(CommandId::BackupShow) => backup::drawn(&answer.parse()?),
        Some(CommandId::BackupPin | CommandId::BackupUnpin) => {
            backup::pins(&answer.parse()?)
        }
        Some(CommandId::BackupAccept) => {
            format!("Backup {} is accepted.", answer.parse::<Backup>()?.id)
        }
        Some(CommandId::ConfigDiff) => {
            match &answer.parse::<ConfigurationDiff>()?.changes[..] {
                [] => "The two configurations are the same.".to_owned(),
                changes => update::changes(changes, paint),
            }
        }
        _ if ask.is_said_to_scripts => {
            let said = given.fill(ask.said);
            if answer.parse::<Message>()?.message.is_empty() {
                let why = "the answer does not confirm the command".to_owned();
                let url = answer.url.clone();
                return Err(Failure::NotUnderstood { url, why });
            }
            said
        }
        _ if output.is_terminal && !ask.said.is_empty() => {
            sentences(given, &answer.parse()?)
        }
        _ => laid_out(answer),
    })
}

/// What is done, what the scheduler says of it, and what to know next.
fn sentences(given: &Given, answer: &serde_json::Value) -> String {
    let (mut said, plan) = (given.fill(given.ask.said), given.fill(given.ask.plan));
    let mut next = String::new();
    if given.is_set(arg::DRY_RUN) {
        said = given.fill(match given.ask.id() {
            Some(CommandId::PodReplace) => "{pod} would be replaced.",
            Some(CommandId::AgentDrain) => "{host} would be drained.",
            _ => "",
        });
        next = "Dry run: nothing was changed.".to_owned();
    } else if !plan.is_empty() && !given.is_set(arg::WAIT) {
        next = format!("See the progress with `plan watch {plan}`.");
    }
    // The SDK's answer to a plan command only repeats the command.
    let is_plan_command = given.ask.path.starts_with("/v1/plans/");
    match answer["message"].as_str() {
        Some(more) if !is_plan_command => {
            format!("{said} {}\n{next}", one_line(more))
        }
        _ => format!("{said}\n{next}"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::arguments::tests::given;
    use crate::output::Paint;

    #[test]
    fn people_read_sentences_and_programs_read_json() {
        #[track_caller]
        fn check(words: &str, body: &str, on: [bool; 2], expected: &str) {
            let [is_terminal, json] = on;
            let output = Output {
                verbose: false,
                paint: Paint::Plain,
                is_terminal,
                redraws: false,
                json,
            };
            let answer = Answer {
                url: String::new(),
                body: body.to_owned(),
            };
            let drawn = drawn(&given(words), &answer, &output).unwrap();
            assert_eq!(drawn.trim_end(), expected);
        }
        let words = "pod replace etcd-1 --dry-run";
        let body =
            r#"{"dry_run":true,"pod":"etcd-1","message":"The old member leaves first."}"#;
        let sentences = "etcd-1 would be replaced. The old member leaves first.\n\
                         Dry run: nothing was changed.";
        check(words, body, [true, false], sentences);
        let laid_out = "{\n  \"dry_run\": true,\n  \"pod\": \"etcd-1\",\n  \"message\": \"The old member leaves first.\"\n}";
        check(words, body, [false, false], laid_out);
        check(words, body, [true, true], laid_out);
        let words = "plan stop x";
        let body = r#"{"message":"Received cmd: stop"}"#;
        check(words, body, [true, false], "\"x\" plan has been stopped.");
    }
}
