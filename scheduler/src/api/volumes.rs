//! The route behind the CLI command `volume list`.

use axum::extract::State;
use etcd_api::requests::agents::ListVolumes;
use etcd_api::volumes::{CopyCustody, ServiceVolume, VolumeCopy, VolumeOwner};
use etcd_planner::model::state::{Custody, Owner, Successor};
use etcd_planner::status::volumes::{CopyRow, Row};

use super::refusal::Answer;
use super::{ApiState, Authorized, answer};

pub(super) async fn list(
    _: Authorized<ListVolumes>,
    State(state): State<ApiState>,
) -> Answer {
    // An operator who sees a volume as "saved" may release it next, so first confirm that its
    // backups still exist.
    state.confirm_saved_volumes().await;
    let volumes: Vec<ServiceVolume> = state
        .published
        .borrow()
        .volumes
        .iter()
        .filter(|row| !row.is_destroyed)
        .map(describe)
        .collect();
    Ok(answer::ok(&volumes))
}

fn describe(row: &Row) -> ServiceVolume {
    let volume = &row.volume;

    ServiceVolume {
        host: volume.placement().hostname.0.clone(),
        pod: row.slot.unwrap_or(volume.pod().slot()).to_string(),
        reservation_id: volume.id().0.clone(),
        owner: match volume.owner() {
            Owner::Slot => VolumeOwner::Member,
            Owner::Pod(..) => VolumeOwner::Pod,
            Owner::Nobody(..) => VolumeOwner::Nobody,
        },
        is_unread: row.is_unread,
        fault: volume.fault().map(|fault| fault.as_str().to_owned()),
        copies: row.copies.iter().map(describe_copy).collect(),
        is_deletable: row.is_deletable,
        reason: match &row.detail {
            Some(detail) if row.state.is_in_progress() => {
                format!("{} It is being saved: {detail}", row.outlook)
            }
            Some(cause) => format!("{} It is not saved: {cause}", row.outlook),
            None => row.outlook.to_owned(),
        },
        release: row.release.clone(),
    }
}

fn describe_copy(copy: &CopyRow) -> VolumeCopy {
    let (custody, backup) = match &copy.custody {
        None => (CopyCustody::InUse, None),
        Some(Custody::Unsaved) => (CopyCustody::Unsaved, None),
        Some(Custody::Saving(_)) => (CopyCustody::Saving, None),
        Some(Custody::Saved(backup)) => (CopyCustody::Saved, Some(backup.id.clone())),
        Some(Custody::Superseded(Successor::Backup(id))) => {
            (CopyCustody::Superseded, Some(id.clone()))
        }
        Some(Custody::Superseded(Successor::Cluster(_) | Successor::Voters)) => {
            (CopyCustody::Superseded, None)
        }
        Some(Custody::Discarded) => (CopyCustody::Discarded, None),
    };
    VolumeCopy {
        cluster_id: copy.cluster_id.map(|cluster| cluster.to_string()),
        term: copy.last_entry.map(|entry| entry.term),
        index: copy.last_entry.map(|entry| entry.index),
        custody,
        backup,
    }
}
