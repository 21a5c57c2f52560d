//! When something is done again and again.

use std::ops::RangeInclusive;

use croner::Cron;
use croner::errors::CronError;
use croner::parser::CronParser;
use jiff::Timestamp;
use jiff::tz::TimeZone;

use crate::load::seconds_in;

/// The time between two runs, in seconds: a minute to a year.
const SECONDS: RangeInclusive<u64> = 60..=31_536_000;

/// A time for people.
const SHOWN: &str = "%Y-%m-%d %H:%M";

/// When something is done again and again.
#[derive(Clone, Debug)]
pub enum Schedule {
    /// So many seconds after the last time.
    Every(u64),
    /// At the times of a cron pattern, in the time zone of its `CRON_TZ=` prefix, or else in UTC.
    At(Box<Cron>, TimeZone),
}

impl Schedule {
    /// The next time of a schedule after `last_ms`. Cron times until `missed_ms` are skipped.
    pub fn next_due(text: &str, last_ms: u64, missed_ms: u64) -> Option<u64> {
        match Schedule::new(text).ok()? {
            interval @ Schedule::Every(_) => interval.next_after(last_ms),
            cron => cron.next_after(last_ms.max(missed_ms)),
        }
    }

    /// Understands the text of an option.
    ///
    /// # Errors
    ///
    /// What is wrong with it, and what was probably meant.
    pub fn new(text: &str) -> Result<Self, String> {
        let text = text.trim();
        let has_zone = text.starts_with("CRON_TZ=") || text.starts_with("TZ=");
        let pattern_at = text.find(' ').filter(|_| has_zone).map_or(0, |at| at + 1);
        let (prefix, text) = text.split_at(pattern_at);
        let zone = prefix.trim().split_once('=').map(|(_, name)| {
            TimeZone::get(name)
                .map_err(|_| format!("{name} is not a time zone such as Europe/Berlin"))
        });
        let schedule = understood(text.trim()).map_err(|why| match likely(text) {
            Some(meant) => format!("{why}; did you mean {prefix}{meant}?"),
            None => why,
        })?;
        Ok(match (schedule, zone.transpose()?) {
            (Schedule::At(cron, _), Some(zone)) => Schedule::At(cron, zone),
            (schedule, _) => schedule,
        })
    }

    /// The first time after another one, both in milliseconds since 1970. None if there is none.
    #[must_use]
    pub fn next_after(&self, at_ms: u64) -> Option<u64> {
        match self {
            Schedule::Every(seconds) => Some(at_ms + seconds * 1000),
            Schedule::At(cron, zone) => {
                let at = Timestamp::from_millisecond(at_ms.try_into().ok()?).ok()?;
                let next = cron
                    .find_next_occurrence(&at.to_zoned_datetime(zone.clone()), false)
                    .ok()?;
                next.timestamp().as_millisecond().try_into().ok()
            }
        }
    }

    /// All times after another one, in milliseconds since 1970.
    pub fn times_after(&self, at_ms: u64) -> impl Iterator<Item = u64> {
        std::iter::successors(self.next_after(at_ms), |at| self.next_after(*at))
    }

    /// The next three times for people, in UTC.
    #[must_use]
    pub fn shown_after(&self, at_ms: u64) -> String {
        let times = self.times_after(at_ms).take(3).filter_map(|at| {
            let at = Timestamp::from_millisecond(at.try_into().ok()?).ok()?;
            Some(at.strftime(SHOWN).to_string())
        });
        times.collect::<Vec<String>>().join(", ") + " UTC"
    }
}

fn understood(text: &str) -> Result<Schedule, String> {
    if let Some(interval) = text.strip_prefix("@every ") {
        let interval = humantime::parse_duration(interval.trim());
        let interval =
            interval.map_err(|_| "@every needs a duration such as 6h or 1h30m")?;
        return understood(&interval.as_secs().to_string());
    }
    let (least, most) = SECONDS.into_inner();
    if let Ok(seconds) = text.trim().parse::<i64>() {
        return match u64::try_from(seconds) {
            Ok(seconds) if (least..=most).contains(&seconds) => {
                Ok(Schedule::Every(seconds))
            }
            _ => Err(format!("allowed: from {least} to {most} seconds")),
        };
    }
    let fields = text.split_whitespace().count();
    // With a sixth field, a pattern could mean every second.
    if fields != 5 && !text.starts_with('@') {
        return Err(format!(
            "allowed: a number of seconds, or a cron pattern with 5 fields for minute, hour, day, \
             month and weekday, such as 0 3 * * *. This one has {fields}"
        ));
    }
    let cron = parse_cron(text).map_err(|why| {
        wrong_field(text).unwrap_or_else(|| {
            let why = why.to_string();
            format!("the cron pattern is wrong: {}", why.trim_end_matches('.'))
        })
    })?;
    let schedule = Schedule::At(Box::new(cron), TimeZone::UTC);
    match schedule.next_after(0) {
        Some(_) => Ok(schedule),
        None => Err("the cron pattern has no such day".to_owned()),
    }
}

/// Also accepts `0/30` and `@midnight`, as Go's cron libraries do.
fn parse_cron(text: &str) -> Result<Cron, CronError> {
    let text = if text == "@midnight" { "@daily" } else { text };
    CronParser::builder()
        .sloppy_ranges(true)
        .build()
        .parse(text)
}

