//! Compares a migrated cluster with the source cluster of its snapshot, allowing for leases that
//! expire in either of them.

mod members;
#[cfg(test)]
mod tests;

use std::collections::BTreeSet;
use std::io;

use serde::Serialize;

pub use self::members::{MemberReading, MemberReport};
use crate::{Database, Version, text};

const MAX_NAMES: usize = 100;

/// A count of differences, with the names of the first `MAX_NAMES` of them.
#[derive(Debug, Default, Serialize)]
pub struct Findings {
    /// The total number of differences, which can exceed the length of `names`.
    pub count: u64,
    /// The names of the first keys, leases, users or roles that differ.
    pub names: Vec<String>,
}

impl Findings {
    /// Counts a difference, and records its name unless the list is full.
    pub fn add(&mut self, name: impl AsRef<[u8]>) {
        self.count += 1;
        if self.names.len() < MAX_NAMES {
            self.names.push(text::escape_bytes(name.as_ref()));
        }
    }
}

/// The result of [`compare`].
#[derive(Debug, Default, Serialize)]
pub struct Comparison {
    /// The number of keys with the same value, revisions, version and lease in both clusters.
    pub equal: u64,
    /// The number of keys whose lease has expired or was revoked in the source.
    pub expired: u64,
    /// The keys, leases, users and roles changed or renewed in the source after the snapshot.
    pub late: Findings,
    /// The differences that neither an expired lease nor a later change in the source explains.
    pub different: Findings,
}

impl Comparison {
    /// Whether the copy matches the source apart from expired leases, and the comparison of the
    /// source's members has found no problem.
    #[must_use]
    pub fn is_equal(&self, members: &MemberReport) -> bool {
        self.late.count + self.different.count == 0 && members.problems.is_empty()
    }
}

/// Compares the keys, leases and users of `copy` with those of `source`. `copy` was restored from a
/// snapshot of `source` at `revision`.
///
/// # Errors
///
/// If a temporary file cannot be read.
pub fn compare(
    copy: &Database,
    source: &Database,
    revision: i64,
) -> io::Result<Comparison> {
    let mut result = Comparison::default();
    let has_expired = |key: &Version, database: &Database| {
        key.lease != 0
            && key.mod_revision <= revision
            && database.lease_ttl(key.lease).is_none()
    };
    let identity = |key: &Version| {
        (
            key.create_revision,
            key.mod_revision,
            key.version,
            key.lease,
        )
    };
    copy.zip_keys(source, revision, &mut |name, (copied, original)| {
        match (&copied, &original.current, &original.at_revision) {
            (Some(copied), Some(current), _)
                if identity(copied) == identity(current)
                    && copied.has_same_value(current) =>
            {
                result.equal += 1
            }
            (Some(key), None, _) | (None, None, Some(key))
                if has_expired(key, source) =>
            {
                result.expired += 1
            }
            // The lease has expired in the copy, where it restarted with its full TTL. It still
            // exists in the source, so a client must have renewed it there.
            (None, Some(key), _) if has_expired(key, copy) => result.late.add(name),
            _ if original.last_changed_revision > revision => result.late.add(name),
            (None, None, _) => {}
            _ => result.different.add(name),
        }
        Ok(())
    })?;
    for (id, ttl) in &source.leases {
        match copy.lease_ttl(*id) {
            None => result.late.add(format!("lease {id:x}")),
            Some(copied) if copied < *ttl => {
                result.different.add(format!("lease {id:x}"))
            }
            Some(_) => {}
        }
    }
    // Compare the users, except for `root`, which the scheduler manages.
    let users = source.users.iter().chain(&copy.users);
    let differing: BTreeSet<_> = users
        .filter(|user| !source.users.contains(user) || !copy.users.contains(user))
        .map(|user| &user.name)
        .filter(|name| *name != "root")
        .collect();
    for name in differing {
        result.different.add(format!("user {name}"));
    }
    Ok(result)
}
