//! All sentences that operators read about a running service, on one page:
//! `sentences.txt`. A reviewer sees there what a change makes of them.

use std::collections::BTreeMap;
use std::mem::discriminant;
use std::path::Path;

use etcd_api::What;
use etcd_launch::PodIndex;
use etcd_planner::WaitingReason;
use etcd_planner::adoption::NotAdopted;
use etcd_planner::changes::agents::{AgentRefusal, HostNeeded};
use etcd_planner::changes::defragment::MaintenanceRefusal;
use etcd_planner::changes::pause::PauseRefusal;
use etcd_planner::changes::replace::{CancelRefusal, ReplaceRefusal};
use etcd_planner::offer::{
    FrameworkId, Hostname, Megabytes, MilliCpus, PortRange, ReservationId,
};
use etcd_planner::overrides::{PhaseName, PlanName, PlanPart};
use etcd_planner::programs::EtcdVersion;
use etcd_planner::record::TargetId;
use etcd_planner::refusal::OfferRefusal;
use etcd_planner::words::{Cause, OffersRefused, PortCause, WouldLoseQuorum};

use crate::backups::{NoBackup, NoKeys};
use crate::cycle::commands::CommandRefusal;
use crate::http::refusal::Refusal;
use crate::mesos::logs::NoLog;
use crate::samples::NOW;
use crate::told::events::narrator::sentence;

const ONE: PodIndex = PodIndex(1);

/// Longer sentences are read twice at 3 a.m.
const MOST_WORDS: usize = 20;

/// Words that say less than the terms of the field.
const VAGUE: [&str; 14] = [
    "at hand",
    "in vain",
    "nobody",
    "everyone",
    "goes on",
    "comes to rest",
    "come to rest",
    " is well",
    "are well",
    "has told",
    "was told",
    "what is new",
    "forgotten",
    "its turn",
];

fn host() -> Hostname {
    Hostname("10.0.0.3".into())
}

fn text(words: &str) -> String {
    words.to_owned()
}

fn refused() -> BTreeMap<OfferRefusal, usize> {
    let refusals = [
        OfferRefusal::Region { wanted: None },
        OfferRefusal::Region {
            wanted: Some("north".into()),
        },
        OfferRefusal::Constraint {
            rule: "hostname UNIQUE".into(),
        },
        OfferRefusal::Avoided,
        OfferRefusal::Taken,
        OfferRefusal::Cpus {
            wanted: MilliCpus(1500),
        },
        OfferRefusal::Mem {
            wanted: Megabytes(1056),
        },
        OfferRefusal::Disk {
            wanted: Megabytes(5376),
        },
        OfferRefusal::Port { port: 2379 },
        OfferRefusal::NoSuchDisk {
            kind: "PATH".into(),
            wanted: Megabytes(5120),
        },
    ];
    refusals.into_iter().zip(1..).collect()
}

fn offers_refused() -> OffersRefused {
    let reserved = |service: Option<&str>| PortCause::Reserved {
        role: text("db"),
        service: service.map(text),
    };
    let kept = |awaits_approval| PortCause::Kept {
        pod: ONE,
        awaits_approval,
    };
    let causes = [
        PortCause::NotThere,
        PortCause::InUse { role: None },
        PortCause::InUse {
            role: Some(text("db")),
        },
        reserved(None),
        reserved(Some("etcd-prod")),
        PortCause::LeftOver,
        PortCause::OfPod(ONE),
        kept(false),
        kept(true),
    ];
    let ports = causes.map(|cause| ((2379, cause), vec![host()]));
    let failed = text("the reservation was not granted");
    OffersRefused {
        ports: ports.into(),
        failed: [(failed, vec![host()])].into(),
        needed: [2379, 2380],
        instead: Some(PortRange {
            begin: 31000,
            end: 32000,
        }),
        refusals: BTreeMap::from([(OfferRefusal::Taken, 1)]),
    }
}

