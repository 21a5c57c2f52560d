//! Finds the options that an update changes for a member, so that the message of a failed update
//! can name them.

use etcd_launch::{SlotName, Tuning};

use crate::members::launch_config;
use crate::model::state::{PersistedState, Placement};
use crate::model::target::{LaunchConfig, Needs, Target};

/// Returns `cause`, followed by the names of the options in which the target differs from what the
/// pod's member last ran with.
pub(crate) fn append_to_cause(
    cause: &str,
    state: &PersistedState,
    target: &Target,
    pod: SlotName,
) -> String {
    let Some(slot) = state.slots().get(pod) else {
        return cause.to_owned();
    };
    let mut options = Vec::new();
    if let Some(previous) = launch_config::last_working_config(slot) {
        options.extend(changed_in_launch_config(previous, target));
    }
    if let Some(placement) = previous_placement(state, pod) {
        let needs = slot
            .update_attempt()
            .and_then(|updating| updating.previous_needs);
        options.extend(changed_in_needs(
            needs.unwrap_or(placement.needs),
            target.needs,
        ));
        options.extend(changed_in_placement(placement, target));
    }
    if options.is_empty() {
        return cause.to_owned();
    }
    format!("{cause} (changed: {})", options.join(", "))
}

fn previous_placement(state: &PersistedState, pod: SlotName) -> Option<&Placement> {
    let slot = state
        .slots()
        .get(pod.leaving())
        .or(state.slots().get(pod))?;
    if slot.votes() {
        return slot.placement();
    }
    let former = state
        .left_volumes()
        .iter()
        .rfind(|old| old.pod().slot() == pod && !old.is_unowned())?;
    Some(former.placement())
}

fn changed_names<const N: usize>(
    options: [(&'static str, bool); N],
) -> Vec<&'static str> {
    options
        .into_iter()
        .filter(|(_, differs)| *differs)
        .map(|(name, _)| name)
        .collect()
}

fn changed_in_launch_config(old: &LaunchConfig, target: &Target) -> Vec<&'static str> {
    // The pattern has no `..`, so that adding a field to `Tuning` fails to compile until its option
    // is listed here.
    let Tuning {
        heartbeat_interval_ms,
        election_timeout_ms,
        snapshot_count,
        quota_backend_bytes,
        max_request_bytes,
        max_txn_ops,
        auto_compaction,
        enable_v2,
        client_cert_auth,
        certificate,
        extra_names,
        extra_flags,
    } = old.tuning.clone();
    let new = &target.tuning;
    changed_names([
        (
            "etcd.heartbeat_interval",
            heartbeat_interval_ms != new.heartbeat_interval_ms,
        ),
        (
            "etcd.election_timeout",
            election_timeout_ms != new.election_timeout_ms,
        ),
        ("etcd.snapshot_count", snapshot_count != new.snapshot_count),
        ("etcd.quota", quota_backend_bytes != new.quota_backend_bytes),
        (
            "etcd.max_request_bytes",
            max_request_bytes != new.max_request_bytes,
        ),
        ("etcd.max_txn_ops", max_txn_ops != new.max_txn_ops),
        (
            "etcd.auto_compaction_*",
            auto_compaction != new.auto_compaction,
        ),
        ("etcd.enable_v2", enable_v2 != new.enable_v2),
        (
            "etcd.client_cert_auth",
            client_cert_auth != new.client_cert_auth,
        ),
        (
            "etcd.tls_certificate or etcd.tls_key",
            certificate != new.certificate,
        ),
        ("etcd.tls_extra_names", extra_names != new.extra_names),
        ("etcd.extra_flags", extra_flags != new.extra_flags),
        ("etcd.tls_enabled", old.tls != target.tls),
        (
            "etcd.kill_grace_seconds",
            old.stop_grace_ms != target.stop_grace_ms,
        ),
        ("the binaries", old.program != target.program),
    ])
}

fn changed_in_needs(old: Needs, new: Needs) -> Vec<&'static str> {
    changed_names([
        ("node.cpus", old.cpus != new.cpus),
        ("node.mem", old.mem != new.mem),
        ("node.disk", old.volume != new.volume),
        (
            "scheduler.executor_cpus",
            old.executor_cpus != new.executor_cpus,
        ),
        (
            "scheduler.executor_mem",
            old.executor_mem != new.executor_mem,
        ),
        (
            "scheduler.executor_disk",
            old.executor_disk != new.executor_disk,
        ),
        ("etcd.client_port", old.client_port != new.client_port),
        ("etcd.peer_port", old.peer_port != new.peer_port),
        ("etcd.metrics_port", old.metrics_port != new.metrics_port),
    ])
}

fn changed_in_placement(old: &Placement, target: &Target) -> Vec<&'static str> {
    let disk = old.disk.as_ref().map(|disk| &disk.source);
    let has_other_kind = disk.map(|disk| disk.kind) != target.disk.kind();
    changed_names([
        ("node.disk_type", has_other_kind),
        (
            "node.disk_profiles",
            !has_other_kind && !target.disk.is_met_by(disk),
        ),
        (
            "service.user",
            old.user.as_ref().is_some_and(|user| *user != target.user),
        ),
        (
            "service.virtual_network_*",
            old.network
                .as_ref()
                .is_some_and(|network| *network != target.network),
        ),
    ])
}
