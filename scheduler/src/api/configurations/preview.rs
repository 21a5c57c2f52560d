//! Predicts the effects of a change of options. The prediction is the response to both the dry run
//! and the real change.

use etcd_api::configurations::{ChangePreview, OptionChange, TargetChange};
use etcd_config::{Change, ChangeClass, Options};
use etcd_launch::SlotName;
use etcd_planner::changes::rollout::{
    self, AgentTotals, MemberChange, Prerequisite, PreviewContext, Rollout,
};
use etcd_planner::model::state::TargetId;
use etcd_planner::status::{STORE_NOT_IN_FILE_ADVICE, quota_shortage};
use etcd_planner::{Model, PersistedState, Target};

use super::options::option_change;
use crate::adapters::mesos::agents::AgentList;
use crate::adapters::store::StoredTarget;
use crate::api::refusal::Refusal;
use crate::api::{ApiState, from_store};
use crate::controllers::options::{client_impact, rollback};
use crate::options_gate::TargetPermit;
use crate::state::published::Published;

pub(super) async fn build(
    state: &ApiState,
    published: &Published,
    permit: &TargetPermit,
    dry_run: bool,
) -> Result<ChangePreview, Refusal> {
    let (changes, target, options) = (
        permit.changes(),
        permit.target(),
        &permit.configuration().options,
    );
    let id = StoredTarget::new(permit.configuration(), target.clone()).id();
    let is_on_dcos = state.start_options.marathon.app.is_some();
    let agents = state.agent_list.latest();
    let (mut persisted, current, proposed) = (
        published.state.clone(),
        published.target.clone(),
        target.clone(),
    );
    let persisted = from_store(state, move |store| {
        persisted.assume_rollback(rollback::is_rollback(
            store, &persisted, &current, &proposed,
        )?);
        Ok(persisted)
    })
    .await?;
    let rollout = predict_rollout(
        published,
        persisted,
        agents.as_deref(),
        permit,
        &id,
        is_on_dcos,
    );
    let pods = |is_listed: fn(&MemberChange) -> bool| {
        let members = rollout.members.iter().filter(|member| is_listed(member));
        members.map(|member| member.pod.to_string()).collect()
    };
    let mut warnings: Vec<String> = permit.warnings().map(ToString::to_string).collect();
    warnings.extend(rollout.misfits.iter().map(|misfit| misfit.describe(target)));
    warnings.extend(retried_update_warning(published, &rollout));
    warnings.extend(backup_warnings(state, permit).await);
    if is_on_dcos {
        warnings.extend(store_owner_warning(changes, options));
    }
    let mut preview = ChangePreview::from(TargetChange {
        target_id: id.0.clone(),
        previous_id: published.target_id.0.clone(),
        dry_run,
        changes: changes
            .iter()
            .map(|change| describe_change(change, &rollout))
            .collect(),
        restarts_members: !rollout.members.is_empty(),
        order: pods(|_| true),
        client_impact: client_impact::describe_impact(
            changes,
            target,
            &rollout,
            &state.etcd_client,
            published,
        )
        .await,
        warnings,
    });
    preview.restarts_scheduler = is_on_dcos && !changes.is_empty();
    preview.replaced = pods(|member| member.is_replaced);
    preview.restart_rounds = rollout.restart_rounds();
    let names = |pods: &[SlotName]| pods.iter().map(ToString::to_string).collect();
    preview.added = names(&rollout.added);
    preview.removed = names(&rollout.removed);
    preview.undecided = names(&rollout.undecided);
    if !rollout.is_order_known && rollout.members.len() > 1 {
        preview.order_rule = Some(rollout::ORDER_RULE.to_owned());
    }
    if !changes.is_empty() {
        let path = Model::new(id.clone(), target.clone(), published.state.clone())
            .upgrade_path();
        preview.upgrade_path = path.iter().map(ToString::to_string).collect();
        preview.running =
            published.overlaps(&crate::state::commands::Command::ChangeTarget {
                from: None,
                id,
                target: Box::new(target.clone()),
                previous: Default::default(),
                options: changes
                    .iter()
                    .map(|change| change.option.to_owned())
                    .collect(),
            });
    }
    preview.waits_for = waiting_reasons(published, &rollout);
    preview
        .waits_for
        .extend(quota_waiting_reason(state, published, target, &rollout));
    Ok(preview)
}

/// Asks the planner which members the change would restart, replace, add or remove, using a model
/// that has the proposed target.
fn predict_rollout(
    published: &Published,
    mut state: PersistedState,
    agents: Option<&AgentList>,
    permit: &TargetPermit,
    id: &TargetId,
    restarts_scheduler: bool,
) -> Rollout {
    if permit.changes().is_empty() {
        return Rollout::default();
    }
    let target = permit.target();
    if restarts_scheduler {
        // When the scheduler starts, it does not treat a new URL for the same archive as a change,
        // so the prediction must not either.
        for launch_config in state.launch_configs_mut() {
            for programs in target.all_binaries() {
                launch_config.program.adopt(programs);
            }
        }
    }
    let mut model = Model::new(id.clone(), target.clone(), state);
    // The prediction needs the region of the masters, which is part of the Mesos session.
    model.observed.mesos = published.mesos.clone();
    let mut totals = AgentTotals::new();
    if let Some(list) = agents {
        let by_id = list
            .agents
            .iter()
            .map(|agent| (agent.id.clone(), agent.clone()));
        model.observed.agents = Some(by_id.collect());
        totals.clone_from(&list.totals);
    }
    let order = published.restart_order.clone();
    let context = PreviewContext {
        previous_members: published.target.members,
        restart_order: order,
        totals,
    };
    rollout::preview(&model, &context)
}

