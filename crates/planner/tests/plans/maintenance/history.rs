//! Tests of the option `etcd.reclaim_history`, with simulated clients that write at different
//! rates.

use std::collections::VecDeque;
use std::time::Duration;

use etcd_planner::model::effect::CompactionScope;
use etcd_planner::model::observation::{MonotonicTime, Observation};
use etcd_planner::model::revisions::HistoryReading;

use super::*;

const QUOTA: u64 = 2048 * MIB;

/// How many seconds a simulated call to etcd takes.
const CALL_SECONDS: u64 = 3;

/// A simulated client that writes `revisions` revisions per second, each of `bytes` bytes.
#[derive(Clone, Copy)]
struct Writer {
    revisions: u64,
    bytes: u64,
    /// Whether each write creates a new key, whose space no compaction can free.
    creates_keys: bool,
}

const IDLE_WRITER: Writer = Writer::filling_quota_in(1, 0);

impl Writer {
    /// Creates a writer that fills the quota in `seconds`, with `revisions` revisions per second.
    const fn filling_quota_in(seconds: u64, revisions: u64) -> Self {
        let bytes = match revisions {
            0 => 0,
            _ => QUOTA / seconds / revisions,
        };
        Writer {
            revisions,
            bytes,
            creates_keys: false,
        }
    }

    fn creating_keys(self) -> Self {
        Writer {
            creates_keys: true,
            ..self
        }
    }
}

/// A simulated three-member cluster with one key space, together with the scheduler's planner.
struct Cluster {
    planner: Cared,
    second: u64,
    /// For each revision after `oldest`: the second in which it was written, and how many bytes
    /// compacting it frees.
    history: VecDeque<(u64, u64)>,
    oldest_revision: i64,
    bytes_in_use: u64,
    file_sizes: [u64; 3],
    leader: MemberId,
    has_alarm: bool,
    /// The newest revision that the continuous backup has stored, if there is such a backup.
    backed_up_revision: Option<i64>,
    is_restoring_prefix: bool,
    compaction_fails: bool,
    bytes_written: u64,
    refused_seconds: u64,
    /// For each compaction that ran to prevent NOSPACE, the age in seconds of the newest revision
    /// that it deleted.
    compaction_ages: Vec<u64>,
    automatic_rounds: u32,
    failed_compactions: u32,
}

impl Cluster {
    fn new() -> Self {
        Cluster {
            planner: Cared::of(3),
            second: 0,
            history: VecDeque::new(),
            oldest_revision: 1,
            bytes_in_use: 0,
            file_sizes: [0; 3],
            leader: member_id(0),
            has_alarm: false,
            backed_up_revision: None,
            is_restoring_prefix: false,
            compaction_fails: false,
            bytes_written: 0,
            refused_seconds: 0,
            compaction_ages: Vec::new(),
            automatic_rounds: 0,
            failed_compactions: 0,
        }
    }

    fn newest_revision(&self) -> i64 {
        self.oldest_revision + i64::try_from(self.history.len()).unwrap()
    }

    fn run(&mut self, seconds: u64, writer: Writer) {
        for _ in 0..seconds {
            self.second += 1;
            self.planner.now = self.planner.now.plus(Duration::from_secs(1));
            self.write(writer);
            self.answer_calls();
            if self.second.is_multiple_of(2) {
                self.probe();
            }
            self.read_history();
            self.planner.turn();
        }
    }

    fn write(&mut self, writer: Writer) {
        for _ in 0..writer.revisions {
            self.has_alarm |= self.bytes_in_use + writer.bytes > QUOTA;
            if self.has_alarm {
                self.refused_seconds += 1;
                return;
            }
            let freed = if writer.creates_keys { 0 } else { writer.bytes };
            self.history.push_back((self.second, freed));
            self.bytes_in_use += writer.bytes;
            self.bytes_written += writer.bytes;
            self.file_sizes = self.file_sizes.map(|file| file.max(self.bytes_in_use));
        }
    }

    /// Compacts the history up to `revision`. Returns the age in seconds of the newest revision
    /// that was deleted.
    fn compact(&mut self, revision: i64) -> u64 {
        let mut age = u64::MAX;
        while self.oldest_revision < revision {
            let (written_at, bytes) = self.history.pop_front().unwrap();
            self.oldest_revision += 1;
            self.bytes_in_use -= bytes;
            age = self.second - written_at;
        }
        age
    }

