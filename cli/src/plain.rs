//! How the answer to a request is shown.

use etcd_api::configurations::ConfigurationDiff;

use crate::client::Answer;
use crate::failure::Failure;
use crate::output::{Output, laid_out, one_line};
use crate::{agents, tree, update};

/// How an answer is shown.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Show {
    /// As it came; JSON with two spaces.
    Raw,
    /// A plan of this name as a tree.
    Plan(String),
    /// What is on each agent, as a table.
    Agents,
    /// All pods as a tree.
    Pods,
    /// One pod as a tree.
    Pod,
    /// What differs between two configurations.
    Diff,
    /// Sentences for people at a terminal, with the scheduler's own between them. Elsewhere
    /// the JSON stays, because scripts read it.
    Said {
        /// What is done.
        before: String,
        /// What to know next.
        after: String,
    },
    /// The SDK's sentence on a plan command.
    Sentence {
        /// What was told something: `"deploy" plan`.
        subject: String,
        /// What is done to it now: `paused`.
        done: &'static str,
    },
}

impl Show {
    /// The text for an answer.
    ///
    /// # Errors
    ///
    /// When the answer cannot be parsed.
    pub(crate) fn drawn(
        &self,
        answer: &Answer,
        output: &Output,
    ) -> Result<String, Failure> {
        let paint = output.paint;
        Ok(match self {
            _ if output.json => laid_out(answer),
            Show::Raw => laid_out(answer),
            Show::Said { .. } if !output.is_terminal => laid_out(answer),
            Show::Said { before, after } => {
                let answer: serde_json::Value = answer.parse()?;
                let said = answer["message"].as_str().unwrap_or_default();
                // The SDK's answer to plan commands repeats the command.
                let said = match said.starts_with("Received cmd") {
                    true => String::new(),
                    false => one_line(said),
                };
                let said = format!("{before} {said}");
                format!("{}\n{after}", said.trim_end())
            }
            Show::Plan(name) => tree::plan(name, &answer.parse()?, paint),
            Show::Agents => {
                let agents: Vec<etcd_api::agents::Agent> = answer.parse()?;
                agents::drawn(&agents, paint)
            }
            Show::Pods => tree::pods(&answer.parse()?, paint),
            Show::Pod => tree::pod(&answer.parse()?, paint),
            Show::Diff => {
                let diff: ConfigurationDiff = answer.parse()?;
                if diff.changes.is_empty() {
                    "The two configurations are the same.".to_owned()
                } else {
                    update::changes(&diff.changes, paint)
                }
            }
            Show::Sentence { subject, done } => {
                let told: etcd_api::Message = answer.parse()?;
                if told.message.is_empty() {
                    return Err(Failure::NotUnderstood {
                        url: answer.url.clone(),
                        why: format!("{subject} could not be {done}"),
                    });
                }
                format!("{subject} has been {done}.")
            }
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::output::Paint;

    #[test]
    fn people_read_sentences_and_programs_read_json() {
        #[track_caller]
        fn check(show: &Show, body: &str, on: [bool; 2], expected: &str) {
            let [is_terminal, json] = on;
            let output = Output {
                paint: Paint::Plain,
                is_terminal,
                redraws: false,
                json,
            };
            let answer = Answer {
                url: String::new(),
                body: body.to_owned(),
            };
            let drawn = show.drawn(&answer, &output).unwrap();
            assert_eq!(drawn.trim_end(), expected);
        }
        let show = Show::Said {
            before: "etcd-1 would be replaced.".to_owned(),
            after: "Dry run: nothing was changed.".to_owned(),
        };
        let body = r#"{"pod":"etcd-1","message":"The old member leaves first."}"#;
        let sentences = "etcd-1 would be replaced. The old member leaves first.\n\
                         Dry run: nothing was changed.";
        check(&show, body, [true, false], sentences);
        let laid_out = "{\n  \"pod\": \"etcd-1\",\n  \"message\": \"The old member leaves first.\"\n}";
        check(&show, body, [false, false], laid_out);
        check(&show, body, [true, true], laid_out);
        let show = Show::Said {
            before: "\"x\" plan has been stopped.".to_owned(),
            after: String::new(),
        };
        let body = r#"{"message":"Received cmd: stop"}"#;
        check(&show, body, [true, false], "\"x\" plan has been stopped.");
    }
}
