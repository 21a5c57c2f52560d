//! Tests of draining a member from the load balancers before a rolling restart: when the drain
//! begins, and that a majority of the voters stays in the load balancers.

use std::time::Duration;

use etcd_launch::health::{Diagnostics, HealthReport};
use etcd_planner::Effect;
use etcd_planner::model::command::Command;
use etcd_planner::model::observation::Observation;
use etcd_planner::model::state::{Shutdown, ShutdownStage};

use super::changes::{taken_by_all, untried};
use super::*;
use crate::observing::ObserveAt;

/// Lets `seconds` pass in which all members answer, and returns the drains and kills of the next
/// planner pass as text.
fn actions_after(seconds: u64, model: &mut Model) -> String {
    let now = model.clock.plus(Duration::from_secs(seconds));
    model.clock = now;
    model.observed.probes_mut().for_each(|probe| probe.at = now);
    let decision = plan(model, &turn_at(now));
    let effects = model.absorb(decision, now).into_iter();
    let actions: Vec<String> = effects
        .filter_map(|(_, effect)| match effect {
            Effect::Drain { pod, .. } => Some(format!("drain {pod}")),
            Effect::EndDrain { pod, .. } => Some(format!("end the drain of {pod}")),
            Effect::Kill { pod: Some(pod), .. } => Some(format!("kill {pod}")),
            _ => None,
        })
        .collect();
    actions.join(", ")
}

/// Returns a model with an update in progress. The first member to restart, etcd-1, is being
/// drained while the trial of the new options runs.
fn update_in_trial(members: u16) -> Model {
    let mut model = service(Parallel, members);
    model.target.members = members;
    let mut model = untried(model, Serial);
    assert_eq!(actions_after(0, &mut model), "drain etcd-1");
    model
}

#[test]
fn the_first_member_drains_during_its_trial_and_for_the_whole_time() {
    let mut model = update_in_trial(3);
    taken_by_all(&mut model);
    assert_eq!(actions_after(2, &mut model), "");
    assert_eq!(actions_after(1, &mut model), "kill etcd-1");
}

#[test]
fn the_only_member_stays_in_the_load_balancers_during_its_trial() {
    let mut model = service(Parallel, 1);
    model.target.members = 1;
    assert_eq!(actions_after(0, &mut untried(model, Serial)), "");
}

#[test]
fn no_member_drains_while_it_could_get_no_certificates() {
    let mut model = service(Parallel, 3);
    model.target.tls = etcd_launch::TlsStage::On;
    for slot in model.state.edit_slots().values_mut() {
        *slot.edit_launch_config() = Some(model.target.launch_config(model.target.tls));
    }
    let mut model = untried(model, Serial);
    assert_eq!(actions_after(0, &mut model.clone()), "drain etcd-1");
    model.observed.cannot_sign = Some("the CA does not respond".into());
    assert_eq!(actions_after(0, &mut model), "");
}

#[test]
fn the_next_member_drains_once_load_balancers_have_the_last_one_again() {
    let mut model = untried(service(Parallel, 3), Serial);
    taken_by_all(&mut model);
    model.update_seen(SlotName::of(2), |seen| seen.set_answering_since(Some(NOW)));
    assert_eq!(actions_after(1, &mut model), "");
    assert_eq!(actions_after(1, &mut model), "drain etcd-1");
    assert_eq!(actions_after(2, &mut model), "");
    assert_eq!(actions_after(1, &mut model), "kill etcd-1");
}

#[test]
fn a_drained_member_stays_the_next_one_if_it_becomes_the_leader() {
    let mut model = update_in_trial(3);
    for probe in model.observed.probes_mut() {
        probe.answer.as_mut().unwrap().leader = Some(member_id(1));
    }
    assert_eq!(actions_after(1, &mut model), "");
    assert_eq!(etcd_planner::restart_order(&model)[0], SlotName::of(1));
}

#[test]
fn another_member_stops_only_if_load_balancers_keep_a_majority() {
    for (members, waits) in [(3, true), (5, false)] {
        let mut model = update_in_trial(members);
        let pod = SlotName::of(2);
        model.apply(Command::RestartPod { pod }.by("alice"), NOW);
        if waits {
            // The drain expires after 20 s, and load balancers need 3 s more.
            assert_eq!(actions_after(22, &mut model), "");
        }
        assert_eq!(
            actions_after(1, &mut model),
            "kill etcd-2",
            "{members} members"
        );
    }
}

#[test]
fn a_drained_member_returns_if_load_balancers_need_it_after_a_failure() {
    for (members, expected) in [(3, "end the drain of etcd-1"), (5, "")] {
        let mut model = update_in_trial(members);
        fail(&mut model, 2);
        assert_eq!(actions_after(1, &mut model), expected, "{members} members");
        assert_eq!(actions_after(1, &mut model), "", "{members} members");
    }
}

#[test]
fn a_new_scheduler_counts_the_time_for_which_members_have_served_their_executors() {
    for (serving_for_ms, expected) in
        [(Some(60_000), "drain etcd-1"), (Some(500), ""), (None, "")]
    {
        let mut model = untried(service(Parallel, 3), Serial);
        for pod in (0..3).map(SlotName::of) {
            let slot = model.state.edit_slots().get_mut(pod).unwrap();
            slot.edit_launch().as_mut().unwrap().issued = Timestamp(0);
            let report = HealthReport {
                format: etcd_launch::FORMAT,
                pod,
                generation: slot.generation(),
                links: Default::default(),
                is_data_deleted: false,
                diagnostics: Diagnostics {
                    serving_for_ms,
                    ..Diagnostics::default()
                },
            };
            model.apply(Event::HealthReported(report), NOW);
            model.update_seen(pod, |seen| seen.set_answering_since(Some(NOW)));
        }
        let mut interrupted = model.clone();
        assert_eq!(actions_after(0, &mut model), expected, "{serving_for_ms:?}");

        // A break that the scheduler has seen itself counts, whatever the executor reports.
        let pod = SlotName::of(2);
        for result in [Err("timed out".to_owned().into()), Ok(answer(pod))] {
            interrupted.observe_at(Observation::Probe(pod, result), NOW);
        }
        assert_eq!(actions_after(0, &mut interrupted), "", "{serving_for_ms:?}");
    }
}

#[test]
fn the_leader_of_a_stopping_cluster_is_killed_after_its_followers() {
    let mut model = service(Parallel, 3);
    for probe in model.observed.probes_mut() {
        probe.answer.as_mut().unwrap().leader = Some(member_id(1));
    }
    *model.state.edit_cluster().edit_shutdown() = Some(Shutdown {
        by: "alice".into(),
        is_forced: false,
        stage: ShutdownStage::Stopped,
        since: NOW,
    });
    assert_eq!(actions_after(0, &mut model), "kill etcd-0, kill etcd-2");
    assert_eq!(actions_after(0, &mut model), "");
    assert_eq!(actions_after(1, &mut model), "kill etcd-1");
}
