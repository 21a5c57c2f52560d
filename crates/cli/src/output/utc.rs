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
