//! Translates the published state into the backup service's view of the cluster.

use std::collections::BTreeSet;

use etcd_backup_service::{
    ClusterOrigin, ClusterView, Donors, EtcdSettings, MembersView, RestoreView,
};
use etcd_planner::health::serving::Serving;
use etcd_planner::model::state::{Custody, RestoreSource, RestoreStage, ShutdownStage};

use crate::adapters::members::probing::running_members;
use crate::adapters::members::{self, hashing, snapshots};
use crate::options_gate;
use crate::state::published::Published;
use crate::telemetry::events::has_requested_work;
use crate::telemetry::history::largest_database;

pub(super) fn cluster_view(published: &Published) -> ClusterView {
    let (state, cluster) = (&published.state, published.state.cluster());
    ClusterView {
        id: cluster.reported_id(),
        started_at_ms: cluster.since().map(|since| since.0),
        origin: origin(published),
        is_formed: cluster.is_formed(),
        adopted_at_ms: state.adopted_at().map(|at| at.0),
        has_running_plan: has_requested_work(published),
        is_stopped: cluster
            .shutdown()
            .is_some_and(|shutdown| shutdown.stage != ShutdownStage::BackingUp),
        is_uninstalling: state.uninstall().is_some(),
        restore: restore_view(published),
        members: members_view(published),
        etcd: etcd_settings(published),
        volume_backups: volume_backups(published),
    }
}

/// Returns where the cluster's initial data came from. The planner knows the source of a restored
/// cluster only while the restore is in progress, so the origin is `Unknown` afterwards.
fn origin(published: &Published) -> ClusterOrigin {
    let cluster = published.state.cluster();
    let has_first_raft_index = cluster
        .incarnation()
        .is_some_and(|it| it.first_raft_index.is_some());
    match published.state.restore().map(|restore| &restore.stage) {
        Some(RestoreStage::Restoring(from)) if cluster.has_restored_data() => {
            match from {
                RestoreSource::Backup { id, .. } => ClusterOrigin::Backup(id.clone()),
                RestoreSource::Reseed(source) | RestoreSource::Rollback(source) => {
                    ClusterOrigin::Cluster(source.identity.cluster_id)
                }
            }
        }
        Some(RestoreStage::Complete) => ClusterOrigin::Unknown,
        _ if has_first_raft_index || published.target.snapshot_to_fetch().is_some() => {
            ClusterOrigin::Unknown
        }
        _ => ClusterOrigin::Empty,
    }
}

fn restore_view(published: &Published) -> RestoreView {
    let (state, restore) = (&published.state, published.state.restore());
    RestoreView {
        is_running: state.is_restoring(),
        is_checking: restore.is_some_and(|restore| restore.awaits_check()),
        may_skip_check: restore.is_some_and(|restore| restore.unchecked.is_some()),
        is_staging: state.staging().is_some(),
        source: match restore.and_then(|restore| restore.source()) {
            Some(RestoreSource::Backup { id, .. }) => Some(id.clone()),
            _ => None,
        },
    }
}

fn members_view(published: &Published) -> MembersView {
    let mut voters = published.status.health.serving.values();
    let has_donor = snapshots::can_be_taken(published, Donors::Healthy);
    MembersView {
        is_any_healthy: !published.status.health.healthy.is_empty(),
        is_any_serving: voters.any(|serving| matches!(serving, Serving::Observed(_))),
        healthy_endpoints: snapshots::watchable(published),
        running_urls: running_members(published)
            .into_iter()
            .map(|(_, url)| url)
            .collect(),
        snapshot_obstacle: (!has_donor).then(|| snapshots::why_no_source(published)),
        memory_bytes: members::min_memory_limit_bytes(published),
        used_bytes: members::max_db_size_in_use(published),
        file_bytes: largest_database(published),
        can_hash_keys: hashing::fit_in_memory(published),
        has_no_space_alarm: members::has_no_space_alarm(published),
        databases: members::database_usage(published).collect(),
    }
}

fn etcd_settings(published: &Published) -> EtcdSettings {
    let (state, target) = (&published.state, &published.target);
    let lacks_restore_tool = options_gate::etcd::lacks_restore_tool(&target.program);
    EtcdSettings {
        version: target.program.version,
        restore_obstacle: lacks_restore_tool
            .then_some(options_gate::etcd::NO_RESTORE_TOOL_MESSAGE),
        quota_bytes: target.tuning.quota_backend_bytes,
        max_request_bytes: target.tuning.max_request_bytes.unwrap_or_default(),
        has_certificates: target.tls.has_certificates(),
        requires_client_certificates: target.tuning.client_cert_auth,
        is_auth_configured: target.authentication,
        may_have_authentication: state.is_authentication_enabled()
            || state.is_authentication_in_doubt(),
        has_managed_root_password: target.root_password.is_some(),
        issues_jwts: target
            .tuning
            .extra_flags
            .iter()
            .any(|flag| flag.starts_with("--auth-token=jwt")),
        bootstraps_from_snapshot: state.restore().is_none()
            && target.restore_from.is_some(),
    }
}

/// Returns the IDs of the backups that hold the data of retained volumes, which no pod uses any
/// more.
fn volume_backups(published: &Published) -> BTreeSet<String> {
    let retained = published.volumes.iter().filter(|row| row.slot.is_none());
    let copies = retained.flat_map(|row| &row.volume.contents().copies);
    // Skips copies that no executor has reported and that were not saved. A former voter's host may
    // never return, and its copy must not pin the safety backup of its cluster forever.
    copies
        .filter(|copy| copy.found.is_some() || matches!(copy.custody, Custody::Saved(_)))
        .filter_map(|copy| copy.backup_id().cloned())
        .collect()
}
