//! Whether a new backup is as good as those before it. A worse one must not displace them: somebody
//! may have lost data without noticing.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::Manifest;
use crate::catalog::BackupKind;

/// Fewer keys than one in so many of those before are too few.
const KEYS: u64 = 2;
/// The same for the size of the database, if keys were not counted. A defragmentation makes it
/// smaller, too.
const SIZE: u64 = 4;

/// Why a backup does not displace older ones.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Doubt {
    /// The backup before, which has more. Whoever deletes it agrees to the new one.
    pub better: String,
    /// What the new one has less.
    pub why: String,
    /// Whether the data began anew. New writes do not bring the old ones back.
    #[serde(default)]
    pub begins_anew: bool,
}

/// Compares a new backup with the good ones before it. The oldest comes first.
#[must_use]
pub fn compare(new: &Manifest, before: &[&Manifest]) -> Option<Doubt> {
    let better = before.iter().rfind(|it| it.doubt.is_none())?;
    let doubt = |why: String, begins_anew| {
        let better = better.id.clone();
        Some(Doubt {
            better,
            why,
            begins_anew,
        })
    };
    let same_cluster = before.iter().rfind(|it| it.cluster_id == new.cluster_id);
    let known = same_cluster.and_then(|it| it.doubt.as_ref());
    if let Some(known) = known.filter(|it| it.begins_anew) {
        return Some(known.clone());
    }
    if new.revision < better.revision {
        let why = format!(
            "its data ends at revision {}, and that of {} at {}",
            new.revision, better.id, better.revision
        );
        return doubt(why, true);
    }
    match (new.content, better.content) {
        (Some(has), Some(had)) if has_too_few_keys(has.keys, had.keys) => {
            let why = format!(
                "it has {} keys, and {} has {}",
                has.keys, better.id, had.keys
            );
            doubt(why, false)
        }
        (Some(_), Some(_)) => None,
        _ if new.database_bytes.saturating_mul(SIZE) < better.database_bytes => {
            let why = format!(
                "its database has {} MB, and that of {} has {} MB",
                new.database_bytes.div_ceil(1 << 20),
                better.id,
                better.database_bytes.div_ceil(1 << 20)
            );
            doubt(why, false)
        }
        _ => None,
    }
}

/// How much data a backup has, or the maximum of several.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct DataSize {
    /// 0 if they were not counted.
    pub keys: u64,
    /// The size of the database.
    pub database_bytes: u64,
}

impl DataSize {
    fn of(backup: &Manifest) -> Self {
        DataSize {
            keys: backup.content.map_or(0, |content| content.keys),
            database_bytes: backup.database_bytes,
        }
    }

    /// The most keys, and the largest database, of these backups.
    pub fn maximum<'a>(backups: impl IntoIterator<Item = &'a Manifest>) -> Self {
        let sizes = backups.into_iter().map(DataSize::of);
        sizes.fold(DataSize::default(), |most, size| DataSize {
            keys: most.keys.max(size.keys),
            database_bytes: most.database_bytes.max(size.database_bytes),
        })
    }

    fn exceeds(self, other: DataSize) -> bool {
        self.keys > other.keys || self.database_bytes > other.database_bytes
    }
}

/// Compares each backup with the earlier ones that the store did not show when it was taken. The oldest comes first.
///
/// A backup that was taken while the store looked empty has no doubt, whatever it lacks. Once the earlier backups are back,
/// it would displace them. One that has more data than a later backup has recorded in `largest_before` cannot have been
/// compared with it, so that is made up for here.
pub fn compare_with_returned(backups: &mut [Manifest]) {
    // By cluster: the positions of the good backups with the most keys, and with the largest database.
    let mut largest = BTreeMap::<String, [usize; 2]>::new();
    for position in 0..backups.len() {
        let backup = &backups[position];
        let is_comparable = BackupKind::of(backup) == BackupKind::Regular
            && backup.earlier_store.is_none()
            && backup.verification_error().is_none();
        if !is_comparable || backup.doubt.is_some() {
            continue;
        }
        let [most_keys, most_bytes] = largest
            .entry(backup.cluster_id.clone())
            .or_insert([position; 2]);
        let doubt = [*most_keys, *most_bytes].into_iter().find_map(|earlier| {
            let earlier = &backups[earlier];
            if !DataSize::of(earlier).exceeds(backup.largest_before?) {
                return None;
            }
            compare(backup, &[earlier])
        });
        if doubt.is_some() {
            backups[position].doubt = doubt;
            continue;
        }
        let size = DataSize::of(backup);
        if size.keys >= DataSize::of(&backups[*most_keys]).keys {
            *most_keys = position;
        }
        if size.database_bytes >= backups[*most_bytes].database_bytes {
            *most_bytes = position;
        }
    }
}

