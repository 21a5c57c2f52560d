//! Guesses which option was meant.

use serde_json::Value as Json;

use crate::{Kind, option_table};

/// Sizes in MB, and times in seconds.
const SIZES: [(&str, f64); 4] = [
    ("k", 1.0 / 1024.0),
    ("m", 1.0),
    ("g", 1024.0),
    ("t", 1024.0 * 1024.0),
];
const TIMES: [(&str, f64); 5] = [
    ("ms", 0.001),
    ("s", 1.0),
    ("m", 60.0),
    ("h", 3600.0),
    ("d", 86_400.0),
];

/// The number that was meant by a text with a unit, such as `1GB`, or by a size in bytes. `None`
/// if the option does not take it.
pub(super) fn in_unit(kind: &Kind, given: &Json) -> Option<u64> {
    let Kind::Whole { unit, min, max } = kind else {
        return None;
    };
    let number = if let (Some(bytes), "MB") = (given.as_u64(), *unit) {
        bytes as f64 / f64::from(1 << 20)
    } else {
        let text = given.as_str()?.trim().to_ascii_lowercase();
        let digits = text.trim_end_matches(|c: char| c.is_ascii_alphabetic());
        let named = &text[digits.len()..];
        let number: f64 = digits.trim_end().parse().ok()?;
        let named = match *unit {
            "MB" => named.trim_end_matches('b').trim_end_matches('i'),
            _ => named,
        };
        let (units, own): (&[_], f64) = match *unit {
            "MB" => (&SIZES, 1.0),
            "seconds" => (&TIMES, 1.0),
            "milliseconds" => (&TIMES, 1000.0),
            _ => return None,
        };
        let (_, size) = units.iter().find(|(name, _)| *name == named)?;
        number * size * own
    };
    let is_taken = number.fract() == 0.0 && (*min as f64..=*max as f64).contains(&number);
    is_taken.then_some(number as u64)
}

/// The seconds that a text with a unit means, such as `12h`.
pub(crate) fn seconds_in(text: &str) -> Option<u64> {
    let seconds = Kind::Whole {
        unit: "seconds",
        min: 0,
        max: u64::from(u32::MAX),
    };
    in_unit(&seconds, &text.into())
}

/// The option whose name is nearest to `name`, if any is near. A right key under a
/// wrong section, or under none, counts as near.
pub(super) fn nearest_option(name: &str) -> Option<&'static str> {
    let by_name =
        option_table().filter_map(|row| Some((near(name, row.name)?, row.name)));
    // A key alone is a weaker sign than the whole name.
    let by_key = option_table()
        .filter_map(|row| Some((near(key_of(name), key_of(row.name))? + 1, row.name)));
    by_name.chain(by_key).min().map(|(_, name)| name)
}

/// The word of `words` that is nearest to `given`, if any is near.
#[must_use]
pub fn nearest_word(given: &str, words: &[&'static str]) -> Option<&'static str> {
    let near_words = words
        .iter()
        .filter_map(|word| Some((near(given, word)?, *word)));
    near_words.min().map(|(_, word)| word)
}

/// How many edits lead from `given` to `wanted`, if that is few: a third of the
/// letters may be wrong. With more, the guess would be no help.
fn near(given: &str, wanted: &str) -> Option<usize> {
    if given.len() > 4 * wanted.len() {
        return None;
    }
    let given = letters(given);
    let most = (given.chars().count() / 3).max(1);
    let edits = strsim::levenshtein(&given, &letters(wanted));
    (edits <= most).then_some(edits)
}

fn key_of(name: &str) -> &str {
    name.rsplit_once('.').map_or(name, |(_, key)| key)
}

/// Only letters and digits, in lower case: `NODE_COUNT` and `node.count` are one.
fn letters(name: &str) -> String {
    name.chars()
        .filter(|c| c.is_alphanumeric())
        .flat_map(char::to_lowercase)
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[track_caller]
    fn check(given: &str, expected: Option<&str>) {
        assert_eq!(nearest_option(given), expected, "{given:?}");
    }

    #[test]
    fn guesses_what_was_meant() {
        check("node.conut", Some("node.count"));
        check("node.counts", Some("node.count"));
        check("count", Some("node.count"));
        check("nodes.count", Some("node.count"));
        check("NODE_COUNT", Some("node.count"));
        check("etcd.clientport", Some("etcd.client_port"));
        check("service.cpus", Some("node.cpus"));
        check("node.memory", Some("node.mem"));
        check("something.else", None);
        check("", None);
    }

    #[test]
    fn units_are_understood() {
        #[track_caller]
        fn check(option: &str, given: Json, expected: Option<u64>) {
            let kind = &crate::find_option(option).unwrap().kind;
            assert_eq!(in_unit(kind, &given), expected, "{option} = {given}");
        }
        check("node.mem", "1GB".into(), Some(1024));
        check("node.disk", "10 GiB".into(), Some(10_240));
        check("node.disk", "10G".into(), Some(10_240));
        check("etcd.quota", 4_294_967_296_u64.into(), Some(4096));
        check("etcd.auto_compaction_period", "1h".into(), Some(3600));
        check("etcd.heartbeat_interval", "0.1s".into(), Some(100));
        check("node.mem", "1h".into(), None);
        check("node.mem", "much".into(), None);
        check("node.mem", "1kb".into(), None);
        check("node.count", "3GB".into(), None);
        check("node.mem", 7.into(), None);
    }
}
