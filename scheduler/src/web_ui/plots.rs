//! Plots of the service's health and load over the last hours, with operator requests and leader
//! changes marked on the time axis.

use std::sync::Arc;

use etcd_api::{Event, What};
use maud::{Html, html};

use super::quantities::{bytes, timestamp};
use crate::telemetry::history::Sample;

/// The size of a plot, in SVG user units.
const WIDTH: u64 = 720;
const HEIGHT: u64 = 48;
/// The width of a bucket of samples, in SVG user units. Only the lowest and the highest sample in
/// each bucket are drawn.
const BUCKET_WIDTH: u64 = 3;

/// The line is interrupted where samples are further apart than this, which means that the
/// scheduler was down.
const MAX_SAMPLE_GAP_MS: u64 = 100_000;

const HOUR_MS: u64 = 3_600_000;
/// The time ranges that a plot can show, with their headings. The shortest range that contains all
/// samples is used.
const SPANS: [(u64, &str); 4] = [
    (HOUR_MS / 6, "The last 10 minutes"),
    (HOUR_MS, "The last hour"),
    (6 * HOUR_MS, "The last 6 hours"),
    (24 * HOUR_MS, "The last 24 hours"),
];

/// The time range that the plots show.
#[derive(Clone, Copy)]
struct Span {
    from_ms: u64,
    length_ms: u64,
}

impl Span {
    fn x_position(self, at_ms: u64) -> Option<u64> {
        let x_position = at_ms.checked_sub(self.from_ms)? * WIDTH / self.length_ms;
        (x_position <= WIDTH).then_some(x_position)
    }
}

/// Returns the heading for the time range, such as "The last hour", and the plots.
pub(super) fn render(
    samples: &[Sample],
    events: &[Arc<Event>],
    now_ms: u64,
) -> (&'static str, Html) {
    let oldest = samples.first().map_or(now_ms, |sample| sample.at.0);
    let covers_all_samples =
        |(length_ms, _): &&(u64, &str)| now_ms.saturating_sub(oldest) <= *length_ms;
    let &(length_ms, name) = SPANS.iter().find(covers_all_samples).unwrap_or(&SPANS[3]);
    let span = Span {
        from_ms: now_ms.saturating_sub(length_ms),
        length_ms,
    };
    let marks = event_markers(span, events);
    let healthy = |sample: &Sample| Some(u64::from(sample.healthy));
    let fsync_us = |sample: &Sample| sample.log_write_us.map(u64::from);
    let milliseconds = |value: u64| format!("{}.{} ms", value / 1000, value / 100 % 10);
    let plots = html! {
        @if samples.len() < 3 {
            p.faint { "The scheduler takes a sample each half minute. The first ones come soon." }
        } @else {
            (plot("Healthy voters", samples, span, &marks, healthy, |it| it.to_string()))
            (plot("Requests", samples, span, &marks, |it| it.requests_per_s.map(u64::from), |it| format!("{it}/s")))
            (plot("WAL fsync, slowest member", samples, span, &marks, fsync_us, milliseconds))
            (plot("Largest database", samples, span, &marks, |it| Some(it.database_bytes), bytes))
            p.faint {
                svg.key viewBox="0 0 4 12" aria-hidden="true" { (vertical_line("asked", 2, 12)) }
                " an operator asked for something "
                svg.key viewBox="0 0 4 12" aria-hidden="true" { (vertical_line("moved", 2, 12)) }
                " leader change"
            }
        }
    };
    (name, plots)
}

fn vertical_line(kind: &str, x_position: u64, height: u64) -> Html {
    html! { line class=(kind) x1=(x_position) x2=(x_position) y1="0" y2=(height) {} }
}

fn event_markers(span: Span, events: &[Arc<Event>]) -> Html {
    let marked = events.iter().filter_map(|event| {
        let kind = match &event.what {
            What::OperatorRequest { taken: true, .. } | What::OptionsChanged { .. } => {
                "asked"
            }
            What::LeaderMoved { from: Some(_), .. } => "moved",
            _ => return None,
        };
        Some((kind, span.x_position(event.at_ms)?, &event.text))
    });
    html! {
        @for (kind, x_position, text) in marked {
            g { title { (text) } (vertical_line(kind, x_position, HEIGHT)) }
        }
    }
}

fn plot(
    name: &str,
    samples: &[Sample],
    span: Span,
    marks: &Html,
    value: impl Fn(&Sample) -> Option<u64>,
    format_value: impl Fn(u64) -> String,
) -> Html {
    let values = samples
        .iter()
        .filter_map(|sample| Some((span.x_position(sample.at.0)?, value(sample)?)));
    let values: Vec<(u64, u64)> = values.collect();
    let (lowest, highest) = values
        .iter()
        .fold((u64::MAX, 0), |(low, high), (_, value)| {
            (low.min(*value), high.max(*value))
        });
    let Some((_, newest)) = values.last() else {
        return html! {};
    };
    let gap = (MAX_SAMPLE_GAP_MS * WIDTH / span.length_ms).max(2 * BUCKET_WIDTH);
    let (newest, lowest, top) = (
        format_value(*newest),
        format_value(lowest),
        format_value(highest),
    );
    let text = format!("last {newest}, lowest {lowest}, highest {top}");
    html! {
        figure.plot {
            figcaption { (name) ": " span.faint { (text) } }
            div.scale aria-hidden="true" { span { (top) } span { "0" } }
            svg viewBox={ "0 0 " (WIDTH) " " (HEIGHT) } preserveAspectRatio="none" role="img"
                aria-label={ (name) ": " (text) } {
                (marks)
                path d=(path(&values, highest, gap)) {}
            }
            div.axis aria-hidden="true" {
                @for half in 0..=2 { (timestamp(span.from_ms + half * span.length_ms / 2, span.from_ms + span.length_ms)) }
            }
        }
    }
}

/// Returns the SVG path through the points. The line is interrupted where two points are more than
/// `longest_gap` apart.
fn path(values: &[(u64, u64)], highest: u64, longest_gap: u64) -> String {
    let mut path = String::new();
    let mut last_x = None;
    let extremes = values
        .chunk_by(|left, right| left.0 / BUCKET_WIDTH == right.0 / BUCKET_WIDTH)
        .flat_map(|bucket| {
            let (lowest, highest) = (
                bucket.iter().map(|point| point.1).min(),
                bucket.iter().map(|point| point.1).max(),
            );
            let mut bucket_extremes: Vec<_> = bucket
                .iter()
                .filter(|point| [lowest, highest].contains(&Some(point.1)))
                .collect();
            bucket_extremes.dedup_by_key(|point| point.1);
            bucket_extremes
        });
    for (x_position, value) in extremes {
        // The subtraction saturates, because the clock may have been set back between two samples.
        let gap = last_x.map(|last_x| x_position.saturating_sub(last_x));
        let height = HEIGHT - 2 - value * (HEIGHT - 4) / highest.max(1);
        let command = if gap.is_some_and(|gap| gap <= longest_gap) {
            'L'
        } else {
            'M'
        };
        path.push_str(&format!("{command}{x_position} {height}"));
        last_x = Some(*x_position);
    }
    path
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lines_have_gaps() {
        let values = [(0, 3), (1, 3), (4, 0), (300, 3), (303, 3)];
        assert_eq!(path(&values, 3, 6), "M0 2L4 46M300 2L303 2");
        assert_eq!(path(&[(0, 0)], 0, 6), "M0 46");
    }
    #[test]
    fn a_short_dip_is_drawn() {
        assert_eq!(path(&[(0, 3), (1, 0), (2, 3)], 3, 6), "M0 2L1 46L2 2");
    }
}