fn reasons() -> Vec<WaitingReason> {
    use NotAdopted as N;
    use WaitingReason as R;
    let not_adopted = |why| R::NotAdopted { why };
    let update = PlanPart::phase(PlanName::Update, PhaseName::agents());
    let lacking = || text("412 MB of memory");
    let wanted = || text("512 MB of memory");
    vec![
        R::NoStore {
            why: text(
                "cannot reach the state store zk://10.0.0.1:2181/dcos-service-etcd",
            ),
        },
        R::Reconciling,
        not_adopted(N::HasScheduler(FrameworkId(text("5050-0001")))),
        not_adopted(N::SeveralFrameworks(text("5050-0001, 5050-0002"))),
        not_adopted(N::AgentsAway(text("10.0.0.3"))),
        not_adopted(N::VolumesMissing {
            volumes: text("etcd-1"),
            running: Some(FrameworkId(text("5050-0001"))),
        }),
        not_adopted(N::Hidden {
            what: "frameworks",
            principal: text("etcd-principal"),
        }),
        not_adopted(N::PlacesUnknown),
        not_adopted(N::SeveralClusters),
        not_adopted(N::NoAuthorities(FrameworkId(text("5050-0001")))),
        not_adopted(N::MoreMembers(5)),
        not_adopted(N::OtherEtcd {
            running: EtcdVersion::new(3, 5, 30),
            ours: EtcdVersion::new(3, 6, 1),
        }),
        R::NoOffer { since: NOW },
        R::AgentsNotListed,
        R::CollectingOffers { offers: 1 },
        R::CollectingOffers { offers: 3 },
        R::Uninstalling {
            hosts: vec![host()],
            lost: Vec::new(),
        },
        R::Uninstalling {
            hosts: Vec::new(),
            lost: vec![host()],
        },
        R::Uninstalled {
            left_behind: Vec::new(),
        },
        R::Uninstalled {
            left_behind: vec![host()],
        },
        R::CannotBePlaced {
            why: text("5 members are wanted, and one member an agent allows 3"),
            refusals: BTreeMap::new(),
        },
        R::OffersRefused(OffersRefused {
            refusals: refused(),
            ..OffersRefused::default()
        }),
        R::OffersRefused(offers_refused()),
        R::OwnResourcesNotOffered { hostname: host() },
        R::AgentUnreachable { hostname: host() },
        R::AgentDeactivated { hostname: host() },
        R::Interrupted {
            part: PlanPart::plan(PlanName::Recovery),
            by: text("alice"),
        },
        R::Paused { by: text("alice") },
        R::NotStarted {
            plan: PlanName::RollingRestart,
        },
        R::EarlierStep { pod: ONE },
        R::AwaitsApproval { part: update },
        R::NoCertificates {
            why: text("the clocks of the agent and of the scheduler differ by 40 days"),
        },
        R::OneAtATime { busy: ONE },
        R::WaitingForOthers {
            why: Cause::NotVoter(ONE),
        },
        R::StopWouldCostQuorum {
            healthy_without: 1,
            voters: 3,
        },
        R::OtherFounders {
            pods: vec![ONE, PodIndex(2)],
        },
        R::TryingOptions { not_had: None },
        R::TryingOptions {
            not_had: Some(text("404 Not Found")),
        },
        R::UpdateFailed {
            why: text("etcd ended 3 times in a row"),
            went_back: true,
        },
        R::UpdateFailed {
            why: text("etcd ended 3 times in a row"),
            went_back: false,
        },
        R::BeforeAnotherEtcd {
            why: Cause::TakingSnapshot,
        },
        R::NoRoomToGrow {
            pod: ONE,
            hostname: host(),
            wanted: wanted(),
            lacking: lacking(),
        },
        R::NoPlaceToMove {
            hostname: host(),
            wanted: wanted(),
            lacking: lacking(),
            refusals: Box::default(),
        },
        R::RoomUnknown { hostname: host() },
        R::Growing {
            hostname: host(),
            wanted: wanted(),
        },
        R::LookingElsewhere {
            seconds: 60,
            refusals: OffersRefused::default(),
        },
        R::NoAgentLeft {
            hostname: Some(host()),
        },
        R::NoAgentLeft { hostname: None },
        R::MembershipUnsettled {
            why: Cause::Said(text("waiting until etcd-1 has been healthy for 5 s")),
        },
        R::RemovalBlocked {
            why: Cause::FoundersForm,
        },
        R::Launching {
            phase: text("preparing"),
        },
        R::Stopping,
        R::NotHealthy {
            why: text("the member is catching up with the leader"),
        },
        R::BackOff {
            until: NOW,
            failures: 1,
            last: text("TASK_FAILED"),
        },
        R::DataBehind {
            why: text("the log ends at 84, and had reached 107"),
            failures: 1,
        },
        R::DataDamaged {
            why: text("wal: crc mismatch"),
            failures: 3,
        },
        R::AbandoningBirth {
            why: text("etcd-1: the agent is gone"),
        },
        R::NoQuorum {
            what: text("1 of 3 voters are up, and 2 are needed"),
        },
        R::ShutOut {
            is_served: true,
            members: text("etcd-0 (no route to host)"),
        },
        R::ShutOut {
            is_served: false,
            members: text("etcd-0 (no route to host)"),
        },
        R::DataDiffers {
            why: Cause::Said(text(
                "the members' data differs at revision 7, and no majority agrees. Stop \
                 writing, and decide whose data is right",
            )),
        },
        R::Maintenance {
            what: Cause::Compacting,
        },
        R::NoSpace {
            what: text("the database is full, and etcd refuses writes"),
        },
    ]
}

