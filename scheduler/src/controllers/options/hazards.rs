//! Combinations of options and an etcd version that stop etcd, lock clients out or lose data.
//!
//! Earlier releases accepted them, so only a change that introduces one is refused.

use etcd_admin::known_bugs::triggered_by_auth_changes;
use etcd_config::{Options, Refusal, Value, extra_flags};
use etcd_planner::Record;
use etcd_planner::programs::{EtcdVersion, Programs};

/// What members run with.
#[derive(Clone, Copy)]
pub(super) struct Setup<'a> {
    options: &'a Options,
    flags: &'a [String],
    version: Option<EtcdVersion>,
}

impl<'a> Setup<'a> {
    pub(super) fn new(options: &'a Options, programs: &Programs) -> Self {
        Setup {
            options,
            flags: &options.etcd.extra_flags,
            version: programs.version,
        }
    }

    /// This setup, and those of members that it has not reached yet. A failed update must be able to return to them.
    pub(super) fn with_members(self, record: &'a Record) -> Vec<Self> {
        let of_members = record.recipes_in_use().map(|recipe| Setup {
            flags: &recipe.tuning.extra_flags,
            version: recipe.program.version,
            ..self
        });
        of_members.chain([self]).collect()
    }
}

/// Refuses each hazard that `wanted` has and `current` has not. An installation has no current setup.
pub(super) fn introduced(current: &[Setup<'_>], wanted: Setup<'_>) -> Vec<Refusal> {
    let mut refusals = Vec::new();
    for check in [
        conflicting_flag,
        unusable_cipher_suites,
        unsafe_authentication,
    ] {
        if current.iter().all(|setup| check(*setup).is_none()) {
            refusals.extend(check(wanted));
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

/// etcd 3.6 refuses such a flag beside its feature gate, and 3.7 does not know it. Before 3.6, it is only redundant.
fn conflicting_flag(setup: Setup<'_>) -> Option<Refusal> {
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

/// TLS 1.3 ignores the list, so neither the trial nor the probes would notice.
fn unusable_cipher_suites(setup: Setup<'_>) -> Option<Refusal> {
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

fn unsafe_authentication(setup: Setup<'_>) -> Option<Refusal> {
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
    use etcd_launch::{PodIndex, TlsStage};

    use super::*;
    use crate::samples;

    #[test]
    fn an_update_may_return_to_what_a_member_still_runs() {
        let (mut options, target, mut record) = (
            samples::options(),
            samples::target(),
            samples::formed_record(),
        );
        options.etcd.auth_enabled = true;
        let mut old = target.recipe(TlsStage::Off);
        old.program.version = Some(EtcdVersion::new(3, 4, 7));
        let (current, wanted) = (
            Setup::new(&options, &target.program),
            Setup::new(&options, &old.program),
        );
        assert_eq!(introduced(&current.with_members(&record), wanted).len(), 1);
        record.seats.get_mut(PodIndex(1)).unwrap().wish.recipe = Some(old);
        assert_eq!(introduced(&current.with_members(&record), wanted), []);
    }
}
