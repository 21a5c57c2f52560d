//! The progress display: rows that are redrawn on a terminal, or one line for each phase in a pipe.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use console::{Style, TermTarget};
use etcd_conditions::{Category, Code, Progress as WaitProgress};
use indicatif::{MultiProgress, ProgressBar, ProgressDrawTarget, ProgressStyle};

use super::plan_changes::PrintedLines;
use super::terminal::prompt_stream;
use super::{Output, one_line, utc, wrap};

/// Once a row has been busy for this long, its waiting reason is shown as well.
pub(crate) const SLOW_ROW_THRESHOLD: Duration = Duration::from_secs(30);
const REDRAWS_PER_SECOND: u8 = 20;

/// Returns how the progress display classifies the waiting reason with this code. An unknown code
/// from a later release counts as exceptional.
pub(crate) fn progress_of(code: &str) -> WaitProgress {
    match Code::named(code).category() {
        Category::Waiting(progress) => progress,
        Category::Health | Category::Notice | Category::Setup => {
            WaitProgress::Exceptional
        }
    }
}

/// One row of the progress display, which shows the state of a member, a plan or the scheduler.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Row {
    pub(crate) name: String,
    /// `None` for a healthy member without work.
    pub(crate) kind: Option<WaitProgress>,
    pub(crate) reason: String,
    pub(crate) percent: Option<u8>,
}

impl Row {
    pub(crate) fn new(name: &str, kind: WaitProgress, reason: &str) -> Self {
        Row {
            name: name.to_owned(),
            kind: Some(kind),
            reason: one_line(reason),
            percent: None,
        }
    }

    pub(crate) fn working(name: &str, phase: &'static str, reason: &str) -> Self {
        Row::new(name, WaitProgress::Working(phase), reason)
    }

    /// Returns the row for an unreachable scheduler. It counts as routine work, because every
    /// update on DC/OS restarts the scheduler.
    pub(crate) fn scheduler_unreachable(reason: &str) -> Self {
        Row::working("scheduler", "reconnecting", reason)
    }

    pub(crate) fn with_percent_done(self, done: u64, total: u64) -> Self {
        let percent = (done.min(total) * 100).checked_div(total);
        Row {
            percent: percent.and_then(|percent| percent.try_into().ok()),
            ..self
        }
    }

    fn phase(&self) -> &'static str {
        match self.kind {
            None => "healthy",
            Some(WaitProgress::Working(phase)) => phase,
            Some(WaitProgress::Queued) => "queued",
            Some(WaitProgress::Pending | WaitProgress::Exceptional) => "waiting",
        }
    }
}

struct RowState {
    row: Row,
    phase_since: Instant,
    /// When the row was last idle. Slowness is measured from this time and not from `phase_since`,
    /// because a member that keeps crashing changes its phase often.
    busy_since: Instant,
    printed_phase: Option<&'static str>,
    printed_reasons: PrintedLines,
    bar: Option<ProgressBar>,
}

impl RowState {
    fn new(row: Row, now: Instant) -> Self {
        RowState {
            row,
            phase_since: now,
            busy_since: now,
            printed_phase: None,
            printed_reasons: PrintedLines::default(),
            bar: None,
        }
    }

    fn is_idle(&self) -> bool {
        matches!(self.row.kind, None | Some(WaitProgress::Queued))
    }

    fn update(&mut self, row: Row, now: Instant) {
        if self.is_idle() {
            self.busy_since = now;
        }
        if row.phase() != self.row.phase() {
            self.phase_since = now;
        }
        self.row = row;
    }

    fn shows_reason(&self, verbose: bool, now: Instant) -> bool {
        let is_slow = !self.is_idle() && now - self.busy_since >= SLOW_ROW_THRESHOLD;
        !self.row.reason.is_empty()
            && (verbose || is_slow || self.row.kind == Some(WaitProgress::Exceptional))
    }

