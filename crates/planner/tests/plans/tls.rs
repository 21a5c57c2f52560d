//! TLS is switched, and authorities are exchanged, one member and one stage at a time.

use etcd_launch::TlsStage::{self, Off, On, Peers, Prepared};
use etcd_planner::model::command::Command;
use etcd_planner::model::observed::{CertificateSeen, CertificatesSeen};
use etcd_planner::model::state::{
    RollingRestart, Rotation, RotationStage, Update, UpdateAttempt,
};
use etcd_planner::{Decision, Effect};

use super::changes::settle;
use super::lost_hosts::offer_of_place;
use super::*;

/// Members in these stages, whose service is to have TLS or not.
fn members(stages: [TlsStage; 3], goal: TlsStage) -> Model {
    let mut model = service(Parallel, 3);
    let mut target = Box::new(model.target.clone());
    target.tls = goal;
    let id = TargetId("t2".into());
    model.apply(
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
    for (pod, stage) in model.state.edit_slots().values_mut().zip(stages) {
        pod.edit_launch_config().as_mut().unwrap().tls = stage;
        let Membership::Voter(enrolled) = pod.edit_membership() else {
            unreachable!();
        };
        let scheme = format!("{}://", stage.peer_scheme());
        enrolled.peer_url = enrolled.peer_url.replace("http://", &scheme);
    }
    let urls: Vec<String> = model
        .state
        .slots()
        .values()
        .map(|pod| pod.membership().enrolled().unwrap().peer_url.clone())
        .collect();
    for probe in model.observed.probes_mut() {
        let members = &mut probe.answer.as_mut().unwrap().members;
        for (member, url) in members.iter_mut().zip(&urls) {
            member.peer_urls = vec![url.clone()];
        }
    }
    settle(&mut model);
    model
}

fn decide(model: &Model) -> Decision {
    let turn = turn_at(NOW);
    plan(model, &turn)
}

/// How many effects of this name the next turn has.
fn effects(model: &Model, name: &str) -> usize {
    let effects = decide(model).effects;
    effects.iter().filter(|it| it.name() == name).count()
}

/// The next member that is restarted, and its new stage.
fn next(model: &Model) -> Option<(SlotName, TlsStage)> {
    let state = decide(model).state;
    let pods = state.slots().iter();
    let mut pods = pods.filter(|(_, pod)| pod.update_attempt().is_some());
    let (index, pod) = pods.next()?;
    assert!(pods.next().is_none(), "two at a time");
    Some((index, pod.launch_config().unwrap().tls))
}

#[test]
fn members_go_from_stage_to_stage_together() {
    let (one, two) = (SlotName::of(1), SlotName::of(2));
    for (stages, goal, expected) in [
        ([Off, Off, Off], On, Some((one, Prepared))),
        ([Off, Prepared, Off], On, Some((two, Prepared))),
        ([Prepared, Prepared, Prepared], On, Some((one, Peers))),
        ([Prepared, Peers, Prepared], On, Some((two, Peers))),
        // Clients first.
        ([Peers, Peers, Peers], On, None),
        ([On, On, On], On, None),
        ([On, On, On], Off, Some((one, Peers))),
        ([Peers, Peers, Peers], Off, Some((one, Prepared))),
        ([Prepared, Prepared, Prepared], Off, None),
        // An operator thinks again in the middle.
        ([Peers, Prepared, Peers], Off, Some((two, Prepared))),
    ] {
        assert_eq!(
            next(&members(stages, goal)),
            expected,
            "{stages:?} to {goal:?}"
        );
    }
}

/// The only voter is down. A learner could not call it two stages ahead, or with another scheme.
#[test]
fn no_member_is_two_stages_ahead_of_a_learner() {
    let zero = SlotName::of(0);
    for (voter, learner, expected) in [
        (Off, Off, Some((zero, Prepared))),
        (Prepared, Off, None),
        (Prepared, Prepared, None),
    ] {
        let mut model = members([voter, learner, Off], On);
        model.state.edit_slots().remove(SlotName::of(2));
        let pod = model.state.edit_slots().get_mut(SlotName::of(1)).unwrap();
        let enrolled = pod.membership().enrolled().unwrap().clone();
        *pod.edit_membership() = Membership::Learner(enrolled);
        let answer = model
            .seen_mut(SlotName::of(1))
            .and_then(|it| it.probe_mut())
            .unwrap();
        answer.answer.as_mut().unwrap().members[1].is_learner = true;
        fail(&mut model, 0);
        assert_eq!(next(&model), expected, "{learner:?}");
    }
}

/// The target wants another pod instead, whose learner could not call it.
#[test]
fn an_only_voter_gets_its_url_before_it_is_succeeded() {
    let one = SlotName::of(1);
    let mut model = members([Prepared; 3], On);
    model.target.members = 1;
    model.state.edit_slots().remove(SlotName::of(2));
    let next = model.state.edit_slots().get_mut(SlotName::of(0)).unwrap();
    (*next.edit_membership(), *next.edit_launch()) = (Membership::Absent, None);
    model.update_seen(SlotName::of(0), |it| it.set_probe(None));
    let only = model.state.edit_slots().get_mut(one).unwrap();
    only.edit_launch_config().as_mut().unwrap().tls = Peers;
    for probe in model.observed.probes_mut() {
        let answer = probe.answer.as_mut().unwrap();
        (answer.members, answer.leader) = (vec![member_seen(1)], Some(member_id(1)));
    }
    let effects = decide(&model).effects;
    let changes = effects.iter().find(|it| it.changes_members());
    assert!(
        matches!(changes, Some(Effect::ChangePeerUrl { pod, .. }) if *pod == one),
        "{effects:?}"
    );
}

/// The quorum was lost right after etcd had changed a peer URL, and before the scheduler knew it.
#[test]
fn without_a_quorum_a_member_starts_as_the_others_call_it() {
    let zero = SlotName::of(0);
    for (scheme, expected) in [("http", Prepared), ("https", Peers)] {
        let mut model = members([Prepared; 3], On);
        let pod = model.state.edit_slots().get_mut(zero).unwrap();
        pod.edit_launch_config().as_mut().unwrap().tls = Peers;
        fail(&mut model, 0);
        fail(&mut model, 2);
        let left = model
            .seen_mut(SlotName::of(1))
            .and_then(|it| it.probe_mut())
            .unwrap();
        let left = left.answer.as_mut().unwrap();
        left.linearizable = false;
        left.members[0].peer_urls = vec![format!("{scheme}://10.0.0.0:2380")];
        model.apply(Event::Offers(vec![offer_of_place(zero, NOW)]), NOW);
        let pod = decide(&model).state.slots()[zero].clone();
        assert_eq!(pod.launch().unwrap().end, None, "it was not launched");
        assert_eq!(pod.launch_config().unwrap().tls, expected);
    }
}

/// An answer from before the change has the old URL in any case.
#[test]
fn without_a_quorum_an_old_answer_does_not_choose_the_scheme() {
    let zero = SlotName::of(0);
    let mut model = members([Prepared; 3], On);
    let slot = model.state.edit_slots().get_mut(zero).unwrap();
    slot.edit_launch_config().as_mut().unwrap().tls = Peers;
    fail(&mut model, 0);
    fail(&mut model, 2);
    model.observed.membership_asked = Some(NOW);
    model.apply(Event::Offers(vec![offer_of_place(zero, NOW)]), NOW);
    let slot = decide(&model).state.slots()[zero].clone();
    assert_eq!(slot.launch_config().unwrap().tls, Peers);
    assert!(!slot.runs());
}

#[test]
fn clients_are_asked_before_they_lose_a_scheme() {
    check(
        members([Peers, Peers, Peers], On),
        "continue switch-tls
        continue switch-tls",
        "continue switch-tls: Command has already been reported or completed
        deploy (serial): COMPLETE
          agents (parallel): COMPLETE: COMPLETE COMPLETE COMPLETE
        switch-tls (serial): IN_PROGRESS
          agents (serial): IN_PROGRESS: PENDING STARTING PENDING
        etcd-0: one_at_a_time
        etcd-1: stopping
        etcd-2: one_at_a_time",
    );
}

/// `start` may come from somebody who does not know that the plan waits for clients. And members
/// that were left out could not call the others.
#[test]
fn only_continue_says_that_clients_are_ready() {
    let waiting = "deploy (serial): COMPLETE
          agents (parallel): COMPLETE: COMPLETE COMPLETE COMPLETE
        switch-tls (serial): ";
    let refused = "start switch-tls: Command has already been reported or completed
        forceComplete switch-tls: No member can be left out of this plan. Repair or replace the pod.
        ";
    check(
        members([Peers, Peers, Peers], On),
        "start switch-tls
        forceComplete switch-tls",
        &format!(
            "{refused}{waiting}WAITING
          agents (serial): WAITING: PENDING PENDING PENDING"
        ),
    );
}

#[test]
fn authorities_are_exchanged_only_with_tls() {
    check(
        members([Off, Off, Off], Off),
        "start rotate-ca",
        "start rotate-ca: The members do not all use TLS. Set etcd.tls_enabled first.
        deploy (serial): COMPLETE
          agents (parallel): COMPLETE: COMPLETE COMPLETE COMPLETE
        rotate-ca (serial): WAITING
          agents (serial): WAITING: PENDING PENDING PENDING",
    );
    check(
        members([On, On, On], On),
        "start rotate-ca",
        "deploy (serial): COMPLETE
          agents (parallel): COMPLETE: COMPLETE COMPLETE COMPLETE
        rotate-ca (serial): IN_PROGRESS
          agents (serial): IN_PROGRESS: PENDING STARTING PENDING
        etcd-0: one_at_a_time
        etcd-1: stopping
        etcd-2: one_at_a_time",
    );
}

/// The status of a plan after one turn.
fn status_of(model: &mut Model, plan: &str) -> &'static str {
    let decision = decide(model);
    let waiting = decision.waiting.clone();
    model.absorb(decision, NOW);
    let mut plans = plans(model, &waiting).into_iter();
    plans.find(|it| it.name == plan).unwrap().status.as_str()
}

