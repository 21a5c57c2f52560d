//! `pod replace` on three agents and three members: what is done, what is refused, and
//! what can be taken back.

use std::time::Duration;

use etcd_planner::changes::replacement::{self, CancelRefusal, ReplaceRefusal};
use etcd_planner::changes::{pause, restart};
use etcd_planner::commands::validation::Command;
use etcd_planner::health::assess;
use etcd_planner::model::observation::Observation;
use etcd_planner::model::offer::AgentFacts;
use etcd_planner::model::state::{
    ReplaceCause, ReplaceLocation, ReplaceMethod, ReplaceOptions, Replacement, SlotFields,
};

use super::changes::settle;
use super::*;
use crate::observing::ObserveAt;

const ZERO: SlotName = SlotName::of(0);
const TWO: SlotName = SlotName::of(2);

const ANY: ReplaceOptions = ReplaceOptions {
    place: ReplaceLocation::Any,
    force: false,
};

const ELSEWHERE: ReplaceOptions = ReplaceOptions {
    place: ReplaceLocation::Elsewhere,
    force: false,
};

/// So many healthy members on so many agents.
fn healthy(members: u16, agents: u16) -> Model {
    let mut model = service(Parallel, members);
    model.target.members = members;
    settle(&mut model);
    let facts = (0..agents).map(|index| {
        let id = AgentId(format!("agent-{index}"));
        let facts = AgentFacts {
            id: id.clone(),
            hostname: Hostname(format!("10.0.0.{index}")),
            address: String::new(),
            attributes: BTreeMap::new(),
            domain: None,
            tells_of_operations: true,
            resizes_volumes: true,
            reservations: Default::default(),
            unavailable_from: None,
            is_drained: false,
            is_deactivated: false,
        };
        (id, facts)
    });
    model.observed.agents = Some(facts.collect());
    model
}

fn at(seconds: u64) -> Timestamp {
    Timestamp(NOW.0 + seconds * 1_000)
}

/// Takes a turn at this second, and gives its effects and the pod's reason to wait.
fn turn(model: &mut Model, pod: SlotName, second: u64) -> (Vec<String>, String) {
    let now = at(second);
    model.clock = now;
    for probe in model.observed.probes_mut() {
        probe.at = now;
    }
    let turn = Turn {
        now,
        entropy: 7,
        identify_initial_members: |_, _| Err("nobody is to be founded here".into()),
    };
    let decision = plan(model, &turn);
    let why = decision.waiting.get(&pod).map(|why| why.code().to_owned());
    let effects = model.absorb(decision, now);
    let effects = effects.iter().map(|(_, effect)| effect.to_string());
    (effects.collect(), why.unwrap_or_default())
}

fn replace(model: &mut Model, pod: SlotName, how: ReplaceOptions) {
    replacement::validate(&assess(model), pod, how, ReplaceCause::Operator).unwrap();
    model.apply(Command::ReplacePod { pod, how }.by("alice"), NOW);
}

/// Constraints rule every other agent out, so nothing is waited for.
#[test]
fn in_place_at_once_where_each_agent_has_a_member() {
    let mut model = healthy(3, 3);
    assert_eq!(
        replacement::validate(&assess(&model), TWO, ANY, ReplaceCause::Operator),
        Ok(ReplaceLocation::InPlace)
    );
    replace(&mut model, TWO, ANY);
    let (effects, why) = turn(&mut model, TWO, 0);
    assert!(effects.contains(&"kill etcd-2".to_owned()), "{effects:?}");
    assert_eq!(why, "stopping");
}

#[test]
fn another_agent_has_a_minute_to_offer_room() {
    let mut model = healthy(3, 4);
    assert_eq!(
        replacement::validate(&assess(&model), TWO, ANY, ReplaceCause::Operator),
        Ok(ReplaceLocation::Elsewhere)
    );
    replace(&mut model, TWO, ANY);
    for second in [0, 59] {
        let (effects, why) = turn(&mut model, TWO, second);
        assert!(!effects.contains(&"kill etcd-2".to_owned()), "{effects:?}");
        assert_eq!(why, "looking_elsewhere");
    }
    let (effects, _) = turn(&mut model, TWO, 60);
    assert!(effects.contains(&"kill etcd-2".to_owned()), "{effects:?}");
}

