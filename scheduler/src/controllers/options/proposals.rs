//! Builds proposals by combining the current options with those of an API request or of a lost
//! installation. The options gate validates the proposals afterwards.

use etcd_config::load::{LoadErrors, Origin, validate_limits};
use etcd_config::{GivenOptions, OptionRow, Options};

use super::etcd_source;
use super::start_options::StartOptions;
use super::stored::read_given;
use crate::options_gate::{Configuration, Proposal, ProposalKind, is_service_option};

/// The options that `state restore` skips, because they delete or replace data, or would let a
/// restore drill write to the production backup store. `service.replace_framework` need not be
/// listed: it is an option of the scheduler process, so no state copy contains it.
const NEVER_RESTORED_OPTIONS: [&str; 5] = [
    "service.new_cluster",
    "backup.restore_from",
    "backup.take_over",
    "backup.store",
    "backup.credentials",
];

/// Merges `options_file` into the current options.
pub(crate) fn merge(
    start_options: &StartOptions,
    current: &Configuration,
    options_file: &[u8],
) -> Result<Proposal, LoadErrors> {
    combine(
        ProposalKind::Merge,
        start_options,
        current,
        options_file,
        &current.given,
    )
}

/// Replaces the current options with `options_file`.
pub(crate) fn replace(
    start_options: &StartOptions,
    current: &Configuration,
    options_file: &[u8],
) -> Result<Proposal, LoadErrors> {
    // On plain Mesos, a caller that omits the backup options expects the values from the
    // scheduler's options file.
    let base = match start_options.marathon.app {
        None => start_options.given.only(OptionRow::configures_backups),
        Some(_) => GivenOptions::default(),
    };
    combine(
        ProposalKind::Replace,
        start_options,
        current,
        options_file,
        &base,
    )
}

/// Builds the proposal for `update cancel`, which returns to `earlier_options`, the complete
/// options file of an earlier target. If the update to the current target is running or has failed,
/// `before_update` has the last options that all members ran.
pub(crate) fn cancel(
    start_options: &StartOptions,
    current: &Configuration,
    earlier_options: &[u8],
    before_update: Option<Options>,
) -> Result<Proposal, LoadErrors> {
    let kind = if before_update.is_some() {
        ProposalKind::Rollback
    } else {
        ProposalKind::Undo
    };
    // The earlier options are complete, so the scheduler's options file must add nothing to them.
    let start_options = StartOptions {
        given: GivenOptions::default(),
        ..start_options.clone()
    };
    let proposal = combine(
        kind,
        &start_options,
        current,
        earlier_options,
        &GivenOptions::default(),
    )?;
    // No option counts as explicitly named: a `false` in the earlier options is not the operator's
    // consent to switching a protection off with this cancel.
    Ok(Proposal {
        explicitly_set: GivenOptions::default(),
        before_update,
        ..proposal
    })
}

/// Builds the proposal for `state restore` from the `saved` options of a lost installation. The
/// options for which `is_kept` is true keep their current values.
pub(crate) fn restored_state(
    current: &Configuration,
    saved: &serde_json::Value,
    is_kept: fn(&OptionRow) -> bool,
) -> Result<Proposal, LoadErrors> {
    let is_restored = |row: &OptionRow| {
        is_service_option(row)
            && !is_kept(row)
            && !NEVER_RESTORED_OPTIONS.contains(&row.name)
    };
    let restored = read_given(saved)?.only(is_restored);
    // Keep an explicit `false` for TLS or client certificates from the current options. The saved
    // options of an earlier release may omit it, and the rebuilt cluster would then wait for the
    // operator's consent to run unprotected.
    let etcd = &current.options.etcd;
    let is_consent = |row: &OptionRow| match row.name {
        "etcd.tls_enabled" => !etcd.tls_enabled,
        "etcd.client_cert_auth" => !etcd.client_cert_auth,
        _ => false,
    };
    let given = restored.onto(
        &current
            .given
            .only(|row| !is_restored(row) || is_consent(row)),
    );
    let options = given.applied_to(&Options::default().in_process_of(&current.options));
    Ok(Proposal::new(ProposalKind::RestoredState, options, given))
}

/// Builds a proposal by applying `options_file` on top of the options `base`.
fn combine(
    kind: ProposalKind,
    start_options: &StartOptions,
    current: &Configuration,
    options_file: &[u8],
    base: &GivenOptions,
) -> Result<Proposal, LoadErrors> {
    validate_limits(options_file, &current.options)?;
    let explicitly_set = GivenOptions::parse(options_file, &Origin::Request)?;
    let (etcd, ineffective_etcd_option) = match etcd_source::resolve(
        start_options,
        &current.given,
        &explicitly_set,
        kind != ProposalKind::Merge,
    ) {
        Ok(etcd) => (etcd, None),
        Err(refusal) => (
            current.given.only(OptionRow::is_etcd_source),
            Some(*refusal),
        ),
    };
    let given = explicitly_set.only(is_service_option).onto(base);
    let given = etcd.onto(&given.only(|row| !row.is_etcd_source()));
    let options = given.applied_to(&Options::default().in_process_of(&current.options));
    let mut requested = explicitly_set
        .only(|row| !is_service_option(row))
        .applied_to(&options);
    start_options.marathon.complete(&mut requested);
    Ok(Proposal {
        kind,
        options,
        given,
        requested,
        explicitly_set,
        before_update: None,
        ineffective_etcd_option,
    })
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::samples;

    #[test]
    fn the_consent_to_an_open_cluster_survives_unless_the_copy_has_tls() {
        let given = read_given(&json!({"etcd": {"tls_enabled": false}})).unwrap();
        let current =
            Configuration::new(&Options::default(), &given, samples::target().program);
        let open = restored_state(&current, &json!({}), |_| false).unwrap();
        assert!(open.given.contains("etcd.tls_enabled"));
        let saved = json!({"etcd": {"tls_enabled": true}});
        let closed = restored_state(&current, &saved, |_| false).unwrap();
        assert!(closed.options.etcd.tls_enabled);
    }

    #[test]
    fn no_option_is_restored_that_destroys_data() {
        let given =
            read_given(&json!({"node": {"count": 5}, "backup": {"store": "s3://drill"}}))
                .unwrap();
        let current = Configuration::new(
            &given.applied_to(&Options::default()),
            &given,
            samples::target().program,
        );
        let saved = json!({
            "service": {"new_cluster": true, "replace_framework": "id"},
            "etcd": {"tls_extra_names": ["balancer"]},
            "backup": {"store": "s3://production", "take_over": ["1"], "restore_from": "/old"},
        });
        let changes = restored_state(&current, &saved, |_| false)
            .unwrap()
            .changes(Some(&current));
        assert_eq!(
            Vec::from_iter(changes.iter().map(|change| change.option)),
            ["node.count", "etcd.tls_extra_names"]
        );
    }
}
