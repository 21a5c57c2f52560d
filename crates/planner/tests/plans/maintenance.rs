//! When databases are defragmented, in which order, and what holds it back.

mod history;

use etcd_planner::Effect;
use etcd_planner::changes::defragment::judge;
use etcd_planner::model::command::Command;
use etcd_planner::model::effect::Outcome;
use etcd_planner::model::observation::Observation;
use etcd_planner::model::state::{Initiator, MaintenanceRequest, Paused, ReplaceMethod};
use etcd_planner::model::target::DefragmentWhen;

use super::*;
use crate::observing::ObserveAt;

pub(super) const MIB: u64 = 1 << 20;

/// A service and its clock.
pub(super) struct Cared {
    pub(super) model: Model,
    pub(super) now: Timestamp,
}

impl Cared {
    /// So many members, all well for a minute, with a database of 200 MB of which
    /// half is free. etcd-0 leads.
    pub(super) fn of(members: u16) -> Self {
        let mut model = service(Parallel, members);
        model.target.members = members;
        changes::settle(&mut model);
        let mut cared = Cared { model, now: NOW };
        cared.all_say(|answer| {
            answer.db_size_bytes = 200 * MIB;
            answer.db_size_in_use_bytes = 100 * MIB;
        });
        cared
    }

    /// Three members, and a round that alice has asked for.
    pub(super) fn asked() -> Self {
        let mut cared = Cared::of(3);
        cared.ask(None, None);
        cared
    }

    pub(super) fn ask(&mut self, pod: Option<u16>, keep_revisions: Option<u64>) {
        let request = MaintenanceRequest {
            pod: pod.map(SlotName::of),
            keep_revisions,
            by: "alice".into(),
        };
        judge(&self.model, &request).unwrap();
        self.model.apply(Event::from(request), self.now);
    }

    pub(super) fn tell(&mut self, told: &str) {
        let words: Vec<&str> = told.split(' ').collect();
        let command = PlanCommand {
            verb: PlanVerb::parse(words[0]).unwrap(),
            part: part(&words[1..]),
            by: "alice".into(),
        };
        plan_commands::judge(&self.model, &command).unwrap();
        self.model.apply(Event::from(command), self.now);
    }

    /// Every member answers now, with this changed about its last answer.
    pub(super) fn all_say(&mut self, change: impl Fn(&mut MemberAnswer)) {
        for (pod, probe) in self.model.seen_by_slot(|it| it.probe().cloned()) {
            let mut answer = probe.answer.unwrap();
            change(&mut answer);
            let answer = Ok(answer);
            self.model
                .observe_at(Observation::Probe(pod, answer), self.now);
        }
    }

    /// So many seconds later all have answered again.
    pub(super) fn wait(&mut self, seconds: u64) {
        self.now = self.now.plus(std::time::Duration::from_secs(seconds));
        self.all_say(|_| {});
    }

    /// What a turn does and says.
    pub(super) fn turn(&mut self) -> String {
        let turn = turn_at(self.now);
        let decision = plan(&self.model, &turn);
        let calls = ["reconcile", "reconcile-all", "revive", "suppress"];
        let mut found: Vec<String> = decision
            .effects
            .iter()
            .filter(|effect| !calls.contains(&effect.name()))
            .map(ToString::to_string)
            .collect();
        let service = decision.service_waiting.as_ref();
        found.extend(service.map(|why| format!("service: {}", why.code())));
        let waiting = decision.waiting.iter();
        found.extend(waiting.map(|(pod, why)| format!("{pod}: {}", why.code())));
        let _ = self.model.absorb(decision, self.now);
        found.join("\n")
    }

    #[track_caller]
    pub(super) fn check(&mut self, expected: &str) {
        let expected: Vec<&str> = expected.lines().map(str::trim).collect();
        assert_eq!(self.turn(), expected.join("\n"));
    }

    /// What is under way ends so.
    pub(super) fn answered(&mut self, outcome: &Outcome) {
        let ids: Vec<_> = self.model.in_flight.keys().copied().collect();
        for id in ids {
            let outcome = outcome.clone();
            self.model
                .apply(Event::EffectDone { id, outcome }, self.now);
        }
    }

    pub(super) fn done(&mut self) {
        self.answered(&Outcome::Done);
    }