fn causes() -> Vec<Cause> {
    use Cause as C;
    vec![
        C::NotHealthy(ONE),
        C::Unproved(ONE),
        C::NotVoter(ONE),
        C::NotAsked(ONE),
        C::Silent(text("connection refused")),
        C::Paused(ONE),
        C::Restarting(ONE),
        C::JoiningOrLeaving(ONE),
        C::Leaving(ONE),
        C::LastReplacement,
        C::ChangeNotShown,
        C::NoMemberList,
        C::FoundersForm,
        C::TakingSnapshot,
        C::AskingEtcd(text("enable the downgrade to 3.5")),
        C::Compacting,
        C::PlaceGone,
        C::OldMemberStays,
    ]
}

fn refusals() -> Vec<CommandRefusal> {
    use CommandRefusal as R;
    let quorum = || WouldLoseQuorum {
        left: 1,
        voters: 3,
        paused: vec![PodIndex(0)],
        down: vec![PodIndex(2)],
    };
    let replace = [
        ReplaceRefusal::OnlyVoter,
        quorum().into(),
        ReplaceRefusal::NotFormed,
        ReplaceRefusal::Paused(ONE),
        ReplaceRefusal::BeingReplaced(ONE),
        ReplaceRefusal::RecoveryPaused,
        ReplaceRefusal::NowhereElse,
    ];
    let cancel = [CancelRefusal::NotReplaced, CancelRefusal::TooLate];
    let pause = [
        PauseRefusal::NotFormed,
        quorum().into(),
        PauseRefusal::Leaving,
    ];
    let maintain = [
        MaintenanceRefusal::NotFormed,
        MaintenanceRefusal::NoVoter(ONE),
        MaintenanceRefusal::SpaceIsOfAll,
    ];
    let mut all = vec![
        R::UnknownPod(ONE),
        R::Restart(ONE, quorum()),
        R::NoStore(text("cannot reach the state store")),
        R::Uninstalled,
        R::OtherService(text("etcd")),
        R::NoAuthorities(text("cannot use /etc/etcd/ca.key: No such file")),
        R::OtherTarget(TargetId("t2".into())),
        R::ReservationInUse(ReservationId("r1".into())),
    ];
    all.extend(replace.map(|why| R::Replace(ONE, why)));
    all.extend(cancel.map(|why| R::CancelReplace(ONE, why)));
    all.extend(pause.map(|why| R::Pause(ONE, why)));
    all.extend(maintain.map(R::Maintain));
    let agent = [
        AgentRefusal::NothingThere(host()),
        AgentRefusal::Answers(ONE),
        AgentRefusal::NotItsTurn(Cause::JoiningOrLeaving(ONE)),
        AgentRefusal::Stays {
            pod: ONE,
            why: quorum().to_string(),
        },
    ];
    all.extend(agent.map(R::Agent));
    let needed = [
        HostNeeded::HasMember(ONE),
        HostNeeded::HasStopped(ONE),
        HostNeeded::NotMoved {
            pod: ONE,
            why: text("no offer is suitable. Add an agent, and try again"),
        },
        HostNeeded::HasKeptVolume(ONE),
        HostNeeded::NotListed(host()),
        HostNeeded::NothingListed,
        HostNeeded::Moves {
            pod: ONE,
            why: Some(WaitingReason::Stopping.to_string()),
        },
        HostNeeded::HasOldVolume(ONE),
        HostNeeded::HasReservation(ReservationId("r1".into())),
        HostNeeded::NothingReported,
        HostNeeded::OthersNotHealthy(Cause::NotHealthy(ONE)),
    ];
    all.extend(needed.map(R::HostNeeded));
    all
}