/// It may go nowhere else, so it stays, and the operator is told.
#[test]
fn elsewhere_or_not_at_all() {
    let mut model = healthy(3, 3);
    let refusal =
        replacement::validate(&assess(&model), TWO, ELSEWHERE, ReplaceCause::Operator);
    assert_eq!(refusal, Err(ReplaceRefusal::NowhereElse));
    model = healthy(3, 4);
    replace(&mut model, TWO, ELSEWHERE);
    turn(&mut model, TWO, 0);
    turn(&mut model, TWO, 60);
    let pod = &model.state.slots()[TWO];
    assert_eq!(
        (pod.replacement().request(), pod.replacement().method()),
        (None, None)
    );
    assert!(pod.launch().unwrap().stop_asked.is_none());
    let why = pod.replacement().given_up_reason().unwrap();
    assert!(why.contains("Add an agent"), "{why}");
    let plans = etcd_planner::plans::plans(&model, &Default::default());
    let recovery = plans.iter().find(|plan| plan.name == "recovery").unwrap();
    let undone = format!("etcd-2 was not replaced: {why}");
    assert_eq!(recovery.left_undone, [undone]);
}

/// Whether it is well or not, and whatever is said: its data would be lost.
#[test]
fn the_only_voter_needs_another_agent() {
    let forced = ReplaceOptions { force: true, ..ANY };
    let in_place = ReplaceOptions {
        place: ReplaceLocation::InPlace,
        force: true,
    };
    for how in [ANY, forced, in_place] {
        let refusal = replacement::validate(
            &assess(&healthy(1, 1)),
            ZERO,
            how,
            ReplaceCause::Operator,
        );
        assert_eq!(refusal, Err(ReplaceRefusal::OnlyVoter));
        let mut down = healthy(1, 2);
        fail(&mut down, 0);
        let refusal =
            replacement::validate(&assess(&down), ZERO, how, ReplaceCause::Operator);
        assert_eq!(refusal, Err(ReplaceRefusal::OnlyVoter));
    }
    assert_eq!(
        replacement::validate(
            &assess(&healthy(1, 2)),
            ZERO,
            forced,
            ReplaceCause::Operator
        ),
        Ok(ReplaceLocation::Elsewhere)
    );
}

/// What failures or pauses have made unsafe is refused with the way out; what waits for
/// our own work is taken.
#[test]
fn what_would_cost_quorum() {
    let mut model = healthy(3, 3);
    let by = "alice".to_owned();
    model.apply(Command::PausePod { pod: ZERO }.by(by), NOW);
    let expected = "the cluster would lose quorum (1 of 3 voters left, 2 needed). Resume \
                    etcd-0 first";
    let said = |refusal: &dyn std::error::Error| refusal.to_string();
    assert_eq!(said(&pause::judge(&model, TWO).unwrap_err()), expected);
    assert_eq!(said(&restart::judge(&model, TWO).unwrap_err()), expected);
    let refusal =
        replacement::validate(&assess(&model), TWO, ANY, ReplaceCause::Operator)
            .unwrap_err();
    assert_eq!(said(&refusal), expected);
    let refusal =
        replacement::validate(&assess(&model), ZERO, ANY, ReplaceCause::Operator)
            .unwrap_err();
    assert!(said(&refusal).contains("`debug pod resume etcd-0`"));

    let mut model = healthy(3, 3);
    model.apply(Command::RestartPod { pod: ZERO }.by("alice"), NOW);
    let (effects, _) = turn(&mut model, ZERO, 0);
    assert!(effects.contains(&"move leader from etcd-0 to 3".to_owned()));
    turn(&mut model, ZERO, 5);
    assert!(pause::judge(&model, TWO).is_ok());
    assert!(
        replacement::validate(&assess(&model), TWO, ANY, ReplaceCause::Operator).is_ok()
    );

    let mut model = healthy(3, 3);
    fail(&mut model, 0);
    let refusal = pause::judge(&model, TWO).unwrap_err().to_string();
    assert!(refusal.ends_with("Bring back etcd-0 first"), "{refusal}");

    // A busy disk is enough for one answer that is missed.
    let mut model = healthy(3, 3);
    let mut says = |answer, at| {
        model.observe_at(Observation::Probe(ZERO, answer), at);
        pause::judge(&model, TWO).map_err(|refusal| refusal.to_string())
    };
    let silence = || Err("it did not answer within 2000 ms".into());
    let refusal = says(silence(), NOW).unwrap_err();
    assert!(refusal.ends_with("Bring back etcd-0 first"), "{refusal}");
    says(Ok(answer(ZERO)), NOW).unwrap();
    says(silence(), NOW).unwrap();
    says(silence(), NOW.plus(Duration::from_secs(5))).unwrap_err();
}

