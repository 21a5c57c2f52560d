//! Compares a cluster with the source of its snapshot, while leases expire in both.

use std::io;

use serde::Serialize;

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
    /// Keys whose lease has ended in one of the clusters.
    pub expired: u64,
    /// What the source has changed since the snapshot.
    pub late: Findings,
    /// What differs for another or an unknown reason.
    pub different: Findings,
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
            (None, Some(key), _) if has_expired(key, copy) => result.expired += 1,
            _ if original.changed > revision => result.late.add(name),
            (None, None, _) => {}
            _ => result.different.add(name),
        }
        Ok(())
    })?;
    for (id, ttl) in &source.leases {
        if copy.lease(*id).is_some_and(|copied| copied < *ttl) {
            result.different.add(format!("lease {id:x}"));
        }
    }
    // The scheduler manages root.
    for user in source
        .users
        .iter()
        .filter(|user| user.name != "root" && !copy.users.contains(user))
    {
        result.different.add(format!("user {}", user.name));
    }
    Ok(result)
}
