//! `plan watch`: shows a plan until it is complete.

use std::time::Instant;

use etcd_api::PlanInfo;
use etcd_api::asks::Given;

use crate::arguments::seconds;
use crate::client::Client;
use crate::client::refusal::{COMPLETE, NOT_STARTED};
use crate::client::request::Request;
use crate::commands::wait::{AWAY_FOR, LOOK_AGAIN, SAME_LOOKS, is_all_done};
use crate::failure::Failure;
use crate::output::news::News;
use crate::output::terminal::Size;
use crate::output::tree;
use crate::output::utc;
use crate::output::{Output, Paint, Tone, one_line};

/// Shows a plan until it is complete: as a live tree on a terminal, else with one line for
/// each change.
///
/// # Errors
///
/// When the plan has errors or was not started, the time is over, or the scheduler stays away.
pub(crate) async fn plan(
    client: &Client,
    given: &Given,
    output: &Output,
) -> Result<(), Failure> {
    let name = given.text("plan");
    let request = Request::of(given);
    let at_most = given.get("for").and_then(|it| seconds(it).ok());
    let started = Instant::now();
    let mut screen = match (output.json, output.redraws) {
        (true, _) => Screen::Json { last: None },
        (false, true) => Screen::Live {
            last: String::new(),
            rows: 0,
        },
        (false, false) => Screen::Lines(News::default()),
    };
    let mut heard: Option<(Instant, PlanInfo)> = None;
    let (mut complete, mut idle, mut has_told) = (0, 0, false);
    loop {
        match client.read::<PlanInfo>(&request).await {
            Ok(plan) => {
                screen.show(output, name, &plan, &progress(started, None))?;
                if !plan.errors.is_empty() {
                    return Err(Failure::PlanHasErrors(name.to_owned()));
                }
                let waiting = plan.waiting.as_deref().unwrap_or_default();
                let is_idle = waiting.starts_with(NOT_STARTED);
                let counted = |looks: u32, is_so: bool| if is_so { looks + 1 } else { 0 };
                complete = counted(complete, plan.status == COMPLETE);
                idle = counted(idle, is_idle);
                if complete == SAME_LOOKS {
                    return is_all_done(&plan);
                }
                if idle == SAME_LOOKS {
                    return Err(Failure::GaveUp(format!(
                        "plan {name} was not started, so there is nothing to wait for"
                    )));
                }
                heard = Some((Instant::now(), plan));
            }
            Err(failure) => match &heard {
                Some((at, plan)) if failure.may_pass() && at.elapsed() < AWAY_FOR => {
                    let away = progress(started, Some(&failure));
                    screen.show(output, name, plan, &away)?;
                }
                // It may be restarting.
                None if failure.may_pass() && started.elapsed() < AWAY_FOR => {
                    if !has_told {
                        eprintln!(
                            "{failure}. Waiting up to {AWAY_FOR:?} for the scheduler"
                        );
                        has_told = true;
                    }
                }
                _ => return Err(failure),
            },
        }
        if let Some(limit) = at_most.filter(|limit| started.elapsed() >= *limit) {
            let seconds = limit.as_secs_f64();
            return Err(Failure::GaveUp(format!(
                "plan {name} is not complete after {seconds} s"
            )));
        }
        tokio::time::sleep(LOOK_AGAIN).await;
    }
}

fn progress(started: Instant, failure: Option<&Failure>) -> String {
    let seconds = started.elapsed().as_secs();
    match failure {
        None => format!("{seconds} s"),
        Some(failure) => format!("{seconds} s; {}", one_line(&failure.to_string())),
    }
}

/// How changes are shown, and what was shown last.
enum Screen {
    /// A tree that is redrawn in place.
    Live {
        /// What it was.
        last: String,
        /// How many rows of the terminal it took.
        rows: usize,
    },
    /// A line for each change.
    Lines(News),
    /// A line of JSON for each change.
    Json { last: Option<PlanInfo> },
}

impl Screen {
    fn show(
        &mut self,
        output: &Output,
        name: &str,
        plan: &PlanInfo,
        progress: &str,
    ) -> Result<(), Failure> {
        match self {
            Screen::Live { last, rows } => {
                let size = Size::of(&console::Term::stdout());
                let plain = tree::plan(name, plan, Paint::Plain) + progress;
                let painted = tree::plan(name, plan, output.paint)
                    + &output.paint.tone(Tone::Faint, progress);
                let (frame, taken) = frame(&plain, &painted, size);
                // Redrawing the same text would flicker.
                if frame == *last {
                    return Ok(());
                }
                // Move to the start of the last frame and clear it.
                let back = match *rows {
                    0 => String::new(),
                    rows => format!("\x1b[{rows}A\r\x1b[J"),
                };
                *rows = taken;
                output.write(&format!("{back}{frame}"))?;
                *last = frame;
                Ok(())
            }
            Screen::Lines(news) => {
                let at = utc::text(utc::now());
                let lines = news.of(name, plan);
                let lines = lines.iter().map(|line| format!("{at}  {line}\n"));
                output.write(&lines.collect::<String>())
            }
            Screen::Json { last } if last.as_ref() != Some(plan) => {
                *last = Some(plan.clone());
                output.print(&serde_json::json!(plan).to_string())
            }
            Screen::Json { .. } => Ok(()),
        }
    }
}

/// The last lines that fit the terminal, and how many rows they take. The plain text is
/// needed for the width, because colour codes take no room.
fn frame(plain: &str, painted: &str, size: Size) -> (String, usize) {
    let rows_of = |line: &str| line.chars().count().div_ceil(size.columns).max(1);
    let mut taken = 0;
    let mut lines = Vec::new();
    for (plain, painted) in plain.lines().rev().zip(painted.lines().rev()) {
        let rows = rows_of(plain);
        // One row is left for the cursor.
        if taken + rows >= size.rows {
            break;
        }
        taken += rows;
        lines.push(painted);
    }
    lines.reverse();
    let mut text = lines.join("\n");
    text.push('\n');
    (text, taken)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn frames_fit_the_terminal() {
        #[track_caller]
        fn check(text: &str, columns: usize, rows: usize, expected: (&str, usize)) {
            let size = Size { columns, rows };
            let (found, taken) = frame(text, text, size);
            assert_eq!((found.as_str(), taken), expected);
        }
        check("a\nb\n2 s", 80, 24, ("a\nb\n2 s\n", 3));
        check("abcd\nb\n2 s", 3, 24, ("abcd\nb\n2 s\n", 4));
        check("abc\nb", 3, 24, ("abc\nb\n", 2));
        check("a\nb\nc", 80, 3, ("b\nc\n", 2));
        check("abcd\nb", 3, 3, ("b\n", 1));
    }
}
