//! Members whose agents have no room, and that may move: they begin only when there is
//! somewhere to move to.

use etcd_planner::changes::{replacement, rollout};
use etcd_planner::health::assess;
use etcd_planner::model::command::Command;
use etcd_planner::model::offer::{Bundle, Domain, Offer, OfferId};
use etcd_planner::model::state::{
    FailureCause, FailureOutcome, ReplaceCause, ReplaceLocation, ReplaceMethod,
    ReplaceOptions, Resize, ResizeStage, Update, UpdateAttempt,
};
use etcd_planner::model::target::LaunchConfig;

use super::lost_hosts::offer_of;
use super::resizing::{Run, bundle, more_memory, whole};
use super::*;

fn more_memory_anywhere(target: &mut Target) {
    more_memory(target);
    target.move_on_resize = true;
}

/// One offer of an agent that holds no member, in a rack.
fn offers_elsewhere(run: &mut Run, agent: u16, rack: &str, free: Bundle) {
    run.offers += 1;
    let offer = Offer {
        id: OfferId(format!("offer-{}", run.offers)),
        agent_id: AgentId(format!("agent-{agent}")),
        hostname: Hostname(format!("10.0.0.{agent}")),
        address: format!("10.0.0.{agent}"),
        attributes: [("rack".to_owned(), [rack.to_owned()].into())].into(),
        domain: None,
        role: "etcd-role".into(),
        unavailable_from: None,
        free,
        base: Vec::new(),
        disks: Vec::new(),
        reserved: BTreeMap::new(),
        received: run.now,
    };
    run.model.apply(Event::Offers(vec![offer]), run.now);
}

/// All that a member needs, and its volume, with so much memory.
fn room(run: &Run, mem: u64) -> Bundle {
    let needs = &run.model.target.needs;
    Bundle {
        mem: Megabytes(mem),
        disk: needs.total_disk(),
        ..whole(needs)
    }
}

fn has_begun(run: &Run) -> bool {
    run.model.state.slots().has(SlotName::of(1).leaving())
}

fn flow(run: &Run) -> bool {
    let session = run.model.session().unwrap();
    matches!(session.offers, OfferStream::Flowing { .. })
}

const NOWHERE: &str = "etcd-1: agent 10.0.0.1 lacks capacity: 512 MB of memory more needed, 412 MB of memory missing. No other agent is suitable";

const JOINS_FIRST: &str = "etcd-1: waiting for the new member to join on another agent";

#[test]
fn a_place_is_waited_for_and_others_go_on() {
    let mut run = Run::new(more_memory_anywhere);
    run.wait(1);
    run.offers(1, bundle(100), Bundle::default(), false);
    run.offers(2, bundle(512), Bundle::default(), false);
    let reserves = "accept agent-2 for etcd-2: reserve 512 MB of memory more";
    // No agent takes a second member.
    let refused = format!("{NOWHERE}: hostname UNIQUE (1 agent refused)");
    run.turn(1, &format!("{reserves}\n{refused}"));
    assert!(!has_begun(&run) && flow(&run));
    // Who is too small is said, also after its offer was declined.
    run.wait(5);
    let small = room(&run, 1024);
    offers_elsewhere(&mut run, 8, "a", small);
    let refused = format!("{NOWHERE}: less than 1568 MB of memory (1 agent refused)");
    run.turn(1, &refused);
    run.wait(1);
    run.turn(1, &refused);
    assert!(!has_begun(&run) && flow(&run));
}

#[test]
fn the_offer_for_which_it_begins_is_kept_for_the_successor() {
    let mut run = Run::new(more_memory_anywhere);
    run.wait(1);
    run.offers(1, bundle(100), Bundle::default(), false);
    run.turn(1, NOWHERE);
    run.wait(1);
    let (small, enough) = (room(&run, 1024), room(&run, 1568));
    offers_elsewhere(&mut run, 8, "a", small);
    offers_elsewhere(&mut run, 9, "a", enough);
    run.turn(1, "");
    assert!(
        run.model
            .observed
            .offers
            .contains_key(&OfferId("offer-3".into()))
    );
    // What comes next is taken in, and the member goes on as one that leaves.
    run.turn(1, JOINS_FIRST);
    run.wait(1);
    run.model.apply(Event::Tick, run.now);
    assert!(has_begun(&run) && flow(&run));
    let turn = turn_at(run.now);
    let effects = plan(&run.model, &turn).effects;
    let accept = effects.first().map(ToString::to_string).unwrap_or_default();
    assert!(
        accept.starts_with("accept agent-9 for etcd-1: reserve"),
        "{accept}"
    );
}