/// Describes one changed option. The option table gives its usual effect, which is corrected if the
/// predicted rollout affects no member, or replaces members without restarting them.
fn describe_change(change: &Change, rollout: &Rollout) -> OptionChange {
    let mut described = option_change(change);
    if change.class.restarts_members() {
        if rollout.members.is_empty() {
            described.meaning = ChangeClass::Free.to_string();
        } else if rollout.members.iter().all(|member| member.restarts == 0) {
            described.meaning = ChangeClass::RollingReplace.to_string();
        }
    }
    described
}

/// Returns what the predicted rollout would have to wait for, such as an unhealthy member.
fn waiting_reasons(published: &Published, rollout: &Rollout) -> Vec<String> {
    let changes_members =
        !rollout.members.is_empty() || !rollout.prerequisites.is_empty();
    if changes_members && published.state.is_stopped() {
        return vec!["`start`, since the cluster is stopped".to_owned()];
    }
    let slots = published.state.slots().iter();
    let unhealthy = slots.filter(|(pod, _)| {
        changes_members && !published.status.health.healthy.contains(pod)
    });
    let repairs = unhealthy.map(|(pod, slot)| match slot.paused() {
        Some(_) => format!("`debug pod resume {pod}`, since that pod is paused"),
        None => format!("{pod} to become healthy; see `status`"),
    });
    let prerequisites = rollout
        .prerequisites
        .iter()
        .map(|prerequisite| prerequisite.describe().to_owned());
    repairs.chain(prerequisites).collect()
}

fn quota_waiting_reason(
    state: &ApiState,
    published: &Published,
    proposed: &Target,
    rollout: &Rollout,
) -> Option<String> {
    let slots = published.state.slots().values();
    let reserved: Vec<_> = slots
        .filter_map(|slot| Some(slot.placement()?.needs))
        .collect();
    // A replacement needs quota for one more member, since the new member is reserved while the old
    // one still exists.
    let members = proposed.members
        + u16::from(rollout.prerequisites.contains(&Prerequisite::Volumes));
    let findings = state.findings.borrow();
    let (cause, remedy) =
        quota_shortage(&findings.role, &proposed.needs, members, &reserved)?;
    let explanation = etcd_conditions::explanation(&cause, &[remedy]);
    Some(format!("a larger quota. {explanation}"))
}

async fn backup_warnings(state: &ApiState, permit: &TargetPermit) -> Vec<String> {
    let (options, given, target) = (
        &permit.configuration().options,
        &permit.configuration().given,
        permit.target(),
    );

    let mut warnings = Vec::from_iter(
        state
            .backups
            .change_cost(&options.backup, given, target.final_binaries().version)
            .await,
    );
    let store = &options.backup.store;
    if state.start_options.marathon.app.is_none()
        && *store != state.backups.facts().options().store
        && *store != state.start_options.options.backup.store
    {
        warnings.push(STORE_NOT_IN_FILE_ADVICE.to_owned());
    }
    warnings
}

/// Returns a warning if the change would retry the options of a failed update. Any change does so,
/// unless it reverts those options.
fn retried_update_warning(published: &Published, rollout: &Rollout) -> Option<String> {
    rollout.members.iter().find_map(|member| {
        let slot = published.state.slots().get(member.pod)?;
        let failure = slot.update_failure()?;
        let has_old_options = failure.is_rolled_back() && slot.membership().has_vote();
        if !has_old_options || failure.target != published.target_id {
            return None;
        }
        Some(format!(
            "the last update has failed on {}: {}. Those options are tried again, \
             unless this change corrects them",
            member.pod, failure.why
        ))
    })
}

/// Returns a warning if `service.user` changes while backups are stored in a local directory.
/// Marathon also runs the scheduler as that user, and nothing changes the owner of the existing
/// backup files.
fn store_owner_warning(changes: &[Change], options: &Options) -> Option<String> {
    let directory = options.backup.store.as_ref()?.strip_prefix("file://")?;
    let is_changed = |option| changes.iter().any(|change| change.option == option);
    is_changed("service.user").then(|| {
        format!(
            "service.user: the scheduler will run as {} too. Its backups fail until that user can \
             read and write everything in {directory}",
            options.service.user
        )
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::samples;

    #[test]
    fn another_user_must_be_able_to_write_a_directory_store() {
        for (store, user, is_warned) in [
            ("file:///backups", "nobody", true),
            ("file:///backups", "root", false),
            ("s3://backups", "nobody", false),
        ] {
            let mut options = Options::default();
            options.backup.store = Some(store.to_owned());
            options.service.user = user.to_owned();
            let changes = etcd_config::changes(&Options::default(), &options);
            let warning = store_owner_warning(&changes, &options);
            assert_eq!(warning.is_some(), is_warned, "{store} {user}");
        }
    }

    #[test]
    fn a_rollout_waits_for_an_unhealthy_member() {
        let mut model = samples::healthy_model();
        model.update_seen(etcd_launch::SlotName::of(1), |seen| seen.set_probe(None));
        let published = samples::published(&model);
        assert!(waiting_reasons(&published, &Rollout::default()).is_empty());
        model.target.tuning.heartbeat_interval_ms += 1;
        let waits = waiting_reasons(&published, &rollout::preview_offline(&model));
        assert!(
            waits[0].starts_with("etcd-1 to become healthy"),
            "{waits:?}"
        );
    }
}