    pub(super) fn failed(&mut self) {
        let why = "no answer in time".into();
        self.answered(&Outcome::Failed { why });
    }

    pub(super) fn leads(&mut self, index: u16) {
        self.all_say(|answer| {
            answer.leader = Some(member_id(index));
            answer.raft_term += 1;
        });
    }

    fn left_undone(&self) -> Vec<String> {
        let mut plans = plans(&self.model, &BTreeMap::new()).into_iter();
        plans
            .find(|plan| plan.name == "maintenance")
            .unwrap()
            .left_undone
    }

    /// Status of plan, phases and steps, and the errors.
    #[track_caller]
    pub(super) fn check_plan(&self, expected: &str) {
        let plans = plans(&self.model, &BTreeMap::new());
        let plan = plans.iter().find(|plan| plan.name == "maintenance");
        let plan = plan.unwrap();
        let phases = plan.phases.iter().map(|phase| {
            let steps = phase.steps.iter().map(|step| step.status.as_str());
            let steps: Vec<&str> = steps.collect();
            format!(
                "{} {}: {}",
                phase.name,
                phase.status.as_str(),
                steps.join(" ")
            )
        });
        let phases: Vec<String> = phases.collect();
        let found = format!(
            "{}; {}; {}",
            plan.status.as_str(),
            phases.join(", "),
            plan.errors.join(", ")
        );
        assert_eq!(found, expected);
    }
}

#[test]
fn followers_first_and_the_leader_last() {
    let mut cared = Cared::of(3);
    cared.check_plan("WAITING; agents WAITING: PENDING PENDING PENDING; ");
    cared.check("");
    cared.ask(None, None);
    cared.check(
        "defragment etcd-1 (2)
        etcd-0: one_at_a_time
        etcd-1: maintenance
        etcd-2: one_at_a_time",
    );
    cared.check_plan("IN_PROGRESS; agents IN_PROGRESS: PENDING STARTING PENDING; ");
    // It is asked once.
    cared.wait(60);
    cared.check(
        "etcd-0: one_at_a_time
        etcd-1: maintenance
        etcd-2: one_at_a_time",
    );
    cared.done();
    // It has to serve again, and for a while.
    let next = "etcd-0: one_at_a_time\netcd-2: others_not_well";
    cared.check(next);
    cared.wait(4);
    cared.check(next);
    cared.wait(1);
    cared.check(
        "defragment etcd-2 (3)
        etcd-0: one_at_a_time
        etcd-2: maintenance",
    );
    cared.done();
    cared.wait(5);
    cared.check("move leader from etcd-0 to 3\netcd-0: moving_leader");
    cared.done();
    cared.leads(2);
    cared.check("defragment etcd-0 (1)\netcd-0: maintenance");
    cared.done();
    cared.check("");
    cared.check_plan("COMPLETE; agents COMPLETE: COMPLETE COMPLETE COMPLETE; ");
    assert_eq!(cared.left_undone(), [""; 0]);
    // Once more: the lead is moved again.
    cared.ask(Some(2), None);
    cared.wait(5);
    cared.check("move leader from etcd-2 to 2\netcd-2: moving_leader");
}

