use super::*;

const SECONDS: [Option<u64>; 8] = [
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

/// Returns the facts for a `pod replace` without flags, of a serving voter, when there is no spare
/// agent.
fn default_facts(voters: usize) -> Facts {
    Facts {
        request: Request {
            how: ReplaceOptions::default(),
            is_by_operator: true,
            has_destination: false,
            health: Health::Serving,
            is_host_excluded: false,
            voters,
            is_voter: true,
        },
        other_agent: OtherAgent::Unavailable,
        own_agent: OwnAgent::Volume,
        is_host_away: false,
        can_vacate: true,
        refusal_may_end: false,
        searched: None,
    }
}

fn all_facts() -> Vec<Facts> {
    use Health::*;
    use NewPlace::*;
    use OtherAgent::*;
    const BOTH: &[bool] = &[false, true];
    let own = [
        OwnAgent::Volume,
        OwnAgent::OtherVolume,
        OwnAgent::NoOffer,
        OwnAgent::Refused,
    ];

    let mut all = vec![default_facts(1), default_facts(3), default_facts(5)];
    vary(&mut all, &[Any, InPlace, Elsewhere], |facts, value| {
        facts.request.how.place = value
    });
    vary(&mut all, BOTH, |facts, value| {
        facts.request.how.force = value
    });
    vary(&mut all, BOTH, |facts, value| {
        facts.request.is_by_operator = value
    });
    vary(&mut all, &[Serving, Uncertain, Down], |facts, value| {
        facts.request.health = value
    });
    vary(&mut all, BOTH, |facts, value| {
        facts.request.is_host_excluded = value
    });
    vary(&mut all, BOTH, |facts, value| {
        facts.request.is_voter = value
    });
    vary(
        &mut all,
        &[Unavailable, BeingVacated, Allowed, Offered],
        |facts, value| facts.other_agent = value,
    );
    vary(&mut all, &own, |facts, value| facts.own_agent = value);
    vary(&mut all, BOTH, |facts, value| facts.is_host_away = value);
    vary(&mut all, BOTH, |facts, value| facts.can_vacate = value);
    vary(&mut all, BOTH, |facts, value| facts.refusal_may_end = value);
    vary(&mut all, &SECONDS, |facts, value| {
        facts.searched = value.map(Duration::from_secs)
    });
    all
}

/// Returns the first guarantee of the manual that `choice` violates, if any. The rules are written
/// without the helpers of the code under test.
fn broken_rule(facts: Facts, choice: Choice) -> Option<&'static str> {
    let Request { how, health, .. } = facts.request;
    let strategy = match choice {
        Choice::Use(strategy) => Some(strategy),
        Choice::Wait(_) | Choice::Refuse(_) => None,
    };
    let is_sole = facts.request.is_voter && facts.request.voters == 1;
    let joins_first = strategy == Some(Strategy::JoinFirst);
    let leaves_first = strategy.is_some() && !joins_first;
    let stays_on_host =
        matches!(strategy, Some(Strategy::InPlace | Strategy::OtherVolume));
    let moves = strategy.is_some() && !stays_on_host;
    let has_offer =
        how.place != NewPlace::InPlace && facts.other_agent == OtherAgent::Offered;
    let is_allowed =
        how.place != NewPlace::InPlace && facts.other_agent == OtherAgent::Allowed;
    let searched = facts.searched.unwrap_or_default();
    let is_serving = health == Health::Serving;
    let wants_move = facts.request.is_by_operator
        && facts.request.is_host_excluded
        && is_serving
        && how.place == NewPlace::Any;
    let volume_will_do = facts.own_agent == OwnAgent::Volume
        && facts.can_vacate
        && how.place != NewPlace::Elsewhere
        && health != Health::Uncertain
        && !is_sole
        && !wants_move;
    let rules = [
        (is_sole && leaves_first, "the only voter never leaves first"),
        (
            how.place == NewPlace::InPlace && moves,
            "--in-place keeps the agent",
        ),
        (
            how.place == NewPlace::Elsewhere && stays_on_host,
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
            joins_first && !is_sole && (how.force || !is_serving),
            "a member that is down or forced leaves first",
        ),
        (
            health == Health::Down
                && !is_sole
                && (has_offer || is_allowed)
                && strategy != Some(Strategy::Evict),
            "a member that is down waits for no offer",
        ),
        (
            stays_on_host && is_allowed && searched < SEARCH_TIMEOUT,
            "other agents get a minute",
        ),
        (
            stays_on_host && wants_move,
            "an operator's serving member is not rebuilt on an excluded host",
        ),
        (
            choice == Choice::Refuse(Refusal::ExcludedHost) && !wants_move,
            "the constraint stops no update or repair",
        ),
        (
            strategy == Some(Strategy::InPlace) && facts.own_agent != OwnAgent::Volume,
            "only a suitable volume is reused",
        ),
        (
            stays_on_host && health == Health::Down && !facts.can_vacate,
            "a host that is lost gets no member",
        ),
        (
            volume_will_do && searched >= SEARCH_TIMEOUT && strategy.is_none(),
            "a replacement ends without a spare agent",
        ),
        (
            matches!(choice, Choice::Wait(Wait::Offers(limit)) if limit <= searched || limit > PORT_TIMEOUT),
            "a search ends",
        ),
    ];
    rules
        .into_iter()
        .find_map(|(is_broken, rule)| is_broken.then_some(rule))
}

