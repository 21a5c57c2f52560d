//! The syntax of backup IDs. An ID is the ID of a full backup, followed by these optional suffixes
//! in this order:
//!
//! * `_rREVISION` or `_tMILLISECONDS` selects a recovery point of the continuous backup.
//! * `_unleased` leaves out leases and their keys.
//! * `_users-MILLISECONDS` selects the etcd users that a restore saved at that time.
//!
//! A restore request may instead end with `_leased` and with a [`UserChoice`], which are not part
//! of an ID.

use clap::ValueEnum;
use clap::builder::PossibleValue;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use etcd_keys::rewriting::Leases;

/// The alias for the ID of the newest backup.
pub const LATEST: &str = "latest";
/// The ID suffix that selects a backup's data without its leases and their keys.
pub const UNLEASED_SUFFIX: &str = "_unleased";

/// The suffix that `--with-leased` appends to the backup ID in a restore request. It precedes the
/// suffix for the [`UserChoice`].
pub const WITH_LEASED_SUFFIX: &str = "_leased";

/// The start of the suffix that holds a [`UserChoice`], or the time at which a restore saved the
/// etcd users.
const USERS_SUFFIX: &str = "_users-";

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
    /// Returns this choice as a value of the flag `--users`.
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            UserChoice::Current => "current",
            UserChoice::Backup => "backup",
        }
    }

    /// Parses a value of the flag `--users`.
    #[must_use]
    pub fn parse(word: &str) -> Option<Self> {
        let all = [UserChoice::Current, UserChoice::Backup];
        all.into_iter().find(|choice| choice.as_str() == word)
    }
}

/// Implemented by hand, because the derive macro would add the variants' doc comments to `--help`.
impl ValueEnum for UserChoice {
    fn value_variants<'a>() -> &'a [Self] {
        &[UserChoice::Current, UserChoice::Backup]
    }

    fn to_possible_value(&self) -> Option<PossibleValue> {
        Some(self.as_str().into())
    }
}

/// Appends the suffix for `choice`, if any, to the backup ID or URL of a restore request.
#[must_use]
pub fn with_user_choice(backup: &str, choice: Option<UserChoice>) -> String {
    match choice {
        Some(choice) => format!("{backup}{USERS_SUFFIX}{}", choice.as_str()),
        None => backup.to_owned(),
    }
}

/// Splits the [`UserChoice`] suffix off a restore request. This is the inverse of
/// [`with_user_choice`].
#[must_use]
pub fn split_user_choice(request: &str) -> (&str, Option<UserChoice>) {
    split_users_suffix(request, UserChoice::parse)
}

/// Splits the `_leased` suffix off a restore request whose [`UserChoice`] was already removed.
/// Returns the backup ID or URL, and whether the operator has chosen to keep leased keys.
#[must_use]
pub fn split_with_leased(request: &str) -> (&str, bool) {
    match request.strip_suffix(WITH_LEASED_SUFFIX) {
        Some(id) => (id, true),
        None => (request, false),
    }
}

/// Returns the ID that combines the keys of backup `id` with the etcd users that were saved at
/// `saved_at_ms`, in milliseconds since 1970.
#[must_use]
pub fn with_saved_users(id: &str, saved_at_ms: u64) -> String {
    format!("{id}{USERS_SUFFIX}{saved_at_ms}")
}

/// Splits the time of the saved etcd users off a backup ID. This is the inverse of
/// [`with_saved_users`].
#[must_use]
pub fn split_saved_users(id: &str) -> (&str, Option<u64>) {
    split_users_suffix(id, |digits| digits.parse().ok())
}

fn split_users_suffix<T>(text: &str, parse: fn(&str) -> Option<T>) -> (&str, Option<T>) {
    if let Some((before, suffix)) = text.rsplit_once(USERS_SUFFIX)
        && let Some(users) = parse(suffix)
    {
        return (before, Some(users));
    }
    (text, None)
}

/// A recovery point of the continuous backup, as an operator specifies it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Point {
    /// An etcd revision.
    Revision(i64),
    /// A time in milliseconds since 1970.
    Time(u64),
}

impl Point {
    /// Returns the ID of this recovery point, based on the ID of the full backup `backup`.
    #[must_use]
    pub fn id(self, backup: &str) -> String {
        match self {
            Point::Revision(revision) => format!("{backup}_r{revision}"),
            Point::Time(at_ms) => format!("{backup}_t{at_ms}"),
        }
    }
}

/// Splits an ID into the ID of its full backup and its suffixes, which may be empty.
#[must_use]
pub fn split(id: &str) -> (&str, &str) {
    id.split_at(id.find('_').unwrap_or(id.len()))
}

/// Parses an ID into its full backup, its optional recovery point, and whether leases are kept.
/// Returns `None` if the ID has an unknown suffix.
#[must_use]
pub fn parse(id: &str) -> Option<(&str, Option<Point>, Leases)> {
    let (backup, suffix) = split(split_saved_users(id).0);
    let (point, leases) = match suffix.strip_suffix(UNLEASED_SUFFIX) {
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

/// Whether `id` names a recovery point of the continuous backup, and not just a full backup.
#[must_use]
pub fn is_recovery_point(id: &str) -> bool {
    matches!(parse(id), Some((_, Some(_), _)))
}

/// Whether `word` looks like a backup ID, and not like a key or a file name. An ID starts with
/// `latest` or with a timestamp like `20261218-014000`.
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
            let id = id + UNLEASED_SUFFIX;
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
