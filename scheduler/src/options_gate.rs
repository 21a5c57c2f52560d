//! The options gate: the one function that decides whether a service's options may change.
//!
//! New options reach a service through a scheduler start or an API request. The
//! [kinds of proposal](ProposalKind) differ only in how they combine the options into a
//! [`Proposal`]. [`validate`] applies each rule to the proposal, and returns all refusals or a
//! [`TargetPermit`]. The state store accepts a target only with a permit, so no code path can
//! bypass a rule. The gate does no I/O: files, binaries and stores are tested beforehand, and the
//! results are among its [`ValidationContext`].
//!
//! In the table, "yes" means that the rule refuses that kind of proposal, and an empty cell means
//! that the rule is skipped.
//!
//! | Rule | Refuses | First start | Start with other options | Restart | Merge, replace, undo | Rollback | Restored state |
//! |---|---|---|---|---|---|---|---|
//! | `Protection` | a protection that is switched off without its option being set explicitly | | yes | | yes | unless that update has switched it on | yes |
//! | `Transition` | a change that a running service cannot make, such as another name or an unapproved scale-in | | yes | | yes | yes | |
//! | `Combination` | options that contradict each other | yes | yes | | yes | yes | warns |
//! | `Signer` | another issuer while members have certificates | | yes | yes | yes | yes | |
//! | `Etcd` | an etcd that loses data, cannot follow the current one, or lacks a feature that the options need | yes | yes | yes | yes | yes | yes |
//! | `Hazard` | flags or authentication with which this etcd fails, unless the service has them already | yes | yes | yes | yes | yes | warns |
//! | `Bypass` | on DC/OS, client certificates together with unprotected state in ZooKeeper or unencrypted backups in the sandbox, unless the service has that already | warns | yes | | yes | warns | warns |
//! | `Quota` | a quota that a database has outgrown | | | | yes | yes | |
//! | `StateLocation` | on DC/OS, options with which the next scheduler would not find the state | | | | yes | yes | |
//! | `Certificates` | certificates, keys and passwords that the members could not use | yes | yes | | yes | yes | yes |
//! | `Secrets` | a changed secret that cannot be read, even if it is not needed yet | | | | yes | | |
//! | `BackupKey` | new credentials that omit the encryption key of the current ones | | yes | | yes | | |
//! | `BackupStore` | a changed store or credentials with which backups would fail | | | | yes | | |
//!
//! A restart has the options of the previous start, and perhaps other binaries. It is exempt from the
//! rules that would stop a service that is already running. A first start may be an adoption, and a
//! restored state has no members yet, so neither is a transition. A starting scheduler has not seen
//! the size of the databases yet, and neither a start nor a rollback depends on the backup store.
//! The first start of a service that DC/OS is removing is exempt from every rule, because it
//! launches no member. `Bypass` only warns under `make up`, and until the service has members: see
//! `exposure`.
//!
//! On DC/OS, a rollback arrives as a merge, and then as a start. So `Bypass`, `BackupKey` and
//! `BackupStore` treat a change as a rollback if it returns the options that they depend on to the
//! values from before the running or failed update.

mod configuration;
pub(crate) mod etcd;
mod exposure;
mod hazards;
mod state_location;
pub(crate) mod target;
pub(crate) mod transitions;

use std::fmt;

use etcd_config::{Change, GivenOptions, KEEP_OPTIONS, Options, Refusal, Warning};
use etcd_planner::{PersistedState, Target};

pub(crate) use configuration::{
    ALLOW_SCALE_IN_OPTION, Configuration, EtcdChoice, is_service_option,
};
pub(crate) use etcd::Binaries;

/// The options that the rules `Bypass`, `BackupKey` and `BackupStore` depend on.
const ACCESS_OPTIONS: [&str; 5] = [
    "etcd.client_cert_auth",
    "etcd.auth_enabled",
    "backup.store",
    "backup.credentials",
    "scheduler.zookeeper_credentials",
];

