//! Events between two published states of the sample service.

use etcd_launch::{Phase, Report};
use etcd_planner::model::observed::{CertificateSeen, CertificatesSeen, TaskState};
use etcd_planner::model::offer::{ReservationId, TaskId};
use etcd_planner::model::state::{
    AvoidedAgent, EndKind, EnrolledMember, LaunchEnd, RestartRequest, Volume,
};
use etcd_planner::{Model, WaitingReason};

use super::narrator::*;
use super::sentences::sentence;
use super::*;
use crate::samples;

const ONE: SlotName = SlotName::of(1);

fn line(told: NewEvent) -> String {
    let mut line = sentence(told.pod, &told.what, told.detail);
    for (between, more) in [
        (" because ", told.why),
        (" for ", told.asked_by.map(|by| by.to_string())),
    ] {
        if let Some(more) = more {
            line.push_str(between);
            line.push_str(&more);
        }
    }
    line
}

fn lines(told: Vec<NewEvent>) -> Vec<String> {
    told.into_iter().map(line).collect()
}

/// A narrator that knows the healthy sample.
fn narrator() -> Narrator {
    let mut narrator = Narrator::default();
    let picture = samples::published(&samples::healthy_model());
    let told = lines(narrator.tell(&picture, &picture));
    assert_eq!(told, ["etcd-0 is the leader"]);
    narrator
}

#[track_caller]
fn check(change: impl FnOnce(&mut Model), expected: &[&str]) {
    let mut model = samples::healthy_model();
    let before = samples::published(&model);
    change(&mut model);
    let after = samples::published(&model);
    let mut narrator = narrator();
    assert_eq!(lines(narrator.tell(&before, &after)), expected);
    assert_eq!(lines(narrator.tell(&after, &after)), [""; 0], "told twice");
}

fn pod(model: &mut Model) -> &mut etcd_planner::model::state::Slot {
    model.state.edit_slots().get_mut(ONE).unwrap()
}

fn launch(model: &mut Model) -> &mut etcd_planner::model::state::Launch {
    pod(model).edit_launch().as_mut().unwrap()
}

fn enrolled(id: u64) -> EnrolledMember {
    EnrolledMember {
        member_id: etcd_launch::MemberId(id),
        peer_url: "http://127.0.0.9:2380".into(),
        launched: false,
        started: false,
    }
}

#[test]
fn mesos() {
    use etcd_planner::model::observed::MesosLink;
    check(
        |model| {
            model.observed.mesos = MesosLink::Disconnected {
                why: "no heartbeat".into(),
            };
        },
        &["the scheduler lost its connection to the Mesos master because no heartbeat"],
    );
    check(
        |model| {
            if let MesosLink::Connected(session) = &mut model.observed.mesos {
                (session.epoch, session.since) = (2, samples::NOW);
            }
        },
        &["the scheduler connected to the Mesos master"],
    );
}

#[test]
fn clusters() {
    use etcd_planner::model::state::Cluster;
    let change = |to: fn(etcd_planner::model::state::Incarnation) -> Cluster| {
        move |model: &mut Model| {
            let incarnation = model.state.cluster().incarnation().unwrap().clone();
            *model.state.edit_cluster() = to(incarnation);
        }
    };
    check(
        change(Cluster::bootstrapping),
        &["cluster c1 is being formed"],
    );
    check(
        change(|incarnation| {
            Cluster::abandoning(incarnation, "etcd-2 lost its disk".into())
        }),
        &["cluster c1 ends; a new cluster replaces it because etcd-2 lost its disk"],
    );
    check(change(|_| Cluster::default()), &[]);
}

#[test]
fn a_step_of_the_clock_is_no_event() {
    let mut model = samples::healthy_model();
    *model.state.edit_adopted() = Some(samples::NOW);
    let before = samples::published(&model);
    let tomorrow = samples::NOW.plus(std::time::Duration::from_secs(86_400));
    *model.state.edit_adopted() = Some(tomorrow);
    let cluster = model.state.edit_cluster().edit_incarnation();
    cluster.since = tomorrow;
    assert!(lines(narrator().tell(&before, &samples::published(&model))).is_empty());
}