/// Constraints hold while old and new member are both there.
#[test]
fn a_place_that_only_the_member_itself_stands_against() {
    let check = |rack: &str, expected: bool| {
        let mut run = Run::new(|target| {
            more_memory_anywhere(target);
            target.placement = r#"[["rack", "UNIQUE"]]"#.parse().unwrap();
        });
        for pod in run.model.state.edit_slots().values_mut() {
            let index = pod.name();
            let placement = pod.edit_placement();
            let rack = format!("rack-{}", index.pod().0);
            placement.attributes.insert("rack".into(), [rack].into());
        }
        run.wait(1);
        run.offers(1, bundle(100), Bundle::default(), false);
        let enough = room(&run, 1568);
        offers_elsewhere(&mut run, 9, rack, enough);
        let said = match expected {
            true => String::new(),
            false => format!("{NOWHERE}: rack UNIQUE (1 agent refused)"),
        };
        run.turn(1, &said);
        let then = if expected { JOINS_FIRST } else { &said };
        run.turn(1, then);
        run.wait(1);
        run.model.apply(Event::Tick, run.now);
        assert_eq!(has_begun(&run), expected, "{rack}");
    };
    check("rack-7", true);
    check("rack-1", false);
    check("rack-2", false);
}

/// The task of another framework may end soon. Nothing else is in the way.
#[test]
fn a_request_outlasts_a_port_that_is_taken() {
    let mut run = Run::new(|_| {});
    let mut agents: Vec<_> = (0..4).map(super::lost_hosts::facts).collect();
    let (mut of, mut ports) = agents[3].reservations.pop_first().unwrap();
    (of.service, of.id, ports.in_use) = (None, None, ports.all.clone());
    agents[3].reservations.insert(of, ports);
    run.model.apply(Event::Agents(agents), run.now);
    let (pod, how) = (
        SlotName::of(1),
        ReplaceOptions {
            place: ReplaceLocation::Elsewhere,
            force: false,
        },
    );
    replacement::validate(&assess(&run.model), pod, how, ReplaceCause::Operator).unwrap();
    run.model
        .apply(Command::ReplacePod { pod, how }.by("alice"), run.now);
    let free = room(&run, 4096);
    for seconds in [1, 500] {
        run.wait(seconds);
        offers_elsewhere(
            &mut run,
            3,
            "a",
            Bundle {
                ports: Vec::new(),
                ..free.clone()
            },
        );
        run.turn(1, "etcd-1: waiting up to 600 s for an agent with capacity for the new member: port 2379 is in \
             use in role etcd-role on 10.0.0.3");
    }
    offers_elsewhere(&mut run, 3, "a", free);
    run.turn(1, JOINS_FIRST);
}

/// An earlier update has reserved the memory that the new member needs on the same agent.
#[test]
fn what_is_reserved_for_the_old_member_is_room_for_the_new_one() {
    let mut run = Run::new(|target| {
        more_memory(target);
        target.user = "etcd".into();
    });
    let agents = (0..3).map(super::lost_hosts::facts).collect();
    run.model.apply(Event::Agents(agents), run.now);
    let (pod, how) = (SlotName::of(1), ReplaceOptions::default());
    run.model
        .apply(Command::ReplacePod { pod, how }.by("alice"), run.now);
    let slot = run.model.state.edit_slots().get_mut(pod).unwrap();
    slot.edit_placement().resize = Some(Resize {
        to: run.model.target.needs,
        stage: ResizeStage::Reserved,
        missing_since: None,
    });
    run.wait(1);
    let disk = run.model.target.needs.total_disk();
    let free = Bundle { disk, ..bundle(0) };
    run.offers(1, free, bundle(512), false);
    let decision = plan(&run.model, &turn_at(run.now));
    let way = decision.state.slots()[pod].replacement().method();
    assert_eq!(
        way,
        Some(ReplaceMethod::LeaveFirst),
        "{:?}",
        decision.waiting
    );
}

/// Its last update has not become healthy, so a rollback goes to the launch configuration before that.
#[test]
fn a_move_keeps_the_way_back() {
    let mut run = Run::new(|target| target.user = "etcd".into());
    fail(&mut run.model, 1);
    let pod = run
        .model
        .state
        .edit_slots()
        .get_mut(SlotName::of(1))
        .unwrap();
    let healthy = pod.launch_config().cloned();
    pod.edit_launch_config().as_mut().unwrap().stop_grace_ms += 1;
    *pod.edit_update() = Update::Restarting(updating(healthy.clone()));
    let state = plan(&run.model, &turn_at(run.now)).state;
    let pod = &state.slots()[SlotName::of(1)];
    assert!(pod.replacement().request().is_some(), "it is to move");
    assert_eq!(pod.update_attempt().unwrap().previous_config, healthy);
}