    fn answer_calls(&mut self) {
        let now = self.planner.now;
        for (id, call) in self.planner.model.in_flight.clone() {
            if now.since(call.since).as_secs() < CALL_SECONDS {
                continue;
            }
            let mut outcome = Outcome::Done;
            match call.effect {
                Effect::Compact { .. } if self.compaction_fails => {
                    self.failed_compactions += 1;
                    let why = "no answer in time".into();
                    outcome = Outcome::Failed { why };
                }
                Effect::Compact {
                    scope: CompactionScope::Before { revision },
                } => {
                    let age = self.compact(revision);
                    self.compaction_ages.push(age);
                }
                Effect::Compact {
                    scope: CompactionScope::Round { is_automatic, .. },
                } => {
                    self.compact(self.newest_revision());
                    self.automatic_rounds += u32::from(is_automatic);
                }
                Effect::Defragment { pod, .. } => {
                    self.file_sizes[usize::from(pod.pod().0)] = self.bytes_in_use;
                }
                Effect::MoveLeader { to, .. } => self.leader = to,
                Effect::Disarm { .. } => self.has_alarm = false,
                other => panic!("history is no reason to {other}"),
            }
            self.planner
                .model
                .apply(Event::EffectDone { id, outcome }, now);
        }
    }

    fn probe(&mut self) {
        let alarm = self.has_alarm.then_some("memberID:1 alarm:NOSPACE ");
        let (files, in_use, leader) = (self.file_sizes, self.bytes_in_use, self.leader);
        self.planner.all_say(|answer| {
            let pod = (0..3).find(|pod| member_id(*pod) == answer.member_id);
            answer.db_size_bytes = files[usize::from(pod.unwrap())];
            answer.db_size_in_use_bytes = in_use;
            answer.raft_term += u64::from(answer.leader != Some(leader));
            answer.leader = Some(leader);
            answer.errors = alarm.into_iter().map(str::to_owned).collect();
        });
    }

    fn read_history(&mut self) {
        let reading = HistoryReading {
            cluster_id: ClusterId(1),
            oldest_revision: self.oldest_revision,
            newest_revision: self.newest_revision(),
            last_backed_up_revision: self.backed_up_revision,
            is_restoring_prefix: self.is_restoring_prefix,
        };
        let now = MonotonicTime::new(self.planner.now, Duration::ZERO);
        self.planner
            .model
            .observe(Observation::History(reading), now, now);
    }

    /// Returns the number of compactions that ran to prevent NOSPACE, and the number of automatic
    /// maintenance rounds.
    fn compactions_and_rounds(&self) -> (usize, u32) {
        (self.compaction_ages.len(), self.automatic_rounds)
    }
}

#[test]
fn a_writer_that_takes_a_minute_writes_ten_quotas_without_nospace() {
    let (large, small) = (
        Writer::filling_quota_in(60, 1),
        Writer::filling_quota_in(60, 2000),
    );
    for writers in [[large; 2], [small; 2], [small, large], [large, small]] {
        let mut cluster = Cluster::new();
        for writer in writers {
            cluster.run(601, writer);
        }
        assert_eq!((cluster.refused_seconds, cluster.automatic_rounds), (0, 0));
        assert!(cluster.bytes_written >= 20 * QUOTA);
        // A watch that is a few seconds behind still finds its revisions.
        let youngest = cluster.compaction_ages.iter().min().unwrap();
        assert!(*youngest >= CALL_SECONDS, "{:?}", cluster.compaction_ages);
    }
}

#[test]
fn with_the_option_off_history_stops_writes() {
    let mut cluster = Cluster::new();
    cluster.planner.model.target.keeps_history = true;
    cluster.run(300, Writer::filling_quota_in(60, 1));
    assert!(cluster.has_alarm);
    assert_eq!(cluster.compactions_and_rounds(), (0, 0));
}

#[test]
fn a_faster_writer_gets_its_writes_back_each_time() {
    for seconds in [1, 5] {
        let mut cluster = Cluster::new();
        cluster.run(600, Writer::filling_quota_in(seconds, 10));
        assert!(
            cluster.automatic_rounds >= 9,
            "{}",
            cluster.automatic_rounds
        );
        assert!(cluster.bytes_written >= 9 * QUOTA);
        cluster.run(120, IDLE_WRITER);
        assert!(!cluster.has_alarm);
    }
}

#[test]
fn a_slow_writer_keeps_its_last_five_minutes() {
    for minutes in [10, 60] {
        let mut cluster = Cluster::new();
        cluster.run(2 * minutes * 60, Writer::filling_quota_in(minutes * 60, 1));
        assert_eq!(cluster.refused_seconds, 0);
        let youngest = cluster.compaction_ages.iter().min().unwrap();
        assert!(*youngest >= 300, "{:?}", cluster.compaction_ages);
    }
}

