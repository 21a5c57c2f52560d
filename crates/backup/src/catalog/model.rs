//! A model test of the catalog. It plays random histories of a production service and its recovery
//! drills, and checks the catalog's answers against what really happened. `ETCD_CATALOG_SEEDS` sets
//! the number of histories, and `PROPTEST_RNG_SEED` the first seed.

mod checks;
mod faults;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use fastrand::Rng;

use super::*;
use crate::manifest::{Auth, Content, Verified};

const HOUR_MS: u64 = 3_600_000;
const AUTH: Auth = Auth {
    is_enabled: false,
    revision: 1,
};
const VERSIONS: [&str; 2] = ["3.5.30", "3.6.17"];

/// A cluster's data at one revision.
#[derive(Clone, Copy, Debug, PartialEq)]
struct Data {
    hash: u64,
    keys: u64,
    written_ms: u64,
}

#[derive(Clone, Default)]
struct ClusterHistory {
    installation: u32,
    data: BTreeMap<i64, Data>,
}

#[derive(Clone, Default)]
struct World {
    rng: Rng,
    now_ms: u64,
    store_number: u32,
    listing: Listing,
    policy: Policy,
    /// The installation that is currently acting: production or a drill. The field `installation`
    /// is the number that identifies it.
    service: Service,
    installation: u32,
    cluster_histories: BTreeMap<TimelineId, ClusterHistory>,
    /// How often each check was exercised, by the name of the check.
    check_counts: BTreeMap<&'static str, u32>,
}

impl World {
    fn new(seed: u64) -> Self {
        let mut world = World {
            rng: Rng::with_seed(seed),
            now_ms: 1_800_000_000_000,
            ..World::default()
        };
        world.policy = Policy {
            keep: Keep {
                last: world.rng.u64(1..4),
                daily: world.rng.u64(..3),
                ..Keep::default()
            },
            is_continuous: true,
            window_ms: world.rng.u64(6..100) * HOUR_MS,
            is_default_store: world.rng.u8(..4) == 0,
            taken_over_clusters: Vec::new(),
        };
        world.service.is_serving = true;
        world.service.etcd_version = VERSIONS[1].to_owned();
        world.install_empty_service();
        world.write(100);
        world
    }

    fn catalog(&self) -> Catalog {
        let listing = Listing {
            has_backups_listed: true,
            has_segments_listed: true,
            ..self.listing.clone()
        };
        Catalog::new(
            listing,
            self.service.clone(),
            self.policy.clone(),
            self.now_ms,
        )
    }

    fn current_timeline(&self) -> TimelineId {
        self.service.cluster.clone().unwrap().id
    }

    /// Returns the newest revision of the current cluster, and the data at that revision.
    fn last_write(&self) -> (i64, Data) {
        let (revision, data) = self.cluster_histories[&self.current_timeline()]
            .data
            .last_key_value()
            .unwrap();
        (*revision, *data)
    }

    /// Advances the clock by one second, and returns the new time.
    fn tick(&mut self) -> u64 {
        self.now_ms += 1000;
        self.now_ms
    }

    fn install_empty_service(&mut self) {
        self.installation = self.rng.u32(..);
        self.service.history.clear();
        self.listing.heads.clear();
        self.start_cluster(
            Origin::Empty,
            1,
            Data {
                hash: 0,
                keys: 0,
                written_ms: 0,
            },
        );
    }

    fn start_cluster(&mut self, origin: Origin, revision: i64, data: Data) {
        let id = TimelineId::new(self.rng.u32(..));
        self.cluster_histories.insert(
            id.clone(),
            ClusterHistory {
                installation: self.installation,
                data: [(revision, data)].into(),
            },
        );
        self.service.cluster = Some(Cluster {
            id,
            started_ms: self.tick(),
            origin,
        });
        self.run_scheduler();
    }