/// The move waits until all are healthy, and the member may need the new options for that.
#[test]
fn a_member_that_fails_does_not_wait_for_a_move() {
    let mut run = Run::new(|target| target.stop_grace_ms += 1);
    let (pod, how) = (SlotName::of(0), ReplaceOptions::default());
    run.model
        .apply(Command::ReplacePod { pod, how }.by("alice"), run.now);
    let moves = run.model.state.edit_slots().get_mut(pod).unwrap();
    *moves.edit_update() = Update::Restarting(updating(moves.launch_config().cloned()));
    fail(&mut run.model, 1);
    let fails = run
        .model
        .state
        .edit_slots()
        .get_mut(SlotName::of(1))
        .unwrap();
    fails.edit_failures().in_a_row = 3;
    let state = plan(&run.model, &turn_at(run.now)).state;
    assert!(
        run.model
            .target
            .is_launch_config_of(&state.slots()[SlotName::of(1)])
    );
}

/// The member runs with the launch configuration of an update that was not through when the move began.
#[test]
fn a_move_that_is_cancelled_leaves_the_launch_config_as_it_is() {
    let mut run = Run::new(|_| {});
    let (pod, how) = (SlotName::of(1), ReplaceOptions::default());
    run.model
        .apply(Command::ReplacePod { pod, how }.by("alice"), run.now);
    let slot = run.model.state.edit_slots().get_mut(pod).unwrap();
    let mut earlier = slot.launch_config().cloned();
    earlier.as_mut().unwrap().stop_grace_ms += 1;
    *slot.edit_update() = Update::Moving(UpdateAttempt {
        ..updating(earlier)
    });
    run.model
        .apply(Command::CancelReplace { pod }.by("alice"), run.now);
    let state = plan(&run.model, &turn_at(run.now)).state;
    let slot = &state.slots()[pod];
    assert_eq!(slot.update_attempt(), None);
    assert!(run.model.target.is_launch_config_of(slot));
}

/// Finding a place and copying a large database may take longer than an update may.
#[test]
fn a_new_member_has_time_to_settle_however_long_it_took_to_join() {
    let mut run = Run::new(|_| {});
    let pod = SlotName::of(1);
    let slot = run.model.state.edit_slots().get_mut(pod).unwrap();
    *slot.edit_update() = Update::Restarting(updating(slot.launch_config().cloned()));
    *slot.edit_generation() = slot.generation().next();
    slot.edit_launch().as_mut().unwrap().generation = slot.generation();
    *slot.edit_membership() =
        Membership::Learner(slot.membership().enrolled().unwrap().clone());
    run.model.update_seen(pod, |seen| {
        seen.set_probe(None);
        seen.set_silent_since(Some(NOW));
    });
    // The others tell of its vote before it answers itself.
    let mut has_failed_after = |seconds, is_learner| {
        run.wait(seconds);
        for probe in run.model.observed.probes_mut() {
            probe.answer.as_mut().unwrap().members[1].is_learner = is_learner;
        }
        run.model.state = plan(&run.model, &turn_at(run.now)).state;
        let slot = &run.model.state.slots()[pod];
        assert_eq!(
            matches!(slot.membership(), Membership::Voter(_)),
            !is_learner
        );
        slot.update_failure().is_some()
    };
    assert!(!has_failed_after(700, true));
    assert!(!has_failed_after(500, false));
    assert!(has_failed_after(200, false));
}

/// The old member stays if the replacement is cancelled.
#[test]
fn a_restart_is_not_forgotten_when_a_successor_comes() {
    let mut run = Run::new(|_| {});
    let (pod, how) = (SlotName::of(1), ReplaceOptions::default());
    run.model
        .apply(Command::ReplacePod { pod, how }.by("alice"), run.now);
    let slot = run.model.state.edit_slots().get_mut(pod).unwrap();
    slot.choose_method(ReplaceMethod::JoinFirst);
    run.model
        .apply(Command::RestartPod { pod }.by("alice"), run.now);
    assert!(run.model.state.slots()[pod.leaving()].restart().is_some());
}

fn updating(from: Option<LaunchConfig>) -> UpdateAttempt {
    UpdateAttempt {
        since: NOW,
        generation: etcd_launch::PodGeneration::default(),
        previous_config: from,
        previous_needs: None,
    }
}