/// The kind of a proposal: the path by which new options reach a service. The options form of the
/// web UI uses `Merge`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ProposalKind {
    /// A scheduler start without stored options: a new installation, or an adoption of existing
    /// members.
    FirstStart,
    /// A scheduler start without stored options, for a service that DC/OS is uninstalling.
    Removal,
    /// A scheduler start whose service options differ from those of the previous start.
    Start,
    /// A scheduler start with the same service options as the previous start.
    Restart,
    Merge,
    Replace,
    /// `update cancel` while the update runs, or after it has failed.
    Rollback,
    /// `update cancel` after the update has completed.
    Undo,
    /// `state restore`, with the options of a lost installation.
    RestoredState,
}

/// A validation rule of the options gate. The table in this module's documentation describes each
/// rule.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Rule {
    Protection,
    Transition,
    Combination,
    Signer,
    Etcd,
    Hazard,
    Bypass,
    Quota,
    StateLocation,
    Certificates,
    Secrets,
    BackupKey,
    BackupStore,
}

/// How the gate treats a violation of a rule in one kind of proposal.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Enforcement {
    Refuse,
    Warn,
    Skip,
}

impl Rule {
    /// All rules, in the order in which their refusals are reported.
    pub(crate) const ALL: [Rule; 13] = [
        Rule::Protection,
        Rule::Transition,
        Rule::Combination,
        Rule::Signer,
        Rule::Etcd,
        Rule::Hazard,
        Rule::Bypass,
        Rule::Quota,
        Rule::StateLocation,
        Rule::Certificates,
        Rule::Secrets,
        Rule::BackupKey,
        Rule::BackupStore,
    ];

    /// Returns how this rule is enforced for a kind of proposal, as in the table in this module's
    /// documentation. The default is to refuse, so a new kind of proposal is exempt from no rule.
    pub(crate) fn enforcement(self, kind: ProposalKind) -> Enforcement {
        use Enforcement::{Refuse, Skip, Warn};
        use ProposalKind::{
            FirstStart, Removal, Restart, RestoredState, Rollback, Start,
        };
        match (self, kind) {
            (_, Removal)
            | (Rule::Protection, FirstStart | Restart)
            | (Rule::Transition, FirstStart | Restart | RestoredState)
            | (Rule::Combination | Rule::Bypass | Rule::Certificates, Restart)
            | (Rule::Signer, FirstStart | RestoredState)
            | (Rule::BackupKey, FirstStart | Restart | Rollback | RestoredState)
            | (
                Rule::Quota | Rule::StateLocation,
                FirstStart | Start | Restart | RestoredState,
            )
            | (
                Rule::Secrets | Rule::BackupStore,
                FirstStart | Start | Restart | Rollback | RestoredState,
            ) => Skip,
            (Rule::Combination | Rule::Hazard | Rule::Bypass, RestoredState)
            | (Rule::Bypass, FirstStart | Rollback) => Warn,
            _ => Refuse,
        }
    }

    fn refuses(self, kind: ProposalKind, context: &ValidationContext<'_>) -> bool {
        let is_lenient = self == Rule::Bypass
            && (context.platform == Platform::LocalDcos || !context.state.has_begun());
        self.enforcement(kind) == Enforcement::Refuse && !is_lenient
    }

    pub(crate) fn applies_to(self, kind: ProposalKind) -> bool {
        self.enforcement(kind) != Enforcement::Skip
    }

