use super::*;

const SEARCH_SECONDS: [Option<u64>; 8] = [
    None,
    Some(0),
    Some(59),
    Some(60),
    Some(119),
    Some(120),
    Some(599),
    Some(600),
];

/// Replaces `items` with every combination of an item and one of `values`, which `set` applies to
/// the item.
fn vary<T: Copy, V: Copy>(items: &mut Vec<T>, values: &[V], set: fn(&mut T, V)) {
    let mut varied = Vec::new();
    for item in &*items {
        for value in values {
            let mut item = *item;
            set(&mut item, *value);
            varied.push(item);
        }
    }
    *items = varied;
}

/// Returns the inputs for a `pod replace` without flags, of a serving voter, when there is no spare
/// agent.
fn default_inputs(voters: usize) -> StrategyInputs {
    StrategyInputs {
        request: Request {
            options: ReplaceOptions::default(),
            is_by_operator: true,
            has_destination: false,
            health: Health::Serving,
            is_host_excluded: false,
            voter_count: voters,
            is_voter: true,
        },
        other_agent: OtherAgent::Unavailable,
        own_agent: OwnAgent::Volume,
        is_host_unreachable: false,
        can_free_volume: true,
        has_temporary_refusal: false,
        search_duration: None,
    }
}

fn all_inputs() -> Vec<StrategyInputs> {
    use Health::*;
    use OtherAgent::*;
    use ReplaceLocation::*;
    const BOTH: &[bool] = &[false, true];
    let own_agent_states = [
        OwnAgent::Volume,
        OwnAgent::OtherVolume,
        OwnAgent::NoOffer,
        OwnAgent::Refused,
    ];

    let mut combinations = vec![default_inputs(1), default_inputs(3), default_inputs(5)];
    vary(
        &mut combinations,
        &[Any, InPlace, Elsewhere],
        |inputs, value| inputs.request.options.place = value,
    );
    vary(&mut combinations, BOTH, |inputs, value| {
        inputs.request.options.force = value
    });
    vary(&mut combinations, BOTH, |inputs, value| {
        inputs.request.is_by_operator = value
    });
    vary(
        &mut combinations,
        &[Serving, Uncertain, Down],
        |inputs, value| inputs.request.health = value,
    );
    vary(&mut combinations, BOTH, |inputs, value| {
        inputs.request.is_host_excluded = value
    });
    vary(&mut combinations, BOTH, |inputs, value| {
        inputs.request.is_voter = value
    });
    vary(
        &mut combinations,
        &[Unavailable, BeingVacated, Allowed, Offered],
        |inputs, value| inputs.other_agent = value,
    );
    vary(&mut combinations, &own_agent_states, |inputs, value| {
        inputs.own_agent = value
    });
    vary(&mut combinations, BOTH, |inputs, value| {
        inputs.is_host_unreachable = value
    });
    vary(&mut combinations, BOTH, |inputs, value| {
        inputs.can_free_volume = value
    });
    vary(&mut combinations, BOTH, |inputs, value| {
        inputs.has_temporary_refusal = value
    });
    vary(&mut combinations, &SEARCH_SECONDS, |inputs, value| {
        inputs.search_duration = value.map(Duration::from_secs)
    });
    combinations
}

/// Returns the first guarantee of the manual that `choice` violates, if any. The rules are written
/// without the helpers of the code under test.
fn violated_rule(inputs: StrategyInputs, choice: Choice) -> Option<&'static str> {
    let Request {
        options: how,
        health,
        ..
    } = inputs.request;
    let strategy = match choice {
        Choice::Use(strategy) => Some(strategy),
        Choice::Wait(_) | Choice::Refuse(_) => None,
    };
    let is_sole_voter = inputs.request.is_voter && inputs.request.voter_count == 1;
    let joins_first = strategy == Some(Strategy::JoinFirst);
    let leaves_first = strategy.is_some() && !joins_first;
    let stays_on_host =
        matches!(strategy, Some(Strategy::InPlace | Strategy::OtherVolume));
    let moves = strategy.is_some() && !stays_on_host;
    let has_offer = how.place != ReplaceLocation::InPlace
        && inputs.other_agent == OtherAgent::Offered;
    let is_allowed = how.place != ReplaceLocation::InPlace
        && inputs.other_agent == OtherAgent::Allowed;
    let searched = inputs.search_duration.unwrap_or_default();
    let is_serving = health == Health::Serving;
    let must_leave_host = inputs.request.is_by_operator
        && inputs.request.is_host_excluded
        && is_serving
        && how.place == ReplaceLocation::Any;
    let can_reuse_volume = inputs.own_agent == OwnAgent::Volume
        && inputs.can_free_volume
        && how.place != ReplaceLocation::Elsewhere
        && health != Health::Uncertain
        && !is_sole_voter
        && !must_leave_host;
    let rules = [
        (
            is_sole_voter && leaves_first,
            "the only voter never leaves first",
        ),
        (
            how.place == ReplaceLocation::InPlace && moves,
            "--in-place keeps the agent",
        ),
        (
            how.place == ReplaceLocation::Elsewhere && stays_on_host,
            "--elsewhere leaves the agent",
        ),
        (
            health == Health::Uncertain && strategy.is_some(),
            "an unclear state is waited out",
        ),
        (
            is_serving && moves && !has_offer,
            "a serving member moves only to an offer",
        ),
        (
            is_serving && has_offer && !how.force && !joins_first,
            "a serving member stays until its successor has joined",
        ),
        (
            joins_first && !is_sole_voter && (how.force || !is_serving),
            "a member that is down or forced leaves first",
        ),
        (
            health == Health::Down
                && !is_sole_voter
                && (has_offer || is_allowed)
                && strategy != Some(Strategy::Evict),
            "a member that is down waits for no offer",
        ),
        (
            stays_on_host && is_allowed && searched < SEARCH_TIMEOUT,
            "other agents get a minute",
        ),
        (
            stays_on_host && must_leave_host,
            "an operator's serving member is not rebuilt on an excluded host",
        ),
        (
            choice == Choice::Refuse(Refusal::ExcludedHost) && !must_leave_host,
            "the constraint stops no update or repair",
        ),
        (
            strategy == Some(Strategy::InPlace) && inputs.own_agent != OwnAgent::Volume,
            "only a suitable volume is reused",
        ),
        (
            stays_on_host && health == Health::Down && !inputs.can_free_volume,
            "a host that is lost gets no member",
        ),
        (
            can_reuse_volume && searched >= SEARCH_TIMEOUT && strategy.is_none(),
            "a replacement ends without a spare agent",
        ),
        (
            matches!(choice, Choice::Wait(Wait::Offers(limit)) if limit <= searched || limit > TEMPORARY_REFUSAL_TIMEOUT),
            "a search ends",
        ),
    ];
    rules
        .into_iter()
        .find_map(|(is_broken, rule)| is_broken.then_some(rule))
}

