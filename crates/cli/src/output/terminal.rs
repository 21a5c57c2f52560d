//! What needs somebody at a terminal: a question, and a line that moves.

use std::io::{self, IsTerminal, Write};

use console::Term;

use crate::failure::Failure;

/// Whether somebody can read a question and answer it.
pub(crate) fn can_ask() -> bool {
    io::stdin().is_terminal() && io::stderr().is_terminal()
}

/// Says what would be lost, and waits for a yes.
pub(crate) fn confirm(loses: &str, question: &str) -> Result<(), Failure> {
    let gave_up = |why: &str| Failure::GaveUp(why.to_owned());
    if !io::stdin().is_terminal() {
        return Err(gave_up(
            "there is no terminal to ask for confirmation. Use --yes to start without it",
        ));
    }
    eprint!(
        "{} ",
        super::wrap::to_fit(&Term::stderr(), &format!("{loses}\n{question} [yes/no]"))
    );
    let mut answer = String::new();
    io::stdin().read_line(&mut answer)?;
    match answer.trim() {
        "yes" | "y" => Ok(()),
        _ => Err(gave_up("nothing was changed")),
    }
}

/// One line on the screen that the next one replaces.
pub(crate) fn progress(text: &str) {
    let mut screen = Term::stderr();
    if screen.is_term() {
        // Of a line that wraps, only the last row could be replaced.
        let room = usize::from(screen.size().1) - 1;
        let text: String = text.chars().take(room).collect();
        // A screen that cannot be written to misses nothing.
        let _ = screen.clear_line().and_then(|()| write!(screen, "{text}"));
        let _ = screen.flush();
    }
}
