//! What is written where: plain text for pipes, colours for terminals.

pub(crate) mod answer;
pub(crate) mod candidates;
pub(crate) mod json_layout;
pub(crate) mod overview;
pub(crate) mod phases;
pub(crate) mod plan_changes;
pub(crate) mod progress;
pub(crate) mod table;
pub(crate) mod terminal;
pub(crate) mod tree;
pub(crate) mod utc;
pub(crate) mod wrap;

use std::io::{self, IsTerminal, Write};

#[cfg(unix)]
use rustix::event::{PollFd, PollFlags, Timespec, poll};
use serde::Serialize;
use serde::de::DeserializeOwned;

use self::answer::Answer;
use crate::failure::Failure;

/// Whether colours are used.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Paint {
    /// On a terminal, unless `NO_COLOR` is set.
    Colours,
    /// Everywhere else.
    Plain,
}

/// What a piece of text tells an operator.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Tone {
    /// As it should be.
    Good,
    /// On its way, or waiting.
    Busy,
    /// Somebody has to look.
    Bad,
    /// For those who want to know more.
    Faint,
}

impl Paint {
    /// The text in the colour of its tone.
    pub(crate) fn tone(self, tone: Tone, text: &str) -> String {
        let colour = match tone {
            Tone::Good => "32",
            Tone::Busy => "33",
            Tone::Bad => "31",
            Tone::Faint => "2",
        };
        match self {
            Paint::Plain => text.to_owned(),
            Paint::Colours => format!("\x1b[{colour}m{text}\x1b[0m"),
        }
    }

    /// A status of the SDK's, or a state of Mesos', in its colour.
    pub(crate) fn status(self, status: &str) -> String {
        let tone = match status.trim_start_matches("TASK_") {
            "COMPLETE" | "RUNNING" => Tone::Good,
            "ERROR" | "FAILED" | "LOST" | "GONE" | "GONE_BY_OPERATOR" | "DROPPED"
            | "UNREACHABLE" => Tone::Bad,
            _ => Tone::Busy,
        };
        self.tone(tone, status)
    }
}

/// The standard output.
#[derive(Debug)]
pub(crate) struct Output {
    /// Whether colours are used.
    pub(crate) paint: Paint,
    /// Whether people read it, and no program.
    pub(crate) is_terminal: bool,
    /// Whether text can be replaced in place.
    pub(crate) redraws: bool,
    /// Whether the operator wants JSON.
    pub(crate) json: bool,
    /// Whether the operator wants all waiting reasons.
    pub(crate) verbose: bool,
}

/// JSON is indented. Everything else stays as it is.
pub(crate) fn laid_out(answer: &Answer) -> String {
    json_layout::indented(&answer.body).unwrap_or_else(|| answer.body.clone())
}

/// Data as indented JSON.
pub(crate) fn pretty(value: &impl Serialize) -> Result<String, Failure> {
    // Fails only for maps whose keys are no text, and we have none.
    serde_json::to_string_pretty(value).map_err(|error| Failure::Output(error.into()))
}

impl Output {
    /// The standard output of this process; `no_color` and `term` are variables.
    pub(crate) fn standard(no_color: Option<&str>, term: Option<&str>) -> Self {
        let is_terminal = io::stdout().is_terminal();
        // On Windows, asking enables escape sequences.
        let has_escapes =
            cfg!(unix) || console::Term::stdout().features().colors_supported();
        let redraws = is_terminal && has_escapes && term != Some("dumb");
        let paint = if redraws && no_color.is_none() {
            Paint::Colours
        } else {
            Paint::Plain
        };
        Output {
            paint,
            is_terminal,
            redraws,
            json: false,
            verbose: false,
        }
    }

    /// Prints an answer: as it came, or as people read it.
    pub(crate) fn answer<Parsed: DeserializeOwned>(
        &self,
        answer: &Answer,
        drawn: impl FnOnce(Parsed) -> String,
    ) -> Result<(), Failure> {
        self.prose(&match self.json {
            true => laid_out(answer),
            false => drawn(answer.parse()?),
        })
    }

    /// Prints data: as JSON, or as people read it.
    pub(crate) fn data<Data: Serialize>(
        &self,
        data: &Data,
        drawn: impl FnOnce(&Data) -> String,
    ) -> Result<(), Failure> {
        self.prose(&match self.json {
            true => pretty(data)?,
            false => drawn(data),
        })
    }

    /// Prints the result of a dry run like [`Output::data`]. Its JSON says that it is one.
    pub(crate) fn dry_run<Data: Serialize>(
        &self,
        data: &Data,
        format: impl FnOnce(&Data) -> String,
    ) -> Result<(), Failure> {
        self.data(&etcd_api::DryRun::new(data), |_| format(data))
    }

    /// Prints text for people, wrapped at the terminal's width. JSON stays as it is.
    pub(crate) fn prose(&self, text: &str) -> Result<(), Failure> {
        if self.json || text.starts_with(['{', '[']) {
            return self.print(text);
        }
        self.print(&wrap::fit_to_terminal(&console::Term::stdout(), text))
    }

    /// Writes text, with one line end behind it, at once.
    pub(crate) fn print(&self, text: &str) -> Result<(), Failure> {
        let text = text.trim_end_matches('\n');
        self.write(&format!("{text}\n"))
    }

    /// Whether the reader of a pipe has gone, as `grep -m 1` does. Otherwise only a write tells.
    #[cfg(unix)]
    pub(crate) fn is_closed(&self) -> bool {
        let out = io::stdout();
        let mut asked = [PollFd::new(&out, PollFlags::empty())];
        let answered = poll(&mut asked, Some(&Timespec::default()));
        answered.is_ok() && asked[0].revents().contains(PollFlags::ERR)
    }

    #[cfg(not(unix))]
    pub(crate) fn is_closed(&self) -> bool {
        false
    }

    /// Writes text as it is, at once.
    pub(crate) fn write(&self, text: &str) -> Result<(), Failure> {
        let mut out = io::stdout().lock();
        out.write_all(text.as_bytes())?;
        out.flush()?;
        Ok(())
    }
}

/// Words of others in one line and without control characters, so that neither a
/// line of ours nor a terminal is led astray by them.
pub(crate) fn one_line(text: &str) -> String {
    let words: Vec<&str> = text
        .split(|letter: char| letter.is_whitespace() || letter.is_control())
        .filter(|word| !word.is_empty())
        .collect();
    words.join(" ")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn colours() {
        assert_eq!(Paint::Plain.status("COMPLETE"), "COMPLETE");
        assert_eq!(Paint::Colours.status("COMPLETE"), "\x1b[32mCOMPLETE\x1b[0m");
        assert_eq!(
            Paint::Colours.status("TASK_LOST"),
            "\x1b[31mTASK_LOST\x1b[0m"
        );
        assert_eq!(Paint::Colours.status("PENDING"), "\x1b[33mPENDING\x1b[0m");
    }

    #[test]
    fn words_of_others() {
        assert_eq!(one_line("a\n\tb\x1b[2Jc  d\r\n"), "a b [2Jc d");
        assert_eq!(one_line("etcd-0 läuft"), "etcd-0 läuft");
    }
}
