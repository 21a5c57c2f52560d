//! What must be true before the first member gets another etcd version.
//!
//! A new option that fails can be taken back. But a new etcd may write data that the old
//! one cannot read. So before the first member is changed, all members must be healthy,
//! and the scheduler takes a snapshot. After that, it is an ordinary update. New members
//! join with the new etcd, which etcd requires once an upgrade has begun.

use std::collections::BTreeSet;
use std::time::Duration;

use etcd_launch::SlotName;

use crate::changes::downgrade;
use crate::health::{alarms, member_list, quorum};
use crate::members::launch_config;
use crate::model::effect::Effect;
use crate::model::programs::{EtcdVersion, Programs};
use crate::model::retries::Call;
use crate::model::target::LaunchConfig;
use crate::model::versions;
use crate::model::versions::Way;
use crate::reconcile::draft::Draft;
use crate::waiting::{Cause, WaitingReason};

/// An older snapshot is taken again before the first member is changed, since it lacks
/// recent writes. Taking a snapshot and moving the leadership take less time than this.
const SNAPSHOT_COUNTS_FOR: Duration = Duration::from_secs(10 * 60);

/// Why this member cannot get the target's etcd yet. `None` if it has that etcd already.
/// Before the first member of an upgrade, all members must be healthy and a snapshot must
/// be taken.
pub(crate) fn obstacle(draft: &mut Draft<'_>, next: SlotName) -> Option<WaitingReason> {
    let target = &draft.model.target.program;
    if !draft.state.cluster().is_formed() {
        let why = forms_first(draft, next)?;
        return Some(WaitingReason::BeforeAnotherEtcd { why });
    }
    let own = draft.slot(next).launch_config().map(|it| &it.program);
    if own.is_some_and(|own| own.has_same_etcd(target)) {
        return None;
    }
    let to = target.version;
    let way = match to.map(|to| versions::judge(&running_versions(draft), to)) {
        Some(Err(why)) => {
            return Some(WaitingReason::EtcdRefused {
                why: why.to_string(),
            });
        }
        Some(Ok(way)) => way,
        None => Way::Members,
    };
    if launch_config::any_voter_has_etcd(&draft.state, target) {
        let why = to.and_then(|to| downgrade::not_ready(draft.model, next, to));
        return why.map(|why| WaitingReason::BeforeAnotherEtcd { why });
    }
    // Without quorum no snapshot is possible, and the missing patch may be why the others
    // are down. So may an entry that a newer member wrote in an earlier attempt, which
    // has left its snapshot.
    let was_attempted = way == Way::Members && has_snapshot_for(draft, to);
    let needs_to_finish =
        was_attempted && launch_config::repeated_start_failure(draft, next).is_some();
    if (needs_a_patch(draft, next) || needs_to_finish) && !has_quorum(draft) {
        return None;
    }
    let why = not_ready(draft, next)
        .or_else(|| no_snapshot(draft))
        .or_else(|| match (way, to) {
            (Way::Downgrade, Some(to)) => downgrade::prepare(draft, to),
            _ => None,
        })?;
    draft.wake_in(Duration::from_secs(1));
    Some(WaitingReason::BeforeAnotherEtcd { why })
}

/// Whether the recorded snapshot precedes an update to this minor version. That of an earlier upgrade has none of the
/// writes since then, and explains no crash. If a version is unknown, the snapshot counts, since the members may be
/// unable to start without the upgrade.
fn has_snapshot_for(draft: &Draft<'_>, wanted: Option<EtcdVersion>) -> bool {
    if draft.state.pre_upgrade_snapshot().is_none() {
        return false;
    }
    match (draft.model.inventory.snapshot_target_version, wanted) {
        (Some(attempted), Some(wanted)) => attempted.has_same_minor(wanted),
        _ => true,
    }
}

