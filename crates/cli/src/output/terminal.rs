//! Interactive terminal output: confirmation prompts, and a progress line that is overwritten in
//! place.

use std::io::{self, IsTerminal, Write};

use console::Term;

use crate::called_as::Call;
use crate::failure::Failure;

/// Returns the stream for prompts and progress, which is normally stderr. It is stdout under the
/// Python `dcos` client, which relays stderr line by line through a pipe and leaves only stdout on
/// the terminal.
pub(super) fn prompt_stream() -> Term {
    let is_relayed =
        !io::stderr().is_terminal() && Call::new(std::env::args_os()).module.is_some();
    if is_relayed && io::stdout().is_terminal() {
        Term::buffered_stdout()
    } else {
        Term::buffered_stderr()
    }
}

/// Whether both input and output are a terminal, so that a user can answer a prompt.
pub(crate) fn can_prompt() -> bool {
    io::stdin().is_terminal() && prompt_stream().is_term()
}

/// Prints what would be lost and the question, and returns an error unless the user answers yes.
pub(crate) fn confirm(consequences: &str, question: &str) -> Result<(), Failure> {
    let gave_up = |why: &str| Failure::GaveUp(why.to_owned());
    if !io::stdin().is_terminal() {
        return Err(gave_up(
            "there is no terminal to ask for confirmation. Use --yes to start without it",
        ));
    }
    let mut screen = prompt_stream();
    let text = super::wrap::fit_to_terminal(
        &screen,
        &format!("{consequences}\n{question} [yes/no]"),
    );
    // A client that relays the output line by line would hold back a prompt without a line break.
    let end = if screen.is_term() { ' ' } else { '\n' };
    write!(screen, "{text}{end}")?;
    screen.flush()?;
    let mut answer = String::new();
    io::stdin().read_line(&mut answer)?;
    match answer.trim() {
        "yes" | "y" => Ok(()),
        _ => Err(gave_up("nothing was changed")),
    }
}

/// Shows `text` as a progress line that the next call overwrites. Does nothing without a terminal.
pub(crate) fn show_progress_line(text: &str) {
    let mut screen = prompt_stream();
    if screen.is_term() {
        // Truncate the text, because only the last row of a wrapped line could be overwritten.
        let width = usize::from(screen.size().1) - 1;
        let text: String = text.chars().take(width).collect();
        // Write errors are ignored, because the progress line is not essential.
        let _ = screen.clear_line().and_then(|()| write!(screen, "{text}"));
        let _ = screen.flush();
    }
}