#[test]
fn a_continuous_backup_that_is_stuck_is_awaited_until_writes_would_stop() {
    let mut cluster = Cluster::new();
    cluster.backed_up_revision = Some(1);
    let writer = Writer::filling_quota_in(3000, 1);
    cluster.run(2550, writer);
    assert_eq!(cluster.compactions_and_rounds(), (0, 0));
    cluster.run(550, writer);
    assert_eq!(
        (cluster.compactions_and_rounds(), cluster.refused_seconds),
        ((1, 0), 0)
    );
}

#[test]
fn a_prefix_restore_is_awaited() {
    let mut cluster = Cluster::new();
    cluster.is_restoring_prefix = true;
    cluster.run(55, Writer::filling_quota_in(60, 1));
    cluster.run(600, IDLE_WRITER);
    assert_eq!(cluster.compactions_and_rounds(), (0, 0));
    cluster.is_restoring_prefix = false;
    cluster.run(10, IDLE_WRITER);
    assert_eq!(cluster.compactions_and_rounds(), (1, 0));
}

#[test]
fn live_keys_are_not_compacted_in_a_loop() {
    let mut cluster = Cluster::new();
    let writer = Writer::filling_quota_in(100, 10).creating_keys();
    cluster.run(80, writer);
    // A new revision is written every second, so there is always an older half of the history that
    // could be compacted.
    cluster.run(3600, Writer::filling_quota_in(1_000_000, 1));
    assert_eq!(cluster.compactions_and_rounds(), (1, 0));

    cluster.run(3600, writer);
    let (compactions, rounds) = cluster.compactions_and_rounds();
    assert!(cluster.has_alarm && compactions <= 3, "{compactions}");
    assert_eq!(rounds, 1);

    // An operator deletes half of the keys, so a compaction can free their space.
    cluster.history.push_back((cluster.second, QUOTA / 2));
    cluster.run(60, IDLE_WRITER);
    assert_eq!((cluster.has_alarm, cluster.automatic_rounds), (false, 2));
}

#[test]
fn history_on_top_of_many_live_keys_stops_no_writes() {
    let mut cluster = Cluster::new();
    cluster.run(650, Writer::filling_quota_in(1000, 100).creating_keys());
    cluster.run(1800, Writer::filling_quota_in(180, 1));
    assert_eq!((cluster.refused_seconds, cluster.automatic_rounds), (0, 0));
}

#[test]
fn a_client_that_compacts_is_left_alone_until_nospace() {
    let mut cluster = Cluster::new();
    let writer = Writer::filling_quota_in(60, 1);
    cluster.run(10, writer);
    cluster.compact(5);
    cluster.run(70, writer);
    assert!(cluster.refused_seconds > 0);
    cluster.run(3500, IDLE_WRITER);
    assert_eq!(
        (cluster.compactions_and_rounds(), cluster.has_alarm),
        ((0, 1), false)
    );

    // The client has not compacted for an hour, so the scheduler compacts again. The maintenance
    // round's compaction must not be mistaken for the client's.
    cluster.run(30, IDLE_WRITER);
    cluster.refused_seconds = 0;
    cluster.run(120, writer);
    assert_eq!(cluster.refused_seconds, 0);
}

#[test]
fn an_operator_who_frees_space_is_no_client_that_compacts() {
    let mut cluster = Cluster::new();
    let writer = Writer::filling_quota_in(60, 1);
    cluster.run(10, writer);
    cluster.planner.ask(None, Some(0));
    cluster.run(300, writer);
    assert_eq!((cluster.refused_seconds, cluster.automatic_rounds), (0, 0));
}

#[test]
fn a_compaction_that_fails_is_retried_with_a_backoff() {
    let mut cluster = Cluster::new();
    cluster.compaction_fails = true;
    cluster.run(50, Writer::filling_quota_in(60, 1));
    cluster.run(1200, IDLE_WRITER);
    assert!(
        (5..15).contains(&cluster.failed_compactions),
        "{}",
        cluster.failed_compactions
    );
    cluster.compaction_fails = false;
    cluster.run(310, IDLE_WRITER);
    assert_eq!(cluster.compactions_and_rounds(), (1, 0));
}

#[test]
fn a_round_that_an_operator_has_stopped_stays_stopped() {
    let mut cluster = Cluster::new();
    cluster.run(8, Writer::filling_quota_in(1, 10));
    cluster.planner.tell("stop maintenance");
    cluster.run(3600, IDLE_WRITER);
    assert_eq!((cluster.has_alarm, cluster.automatic_rounds), (true, 1));
}

