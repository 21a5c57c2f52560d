//! Compares a cluster with the source of its snapshot, while leases expire in both.

mod members;
#[cfg(test)]
mod tests;

use std::collections::BTreeSet;
use std::io;

use serde::Serialize;

pub use self::members::{MemberReading, MemberReport};
use crate::{Database, Version, text};

const NAMED: usize = 100;

/// Differences, of which the first are named.
#[derive(Debug, Default, Serialize)]
pub struct Findings {
    /// How many there are.
    pub count: u64,
    /// Keys, users or roles.
    pub names: Vec<String>,
}

impl Findings {
    /// Adds one.
    pub fn add(&mut self, name: impl AsRef<[u8]>) {
        self.count += 1;
        if self.names.len() < NAMED {
            self.names.push(text::written(name.as_ref()));
        }
    }
}

/// The result of [`compare`].
#[derive(Debug, Default, Serialize)]
pub struct Comparison {
    /// Keys with the same value, revisions, version and lease.
    pub equal: u64,
    /// Keys whose lease has ended in the source.
    pub expired: u64,
    /// What the source has changed or renewed since the snapshot.
    pub late: Findings,
    /// What differs for another or an unknown reason.
    pub different: Findings,
}

impl Comparison {
    /// Whether everything in all members of the source is accounted for.
    #[must_use]
    pub fn is_equal(&self, members: &MemberReport) -> bool {
        self.late.count + self.different.count == 0 && members.problems.is_empty()
    }
}

/// `copy` was restored from a snapshot that `source` gave at `revision`.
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
            && database.lease(key.lease).is_none()
    };
    let identity = |key: &Version| {
        (
            key.create_revision,
            key.mod_revision,
            key.version,
            key.lease,
        )
    };
    copy.beside(source, revision, &mut |name, (copied, original)| {
        match (&copied, &original.now, &original.then) {
            (Some(copied), Some(now), _)
                if identity(copied) == identity(now) && copied.has_value_of(now) =>
            {
                result.equal += 1
            }
            (Some(key), None, _) | (None, None, Some(key))
                if has_expired(key, source) =>
            {
                result.expired += 1
            }
            // Leases restart in the copy with their full TTL, so a client has renewed this one.
            (None, Some(key), _) if has_expired(key, copy) => result.late.add(name),
            _ if original.changed > revision => result.late.add(name),
            (None, None, _) => {}
            _ => result.different.add(name),
        }
        Ok(())
    })?;
    for (id, ttl) in &source.leases {
        match copy.lease(*id) {
            None => result.late.add(format!("lease {id:x}")),
            Some(copied) if copied < *ttl => {
                result.different.add(format!("lease {id:x}"))
            }
            Some(_) => {}
        }
    }
    // The scheduler manages root.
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
