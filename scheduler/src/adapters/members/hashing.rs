//! Comparing what the members have: etcd itself compares only now and then, and not with
//! members that were down.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use etcd_admin::maintenance::is_hashed_quickly;
use etcd_admin::{CallLimits, EtcdError};
use etcd_launch::{MemberId, SlotName};
use etcd_planner::model::alarm::{Alarm, AlarmKind};
use etcd_planner::model::observation::Observation;
use etcd_planner::model::observed::HashSeen;
use etcd_planner::model::offer::TaskId;
use tokio::sync::watch;
use tokio::time::Instant;
use tracing::debug;

use super::client::{Client, Connection};
use super::{max_db_size_in_use, min_memory_limit_bytes};
use crate::adapters::members::probing;
use crate::state::clock;
use crate::state::facts::FactSender;
use crate::state::published::Published;

/// Pause between two comparisons while all members are healthy.
const PAUSE_AT_REST: Duration = Duration::from_secs(600);

/// The same while a member has a CORRUPT alarm, because clients cannot write then.
const PAUSE_WHILE_CORRUPT: Duration = Duration::from_secs(10);

/// etcd compares a restarted member only in some cases, so the scheduler does it. The
/// delay lets one comparison cover a whole rolling restart.
const AFTER_A_START: Duration = Duration::from_secs(30);

/// How often is looked whether that has changed.
const LOOK_AGAIN: Duration = Duration::from_secs(1);

/// Compares until the event loop ends.
pub(crate) async fn compare_members(
    client: Client,
    published: watch::Receiver<Arc<Published>>,
    facts: FactSender,
) {
    let mut schedule = Schedule::default();
    while !facts.is_closed() {
        tokio::time::sleep(LOOK_AGAIN).await;
        let now = published.borrow().clone();
        if now.store_failure().is_some() || !schedule.is_due(&now, Instant::now()) {
            continue;
        }
        let at = clock::monotonic_time();
        if let Some(hashes) = Box::pin(compare(&now, &client)).await {
            client.report(at, hashes).await;
        }
    }
}

/// When members are compared.
#[derive(Debug, Default)]
struct Schedule {
    last: Option<Instant>,
    /// The launches that members in good health are from.
    launches: BTreeSet<TaskId>,
    /// Since when there is one that has not been compared.
    started: Option<Instant>,
}

impl Schedule {
    /// Whether a comparison is due. The caller must then do it.
    fn is_due(&mut self, published: &Published, now: Instant) -> bool {
        let launches = launches_in_good_health(published);
        if !launches.is_subset(&self.launches) {
            self.started = Some(now);
        }
        self.launches.extend(launches);
        let pause = if is_corrupt(published) {
            PAUSE_WHILE_CORRUPT
        } else if fit_in_memory(published) {
            PAUSE_AT_REST
        } else {
            return false;
        };
        let since = |then: Instant| now.saturating_duration_since(then);
        let is_due = self.last.is_none_or(|last| since(last) >= pause)
            || self.started.is_some_and(|at| since(at) >= AFTER_A_START);
        // Two members can differ; one alone cannot.
        if !is_due || published.status.health.healthy.len() < 2 {
            return false;
        }
        self.last = Some(now);
        self.started = None;
        self.launches = launches_in_good_health(published);
        true
    }
}

fn launches_in_good_health(published: &Published) -> BTreeSet<TaskId> {
    let pods = published.status.health.healthy.iter();
    let launches = pods.filter_map(|pod| published.state.slots().get(*pod)?.launch());
    launches.map(|launch| launch.task_id.clone()).collect()
}

/// Larger databases are compared through snapshots, since a hash would stall their members.
pub(crate) fn fit_in_memory(published: &Published) -> bool {
    is_hashed_quickly(
        max_db_size_in_use(published),
        min_memory_limit_bytes(published),
    )
}

fn is_corrupt(published: &Published) -> bool {
    let answers = published.probes.values();
    let errors = answers.flat_map(|probe| probe.answer.iter().flat_map(|it| &it.errors));
    errors
        .filter_map(|error| Alarm::parse(error))
        .any(|alarm| alarm.kind == AlarmKind::Corrupt)
}

/// Asks every member for its hash at the newest revision that all of them have. None if
/// no member answers, or the hashes prove nothing.
async fn compare(published: &Published, client: &Client) -> Option<Observation> {
    let mut clients = Vec::new();
    for (pod, url) in probing::running_members(published) {
        if let Ok(client) = client.connect_with(&url, CallLimits::default()).await {
            clients.push((pod, client));
        }
    }
    let mut members = Vec::new();
    for (pod, client) in clients {
        if let Ok(status) = client.status().await {
            members.push((pod, client, status));
        }
    }
    // Each answers for its own newest revision, so the smallest is everybody's.
    let revision = members.iter().map(|(_, _, status)| status.revision).min()?;
    let mut hashes = BTreeMap::new();
    for (pod, client, status) in &members {
        match client.hash_kv(revision).await {
            Ok(hash) => {
                let seen = HashSeen {
                    member_id: MemberId(status.member_id),
                    hash: hash.hash,
                    compact_revision: hash.compact_revision,
                };
                hashes.insert(*pod, seen);
            }
            Err(EtcdError::NotSent { .. }) => return None,
            // It is still hashing, and a second stalled member would cost the quorum.
            Err(EtcdError::TimedOut { .. }) => break,
            Err(error) => debug!(%pod, %error, "the member gave no hash"),
        }
    }
    // The repair of a member that etcd has found corrupt needs the hashes of the others in any case.
    if !is_corrupt(published) && differ_after_compaction(&hashes) {
        let hashed = members.iter().filter(|(pod, ..)| hashes.contains_key(pod));
        let clients: Vec<_> = hashed.map(|(_, client, _)| client).collect();
        if have_no_keys(&clients, revision).await {
            return None;
        }
    }
    Some(Observation::Hashes(revision, hashes))
}