#[test]
fn it_can_be_taken_back_until_the_old_member_is_removed() {
    let canceled = |model: &mut Model| {
        replacement::validate_cancel(&assess(model), TWO).unwrap();
        model.apply(Command::CancelReplace { pod: TWO }.by("alice"), at(1));
        let pod = &model.state.slots()[TWO];
        assert_eq!(
            (pod.replacement().request(), pod.replacement().method()),
            (None, None)
        );
        assert_eq!(pod.membership().member_id(), Some(member_id(2)));
    };
    let mut model = healthy(3, 4);
    let refusal = replacement::validate_cancel(&assess(&model), TWO);
    assert_eq!(refusal, Err(CancelRefusal::NotReplaced));
    replace(&mut model, TWO, ANY);
    turn(&mut model, TWO, 0);
    canceled(&mut model);
    let (effects, why) = turn(&mut model, TWO, 1);
    assert!(!effects.iter().any(|effect| effect.contains("kill")));
    assert_eq!(why, "");

    // It was stopped already, and is launched again.
    let mut model = healthy(3, 3);
    replace(&mut model, TWO, ANY);
    turn(&mut model, TWO, 0);
    fail(&mut model, 2);
    canceled(&mut model);
    let (_, why) = turn(&mut model, TWO, 1);
    assert_eq!(why, "own_resources_not_offered");

    // Its removal is on record.
    let mut model = healthy(3, 3);
    replace(&mut model, TWO, ANY);
    turn(&mut model, TWO, 0);
    let pod = model.state.edit_slots().get_mut(TWO).unwrap();
    *pod.edit_membership() = Membership::lost(member_id(2), String::new());
    *pod.edit_replacement() = Replacement::Idle;
    let refusal = replacement::validate_cancel(&assess(&model), TWO);
    assert_eq!(refusal, Err(CancelRefusal::TooLate));
}

/// Another host is lost after the member has stopped, and before etcd has removed it.
#[test]
fn a_member_that_has_left_returns_if_the_others_lose_their_quorum() {
    for is_removed in [false, true] {
        let mut model = healthy(3, 3);
        replace(&mut model, TWO, ANY);
        turn(&mut model, TWO, 0);
        fail(&mut model, 2);
        turn(&mut model, TWO, 1);
        assert!(matches!(
            model.state.slots()[TWO].membership(),
            Membership::Lost { .. }
        ));
        fail(&mut model, 0);
        let left = model
            .seen_mut(SlotName::of(1))
            .and_then(|it| it.probe_mut())
            .unwrap();
        let left = left.answer.as_mut().unwrap();
        left.linearizable = false;
        if is_removed {
            left.members.retain(|it| it.member_id != member_id(2));
        }
        turn(&mut model, TWO, 2);
        let pod = &model.state.slots()[TWO];
        let returns = matches!(pod.membership(), Membership::Voter(_));
        assert_eq!(returns, !is_removed, "{:?}", pod.membership());
        assert_eq!(pod.membership().member_id(), Some(member_id(2)));
        assert_eq!(pod.replacement().given_up_reason().is_some(), returns);
    }
}

