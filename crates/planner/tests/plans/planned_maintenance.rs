//! Tests of Mesos maintenance windows: members leave the affected agents in time, and return
//! afterwards.

use etcd_planner::model::command::Command;
use etcd_planner::model::offer::AgentFacts;
use etcd_planner::model::state::ReplaceCause;

use super::lost_hosts::{facts, take_turn};
use super::resizing::Run;
use super::*;

const TWO: SlotName = SlotName::of(2);

/// Makes the master list `agents` agents, and runs two planner passes. The agents of the last
/// `affected_pods` pods have a maintenance window that begins at `window_start`.
fn schedule_maintenance(
    run: &mut Run,
    agents: u16,
    affected_pods: usize,
    window_start: Option<Timestamp>,
) {
    let mut agent_facts: Vec<AgentFacts> = (0..agents).map(facts).collect();
    for agent in &mut agent_facts[3 - affected_pods..3] {
        agent.unavailable_from = window_start;
    }
    run.model.apply(Event::Agents(agent_facts), run.now);
    take_turn(run);
    take_turn(run);
}

fn leaves_in_time(run: &Run) -> bool {
    etcd_planner::changes::planned_maintenance::leaves_in_time(&run.model, &facts(2).id)
}

fn paused_pods(run: &Run) -> Vec<u16> {
    let pods = run.model.state.slots().iter();
    let paused = pods.filter(|(_, pod)| pod.paused().is_some());
    paused.map(|(index, _)| index.pod().0).collect()
}

#[test]
fn a_member_that_cannot_move_stops_for_the_window() {
    let mut run = Run::new(|_| {});
    let window_start = run.now.plus(std::time::Duration::from_secs(300));
    schedule_maintenance(&mut run, 3, 1, Some(window_start));
    assert_eq!(paused_pods(&run), [0; 0]);
    assert!(leaves_in_time(&run));
    run.wait(240);
    take_turn(&mut run);
    assert_eq!(paused_pods(&run), [2]);
    // Mesos does not list an agent that is off.
    let agent_facts = (0..2).map(facts).collect();
    run.model.apply(Event::Agents(agent_facts), run.now);
    take_turn(&mut run);
    assert_eq!(paused_pods(&run), [2]);
    // An operator resumes the paused member during the maintenance window.
    let mut resumed = Run {
        model: run.model.clone(),
        ..run
    };
    let resume = Command::ResumePod { pod: TWO }.by("alice");
    resumed.model.apply(resume, resumed.now);
    schedule_maintenance(&mut resumed, 3, 1, Some(window_start));
    assert_eq!(paused_pods(&resumed), [0; 0]);
    assert!(!leaves_in_time(&resumed));
    schedule_maintenance(&mut run, 3, 0, None);
    assert_eq!(paused_pods(&run), [0; 0]);
}

#[test]
fn the_quorum_stays_whatever_is_planned() {
    let mut run = Run::new(|_| {});
    let now = run.now;
    schedule_maintenance(&mut run, 3, 2, Some(now));
    assert_eq!(paused_pods(&run).len(), 1);
}

/// Somebody has forgotten to remove an old maintenance window from the Mesos schedule.
#[test]
fn an_old_window_stops_nobody() {
    let mut run = Run::new(|_| {});
    let window_start = run.now;
    run.wait(3600);
    schedule_maintenance(&mut run, 3, 1, Some(window_start));
    assert!(!leaves_in_time(&run));
    assert_eq!(paused_pods(&run), [0; 0]);
}

#[test]
fn a_member_moves_before_the_window() {
    let mut run = Run::new(|_| {});
    let window_start = run.now.plus(std::time::Duration::from_secs(300));
    schedule_maintenance(&mut run, 4, 1, Some(window_start));
    let replace = run.model.state.slots()[TWO]
        .replacement()
        .request()
        .unwrap();
    assert_eq!(replace.cause, ReplaceCause::Maintenance);
    // The spare agent makes no suitable offer, so the member is paused when the window is about to
    // begin.
    for _ in 0..5 {
        run.wait(60);
        take_turn(&mut run);
        assert!(leaves_in_time(&run));
    }
    assert_eq!(paused_pods(&run), [2]);
}

/// Mesos launches no tasks on a deactivated agent, so a stopped member could not start again.
#[test]
fn nothing_restarts_on_a_deactivated_agent() {
    let mut run = Run::new(|_| {});
    let mut agent_facts: Vec<AgentFacts> = (0..3).map(facts).collect();
    agent_facts[2].is_deactivated = true;
    run.model.apply(Event::Agents(agent_facts), run.now);
    run.model
        .apply(Command::RestartPod { pod: TWO }.by("alice"), run.now);
    let decision = plan(&run.model, &turn_at(run.now));
    assert_eq!(decision.waiting[&TWO].code(), "agent_deactivated");
    let kills = decision.effects.iter().map(ToString::to_string);
    assert_eq!(kills.filter(|it| it.starts_with("kill")).count(), 0);
}

/// Mesos has ended the task on the drained agent, and sends no offers from that agent.
#[test]
fn the_reason_names_a_drained_agent() {
    let mut run = Run::new(|_| {});
    fail(&mut run.model, 2);
    let mut agent_facts: Vec<AgentFacts> = (0..3).map(facts).collect();
    agent_facts[2].is_drained = true;
    run.model.apply(Event::Agents(agent_facts), run.now);
    let decision = plan(&run.model, &turn_at(run.now));
    assert_eq!(decision.waiting[&TWO].code(), "agent_drained");
}