fn answers() -> Vec<Refusal> {
    use Refusal as R;
    vec![
        R::NoToken,
        R::WrongToken,
        R::NotForData,
        R::TokenNotChecked,
        R::NoTls,
        R::BadBody(text("missing field `name` at line 1 column 2")),
        R::NoCertificate(text("cannot use /etc/etcd/ca.key: No such file")),
        R::ReadOnlyToken,
        R::WebPage,
        R::OtherSite,
        R::NoSuchPath(text("/v1/nothing")),
        R::NoSuchMethod,
        R::NoSuchPlanCommand(text("jump"), text("start, stop")),
        R::BadSince,
        R::BadLastEventId,
        R::BadPod(text("`etcd` is not a pod such as etcd-1.")),
        R::TooManyFollowers,
        R::Stopping,
        R::TooManyCommands,
        R::Unconfirmed(20),
        R::Timeout(25),
        R::Store,
        R::Command(CommandRefusal::UnknownPod(ONE)),
        R::TargetContested,
        R::OtherRelease(text("t1"), text("unknown option")),
        R::SnapshotsBusy(2),
        R::NoData,
        R::NoSnapshot(text("etcd-1 does not answer")),
        R::NoMaster(text("10.0.0.1:5050 refused GET_AGENTS with status 403")),
        R::NotUnused(text("r1")),
        R::Log(NoLog::NotLaunched(ONE)),
        R::Log(NoLog::Deleted(ONE, host())),
        R::Log(NoLog::NotListed),
        R::Log(NoLog::Away(host())),
        R::Log(NoLog::Credential(host())),
        R::Log(NoLog::Forbidden(host())),
        R::Log(NoLog::Unreadable(host(), text("timed out"))),
        R::Log(NoLog::Late(host(), 10)),
        R::Log(NoLog::BadMark),
        R::Backup(NoBackup::Busy(text("20261218-014000"))),
        R::Backup(NoBackup::StillReading(text("s3://backups"))),
        R::Backup(NoBackup::NotSaved(vec![text("etcd-1: permission denied")])),
        R::Keys(NoKeys::Busy),
        R::BadFormat,
        R::NoSuchProgram,
        R::ProgramChanged,
    ]
}

fn events() -> Vec<What> {
    let member_id = || text("b1");
    let cluster_id = || text("c1");
    let (agent_id, host) = (|| text("S1"), || text("10.0.0.3"));
    let task_id = || text("etcd__etcd-1-node__1");
    vec![
        What::SchedulerStarted {
            version: text("0.1.0"),
        },
        What::ServiceAdopted {
            pods: vec![text("etcd-0"), text("etcd-1")],
        },
        What::SubscriptionGained { framework_id: None },
        What::SubscriptionLost,
        What::OperatorRequest {
            request: text("replace etcd-1"),
            taken: true,
        },
        What::OperatorRequest {
            request: text("replace etcd-1"),
            taken: false,
        },
        What::PlacementChosen {
            agent_id: agent_id(),
            host: host(),
        },
        What::ReservationFailed {
            agent_id: agent_id(),
            host: host(),
        },
        What::PlacementLost {
            agent_id: agent_id(),
            host: host(),
        },
        What::Launched {
            task_id: task_id(),
            host: host(),
        },
        What::StopAsked { task_id: task_id() },
        What::TaskStatus {
            task_id: task_id(),
            state: text("TASK_RUNNING"),
            reported: Some(text("etcd 3.5.30 answers")),
        },
        What::MemberAdded {
            member_id: member_id(),
        },
        What::MemberPromoted {
            member_id: member_id(),
        },
        What::MemberLeaves {
            goes_on_as: text("etcd-1-leaving"),
        },
        What::MemberLost {
            member_id: member_id(),
        },
        What::MemberRemoved {
            member_id: member_id(),
        },
        What::LeaderMoved {
            from: Some(text("etcd-0")),
            to: text("etcd-1"),
        },
        What::LeaderMoved {
            from: None,
            to: text("etcd-1"),
        },
        What::WaitingChanged {
            code: Some(text("no_offer")),
        },
        What::WaitingChanged { code: None },
        What::Defragmented {
            bytes_before: 900 << 20,
            bytes_after: 20 << 20,
        },
        What::ClusterForming {
            cluster_id: cluster_id(),
        },
        What::ClusterFormed {
            cluster_id: cluster_id(),
        },
        What::BirthAbandoned {
            cluster_id: cluster_id(),
        },
        What::Unknown,
    ]
}

fn source(path: &str) -> String {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join(path);
    std::fs::read_to_string(path).unwrap()
}

/// Fails when a kind is added that has no sample.
#[track_caller]
fn check_that_all_are_here<Kind>(samples: &[Kind], written_in: &str) {
    let mut kinds: Vec<_> = samples.iter().map(discriminant).collect();
    kinds.dedup();
    let source = source(written_in);
    let written =
        source.matches("#[error(").count() - source.matches("\n    Said").count();
    assert_eq!(kinds.len(), written, "samples of {written_in}");
}