#[test]
fn what_comes_first() {
    #[track_caller]
    fn check(change: impl FnOnce(&mut Cared), expected: &str) {
        let mut cared = Cared::asked();
        change(&mut cared);
        let said = cared.turn();
        assert!(!said.contains("defragment"), "{said}");
        let reason = said.lines().find(|line| line.starts_with("etcd-1"));
        assert_eq!(reason, Some(expected), "{said}");
    }
    check(
        |cared| {
            let mut target = Box::new(cared.model.target.clone());
            target.tuning.heartbeat_interval_ms = 150;
            let id = TargetId("t2".into());
            cared.model.apply(
                Command::ChangeTarget {
                    id,
                    target,
                    options: Default::default(),
                    previous: Default::default(),
                    from: None,
                }
                .by("alice"),
                NOW,
            );
        },
        "etcd-1: trying_options",
    );
    let others = "etcd-1: others_not_well";
    let pod = SlotName::of(2);
    check(
        |cared| {
            cared.model.update_seen(pod, |it| it.set_probe(None));
        },
        others,
    );
    check(
        |cared| {
            cared
                .model
                .update_seen(pod, |it| it.set_answering_since(Some(NOW)));
        },
        others,
    );
    check(
        |cared| {
            let probe = cared
                .model
                .seen_mut(pod)
                .and_then(|it| it.probe_mut())
                .unwrap();
            probe.answer.as_mut().unwrap().raft_applied_index = 0;
            let probe = cared
                .model
                .seen_mut(SlotName::of(0))
                .and_then(|it| it.probe_mut())
                .unwrap();
            probe.answer.as_mut().unwrap().raft_applied_index = 1_000_000;
        },
        others,
    );
    check(
        |cared| {
            cared
                .model
                .apply(Command::RestartPod { pod }.by("alice"), NOW)
        },
        others,
    );
    check(
        |cared| {
            let asked = cared.model.state.edit_slots().get_mut(pod).unwrap();
            asked.choose_method(ReplaceMethod::InPlace);
        },
        others,
    );
    check(
        |cared| {
            let by = Initiator::Operator("bob".into());
            let since = NOW;
            let paused = cared.model.state.edit_slots().get_mut(pod).unwrap();
            *paused.edit_paused() = Some(Paused { by, since });
        },
        others,
    );
    check(
        |cared| cared.tell("interrupt maintenance"),
        "etcd-1: interrupted",
    );
}

/// Nothing is stopped while a member is being defragmented, and nobody joins.
#[test]
fn what_waits_for_it() {
    let mut cared = Cared::asked();
    cared.turn();
    for pod in [0, 1, 2].map(SlotName::of) {
        cared
            .model
            .apply(Command::RestartPod { pod }.by("alice"), NOW);
    }
    cared.check(
        "etcd-0: one_at_a_time
        etcd-1: one_at_a_time
        etcd-2: one_at_a_time",
    );
    // The scheduler was restarted: it may be at it still.
    cared.model.in_flight.clear();
    let said = cared.turn();
    assert!(!said.contains("kill"), "{said}");
    // No defragmentation takes that long.
    cared.wait(600);
    let said = cared.turn();
    assert!(said.starts_with("move leader from etcd-0"), "{said}");
}

#[test]
fn a_scheduler_that_was_restarted_begins_it_again() {
    let mut cared = Cared::asked();
    cared.turn();
    cared.model.in_flight.clear();
    cared.check(
        "etcd-0: one_at_a_time
        etcd-1: others_not_well
        etcd-2: one_at_a_time",
    );
    cared.wait(5);
    cared.check(
        "defragment etcd-1 (2)
        etcd-0: one_at_a_time
        etcd-1: maintenance
        etcd-2: one_at_a_time",
    );
}

#[test]
fn a_failed_defragmentation_is_not_a_failed_launch() {
    let mut cared = Cared::asked();
    cared.turn();
    cared.failed();
    let said = cared.turn();
    assert!(said.contains("etcd-1: maintenance"), "{said}");
}

#[test]
fn it_is_tried_three_times() {
    let mut cared = Cared::asked();
    for _ in 0..3 {
        let said = cared.turn();
        assert!(said.starts_with("defragment etcd-1"), "{said}");
        cared.failed();
        cared.check_plan("PENDING; agents PENDING: PENDING DELAYED PENDING; ");
        cared.wait(30);
    }
    cared.check("");
    cared.check_plan(
        "ERROR; agents ERROR: PENDING ERROR PENDING; etcd-1 could not be defragmented: no answer in time",
    );
    cared.tell("restart maintenance");
    let said = cared.turn();
    assert!(said.starts_with("defragment etcd-1"), "{said}");
}

/// etcd may go on after nobody waits any more: until it serves again, or for a while,
/// nothing is stopped.
#[test]
fn what_was_given_up_may_go_on() {
    let mut cared = Cared::asked();
    cared.turn();
    cared.failed();
    let pod = SlotName::of(2);
    cared
        .model
        .apply(Command::RestartPod { pod }.by("alice"), cared.now);
    let said = cared.turn();
    assert!(said.contains("etcd-2: one_at_a_time"), "{said}");
    cared.wait(1);
    let said = cared.turn();
    assert!(said.starts_with("kill etcd-2"), "{said}");
}