    fn violations(
        self,
        current: Option<&Configuration>,
        proposal: &Proposal,
        context: &ValidationContext<'_>,
    ) -> Vec<Refusal> {
        let (proposed, findings) = (&proposal.requested, context.findings);
        match (self, current) {
            (Rule::Combination, _) => {
                proposed.check().0.into_iter().map(Refusal::from).collect()
            }
            (Rule::Etcd, _) => etcd::validate(current, proposal, context),
            (Rule::Hazard, _) => hazards::validate(current, proposed, context),
            (Rule::Bypass, _) => exposure::validate(current, proposed, context),
            (Rule::Certificates, _) => findings.unusable_certificates.clone(),
            (Rule::Secrets, _) => findings.unreadable_secrets.clone(),
            (Rule::BackupKey, _) => Vec::from_iter(findings.lost_backup_key.clone()),
            (Rule::BackupStore, _) => Vec::from_iter(findings.unusable_store.clone()),
            // The remaining rules compare with the current options, so they do not apply if there
            // are none.
            (_, None) => Vec::new(),
            (Rule::Protection, Some(current)) => {
                transitions::validate_protections(current, proposal)
            }
            (Rule::Transition, Some(current)) => {
                transitions::validate(current, proposal, context)
            }
            (Rule::Signer, Some(current)) => Vec::from_iter(
                transitions::validate_signer(&current.options, proposed, context.state),
            ),
            (Rule::Quota, Some(current)) => Vec::from_iter(transitions::validate_quota(
                &current.options,
                proposed,
                context.largest_database_bytes,
            )),
            (Rule::StateLocation, Some(current)) => Vec::from_iter(
                state_location::validate(&current.options, proposed, context)
                    .err()
                    .map(|refusal| *refusal),
            ),
        }
    }
}

/// A proposed set of options, built from a scheduler start or an API request, that the gate has to
/// validate.
#[derive(Clone, Debug)]
pub(crate) struct Proposal {
    pub(crate) kind: ProposalKind,
    /// The options to store if the proposal is accepted.
    pub(crate) options: Options,
    /// The options that an operator has set explicitly, in this change or in an earlier one.
    pub(crate) given: GivenOptions,
    /// The options to validate. Unlike `options`, they include the options that an API request
    /// names but that only a scheduler start can apply.
    pub(crate) requested: Options,
    /// The options that the operator has set explicitly in this change.
    pub(crate) explicitly_set: GivenOptions,
    /// The last options that all members ran. Set only if this proposal may be the rollback of a
    /// running or failed update.
    pub(crate) before_update: Option<Options>,
    /// The refusal of an `etcd.version` or `etcd.sha256` in the request that would not select any
    /// other etcd.
    pub(crate) ineffective_etcd_option: Option<Refusal>,
}

impl Proposal {
    /// Creates a proposal that validates and stores the same `options`, and in which every given
    /// option counts as set in this change.
    pub(crate) fn new(kind: ProposalKind, options: Options, given: GivenOptions) -> Self {
        Proposal {
            kind,
            requested: options.clone(),
            options,
            explicitly_set: given.clone(),
            given,
            before_update: None,
            ineffective_etcd_option: None,
        }
    }

    /// Returns the kind of proposal that decides how `rule` is enforced.
    ///
    /// On DC/OS, a rollback arrives as a merge and then as a start. So for the rules about access
    /// options, a merge or start counts as a rollback if it returns those options to their values
    /// from before the update.
    fn kind_for(&self, rule: Rule) -> ProposalKind {
        let restores_access = self.before_update.as_ref().is_some_and(|before| {
            etcd_config::changes(before, &self.requested)
                .iter()
                .all(|change| !ACCESS_OPTIONS.contains(&change.option))
        });
        match (rule, self.kind) {
            (
                Rule::Bypass | Rule::BackupKey | Rule::BackupStore,
                ProposalKind::Merge | ProposalKind::Start,
            ) if restores_access => ProposalKind::Rollback,
            _ => self.kind,
        }
    }

    /// Returns the options that the proposal changes, or an empty list if there are no current
    /// options.
    pub(crate) fn changes(&self, current: Option<&Configuration>) -> Vec<Change> {
        current.map_or_else(Vec::new, |current| {
            etcd_config::changes(&current.options, &self.requested)
        })
    }
}

