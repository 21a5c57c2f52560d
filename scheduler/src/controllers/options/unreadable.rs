//! The fallback for when the options that are stored with the target cannot be read.
//!
//! The options of the scheduler's start may be outdated, and applying them could remove members or
//! switch TLS off. So the planner keeps the stored target, which is all that repairs need, until an
//! operator provides the complete options again. The new options are validated against an estimate
//! of the lost ones.

use etcd_config::{GivenOptions, Options, Signer, option_table};
use etcd_launch::{AutoCompaction, TlsStage};
use etcd_planner::model::target::{DiskRequirement, Network};
use etcd_planner::{PersistedState, Target};
use serde_json::{Value, json};

use super::start_options::StartOptions;
use super::stored::read_given;
use crate::adapters::store::StoredTarget;
use crate::options_gate::target::target;
use crate::options_gate::{Configuration, is_service_option};

pub(crate) const ADVICE: &str = "The stored options cannot be read, so updates and scaling wait, while repairs go on. \
                                 Give the complete options with `update start --replace --options FILE`.";

/// Estimates the options of a target whose stored options cannot be read as a whole. Each option
/// gets its stored value if that is readable, otherwise the value that the target implies, and
/// otherwise the value from this start.
pub(crate) fn estimate(
    stored: &StoredTarget,
    start_options: &StartOptions,
) -> Configuration {
    let target = &stored.target;
    let mut options = start_options.options.clone();
    if target.members_sign != (options.signer() == Signer::Members) {
        options.etcd.use_auto_tls = target.members_sign;
    }
    // Keeps all backups, because the retention in this start's options may be shorter than in the
    // lost options.
    let keep_all_backups = json!({"backup": {
        "keep_last": 0, "keep_hourly": 0, "keep_daily": 0, "keep_weekly": 0, "keep_monthly": 0,
    }});
    for document in [
        &keep_all_backups,
        &options_implied_by(target),
        &stored.options,
    ] {
        for row in option_table() {
            let (section, key) = row.name.split_once('.').unwrap_or_default();
            if let Some(value) = document[section].get(key)
                && let Ok(given) = read_given(&json!({section: {key: value}}))
            {
                options = given.applied_to(&options);
            }
        }
    }
    let given = GivenOptions::beside_defaults(&options).only(is_service_option);
    let configuration = Configuration {
        etcd_steps: target.intermediate_binaries(),
        etcd_choice: stored.etcd_choice.clone(),
        ..Configuration::new(&options, &given, target.final_binaries().clone())
    };
    configuration.with_process_options_of(&start_options.options)
}

/// Reconstructs options from `target`, in the format of an options file. Covers the options whose
/// change affects members or is validated.
fn options_implied_by(target: &Target) -> Value {
    let (needs, tuning, defaults) =
        (&target.needs, &target.tuning, Options::default().etcd);
    let (disk_type, disk_profiles) = match &target.disk {
        DiskRequirement::Root => ("ROOT", &[][..]),
        DiskRequirement::Path => ("PATH", &[][..]),
        DiskRequirement::Mount { profiles } => ("MOUNT", &profiles[..]),
    };
    let (compaction_period, compaction_revisions) = match tuning.auto_compaction {
        None => (0, 0),
        Some(AutoCompaction::Seconds(seconds)) => (seconds, 0),
        Some(AutoCompaction::Revisions(revisions)) => (0, revisions),
    };
    let [certificate, key] = tuning.certificate.clone().unwrap_or_default();
    let mut options = json!({
        "service": {
            "name": target.service,
            "user": target.user,
            "virtual_network_enabled": target.network != Network::Host,
        },
        "node": {
            "count": target.members,
            "placement_constraint": target.placement,
            "cpus": etcd_config::MilliCpus(needs.cpus.0).cpus(),
            "mem": needs.mem.0,
            "disk": needs.volume.0,
            "disk_type": disk_type,
            "disk_profiles": disk_profiles,
        },
        "etcd": {
            "client_port": needs.client_port,
            "peer_port": needs.peer_port,
            "metrics_port": needs.metrics_port.unwrap_or(0),
            "initial_cluster_token": target.token_prefix,
            "kill_grace_seconds": target.stop_grace_ms / 1000,
            "heartbeat_interval": tuning.heartbeat_interval_ms,
            "election_timeout": tuning.election_timeout_ms,
            "snapshot_count": tuning.snapshot_count,
            "quota": tuning.quota_backend_bytes >> 20,
            "max_request_bytes": tuning.max_request_bytes.unwrap_or(defaults.max_request_bytes),
            "max_txn_ops": tuning.max_txn_ops.unwrap_or(defaults.max_txn_ops),
            "auto_compaction_period": compaction_period,
            "auto_compaction_revisions": compaction_revisions,
            "enable_v2": tuning.enable_v2,
            "extra_flags": tuning.extra_flags,
            "tls_enabled": target.tls != TlsStage::Off,
            "tls_certificate": certificate,
            "tls_key": key,
            "tls_extra_names": tuning.extra_names,
            "client_cert_auth": tuning.client_cert_auth,
            "auth_enabled": target.authentication,
            "root_password": target.root_password,
        },
    });
    if let Network::Virtual(network) = &target.network {
        options["service"]["virtual_network_name"] = json!(network.name);
    }
    options
}

/// Builds a substitute for a target that the state store has lost. The substitute has no options,
/// and describes what the members currently run. Returns `None` if no member was ever launched.
pub(super) fn target_of_members(
    state: &PersistedState,
    start_options: &StartOptions,
) -> Option<StoredTarget> {
    // Prefers a member that is not being updated and has no failed update, because such a member
    // may have options that do not work.
    let slot = state
        .slots()
        .values()
        .filter(|slot| slot.launch_config().is_some() && slot.placement().is_some())
        .min_by_key(|slot| {
            slot.update_attempt().is_some() || slot.update_failure().is_some()
        })?;
    let (launch_config, placement) = slot.launch_config().zip(slot.placement())?;
    let highest_pod = state.slots().values().map(|slot| slot.pod().0).max()?;
    let target_from_start = target(&start_options.options, launch_config.program.clone());
    let target = Target {
        members: highest_pod + 1,
        tuning: launch_config.tuning.clone(),
        tls: if launch_config.tls.has_certificates() {
            TlsStage::On
        } else {
            TlsStage::Off
        },
        stop_grace_ms: launch_config.stop_grace_ms,
        authentication: state.is_authentication_enabled(),
        root_password: state.root_password_source().map(str::to_owned),
        allow_scale_in: false,
        ..target_from_start.with_settings_of(placement)
    };
    Some(StoredTarget::without_options(target))
}
