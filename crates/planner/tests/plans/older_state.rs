//! Tests in which the scheduler starts with an outdated copy of its state from before a reseed,
//! while the members of the new cluster are running.

use std::time::Duration;

use etcd_conditions::{Code, Condition};
use etcd_launch::ClusterId;
use etcd_planner::Effect;
use etcd_planner::changes::volumes::save;
use etcd_planner::model::adoption::FoundTask;
use etcd_planner::model::command::Command;
use etcd_planner::model::event::{TaskStatus, TaskVerdict};
use etcd_planner::model::observation::{MonotonicTime, Observation};
use etcd_planner::model::observed::TaskEnd;
use etcd_planner::model::state::Volume;
use etcd_planner::model::task_list::{LabelledTask, TaskList};

use super::lost_hosts::offer_of_place;
use super::resizing::Run;
use super::*;

const OTHER_CLUSTER: ClusterId = ClusterId(0x0e);

fn stray_task_id() -> TaskId {
    TaskId("of-another-cluster".into())
}

fn observe_task_list(run: &mut Run, list: TaskList) {
    let now = MonotonicTime::new(run.now, Duration::ZERO);
    run.model.observe(Observation::Tasks(list), now, now);
}

fn report_stray(run: &mut Run, verdict: TaskVerdict) {
    let status = TaskStatus {
        task_id: stray_task_id(),
        agent_id: Some(AgentId("agent-7".into())),
        verdict,
        words: String::new(),
        report: None,
    };
    run.model.apply(Event::TaskStatus(status), run.now);
}

/// Returns a service whose cluster in the persisted state was bootstrapped at [`NOW`]. A task that
/// belongs to no pod is running, and the master's task list has not arrived yet.
fn with_stray(do_members_run: bool) -> Run {
    let mut run = Run::new(|_| {});
    let cluster = run.model.state.edit_cluster().edit_incarnation();
    cluster.since = NOW;
    if !do_members_run {
        (0..3).for_each(|pod| run.ends(pod));
        run.wait(5);
    }
    observe_task_list(&mut run, TaskList::Pending);
    report_stray(&mut run, TaskVerdict::Alive(TaskState::Running));
    run
}

fn stray_task_list(cluster: ClusterId, since: Timestamp) -> TaskList {
    let task = FoundTask {
        reservation_id: pod(7).placement().cloned().unwrap().reservation_id,
        task_id: stray_task_id(),
        executor_id: ExecutorId(stray_task_id().0),
        agent_id: AgentId("agent-7".into()),
        since,
        has_answered: true,
    };
    TaskList::Listed(vec![LabelledTask::new(&task, SlotName::of(0), cluster)])
}

fn later_cluster_task_list() -> TaskList {
    stray_task_list(OTHER_CLUSTER, NOW.plus(Duration::from_secs(1)))
}

/// Returns whether the next planner pass kills the unknown task, and whether it launches a member
/// on an offered volume.
fn kills_and_launches(run: &mut Run) -> (bool, bool) {
    let offer = offer_of_place(SlotName::of(1), run.now);
    run.model.apply(Event::Offers(vec![offer]), run.now);
    let effects = run.decide_without_absorbing().effects;
    (
        effects
            .iter()
            .any(|effect| matches!(effect, Effect::Kill { .. })),
        effects
            .iter()
            .any(|effect| matches!(effect, Effect::Accept { .. })),
    )
}

fn conditions(run: &mut Run) -> Vec<Condition> {
    let decision = run.decide_without_absorbing();
    let service = decision.service_waiting.as_ref();
    conditions_with(&run.model, &decision.waiting, service)
}

#[test]
fn only_a_task_that_may_be_later_holds_back_the_members() {
    let own_cluster = with_stray(false)
        .model
        .state
        .cluster()
        .incarnation()
        .unwrap()
        .cluster_id;
    for (list, expected) in [
        (TaskList::Pending, (false, false)),
        (later_cluster_task_list(), (false, false)),
        (stray_task_list(OTHER_CLUSTER, Timestamp(0)), (false, true)),
        // A task of the same cluster may run a member that is newer than the persisted state.
        (stray_task_list(own_cluster, NOW), (false, false)),
        // An unlisted task is a volume reader, a backup verification, or a member without a cluster
        // label.
        (TaskList::Listed(Vec::new()), (true, true)),
        (TaskList::Unavailable, (true, true)),
    ] {
        let mut run = with_stray(false);
        observe_task_list(&mut run, list.clone());
        assert_eq!(kills_and_launches(&mut run), expected, "{list:?}");
    }
}

