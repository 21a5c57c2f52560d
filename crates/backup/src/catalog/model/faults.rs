//! Faults for the catalog's model test. Each fault is injected into a copy of the simulated
//! history, so that the checks of the main history can still expect exact answers.

use super::*;

impl World {
    /// Injects a random fault into a copy of the world. Each fault's method runs its own checks,
    /// and returns the name under which they are counted.
    pub(super) fn inject_fault_into_copy(&mut self) {
        let mut branch = self.clone();
        branch.rng = self.rng.fork();
        branch.run_scheduler();
        let check = match self.rng.u8(..9) {
            0..3 => branch.lose_manifests(),
            3 => branch.restore_an_import(),
            4 => branch.write_with_recording_off(),
            5 => branch.use_manifests_of_1_1(),
            6 => branch.list_incompletely(),
            7 => branch.damage_a_timeline(),
            _ => branch.miss_a_key(),
        };
        self.count_check(check);
    }

    /// Returns all text that a restore preview shows besides the recovery point itself: skipped
    /// backups, notes and caveats.
    fn remarks(&self, latest: &Latest) -> String {
        let skipped = latest.skipped.iter().map(|(point, _)| point.to_string());
        Vec::from_iter(
            skipped
                .chain(latest.notes.clone())
                .chain(self.catalog().caveats()),
        )
        .join(" ")
    }

    /// Simulates the loss of the members or of the whole installation. Then checks that `latest`
    /// either has the last write, or comes with a remark that contains one of `expected_texts`.
    #[track_caller]
    fn check_preview(&mut self, expected_texts: &[&str]) {
        let (lost, (_, newest)) = (self.current_timeline(), self.last_write());
        if self.policy.is_default_store || self.rng.bool() {
            self.service.is_serving = false;
        } else {
            self.install_empty_service();
        }
        let Ok(latest) = self.catalog().latest() else {
            return;
        };
        if self.catalog().defect(&latest.point.base).is_none()
            && self.restored_data(&latest.point) != Some(newest)
        {
            let remarks = self.remarks(&latest);
            assert!(
                expected_texts.iter().any(|name| remarks.contains(name)),
                "{} is not the last of {lost}: {remarks}",
                latest.point
            );
        }
    }

