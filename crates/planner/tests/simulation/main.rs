//! The planner in a simulated world: whatever breaks, and wherever the
//! scheduler crashes, nothing acknowledged is lost, and in the end all is well.

#![expect(clippy::unwrap_used, reason = "a test fails by panicking")]

mod chance;
mod digest;
mod etcd;
mod stored_states;
mod world;

use chance::by_seed;
use etcd_config::DeployStrategy;
use etcd_config::DeployStrategy::Serial;
use etcd_launch::TlsStage;
use etcd_planner::changes::rollout;
use etcd_planner::model::command::Command;
use etcd_planner::model::state::TargetId;
use world::{Change, Faults, HiddenFault, HostAwayCase, Lie, Service, ViewFault, World};

/// Each turn copies the state. With glibc, that takes a third of the time.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

/// After the faults end, the world must be well within this many seconds.
const RECOVERS_WITHIN: u64 = 1_500;

/// Of the seeds of a test, so many percent may end without a quorum.
const WITHOUT_QUORUM_AT_MOST: u64 = 25;

/// How a world ends.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Ending {
    /// All is well.
    Well,
    /// Too many members have lost their data. The reason says so.
    WithoutQuorum,
}

fn run(seed: u64, service: Service, faults: Faults) -> Result<Ending, String> {
    let faults_until = faults.until.max(faults.planned_until);
    explained(seed, World::new(seed, service, faults), |world| {
        run_world(world, faults_until)
    })
}

/// Lets a world live. An error says how it has ended.
fn explained(
    seed: u64,
    mut world: World,
    live: impl FnOnce(&mut World) -> Result<Ending, String>,
) -> Result<Ending, String> {
    let tracing = tracing();
    world.tracing = tracing;
    world.digest = digest::Digest::if_requested(tracing);
    let result = live(&mut world);
    if let Some(digest) = &world.digest {
        digest.write(seed, result.is_err());
    }
    if tracing {
        println!("{}", world.trace.join("\n"));
    }
    result.map_err(|error| {
        let decision = world.decide();
        format!(
            "seed {seed}: {error}\n{decision}record: {:?}\netcd: {:?}\n",
            world.model.state, world.etcd.clusters
        )
    })
}

fn run_world(world: &mut World, faults_until: u64) -> Result<Ending, String> {
    let mut well_for = 0;
    for tick in 0..faults_until + RECOVERS_WITHIN {
        world.step()?;
        if world.is_uninstalled() {
            world.check_nothing_is_left()?;
            return Ok(Ending::Well);
        }
        well_for = if world.is_converged() {
            well_for + 1
        } else {
            0
        };
        if tick > faults_until && well_for > 10 {
            is_at_rest(world)?;
            return Ok(Ending::Well);
        }
    }
    let decision = world.decide();
    if !world.follows_status()
        && world.is_quorum_permanently_lost()
        && world
            .conditions()
            .iter()
            .any(|condition| condition.is_fault() && condition.needs_operator())
    {
        // Not to be guessed at; what can be asked for is that it is explained.
        return Ok(Ending::WithoutQuorum);
    }
    Err(format!(
        "not well {RECOVERS_WITHIN} seconds after the last fault: {:?}",
        decision.waiting
    ))
}

/// When all is well there is nothing to do and nothing to explain.
fn is_at_rest(world: &mut World) -> Result<(), String> {
    let calls = world.calls;
    let given_back = world.reservations_to_release();
    for _ in 0..20 {
        world.step()?;
    }
    let decision = world.decide();
    let is_explained = decision.waiting.is_empty() || world.model.target.members == 1;
    if !decision.effects.is_empty() || !is_explained {
        return Err(format!("all is well, and still:\n{decision}"));
    }
    world.check_end_state()?;
    world.check_operations_have_ended()?;
    // An agent that only now comes back is asked about, and its offers are declined.
    // More than that is no rest.
    let made = world.calls - calls;
    if made > 4 + 2 * given_back {
        Err(format!("{made} calls in 20 seconds at rest"))
    } else {
        Ok(())
    }
}

/// How many seeds a suite runs. After changes of the planner, run more of them.
fn seeds(usually: u64) -> u64 {
    std::env::var("ETCD_SIMULATION_SEEDS")
        .ok()
        .and_then(|text| text.parse().ok())
        .unwrap_or(usually)
}

/// Seeds beyond the usual ones that have found a loss of data, a deadlock, or a wrong statement.
const REGRESSIONS: [(&str, u64); 25] = [
    ("each_command_is_previewed_beside_each_other", 717),
    ("faults_without_a_name", 139),
    ("the_cluster_is_stopped_and_started", 351),
    ("a_service_with_a_past_recovers", 43),
    ("a_service_with_a_past_recovers", 453),
    ("a_service_with_a_past_recovers", 657),
    ("a_service_with_a_past_recovers", 945),
    ("a_service_with_a_past_recovers", 692),
    ("members_do_not_meet", 36),
    ("every_plan_is_told_everything", 992),
    ("the_framework_is_torn_down", 666),
    ("restores_meet_unmounted_disks", 799),
    ("restores_meet_unmounted_disks", 839),
    ("the_scheduler_stalls_in_a_restore", 591),
    ("backups_are_restored", 573),
    ("the_state_store_is_lost", 392),
    ("the_scheduler_is_shut_out", 240),
    ("hosts_die_while_members_leave", 607),
    ("volumes_fail", 476),
    ("each_replacement_follows_its_preview", 790),
    ("each_command_is_previewed_beside_each_other", 348),
    ("each_command_is_previewed_beside_each_other", 2912),
    ("faults_without_a_name", 132),
    ("faults_without_a_name", 235),
    ("faults_without_a_name", 324),
];