#[test]
fn a_master_that_does_not_answer_holds_nothing_back_for_long() {
    let mut run = with_stray(false);
    assert!(etcd_planner::needs_task_list(&run.model));
    run.wait(31);
    assert_eq!(kills_and_launches(&mut run), (true, true));
}

#[test]
fn a_master_that_does_not_answer_is_not_asked_for_ever_while_members_serve() {
    let mut run = with_stray(true);
    run.wait(31);
    assert!(!etcd_planner::needs_task_list(&run.model));
}

fn retain_volume_of_stray(run: &mut Run) {
    let placement = pod(7).placement().cloned().unwrap();
    let former = Volume::left_by(etcd_launch::PodIndex(0), placement, NOW, "fenced")
        .retained_for_operator();
    run.model.state.edit_left_volumes().push(former);
}

/// The task's member was fenced at a time when the persisted state had no cluster. The task is
/// killed because a restore may need its volume.
#[test]
fn an_earlier_task_on_a_retained_volume_is_killed() {
    for (list, is_killed) in [
        (stray_task_list(OTHER_CLUSTER, Timestamp(0)), true),
        (later_cluster_task_list(), false),
    ] {
        let mut run = with_stray(false);
        retain_volume_of_stray(&mut run);
        observe_task_list(&mut run, list);
        assert_eq!(kills_and_launches(&mut run).0, is_killed);
    }
}

#[test]
fn the_hold_hides_a_save_like_all_other_conditions() {
    let mut run = with_stray(false);
    retain_volume_of_stray(&mut run);
    observe_task_list(&mut run, later_cluster_task_list());
    run.model.observed.agents = None;
    save::request(&mut run.model, SlotName::of(0)).unwrap();
    let codes: Vec<Code> = conditions(&mut run)
        .iter()
        .map(|condition| condition.code)
        .collect();
    assert!(codes.contains(&Code::OtherCluster));
    assert!(!codes.contains(&Code::SavingReplacedData), "{codes:?}");
}

#[test]
fn a_recorded_cluster_that_serves_is_the_current_one() {
    let mut run = with_stray(true);
    observe_task_list(&mut run, later_cluster_task_list());
    assert!(kills_and_launches(&mut run).0);
}

#[test]
fn the_hold_ends_with_the_tasks_and_with_an_uninstall() {
    let mut run = with_stray(false);
    observe_task_list(&mut run, later_cluster_task_list());
    report_stray(&mut run, TaskVerdict::Over(TaskEnd::Gone));
    assert!(kills_and_launches(&mut run).1);

    let mut run = with_stray(false);
    observe_task_list(&mut run, later_cluster_task_list());
    let uninstall = Command::Uninstall {
        skip_lost_agents: false,
        service: "etcd".into(),
    }
    .by("alice");
    run.model.apply(uninstall, run.now);
    assert!(kills_and_launches(&mut run).0);
}

#[test]
fn status_shows_both_clusters_and_advises_no_command_that_deletes_data() {
    let mut run = with_stray(false);
    observe_task_list(&mut run, later_cluster_task_list());
    let conditions = conditions(&mut run);
    assert!(
        conditions
            .iter()
            .all(|condition| condition.code == Code::OtherCluster)
    );
    let mut remedies = conditions.iter().flat_map(|condition| &condition.remedies);
    assert!(remedies.all(|remedy| remedy.actions.is_empty()));
    let rows = conditions[0].candidates.iter();
    let mut clusters: Vec<_> = rows.map(|row| row.cluster_id.clone().unwrap()).collect();
    clusters.dedup();
    assert_eq!(
        (clusters.len(), &clusters[0]),
        (2, &OTHER_CLUSTER.to_string())
    );
}