/// With the smaller quota etcd would take no writes.
#[test]
fn a_smaller_quota_waits_for_a_smaller_database() {
    let mut cared = Cared::of(3);
    let mut target = Box::new(cared.model.target.clone());
    target.tuning.quota_backend_bytes = 128 * MIB;
    let id = TargetId("t2".into());
    cared.model.apply(
        Command::ChangeTarget {
            id,
            target,
            options: Default::default(),
            previous: Default::default(),
            from: None,
        }
        .by("alice"),
        NOW,
    );
    changes::taken_by_all(&mut cared.model);
    cared.all_say(|answer| answer.db_size_bytes = 128 * MIB);
    let said = cared.turn();
    assert!(said.contains("etcd-1: others_not_well"), "{said}");
    cared.all_say(|answer| answer.db_size_bytes = 127 * MIB);
    let said = cared.turn();
    assert!(!said.contains("others_not_well"), "{said}");
}

#[test]
fn stopped_and_passed_over() {
    let skipped =
        |pod| format!("etcd-{pod} was not defragmented, because its step was skipped");
    let mut cared = Cared::asked();
    cared.turn();
    cared.tell("stop maintenance");
    cared.check("etcd-1: maintenance");
    cared.done();
    cared.wait(5);
    cared.check("");
    cared.check_plan("COMPLETE; agents COMPLETE: COMPLETE COMPLETE COMPLETE; ");
    assert_eq!(cared.left_undone(), [skipped(0), skipped(2)]);
    // The next round begins without them.
    cared.ask(None, None);
    assert_eq!(cared.left_undone(), [""; 0]);

    let mut cared = Cared::asked();
    cared.tell("forceComplete maintenance agents etcd-1");
    let said = cared.turn();
    assert!(said.starts_with("defragment etcd-2"), "{said}");
    assert_eq!(cared.left_undone(), [skipped(1)]);
    cared.tell("forceComplete maintenance");
    cared.done();
    cared.check("");
    cared.check_plan("COMPLETE; agents COMPLETE: COMPLETE COMPLETE COMPLETE; ");
    assert_eq!(cared.left_undone(), [skipped(0), skipped(1)]);
}

#[test]
fn the_only_member_has_nobody_to_hand_over_to() {
    let mut cared = Cared::of(1);
    cared.ask(None, None);
    cared.check("defragment etcd-0 (1)\netcd-0: maintenance");
}

#[test]
fn one_pod_and_one_more() {
    let mut cared = Cared::of(3);
    cared.ask(Some(2), None);
    cared.check("defragment etcd-2 (3)\netcd-2: maintenance");
    cared.ask(Some(1), None);
    cared.check("etcd-1: one_at_a_time\netcd-2: maintenance");
    cared.done();
    cared.wait(5);
    cared.check("defragment etcd-1 (2)\netcd-1: maintenance");
}

#[test]
fn what_is_refused() {
    let check = |model: &Model, pod: Option<u16>, keep, expected: &str| {
        let request = MaintenanceRequest {
            pod: pod.map(SlotName::of),
            keep_revisions: keep,
            by: "alice".into(),
        };
        let found =
            judge(model, &request).map_or_else(|why| why.to_string(), |()| "".into());
        assert_eq!(found, expected);
    };
    let model = Cared::of(3).model;
    check(&model, Some(2), None, "");
    check(&model, Some(3), None, "etcd-3 is not a voter");
    let all = "space is freed in all members at once. Leave out the pod";
    check(&model, Some(2), Some(0), all);
    let unborn = service(Parallel, 0);
    check(&unborn, None, None, "the cluster has not formed yet");
}

#[test]
fn on_a_schedule() {
    let mut cared = Cared::of(3);
    cared.model.target.defragment = Some(DefragmentWhen {
        every_ms: 60_000,
        free_percent: 45,
        from_bytes: 100 * MIB,
    });
    // The first time comes after the first pause.
    cared.check("");
    cared.wait(59);
    cared.check("");
    cared.wait(1);
    let said = cared.turn();
    assert!(said.starts_with("defragment etcd-1"), "{said}");
    let round = cared.model.state.maintenance().round.clone().unwrap();
    assert_eq!(
        (round.by.as_str(), round.steps.len()),
        ("etcd.defragment_every", 3)
    );

    // Where there is little to be had, nothing is done; where nobody answers, it is
    // looked again.
    let mut cared = Cared::of(3);
    cared.model.target.defragment = round_when(45);
    cared.check("");
    cared.all_say(|answer| answer.db_size_in_use_bytes = 150 * MIB);
    cared.wait(60);
    cared.check("");
    assert_eq!(cared.model.state.maintenance().looked, Some(cared.now));
    cared.model.target.defragment = None;
    cared.check("");
    assert_eq!(cared.model.state.maintenance().looked, None);
}