/// The target's launch configuration with the member's present etcd, for an unhealthy member that
/// cannot get the new etcd yet. The other changes may be what it needs.
pub(crate) fn all_but_etcd(draft: &Draft<'_>, index: SlotName) -> Option<LaunchConfig> {
    if draft.status(index).is_serving() {
        return None;
    }
    let own = draft.slot(index).launch_config()?;
    let rest = LaunchConfig {
        program: own.program.clone(),
        ..draft.model.target.launch_config_for(draft.slot(index))
    };
    (rest != *own).then_some(rest)
}

/// Whether an upgrade cannot begin before an operator has resolved an alarm.
pub(crate) fn waits_for_alarms(draft: &Draft<'_>, index: SlotName) -> bool {
    let target = &draft.model.target.program;
    let own = draft.slot(index).launch_config().map(|it| &it.program);
    own.is_some_and(|own| !own.has_same_etcd(target))
        && !launch_config::any_voter_has_etcd(&draft.state, target)
        && !alarms::raised(draft.model).is_empty()
}

/// An initial member that has run gets no older minor version until the cluster is known to have
/// formed. The cluster may have formed without the scheduler seeing it, and work as the
/// newer version.
fn forms_first(draft: &Draft<'_>, next: SlotName) -> Option<Cause> {
    let slot = draft.slot(next);
    let own = slot.launch_config()?.program.version?;
    let to = draft.model.target.program.version?;
    let is_older = (to.major, to.minor) < (own.major, own.minor);
    (is_older && slot.launch().is_some()).then_some(Cause::FormsWithNewerEtcd { own, to })
}

/// Whether a failed member may return to its old etcd. If it was the last member with the
/// old minor version, the cluster may have switched to the new one since. That cannot be
/// seen from outside.
pub(crate) fn may_be_given_again(
    draft: &Draft<'_>,
    index: SlotName,
    before: &Programs,
) -> bool {
    let Some(own) = draft.slot(index).launch_config().map(|it| &it.program) else {
        return true;
    };
    let Some(to) = before.version.filter(|_| !own.has_same_etcd(before)) else {
        return true;
    };
    // The member's own last answer may date from before the update, so its launch configuration counts.
    let others = quorum::voters(&draft.state).into_iter();
    let others = others.filter(|voter| *voter != index);
    let running: Vec<EtcdVersion> = others
        .filter_map(|voter| running_version(draft, voter))
        .chain(own.version)
        .collect();
    versions::judge(&running, to) == Ok(Way::Members)
}

fn running_versions(draft: &Draft<'_>) -> Vec<EtcdVersion> {
    let voters = quorum::voters(&draft.state).into_iter();
    voters
        .filter_map(|voter| running_version(draft, voter))
        .collect()
}

/// The version that a member reports. If it does not answer, the version of its last
/// launch.
fn running_version(draft: &Draft<'_>, voter: SlotName) -> Option<EtcdVersion> {
    let answer = draft.model.readings(voter);
    let said = answer.and_then(|answer| EtcdVersion::parse(answer.version()));
    said.or_else(|| draft.slot(voter).last_launch_config()?.program.version)
}

/// Why the upgrade cannot begin yet.
fn not_ready(draft: &Draft<'_>, next: SlotName) -> Option<Cause> {
    let model = draft.model;
    for voter in quorum::voters(&draft.state) {
        let is_excused = voter == next && can_only_go_on(draft, voter);
        if !is_excused && !model.status(voter).is_serving() {
            return Some(Cause::NotHealthy(voter));
        }
    }
    if let Some(alarm) = alarms::raised(model).first() {
        return Some(Cause::AlarmRaised {
            alarm: alarm.clone(),
        });
    }
    let mut slots = draft.state.slots().iter();
    let is_joining = slots.find(|(_, slot)| slot.membership().is_joining());
    if let Some((index, _)) = is_joining {
        return Some(Cause::NotVoter(index));
    }
    let Some(members) = member_list::members_now(model) else {
        return Some(Cause::NoMemberList);
    };
    if let Some(learner) = members.iter().find(|member| member.is_learner) {
        return Some(Cause::LearnerExists {
            member_id: learner.member_id,
        });
    }
    differing_versions(draft).or_else(|| unconverted_data(draft))
}