/// The field that is wrong by itself.
fn wrong_field(text: &str) -> Option<String> {
    const FIELDS: [(&str, &str); 5] = [
        ("minute", "0 to 59"),
        ("hour", "0 to 23"),
        ("day", "1 to 31"),
        ("month", "1 to 12"),
        ("weekday", "0 to 7"),
    ];
    let mut fields = text.split_whitespace().zip(FIELDS).enumerate();
    fields.find_map(|(place, (field, (name, range)))| {
        let mut alone = ["*"; FIELDS.len()];
        alone[place] = field;
        let is_wrong = parse_cron(&alone.join(" ")).is_err();
        is_wrong.then(|| format!("the {name} {field} is wrong; allowed: {range}"))
    })
}

/// What was probably meant: `daily`, `3:00`, `12h`, or a pattern of another program.
fn likely(text: &str) -> Option<String> {
    let text = text.trim().to_ascii_lowercase();
    let time = text.split_once(':').and_then(|(hour, minute)| {
        let (hour, minute): (u8, u8) = (hour.parse().ok()?, minute.parse().ok()?);
        Some(format!("{minute} {hour} * * *"))
    });
    let text = text.replace('?', "*");
    let fields: Vec<&str> = text.split_whitespace().collect();
    let pattern = match fields.len() {
        // Some programs have seconds before them, or a year behind them.
        6 | 7 if !fields[0].contains('=') => Some(fields[1..6].join(" ")),
        4 => Some(format!("{} *", fields.join(" "))),
        _ => None,
    };
    let seconds = seconds_in(&text).map(|seconds| seconds.to_string());
    let named = Some(format!("@{text}"));
    let mut all = [time, seconds, pattern, named].into_iter().flatten();
    all.find(|meant| understood(meant).is_ok())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_next_time() {
        let check = |text: &str, from: &str, expected: &str| {
            let at = |text: &str| {
                let at: Timestamp = text.parse().unwrap();
                u64::try_from(at.as_millisecond()).unwrap()
            };
            let next = Schedule::new(text).unwrap().next_after(at(from));
            assert_eq!(next, Some(at(expected)), "{text}");
        };
        check("0 3 * * *", "2026-12-18T02:59:59Z", "2026-12-18T03:00:00Z");
        check("0 3 * * *", "2026-12-18T03:00:00Z", "2026-12-19T03:00:00Z");
        check(
            "*/30 * * * *",
            "2026-12-18T03:01:00Z",
            "2026-12-18T03:30:00Z",
        );
        for (text, next) in [
            ("0/30 * * * *", "2026-12-18T03:30:00Z"),
            ("1 2/2 * * *", "2026-12-18T04:01:00Z"),
            // A step from one weekday ends on Saturday. The 18th is a Friday.
            ("0 3 * * 1/2", "2026-12-21T03:00:00Z"),
            ("0 3 * * 1-7/2", "2026-12-20T03:00:00Z"),
            ("@midnight", "2026-12-19T00:00:00Z"),
            ("@every 1h30m", "2026-12-18T04:31:00Z"),
            ("CRON_TZ=Europe/Berlin 0 3 * * *", "2026-12-19T02:00:00Z"),
            ("TZ=Europe/Berlin 0 3 1 7 *", "2027-07-01T01:00:00Z"),
        ] {
            check(text, "2026-12-18T03:01:00Z", next);
        }
        // The clocks skip 2:30 that night.
        check(
            "CRON_TZ=Europe/Berlin 30 2 * * *",
            "2027-03-27T12:00:00Z",
            "2027-03-28T01:00:00Z",
        );
        check("@weekly", "2026-12-18T03:01:00Z", "2026-12-20T00:00:00Z");
        check("3600", "2026-12-18T03:01:00Z", "2026-12-18T04:01:00Z");
    }

    #[test]
    fn the_next_three_times() {
        let schedule = Schedule::new("0 3 * * *").unwrap();
        let expected = "1970-01-01 03:00, 1970-01-02 03:00, 1970-01-03 03:00 UTC";
        assert_eq!(schedule.shown_after(0), expected);
    }

    #[test]
    fn what_is_no_schedule() {
        for (text, expected) in [
            ("", "This one has 0"),
            ("59", "from 60 to 31536000 seconds"),
            ("-1", "from 60 to 31536000 seconds"),
            ("31536001", "from 60 to 31536000 seconds"),
            ("CRON_TZ=Berlin 0 3 * * *", "Berlin is not a time zone"),
            (
                "CRON_TZ=Asia/Tokyo 3:00",
                "did you mean CRON_TZ=Asia/Tokyo 0 3 * * *?",
            ),
            ("@every 5s", "from 60 to"),
            ("daily", "did you mean @daily?"),
            ("03:30", "did you mean 30 3 * * *?"),
            ("12h", "did you mean 43200?"),
            ("0 0 3 * * ?", "did you mean 0 3 * * *?"),
            ("0 3 * *", "This one has 4; did you mean 0 3 * * *?"),
            ("61 * * * *", "the minute 61 is wrong; allowed: 0 to 59"),
            ("0 3 * 13 *", "the month 13 is wrong; allowed: 1 to 12"),
            ("0 0 30 2 *", "no such day"),
            ("* * * * * *", "This one has 6"),
        ] {
            let why = Schedule::new(text).unwrap_err();
            assert!(why.contains(expected), "{text}: {why}");
        }
    }
}