#[test]
fn places() {
    use etcd_planner::model::state::PlacementStage;
    check(
        |model| {
            let place = pod(model).edit_placement();
            let old = place.clone();
            place.reservation_id = ReservationId("another".into());
            place.hostname.0 = "agent-9.example".into();
            model.state.edit_left_volumes().push(Volume::left_by(
                ONE.pod(),
                old,
                samples::NOW,
                "its agent is gone",
            ));
        },
        &[
            "etcd-1 no longer has its reservation on agent agent-1.example because its agent is gone",
            "etcd-1 is placed on agent agent-9.example",
        ],
    );
    // Never seen since it was asked for.
    let mut model = samples::healthy_model();
    let place = pod(&mut model).edit_placement();
    place.stage = PlacementStage::Requested(samples::NOW);
    let agent_id = place.agent_id.clone();
    let before = samples::published(&model);
    pod(&mut model).set_placement(None);
    let avoided = AvoidedAgent {
        failures: 1,
        until: samples::NOW,
        why: "the agent could not create the volume: read-only".into(),
    };
    model.state.edit_avoided().insert(agent_id, avoided);
    let told = narrator().tell(&before, &samples::published(&model));
    assert_eq!(
        lines(told),
        [
            "etcd-1 could not reserve resources on agent agent-1.example because the \
             agent could not create the volume: read-only"
        ]
    );
}

#[test]
fn members() {
    use etcd_planner::model::state::Membership;
    let to = |membership: Membership| {
        move |model: &mut Model| {
            if matches!(membership, Membership::Learner(_)) {
                // The new member has not been probed.
                model.seen_mut(ONE).unwrap().set_probe(None);
            }
            *pod(model).edit_membership() = membership;
        }
    };
    check(
        to(Membership::Learner(enrolled(0xb9))),
        &[
            "member b1 of etcd-1 left the cluster",
            "etcd-1 is now member b9",
        ],
    );
    check(
        to(Membership::Voter(enrolled(0xb1))),
        &["etcd-1 (member b1) is now a voter"],
    );
    check(
        to(Membership::Absent),
        &["member b1 of etcd-1 left the cluster"],
    );
    let lost = || Membership::lost(etcd_launch::MemberId(0xb1), "no WAL");
    check(
        to(lost()),
        &["etcd-1 lost the data of member b1 because no WAL"],
    );
    let mut model = samples::healthy_model();
    *pod(&mut model).edit_membership() = lost();
    let before = samples::published(&model);
    *pod(&mut model).edit_membership() = Membership::Absent;
    let told = narrator().tell(&before, &samples::published(&model));
    assert_eq!(lines(told), ["member b1 of etcd-1 left the cluster"]);
    // What is seen when somebody else leads.
    check(
        |model| {
            for probe in model.observed.probes_mut() {
                if let Ok(answer) = &mut probe.answer {
                    answer.leader = Some(samples::member_id(2));
                }
            }
        },
        &["the leader changed from etcd-0 to etcd-2"],
    );
}

#[test]
fn tasks() {
    let seen = |state: TaskState, words: &'static str| {
        move |model: &mut Model| {
            let seen = model.seen_mut(ONE).and_then(|it| it.task.as_mut()).unwrap();
            seen.state = state;
            seen.words = words.into();
        }
    };
    check(
        seen(
            TaskState::Unreachable,
            "TASK_UNREACHABLE, REASON_SLAVE_REMOVED",
        ),
        &[
            "etcd-1: TASK_UNREACHABLE because REASON_SLAVE_REMOVED",
            "etcd-1 has a fault: it is on an unreachable agent because agent agent-1.example is unreachable. Its etcd serves",
        ],
    );
    // Mesos repeats itself, with other reasons.
    check(
        seen(TaskState::Running, "TASK_RUNNING, REASON_RECONCILIATION"),
        &[],
    );
    check(
        |model| {
            let seen = model.seen_mut(ONE).and_then(|it| it.task.as_mut()).unwrap();
            seen.words = "TASK_RUNNING: paused".into();
            seen.report = Some(Report::new(
                ONE,
                etcd_launch::PodGeneration(2),
                Phase::Paused,
            ));
        },
        &["etcd-1: TASK_RUNNING, paused"],
    );
    check(
        |model| {
            model.update_seen(ONE, |it| it.task = None);
            launch(model).end = Some(LaunchEnd {
                at: samples::NOW,
                kind: EndKind::Failed,
                why: "TASK_FAILED: out of memory".into(),
            });
        },
        &["etcd-1: TASK_FAILED because out of memory"],
    );
}

