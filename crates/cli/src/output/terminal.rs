//! What needs somebody at a terminal: a question, and a line that moves.

use std::io::{self, IsTerminal, Write};

use console::Term;

use crate::called_as::Call;
use crate::failure::Failure;

/// Where questions and progress appear. The Python `dcos` client relays stderr through a pipe, line by line,
/// and leaves only stdout on the terminal.
pub(super) fn screen() -> Term {
    let is_relayed =
        !io::stderr().is_terminal() && Call::new(std::env::args_os()).module.is_some();
    if is_relayed && io::stdout().is_terminal() {
        Term::buffered_stdout()
    } else {
        Term::buffered_stderr()
    }
}

/// Whether somebody can read a question and answer it.
pub(crate) fn can_ask() -> bool {
    io::stdin().is_terminal() && screen().is_term()
}

/// Says what would be lost, and waits for a yes.
pub(crate) fn confirm(loses: &str, question: &str) -> Result<(), Failure> {
    let gave_up = |why: &str| Failure::GaveUp(why.to_owned());
    if !io::stdin().is_terminal() {
        return Err(gave_up(
            "there is no terminal to ask for confirmation. Use --yes to start without it",
        ));
    }
    let mut screen = screen();
    let text = super::wrap::to_fit(&screen, &format!("{loses}\n{question} [yes/no]"));
    // A relay holds back an unfinished line.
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

/// One line on the screen that the next one replaces.
pub(crate) fn progress(text: &str) {
    let mut screen = screen();
    if screen.is_term() {
        // Of a line that wraps, only the last row could be replaced.
        let room = usize::from(screen.size().1) - 1;
        let text: String = text.chars().take(room).collect();
        // A screen that cannot be written to misses nothing.
        let _ = screen.clear_line().and_then(|()| write!(screen, "{text}"));
        let _ = screen.flush();
    }
}