#[test]
fn every_combination_of_facts_keeps_the_rules() {
    for inputs in all_inputs() {
        let choice = choose(inputs);
        assert_eq!(
            violated_rule(inputs, choice),
            None,
            "{choice:?} for {inputs:#?}"
        );
        if inputs.request.voter_count == 5 {
            let mut of_three = inputs;
            of_three.request.voter_count = 3;
            assert_eq!(choose(of_three), choice, "{inputs:#?}");
        }
    }
}

/// If the two choices differed, a dry run would promise a strategy that the next planner pass does
/// not use.
#[test]
fn an_accepted_request_gets_the_same_choice_from_the_planner() {
    for inputs in all_inputs()
        .into_iter()
        .filter(|inputs| inputs.search_duration.is_none())
    {
        let previewed = choose(inputs);
        if !matches!(previewed, Choice::Refuse(_)) {
            let searched = Some(Duration::ZERO);
            assert_eq!(
                choose(StrategyInputs {
                    search_duration: searched,
                    ..inputs
                }),
                previewed,
                "{inputs:#?}"
            );
        }
    }
}

#[test]
fn each_choice_has_an_example() {
    use Choice::{Refuse, Use};
    type Change = fn(&mut StrategyInputs);
    let examples: [(Change, Choice); 14] = [
        (|_| {}, Use(Strategy::InPlace)),
        (
            |inputs| inputs.other_agent = OtherAgent::Offered,
            Use(Strategy::JoinFirst),
        ),
        (
            |inputs| inputs.own_agent = OwnAgent::OtherVolume,
            Use(Strategy::OtherVolume),
        ),
        (
            |inputs| {
                inputs.other_agent = OtherAgent::Offered;
                inputs.request.options.force = true;
            },
            Use(Strategy::Evict),
        ),
        (
            |inputs| {
                inputs.other_agent = OtherAgent::BeingVacated;
                inputs.request.health = Health::Down;
                inputs.is_host_unreachable = true;
            },
            Use(Strategy::TakeOverAgent),
        ),
        (
            |inputs| inputs.request.health = Health::Uncertain,
            Choice::Wait(Wait::Health),
        ),
        (
            |inputs| inputs.other_agent = OtherAgent::Allowed,
            Choice::Wait(Wait::Offers(SEARCH_TIMEOUT)),
        ),
        (
            |inputs| inputs.own_agent = OwnAgent::NoOffer,
            Choice::Wait(Wait::Offers(2 * SEARCH_TIMEOUT)),
        ),
        (
            |inputs| {
                inputs.own_agent = OwnAgent::Refused;
                inputs.has_temporary_refusal = true;
            },
            Choice::Wait(Wait::Offers(TEMPORARY_REFUSAL_TIMEOUT)),
        ),
        (
            |inputs| {
                inputs.request.health = Health::Down;
                inputs.can_free_volume = false;
            },
            Choice::Wait(Wait::Agent),
        ),
        (
            |inputs| inputs.request.voter_count = 1,
            Refuse(Refusal::SoleVoter),
        ),
        (
            |inputs| inputs.request.options.place = ReplaceLocation::Elsewhere,
            Refuse(Refusal::NoOtherAgent),
        ),
        (
            |inputs| inputs.request.is_host_excluded = true,
            Refuse(Refusal::ExcludedHost),
        ),
        (
            |inputs| {
                inputs.own_agent = OwnAgent::Refused;
                inputs.search_duration = Some(SEARCH_TIMEOUT);
            },
            Refuse(Refusal::NoCapacity),
        ),
    ];
    for (change, expected) in examples {
        let mut inputs = default_inputs(3);
        change(&mut inputs);
        assert_eq!(choose(inputs), expected, "{inputs:#?}");
    }
}