/// The environment in which the scheduler runs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Platform {
    Mesos,
    /// DC/OS, where Marathon gives each scheduler process a new sandbox.
    Dcos,
    /// The local DC/OS emulation of `make up`, which keeps the scheduler's sandbox across restarts.
    LocalDcos,
}

/// What the gate knows about the service.
#[derive(Clone, Copy)]
pub(crate) struct ValidationContext<'a> {
    pub(crate) platform: Platform,
    pub(crate) state: &'a PersistedState,
    /// The size of the largest database that has been seen, in bytes.
    pub(crate) largest_database_bytes: u64,
    pub(crate) findings: &'a InspectionFindings,
}

/// The results of testing the binaries, files and backup store that a proposal names.
#[derive(Clone, Debug)]
pub(crate) struct InspectionFindings {
    pub(crate) binaries: Binaries,
    pub(crate) unusable_certificates: Vec<Refusal>,
    pub(crate) unreadable_secrets: Vec<Refusal>,
    pub(crate) lost_backup_key: Option<Refusal>,
    pub(crate) unusable_store: Option<Refusal>,
    /// Whether the proposed `backup.credentials` were read, and have no encryption key.
    pub(crate) lacks_backup_key: bool,
    /// Whether the current `backup.credentials` were read, and have no encryption key.
    pub(crate) current_lacks_backup_key: bool,
}

impl From<Binaries> for InspectionFindings {
    /// Returns the findings for the case that only the binaries were tested.
    fn from(binaries: Binaries) -> Self {
        InspectionFindings {
            binaries,
            unusable_certificates: Vec::new(),
            unreadable_secrets: Vec::new(),
            lost_backup_key: None,
            unusable_store: None,
            lacks_backup_key: false,
            current_lacks_backup_key: false,
        }
    }
}

/// All reasons for which a proposal was refused, each with the rule that it violates.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct OptionRefusals(pub(crate) Vec<(Rule, Refusal)>);

impl OptionRefusals {
    /// Returns one line for each reason, in the format of the DC/OS SDK's validation errors.
    pub(crate) fn lines(&self) -> Vec<String> {
        self.0
            .iter()
            .map(|(_, refusal)| refusal.to_string())
            .collect()
    }
}

impl fmt::Display for OptionRefusals {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.lines().join("\n"))
    }
}

impl std::error::Error for OptionRefusals {}

/// Proof that the options gate has accepted a target, which the state store requires before it
/// stores the target. Only this module can create or change a permit.
#[derive(Clone, Debug)]
pub(crate) struct TargetPermit {
    configuration: Configuration,
    target: Target,
    changes: Vec<Change>,
    tolerated_violations: Vec<Warning>,
    advice: Vec<Warning>,
}

impl TargetPermit {
    pub(crate) fn configuration(&self) -> &Configuration {
        &self.configuration
    }

    pub(crate) fn target(&self) -> &Target {
        &self.target
    }

    pub(crate) fn changes(&self) -> &[Change] {
        &self.changes
    }

    /// Returns the violations of the rules that only warn for this kind of proposal.
    pub(crate) fn tolerated(&self) -> &[Warning] {
        &self.tolerated_violations
    }

    /// Returns all warnings for the operator: the tolerated rule violations, and advice about the
    /// new options.
    pub(crate) fn warnings(&self) -> impl Iterator<Item = &Warning> {
        self.tolerated_violations.iter().chain(&self.advice)
    }
}

