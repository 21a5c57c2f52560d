//! The syntax of backup ids: that of a full backup, then perhaps `_rREVISION` or `_tMILLISECONDS` for a
//! moment of the continuous backup, then perhaps `_unleased`.

use etcd_keys::rewriting::Leases;

/// Stands for the id of the newest backup.
pub const LATEST: &str = "latest";
/// Appended to an id for the same data without leases and their keys.
pub const UNLEASED: &str = "_unleased";

/// A moment of the continuous backup, as an operator asks for it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Point {
    /// A revision of etcd.
    Revision(i64),
    /// In milliseconds since 1970.
    Time(u64),
}

impl Point {
    /// The id of this moment on the timeline of a full backup.
    #[must_use]
    pub fn id(self, backup: &str) -> String {
        match self {
            Point::Revision(revision) => format!("{backup}_r{revision}"),
            Point::Time(at_ms) => format!("{backup}_t{at_ms}"),
        }
    }
}

/// The id of the full backup behind an id, and what follows it.
#[must_use]
pub fn split(id: &str) -> (&str, &str) {
    id.split_at(id.find('_').unwrap_or(id.len()))
}

/// The full backup, the moment and the treatment of leases, unless the id has an unknown suffix.
#[must_use]
pub fn parse(id: &str) -> Option<(&str, Option<Point>, Leases)> {
    let (backup, suffix) = split(id);
    let (point, leases) = match suffix.strip_suffix(UNLEASED) {
        Some(rest) => (rest, Leases::Drop),
        None => (suffix, Leases::Keep),
    };
    let point = match point.split_at_checked(2) {
        None if point.is_empty() => None,
        Some(("_r", revision)) => Some(Point::Revision(revision.parse().ok()?)),
        Some(("_t", at_ms)) => Some(Point::Time(at_ms.parse().ok()?)),
        _ => return None,
    };
    Some((backup, point, leases))
}

/// Whether an id names a moment of the continuous backup.
#[must_use]
pub fn is_moment(id: &str) -> bool {
    matches!(parse(id), Some((_, Some(_), _)))
}

/// Whether a word is `latest` or starts like `20261218-014000`, and so is no key and no file.
#[must_use]
pub fn is_id(word: &str) -> bool {
    let backup = split(word).0;
    let shape = backup.replace(|it: char| it.is_ascii_digit(), "0");
    backup == LATEST || shape == "00000000-000000"
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_id_is_parsed_as_it_was_written() {
        assert_eq!(parse(LATEST), Some((LATEST, None, Leases::Keep)));
        for point in [Point::Revision(9), Point::Time(7500)] {
            let id = point.id(LATEST);
            assert_eq!(parse(&id), Some((LATEST, Some(point), Leases::Keep)));
            let id = id + UNLEASED;
            assert_eq!(parse(&id), Some((LATEST, Some(point), Leases::Drop)));
        }
        for id in ["latest_", "latest_r", "latest_x9", "latest_t-1", "latest_é"] {
            assert_eq!(parse(id), None, "{id}");
        }
    }
}