    /// Damages all manifests of the current cluster, or deletes them together with their archives.
    fn lose_manifests(&mut self) -> &'static str {
        if self.rng.bool() {
            self.restore(
                &self
                    .catalog()
                    .newest_point(&self.current_timeline())
                    .unwrap(),
            );
        }
        self.write(self.last_write().1.keys + 1);
        let (current, keeps_archives) = (Some(self.current_timeline()), self.rng.bool());
        let backups = Arc::make_mut(&mut self.listing.backups);
        for entry in backups.iter_mut().filter(|entry| entry.timeline == current) {
            let Manifest {
                id,
                cluster_id,
                begun_at_ms,
                ..
            } = &entry.manifest;
            *entry =
                Manifest::placeholder(id, cluster_id, *begun_at_ms, "damaged".into())
                    .into();
        }
        backups.retain(|entry| keeps_archives || !entry.manifest.is_placeholder());
        if keeps_archives {
            let later = Catalog {
                now_ms: self.now_ms + 9000 * HOUR_MS,
                ..self.catalog()
            };
            let files = |catalog: &Catalog| {
                let backups = catalog
                    .listing()
                    .backups
                    .iter()
                    .filter(|entry| entry.timeline == current);
                (
                    backups.count(),
                    catalog
                        .listing()
                        .segments
                        .get(&self.current_timeline())
                        .cloned(),
                )
            };
            assert_eq!(files(&later.pruned()), files(&later));
            assert!(
                later
                    .warnings(None, None)
                    .iter()
                    .any(|warning| warning.to_string().contains("backup delete"))
            );
        }
        let segments = format!("of cluster {}, up to", self.current_timeline());
        self.check_preview(&[&segments]);
        "lost manifest"
    }

    /// Restores a cluster that then has no segments, and damages all of its full backups.
    fn damage_a_timeline(&mut self) -> &'static str {
        self.restore(
            &self
                .catalog()
                .newest_point(&self.current_timeline())
                .unwrap(),
        );
        self.write(self.last_write().1.keys + 1);
        self.back_up(BackupKind::Regular);
        let (current, at_ms) = (self.current_timeline(), self.now_ms);
        Arc::make_mut(&mut self.listing.segments).remove(&current);
        self.switch_recording_off();
        let mut newest = String::new();
        for entry in Arc::make_mut(&mut self.listing.backups) {
            if entry.timeline.as_ref() == Some(&current) {
                let error = Some("damaged".to_owned());
                entry.manifest.verified = Some(Verified { at_ms, error });
                newest.clone_from(&entry.manifest.id);
            }
        }
        self.check_preview(&[&newest]);
        "damaged timeline"
    }

    fn switch_recording_off(&mut self) {
        self.policy.is_continuous = false;
        self.listing.heads.clear();
    }

    /// Simulates a migration, which restores an imported snapshot, with the continuous backup off.
    fn restore_an_import(&mut self) -> &'static str {
        self.switch_recording_off();
        self.back_up(BackupKind::Import);
        let import = self.listing.backups.last().unwrap().id.clone();
        self.back_up(BackupKind::Safety);
        let (id, data) = (
            TimelineId::new("migrated"),
            Data {
                hash: 7,
                ..self.last_write().1
            },
        );
        self.cluster_histories.insert(
            id.clone(),
            ClusterHistory {
                installation: self.installation,
                data: [(1 << 40, data)].into(),
            },
        );
        self.service.cluster = Some(Cluster {
            id,
            started_ms: self.tick(),
            origin: Origin::Restored(None),
        });
        let due_ms = self
            .catalog()
            .next_scheduled_ms(|after_ms| Some(after_ms + 24 * HOUR_MS));
        assert!(
            due_ms.unwrap() <= self.now_ms && self.catalog().newest_backup().is_none()
        );
        self.check_preview(&[&format!("restore {import}")]);
        "restored import"
    }

    fn write_with_recording_off(&mut self) -> &'static str {
        self.write(self.last_write().1.keys + 1);
        assert_eq!(self.catalog().end_of_recording(), None);
        self.switch_recording_off();
        let end = format!(
            "{}, revision {}:",
            format_utc(self.now_ms),
            self.last_write().0
        );
        assert!(self.catalog().end_of_recording().unwrap().contains(&end));
        let segments = Arc::clone(&self.listing.segments);
        self.write(self.last_write().1.keys + 1);
        self.listing.segments = segments;
        self.back_up(BackupKind::Regular);
        self.check_preview(&[]);
        "recording off"
    }

    /// Rewrites all manifests as release 1.1.0 wrote them, without the fields `timeline` and
    /// `kind`.
    fn use_manifests_of_1_1(&mut self) -> &'static str {
        self.write(self.last_write().1.keys + 1);
        for entry in Arc::make_mut(&mut self.listing.backups) {
            let by = if entry.kind == BackupKind::Safety {
                BackupKind::SAFETY_PREFIX
            } else {
                "alice"
            };
            *entry = Manifest {
                kind: None,
                timeline: None,
                by: by.to_owned(),
                ..entry.manifest.clone()
            }
            .into();
        }
        self.check_preview(&[]);
        "manifests of 1.1.0"
    }

    fn list_incompletely(&mut self) -> &'static str {
        let has_backups_listed = self.rng.bool();
        let catalog = self.catalog().with_change(|listing, _, policy| {
            Arc::make_mut(&mut listing.backups)
                .retain(|_| has_backups_listed || self.rng.bool());
            (listing.has_backups_listed, listing.has_segments_listed) =
                (has_backups_listed, false);
            listing.segments = Arc::default();
            policy.window_ms = 0;
        });
        assert!(
            catalog
                .caveats()
                .iter()
                .any(|caveat| caveat.contains("may exist"))
        );
        assert!(
            catalog.expired_backups().is_empty() && catalog.expired_segments().is_empty()
        );
        "incomplete listing"
    }

    /// Runs retention while an encryption key is missing, and checks that the revisions encrypted
    /// with that key are restorable once the key is back.
    fn miss_a_key(&mut self) -> &'static str {
        let keys = vec![KeyId(8)];
        self.service.encryption_key_ids.clone_from(&keys);
        self.run_scheduler();
        for _ in 0..5 {
            self.write(self.last_write().1.keys + 1);
        }
        let mut expected = self.restorable_revisions(&self.current_timeline());
        let first = self.last_write().0 - 5;
        expected.retain(|revision| *revision >= first);
        self.service.encryption_key_ids = vec![KeyId(9)];
        self.clone().check_preview(&[&self
            .catalog()
            .with_change(|_, service, _| service.encryption_key_ids.clone_from(&keys))
            .newest_point(&self.current_timeline())
            .unwrap()
            .to_string()]);
        for _ in 0..5 {
            self.write(self.last_write().1.keys + 1);
            self.back_up(BackupKind::Regular);
        }
        self.service.encryption_key_ids = keys;
        assert!(
            self.restorable_revisions(&self.current_timeline())
                .is_superset(&expected)
        );
        "missing key"
    }
}