/// The sentences of a macro of the planner, each behind its code if it has one.
fn written_in_place(path: &Path, name: &str) -> Vec<String> {
    if let Ok(entries) = std::fs::read_dir(path) {
        return entries
            .flat_map(|it| written_in_place(&it.unwrap().path(), name))
            .collect();
    }
    let source = std::fs::read_to_string(path).unwrap();
    let sentence = |call: &str| {
        let mut parts = call.split('"');
        let code = parts.next().unwrap().trim().replace(',', ": ");
        let lines = parts.next().unwrap().split("\\\n").map(str::trim_start);
        code + &lines.collect::<String>()
    };
    source
        .split(&format!("{name}!("))
        .skip(1)
        .map(sentence)
        .collect()
}

/// Whether a line is this sentence, with something in each pair of braces.
fn is_example(line: &str, sentence: &str) -> bool {
    let Some((fixed, rest)) = sentence.split_once('{') else {
        return line == sentence;
    };
    let (_, rest) = rest.split_once('}').unwrap();
    let Some(line) = line.strip_prefix(fixed) else {
        return false;
    };
    (0..=line.len())
        .filter_map(|at| line.get(at..))
        .any(|end| is_example(end, rest))
}

/// A paragraph of the page, in its order. For a sentence that is written in place the page has
/// examples, which stay as long as they fit.
fn with_those_in_place(
    samples: impl Iterator<Item = String>,
    name: &str,
    paragraph: usize,
) -> Vec<String> {
    let planner = Path::new(env!("CARGO_MANIFEST_DIR")).join("../crates/planner/src");
    let all: Vec<String> = samples.chain(written_in_place(&planner, name)).collect();
    let page = source("src/sentences.txt");
    let old = page.split("\n\n").nth(paragraph).unwrap().lines();
    let old: Vec<&str> = old
        .filter(|line| all.iter().any(|it| is_example(line, it)))
        .collect();
    let new = all
        .iter()
        .filter(|it| !old.iter().any(|line| is_example(line, it)));
    old.iter().copied().map(text).chain(new.cloned()).collect()
}

fn page() -> String {
    let (reasons, causes, answers) = (reasons(), causes(), answers());
    check_that_all_are_here(&answers, "src/http/refusal.rs");
    check_that_all_are_here(&reasons, "../crates/planner/src/words.rs");
    check_that_all_are_here(&causes, "../crates/planner/src/words/cause.rs");
    let parts = [
        (
            "Why a pod or the service waits",
            with_those_in_place(
                reasons.iter().map(|it| format!("{}: {it}", it.code())),
                "waits",
                1,
            ),
        ),
        (
            "Causes",
            with_those_in_place(causes.iter().map(Cause::to_string), "cause", 3),
        ),
        (
            "Refused commands",
            refusals().iter().map(CommandRefusal::to_string).collect(),
        ),
        (
            "Refused requests",
            answers.iter().map(Refusal::to_string).collect(),
        ),
        (
            "Events",
            events()
                .iter()
                .map(|what| sentence(Some(ONE), what))
                .collect::<Vec<_>>(),
        ),
    ];
    let parts = parts.map(|(title, lines)| format!("{title}\n\n{}\n", lines.join("\n")));
    parts.join("\n")
}

#[test]
fn one_page_has_all_sentences() {
    let found = page();
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("src/sentences.txt");
    if std::env::var_os("ETCD_WRITE_GOLDENS").is_some() {
        std::fs::write(&path, &found).unwrap();
    }
    let expected = std::fs::read_to_string(&path).unwrap_or_default();
    assert_eq!(
        found, expected,
        "if the new sentences are right, run the test with ETCD_WRITE_GOLDENS=1"
    );
}

#[test]
fn sentences_are_short_and_plain() {
    let mut faults = Vec::new();
    for line in page().lines() {
        // Lists of refusals have a part for each.
        for sentence in line.split([';', ':']).flat_map(|part| part.split(". ")) {
            let words = sentence.split_whitespace().count();
            if words > MOST_WORDS {
                faults.push(format!("{words} words: {sentence}"));
            }
        }
        let vague = VAGUE.iter().filter(|vague| line.contains(**vague));
        faults.extend(vague.map(|vague| format!("{vague:?}: {line}")));
    }
    assert!(faults.is_empty(), "{}", faults.join("\n"));
}
