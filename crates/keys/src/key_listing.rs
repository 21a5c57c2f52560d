//! Lists the keys of a database, or the differences between two databases. Both outputs start with
//! the counts, followed by one line per key.

use std::io;

use crate::report::{Differences, KeyCounts, KeyLine, ShownKey};
use crate::{Database, Version, text};

/// A callback that receives each line of the output.
pub type LineSink<'a> = &'a mut dyn FnMut(KeyLine) -> io::Result<()>;

fn shown_key(
    database: &Database,
    name: &[u8],
    version: &Version,
) -> io::Result<ShownKey> {
    Ok(ShownKey {
        key: text::escape_bytes(name),
        create_revision: version.create_revision,
        mod_revision: version.mod_revision,
        version: version.version,
        lease: (version.lease != 0).then(|| format!("{:016x}", version.lease)),
        lease_seconds: database.lease_ttl(version.lease),
        value_bytes: version.value_bytes,
        value: database
            .value(version)?
            .map(|value| text::escape_bytes(&value)),
    })
}

/// Counts keys, leases and users.
///
/// # Errors
///
/// If a temporary file cannot be read.
pub fn counts(database: &Database) -> io::Result<KeyCounts> {
    let (mut keys, mut leased_keys, mut first_leased) = (0, 0, Vec::new());
    database.for_each_key(0, &mut |name, key| {
        if key.current.is_some_and(|it| it.lease != 0) {
            leased_keys += 1;
            if leased_keys <= 10 {
                first_leased.push(text::escape_bytes(name));
            }
        }
        keys += u64::from(key.current.is_some());
        Ok(())
    })?;
    Ok(KeyCounts {
        revision: database.revision,
        keys,
        leased_keys,
        first_leased,
        leases: database.leases.len(),
        users: database.users.clone(),
    })
}

/// Passes the counts of the database to `emit`, followed by the first `limit` keys.
///
/// # Errors
///
/// If `emit` fails, or a temporary file cannot be read.
pub fn list_keys(
    database: &Database,
    mut limit: u64,
    emit: LineSink<'_>,
) -> io::Result<()> {
    emit(KeyLine::Contents(counts(database)?))?;
    database.for_each_key(0, &mut |name, key| match key.current {
        Some(version) if limit > 0 => {
            limit -= 1;
            emit(KeyLine::Key(shown_key(database, name, &version)?))
        }
        _ => Ok(()),
    })
}

/// Passes the counts of added, changed and deleted keys to `emit`, followed by the first `limit`
/// differences. Keys are compared by value and lease, and their revisions are ignored.
///
/// # Errors
///
/// If `emit` fails, or a temporary file cannot be read.
pub fn diff(
    from: &Database,
    to: &Database,
    mut limit: u64,
    emit: LineSink<'_>,
) -> io::Result<()> {
    let differ =
        |old: &Version, new: &Version| !old.has_same_value(new) || old.lease != new.lease;
    let mut counts = Differences {
        from_revision: from.revision,
        to_revision: to.revision,
        ..Differences::default()
    };
    from.zip_keys(to, 0, &mut |_, (old, new)| {
        match (old, new.current) {
            (None, Some(_)) => counts.added += 1,
            (Some(_), None) => counts.deleted += 1,
            (Some(old), Some(new)) if differ(&old, &new) => counts.changed += 1,
            (Some(_), Some(_)) => counts.same += 1,
            (None, None) => {}
        }
        Ok(())
    })?;
    emit(KeyLine::Differences(counts))?;
    from.zip_keys(to, 0, &mut |name, (old, new)| {
        let line = match (old, new.current) {
            _ if limit == 0 => return Ok(()),
            (None, Some(new)) => KeyLine::Added(shown_key(to, name, &new)?),
            (Some(old), None) => KeyLine::Deleted(shown_key(from, name, &old)?),
            (Some(old), Some(new)) if differ(&old, &new) => KeyLine::Changed([
                shown_key(from, name, &old)?,
                shown_key(to, name, &new)?,
            ]),
            _ => return Ok(()),
        };
        limit -= 1;
        emit(line)
    })
}
