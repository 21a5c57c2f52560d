//! Tests of the status conditions that the simulation does not trigger.

use std::time::Duration;

use etcd_conditions::{Code, Condition};
use etcd_launch::{Phase, PodGeneration, Report};
use etcd_planner::model::event::{TaskStatus, TaskVerdict};
use etcd_planner::model::inventory::StoredBackups;
use etcd_planner::model::observation::Observation;
use etcd_planner::model::observed::NoAnswer;
use etcd_planner::model::offer::Bundle;
use etcd_planner::model::state::{Listing, Volume, VolumeFault};

use super::lost_hosts::{facts, offer_of};
use super::resizing::{Run, whole};
use super::*;
use crate::observing::ObserveAt;

fn conditions(run: &mut Run) -> Vec<Condition> {
    run.model.apply(Event::MasterHeard, run.now);
    let decision = run.decide_and_absorb();
    conditions_with(
        &run.model,
        &decision.waiting,
        decision.service_waiting.as_ref(),
    )
}

#[track_caller]
fn assert_has_condition(run: &mut Run, code: Code) {
    let conditions = conditions(run);
    assert!(
        conditions.iter().any(|condition| condition.code == code),
        "{conditions:#?}"
    );
}

#[test]
fn too_few_agents_are_a_warning() {
    let mut run = Run::new(|_| {});
    let agent = facts(0);
    run.model.observed.agents = Some([(agent.id.clone(), agent)].into());
    assert_has_condition(&mut run, Code::NoSpareAgent);
}

#[test]
fn a_binary_is_missing() {
    let mut run = Run::new(|_| {});
    run.ends(1);
    run.wait(60);
    let programs = run.model.target.program.clone();
    run.model
        .observed
        .not_at_hand
        .push((programs, "no copy".to_owned()));
    let reserved = whole(&run.model.target.needs);
    run.offers(1, Bundle::default(), reserved, true);
    assert_has_condition(&mut run, Code::ProgramMissing);
}

#[test]
fn a_former_volume_needs_an_operator() {
    let mut run = Run::new(|_| {});
    let placement = pod(7).placement().cloned().unwrap();
    let id = placement.reservation_id.clone();
    run.model.state.edit_left_volumes().push(
        Volume::left_by(etcd_launch::PodIndex(1), placement, run.now, "replaced")
            .retained_for_operator()
            .unread(),
    );
    assert_has_condition(&mut run, Code::VolumeUnread);
    run.model
        .state
        .edit_volume(&id)
        .edit_fault()
        .replace(VolumeFault::Unwritable);
    assert_has_condition(&mut run, Code::VolumeUnwritable);
}

#[test]
fn no_advice_releases_an_unwritable_volume_before_its_repair() {
    let (mut run, former) = (Run::new(|target| target.members = 5), SlotName::of(3));
    for agent in [3, 4] {
        let placement = pod(agent).placement().cloned().unwrap();
        run.model.state.edit_left_volumes().push(
            Volume::left_by(former.pod(), placement, NOW, "replaced")
                .retained_for_operator(),
        );
    }
    let state = &mut run.model.state;
    state
        .edit_volume(&ReservationId("r-3".into()))
        .edit_fault()
        .replace(VolumeFault::Unwritable);
    state.edit_left_volumes()[1].edit_contents().listing = Listing::Unread;
    let agents = (0..5).map(facts).map(|agent| (agent.id.clone(), agent));
    run.model.observed.agents = Some(agents.collect());
    let mut offer = offer_of(4, NOW);
    offer.free = Bundle {
        ports: Vec::new(),
        ..whole(&needs())
    };
    run.model.apply(Event::Offers(vec![offer]), NOW);

    let conditions = conditions(&mut run);
    assert!(
        conditions
            .iter()
            .any(|condition| condition.cause.contains("kept with the old volume")),
        "{conditions:?}"
    );
    let remedies = conditions.iter().flat_map(|condition| &condition.remedies);
    let releases: Vec<_> = remedies
        .filter(|remedy| remedy.text.contains("resume decommission"))
        .collect();
    assert_eq!(releases.len(), 2, "{releases:?}");
    for remedy in releases {
        assert!(
            remedy
                .text
                .starts_with("Repair the volume on agent 10.0.0.3")
        );
        assert!(remedy.text.ends_with("after a backup"), "{remedy:?}");
    }
}

#[test]
fn a_full_database_does_not_hide_deleted_files() {
    let mut run = Run::new(|_| {});
    for probe in run.model.observed.probes_mut() {
        let answer = probe.answer.as_mut().unwrap();
        (answer.db_size_bytes, answer.db_size_in_use_bytes) = (3 << 30, 3 << 30);
        answer.errors = vec![format!("memberID:{} alarm:NOSPACE ", member_id(0).0)];
    }
    report_deleted_files(&mut run);
    assert_has_condition(&mut run, Code::NoSpace);
    assert_has_condition(&mut run, Code::DataDeleted);
}

