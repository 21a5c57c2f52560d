//! What the CLI prints when the scheduler has accepted a command.

use etcd_api::Message;
use serde::Deserialize;

use super::Context;
use crate::client::Answer;
use crate::failure::Failure;
use crate::output::{Output, laid_out, one_line};
use etcd_api::requests::ApiRequest;

/// The fields of an answer that are shown with the confirmation.
#[derive(Default, Deserialize)]
struct Notes {
    message: Option<String>,
    remarks: Option<String>,
}

/// What follows the confirmation on a terminal.
#[derive(Clone, Copy)]
pub(super) enum Hint<'a> {
    None,
    DryRun,
    /// The plan that shows the progress.
    Watch(&'a str),
}

impl<'a> Hint<'a> {
    /// With `--wait`, the command itself shows the progress.
    pub(super) fn watch_unless(is_waiting: bool, plan: &'a str) -> Self {
        if is_waiting {
            Hint::None
        } else {
            Hint::Watch(plan)
        }
    }

    fn text(self) -> String {
        match self {
            Hint::None => String::new(),
            Hint::DryRun => "Dry run: nothing was changed.".to_owned(),
            Hint::Watch(plan) => format!("See the progress with `plan watch {plan}`."),
        }
    }
}

/// For a command about a pod or an agent. A terminal gets the sentence and the scheduler's message, and a pipe the JSON.
pub(super) fn print(
    output: &Output,
    answer: &Answer,
    sentence: &str,
    hint: Hint<'_>,
) -> Result<(), Failure> {
    output.prose(&format(output, answer, sentence, hint)?)
}

fn format(
    output: &Output,
    answer: &Answer,
    sentence: &str,
    hint: Hint<'_>,
) -> Result<String, Failure> {
    if output.json || !output.is_terminal {
        return Ok(laid_out(answer));
    }
    Ok(match answer.parse::<Notes>()?.message {
        Some(message) => format!("{sentence} {}\n{}", one_line(&message), hint.text()),
        None => format!("{sentence}\n{}", hint.text()),
    })
}

/// For the dry run of a command whose answer has only a message.
pub(super) fn print_dry_run(output: &Output, answer: &Answer) -> Result<(), Failure> {
    output.answer(answer, |Message { message }| dry_run_text(&message))
}

/// Sends the dry run of such a command, and prints its answer.
pub(super) async fn ask_dry_run(
    request: &impl ApiRequest<Response = Message>,
    context: &Context<'_>,
) -> Result<(), Failure> {
    context
        .show(request, |Message { message }| dry_run_text(&message))
        .await
}

pub(super) fn dry_run_text(preview: &str) -> String {
    format!("{}\n{}", one_line(preview), Hint::DryRun.text())
}

/// For `plan start` and `plan stop`, whose message only repeats the command. A pipe gets the JSON.
pub(super) fn print_for_plan(
    output: &Output,
    answer: &Answer,
    sentence: &str,
    hint: Hint<'_>,
) -> Result<(), Failure> {
    if output.json || !output.is_terminal {
        output.prose(&laid_out(answer))?;
    } else {
        output.prose(&format!("{sentence}\n{}", hint.text()))?;
    }
    print_remarks(output, answer)
}

/// For commands whose sentence scripts read too, as they did with the DC/OS SDK's CLI.
pub(super) fn print_sentence(
    output: &Output,
    answer: &Answer,
    sentence: &str,
) -> Result<(), Failure> {
    if output.json {
        return output.prose(&laid_out(answer));
    }
    if answer.parse::<Message>()?.message.is_empty() {
        return Err(Failure::NotUnderstood {
            url: answer.url.clone(),
            why: "the answer does not confirm the command".to_owned(),
        });
    }
    output.prose(sentence)?;
    print_remarks(output, answer)
}

fn print_remarks(output: &Output, answer: &Answer) -> Result<(), Failure> {
    match answer.parse::<Notes>().unwrap_or_default().remarks {
        Some(remarks) if !output.json => output.prose(&remarks),
        _ => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn people_read_sentences_and_programs_read_json() {
        let answer = Answer {
            url: String::new(),
            operation: None,
            body: r#"{"dry_run":true,"message":"The old member leaves first."}"#
                .to_owned(),
        };
        let on = |is_terminal, json| {
            let output = Output {
                is_terminal,
                json,
                ..Output::standard(None, None)
            };
            format(&output, &answer, "etcd-1 would be replaced.", Hint::DryRun).unwrap()
        };
        assert_eq!(
            on(true, false),
            "etcd-1 would be replaced. The old member leaves first.\nDry run: nothing was changed."
        );
        let json =
            "{\n  \"dry_run\": true,\n  \"message\": \"The old member leaves first.\"\n}";
        assert_eq!(on(false, false).trim_end(), json);
        assert_eq!(on(true, true).trim_end(), json);
    }
}