/// An operator keeps the old member while the new one becomes a voter. With two voters, stopping
/// one first would cost quorum.
#[test]
fn the_new_one_of_two_voters_leaves_while_it_runs() {
    let one = SlotName::of(1);
    let mut model = healthy(2, 2);
    model.target.members = 1;
    let mut old = model.state.edit_slots().remove(one).unwrap();
    *old.edit_replacement() =
        Replacement::Cancelling(Replacement::handing_over(NOW).request().unwrap());
    model.state.edit_slots().insert(ZERO.pod(), old);
    for probe in model.observed.probes_mut() {
        probe.answer.as_mut().unwrap().leader = Some(member_id(1));
    }
    super::changes::drained(&mut model, ZERO);
    let (effects, why) = turn(&mut model, ZERO.leaving(), 0);
    assert!(
        effects.iter().any(|it| it.starts_with("remove etcd-0")),
        "{effects:?}"
    );
    assert!(
        !effects.iter().any(|it| it.starts_with("kill")),
        "{effects:?}"
    );
    assert_eq!(why, "membership_unsettled");
}

/// As the release before left it: the member waits beside a successor that finds no
/// place.
#[test]
fn a_wedged_replacement_goes_on_in_place() {
    let mut model = healthy(3, 3);
    let mut old = model.state.edit_slots().remove(TWO).unwrap();
    *old.edit_replacement() = Replacement::handing_over(Timestamp(1));
    model.state.edit_slots().insert(TWO.pod(), old);
    let new = SlotFields {
        deployed: true,
        ..SlotFields::default()
    }
    .into_slot();
    model.state.edit_slots().insert(TWO.pod(), new);
    model.apply(Event::Tick, NOW);
    assert!(!model.state.slots().has(TWO.leaving()));
    let pod = &model.state.slots()[TWO];
    assert_eq!(pod.membership().member_id(), Some(member_id(2)));
    turn(&mut model, TWO, 1);
    let way = model.state.slots()[TWO].replacement().method();
    assert_eq!(way, Some(ReplaceMethod::InPlace));
}

fn dry_run(model: &Model, pod: SlotName, how: ReplaceOptions) -> Result<String, String> {
    let command = Command::ReplacePod { pod, how };
    match command.validate(model, String::new()) {
        Ok((_, said)) => Ok(said.unwrap()),
        Err(refusal) => Err(refusal.to_string()),
    }
}

#[test]
fn a_serving_member_is_not_rebuilt_on_an_excluded_host() {
    let excluding = |agents| {
        let mut model = healthy(3, agents);
        model.target.placement = r"hostname:UNLIKE:10\.0\.0\.2".parse().unwrap();
        model
    };
    let refusal = dry_run(&excluding(3), TWO, ANY).unwrap_err();
    assert!(
        refusal.contains("UNLIKE") && refusal.contains("--in-place"),
        "{refusal}"
    );
    assert!(dry_run(&excluding(3), ZERO, ANY).is_ok());
    let in_place = ReplaceOptions {
        place: ReplaceLocation::InPlace,
        force: false,
    };
    let said = dry_run(&excluding(3), TWO, in_place).unwrap();
    assert!(
        said.contains("excludes the member's host 10.0.0.2"),
        "{said}"
    );

    // A repair takes the old volume.
    let mut model = excluding(3);
    fail(&mut model, 2);
    assert_eq!(
        replacement::validate(&assess(&model), TWO, ANY, ReplaceCause::Operator),
        Ok(ReplaceLocation::InPlace)
    );

    // Another agent is allowed, but makes no offer.
    let mut model = excluding(4);
    replace(&mut model, TWO, ANY);
    turn(&mut model, TWO, 0);
    let (effects, _) = turn(&mut model, TWO, 60);
    assert!(!effects.contains(&"kill etcd-2".to_owned()), "{effects:?}");
    let why = model.state.slots()[TWO]
        .replacement()
        .given_up_reason()
        .unwrap();
    assert!(
        why.contains("UNLIKE") && why.contains("--in-place"),
        "{why}"
    );
}

#[test]
fn the_preview_names_a_stray_learner() {
    let mut model = healthy(3, 3);
    for probe in model.observed.probes_mut() {
        let members = &mut probe.answer.as_mut().unwrap().members;
        let mut stray = members[0].clone();
        (stray.member_id, stray.is_learner) = (member_id(9), true);
        members.push(stray);
    }
    let said = dry_run(&model, TWO, ANY).unwrap();
    assert!(said.contains("blocks other additions"), "{said}");
}

