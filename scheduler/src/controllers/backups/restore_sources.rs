//! The backups that prefix restores have read recently. Retention keeps them, since an operator who has restored one
//! prefix may need the next one from the same backup. `backup delete` still deletes them.

use std::collections::BTreeMap;

use etcd_api::backup_id;
use etcd_backup::catalog::{Catalog, TimelineId};
use serde::{Deserialize, Serialize};

const KEPT_FOR_MS: u64 = 24 * 3600 * 1000;

/// By the ID of the full backup.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct RestoreSources(BTreeMap<String, Expiry>);

/// In milliseconds since 1970.
#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize, Deserialize)]
struct Expiry {
    backup_ms: u64,
    /// Of the segments after the backup. 0 unless the source was a recovery point.
    segments_ms: u64,
}

impl RestoreSources {
    /// Keeps a backup or recovery point for a day from now.
    pub(crate) fn add(&mut self, id: &str, now_ms: u64) {
        self.0.retain(|_, expiry| now_ms < expiry.backup_ms);
        let (backup, _) = backup_id::split(id);
        let expiry = self.0.entry(backup.to_owned()).or_default();
        expiry.backup_ms = now_ms + KEPT_FOR_MS;
        if backup_id::is_moment(id) {
            expiry.segments_ms = expiry.backup_ms;
        }
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(crate) fn keeps(&self, backup: &str, at_ms: u64) -> bool {
        self.0
            .get(backup)
            .is_some_and(|expiry| at_ms < expiry.backup_ms)
    }

    /// The revision after which the segments of a timeline have to stay, if a recovery point needs any.
    pub(crate) fn keeps_segments_after(
        &self,
        catalog: &Catalog,
        timeline: &TimelineId,
        at_ms: u64,
    ) -> Option<i64> {
        self.0
            .iter()
            .filter(|(_, expiry)| at_ms < expiry.segments_ms)
            .filter_map(|(id, _)| catalog.get(id))
            .filter(|base| base.timeline.as_ref() == Some(timeline))
            .map(|base| base.manifest.revision)
            .min()
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use etcd_backup::Manifest;
    use etcd_backup::catalog::{Listing, Policy, Service};

    use super::*;

    #[test]
    fn only_a_recovery_point_keeps_segments() {
        let backups = [("a", 10), ("b", 20)].map(|(id, revision)| Manifest {
            id: id.to_owned(),
            cluster_id: "c1".to_owned(),
            revision,
            ..Manifest::default()
        });
        let listing = Listing {
            backups: Arc::new(backups.map(Into::into).into()),
            ..Listing::default()
        };
        let catalog = Catalog::new(listing, Service::default(), Policy::default(), 0);
        let mut sources = RestoreSources::default();
        sources.add("a", 0);
        sources.add("b_r25", 0);
        sources.add("b", 5);
        for (timeline, at_ms, expected) in [
            ("c1", KEPT_FOR_MS - 1, Some(20)),
            ("c1", KEPT_FOR_MS, None),
            ("c2", 0, None),
        ] {
            let timeline = TimelineId::new(timeline);
            assert_eq!(
                sources.keeps_segments_after(&catalog, &timeline, at_ms),
                expected
            );
        }
        assert!(sources.keeps("b", KEPT_FOR_MS) && !sources.keeps("a", KEPT_FOR_MS));
    }
}
