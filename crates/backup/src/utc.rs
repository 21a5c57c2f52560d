//! Converts between UTC dates and the times in backups, which are milliseconds since 1970.

use jiff::Timestamp;
use jiff::civil::DateTime;
use jiff::tz::Offset;

/// Converts milliseconds since 1970 to a UTC date and time. A time beyond the year 9999 is clamped
/// to the latest representable time.
pub(crate) fn date_time(at_ms: u64) -> DateTime {
    let at = i64::try_from(at_ms)
        .ok()
        .and_then(|ms| Timestamp::from_millisecond(ms).ok());
    Offset::UTC.to_datetime(at.unwrap_or(Timestamp::MAX))
}

/// Parses a UTC time in the `strftime` format `format` to milliseconds since 1970. Returns `None`
/// if the text does not match, or is a time before 1970.
pub(crate) fn parse_ms(format: &str, text: &str) -> Option<u64> {
    let time = DateTime::strptime(format, text).ok()?;
    Offset::UTC
        .to_timestamp(time)
        .ok()?
        .as_millisecond()
        .try_into()
        .ok()
}