/// From the wish to the healthy member, with the one who asked.
#[test]
fn a_restart_and_who_asked_for_it() {
    use etcd_planner::model::state::StopCause;
    let log = Arc::new(EventLog::starting("0.1.0", samples::NOW));
    let mut journal = Journal::new(Arc::clone(&log));
    journal.narrator = narrator();
    let mut model = samples::healthy_model();
    let mut before = samples::published(&model);
    let mut turn = |journal: &mut Journal, model: &Model| {
        let after = samples::published(model);
        journal.note_turn(&before, &after);
        before = after;
    };
    let alice = Actor::named("alice");
    let refused = Err(crate::state::commands::CommandRefusal::UnknownPod(
        SlotName::of(7),
    ));
    let request = "restart etcd-7 in place";
    journal.note_request(
        &alice,
        request,
        Some(SlotName::of(7)),
        &refused,
        samples::NOW,
    );
    let request = "restart etcd-1 in place";
    let noted = journal.note_request(&alice, request, Some(ONE), &Ok(None), samples::NOW);
    journal.note_begun(noted, Some(ONE), alice.clone());
    *pod(&mut model).edit_restart() = Some(RestartRequest::Normal);
    turn(&mut journal, &model);
    *pod(&mut model).edit_restart() = None;
    launch(&mut model).stop_asked = Some(StopCause::Restart);
    turn(&mut journal, &model);
    let (seen, probe) = (
        model.seen_mut(ONE).unwrap().task.take().unwrap(),
        model.seen(ONE).probe().cloned().unwrap(),
    );
    model.update_seen(ONE, |it| it.set_probe(None));
    launch(&mut model).end = Some(LaunchEnd {
        at: samples::NOW,
        kind: EndKind::Asked,
        why: "TASK_KILLED".into(),
    });
    turn(&mut journal, &model);
    let next = TaskId("etcd__etcd-1-node__next".into());
    let newest = launch(&mut model);
    newest.task_id = next.clone();
    (newest.stop_asked, newest.end) = (None, None);
    turn(&mut journal, &model);
    let seen = etcd_planner::model::observed::TaskSeen {
        task_id: next,
        ..seen
    };
    model.update_seen(ONE, |it| it.task = Some(seen));
    model.update_seen(ONE, |it| it.set_probe(Some(probe)));
    turn(&mut journal, &model);
    // What comes later is nobody's wish.
    launch(&mut model).stop_asked = Some(StopCause::Restart);
    turn(&mut journal, &model);
    let told: Vec<String> = log
        .after(None, EVENTS_KEPT)
        .events
        .iter()
        .map(|event| {
            let by = event.asked_by.as_deref().unwrap_or("nobody");
            format!("{} ({by})", event.text)
        })
        .collect();
    assert_eq!(
        told,
        [
            "scheduler 0.1.0 started (nobody)",
            "request refused: restart etcd-7 in place (alice)",
            "request accepted: restart etcd-1 in place (alice)",
            "etcd-1 is being stopped (alice)",
            "etcd-1 has stopped (alice)",
            "etcd-1 is launched on agent agent-1.example (alice)",
            "etcd-1: TASK_RUNNING (nobody)",
            "etcd-1 is being stopped (nobody)",
        ]
    );
}

#[test]
fn reasons_that_come_and_go_are_told_once() {
    let waits = |reason: Option<WaitingReason>| {
        let waiting = reason.into_iter().map(|reason| (ONE, reason)).collect();
        samples::published_with(&samples::healthy_model(), waiting, None)
    };
    let no_offer = || {
        let since = samples::NOW;
        waits(Some(WaitingReason::NoOffer { since }))
    };
    let collecting = |offers| waits(Some(WaitingReason::CollectingOffers { offers }));
    let pictures = [
        waits(None),
        waits(Some(WaitingReason::Reconciling)),
        no_offer(),
        collecting(1),
        collecting(2),
        no_offer(),
        collecting(1),
        waits(None),
        no_offer(),
        waits(None),
    ];
    let mut narrator = narrator();
    let told: Vec<String> = pictures
        .windows(2)
        .flat_map(|pair| lines(narrator.tell(&pair[0], &pair[1])))
        .collect();
    let told: Vec<&str> = told
        .iter()
        .filter_map(|line| line.split(" because ").next())
        .collect();
    let no_offer = "etcd-1 is waiting for an offer";
    let collecting = "etcd-1 is waiting for more offers";
    let ready = "etcd-1 is ready";
    assert_eq!(told, [no_offer, collecting, ready, no_offer, ready]);
}

/// After a loss of the quorum, members start again one by one, and for a moment no reason is left.
#[test]
fn a_service_is_ready_once_it_has_a_quorum() {
    let picture = |waits: bool, healthy: usize| {
        let reason = waits.then_some(WaitingReason::Fault(
            etcd_planner::waiting::ServiceFault::NoQuorum,
        ));
        let model = samples::healthy_model();
        let mut picture = samples::published_with(&model, Default::default(), reason);
        picture.status.health.healthy = picture
            .status
            .health
            .healthy
            .into_iter()
            .take(healthy)
            .collect();
        picture
    };
    let pictures = [
        (false, 3),
        (true, 1),
        (false, 1),
        (true, 0),
        (false, 0),
        (false, 2),
    ];
    let pictures = pictures.map(|(waits, healthy)| picture(waits, healthy));
    let mut narrator = narrator();
    let told = pictures
        .windows(2)
        .map(|pair| narrator.tell(&pair[0], &pair[1]).len());
    assert_eq!(told.collect::<Vec<_>>(), [1, 0, 0, 0, 1]);
}