fn report_deleted_files(run: &mut Run) {
    let report = etcd_launch::health::HealthReport {
        format: etcd_launch::FORMAT,
        pod: SlotName::of(1),
        generation: etcd_launch::PodGeneration::default(),
        links: etcd_launch::health::PeerLinks::default(),
        is_data_deleted: true,
        diagnostics: Default::default(),
    };
    run.model.apply(Event::HealthReported(report), run.now);
}

#[test]
fn deleted_files_can_be_copied_only_from_a_member_that_answers() {
    let mut run = Run::new(|_| {});
    report_deleted_files(&mut run);
    let advises_copy =
        |run: &mut Run| format!("{:?}", conditions(run)).contains("can still be copied");
    assert!(advises_copy(&mut run));
    run.model
        .update_seen(SlotName::of(1), |seen| seen.set_probe(None));
    assert!(!advises_copy(&mut run));
}

#[test]
fn only_offers_over_some_time_show_that_an_agent_has_forgotten_a_reservation() {
    for (offers, seconds) in [(0, 0), (1, 0), (2, 1), (2, 10)] {
        let mut run = Run::new(|_| {});
        run.ends(1);
        run.ends(2);
        run.model
            .observed
            .probes_mut()
            .for_each(|probe| probe.answer = Err("timeout".into()));
        let id = ReservationId("r-1".into());
        let seen = run.model.observed.volumes_seen.get_mut(&id).unwrap();
        seen.offers = offers;
        seen.newest = seen.since.plus(Duration::from_secs(seconds));
        run.model
            .state
            .edit_volume(&id)
            .edit_fault()
            .replace(VolumeFault::Missing);
        let status_text = format!("{:?}", conditions(&mut run));
        assert_eq!(
            status_text.contains("no longer knows"),
            seconds == 10,
            "{status_text}"
        );
    }
}

#[test]
fn no_disk_is_to_be_mounted_during_a_restore() {
    let mut run = Run::new(|_| {});
    run.ends(1);
    run.model
        .state
        .edit_volume(&ReservationId("r-1".into()))
        .edit_fault()
        .replace(VolumeFault::Missing);
    let status_text = format!("{:?}", conditions(&mut run));
    assert!(
        status_text.to_lowercase().contains("mount"),
        "{status_text}"
    );
    run.wait(1);
    run.model.apply(restoring::asked("latest"), run.now);
    let status_text = format!("{:?}", conditions(&mut run));
    assert!(
        status_text.contains("The restore gives etcd-1 new data"),
        "{status_text}"
    );
}

#[test]
fn a_restore_from_an_unreadable_store_is_advised_only_after_its_repair() {
    let mut run = Run::new(|_| {});
    for index in 0..3 {
        run.ends(index);
        run.model
            .state
            .edit_volume(&ReservationId(format!("r-{index}")))
            .edit_fault()
            .replace(VolumeFault::Missing);
    }
    let newest = StoredBackups::Unreadable("timeout".into());
    run.model.observe_at(Observation::Backups(newest), run.now);
    let status_text = format!("{:?}", conditions(&mut run));
    let advice = "cannot be read: timeout. Repair that, then run `restore latest`";
    assert!(status_text.contains(advice), "{status_text}");
}

fn report_phase(run: &mut Run, pod: SlotName, phase: Phase) {
    let launch = run.model.state.slots()[pod].launch().unwrap();
    let status = TaskStatus {
        task_id: launch.task_id.clone(),
        agent_id: None,
        verdict: TaskVerdict::Alive(TaskState::Running),
        words: "TASK_RUNNING".into(),
        report: Some(Report::new(pod, PodGeneration::default(), phase)),
    };
    run.model.apply(Event::TaskStatus(status), run.now);
}

/// The cluster counts as formed as soon as one executor reports that its etcd answers. That report
/// can arrive before the scheduler has probed the members again.
#[test]
fn a_slow_bootstrap_is_no_fault() {
    let mut run = Run::new(|_| {});
    let mut incarnation = run.model.state.cluster().incarnation().unwrap().clone();
    incarnation.since = run.now;
    let cluster_id = incarnation.cluster_id;
    *run.model.state.edit_cluster() = Cluster::bootstrapping(incarnation);
    for pod in (0..3).map(SlotName::of) {
        let slot = run.model.state.edit_slots().get_mut(pod).unwrap();
        *slot.edit_deployed() = false;
        slot.edit_launch().as_mut().unwrap().issued = run.now;
        report_phase(&mut run, pod, Phase::EtcdStarted);
        run.model.observe_at(
            Observation::Probe(pod, Err(NoAnswer::from("connection refused".to_owned()))),
            run.now,
        );
    }
    run.wait(12);
    let answering = Phase::Answering {
        cluster_id,
        member_id: member_id(2),
        version: "3.7.4".into(),
    };
    report_phase(&mut run, SlotName::of(2), answering);
    let mut faults_after = |seconds| {
        run.wait(seconds);
        let faults = conditions(&mut run).into_iter().filter(Condition::is_fault);
        faults.map(|fault| fault.code).collect::<Vec<_>>()
    };
    assert_eq!(faults_after(1), []);
    assert!(faults_after(5).contains(&Code::Degraded));
}