#[test]
fn a_round_that_has_not_compacted_ends_with_the_option() {
    let mut cluster = Cluster::new();
    cluster.compaction_fails = true;
    cluster.run(15, Writer::filling_quota_in(1, 10));
    assert!(cluster.planner.model.state.maintenance().open().is_some());
    cluster.compaction_fails = false;
    cluster.planner.model.target.keeps_history = true;
    cluster.run(300, IDLE_WRITER);
    assert_eq!(
        (cluster.oldest_revision, cluster.compactions_and_rounds()),
        (1, (0, 0))
    );
}

#[test]
fn a_raised_quota_clears_the_alarm_without_a_defragmentation() {
    for is_automatic in [true, false] {
        let mut cluster = Cluster::new();
        cluster.planner.model.target.keeps_history = !is_automatic;
        cluster.run(2, Writer::filling_quota_in(1, 10));
        if !is_automatic {
            cluster.planner.ask(None, Some(0));
        }
        cluster.run(CALL_SECONDS + 1, IDLE_WRITER);
        assert!(
            cluster.has_alarm && cluster.oldest_revision > 1,
            "{is_automatic}"
        );

        // An update that doubles the quota has restarted all members before the first
        // defragmentation.
        let model = &mut cluster.planner.model;
        model.target.tuning.quota_backend_bytes = 2 * QUOTA;
        let config = model.target.launch_config(model.target.tls);
        for slot in model.state.edit_slots().values_mut() {
            *slot.edit_launch_config() = Some(config.clone());
        }
        let files = cluster.file_sizes;
        cluster.run(CALL_SECONDS + 1, IDLE_WRITER);
        assert_eq!((cluster.has_alarm, cluster.file_sizes), (false, files));

        // The defragmentation still runs only if an operator has asked for it explicitly.
        cluster.run(120, IDLE_WRITER);
        assert_eq!(cluster.file_sizes == files, is_automatic);
        let round = cluster.planner.model.state.maintenance().round.clone();
        assert_eq!(round.unwrap().end.unwrap().why, None);
    }
}

#[test]
fn only_an_operator_frees_space_on_a_version_that_a_defragmentation_can_corrupt() {
    for (version, fixed_in) in [
        ("3.4.23", "3.4.38"),
        ("3.5.5", "3.5.23"),
        ("3.6.4", "3.6.5"),
    ] {
        let mut cluster = Cluster::new();
        cluster
            .planner
            .all_say(|answer| answer.version = version.into());
        cluster.run(600, Writer::filling_quota_in(1, 10));
        assert!(cluster.has_alarm, "{version}");
        assert_eq!(cluster.planner.model.state.maintenance().round, None);

        let decision = plan(&cluster.planner.model, &turn_at(cluster.planner.now));
        let advice = service_text(&cluster.planner.model, &decision).unwrap();
        for expected in [
            "defragment --free-space",
            &format!("upgrade to etcd {fixed_in}"),
        ] {
            assert!(advice.contains(expected), "{advice}");
        }

        cluster.planner.ask(None, Some(0));
        cluster.run(120, IDLE_WRITER);
        assert!(!cluster.has_alarm, "{version}");
    }
}

/// The bug etcd#22998 only does harm if the power fails as well, so it does not rule out an
/// automatic defragmentation.
#[test]
fn a_version_that_does_not_sync_its_directory_still_gets_its_writes_back() {
    let mut cluster = Cluster::new();
    cluster
        .planner
        .all_say(|answer| answer.version = "3.7.4".into());
    cluster.run(3, Writer::filling_quota_in(1, 10));
    cluster.run(120, IDLE_WRITER);
    assert_eq!((cluster.has_alarm, cluster.automatic_rounds), (false, 1));
}

/// Release 2.0.0 begins an automatic maintenance round on every etcd version, so a newer scheduler
/// can find such a round in progress.
#[test]
fn an_automatic_round_ends_before_it_defragments_an_unsafe_version() {
    let mut cluster = Cluster::new();
    cluster.run(4, Writer::filling_quota_in(1, 10));
    assert!(cluster.planner.model.state.maintenance().open().is_some());
    let files = cluster.file_sizes;
    cluster
        .planner
        .all_say(|answer| answer.version = "3.5.22".into());
    cluster.run(600, IDLE_WRITER);
    assert_eq!((cluster.has_alarm, cluster.file_sizes), (true, files));
    let round = cluster.planner.model.state.maintenance().round.clone();
    let why = round.unwrap().end.unwrap().why.unwrap();
    assert!(why.contains("fixed in 3.5.23"), "{why}");
}
