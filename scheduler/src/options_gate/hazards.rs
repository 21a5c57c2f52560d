//! Detects hazards: combinations of options and an etcd version that keep etcd from starting, lock
//! clients out or lose data.
//!
//! Earlier releases accepted these combinations, so only a change that introduces one is refused.

use etcd_admin::known_bugs::triggered_by_auth_changes;
use etcd_config::{Options, Refusal, Value, extra_flags};
use etcd_planner::PersistedState;
use etcd_planner::model::programs::{EtcdVersion, Programs};

use super::{Configuration, ValidationContext};

/// Refuses the hazards that the `proposed` options introduce.
pub(super) fn validate(
    current: Option<&Configuration>,
    proposed: &Options,
    context: &ValidationContext<'_>,
) -> Vec<Refusal> {
    let proposed_setup = MemberSetup::new(proposed, &context.findings.binaries.programs);
    if let Some(current) = current {
        let setups = MemberSetup::new(&current.options, &current.final_binaries)
            .with_launched_setups(context.state);
        let mut refusals = introduced_hazards(&setups, proposed_setup);
        for step in &context.findings.binaries.etcd_steps {
            let mut step_refusals =
                introduced_hazards(&setups, MemberSetup::new(proposed, step));
            step_refusals.retain(|refusal| !refusals.contains(refusal));
            refusals.extend(step_refusals);
        }
        return refusals;
    }
    // Harmful flags are checked here only at the first start. For a running service, the
    // `Transition` rule refuses such a flag when it is added.
    let harmful_flags = extra_flags::hazards(&proposed.etcd.extra_flags, &[]);
    let mut refusals = introduced_hazards(&[], proposed_setup);
    refusals.extend(
        harmful_flags
            .into_iter()
            .map(|reason| refuse_flags(proposed, reason)),
    );
    refusals
}

/// The options, extra flags and etcd version with which a member runs.
#[derive(Clone, Copy)]
struct MemberSetup<'a> {
    options: &'a Options,
    flags: &'a [String],
    version: Option<EtcdVersion>,
}

impl<'a> MemberSetup<'a> {
    fn new(options: &'a Options, programs: &Programs) -> Self {
        MemberSetup {
            options,
            flags: &options.etcd.extra_flags,
            version: programs.version,
        }
    }

    /// Returns this setup together with the setups that the members are launched with, which may be
    /// older. A failed update must be able to roll back to those.
    fn with_launched_setups(self, state: &'a PersistedState) -> Vec<Self> {
        let launched_setups =
            state
                .launch_configs_in_use()
                .map(|launch_config| MemberSetup {
                    flags: &launch_config.tuning.extra_flags,
                    version: launch_config.program.version,
                    ..self
                });
        launched_setups.chain([self]).collect()
    }
}