    fn run_scheduler(&mut self) {
        self.service
            .history
            .extend(self.catalog().pending_history_entry().cloned());
        let head = Head {
            revision: self.last_write().0,
            until_ms: self.tick(),
        };
        self.listing.heads.insert(self.current_timeline(), head);
        if self.catalog().full_backup_due(AUTH).is_some() {
            self.back_up(BackupKind::Regular);
        }
    }

    /// Writes one revision, after which the cluster has `keys` keys, and stores the revision in a
    /// segment of its own.
    fn write(&mut self, keys: u64) {
        let id = self.current_timeline();
        let revision = self.last_write().0 + 1;
        let written_ms = self.tick();
        let history = self.cluster_histories.get_mut(&id).unwrap();
        history.data.insert(
            revision,
            Data {
                hash: self.rng.u64(..),
                keys,
                written_ms,
            },
        );
        let key_id = self.service.encryption_key_ids.last().copied();
        Arc::make_mut(&mut self.listing.segments)
            .entry(id)
            .or_default()
            .push(Segment {
                first: revision,
                last: revision,
                from_ms: written_ms - 1,
                until_ms: written_ms,
                is_encrypted: key_id.is_some(),
                key_id,
                ..Segment::default()
            });
    }

    fn back_up(&mut self, kind: BackupKind) {
        let (revision, data) = self.last_write();
        let begun_at_ms = self.tick();
        let catalog = self.catalog();
        let cluster_id = if kind == BackupKind::Import {
            BackupKind::IMPORT_FOLDER.to_owned()
        } else {
            self.current_timeline().to_string()
        };
        let mut manifest = Manifest {
            id: crate::store::id(begun_at_ms),
            kind: Some(kind),
            timeline: catalog.timeline_info(&cluster_id).cloned(),
            etcd_version: self.service.etcd_version.clone(),
            is_encrypted: !self.service.encryption_key_ids.is_empty(),
            key_id: self.service.encryption_key_ids.last().copied(),
            content: Some(Content::without_hash(data.keys)),
            auth: Some(AUTH),
            by: format!("{kind:?}"),
            cluster_id,
            revision,
            begun_at_ms,
            ..Manifest::default()
        };
        manifest.doubt = catalog.suspect_data_loss(&manifest);
        manifest.intact_revision = manifest
            .doubt
            .as_ref()
            .and_then(|doubt| catalog.intact_revision(&doubt.better));
        if let Some((_, segments)) = catalog.segments_with_loss(&manifest) {
            let keys = |revision| {
                self.cluster_histories[&self.current_timeline()].data[&revision]
                    .keys
                    .cast_signed()
            };
            let mut search = DeletionSearch::default();
            segments.iter().for_each(|segment| {
                search.add(segment.last, keys(segment.last) - keys(segment.last - 1))
            });
            manifest.intact_revision = search.intact_revision;
        }
        Arc::make_mut(&mut self.listing.backups).push(manifest.into());
        if kind == BackupKind::Regular {
            self.run_retention();
        }
    }

    fn restore(&mut self, point: &RecoveryPoint) {
        let data = self
            .restored_data(point)
            .expect("the point cannot be built");
        self.back_up(BackupKind::Safety);
        // Revisions are bumped only past what this installation has seen, so drills and production
        // reuse each other's revision numbers.
        let revision = point.revision.max(self.last_write().0) + 1000;
        self.start_cluster(
            Origin::Restored(Some(TimelineId::new(&point.base.cluster_id))),
            revision,
            data,
        );
    }

    /// Simulates disaster recovery as the manual describes it: a new, empty installation restores
    /// `latest`.
    fn rebuild(&mut self) {
        let lost = self.current_timeline();
        self.install_empty_service();
        for _ in 0..self.rng.u8(..3) {
            self.write(1);
        }
        let point = self.check_rebuild(&lost);
        self.restore(&point);
    }

