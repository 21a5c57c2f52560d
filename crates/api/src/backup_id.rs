//! The syntax of backup ids: that of a full backup, then perhaps `_rREVISION` or `_tMILLISECONDS` for a
//! moment of the continuous backup, then perhaps `_unleased`, then perhaps `_users-MILLISECONDS` for the users that a
//! restore has saved at that time.
//!
//! The request for a restore may instead end with `_leased` and with a [`UserChoice`], which are no part of an id.

use clap::ValueEnum;
use clap::builder::PossibleValue;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use etcd_keys::rewriting::Leases;

/// Stands for the id of the newest backup.
pub const LATEST: &str = "latest";
/// Appended to an id for the same data without leases and their keys.
pub const UNLEASED: &str = "_unleased";

/// Appended to the request for a restore with `--with-leased`, before its [`UserChoice`].
pub const WITH_LEASED: &str = "_leased";

/// Precedes a [`UserChoice`], or the time of saved users.
const USERS: &str = "_users-";

/// Whose users and roles a restored cluster gets.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum UserChoice {
    /// The users and roles of the cluster that the restore replaces.
    Current,
    /// The users and roles in the backup.
    Backup,
}

impl UserChoice {
    /// The value of `--users`.
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            UserChoice::Current => "current",
            UserChoice::Backup => "backup",
        }
    }

    /// From a value of `--users`.
    #[must_use]
    pub fn parse(word: &str) -> Option<Self> {
        let all = [UserChoice::Current, UserChoice::Backup];
        all.into_iter().find(|choice| choice.as_str() == word)
    }
}

/// The derive would add a list of the variants' doc comments to `--help`.
impl ValueEnum for UserChoice {
    fn value_variants<'a>() -> &'a [Self] {
        &[UserChoice::Current, UserChoice::Backup]
    }

    fn to_possible_value(&self) -> Option<PossibleValue> {
        Some(self.as_str().into())
    }
}

/// The request to restore an id or a URL with these users.
#[must_use]
pub fn with_user_choice(backup: &str, choice: Option<UserChoice>) -> String {
    match choice {
        Some(choice) => format!("{backup}{USERS}{}", choice.as_str()),
        None => backup.to_owned(),
    }
}

/// The reverse of [`with_user_choice`].
#[must_use]
pub fn split_user_choice(request: &str) -> (&str, Option<UserChoice>) {
    split_users(request, UserChoice::parse)
}

/// The id or URL in a request without its [`UserChoice`], and whether the operator has chosen to keep leased keys.
#[must_use]
pub fn split_with_leased(request: &str) -> (&str, bool) {
    match request.strip_suffix(WITH_LEASED) {
        Some(id) => (id, true),
        None => (request, false),
    }
}

/// The id of the same keys with the users that were saved at this time, in milliseconds since 1970.
#[must_use]
pub fn with_saved_users(id: &str, saved_at_ms: u64) -> String {
    format!("{id}{USERS}{saved_at_ms}")
}

/// The reverse of [`with_saved_users`].
#[must_use]
pub fn split_saved_users(id: &str) -> (&str, Option<u64>) {
    split_users(id, |digits| digits.parse().ok())
}

fn split_users<T>(text: &str, parse: fn(&str) -> Option<T>) -> (&str, Option<T>) {
    if let Some((before, suffix)) = text.rsplit_once(USERS)
        && let Some(users) = parse(suffix)
    {
        return (before, Some(users));
    }
    (text, None)
}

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
    let (backup, suffix) = split(split_saved_users(id).0);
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
            let with_users = with_saved_users(&id, 17);
            assert_eq!(parse(&with_users), parse(&id));
            assert_eq!(split_saved_users(&with_users), (&*id, Some(17)));
            for choice in [UserChoice::Current, UserChoice::Backup] {
                let request = with_user_choice(&id, Some(choice));
                assert_eq!(split_user_choice(&request), (&*id, Some(choice)));
                assert_eq!(parse(&request), None);
            }
        }
        for id in ["latest_", "latest_r", "latest_x9", "latest_t-1", "latest_é"] {
            assert_eq!(parse(id), None, "{id}");
        }
    }
}
