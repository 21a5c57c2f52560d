//! What the CLI prints when the scheduler has accepted a command.

use etcd_api::Message;
use serde::Deserialize;

use super::Context;
use crate::client::Answer;
use crate::failure::Failure;
use crate::output::{Output, laid_out, one_line};
use etcd_api::requests::ApiRequest;

/// The fields of the scheduler's response that are printed with the confirmation.
#[derive(Default, Deserialize)]
struct Notes {
    message: Option<String>,
    remarks: Option<String>,
}

/// The line that follows the confirmation when the output is a terminal.
#[derive(Clone, Copy)]
pub(super) enum Hint<'a> {
    None,
    DryRun,
    /// Suggests `plan watch` for the named plan, to follow the progress.
    Watch(&'a str),
}

impl<'a> Hint<'a> {
    /// Returns the hint to watch `plan`, or no hint with `--wait`, where the command itself shows
    /// the progress.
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

/// Prints the confirmation of a command about a pod or an agent. A terminal gets `sentence`, the
/// scheduler's message and the hint. A pipe, or `--json`, gets the JSON response.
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

/// Prints the result of a dry run whose response has only a message.
pub(super) fn print_dry_run(output: &Output, answer: &Answer) -> Result<(), Failure> {
    output.answer(answer, |Message { message }| dry_run_text(&message))
}

/// Sends a dry-run request whose response has only a message, and prints the result.
pub(super) async fn send_dry_run(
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

/// Prints the confirmation of `plan start` or `plan stop`. A terminal gets `sentence` without the
/// scheduler's message, which only repeats the command. A pipe gets the JSON response.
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

/// Prints `sentence` as the confirmation even to a pipe, because scripts written for the DC/OS
/// SDK's CLI read that sentence. Only `--json` prints the JSON response.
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
        let format_for = |is_terminal, json| {
            let output = Output {
                is_terminal,
                json,
                ..Output::standard(None, None)
            };
            format(&output, &answer, "etcd-1 would be replaced.", Hint::DryRun).unwrap()
        };
        assert_eq!(
            format_for(true, false),
            "etcd-1 would be replaced. The old member leaves first.\nDry run: nothing was changed."
        );
        let json =
            "{\n  \"dry_run\": true,\n  \"message\": \"The old member leaves first.\"\n}";
        assert_eq!(format_for(false, false).trim_end(), json);
        assert_eq!(format_for(true, true).trim_end(), json);
    }
}