fn check_seeds(
    name: &'static str,
    count: u64,
    each: impl Fn(u64) -> Result<Ending, String>,
) {
    digest::SUITE.set(name);
    if let Some(seed) = std::env::var("ETCD_SIMULATION_SEED")
        .ok()
        .and_then(|text| text.parse().ok())
    {
        let ending = each(seed).unwrap_or_else(|error| panic!("{error}"));
        let is_well = ending == Ending::Well;
        println!("{name}: seed {seed} ends well: {is_well}");
        return;
    }
    let started = std::time::Instant::now();
    let mut without_quorum = 0;
    let mut failures: Vec<String> = Vec::new();
    let first: u64 = std::env::var("ETCD_SIMULATION_FIRST_SEED")
        .map_or(0, |seed| seed.parse().unwrap());
    let range = first..first + count;
    let regressions = REGRESSIONS
        .iter()
        .filter(|(suite, seed)| *suite == name && !range.contains(seed));
    for seed in range.clone().chain(regressions.map(|(_, seed)| *seed)) {
        match each(seed) {
            Ok(Ending::Well) => {}
            Ok(Ending::WithoutQuorum) => without_quorum += 1,
            Err(error) => failures.push(error),
        }
    }
    let rate = count as f64 * 60.0 / started.elapsed().as_secs_f64();
    println!(
        "{name}: {count} seeds, {rate:.0} seeds a minute, {without_quorum} without quorum"
    );
    assert!(
        failures.is_empty(),
        "{} of {count} seeds failed ({}); run one with ETCD_SIMULATION_SEED=n and --nocapture\n{}",
        failures.len(),
        failures
            .iter()
            .take(30)
            .filter_map(|error| error.split([' ', ':']).nth(1))
            .collect::<Vec<_>>()
            .join(" "),
        failures[..failures.len().min(3)].join("\n")
    );
    assert!(
        is_rare(without_quorum, count),
        "{without_quorum} of {count} seeds end without quorum"
    );
}

/// A few seeds say little about shares, so one more may end so.
fn is_rare(without_quorum: u64, of: u64) -> bool {
    without_quorum <= 1 + of * WITHOUT_QUORUM_AT_MOST / 100
}

fn tracing() -> bool {
    std::env::var("ETCD_SIMULATION_SEED").is_ok()
}

const STRATEGIES: [DeployStrategy; 4] = [
    DeployStrategy::Parallel,
    DeployStrategy::Serial,
    DeployStrategy::SerialCanary,
    DeployStrategy::ParallelCanary,
];

/// As many agents as members, and so many more.
fn service(members: u16, spare_agents: usize) -> Service {
    Service {
        members,
        agents: usize::from(members) + spare_agents,
        strategy: DeployStrategy::Parallel,
        replace_after_ms: None,
        zoned: false,
    }
}

/// The same with members that start in this order.
fn started(strategy: DeployStrategy, service: Service) -> Service {
    Service {
        strategy,
        ..service
    }
}

/// Until this tick, the scheduler crashes once in so many effects, and one thing breaks once in so
/// many ticks.
fn faults(until: u64, crash: u64, breakage: u64) -> Faults {
    Faults {
        until,
        crash,
        breakage,
        ..Faults::NONE
    }
}

/// Only operators do something until this tick. So nobody is ever without quorum.
fn in_peace(until: u64) -> Faults {
    faults(until, u64::MAX, u64::MAX)
}

/// Every other seed runs in peace.
fn at_times(seed: u64, faults: Faults) -> Faults {
    match seed.is_multiple_of(2) {
        true => in_peace(faults.until),
        false => faults,
    }
}