/// Members are also restarted for other reasons.
#[test]
fn tls_is_not_switched_by_other_restarts() {
    let mut updated = super::changes::changed(service(Parallel, 3), Serial);
    assert_eq!(status_of(&mut updated, "switch-tls"), "COMPLETE");
    assert!(
        updated
            .state
            .slots()
            .values()
            .any(|pod| pod.update_attempt().is_some())
    );
    assert_eq!(status_of(&mut updated, "update"), "IN_PROGRESS");
    // As after the first exchange of the authorities.
    updated.state.edit_authority().number = 1;
    assert_eq!(status_of(&mut updated, "rotate-ca"), "COMPLETE");
    let mut switched = members([Off, Off, Off], On);
    assert_eq!(status_of(&mut switched, "switch-tls"), "IN_PROGRESS");
    assert_eq!(status_of(&mut switched, "update"), "COMPLETE");
}

/// Who watches the plan waits for that.
#[test]
fn an_exchange_is_complete_once_the_old_authorities_are_forgotten() {
    let mut model = members([On, On, On], On);
    assert_eq!(status_of(&mut model, "rotate-ca"), "WAITING");
    model.state.edit_authority().rotation = Some(Rotation {
        by: "alice".into(),
        since: Timestamp(0),
        stage: RotationStage::Forget,
    });
    assert_eq!(status_of(&mut model, "rotate-ca"), "COMPLETE");
}