    /// Returns the line to print in line-by-line mode, or `None` if the row's phase and reason have
    /// already been printed.
    fn next_line_to_print(&mut self, shows_reason: bool) -> Option<String> {
        let (Row { name, reason, .. }, phase) = (&self.row, self.row.phase());
        let is_new_phase = match self.row.kind {
            Some(WaitProgress::Working(_)) => self.printed_phase != Some(phase),
            None => self.printed_phase.is_some_and(|printed| printed != phase),
            Some(_) => false,
        };
        let line = if shows_reason && self.printed_reasons.insert_if_new(reason) {
            if reason.starts_with(phase) {
                format!("{name}: {reason}")
            } else {
                format!("{name}: {phase} ({reason})")
            }
        } else if is_new_phase {
            format!("{name}: {phase}")
        } else {
            return None;
        };
        self.printed_phase = Some(phase);
        Some(line)
    }

    fn draw(&self, bar: &ProgressBar, name_width: usize, shows_reason: bool) {
        let colour = match prompt_stream().target() {
            TermTarget::Stdout => Style::new(),
            _ => Style::new().for_stderr(),
        };
        let colour = match self.row.kind {
            None => colour.green(),
            Some(WaitProgress::Queued) => colour.dim(),
            Some(WaitProgress::Exceptional) => colour.yellow(),
            Some(_) => colour.cyan(),
        };
        let elapsed = if self.is_idle() {
            String::new()
        } else {
            format!("{} s", self.phase_since.elapsed().as_secs())
        };
        let template = if self.row.percent.is_some() {
            "{prefix}  {bar:20} {pos:>3}%{msg}"
        } else {
            "{prefix}{msg}"
        };
        if let Ok(style) = ProgressStyle::with_template(template) {
            bar.set_style(style);
        }
        bar.set_position(self.row.percent.unwrap_or_default().into());
        bar.set_prefix(format!(
            "{:name_width$}  {:29} {elapsed:>6}",
            self.row.name,
            colour.apply_to(self.row.phase())
        ));
        let reason = shows_reason.then(|| {
            wrap::fit_to_terminal(&prompt_stream(), &format!("\n    {}", self.row.reason))
        });
        bar.set_message(reason.unwrap_or_default());
        // Bypass indicatif's rate limit, which would leave the last rows outdated.
        bar.force_draw();
    }
}

enum DisplayMode {
    Hidden,
    Lines,
    Terminal(MultiProgress),
}

/// Returns where the progress bars are drawn. The target is hidden unless the output is a terminal
/// that can redraw.
fn draw_target() -> ProgressDrawTarget {
    ProgressDrawTarget::term(prompt_stream(), REDRAWS_PER_SECOND)
}

/// The progress display. On a terminal it redraws its rows, and clears them when it is dropped.
/// Otherwise it prints lines to stderr.
pub(crate) struct Progress {
    mode: DisplayMode,
    verbose: bool,
    rows: BTreeMap<String, RowState>,
    /// The width of the window when rows were last drawn.
    columns: u16,
}

impl Progress {
    pub(crate) fn new(json: bool, verbose: bool) -> Self {
        let terminal = draw_target();
        let target = if json {
            DisplayMode::Hidden
        } else if verbose || terminal.is_hidden() {
            // `--verbose` prints each request, which would garble rows that are redrawn.
            DisplayMode::Lines
        } else {
            DisplayMode::Terminal(MultiProgress::with_draw_target(terminal))
        };
        Progress {
            mode: target,
            verbose,
            rows: BTreeMap::new(),
            columns: 0,
        }
    }

    pub(crate) fn for_output(output: &Output) -> Self {
        Progress::new(output.json, output.verbose)
    }

    /// Creates a progress display that prints nothing unless the output is a terminal.
    pub(crate) fn on_terminal_only() -> Self {
        Progress::new(draw_target().is_hidden(), false)
    }

    /// Shows `rows` in place of all current rows.
    pub(crate) fn show(&mut self, rows: Vec<Row>) {
        if let DisplayMode::Terminal(bars) = &self.mode {
            // A window that was made narrower has wrapped the rows, so the number of lines to erase
            // is unknown. Clear the whole screen.
            let (_, columns) = prompt_stream().size();
            if columns < std::mem::replace(&mut self.columns, columns) {
                let _ = bars.suspend(|| prompt_stream().clear_screen());
            }
        }
        for line in self.update(rows, Instant::now()) {
            eprintln!("{}  {line}", utc::text(utc::now()));
        }
    }

