//! Times in backups are milliseconds since 1970, in UTC.

use jiff::Timestamp;
use jiff::civil::DateTime;
use jiff::tz::Offset;

/// A time beyond the year 9999 becomes the last one that has a date.
pub(crate) fn date_time(at_ms: u64) -> DateTime {
    let at = i64::try_from(at_ms)
        .ok()
        .and_then(|ms| Timestamp::from_millisecond(ms).ok());
    Offset::UTC.to_datetime(at.unwrap_or(Timestamp::MAX))
}

/// `None` if the text does not have this `strftime` format, or is a time before 1970.
pub(crate) fn parse_ms(format: &str, text: &str) -> Option<u64> {
    let time = DateTime::strptime(format, text).ok()?;
    Offset::UTC
        .to_timestamp(time)
        .ok()?
        .as_millisecond()
        .try_into()
        .ok()
}
