//! The dry runs of the backup commands. Each responds with the unchanged backup, whose `notes`
//! describe what the command would do.

use std::time::Duration;

use etcd_api::backups::{Backup, BackupState};

use super::refusal::{Answer, Refused};
use super::{ApiState, answer};
use crate::state::commands::Actor;

/// Returns the notes that describe what creating a backup now would do.
pub(crate) fn new_backup_notes(state: &ApiState) -> Vec<String> {
    let mut notes = vec!["A backup of all data would be written into the store. Retention may then delete older ones.".to_owned()];
    let last = state.backups.facts().attempt;
    if let Some(running) = last.filter(|backup| backup.state == BackupState::Running) {
        notes.push(format!(
            "Backup {} is in progress. The command would wait for it, or interrupt it if the default schedule has begun it.",
            running.id
        ));
    }
    let published = state.published();
    if published.status.health.healthy.is_empty() {
        notes.push(
            "No member is healthy now, and the backup needs one. See `status`."
                .to_owned(),
        );
    }
    notes
}

pub(super) fn create(state: &ApiState, by: &Actor, label: Option<String>) -> Answer {
    let backup = Backup {
        by: by.to_string(),
        label,
        notes: new_backup_notes(state),
        ..Backup::default()
    };
    Ok(answer::result(&backup, true))
}

pub(super) async fn verify(state: &ApiState, id: &str) -> Answer {
    let mut backup = find(state, id).await?;
    backup.notes = vec![format!(
        "Backup {} would be restored into a temporary etcd on an agent. The cluster is not touched.",
        backup.id
    )];
    if let Some(other) = state.backups.facts().being_verified {
        backup.notes.push(format!(
            "Backup {other} is being verified, and only one is verified at a time."
        ));
    }
    Ok(answer::result(&backup, true))
}

pub(super) async fn accept(state: &ApiState, id: &str) -> Answer {
    let mut backup = find(state, id).await?;
    backup.notes = vec![match &backup.doubt {
        Some(doubt) => format!(
            "The warning about backup {} would end, and retention may then delete the older backup: {doubt}",
            backup.id
        ),
        None => format!(
            "Backup {} has no warning that it may lack data, so nothing would change.",
            backup.id
        ),
    }];
    Ok(answer::result(&backup, true))
}

pub(super) async fn pin(
    state: &ApiState,
    id: &str,
    duration: Option<Duration>,
) -> Answer {
    let mut backup = find(state, id).await?;
    let time = duration.map_or("until `backup unpin`".to_owned(), |duration| {
        format!("for {}", humantime::format_duration(duration))
    });
    backup.notes = vec![format!(
        "Backup {} would be pinned {time}, in place of any earlier `backup pin`.",
        backup.id
    )];
    Ok(answer::result(&backup, true))
}

pub(super) async fn unpin(state: &ApiState, id: &str) -> Answer {
    let mut backup = find(state, id).await?;
    backup.notes = vec![if backup.pins.is_empty() {
        format!(
            "Backup {} is not pinned, so nothing would change.",
            backup.id
        )
    } else {
        format!(
            "The pins of backup {} would end, and retention may then delete it. Those that a retained volume, a warning or another installation relies on stay.",
            backup.id
        )
    }];
    backup
        .notes
        .extend(super::backups::spare_copy_note(state, &backup.id));
    Ok(answer::result(&backup, true))
}

async fn find(state: &ApiState, id: &str) -> Result<Backup, Refused> {
    Ok(state.backups.show_stored(id).await?)
}