/// Whether two members with the same compaction have different hashes.
fn differ_after_compaction(hashes: &BTreeMap<SlotName, HashSeen>) -> bool {
    let mut compacted = hashes.values().filter(|it| it.compact_revision > 0);
    compacted.any(|one| {
        hashes.values().any(|other| {
            one.compact_revision == other.compact_revision && one.hash != other.hash
        })
    })
}

/// Whether none of these members has a key at the revision, so that their data is equal whatever their hashes are.
///
/// etcd leaves compacted revisions out of a hash only if at least one key exists (etcd: `kvHasher.WriteKeyValue`).
/// Otherwise the hash depends on how many of them the member has removed so far, which can take minutes.
async fn have_no_keys(members: &[&Connection], revision: i64) -> bool {
    for member in members {
        if !matches!(member.count_keys(revision).await, Ok(0)) {
            return false;
        }
    }
    true
}

#[cfg(test)]
mod tests {
    use etcd_launch::ClusterId;

    use super::*;
    use crate::etcd_process::Etcd;
    use crate::samples;

    /// Two servers with the same cluster ID stand in for members that have removed different compacted revisions so far.
    #[tokio::test]
    async fn different_hashes_count_only_while_a_key_exists() {
        let (one, other) = tokio::join!(Etcd::start("ours"), Etcd::start("ours"));
        let mut published = samples::published(&samples::healthy_model());
        let cluster = published.state.edit_cluster().edit_incarnation();
        cluster.cluster_id = ClusterId(one.client.status().await.unwrap().cluster_id);
        let ports = [one.port, one.port, other.port];
        for (slot, port) in published.state.edit_slots().values_mut().zip(ports) {
            let placement = slot.edit_placement();
            (placement.address, placement.needs.client_port) = ("127.0.0.1".into(), port);
        }
        let published = watch::Sender::new(Arc::new(published));
        let client = Client::without_store(&published.subscribe());
        let published = Arc::clone(&published.borrow());

        let mut writers = Vec::new();
        for (etcd, value) in [(&one, "one"), (&other, "other")] {
            let url = format!("http://127.0.0.1:{}", etcd.port);
            let mut writer = etcd_client::Client::connect([url], None).await.unwrap();
            writer.put("key", value, None).await.unwrap();
            writer.put("next", "same", None).await.unwrap();
            let limit = Duration::from_secs(60);
            etcd.client.compact_and_clear(2, limit).await.unwrap();
            writers.push(writer);
        }
        let compared = Box::pin(compare(&published, &client)).await;
        let Some(Observation::Hashes(_, hashes)) = compared else {
            panic!("a difference of keys is not reported");
        };
        assert!(differ_after_compaction(&hashes), "{hashes:?}");

        for writer in &mut writers {
            writer.delete("key", None).await.unwrap();
            writer.delete("next", None).await.unwrap();
        }
        assert!(Box::pin(compare(&published, &client)).await.is_none());
    }

    #[test]
    fn when_members_are_compared() {
        let begin = Instant::now();
        let mut model = samples::healthy_model();
        let mut schedule = Schedule::default();
        let healthy = |model: &etcd_planner::Model| {
            let mut published = samples::published(model);
            published.status.health.healthy = (0..3).map(SlotName::of).collect();
            published
        };
        let mut check = |model: &etcd_planner::Model, seconds: u64, expected: bool| {
            let now = begin + Duration::from_secs(seconds);
            let found = schedule.is_due(&healthy(model), now);
            assert_eq!(found, expected, "after {seconds} s");
        };
        check(&model, 0, true);
        check(&model, 1, false);
        check(&model, 599, false);
        check(&model, 600, true);
        let pod = model.state.edit_slots().get_mut(SlotName::of(1)).unwrap();
        pod.edit_launch().as_mut().unwrap().task_id = TaskId("anew".into());
        check(&model, 700, false);
        check(&model, 729, false);
        check(&model, 730, true);
        check(&model, 731, false);
        check(&model, 1329, false);
        check(&model, 1330, true);
    }

    #[test]
    fn clients_do_not_wait_for_a_database_to_be_read_from_the_disk() {
        let is_due = |megabytes: u64| {
            let mut published = samples::published(&samples::healthy_model());
            published.status.health.healthy = (0..3).map(SlotName::of).collect();
            published.target.needs.mem.0 = 1024;
            for answer in published.probes.values_mut().flat_map(|it| &mut it.answer) {
                answer.db_size_in_use_bytes = megabytes << 20;
            }
            Schedule::default().is_due(&published, Instant::now())
        };
        assert_eq!([256, 257].map(is_due), [true, false]);
    }

    #[test]
    fn one_member_is_compared_with_nobody() {
        let mut published = samples::published(&samples::healthy_model());
        published.status.health.healthy = [SlotName::of(0)].into();
        assert!(!Schedule::default().is_due(&published, Instant::now()));
    }
}