/// Refuses each hazard that `proposed` has and that none of the `current` setups has. `current` is
/// empty for a new installation.
fn introduced_hazards(
    current: &[MemberSetup<'_>],
    proposed: MemberSetup<'_>,
) -> Vec<Refusal> {
    let mut refusals = Vec::new();
    for check in [
        conflicting_flag,
        unusable_cipher_suites,
        cipher_suites_without_http2,
        unsafe_authentication,
    ] {
        if current.iter().all(|setup| check(*setup).is_none()) {
            refusals.extend(check(proposed));
        }
    }
    refusals
}

fn refuse_flags(options: &Options, reason: String) -> Refusal {
    Refusal {
        option: "etcd.extra_flags",
        from: None,
        to: Value::List(options.etcd.extra_flags.clone()),
        reason,
    }
}

/// Refuses an extra flag for a safety feature that the executor already enables. etcd 3.6 rejects
/// such a flag together with its feature gate, and 3.7 does not know the flag. Before 3.6, the flag
/// is only redundant.
fn conflicting_flag(setup: MemberSetup<'_>) -> Option<Refusal> {
    let version = setup
        .version
        .filter(|version| version.has_feature_gates())?;
    let flags = extra_flags::parse(setup.flags);
    let flag = flags.iter().find(|flag| flag.is_safeguard())?;
    let reason = format!(
        "etcd {version} does not start with {flag}, and the scheduler enables that setting already. Remove the flag"
    );
    Some(refuse_flags(setup.options, reason))
}

/// Refuses a `--cipher-suites` list that has no suite for the members' generated ECDSA keys,
/// because all TLS 1.2 clients would fail. TLS 1.3 ignores the list, so neither the trial start of
/// etcd nor the probes would notice.
fn unusable_cipher_suites(setup: MemberSetup<'_>) -> Option<Refusal> {
    let etcd = &setup.options.etcd;
    let has_generated_key = etcd.tls_enabled && etcd.tls_certificate.is_none();
    let flags = extra_flags::parse(setup.flags);
    if !has_generated_key || !extra_flags::excludes_key_type(&flags, "ECDSA") {
        return None;
    }
    let reason = "--cipher-suites has no suite for the members' ECDSA keys, so all TLS 1.2 clients would fail. \
                  Add one, such as TLS_ECDHE_ECDSA_WITH_AES_128_GCM_SHA256";
    Some(refuse_flags(setup.options, reason.to_owned()))
}

/// Refuses a `--cipher-suites` list that lacks the suite that HTTP/2 requires (RFC 7540, 9.2.2).
/// From 3.4.20 and 3.5.5 on, etcd sets up HTTP/2 on its TLS listener, and exits without that suite.
/// The trial start of etcd would not notice, because it runs without TLS if the members' keys are
/// generated.
fn cipher_suites_without_http2(setup: MemberSetup<'_>) -> Option<Refusal> {
    let is_older = setup.version.is_some_and(|version| {
        version < EtcdVersion::new(3, 4, 20)
            || (EtcdVersion::new(3, 5, 0)..EtcdVersion::new(3, 5, 5)).contains(&version)
    });
    let flags = extra_flags::parse(setup.flags);
    if is_older || !setup.options.etcd.tls_enabled || !extra_flags::excludes_http2(&flags)
    {
        return None;
    }
    let reason = "etcd does not start unless --cipher-suites has a suite that HTTP/2 requires. Add \
                  TLS_ECDHE_ECDSA_WITH_AES_128_GCM_SHA256 or TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256";
    Some(refuse_flags(setup.options, reason.to_owned()))
}

fn unsafe_authentication(setup: MemberSetup<'_>) -> Option<Refusal> {
    if !setup.options.etcd.auth_enabled {
        return None;
    }
    let version = setup.version?;
    let bug = triggered_by_auth_changes(version)?;
    let reason = format!("etcd {version} can lose data: {bug}. Use a later etcd");
    Some(Refusal {
        option: "etcd.auth_enabled",
        from: None,
        to: Value::Switch(true),
        reason,
    })
}

#[cfg(test)]
mod tests {
    use etcd_launch::{SlotName, TlsStage};

    use super::*;
    use crate::samples;

    #[test]
    fn cipher_suites_with_which_etcd_exits_are_refused_when_they_are_new() {
        let (mut options, mut programs) = (samples::options(), samples::target().program);
        options.etcd.tls_enabled = true;
        let aes_256 = "--cipher-suites=TLS_ECDHE_ECDSA_WITH_AES_256_GCM_SHA384";
        for (extra_suite, minor, patch, is_refused) in [
            ("", 7, 4, true),
            ("", 5, 5, true),
            ("", 5, 4, false),
            ("", 4, 20, true),
            (",TLS_RSA_WITH_AES_128_GCM_SHA256", 7, 4, true),
            (",TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256", 7, 4, false),
        ] {
            options.etcd.extra_flags = vec![format!("{aes_256}{extra_suite}")];
            programs.version = Some(EtcdVersion::new(3, minor, patch));
            let proposed = MemberSetup::new(&options, &programs);
            let refusals = introduced_hazards(&[], proposed);
            assert_eq!(
                refusals.len(),
                usize::from(is_refused),
                "{extra_suite} 3.{minor}.{patch}"
            );
            assert_eq!(introduced_hazards(&[proposed], proposed), []);
        }
    }

    #[test]
    fn an_update_may_return_to_what_a_member_still_runs() {
        let (mut options, target, mut state) = (
            samples::options(),
            samples::target(),
            samples::formed_state(),
        );
        options.etcd.auth_enabled = true;
        let mut old = target.launch_config(TlsStage::Off);
        old.program.version = Some(EtcdVersion::new(3, 4, 7));
        let (current, proposed) = (
            MemberSetup::new(&options, &target.program),
            MemberSetup::new(&options, &old.program),
        );
        assert_eq!(
            introduced_hazards(&current.with_launched_setups(&state), proposed).len(),
            1
        );
        *state
            .edit_slots()
            .get_mut(SlotName::of(1))
            .unwrap()
            .edit_launch_config() = Some(old);
        assert_eq!(
            introduced_hazards(&current.with_launched_setups(&state), proposed),
            []
        );
    }
}