#[test]
fn users_are_switched_again_if_the_answer_got_lost() {
    let mut model = members([On, On, On], On);
    assert_eq!(effects(&model, "switch-authentication"), 0);
    *model.state.edit_authentication_in_doubt() = true;
    assert_eq!(effects(&model, "switch-authentication"), 1);
}

/// Etcd's users go by certificates. A client without one would lose all rights.
#[test]
fn users_are_switched_on_after_the_last_client_without_a_certificate() {
    let with_users = |stage: TlsStage| {
        let mut model = members([stage; 3], On);
        model.target.authentication = true;
        model.target.tuning.client_cert_auth = true;
        for pod in model.state.edit_slots().values_mut() {
            pod.edit_launch_config()
                .as_mut()
                .unwrap()
                .tuning
                .client_cert_auth = true;
        }
        model
    };
    let switches = |model: &Model| effects(model, "switch-authentication");
    assert_eq!(switches(&with_users(Peers)), 0);
    let mut restarting = with_users(On);
    let slot = restarting
        .state
        .edit_slots()
        .get_mut(SlotName::of(2))
        .unwrap();
    *slot.edit_update() = Update::Restarting(UpdateAttempt {
        since: NOW,
        generation: slot.generation(),
        previous_config: pod(2).launch_config().cloned(),
        previous_needs: None,
    });
    assert_eq!(switches(&restarting), 0);
    let mut model = with_users(On);
    assert_eq!(switches(&model), 1);
    *model.state.edit_authentication() = true;
    assert_eq!(switches(&model), 0);
    model.target.root_password = Some("/etc/password".into());
    assert_eq!(switches(&model), 1, "there is a password now");
    *model.state.edit_root_password() = model.target.root_password.clone();
    assert_eq!(switches(&model), 0);
    model.apply(Event::RootPasswordRead, NOW);
    assert_eq!(switches(&model), 1, "the file has another one");
}

