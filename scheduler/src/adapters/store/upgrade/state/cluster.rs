//! Converts the fields `cluster` and `restore` of the old state formats into the single cluster
//! state of the current format.

use etcd_launch::ClusterId;
use serde_json::{Value, json};

use super::format4::{
    ADOPTED_TOKEN_PREFIX, Cluster, Incarnation, Restore, RestoreSource, RestoreStage,
};
use super::slots::{convert_initiator, slot_id};

pub(super) fn convert(cluster: &Cluster, stored: Option<&Restore>) -> Value {
    let id = match cluster {
        Cluster::Unborn => None,
        Cluster::Forming(incarnation)
        | Cluster::Abandoning { incarnation, .. }
        | Cluster::Formed(incarnation) => Some(incarnation.cluster_id),
    };
    let has_started = stored.is_some_and(|stored| has_started_from_restore(stored, id));
    let is_switching =
        stored.is_some_and(|stored| !matches!(stored.stage, RestoreStage::Complete));
    let restore = stored.map(|stored| convert_restore(stored, id));
    let step = match cluster {
        Cluster::Formed(cluster) if has_started => {
            return json!({"Joining": {"cluster": cluster, "restore": restore}});
        }
        Cluster::Formed(cluster) => {
            return json!({"Formed": {"identity": convert_identity(cluster), "restore": restore}});
        }
        Cluster::Unborn if !is_switching => return json!("Absent"),
        Cluster::Forming(attempt) if !is_switching => {
            return json!({"Bootstrapping": attempt});
        }
        Cluster::Abandoning { incarnation, why } if !is_switching => {
            return json!({"AbandoningBootstrap": {"attempt": incarnation, "why": why}});
        }
        Cluster::Unborn => json!("Stopped"),
        Cluster::Forming(attempt) if has_started => json!({"Starting": attempt}),
        Cluster::Forming(attempt) => json!({"Outdated": attempt}),
        Cluster::Abandoning { incarnation, why } => {
            json!({"Stopping": {"identity": convert_identity(incarnation), "why": why}})
        }
    };
    json!({"Switching": {"restore": restore, "step": step}})
}

/// Whether `cluster` was started from the restore's data. That is the case if the restore is
/// running and the cluster that it replaces is a different one.
fn has_started_from_restore(restore: &Restore, cluster: Option<ClusterId>) -> bool {
    matches!(restore.stage, RestoreStage::Restoring { replaces, .. } if replaces != cluster)
}

fn convert_identity(cluster: &Incarnation) -> Value {
    if cluster.cluster_id != ClusterId::UNKNOWN {
        return json!({"Known": cluster});
    }
    let selected = cluster.token.strip_prefix(ADOPTED_TOKEN_PREFIX);
    let selected = selected.and_then(|id| id.parse::<ClusterId>().ok());
    let selected = selected.filter(|id| *id != ClusterId::UNKNOWN);
    json!({"Adopting": {"since": cluster.since, "selected": selected}})
}

fn convert_restore(stored: &Restore, cluster: Option<ClusterId>) -> Value {
    let stage = match &stored.stage {
        RestoreStage::Preparing => {
            let overtaken = stored.otherwise.as_deref().map(|overtaken| {
                json!({"restore": convert_restore(overtaken, cluster), "has_started": has_started_from_restore(overtaken, cluster)})
            });
            json!({"Checking": overtaken})
        }
        RestoreStage::Restoring {
            from: RestoreSource::Backup(backup),
            ..
        } => {
            json!({"Restoring": {"Backup": backup}})
        }
        RestoreStage::Restoring { from, .. } if is_rollback(stored) => {
            json!({"Restoring": {"Rollback": convert_source_member(from)}})
        }
        RestoreStage::Restoring { from, .. } => {
            json!({"Restoring": {"Reseed": convert_source_member(from)}})
        }
        RestoreStage::Complete => json!("Complete"),
        RestoreStage::Failed { why } => json!({"Failed": why}),
    };
    json!({
        "what": stored.what,
        "by": convert_initiator(&stored.by),
        "since": stored.since,
        "number": stored.number,
        "stage": stage,
        "deletes_old": stored.deletes_old,
        "without_saving": stored.without_saving,
        "is_saved": stored.is_saved,
        "fenced": stored.fenced.iter().copied().map(slot_id).collect::<Value>(),
        "error": stored.refused,
        "rollback_sources": stored.before.iter().filter_map(convert_source_member).collect::<Value>(),
        "unchecked": stored.unchecked,
        "saved_newer_data_at": stored.saved_newer_data_at,
    })
}

/// Whether the stored restore is a rollback. `refused` alone does not show that, since it is also
/// set on a reseed after a later restore has failed its check. Only a rollback has this text in
/// `what`.
fn is_rollback(restore: &Restore) -> bool {
    restore.refused.is_some() && restore.what == "the data from before"
}

fn convert_source_member(source: &RestoreSource) -> Option<Value> {
    match source {
        RestoreSource::Member { pod, identity } => {
            Some(json!({"slot": slot_id(*pod), "identity": identity}))
        }
        RestoreSource::Backup(_) => None,
    }
}