#[test]
fn a_schedule_skips_versions_that_a_defragmentation_can_corrupt() {
    let mut cared = Cared::of(3);
    cared.model.target.defragment = round_when(45);
    cared.all_say(|answer| {
        if answer.member_id == member_id(1) {
            answer.version = "3.5.22".into();
        }
    });
    cared.turn();
    cared.wait(60);
    cared.turn();
    let round = cared.model.state.maintenance().round.clone().unwrap();
    assert!(round.steps.into_keys().eq([0, 2].map(SlotName::of)));
}

#[test]
fn on_a_cron_schedule_unless_its_time_is_long_past() {
    const DAY: u64 = 24 * 3600;
    for (seconds_after_two, starts) in
        [(3599, false), (3600, true), (7100, true), (7300, false)]
    {
        let mut cared = Cared::of(3);
        cared.model.target.defragment = round_when(45);
        cared.model.next_due = etcd_config::Schedule::next_due;
        cared.model.target.defragment_schedule = Some("0 3 * * *".to_owned());
        cared.check("");
        cared.wait(DAY - cared.now.0 / 1000 % DAY + 2 * 3600 + seconds_after_two);
        cared.turn();
        assert_eq!(
            cared.model.state.maintenance().round.is_some(),
            starts,
            "{seconds_after_two}"
        );
    }
}

fn round_when(free_percent: u64) -> Option<DefragmentWhen> {
    Some(DefragmentWhen {
        every_ms: 60_000,
        free_percent,
        from_bytes: 100 * MIB,
    })
}

/// The database is full: of this size, and so much is in use after old revisions are
/// forgotten.
fn full() -> Cared {
    let mut cared = Cared::of(3);
    cared.model.target.keeps_history = true;
    cared.all_say(|answer| {
        answer.db_size_bytes = 2048 * MIB;
        answer.db_size_in_use_bytes = 2000 * MIB;
        answer.errors = ["memberID:1 alarm:NOSPACE ", "memberID:3 alarm:NOSPACE "]
            .map(str::to_owned)
            .to_vec();
    });
    cared
}

#[test]
fn a_lost_quorum_is_reported_before_a_full_database() {
    let mut cared = full();
    cared.all_say(|answer| (answer.leader, answer.linearizable) = (None, false));
    for index in [1, 2] {
        fail(&mut cared.model, index);
    }
    let why = plan(&cared.model, &turn_at(NOW)).service_waiting.unwrap();
    assert_eq!(why.code(), "no_quorum", "{why}");
}

#[test]
fn a_full_database_is_explained() {
    let mut cared = full();
    cared.check("service: no_space");
    assert_eq!(
        service_text_at(&cared.model, NOW),
        "the database is full, and etcd refuses writes: etcd-0 uses 2048 MB of 2048 MB (2000 MB of keys and their old revisions), etcd-2 uses 2048 MB of 2048 MB (2000 MB of keys and their old revisions). Run `defragment --free-space`, which deletes old revisions. Only if `usage` shows few of them, delete keys, or raise etcd.quota"
    );
}

#[test]
fn a_full_member_without_an_answer_gets_a_whole_sentence() {
    let mut cared = full();
    fail(&mut cared.model, 2);
    let why = service_text_at(&cared.model, NOW);
    let expected = "old revisions), etcd-2 has raised the alarm and does not answer. ";
    assert!(why.contains(expected), "{why}");
}

#[test]
fn answers_from_before_the_alarm_was_cleared_show_no_full_database() {
    let mut cared = full();
    cared.ask(None, Some(5));
    give_room(&mut cared, 10 * MIB);
    cared.check("disarm NOSPACE of member 1\nservice: no_space");
    cared.done();
    let why = service_text_at(&cared.model, cared.now);
    assert!(why.contains("alarm is being cleared"), "{why}");
}