/// etcd converts the data some seconds after the last member has got a new minor version. The next one cannot read the
/// data before that.
fn unconverted_data(draft: &Draft<'_>) -> Option<Cause> {
    let to = draft.model.target.program.version?;
    for pod in quorum::voters(&draft.state) {
        let data = draft
            .model
            .readings(pod)
            .and_then(|answer| answer.storage_version());
        if let (Some(data), Some(running)) = (data, running_version(draft, pod))
            && data.minor < running.minor
            && running.minor < to.minor
        {
            return Some(Cause::DataNotConverted { pod, to: running });
        }
    }
    None
}

/// Whether a member's etcd crashes again and again, and the target has another patch of
/// the same minor version. Patches can be changed in both directions.
fn needs_a_patch(draft: &Draft<'_>, index: SlotName) -> bool {
    let running = running_versions(draft);
    let is_patch = draft.model.target.program.version.is_some_and(|to| {
        !running.is_empty() && running.iter().all(|it| it.has_same_minor(to))
    });
    is_patch && launch_config::repeated_start_failure(draft, index).is_some()
}

fn has_quorum(draft: &Draft<'_>) -> bool {
    let voters = quorum::voters(&draft.state);
    let is_well = |voter: &&SlotName| draft.status(**voter).is_serving();
    voters.iter().filter(is_well).count() >= quorum::majority(voters.len())
}

/// Whether an unhealthy member may need another etcd to become healthy. Its own etcd
/// keeps crashing, or cannot be downloaded any more, or is left over from a failed
/// upgrade and no other member has it.
fn can_only_go_on(draft: &Draft<'_>, index: SlotName) -> bool {
    let Some(own) = draft.slot(index).launch_config().map(|it| &it.program) else {
        return false;
    };
    let mut others = launch_config::voter_launch_configs(&draft.state)
        .filter(|(other, _)| *other != index);
    needs_a_patch(draft, index)
        || draft.model.observed.why_not_at_hand(own).is_some()
        || others.all(|(_, it)| !it.program.has_same_etcd(own))
}

/// Members with the same launch configuration must report the same version. After an upgrade that was
/// replaced by another one they may differ.
fn differing_versions(draft: &Draft<'_>) -> Option<Cause> {
    let mut launch_configs = launch_config::voter_launch_configs(&draft.state)
        .map(|(_, launch_config)| launch_config);
    let first = launch_configs.next()?;
    if !launch_configs
        .all(|launch_config| launch_config.program.has_same_etcd(&first.program))
    {
        return None;
    }
    let voters = quorum::voters(&draft.state).into_iter();
    let versions: BTreeSet<&str> = voters
        .filter_map(|voter| draft.model.readings(voter))
        .map(|answer| answer.version())
        .collect();
    let versions: Vec<String> = versions.into_iter().map(str::to_owned).collect();
    (versions.len() > 1).then_some(Cause::VersionsDiffer { versions })
}

/// Has a snapshot taken, unless there is a recent one.
fn no_snapshot(draft: &mut Draft<'_>) -> Option<Cause> {
    let (model, now) = (draft.model, draft.now());
    let snapshot = draft.state.pre_upgrade_snapshot();
    let is_new = snapshot.is_some_and(|snapshot| {
        let is_for_step = snapshot
            .precedes
            .is_none_or(|version| Some(version) == model.target.program.version);
        let is_for_this = snapshot.target == model.target_id && is_for_step;
        is_for_this && now.since(snapshot.at) <= SNAPSHOT_COUNTS_FOR
    });
    if is_new {
        return None;
    }
    let is_under_way =
        model.is_in_flight(|effect| matches!(effect, Effect::TakeSnapshot { .. }));
    if is_under_way {
        return Some(Cause::TakingSnapshot);
    }
    if let Some(why) = draft.backs_off(Call::Snapshot) {
        return Some(Cause::SnapshotFailed {
            why: why.to_owned(),
        });
    }
    let target = model.target_id.clone();
    draft.effects.push(Effect::TakeSnapshot { target });
    Some(Cause::TakingSnapshot)
}