#[test]
fn a_member_that_goes_on_under_another_name_is_neither_lost_nor_new() {
    check(
        |model| {
            model.state.edit_slots().hand_over(ONE, samples::NOW);
            model
                .state
                .edit_slots()
                .insert(ONE.pod(), Default::default());
        },
        &["etcd-1 gets a new member; the old member is now etcd-1-leaving"],
    );
}

#[test]
fn a_certificate_that_is_not_renewed_is_told_at_each_limit() {
    let expires_in = |days: u64| {
        move |model: &mut Model| {
            let expires =
                samples::NOW.plus(std::time::Duration::from_secs(days * 24 * 3600));
            let seen = CertificateSeen {
                serial: String::new(),
                authority: None,
                expires,
            };
            let seen = CertificatesSeen {
                clients: None,
                peers: Some(seen),
            };
            model.update_seen(ONE, |it| it.certificates = Some(seen));
        }
    };
    check(expires_in(31), &[]);
    let late =
        "etcd-1 has not renewed its certificate for peers, which expires in 13 days";
    check(expires_in(13), &[late]);
}

/// The sentences for etcd-1's new waiting reason.
fn sentences_of_wait(model: &Model, reason: WaitingReason) -> Vec<String> {
    let before = samples::published(model);
    let after = samples::published_with(model, [(ONE, reason)].into(), None);
    let told = narrator().tell(&before, &after).into_iter();
    told.map(|event| event.into_event(1, samples::NOW).text)
        .collect()
}

#[test]
fn a_member_in_maintenance_is_defragmenting_only_once_that_has_begun() {
    use etcd_planner::model::state::{Round, Stage, Step};
    use etcd_planner::waiting::Cause;
    let texts = |stage: Stage, what: Cause| {
        let mut model = samples::healthy_model();
        let step = Step {
            stage,
            ..Step::default()
        };
        model.state.edit_maintenance().round = Some(Round {
            since: samples::NOW,
            by: "alice".into(),
            space: None,
            steps: [(ONE, step)].into(),
            end: None,
        });
        sentences_of_wait(&model, WaitingReason::Maintenance { what })
    };
    let begun = Stage::Begun {
        at: samples::NOW,
        size_before: 1,
    };
    let said = || Cause::CheckingDatabaseSize;
    assert_eq!(texts(begun, said()), ["etcd-1 is defragmenting"]);
    assert_eq!(
        texts(Stage::Pending, Cause::Compacting),
        ["etcd-1 is compacting"]
    );
    assert_eq!(
        texts(Stage::Pending, said()),
        ["etcd-1 is waiting for compaction or defragmentation to continue"]
    );
}

#[test]
fn a_member_that_stops_for_a_restore_says_so() {
    let reason = || WaitingReason::AbandoningBirth {
        why: "a reason".into(),
    };
    let mut model = samples::healthy_model();
    assert_eq!(
        sentences_of_wait(&model, reason()),
        ["etcd-1 is waiting for a new cluster to be bootstrapped"]
    );
    let restore = serde_json::json!({
        "what": "backup 1", "by": {"Operator": "alice"}, "since": samples::NOW, "number": 1, "stage": {"Checking": null},
        "deletes_old": false, "without_saving": false, "is_saved": false, "fenced": [], "rollback_sources": [],
    });
    model
        .state
        .edit_cluster()
        .set_restore(Some(serde_json::from_value(restore).unwrap()));
    assert_eq!(
        sentences_of_wait(&model, reason()),
        ["etcd-1 is stopping for a restore"]
    );
}

#[test]
fn the_volume_of_a_removed_pod_is_retained() {
    let mut model = samples::healthy_model();
    let before = samples::published(&model);
    let placement = pod(&mut model)
        .edit_volume()
        .take()
        .unwrap()
        .placement()
        .clone();
    model.state.edit_left_volumes().push(
        Volume::left_by(ONE.pod(), placement, samples::NOW, "it was removed")
            .retained_for_operator(),
    );
    let told = lines(narrator().tell(&before, &samples::published(&model)));
    assert_eq!(
        told[0],
        "etcd-1 has left agent agent-1.example, where its volume is retained because it was removed"
    );
}