/// Goes through all members of a round that frees space.
fn give_room(cared: &mut Cared, size_after: u64) {
    cared.check(
        "compact, keeping 5 revisions
        service: no_space
        etcd-0: one_at_a_time
        etcd-1: maintenance
        etcd-2: one_at_a_time",
    );
    cared.done();
    cared.all_say(|answer| answer.db_size_in_use_bytes = size_after);
    // Old revisions are cleared away meanwhile.
    let said = cared.turn();
    assert!(said.contains("etcd-1: maintenance"), "{said}");
    assert!(!said.contains("defragment"), "{said}");
    cared.wait(5);
    for next in ["defragment etcd-1", "defragment etcd-2", "move leader"] {
        let said = cared.turn();
        assert!(said.starts_with(next), "{said}");
        cared.done();
        cared.wait(5);
    }
    cared.leads(1);
    let said = cared.turn();
    assert!(said.starts_with("defragment etcd-0"), "{said}");
    cared.done();
    // Sizes are looked at again before the alarm is taken back.
    let said = cared.turn();
    assert!(!said.contains("disarm"), "{said}");
    cared.all_say(|answer| answer.db_size_bytes = size_after);
    cared.wait(1);
}

#[test]
fn a_full_database_is_given_room() {
    let mut cared = full();
    cared.ask(None, Some(5));
    cared.check_plan(
        "PENDING; compact PENDING: , agents PENDING: PENDING PENDING PENDING, disarm \
         PENDING: ; ",
    );
    give_room(&mut cared, 10 * MIB);
    cared.check("disarm NOSPACE of member 1\nservice: no_space");
    cared.done();
    let said = cared.turn();
    assert!(!said.contains("disarm"), "{said}");
    cared.all_say(|answer| {
        answer.errors.remove(0);
    });
    cared.wait(1);
    cared.check("disarm NOSPACE of member 3\nservice: no_space");
    cared.done();
    cared.wait(1);
    cared.all_say(|answer| answer.errors.clear());
    cared.check("");
    cared.check_plan(
        "COMPLETE; compact COMPLETE: , agents COMPLETE: COMPLETE COMPLETE COMPLETE, disarm \
         COMPLETE: ; ",
    );
}

/// To take the alarm back would only raise it anew.
#[test]
fn live_data_is_said_to_be_live() {
    let mut cared = full();
    cared.ask(None, Some(5));
    give_room(&mut cared, 1900 * MIB);
    cared.check("service: no_space");
    cared.check_plan(
        "ERROR; compact COMPLETE: , agents COMPLETE: COMPLETE COMPLETE COMPLETE, disarm ERROR: ; etcd-0 uses 1900 MB of 2048 MB (1900 MB of keys and their old revisions). The compaction freed too little: keep fewer revisions, delete keys or raise etcd.quota, then try again",
    );
}

/// Space is asked for while a round is under way: who was begun before the compaction
/// is done again.
#[test]
fn space_is_asked_for_meanwhile() {
    let mut cared = full();
    cared.ask(None, None);
    let said = cared.turn();
    assert!(said.starts_with("defragment etcd-1"), "{said}");
    cared.now = cared.now.plus(std::time::Duration::from_secs(1));
    cared.ask(None, Some(5));
    let said = cared.turn();
    assert!(!said.contains("compact"), "{said}");
    cared.done();
    cared.wait(5);
    let said = cared.turn();
    assert!(said.starts_with("compact, keeping 5"), "{said}");
    let effects = cared.model.in_flight.values();
    let is_compaction = |effect: &Effect| matches!(effect, Effect::Compact { .. });
    assert!(effects.map(|it| &it.effect).any(is_compaction));
    cared.done();
    cared.wait(5);
    let said = cared.turn();
    assert!(said.starts_with("defragment etcd-1"), "{said}");
}

#[test]
fn a_member_that_is_being_defragmented_adds_no_fault_tolerance() {
    use etcd_planner::health::tolerance::tolerated_failures;
    let mut cared = Cared::asked();
    assert_eq!(tolerated_failures(&cared.model), 1);
    assert!(cared.turn().starts_with("defragment etcd-1"));
    assert_eq!(tolerated_failures(&cared.model), 0);
}