/// Decides whether `proposal` may replace the `current` options, which are `None` at the first
/// start.
pub(crate) fn validate(
    current: Option<&Configuration>,
    proposal: &Proposal,
    context: &ValidationContext<'_>,
) -> Result<TargetPermit, OptionRefusals> {
    let mut refusals: Vec<(Rule, Refusal)> = Vec::new();
    let mut tolerated = Vec::new();
    for rule in Rule::ALL {
        let kind = proposal.kind_for(rule);
        if !rule.applies_to(kind) {
            continue;
        }
        let mut violations = rule.violations(current, proposal, context);
        // Reports only the first rule that refuses an option, because later objections to that
        // option are mostly consequences of the first. A hazard is an independent reason, so it is
        // always reported.
        if rule != Rule::Hazard {
            violations.retain(|violation| {
                refusals
                    .iter()
                    .all(|(_, refusal)| refusal.option != violation.option)
            });
        }
        for violation in violations {
            if rule.refuses(kind, context) {
                refusals.push((rule, violation));
            } else {
                tolerated.push(Warning {
                    option: violation.option,
                    message: violation.reason,
                });
            }
        }
    }
    if !refusals.is_empty() {
        return Err(OptionRefusals(refusals));
    }

    let binaries = context.findings.binaries.clone();
    let configuration = Configuration {
        etcd_steps: binaries.etcd_steps,
        etcd_choice: Some(binaries.etcd_choice),
        ..Configuration::new(&proposal.options, &proposal.given, binaries.programs)
    };
    let target = Target {
        missing_protections: exposure::missing_protections(proposal, context),
        ..configuration.target()
    };
    let mut changes = proposal.changes(current);
    changes.extend(
        current.and_then(|current| exposure::consent_change(current, proposal, context)),
    );
    Ok(TargetPermit {
        configuration,
        target,
        changes,
        tolerated_violations: tolerated,
        advice: advice(current, proposal, context),
    })
}

/// Returns the permit with which the scheduler runs when the options of its start were refused. It
/// keeps the service's current options and binaries, and takes only the options of the scheduler
/// process from `start_options`.
pub(crate) fn permit_for_current_options(
    current: &Configuration,
    stored: &Target,
    start_options: &Options,
) -> TargetPermit {
    let current = current.with_process_options_of(start_options);
    let configuration = Configuration {
        etcd_steps: current.etcd_steps,
        etcd_choice: current.etcd_choice,
        ..Configuration::new(&current.options, &current.given, current.final_binaries)
    };
    let target = Target {
        missing_protections: stored.missing_protections.clone(),
        ..configuration.target()
    };
    TargetPermit {
        configuration,
        target,
        changes: Vec::new(),
        tolerated_violations: Vec::new(),
        advice: Vec::new(),
    }
}

fn advice(
    current: Option<&Configuration>,
    proposal: &Proposal,
    context: &ValidationContext<'_>,
) -> Vec<Warning> {
    let (_, mut warnings) = proposal.options.check();
    if let EtcdChoice::IgnoredVersion(version) = &context.findings.binaries.etcd_choice {
        warnings.push(Warning {
            option: "etcd.version",
            message: format!("{version} chooses nothing, since an earlier package has ignored it. Remove it, or set another value"),
        });
    }
    if let Some(current) = current {
        warnings.extend(describe_retention(current, proposal));
        if Rule::StateLocation.applies_to(proposal.kind)
            && let Ok(warning) =
                state_location::validate(&current.options, &proposal.requested, context)
        {
            warnings.extend(warning);
        }
    }
    warnings
}

/// Returns a warning that describes the resulting backup retention, if the proposal changes it. The
/// options `backup.keep_*` add up, but an operator who sets one of them may expect exactly that
/// number of backups.
fn describe_retention(current: &Configuration, proposal: &Proposal) -> Option<Warning> {
    let (old, new) = (&current.options.backup, &proposal.options.backup);
    let keep_counts = new.keep_counts(|name| proposal.given.contains(name));
    let changes = proposal.changes(Some(current));
    let changed = changes
        .iter()
        .find(|change| KEEP_OPTIONS.contains(&change.option));
    // In the default backup store, setting an option explicitly to its default value also changes
    // the retention.
    let has_other_effect = new.store == old.store
        && keep_counts != old.keep_counts(|name| current.given.contains(name));
    let option = match changed {
        Some(change) => change.option,
        None if has_other_effect => KEEP_OPTIONS[0],
        None => return None,
    };
    Some(Warning {
        option,
        message: format!("the store keeps {keep_counts}"),
    })
}
