//! Moments as people write them, in UTC.

use chrono::{DateTime, SecondsFormat, Utc};

/// The present moment, in milliseconds since the Unix epoch.
pub(crate) fn now() -> u64 {
    Utc::now().timestamp_millis().try_into().unwrap_or_default()
}

/// `2026-11-21T10:11:12.345Z`, from milliseconds since the Unix epoch.
pub(crate) fn text(millis: u64) -> String {
    let moment = millis.try_into().ok();
    let moment = moment.and_then(DateTime::from_timestamp_millis);
    let moment = moment.unwrap_or(DateTime::<Utc>::MAX_UTC);
    moment.to_rfc3339_opts(SecondsFormat::Millis, true)
}

/// Milliseconds since the Unix epoch, from RFC 3339 or from an age such as `10m`.
pub(crate) fn parse(text: &str) -> Result<u64, String> {
    let age = humantime::parse_duration(text.trim_end_matches(" ago")).ok();
    let age = age.and_then(|it| now().checked_sub(it.as_millis().try_into().ok()?));
    let time = || {
        DateTime::parse_from_rfc3339(text)
            .ok()?
            .timestamp_millis()
            .try_into()
            .ok()
    };
    age.or_else(time).ok_or_else(|| {
        "must be a time with its zone, such as 2026-11-21T10:11:12Z, or an age such as 10m".to_owned()
    })
}