/// Whether so many keys are gone that data may have been lost.
#[must_use]
pub fn has_too_few_keys(keys: u64, keys_before: u64) -> bool {
    keys.saturating_mul(KEYS) < keys_before
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Content;

    fn backup(id: &str, cluster: &str, revision: i64, keys: Option<u64>) -> Manifest {
        let content = keys.map(|keys| Content {
            keys,
            hash: 0,
            compact_revision: 0,
        });
        Manifest {
            id: id.into(),
            cluster_id: cluster.into(),
            revision,
            content,
            database_bytes: 8 << 20,
            ..Manifest::default()
        }
    }

    #[test]
    fn a_worse_backup_is_noticed() {
        let old = backup("a", "c1", 100, Some(50));
        let why = |new: &Manifest| compare(new, &[&old]).map(|it| it.why);
        let same = |revision, keys| backup("b", "c1", revision, keys);
        assert_eq!(why(&same(100, Some(50))), None);
        assert_eq!(why(&same(101, Some(25))), None);
        let few = "it has 24 keys, and a has 50";
        assert_eq!(why(&same(101, Some(24))).as_deref(), Some(few));
        let anew = "its data ends at revision 99, and that of a at 100";
        assert_eq!(why(&same(99, Some(50))).as_deref(), Some(anew));
        assert_eq!(why(&backup("b", "c2", 99, None)).as_deref(), Some(anew));
        // With etcd's own users, keys are not counted.
        let small = Manifest {
            database_bytes: 1 << 20,
            ..same(100, None)
        };
        let smaller = "its database has 1 MB, and that of a has 8 MB";
        assert_eq!(why(&small).as_deref(), Some(smaller));
        assert_eq!(why(&same(100, None)), None);
        assert_eq!(compare(&old, &[]), None);
    }

    #[test]
    fn a_backup_is_compared_with_those_that_return() {
        let seen = |keys| {
            Some(DataSize {
                keys,
                database_bytes: 8 << 20,
            })
        };
        for (keys, largest_before, expected) in [
            (0, Some(DataSize::default()), Some("a")),
            (24, seen(30), Some("a")),
            (25, Some(DataSize::default()), None),
            // The loss was gradual, or leases have explained it.
            (0, seen(50), None),
            // An operator has accepted it.
            (0, None, None),
        ] {
            let later = Manifest {
                largest_before,
                ..backup("b", "c1", 101, Some(keys))
            };
            let mut backups = [backup("a", "c1", 100, Some(50)), later];
            compare_with_returned(&mut backups);
            let better = backups[1].doubt.as_ref().map(|doubt| doubt.better.as_str());
            assert_eq!(better, expected, "{keys} keys after {largest_before:?}");
        }
    }

    /// An emptied cluster gets new keys, and its revision rises. What was lost is still lost.
    #[test]
    fn data_that_began_anew_stays_in_doubt() {
        let old = backup("a", "c1", 100, Some(50));
        let mut new = backup("b", "c1", 5, Some(4));
        new.doubt = compare(&new, &[&old]);
        let later = backup("c", "c1", 500, Some(400));
        let doubt = compare(&later, &[&old, &new]);
        assert_eq!(doubt, new.doubt);
        // The operator has deleted the old one.
        new.doubt = None;
        assert_eq!(compare(&later, &[&new]), None);
        // Another cluster is judged by itself, and keys can come back.
        let restored = backup("d", "c2", 1_000_000_100, Some(50));
        let few = backup("e", "c2", 1_000_000_200, Some(3));
        assert_eq!(compare(&restored, &[&old, &new]), None);
        let few = Manifest {
            doubt: compare(&few, &[&restored]),
            ..few
        };
        assert!(few.doubt.is_some());
        let again = backup("f", "c2", 1_000_000_300, Some(50));
        assert_eq!(compare(&again, &[&restored, &few]), None);
    }
}