/// Without certificates, they could not start again.
#[test]
fn members_run_on_while_the_scheduler_cannot_sign() {
    for (stages, goal) in [([Off, Off, Off], On), ([On, On, On], On)] {
        let mut model = members(stages, goal);
        *model.state.edit_rolling_restart() = Some(RollingRestart {
            since: NOW,
            by: "alice".into(),
            is_complete: false,
        });
        model.apply(Event::CannotSign(Some("the key is lost".into())), NOW);
        let decision = decide(&model);
        let is_kill = |it: &&Effect| it.name() == "kill";
        let kills = decision.effects.iter().filter(is_kill).count();
        let is_without_tls = stages[0] == Off;
        assert_eq!(kills, usize::from(is_without_tls), "{stages:?}");
        let codes: Vec<&str> = decision.waiting.values().map(|it| it.code()).collect();
        assert_eq!(
            codes.contains(&"no_certificates"),
            !is_without_tls,
            "{codes:?}"
        );
    }
}

#[test]
fn old_authorities_are_forgotten_when_members_and_clients_are_ready() {
    let with_certificates_of = |numbers: [u32; 3]| {
        let mut model = members([On, On, On], On);
        model.state.edit_authority().rotation = Some(Rotation {
            by: "alice".into(),
            since: Timestamp(0),
            stage: RotationStage::Renew,
        });
        for (index, number) in (0..).zip(numbers) {
            let seen = CertificatesSeen {
                clients: None,
                peers: Some(CertificateSeen {
                    serial: String::new(),
                    authority: Some(number),
                    expires: NOW,
                }),
            };
            model.update_seen(SlotName::of(index), |it| it.certificates = Some(seen));
        }
        model
    };
    let renews = |model: &Model| effects(model, "renew-certificates");
    assert_eq!(renews(&with_certificates_of([0, 1, 0])), 2);
    assert_eq!(renews(&with_certificates_of([1, 1, 1])), 0);
    check(
        with_certificates_of([1, 0, 1]),
        "continue rotate-ca",
        "continue rotate-ca: Command has already been reported or completed
        deploy (serial): COMPLETE
          agents (parallel): COMPLETE: COMPLETE COMPLETE COMPLETE
        rotate-ca (serial): PENDING
          agents (serial): PENDING: PENDING PENDING PENDING",
    );
    check(
        with_certificates_of([1, 1, 1]),
        "continue rotate-ca",
        "deploy (serial): COMPLETE
          agents (parallel): COMPLETE: COMPLETE COMPLETE COMPLETE
        rotate-ca (serial): IN_PROGRESS
          agents (serial): IN_PROGRESS: PENDING STARTING PENDING
        etcd-0: one_at_a_time
        etcd-1: stopping
        etcd-2: one_at_a_time",
    );
}

#[test]
fn without_rollbacks_no_member_skips_a_stage() {
    for (rolls_back, expected) in [(true, TlsStage::Peers), (false, TlsStage::Prepared)] {
        let mut model = members(
            [TlsStage::Off, TlsStage::Prepared, TlsStage::Prepared],
            TlsStage::On,
        );
        model.target.update_rollback = rolls_back;
        fail(&mut model, 0);
        model.state = decide(&model).state;
        assert_eq!(next(&model), Some((SlotName::of(0), expected)));
    }
}

/// The same, and TLS has been switched off again meanwhile.
#[test]
fn a_member_starts_as_the_others_call_it_although_the_target_has_turned_back() {
    let zero = SlotName::of(0);
    let mut model = members([Prepared, Peers, Peers], Off);
    model.observed.membership_asked = Some(Timestamp(NOW.0 - 1));
    fail(&mut model, 0);
    fail(&mut model, 2);
    for probe in model.observed.probes_mut() {
        let left = probe.answer.as_mut().unwrap();
        left.linearizable = false;
        left.members[0].peer_urls = vec!["https://10.0.0.0:2380".to_owned()];
    }
    model.apply(Event::Offers(vec![offer_of_place(zero, NOW)]), NOW);
    let pod = decide(&model).state.slots()[zero].clone();
    assert_eq!(pod.launch().unwrap().end, None);
    assert_eq!(pod.launch_config().unwrap().tls, Peers);
}
