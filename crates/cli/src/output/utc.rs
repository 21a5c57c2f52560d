//! Moments as people write them, in UTC.

use jiff::Timestamp;

/// The present moment, in milliseconds since the Unix epoch.
pub(crate) fn now() -> u64 {
    Timestamp::now()
        .as_millisecond()
        .try_into()
        .unwrap_or_default()
}

/// `2026-11-21T10:11:12.345Z`, from milliseconds since the Unix epoch.
pub(crate) fn text(millis: u64) -> String {
    let millis = millis.try_into().unwrap_or(i64::MAX);
    let moment = Timestamp::from_millisecond(millis).unwrap_or(Timestamp::MAX);
    format!("{moment:.3}")
}

/// A warning for an age such as `10M`, which is easily meant as minutes.
pub(crate) fn months_warning(age: &str) -> Option<String> {
    let has_months = age
        .split(|letter: char| !letter.is_alphabetic())
        .any(|unit| unit == "M");
    let at_ms = parse(age).ok().filter(|_| has_months)?;
    Some(format!(
        "M means months, so {age} is {}. Minutes are m",
        text(at_ms)
    ))
}

/// Milliseconds since the Unix epoch, from RFC 3339 or from an age such as `10m`.
pub(crate) fn parse(text: &str) -> Result<u64, String> {
    let age = humantime::parse_duration(text.trim_end_matches(" ago")).ok();
    let age = age.and_then(|it| now().checked_sub(it.as_millis().try_into().ok()?));
    let time = || {
        text.parse::<Timestamp>()
            .ok()?
            .as_millisecond()
            .try_into()
            .ok()
    };
    age.or_else(time).ok_or_else(|| {
        "must be a time with its zone, such as 2026-11-21T10:11:12Z, or an age such as 10m".to_owned()
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn zones_are_read_as_other_tools_print_them() {
        for time in [
            "2026-11-21 11:11:12.345678+01",
            "2026-11-21T11:11:12.345+0100",
            "2026-11-21T11:11:12.345+01:00",
            "2026-11-21t10:11:12.345z",
        ] {
            assert_eq!(
                parse(time).map(text).as_deref(),
                Ok("2026-11-21T10:11:12.345Z"),
                "{time}"
            );
        }
        assert!(parse("2026-11-21 10:11:12").is_err());
    }

    #[test]
    fn only_a_capital_m_gets_a_warning() {
        assert_eq!(
            ["10M", "1h5M ago", "10m", "10months"]
                .map(|age| months_warning(age).is_some()),
            [true, true, false, false]
        );
    }
}