/// One test a row: its name, how many seeds it usually runs if not 300, and by the seed the service
/// and what happens to it.
macro_rules! suites {
    ($(
        $(#[$about:meta])*
        $name:ident $([$seeds:literal])?: |$seed:ident| $service:expr, $faults:expr;
    )+) => { $(
        $(#[$about])*
        #[test]
        fn $name() {
            let usually = [$($seeds,)? 300][0];
            check_seeds(stringify!($name), seeds(usually), |$seed| {
                run($seed, $service, $faults)
            });
        }
    )+
        #[expect(unused_variables, reason = "a world may be the same for all seeds")]
        const WORLDS: &[fn(u64) -> (Service, Faults)] = &[$(|$seed| ($service, $faults)),+];
    };
}

suites! {
    undisturbed: |_seed| service(3, 0), Faults::NONE;

    /// No pass reports a fault.
    planned_work_raises_no_alarm [60]: |seed| started(by_seed(seed, &STRATEGIES), service(by_seed(seed / 4, &[3, 3, 5, 1]), 6)),
        Faults { planned_until: 400, delays: by_seed(seed / 3, &[0, 4]), crash: by_seed(seed / 16, &[40, u64::MAX]), ..Faults::NONE };

    /// Replacements, restarts, growth and shrinking, while things break between a decision and its effect.
    effects_are_delayed [100]: |seed|
        service(by_seed(seed / 2, &[3, 3, 5]), by_seed(seed / 6, &[0, 2])),
        Faults { delays: 3, replacements: 40, changes: 40, restarts: 60, ..at_times(seed, faults(200, 60, 30)) };

    transient_faults_and_crashes: |seed|
        service(by_seed(seed, &[1, 3, 3, 5]), 0),
        faults(120, 30, 10);

    one_member_lost_for_good: |seed|
        service(by_seed(seed, &[3, 3, 5]), 1),
        Faults { losses: 1, ..faults(120, 40, 12) };

    /// In the middle of replacements, resizes, updates, growth and decommission. Other agents
    /// are added. In the end an operator says which hosts are gone. These worlds live longest.
    hosts_die_for_good [60]: |seed|
        service(by_seed(seed / 3, &[3, 3, 5]), by_seed(seed / 9, &[0, 1, 2])),
        Faults {
            deaths: by_seed(seed, &[1, 1, 2]),
            replacements: 40,
            changes: 40,
            resizes: 80,
            ..faults(250, 60, 60)
        };

    /// At rest, and in the middle of replacements, growth, restarts and restores. What runs is taken
    /// over as it is.
    the_state_store_is_lost [60]: |seed|
        service(by_seed(seed / 2, &[3, 3, 5]), by_seed(seed / 6, &[0, 1, 2])),
        Faults {
            lost_states: 2,
            replacements: 40,
            changes: 40,
            ..at_times(seed, faults(200, 60, 60))
        };

    /// All members have ended, and start again on their volumes.
    the_framework_is_torn_down [60]: |seed|
        service(by_seed(seed / 2, &[3, 3, 5]), by_seed(seed / 6, &[0, 1, 2])),
        Faults {
            lost_states: 1,
            teardowns: true,
            replacements: 40,
            changes: 40,
            ..at_times(seed, faults(200, 60, 60))
        };

    /// A host may be lost together with the state store.
    the_state_store_is_lost_with_a_host [60]: |seed|
        service(by_seed(seed / 2, &[3, 5]), by_seed(seed / 4, &[0, 1])),
        Faults {
            lost_states: 1,
            teardowns: seed.is_multiple_of(2),
            deaths: 1,
            replacements: 60,
            ..faults(200, 60, 60)
        };

    /// The operator then begins anew with the newest data that is left.
    most_hosts_die_for_good [60]: |seed|
        service(3, by_seed(seed, &[0, 1])),
        Faults { deaths: 2, reseeds: true, replacements: 60, ..faults(200, 60, 60) };

    /// The last member with data may be one that is being replaced or decommissioned.
    hosts_die_while_members_leave [60]: |seed|
        service(3, 1),
        Faults { deaths: 2, reseeds: true, replacements: 15, changes: by_seed(seed, &[0, 20]), ..faults(200, 60, 60) };

    /// By a firewall, or by etcd's users, while members crash and hosts die. The operator types what the
    /// status says, or restores a backup as soon as that is allowed.
    the_scheduler_is_shut_out: |seed|
        service(by_seed(seed, &[3, 3, 5]), by_seed(seed / 3, &[0, 1])),
        Faults {
            shut_outs: 2,
            deaths: by_seed(seed / 6, &[0, 0, 1, 2]),
            ..at_times(seed / 2, faults(250, 60, 60))
        };

    /// Volumes are emptied and go back in time, also below a running etcd and while other hosts
    /// are off. Agents return with other ids. Members never vote with less than what they have
    /// acknowledged.
    hosts_and_volumes_change_below_members: |seed|
        service(by_seed(seed / 4, &[3, 3, 5]), 1),
        Faults { swaps: by_seed(seed, &[1, 1, 1, 3]), ..faults(200, 60, 12) };

    /// With the masters, or alone. They come back with other addresses, names, ids and disks.
    hosts_lose_their_power [100]: |seed| service(by_seed(seed / 2, &[3, 3, 5, 1]), by_seed(seed / 8, &[0, 1])),
        Faults {
            power_cuts: 2,
            losses: by_seed(seed / 2, &[0, 1, 1, 0]),
            ..at_times(seed, faults(200, 60, 60))
        };

    /// Volumes vanish and return, and data is damaged, deleted or read-only, on one host or on most.
    volumes_fail [60]: |seed| service(by_seed(seed / 2, &[3, 3, 5, 1]), by_seed(seed / 8, &[0, 1])),
        Faults { hidden: 50, kinds: &HiddenFault::VOLUME_FAULTS, ..at_times(seed, faults(200, 60, 60)) };
    /// Links fail in one direction or both, processes hang, and members are added and removed by hand.
    members_do_not_meet [60]: |seed| service(by_seed(seed / 2, &[3, 3, 5, 1]), 1),
        Faults { hidden: 40, kinds: &HiddenFault::MEMBER_FAULTS, ..at_times(seed, faults(200, 60, 60)) };
    all_hidden_faults_at_once [60]: |seed| service(by_seed(seed, &[3, 3, 5]), 1),
        Faults { hidden: 30, kinds: &HiddenFault::ALL, stalls: 80, deaths: by_seed(seed / 3, &[0, 1]),
            ..faults(250, 60, 60) };
    /// A source goes silent or repeats itself, a member applies nothing, or the database is full.
    faults_without_a_name [60]: |seed| service(by_seed(seed / 2, &[3, 3, 5, 1]), 1),
        Faults { hidden: 40, kinds: &HiddenFault::WITHOUT_OWN_CHECK, ..at_times(seed, faults(250, 60, 60)) };
    /// No stop costs the quorum, although a member hangs or a link is broken.
    restarts_meet_hidden_faults [60]: |seed| service(by_seed(seed, &[3, 3, 5]), 1),
        Faults { hidden: 60, kinds: &[HiddenFault::BlockedLink, HiddenFault::Hang], restarts: 10, ..in_peace(250) };
    /// Disks vanish before a restore and return after it. Only the operator releases their data.
    restores_meet_unmounted_disks [60]: |seed| service(by_seed(seed, &[3, 3, 5]), 2),
        Faults { hidden: 25, kinds: &[HiddenFault::Unmounted], restores: 30, ..in_peace(300) };
    /// Certificates expire, a flag locks a member out, and a new member's peer port is closed.
    settings_keep_members_out [60]: |seed| service(by_seed(seed / 2, &[3, 3, 5]), 2),
        Faults { hidden: 60, kinds: &HiddenFault::CONFIGURATION_FAULTS, ..at_times(seed, faults(250, 60, 60)) };
    /// The switch stops with a quorum.
    peer_ports_reject_the_new_scheme [40]: |seed| service(by_seed(seed, &[3, 3, 5]), 0),
        Faults { blocked_schemes: true, ..in_peace(500) };
    /// Restored members serve meanwhile, and the operator stops or repeats the restore.
    the_scheduler_stalls_in_a_restore [60]: |seed| service(by_seed(seed / 2, &[3, 3, 5, 1]), 1),
        Faults { restores: 40, stalls: 60, ..at_times(seed, faults(200, 60, 60)) };
    growth_from_one_member: |seed|
        started(Serial, service(by_seed(seed, &[1, 3, 3, 5]), 0)),
        faults(120, 30, 10);

    growth_with_one_member_lost_for_good: |seed|
        started(Serial, service(3, 1)),
        Faults { losses: 1, ..faults(120, 40, 12) };

    the_last_agent_has_no_room_for_a_minute: |seed|
        started(by_seed(seed, &STRATEGIES), service(3, 0)),
        Faults { last_agent_is_full: 60, ..faults(60, 60, 30) };

    plans_are_told_this_and_that: |seed|
        started(by_seed(seed, &STRATEGIES), service(3, 0)),
        Faults { commands: 6, ..faults(120, 40, 30) };

    /// Every command on every plan, in every stage of it.
    every_plan_is_told_everything: |seed|
        started(by_seed(seed / 2, &STRATEGIES), service(3, 2)),
        Faults {
            commands: 8,
            changes: 30,
            maintenance: 60,
            replacements: 90,
            ..at_times(seed, faults(300, 60, 40))
        };

    members_are_replaced: |seed|
        service(by_seed(seed, &[3, 3, 5, 1]), by_seed(seed / 4, &[0, 2])),
        Faults { replacements: 25, ..faults(120, 40, 20) };

    members_are_replaced_in_peace: |seed|
        service(3, by_seed(seed, &[0, 1])),
        Faults { replacements: 25, ..in_peace(120) };

    /// Every pair of pause, restart, replace (by force, too), reset, update, defragment and
    /// decommission.
    two_commands_at_the_same_moment: |seed|
        service(3, by_seed(seed / 128, &[0, 1])),
        Faults { pair: Some(seed), ..in_peace(120) };

    /// With one member a zone the successor can be nowhere while its predecessor is there: it
    /// is replaced in place.
    members_are_replaced_within_their_zones: |seed|
        Service { zoned: true, ..service(3, 3) },
        Faults { replacements: 90, ..at_times(seed, faults(300, 60, 40)) };

    /// New machine images, each month. Every other time all kinds of things break meanwhile.
    a_script_replaces_all_hosts [60]: |seed|
        service(by_seed(seed / 2, &[3, 3, 5]), 3),
        Faults { old_hosts: 6, ..at_times(seed, faults(500, 60, 60)) };

    /// Pauses, and members that somebody removes or adds behind the scheduler's back.
    an_operator_works_by_hand: |seed|
        service(by_seed(seed, &[3, 3, 5]), 1),
        Faults { hands: 20, ..faults(120, 40, 30) };

    an_operator_works_by_hand_in_peace: |seed|
        service(3, by_seed(seed, &[0, 1])),
        Faults { hands: 20, ..in_peace(120) };

    /// Updates, of which some cannot work, growth, shrinking and rolling restarts.
    targets_change: |seed|
        service(3, by_seed(seed, &[2, 5])),
        Faults { changes: 20, ..faults(200, 60, 40) };

    targets_change_in_peace: |seed|
        service(3, 5),
        Faults { changes: 20, ..in_peace(200) };

    /// Restores are staged, stopped and repeated while the store fails, members are replaced and the state is lost.
    /// Replaced data is never deleted before a backup has all of it.
    backups_are_restored [100]: |seed|
        service(by_seed(seed / 2, &[3, 3, 5, 1]), 1),
        Faults {
            restores: 25,
            replacements: by_seed(seed / 8, &[0, 40]),
            lost_states: by_seed(seed / 2, &[0, 1, 0, 0]),
            ..at_times(seed, faults(200, 40, 30))
        };

    /// Databases are defragmented while targets change, and everything breaks.
    databases_are_defragmented: |seed|
        service(by_seed(seed, &[1, 3, 3, 5]), 5),
        Faults { changes: 60, maintenance: 15, ..faults(200, 60, 40) };

    databases_are_defragmented_in_peace: |seed|
        service(3, 5),
        Faults { changes: 60, maintenance: 15, ..in_peace(200) };

    /// Nothing but resources changes, often, while all kinds of things break.
    resources_change: |seed|
        service(by_seed(seed, &[3, 3, 1, 5]), by_seed(seed, &[0, 2])),
        Faults { resizes: 15, ..faults(200, 40, 30) };

    /// Nothing but etcd changes, up and down, while all kinds of things break: nobody gets
    /// one that cannot read its data.
    etcds_change: |seed|
        service(by_seed(seed, &[3, 3, 1, 5]), 2),
        Faults { replacements: 120, etcds: 25, ..faults(200, 60, 40) };

    etcds_change_in_peace: |seed|
        service(3, 2),
        Faults { etcds: 40, ..in_peace(200) };

    /// The cluster is stopped and started at any moment, while options change, hosts lose their power and the state is lost.
    the_cluster_is_stopped_and_started: |seed|
        Service { replace_after_ms: Some(60_000), ..service(by_seed(seed, &[3, 3, 1, 5]), 1) },
        Faults {
            shutdowns: 20,
            changes: by_seed(seed / 4, &[0, 90]),
            power_cuts: by_seed(seed / 8, &[0, 2, 0]),
            lost_states: by_seed(seed / 8, &[0, 0, 1]),
            ..faults(300, 40, 30)
        };

    the_cluster_is_stopped_and_started_in_peace: |seed|
        service(by_seed(seed, &[3, 5]), 2),
        Faults { shutdowns: 15, changes: 80, replacements: 120, ..in_peace(300) };

    /// At any moment, while all kinds of things break: nothing stays reserved.
    the_service_is_uninstalled: |seed|
        service(by_seed(seed, &[3, 3, 1, 5]), 1),
        Faults {
            replacements: 30,
            resizes: 30,
            uninstalled_at: Some(seed % 180),
            ..faults(200, 40, 20)
        };

    members_that_are_down_are_replaced_by_themselves: |seed|
        Service {
            replace_after_ms: Some(by_seed(seed / 3, &[10_000, 30_000])),
            ..service(by_seed(seed, &[3, 3, 5]), 2)
        },
        Faults { losses: 1, ..faults(120, 40, 15) };
}

/// The scheduler's test `every_code_has_a_trigger` reads this list.
#[test]
fn the_list_of_triggered_codes_is_current() {
    let mut codes = std::collections::BTreeSet::new();
    for (seed, world) in
        (1..=4).flat_map(|seed| WORLDS.iter().map(move |world| (seed, world)))
    {
        let (service, faults) = world(seed);
        let until = faults.until.max(faults.planned_until);
        let mut world = World::new(seed, service, faults);
        world.codes = Some(codes);
        run_world(&mut world, until).unwrap();
        codes = world.codes.unwrap();
    }
    let names: String = codes.iter().map(|code| format!("{code}\n")).collect();
    expect_test::expect_file!["codes.txt"].assert_eq(&names);
}

/// Each write checks the size of the state.
#[test]
fn nine_members_with_a_long_past_have_a_small_state() {
    let faults = Faults {
        replacements: 15,
        restarts: 60,
        maintenance: 200,
        restores: 500,
        ..in_peace(2_000)
    };
    let mut world = World::new(1, service(9, 3), faults);
    assert!(run_world(&mut world, 2_000).unwrap() == Ending::Well);
    let launches: u64 = world
        .stored
        .slots()
        .values()
        .map(|slot| slot.generation().0)
        .sum();
    let bytes = serde_json::to_vec(&world.stored).unwrap().len();
    println!("{bytes} bytes after {launches} launches");
    assert!(launches >= 100, "the past has only {launches} launches");
}

#[test]
fn a_year_in_a_data_centre() {
    check_seeds("a_year_in_a_data_centre", seeds(20), |seed| {
        let service = Service {
            zoned: true,
            ..service(3, 3)
        };
        let live = |world: &mut World| world.simulate_year().map(|()| Ending::Well);
        explained(seed, World::new(seed, service, in_peace(0)), live)
    });
}

#[test]
fn permanent_faults_end_with_the_remedies() {
    check_seeds(
        "permanent_faults_end_with_the_remedies",
        seeds(300),
        |seed| {
            // No other fault is injected, but the operator follows `status`.
            let faults = Faults {
                hidden: 1,
                ..in_peace(0)
            };
            let world = World::new(seed, service(by_seed(seed, &[3, 5]), 2), faults);
            explained(seed, world, |world| {
                world.run_permanent_fault_scenario().map(|()| Ending::Well)
            })
        },
    );
}

#[test]
fn repeated_gaps_are_a_fault() {
    check_seeds("repeated_gaps_are_a_fault", seeds(100), |seed| {
        let service = Service {
            replace_after_ms: Some(60_000),
            ..service(by_seed(seed, &[3, 3, 5]), 1)
        };
        explained(seed, World::new(seed, service, Faults::NONE), |world| {
            world.run_flapping_scenario().map(|()| Ending::Well)
        })
    });
}

#[test]
fn one_election_raises_no_alarm() {
    check_seeds("one_election_raises_no_alarm", seeds(100), |seed| {
        let world = World::new(seed, service(by_seed(seed, &[3, 5]), 0), Faults::NONE);
        explained(seed, world, |world| {
            world.run_single_election_scenario().map(|()| Ending::Well)
        })
    });
}

#[test]
fn every_operation_with_a_host_away() {
    check_seeds(
        "every_operation_with_a_host_away",
        seeds(HostAwayCase::COUNT),
        |seed| {
            let row = HostAwayCase::from_seed(seed);
            let new_world = || {
                // No other fault is injected, but the operator follows `status`.
                let faults = Faults {
                    hidden: 1,
                    ..in_peace(0)
                };
                let (members, spare_agents) = row.members_and_spare_agents();
                World::new(seed, service(members, spare_agents), faults)
            };
            explained(seed, new_world(), |world| {
                new_world()
                    .phase_start_ticks(row)
                    .and_then(|phases| world.operate_with_host_away(row, &phases))
                    .map(|()| Ending::Well)
                    .map_err(|error| format!("{row:?}: {error}"))
            })
        },
    );
}

/// One answer of a probe is wrong, or the clock steps, while a healthy cluster rests or is operated on.
#[test]
fn lies_cost_no_quorum_member_or_volume() {
    check_seeds("lies_cost_no_quorum_member_or_volume", seeds(300), |seed| {
        let new_world = || {
            let service = Service {
                replace_after_ms: Some(3_600_000),
                ..service(by_seed(seed / 12, &[3, 3, 1, 5]), 6)
            };
            let mut world = World::new(seed, service, Faults::NONE);
            world.model.target.reseed_after_ms = Some(3_600_000);
            world
        };
        explained(seed, new_world(), |world| {
            let undisturbed = new_world().run_with_lies(seed, &Default::default())?;
            let lie = by_seed(seed / 2, &Lie::ALL);
            let cost = world
                .run_with_lies(seed, &World::lie_schedule(seed, lie, undisturbed.ticks));
            cost.and_then(|cost| cost.validate(&undisturbed))
                .map(|()| Ending::Well)
                .map_err(|error| format!("{lie:?}: {error}"))
        })
    });
}

/// In a deployment, in replacements and resizes, and in an uninstallation. Afterwards, the work goes on.
#[test]
fn refused_operations_back_off() {
    check_seeds("refused_operations_back_off", seeds(100), |seed| {
        let until = by_seed(seed / 2, &[0, 60, 90, 120, 150]);
        let faults = Faults {
            replacements: 30,
            resizes: 30,
            uninstalled_at: (until == 150).then_some(until),
            ..faults(until, u64::MAX, 200)
        };
        explained(seed, World::new(seed, service(3, 2), faults), |world| {
            world.refuse_all_operations(seed.is_multiple_of(2))?;
            run_world(world, 0)
        })
    });
}

/// The scheduler's tests do this for each option. Here the timing and the size of the cluster vary.
#[test]
fn rollouts_are_predicted() {
    check_seeds("rollouts_are_predicted", seeds(50), |seed| {
        let world = World::new(seed, service(by_seed(seed, &[3, 1, 5]), 1), Faults::NONE);
        explained(seed, world, |world| {
            world.roll_out()?;
            let mut target = world.model.target.clone();
            target.tls = by_seed(seed / 3, &[TlsStage::On, TlsStage::Off]);
            target.needs.peer_port += by_seed(seed / 6, &[0, 0, 1]);
            target.tuning.heartbeat_interval_ms += by_seed(seed / 6, &[10, 0]);
            let id = TargetId("t2".into());
            world.model.apply(
                Command::ChangeTarget {
                    options: Default::default(),
                    previous: Default::default(),
                    id,
                    target: Box::new(target),
                    from: None,
                }
                .by("alice"),
                world.now,
            );
            let predicted = rollout::preview_offline(&world.model).members;
            let observed = world.roll_out()?;
            let rounds = predicted
                .iter()
                .map(|member| member.restarts)
                .max()
                .unwrap_or(0);
            // A sole member is the last of each round, and may pass several with one restart.
            let fewest = if predicted.len() == 1 {
                rounds.min(2)
            } else {
                rounds
            };
            let is_right = predicted.len() == observed.order.len()
                && (fewest..=rounds).contains(&observed.restart_rounds)
                && predicted.iter().all(|member| {
                    member.is_replaced == observed.replaced.contains(&member.pod)
                });
            is_right
                .then_some(Ending::Well)
                .ok_or_else(|| format!("predicted {predicted:?}, but saw {observed:?}"))
        })
    });
}

#[test]
fn each_option_is_rolled_out_or_back() {
    check_seeds("each_option_is_rolled_out_or_back", seeds(300), |seed| {
        let (members, spare_agents) = by_seed(
            seed,
            &[(3, 1), (3, 0), (3, 0), (3, 2), (3, 0), (5, 0), (1, 1)],
        );
        let world = World::new(seed, service(members, spare_agents), Faults::NONE);
        explained(seed, world, |world| {
            world.update_option(seed).map(|()| Ending::Well)
        })
    });
}

#[test]
fn each_update_does_what_its_preview_says() {
    check_seeds(
        "each_update_does_what_its_preview_says",
        seeds(100),
        |seed| {
            let case = world::update_previews::Case::from_seed(seed);
            let service = service(case.members, case.spare_agents);
            explained(seed, World::new(seed, service, Faults::NONE), |world| {
                world.compare_previews(&case).map(|()| Ending::Well)
            })
        },
    );
}

#[test]
fn each_pair_of_changes_ends() {
    check_seeds("each_pair_of_changes_ends", seeds(300), |seed| {
        let changes = [by_seed(seed, &Change::ALL), by_seed(seed / 5, &Change::ALL)];
        let host_dies = seed.is_multiple_of(2);
        let shrinks = changes
            .iter()
            .filter(|change| **change == Change::Shrink)
            .count();
        let members = 3 + 2 * u16::try_from(shrinks).unwrap();
        let in_the_end = changes
            .iter()
            .fold(members, |count, change| change.members_after(count));
        // A shrink keeps its last surplus member until the successor of the dead one votes.
        let for_repair = u16::from(host_dies) + u16::from(host_dies && shrinks > 0);
        let needed = members.max(in_the_end + for_repair);
        let service = Service {
            replace_after_ms: by_seed(seed / 100, &[Some(30_000), None]),
            ..service(
                members,
                usize::from(needed - members) + by_seed(seed / 50, &[0, 1]),
            )
        };
        explained(seed, World::new(seed, service, Faults::NONE), |world| {
            world
                .run_overlapping_changes(changes, host_dies)
                .map(|()| Ending::Well)
                .map_err(|error| format!("{changes:?}: {error}"))
        })
    });
}

#[test]
fn only_the_canary_runs_unapproved_options() {
    check_seeds(
        "only_the_canary_runs_unapproved_options",
        seeds(100),
        |seed| {
            explained(
                seed,
                World::new(seed, service(3, 3), Faults::NONE),
                |world| world.run_canary_scenario().map(|()| Ending::Well),
            )
        },
    );
}

#[test]
fn a_cancel_supersedes_the_approval_of_its_update() {
    check_seeds(
        "a_cancel_supersedes_the_approval_of_its_update",
        seeds(20),
        |seed| {
            let world =
                World::new(seed, service(by_seed(seed, &[3, 5]), 0), Faults::NONE);
            explained(seed, world, |world| {
                world.cancel_approved_update().map(|()| Ending::Well)
            })
        },
    );
}

#[test]
fn a_stopped_state_that_is_out_of_date_kills_no_member() {
    check_seeds(
        "a_stopped_state_that_is_out_of_date_kills_no_member",
        seeds(20),
        |seed| {
            let world =
                World::new(seed, service(by_seed(seed, &[3, 1, 5]), 0), Faults::NONE);
            explained(seed, world, |world| {
                world
                    .run_with_outdated_stopped_state()
                    .map(|()| Ending::Well)
            })
        },
    );
}

#[test]
fn a_restart_ends_before_its_member_moves() {
    check_seeds(
        "a_restart_ends_before_its_member_moves",
        seeds(50),
        |seed| {
            let world =
                World::new(seed, service(by_seed(seed, &[3, 5]), 1), Faults::NONE);
            explained(seed, world, |world| {
                world.move_restarting_member().map(|()| Ending::Well)
            })
        },
    );
}

#[test]
fn each_replacement_follows_its_preview() {
    check_seeds("each_replacement_follows_its_preview", seeds(300), |seed| {
        let case = world::ReplacementCase::from_seed(seed);
        let service = service(case.members, case.spare_agents());
        explained(seed, World::new(seed, service, Faults::NONE), |world| {
            world
                .replace_as_previewed(case)
                .map(|()| Ending::Well)
                .map_err(|error| format!("{case:?}: {error}"))
        })
    });
}

#[test]
fn each_command_is_previewed_beside_each_other() {
    check_seeds(
        "each_command_is_previewed_beside_each_other",
        seeds(336),
        |seed| {
            let pair = world::CommandKind::pair(seed);
            let count = |kind| pair.iter().filter(|other| **other == kind).count();
            let members =
                3 + 2 * u16::try_from(count(world::CommandKind::Shrink)).unwrap();
            let service = service(members, 2 + 2 * count(world::CommandKind::Grow));
            explained(seed, World::new(seed, service, Faults::NONE), |world| {
                world
                    .compare_overlap_preview(pair)
                    .map(|()| Ending::Well)
                    .map_err(|error| format!("{pair:?}: {error}"))
            })
        },
    );
}

#[test]
fn a_repair_gets_an_agent_before_a_growth() {
    check_seeds(
        "a_repair_gets_an_agent_before_a_growth",
        seeds(50),
        |seed| {
            let world =
                World::new(seed, service(3, by_seed(seed, &[1, 2])), Faults::NONE);
            explained(seed, world, |world| {
                world.repair_during_growth().map(|()| Ending::Well)
            })
        },
    );
}

#[test]
fn a_disturbed_view_costs_no_member() {
    check_seeds("a_disturbed_view_costs_no_member", seeds(300), |seed| {
        let service = Service {
            replace_after_ms: Some(by_seed(seed / 5, &[60_000, 10_000])),
            ..service(by_seed(seed, &[3, 3, 5]), by_seed(seed, &[1, 1, 1, 0]))
        };
        let mut world = World::new(seed, service, Faults::NONE);
        world.model.target.reseed_after_ms = Some(30_000);
        let fault = by_seed(seed, &ViewFault::ALL);
        explained(seed, world, |world| {
            world
                .run_view_fault_scenario(fault)
                .map(|()| Ending::Well)
                .map_err(|error| format!("{fault:?}: {error}"))
        })
    });
}

/// Shrinks, replacements and restores leave volumes behind. They are saved while readers, exports and uploads fail,
/// retention runs, and somebody deletes backups.
#[test]
fn retained_volumes_are_saved() {
    let results = std::cell::RefCell::new(std::collections::BTreeSet::new());
    let count = seeds(120);
    check_seeds("retained_volumes_are_saved", count, |seed| {
        let faults = Faults {
            saves: 12,
            changes: 40,
            replacements: 60,
            deaths: by_seed(seed / 2, &[0, 1]),
            restores: by_seed(seed / 4, &[0, 0, 100]),
            ..at_times(seed, faults(300, 60, 30))
        };
        explained(seed, World::new(seed, service(5, 2), faults), |world| {
            let ending = run_world(world, 300);
            results.borrow_mut().extend(world.save_results());
            ending
        })
    });
    // Few runs leave an empty volume behind.
    if count >= 120 && !tracing() {
        assert_eq!(results.into_inner(), ["empty", "failed", "saved"].into());
    }
}

/// The backup store cannot be listed, is slow, or loses its backups, while restores and releases rest on them. In every
/// other seed it is a sandbox.
#[test]
fn the_backup_store_fails() {
    let situations = std::cell::RefCell::new(std::collections::BTreeSet::new());
    let count = seeds(120);
    check_seeds("the_backup_store_fails", count, |seed| {
        let faults = Faults {
            store: 25,
            is_store_in_sandbox: seed % 4 >= 2,
            restores: by_seed(seed / 4, &[60, 150]),
            saves: 20,
            replacements: by_seed(seed / 8, &[0, 60, 60]),
            changes: by_seed(seed / 24, &[0, 60]),
            ..at_times(seed, faults(400, 60, 30))
        };
        let world = World::new(seed, service(by_seed(seed / 48, &[3, 3, 5]), 2), faults);
        explained(seed, world, |world| {
            let ending = run_world(world, 400);
            situations.borrow_mut().extend(world.store_situations());
            ending
        })
    });
    if count >= 120 && !tracing() {
        assert_eq!(
            situations.into_inner(),
            ["deleted", "lost", "spare", "unlistable"].into()
        );
    }
}

/// After up to three restores, reseeds, replacements, growths or shrinks, the state store or hosts are lost at any moment.
/// In every third seed a scale-in comes last, and the state is lost together with the quorum.
#[test]
fn a_service_with_a_past_recovers() {
    check_seeds("a_service_with_a_past_recovers", seeds(300), |seed| {
        // No other fault is injected, but the operator follows `status`.
        let faults = Faults {
            hidden: 1,
            ..in_peace(0)
        };
        let service = service(by_seed(seed, &[3, 3, 3, 5]), by_seed(seed / 4, &[0, 2]));
        explained(seed, World::new(seed, service, faults), |world| {
            world
                .recover_with_history(seed.is_multiple_of(3))
                .map(|()| Ending::Well)
        })
    });
}

/// The volume of a replaced voter may be the last copy when its host returns.
#[test]
fn a_replaced_host_returns_in_an_outage() {
    check_seeds("a_replaced_host_returns_in_an_outage", seeds(100), |seed| {
        let faults = Faults {
            hidden: 1,
            ..in_peace(0)
        };
        let service = service(by_seed(seed, &[3, 3, 3, 5]), by_seed(seed / 4, &[0, 2]));
        explained(seed, World::new(seed, service, faults), |world| {
            world.recover_with_a_replaced_host().map(|()| Ending::Well)
        })
    });
}