    /// Ends the display after an unsuccessful wait, and prints the reasons of all rows that are
    /// still waiting.
    pub(crate) fn abandon(mut self) {
        if !matches!(self.mode, DisplayMode::Hidden) {
            self.clear();
            let waiting = self.rows.values().filter(|state| !state.is_idle());
            let rows = waiting.map(|state| state.row.clone()).collect();
            (self.mode, self.verbose) = (DisplayMode::Lines, true);
            self.show(rows);
        }
    }

    /// Updates the rows, and redraws them on a terminal. Returns the lines to print in line-by-line
    /// mode.
    fn update(&mut self, rows: Vec<Row>, now: Instant) -> Vec<String> {
        if rows.len() != self.rows.len()
            || rows.iter().any(|row| !self.rows.contains_key(&row.name))
        {
            self.clear();
            self.rows
                .retain(|name, _| rows.iter().any(|row| row.name == *name));
        }
        let name_width = rows
            .iter()
            .map(|row| row.name.len())
            .max()
            .unwrap_or_default();
        let (mut idle_lines, mut busy_lines) = (Vec::new(), Vec::new());
        for row in rows {
            let state = self
                .rows
                .entry(row.name.clone())
                .or_insert_with(|| RowState::new(row.clone(), now));
            state.update(row, now);
            let shows_reason = state.shows_reason(self.verbose, now);
            match &self.mode {
                DisplayMode::Hidden => {}
                DisplayMode::Lines if state.is_idle() => {
                    idle_lines.extend(state.next_line_to_print(shows_reason))
                }
                DisplayMode::Lines => {
                    busy_lines.extend(state.next_line_to_print(shows_reason))
                }
                DisplayMode::Terminal(bars) => {
                    let bar = state
                        .bar
                        .get_or_insert_with(|| bars.add(ProgressBar::new(100)))
                        .clone();
                    state.draw(&bar, name_width, shows_reason);
                }
            }
        }
        [idle_lines, busy_lines].concat()
    }

    fn clear(&mut self) {
        for bar in self.rows.values_mut().filter_map(|state| state.bar.take()) {
            bar.finish_and_clear();
        }
    }
}

impl Drop for Progress {
    fn drop(&mut self) {
        self.clear();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the progress lines that are printed for one member. `codes` lists its waiting code
    /// at each given second.
    fn lines(verbose: bool, codes: &[(u64, &str)]) -> Vec<String> {
        let mut progress = Progress {
            mode: DisplayMode::Lines,
            verbose,
            rows: BTreeMap::new(),
            columns: 0,
        };
        let start = Instant::now();
        let lines = codes.iter().flat_map(|&(second, code)| {
            let kind = progress_of(code);
            let row = Row {
                kind: (!code.is_empty()).then_some(kind),
                ..Row::new("a", kind, code)
            };
            progress.update(vec![row], start + Duration::from_secs(second))
        });
        lines.collect()
    }

    #[test]
    fn a_routine_restart_has_one_line_for_each_phase() {
        let codes = [
            (0, ""),
            (1, "one_at_a_time"),
            (100, "trying_options"),
            (101, "others_not_well"),
            (105, "moving_leader"),
            (106, "stopping"),
            (107, "own_resources_not_offered"),
            (108, "launching"),
            (109, "not_healthy"),
            (110, ""),
            (111, "not_healthy"),
            (112, ""),
        ];
        assert_eq!(
            lines(false, &codes),
            [
                "a: checking the options",
                "a: stopping",
                "a: starting",
                "a: healthy"
            ]
        );
    }

    #[test]
    fn reasons_appear_if_slow_exceptional_or_requested() {
        let crashes = [
            (0, "launching"),
            (20, "not_healthy"),
            (30, "launching"),
            (31, "launching"),
        ];
        assert_eq!(
            lines(false, &crashes),
            ["a: starting", "a: starting (launching)"]
        );
        assert_eq!(lines(false, &[(0, "back_off")]), ["a: waiting (back_off)"]);
        assert_eq!(
            lines(true, &[(0, "not_healthy")]),
            ["a: waiting (not_healthy)"]
        );
    }
}