#[test]
fn the_preview_says_that_the_agent_of_a_leaving_member_is_taken() {
    let mut model = healthy(5, 5);
    fail(&mut model, 2);
    model
        .observed
        .agents
        .as_mut()
        .unwrap()
        .remove(&AgentId("agent-2".into()));
    let said = dry_run(&model, TWO, ANY).unwrap();
    assert!(said.contains("waits for an agent"), "{said}");
    model.target.members = 3;
    let said = dry_run(&model, TWO, ANY).unwrap();
    assert!(said.contains("that of a member that is leaving"), "{said}");
}

/// As during the election after the loss of the leader's host.
#[test]
fn a_leaving_member_is_not_called_stopping_before_its_removal() {
    let mut model = healthy(4, 4);
    model.target.members = 3;
    let mut old = model.state.edit_slots().remove(SlotName::of(3)).unwrap();
    *old.edit_replacement() = Replacement::handing_over(NOW);
    model.state.edit_slots().insert(TWO.pod(), old);
    for probe in model.observed.probes_mut() {
        probe.answer.as_mut().unwrap().linearizable = false;
    }
    let (_, why) = turn(&mut model, TWO.leaving(), 0);
    assert_eq!(why, "removal_blocked");
}

#[test]
fn a_member_that_can_only_move_by_force_is_told_so() {
    let mut model = healthy(3, 4);
    model.target.placement = r"rack:UNIQUE,hostname:UNLIKE:10\.0\.0\.2".parse().unwrap();
    let rack = |name: u16| {
        BTreeMap::from([("rack".to_owned(), [name.min(2).to_string()].into())])
    };
    for (index, agent) in (0..).zip(model.observed.agents.as_mut().unwrap().values_mut())
    {
        agent.attributes = rack(index);
    }
    for slot in model.state.edit_slots().values_mut() {
        slot.edit_placement().attributes = rack(slot.pod().0);
    }
    let refusal = dry_run(&model, TWO, ANY).unwrap_err();
    assert!(refusal.contains("use --force"), "{refusal}");
    assert!(dry_run(&model, TWO, ReplaceOptions { force: true, ..ANY }).is_ok());
}

#[test]
fn a_preview_names_the_replacement_ahead_and_the_address_that_may_go() {
    let mut model = healthy(3, 4);
    assert!(!dry_run(&model, ZERO, ANY).unwrap().contains("waits"));
    replace(&mut model, TWO, ANY);
    let said = dry_run(&model, ZERO, ANY).unwrap();
    assert!(
        said.starts_with(
            "It may have to wait for the replacement of etcd-2. If another agent"
        ),
        "{said}"
    );
    assert!(said.contains("the address 10.0.0.0:"), "{said}");

    let why = "no master leads".to_owned();
    model.apply(Event::Disconnected { why }, NOW);
    let said = dry_run(&model, ZERO, ANY).unwrap();
    assert!(
        said.starts_with("The replacement waits for a Mesos master."),
        "{said}"
    );
}

#[test]
fn a_destination_is_refused_with_the_reason_unless_it_could_hold_the_member() {
    let mut model = healthy(3, 5);
    model.target.placement = r"hostname:UNLIKE:10\.0\.0\.4".parse().unwrap();
    let to = |host: &str| {
        let command = Command::ReplacePodOn {
            pod: TWO,
            host: Hostname(host.to_owned()),
            force: false,
        };
        let answer = command.validate(&model, String::new());
        answer.map_or_else(|refusal| refusal.to_string(), |(_, said)| said.unwrap())
    };
    for (host, expected) in [
        (
            "10.0.0.3",
            "If 10.0.0.3 offers enough resources within 60 s, the new member joins there",
        ),
        ("10.0.0.0", "cannot go to 10.0.0.0: etcd-0 is there"),
        ("10.0.0.2", "use --in-place"),
        ("10.0.0.4", "the constraint hostname UNLIKE"),
        ("nowhere", "lists no agent"),
    ] {
        assert!(to(host).contains(expected), "{}", to(host));
    }
    let said = dry_run(&model, TWO, ANY).unwrap();
    assert!(said.contains("--to can name: 10.0.0.3."), "{said}");
}