#[test]
fn every_combination_of_facts_keeps_the_rules() {
    for facts in all_facts() {
        let choice = choose(facts);
        assert_eq!(
            broken_rule(facts, choice),
            None,
            "{choice:?} for {facts:#?}"
        );
        if facts.request.voters == 5 {
            let mut of_three = facts;
            of_three.request.voters = 3;
            assert_eq!(choose(of_three), choice, "{facts:#?}");
        }
    }
}

/// If the two choices differed, a dry run would promise a strategy that the next planner pass does
/// not use.
#[test]
fn an_accepted_request_gets_the_same_choice_from_the_planner() {
    for facts in all_facts()
        .into_iter()
        .filter(|facts| facts.searched.is_none())
    {
        let previewed = choose(facts);
        if !matches!(previewed, Choice::Refuse(_)) {
            let searched = Some(Duration::ZERO);
            assert_eq!(choose(Facts { searched, ..facts }), previewed, "{facts:#?}");
        }
    }
}

#[test]
fn each_choice_has_an_example() {
    use Choice::{Refuse, Use};
    type Change = fn(&mut Facts);
    let examples: [(Change, Choice); 14] = [
        (|_| {}, Use(Strategy::InPlace)),
        (
            |facts| facts.other_agent = OtherAgent::Offered,
            Use(Strategy::JoinFirst),
        ),
        (
            |facts| facts.own_agent = OwnAgent::OtherVolume,
            Use(Strategy::OtherVolume),
        ),
        (
            |facts| {
                facts.other_agent = OtherAgent::Offered;
                facts.request.how.force = true;
            },
            Use(Strategy::Evict),
        ),
        (
            |facts| {
                facts.other_agent = OtherAgent::BeingVacated;
                facts.request.health = Health::Down;
                facts.is_host_away = true;
            },
            Use(Strategy::TakeOverAgent),
        ),
        (
            |facts| facts.request.health = Health::Uncertain,
            Choice::Wait(Wait::Health),
        ),
        (
            |facts| facts.other_agent = OtherAgent::Allowed,
            Choice::Wait(Wait::Offers(SEARCH_TIMEOUT)),
        ),
        (
            |facts| facts.own_agent = OwnAgent::NoOffer,
            Choice::Wait(Wait::Offers(2 * SEARCH_TIMEOUT)),
        ),
        (
            |facts| {
                facts.own_agent = OwnAgent::Refused;
                facts.refusal_may_end = true;
            },
            Choice::Wait(Wait::Offers(PORT_TIMEOUT)),
        ),
        (
            |facts| {
                facts.request.health = Health::Down;
                facts.can_vacate = false;
            },
            Choice::Wait(Wait::Agent),
        ),
        (|facts| facts.request.voters = 1, Refuse(Refusal::SoleVoter)),
        (
            |facts| facts.request.how.place = NewPlace::Elsewhere,
            Refuse(Refusal::NoOtherAgent),
        ),
        (
            |facts| facts.request.is_host_excluded = true,
            Refuse(Refusal::ExcludedHost),
        ),
        (
            |facts| {
                facts.own_agent = OwnAgent::Refused;
                facts.searched = Some(SEARCH_TIMEOUT);
            },
            Refuse(Refusal::NoCapacity),
        ),
    ];
    for (change, expected) in examples {
        let mut facts = default_facts(3);
        change(&mut facts);
        assert_eq!(choose(facts), expected, "{facts:#?}");
    }
}