    fn run_recovery_drill(&mut self) {
        let production = (
            self.service.clone(),
            self.installation,
            self.listing.heads.clone(),
        );
        self.rebuild();
        self.write(self.last_write().1.keys + 1);
        self.back_up(BackupKind::Regular);
        (self.service, self.installation, self.listing.heads) = production;
    }

    /// Marks a random segment or backup as damaged, as a verification or a failed read would.
    fn damage_file(&mut self) {
        let segments = Arc::make_mut(&mut self.listing.segments)
            .values_mut()
            .flatten();
        if self.rng.bool()
            && let Some(segment) = self.rng.choice(segments.collect::<Vec<_>>())
        {
            segment.is_damaged = true;
        } else if let Some(entry) =
            self.rng.choice(Arc::make_mut(&mut self.listing.backups))
        {
            entry.manifest.verified = Some(Verified {
                at_ms: self.now_ms,
                error: Some("damaged".to_owned()),
            });
        }
    }

    fn step(&mut self) {
        self.now_ms += self.rng.u64(..5 * HOUR_MS);
        let keys = self.last_write().1.keys;
        match self.rng.u8(..30) {
            0..3 => self.back_up(BackupKind::Regular),
            3..6 => self.back_up(BackupKind::Import),
            6 | 7 => {
                let earlier = self
                    .rng
                    .choice(self.restorable_revisions(&self.current_timeline()))
                    .unwrap();
                self.restore(
                    &self
                        .catalog()
                        .newest_point_until(&self.current_timeline(), earlier)
                        .unwrap(),
                );
            }
            8 | 9 if !self.policy.is_default_store => self.run_recovery_drill(),
            10 if !self.policy.is_default_store => self.rebuild(),
            11 | 12 => self.delete_most_keys(),
            13 | 20 => self.delete_backup(),
            14 | 15 => self.damage_file(),
            16 => {
                self.service.encryption_key_ids.retain(|_| self.rng.bool());
                self.service
                    .encryption_key_ids
                    .push(KeyId(self.rng.u32(..4)));
            }
            17 => {
                self.service.etcd_version = self.rng.choice(VERSIONS).unwrap().to_owned()
            }
            18 if self.rng.bool() => {
                self.store_number += 1;
                self.listing.change_store(
                    &(self.store_number - 1).to_string(),
                    &self.store_number.to_string(),
                );
            }
            19 => {
                // The scheduler restarts, and may have lost its persisted state.
                self.listing.heads.clear();
                if self.rng.bool() {
                    self.service.history.clear();
                }
            }
            _ => self.write(keys + 20),
        }
        if self.rng.u8(..4) == 0 {
            self.inject_fault_into_copy();
        }
        self.check_coverage();
        self.check_newest();
        self.run_scheduler();
        assert!(
            self.restorable_revisions(&self.current_timeline())
                .contains(&self.last_write().0),
            "no backup is due, though the current data is not restorable"
        );
    }
}

#[test]
fn random_histories() {
    let seeds =
        std::env::var("ETCD_CATALOG_SEEDS").map_or(50, |seeds| seeds.parse().unwrap());
    let mut checked = BTreeMap::new();
    let first_seed: u64 =
        std::env::var("PROPTEST_RNG_SEED").map_or(1, |seed| seed.parse().unwrap());
    for seed in first_seed..first_seed + seeds {
        let run = std::panic::catch_unwind(|| {
            let mut world = World {
                check_counts: checked,
                ..World::new(seed)
            };
            (0..80).for_each(|_| world.step());
            world.check_counts
        });
        checked = run.unwrap_or_else(|_| panic!("seed {seed} failed"));
    }
    for check in [
        "own time",
        "rebuild",
        "mass deletion",
        "deletion cost",
        "earlier timeline expired",
        "lost manifest",
        "damaged timeline",
        "restored import",
        "recording off",
        "manifests of 1.1.0",
        "incomplete listing",
        "missing key",
    ] {
        assert!(
            checked.get(check) > Some(&20),
            "{check} is hardly tested: {checked:?}"
        );
    }
}
