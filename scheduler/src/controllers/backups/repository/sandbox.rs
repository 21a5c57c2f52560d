//! Backups in the scheduler's Mesos sandbox, which is the store on DC/OS until `backup.store` is set.
//!
//! Marathon gives each scheduler a new sandbox, and every update starts a new scheduler. The archives
//! stay on the former agent until Mesos collects them. So their paths are persisted, and each command
//! that would let an operator rely on such a backup, or miss one, says where it is.

use std::time::Duration;

use etcd_api::backup_id::{self, LATEST};
use etcd_backup::Store;
use serde::{Deserialize, Serialize};

use super::Repository;
use crate::controllers::errors::NoBackup;

/// Mesos' default `--gc_delay`. DC/OS has two days.
const COLLECTED_WITHIN: Duration = Duration::from_secs(7 * 24 * 3600);

/// The state store limits the size of an entry.
const REMEMBERED_BACKUPS: usize = 50;

const HOW_TO_RESTORE: &str = "To restore a backup from such a sandbox, copy its file from that agent, and run \
    `restore FILE`. Mesos deletes old sandboxes, on DC/OS within two days";

/// A backup in the sandbox of this scheduler or an earlier one. It is persisted.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct SandboxBackup {
    id: String,
    host: String,
    /// The path of the archive on that host.
    archive: String,
    /// When the next scheduler started, in milliseconds since 1970.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    left_at_ms: Option<u64>,
}

/// The backups of earlier schedulers that this one does not have, the oldest first.
#[derive(Default)]
pub(super) struct LeftBehind(Vec<SandboxBackup>);

impl LeftBehind {
    /// Takes over what the previous scheduler has persisted.
    pub(super) fn resume(mut backups: Vec<SandboxBackup>, now_ms: u64) -> Self {
        for backup in &mut backups {
            backup.left_at_ms.get_or_insert(now_ms);
        }
        backups.drain(..backups.len().saturating_sub(REMEMBERED_BACKUPS));
        LeftBehind(backups)
    }

    /// Forgets the backups that are listed after all, since the sandbox was reused, and those that Mesos has deleted.
    pub(super) fn prune(&mut self, is_listed: impl Fn(&str) -> bool, now_ms: u64) {
        self.0.retain(|backup| {
            let age = Duration::from_millis(
                now_ms.saturating_sub(backup.left_at_ms.unwrap_or(now_ms)),
            );
            age < COLLECTED_WITHIN && !is_listed(&backup.id)
        });
    }
}

impl SandboxBackup {
    fn whereabouts(&self) -> String {
        let SandboxBackup {
            id, host, archive, ..
        } = self;
        format!(
            "Backup {id} stayed in an earlier scheduler's sandbox on agent {host}: {archive}"
        )
    }
}

impl Repository {
    /// What the next scheduler has to know: the backups in this sandbox, and in earlier ones.
    pub(super) fn export_sandbox_backups(&self) -> Vec<SandboxBackup> {
        let mut backups = self.state().left_behind.0.clone();
        backups.extend(self.backups_in_sandbox());
        backups
    }

    fn backups_in_sandbox(&self) -> Vec<SandboxBackup> {
        let (config, entries) = (
            self.config(),
            self.state().inventory.listing().backups.clone(),
        );
        let Some(sandbox) = &self.context.sandbox else {
            return Vec::new();
        };
        if !config.is_own_disk || entries.is_empty() {
            return Vec::new();
        }
        let Ok(store) = Store::open(&config.url, Vec::new(), &self.context.service)
        else {
            return Vec::new();
        };
        entries
            .iter()
            .filter(|entry| entry.manifest.earlier_store.is_none())
            .map(|entry| SandboxBackup {
                id: entry.manifest.id.clone(),
                host: sandbox.host.clone(),
                archive: store.location(&entry.manifest),
                left_at_ms: None,
            })
            .collect()
    }

    /// For a new backup: that the next update leaves it behind, if so.
    pub(crate) fn sandbox_note(&self, id: &str) -> Option<String> {
        let is_at_risk =
            self.config().is_own_disk && self.context.has_temporary_sandbox();
        is_at_risk.then(|| {
            format!(
                "The next update or restart of the scheduler leaves this backup behind in its sandbox. Keep it \
                 with `backup download {id} FILE`, and set backup.store for later ones."
            )
        })
    }

    /// The backups that a restart of the scheduler would leave behind, as a sentence.
    pub(crate) fn restart_cost(&self) -> Option<String> {
        let ids: Vec<String> = self
            .backups_in_sandbox()
            .into_iter()
            .map(|backup| backup.id)
            .collect();
        (self.context.has_temporary_sandbox() && !ids.is_empty()).then(|| {
            format!(
                "A restart of the scheduler leaves these backups behind in its sandbox: {}. Keep one with \
                 `backup download ID FILE` before an update. Afterwards, `backup list` says where they are.",
                ids.join(", ")
            )
        })
    }

    /// Where the backups of earlier schedulers are whose IDs sort after `newer_than`, and how to restore them.
    pub(crate) fn left_behind_notes(&self, newer_than: &str) -> Vec<String> {
        let state = self.state();
        let newer = state
            .left_behind
            .0
            .iter()
            .filter(|backup| backup.id.as_str() > newer_than);
        let mut notes: Vec<String> = newer.map(SandboxBackup::whereabouts).collect();
        if !notes.is_empty() {
            notes.push(format!("{HOW_TO_RESTORE}."));
        }
        notes
    }

    /// Replaces "no such backup" by its whereabouts, if an earlier scheduler had it.
    pub(crate) fn explain_unknown(&self, error: NoBackup) -> NoBackup {
        let NoBackup::Unknown(wanted) = &error else {
            return error;
        };
        let (id, state) = (backup_id::split(wanted).0, self.state());
        let mut backups = state.left_behind.0.iter();
        match backups.rfind(|backup| id == LATEST || backup.id == id) {
            Some(backup) => NoBackup::NotCovered(format!(
                "the store has no backup {wanted}. {} (`backup list` names all). {HOW_TO_RESTORE}",
                backup.whereabouts()
            )),
            None => error,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// As 1.6.0 wrote it into `backup-state`.
    const FIRST: &str = r#"[
        {"id": "20270101-000000", "host": "a", "archive": "/1/etcd_snapshot.tar.gz", "left_at_ms": 5},
        {"id": "20270102-000000", "host": "b", "archive": "/2/etcd_snapshot.tar.gz"}
    ]"#;

    #[test]
    fn a_backup_is_named_until_it_is_listed_or_collected() {
        let week_ms = 7 * 24 * 3600 * 1000;
        for (listed, now_ms, expected) in [
            ("", 10, &["a", "b"][..]),
            ("20270102-000000", 10, &["a"]),
            ("", week_ms + 5, &["b"]),
            ("", week_ms + 10, &[]),
        ] {
            let mut left = LeftBehind::resume(serde_json::from_str(FIRST).unwrap(), 10);
            left.prune(|id| id == listed, now_ms);
            let hosts: Vec<&str> =
                left.0.iter().map(|backup| backup.host.as_str()).collect();
            assert_eq!(hosts, expected, "{listed} at {now_ms}");
        }
    }
}
