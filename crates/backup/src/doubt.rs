//! Whether a new backup is as good as those before it. A worse one must not displace them: somebody
//! may have lost data without noticing.

use serde::{Deserialize, Serialize};

use crate::Manifest;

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