#[test]
fn a_successor_prefers_the_zone_that_the_old_member_leaves() {
    let zone = |number: u16| Domain {
        region: "north".into(),
        zone: format!("z{number}"),
    };
    let mut run = Run::new(|_| {});
    for slot in run.model.state.edit_slots().values_mut() {
        slot.edit_placement().domain = Some(zone(slot.pod().0));
    }
    let (pod, how) = (SlotName::of(1), ReplaceOptions::default());
    run.model
        .apply(Command::ReplacePod { pod, how }.by("alice"), run.now);
    let offers = [0, 1, 2].map(|number| Offer {
        domain: Some(zone(number)),
        free: room(&run, 4096),
        ..offer_of(7 + number, run.now)
    });
    run.model.apply(Event::Offers(offers.into()), run.now);
    for _ in 0..3 {
        run.wait(1);
        run.model.apply(Event::Tick, run.now);
        let decision = plan(&run.model, &turn_at(run.now));
        run.model.absorb(decision, run.now);
    }
    assert!(has_begun(&run));
    assert_eq!(run.placement(1).hostname.0, "10.0.0.8");
}

#[test]
fn a_move_without_an_agent_fails_until_one_fits() {
    let mut run = Run::new(|target| target.needs.peer_port = 2180);
    let pod = SlotName::of(1);
    let pass = |run: &mut Run, seconds| {
        run.wait(seconds);
        let decision = plan(&run.model, &turn_at(run.now));
        run.model.absorb(decision, run.now);
    };
    for _ in 0..30 {
        pass(&mut run, 10);
    }
    let failure = run.model.state.slots()[pod]
        .update_failure()
        .cloned()
        .unwrap();
    assert!(failure.why.contains("etcd.peer_port"), "{failure:?}");
    assert!(
        flow(&run)
            && !run
                .model
                .state
                .slots()
                .values()
                .any(Slot::is_to_be_replaced)
    );

    let free = room(&run, 4096);
    offers_elsewhere(&mut run, 9, "a", free);
    pass(&mut run, 1);
    assert!(run.model.state.slots()[pod].is_to_be_replaced());
}

#[test]
fn the_preview_names_a_port_that_no_agent_has() {
    let mut run = Run::new(|target| target.needs.peer_port = 2180);
    run.model.apply(
        Event::Agents((0..3).map(super::lost_hosts::facts).collect()),
        run.now,
    );
    assert_eq!(rollout::preview_offline(&run.model).missing_ports, [2180]);
}

/// The old member of etcd-2 holds the only agent that could become free, and leaves only once all voters are healthy.
#[test]
fn a_dead_member_is_removed_although_only_a_leaving_one_can_free_an_agent() {
    let mut run = Run::new(|_| {});
    let (dead, how) = (SlotName::of(1), ReplaceOptions::default());
    run.model.state.edit_slots().hand_over(SlotName::of(2), NOW);
    run.model
        .state
        .edit_slots()
        .insert(etcd_launch::PodIndex(2), Slot::default());
    fail(&mut run.model, 1);
    run.model.apply(
        Event::Agents([0, 2].map(super::lost_hosts::facts).into()),
        run.now,
    );
    run.model
        .apply(Command::ReplacePod { pod: dead, how }.by("alice"), run.now);
    let state = plan(&run.model, &turn_at(run.now)).state;
    assert!(matches!(
        state.slots()[dead].membership(),
        Membership::Lost { .. }
    ));
}

/// etcd-0 has moved to another user, the successor of etcd-1 has failed with it, and the update was cancelled.
#[test]
fn a_cancelled_update_is_not_complete_before_its_failed_successor_is_replaced() {
    let mut run = Run::new(|_| {});
    let pod = SlotName::of(1);
    for slot in run.model.state.edit_slots().values_mut().take(2) {
        slot.edit_placement().user = Some("etcd".into());
    }
    let slot = run.model.state.edit_slots().get_mut(pod).unwrap();
    *slot.edit_membership() =
        Membership::Learner(slot.membership().enrolled().unwrap().clone());
    *slot.edit_update_failure() = Some(UpdateFailure {
        target: TargetId("cancelled".into()),
        why: "no such user".into(),
        cause: FailureCause::Configuration,
        outcome: FailureOutcome::Halted,
    });
    for probe in run.model.observed.probes_mut() {
        probe.answer.as_mut().unwrap().members[1].is_learner = true;
    }
    fail(&mut run.model, 1);
    run.model.state = plan(&run.model, &turn_at(run.now)).state;
    assert!(
        matches!(
            run.model.state.slots()[pod].membership(),
            Membership::Lost { .. }
        ),
        "{:?}",
        run.model.state.slots()[pod]
    );
    let plans = plans(&run.model, &BTreeMap::new());
    let update = plans.iter().find(|plan| plan.name == "update").unwrap();
    assert_eq!(update.phases[0].steps[1].status.as_str(), "PENDING");
}
