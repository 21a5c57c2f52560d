//! The samples of one benchmark result and of its baseline, and how they are summarized.

use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::{Goal, Row};

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Unit {
    Seconds,
    Milliseconds,
    Megabytes,
    SecondsPerGigabyte,
    PercentOfCore,
    Count,
}

impl Unit {
    fn suffix(self) -> &'static str {
        match self {
            Unit::Seconds => " s",
            Unit::Milliseconds => " ms",
            Unit::Megabytes => " MB",
            Unit::SecondsPerGigabyte => " s per GB",
            Unit::PercentOfCore => "% of a core",
            Unit::Count => "",
        }
    }

    fn format_number(self, value: f64) -> String {
        let decimals = match value.abs() {
            _ if self == Unit::Count => 0,
            ..0.1 => 3,
            ..1.0 => 2,
            ..100.0 => 1,
            _ => 0,
        };
        format!("{value:.decimals$}")
    }

    /// Formats the median of the samples. If there are several samples, adds their range and count.
    fn summary(self, samples: &[f64], shows_mean: bool) -> String {
        let mut averages =
            format!("{}{}", self.format_number(median(samples)), self.suffix());
        if shows_mean {
            averages += &format!(
                ", mean {}{}",
                self.format_number(mean(samples)),
                self.suffix()
            );
        }
        if samples.len() == 1 {
            return averages;
        }
        let min = samples.iter().copied().fold(f64::INFINITY, f64::min);
        let max = samples.iter().copied().fold(f64::NEG_INFINITY, f64::max);
        format!(
            "{averages} ({} to {}, n = {})",
            self.format_number(min),
            self.format_number(max),
            samples.len()
        )
    }
}

#[derive(Debug, Serialize, Deserialize)]
struct Baseline {
    name: String,
    samples: Vec<f64>,
}

/// One benchmark result, which becomes a row in `docs/reference/benchmarks.md`.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Measurement {
    /// The name of the result, shown in the first column of the table.
    pub(crate) figure: String,
    unit: Unit,
    samples: Vec<f64>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    baseline: Option<Baseline>,
    /// Whether the mean is shown beside the median. The median alone is misleading for bimodal
    /// samples.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    shows_means: bool,
    /// The limit that the result should meet. It is not stored, because the published tables show
    /// no limits.
    #[serde(skip)]
    goal: Option<Goal>,
}

impl Measurement {
    pub(crate) fn new(
        figure: impl Into<String>,
        unit: Unit,
        samples: impl IntoIterator<Item = f64>,
    ) -> Self {
        Measurement {
            figure: figure.into(),
            unit,
            samples: rounded(samples),
            baseline: None,
            shows_means: false,
            goal: None,
        }
    }

    pub(crate) fn from_durations(figure: impl Into<String>, times: &[Duration]) -> Self {
        Measurement::new(figure, Unit::Seconds, seconds(times))
    }

    /// Adds a baseline with the same unit.
    pub(crate) fn with_baseline(
        mut self,
        name: &str,
        samples: impl IntoIterator<Item = f64>,
    ) -> Self {
        self.baseline = Some(Baseline {
            name: name.to_owned(),
            samples: rounded(samples),
        });
        self
    }

    pub(crate) fn with_means(mut self) -> Self {
        self.shows_means = true;
        self
    }

    pub(crate) fn with_goal(mut self, text: &'static str, met: bool) -> Self {
        self.goal = Some(Goal { text, met });
        self
    }

    /// Sets the goal that the result exceeds its `published` value by no more than the margin of
    /// [`Goal::near`]. The result is the ratio to the baseline if there is a baseline, and the
    /// median otherwise.
    pub(crate) fn with_goal_near(mut self, published: f64) -> Self {
        self.goal = Some(Goal::near(
            published,
            self.ratio().unwrap_or(median(&self.samples)),
        ));
        self
    }

    /// Returns the median of the samples divided by the median of the baseline, or `None` without a
    /// baseline.
    pub(crate) fn ratio(&self) -> Option<f64> {
        let baseline = self.baseline.as_ref()?;
        Some(median(&self.samples) / median(&baseline.samples))
    }

    /// Returns the table cells for the measured value, the baseline, and their ratio.
    pub(crate) fn cells(&self) -> [String; 3] {
        let baseline = self.baseline.as_ref().map(|baseline| {
            format!(
                "{}: {}",
                baseline.name,
                self.unit.summary(&baseline.samples, self.shows_means)
            )
        });
        let ratio = self.ratio().filter(|ratio| ratio.is_finite());
        let mut ratio = ratio.map(|ratio| format!("{ratio:.2}")).unwrap_or_default();
        if self.shows_means
            && let Some(baseline) = &self.baseline
        {
            ratio += &format!(
                ", means {:.2}",
                mean(&self.samples) / mean(&baseline.samples)
            );
        }
        [
            self.unit.summary(&self.samples, self.shows_means),
            baseline.unwrap_or_default(),
            ratio,
        ]
    }

    pub(crate) fn row(&self) -> Row {
        let cells = self.cells().into_iter().filter(|cell| !cell.is_empty());
        Row {
            figure: self.figure.clone(),
            measured: cells.collect::<Vec<_>>().join("; "),
            goal: self.goal,
        }
    }
}

pub(crate) fn seconds(times: &[Duration]) -> impl Iterator<Item = f64> {
    times.iter().map(Duration::as_secs_f64)
}

pub(crate) fn milliseconds(times: &[Duration]) -> impl Iterator<Item = f64> {
    seconds(times).map(|seconds| seconds * 1000.0)
}

/// Rounds the samples to three decimals, which keeps the file of samples readable.
fn rounded(samples: impl IntoIterator<Item = f64>) -> Vec<f64> {
    samples
        .into_iter()
        .map(|sample| (sample * 1000.0).round() / 1000.0)
        .collect()
}

fn mean(samples: &[f64]) -> f64 {
    samples.iter().sum::<f64>() / samples.len() as f64
}

/// Returns the median, which for an even number of samples is the mean of the middle two. Returns
/// NaN if there are no samples, so that no limit is met.
fn median(samples: &[f64]) -> f64 {
    let mut sorted = samples.to_vec();
    sorted.sort_by(f64::total_cmp);
    match sorted.len() {
        0 => f64::NAN,
        count => sorted[(count - 1) / 2].midpoint(sorted[count / 2]),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_limit_can_be_missed() {
        let without_baseline =
            |samples: &[f64]| Measurement::new("", Unit::Megabytes, samples.to_vec());
        for (measurement, is_met) in [
            (without_baseline(&[1.0, 3.0, 90.0]), true),
            (without_baseline(&[3.1]), false),
            (without_baseline(&[]), false),
            (without_baseline(&[30.0]).with_baseline("", [10.0]), true),
            (without_baseline(&[1.0]).with_baseline("", [0.3]), false),
        ] {
            let row = measurement.with_goal_near(2.0).row();
            assert_eq!(row.goal.unwrap().met, is_met, "{row}");
        }
    }

    #[test]
    fn samples_with_two_modes_show_their_means() {
        let measurement = Measurement::new("", Unit::Seconds, [1.0, 1.0, 4.0])
            .with_baseline("by hand", [1.0, 7.0, 7.0])
            .with_means();
        assert_eq!(
            measurement.cells(),
            [
                "1.0 s, mean 2.0 s (1.0 to 4.0, n = 3)",
                "by hand: 7.0 s, mean 5.0 s (1.0 to 7.0, n = 3)",
                "0.14, means 0.40"
            ]
        );
    }
}