/// The executor's last report stays the newest for as long as the master's acknowledgement does not reach the agent.
#[test]
fn an_agent_that_registers_again_repeats_no_crash() {
    let picture = |state: TaskState, words: &str| {
        let mut model = samples::healthy_model();
        let seen = model
            .seen_mut(ONE)
            .and_then(|seen| seen.task.as_mut())
            .unwrap();
        (seen.state, seen.words) = (state, words.to_owned());
        let phase = Phase::Crashed {
            exit: "killed by signal 9".into(),
            last_log_lines: Vec::new(),
            crashes: 1,
            restart_in_ms: 1000,
        };
        seen.report = Some(Report::new(ONE, etcd_launch::PodGeneration(2), phase));
        samples::published(&model)
    };
    let crash =
        "etcd ended (killed by signal 9), crash 1 in a row, starts again in 1.0 s";
    let pictures = [
        samples::published(&samples::healthy_model()),
        picture(TaskState::Running, &format!("TASK_RUNNING: {crash}")),
        picture(TaskState::Unreachable, "TASK_UNREACHABLE"),
        picture(
            TaskState::Running,
            "TASK_RUNNING, REASON_AGENT_REREGISTERED",
        ),
        picture(TaskState::Unreachable, "TASK_UNREACHABLE"),
        picture(TaskState::Running, &format!("TASK_RUNNING: {crash}. More")),
    ];
    let mut narrator = narrator();
    let statuses: Vec<String> = pictures
        .windows(2)
        .flat_map(|pair| narrator.tell(&pair[0], &pair[1]))
        .filter(|event| matches!(event.what, What::TaskStatus { .. }))
        .map(line)
        .collect();
    assert_eq!(
        statuses,
        [
            &format!("etcd-1: TASK_RUNNING, {crash}"),
            "etcd-1: TASK_UNREACHABLE",
            "etcd-1: TASK_RUNNING because REASON_AGENT_REREGISTERED",
            "etcd-1: TASK_UNREACHABLE",
            "etcd-1: TASK_RUNNING",
        ]
    );
}

#[test]
fn each_automatic_act_against_history_is_one_event() {
    use etcd_planner::model::state::{AutomaticRound, Compaction, Maintenance, Round};
    let mut model = samples::healthy_model();
    let mut texts = |change: &dyn Fn(&mut Maintenance)| {
        let before = samples::published(&model);
        change(model.state.edit_maintenance());
        let events = Narrator::default().tell(&before, &samples::published(&model));
        let events = events
            .into_iter()
            .filter(|it| !matches!(it.what, What::LeaderMoved { .. }));
        events.map(line).collect::<Vec<_>>().join("\n")
    };
    let compaction = |is_done| {
        Some(Compaction {
            revision: 70,
            next_from: 140,
            is_done,
            lowest_in_use: None,
        })
    };
    assert_eq!(texts(&|it| it.reclaim.compaction = compaction(false)), "");
    assert_eq!(
        texts(&|it| it.reclaim.failures.last = Some("no answer".into())),
        "the scheduler could not compact the history, and retries because no answer"
    );
    assert_eq!(
        texts(&|it| it.reclaim.failures.last = Some("no leader".into())),
        ""
    );
    let told = texts(&|it| it.reclaim.compaction = compaction(true));
    assert!(
        told.contains("compacted the history before revision 70"),
        "{told}"
    );
    let round = Round {
        since: samples::NOW,
        by: "etcd.reclaim_history".into(),
        space: None,
        steps: [].into(),
        end: None,
    };
    let automatic = AutomaticRound {
        since: samples::NOW,
        count: 1,
        revision: None,
        has_failed_to_compact: false,
    };
    let told = texts(&|it| {
        (it.round, it.reclaim.round) = (Some(round.clone()), Some(automatic))
    });
    assert!(
        told.starts_with("the scheduler compacts all history"),
        "{told}"
    );
    assert_eq!(texts(&|_| {}), "");
}

#[test]
fn the_warning_about_an_unsaved_volume_ends_after_its_save() {
    use etcd_conditions::{Code, Condition};

    let published = samples::published(&samples::healthy_model());
    let mut faults = super::faults::Faults::default();
    let mut events =
        |code| lines(faults.update_with(&[Condition::new(code, ONE, "")], &published));
    assert_eq!(events(Code::VolumeUnread).len(), 1);
    assert_eq!(events(Code::SavingReplacedData), [""; 0]);
    assert_eq!(
        events(Code::VolumeKept),
        [
            "the fault of etcd-1 has ended: it no longer has a retained volume whose data may be in no backup"
        ]
    );
}
