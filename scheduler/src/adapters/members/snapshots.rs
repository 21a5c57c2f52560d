//! Snapshots of all data: which member gives one, and how it is begun.

use std::sync::Arc;
use std::time::Duration;

use etcd_admin::EtcdError;
use etcd_admin::snapshot::SnapshotStream;
use etcd_launch::{ClusterId, MemberId, SlotName};
use etcd_planner::WaitingReason;
use etcd_planner::commands::operations::blocking;
use etcd_planner::commands::validation::ClusterStopped;
use etcd_planner::health::serving::{Serving, ServingWitness};
use etcd_planner::model::state::Membership;
use tokio::sync::mpsc;

use super::breaker::{Initiator, RequestPermit};
use super::client::{Client, Connection};
use super::growth::{self, SnapshotPurpose};
use crate::adapters::members::probing::running_members;
use crate::adapters::members::reading::{Readers, Reading};
use crate::state::freshness;
use crate::state::published::{Published, PublishedReceiver};
use crate::state::task::spawn_detached;
use etcd_backup_service::{Donors, MemberEndpoint};

/// How long a member may take to send the first data. Two members can be tried before
/// the client gives up.
const BEGUN_WITHIN: Duration = Duration::from_secs(12);

/// How long a whole snapshot may take. At a slow 10 MB/s, an hour is enough for 8 GB.
/// Meanwhile the database file of the member grows.
pub(crate) const ENDED_WITHIN: Duration = Duration::from_secs(3600);

/// Each has some ten kilobytes.
const PIECES_AHEAD: usize = 32;

fn are_left(published: &Published, donors: Donors) -> bool {
    donors == Donors::HealthyOrSurviving && published.status.health.healthy.is_empty()
}

/// How many members serve their executors, but do not answer the scheduler. If all followers do, the cluster would survive
/// a leader that fails under a snapshot.
fn serves_out_of_reach(published: &Published) -> usize {
    let voters = published.state.slots().iter().filter(|(_, slot)| {
        matches!(
            slot.membership(),
            Membership::InitialMember(_) | Membership::Voter(_)
        )
    });
    voters
        .filter(|(pod, _)| {
            matches!(
                published.status.health.serving.get(pod),
                Some(Serving::Observed(ServingWitness::Executor))
            )
        })
        .count()
}

/// Members that can provide a snapshot, best first: healthy followers, the most
/// up-to-date one first. The leader is asked only if it is the only voter, or [the only one within
/// reach](serves_out_of_reach).
fn sources(published: &Published, donors: Donors) -> Vec<MemberEndpoint> {
    let cluster = published.state.cluster();
    let Some(cluster_id) = cluster.reported_id().filter(|_| cluster.is_formed()) else {
        return Vec::new();
    };
    let voters = published.state.slots().values().filter_map(|pod| {
        let (Membership::InitialMember(enrolled) | Membership::Voter(enrolled)) =
            pod.membership()
        else {
            return None;
        };
        Some(enrolled.member_id)
    });
    let voters = voters.count();
    let leader_is_alone =
        voters == 1 || voters >= 3 && serves_out_of_reach(published) + 1 == voters;
    let applied = |pod: SlotName| {
        let answer = published.probes.get(&pod)?.answer.as_ref().ok()?;
        Some((answer.member_id, answer.raft_applied_index))
    };
    let are_left = are_left(published, donors);
    let mut sources: Vec<(u64, MemberEndpoint)> = running_members(published)
        .into_iter()
        .filter(|(pod, _)| are_left || published.status.health.healthy.contains(pod))
        .filter(|(pod, _)| !is_maintained(published, *pod))
        .filter_map(|(pod, url)| {
            let (member_id, applied) = applied(pod)?;
            let leads = published.status.health.leader == Some(member_id);
            let source = MemberEndpoint {
                pod,
                member_id,
                cluster_id,
                url,
            };
            let is_donor = match donors {
                Donors::Only(wanted) => pod == wanted,
                _ => !leads || leader_is_alone || are_left,
            };
            is_donor.then_some((applied, source))
        })
        .collect();
    sources.sort_by_key(|(applied, source)| (std::cmp::Reverse(*applied), source.pod));
    sources.into_iter().map(|(_, source)| source).collect()
}

/// The cluster state from which a snapshot's source is chosen, once the members have been probed.
///
/// An expired answer does not rule a member out, because [`begin`] checks its identity and its quorum anyway. So
/// backups continue while the state store hangs.
pub(crate) async fn source_candidates(published: &PublishedReceiver) -> Arc<Published> {
    freshness::wait_for_probes(published).await;
    Arc::clone(&published.borrow())
}

/// What operators are told if no member can be asked for a snapshot.
pub(crate) fn why_no_source(published: &Published) -> String {
    if !published.state.cluster().is_formed()
        && let Some(restore) = blocking::restore(&published.state)
    {
        return restore.to_string();
    }
    if let Some(stopped) = ClusterStopped::of(&published.state) {
        return stopped.to_string();
    }
    let mut unknown = Vec::new();
    for (pod, serving) in &published.status.health.serving {
        match serving {
            Serving::Unknown(_)
            | Serving::Observed(
                ServingWitness::Executor | ServingWitness::SchedulerAuthRejected,
            ) => unknown.push(pod.to_string()),
            Serving::NotServing(_) | Serving::Observed(ServingWitness::Scheduler) => {}
        }
    }
    if unknown.is_empty() {
        return "no follower is healthy".to_owned();
    }
    format!(
        "no follower is known to be healthy: the scheduler cannot check {}",
        unknown.join(", ")
    )
}

/// Members that can be watched, best first. The leader comes last.
pub(crate) fn watchable(published: &Published) -> Vec<MemberEndpoint> {
    let mut all = sources(published, Donors::Healthy);
    let pods = published.status.health.healthy.iter();
    let mut rest: Vec<_> = pods
        .flat_map(|pod| sources(published, Donors::Only(*pod)))
        .collect();
    rest.retain(|it| !all.contains(it));
    all.append(&mut rest);
    all
}

/// Whether a member can provide a snapshot now.
pub(crate) fn can_be_taken(published: &Published, donors: Donors) -> bool {
    !sources(published, donors).is_empty()
}

/// Whether it is being defragmented, or about to be: it would not answer.
fn is_maintained(published: &Published, pod: SlotName) -> bool {
    let reason = published.facts.waiting.get(&pod);
    matches!(reason, Some(WaitingReason::Maintenance { .. }))
}

/// The rest of a snapshot. A task of its own reads ahead, and ends the snapshot before the member's
/// database reaches its quota, even while the consumer is stuck.
pub(crate) struct GuardedStream {
    pieces: mpsc::Receiver<Result<Option<Vec<u8>>, EtcdError>>,
    url: String,
}

fn cancelled(url: &str, cause: &str) -> EtcdError {
    EtcdError::BadSnapshot {
        endpoint: url.to_owned(),
        problem: format!("it was cancelled, because {cause}"),
    }
}

impl GuardedStream {
    /// Also returns the first piece, and the length of the whole snapshot.
    pub(super) async fn open(
        member: Arc<Connection>,
        purpose: SnapshotPurpose,
    ) -> Result<(Self, Vec<u8>, u64), EtcdError> {
        let (mut stream, permit) = member.snapshot().await?;
        let first = stream.next().await?.unwrap_or_default();
        let length = stream.length();
        Ok((
            GuardedStream::start(stream, member, purpose, permit),
            first,
            length,
        ))
    }

    fn start(
        mut stream: SnapshotStream,
        member: Arc<Connection>,
        purpose: SnapshotPurpose,
        permit: RequestPermit,
    ) -> Self {
        let (sender, pieces) = mpsc::channel(PIECES_AHEAD);
        let url = member.url().to_owned();
        let length = stream.length();
        spawn_detached(async move {
            let (sender, url) = (&sender, member.url());
            let forward = async move {
                while let Some(piece) = stream.next().await? {
                    let sent = sender.send(Ok(Some(piece))).await;
                    sent.map_err(|_| cancelled(url, "its reader has gone"))?;
                }
                permit.succeeded().await;
                Ok(None)
            };
            let end = tokio::select! {
                end = forward => end,
                why = Box::pin(growth::wait_for_excessive_growth(&member, length, purpose)) => Err(cancelled(url, &why.to_string())),
            };
            let _ = sender.send(end).await;
        });
        GuardedStream { pieces, url }
    }

    /// As [`SnapshotStream::next`].
    pub(crate) async fn next(&mut self) -> Result<Option<Vec<u8>>, EtcdError> {
        let piece = self.pieces.recv().await;
        piece.ok_or_else(|| cancelled(&self.url, "its task has ended"))?
    }
}

/// A snapshot whose first piece is here.
pub(crate) struct Begun {
    pub(crate) stream: GuardedStream,
    /// Of the whole snapshot, in bytes.
    pub(crate) length: u64,
    pub(crate) first: Vec<u8>,
    pub(crate) revision: i64,
    pub(crate) version: String,
}

/// Begins a snapshot of the best member that can give one. Says why if there is none.
pub(crate) async fn begin_any(
    published: &Published,
    client: &Client,
    readers: &Readers,
    donors: Donors,
    initiator: Initiator,
) -> Result<(MemberEndpoint, Begun, Reading), String> {
    let client = client.on_behalf_of(initiator);
    let mut failures = Vec::new();
    let is_newest = !are_left(published, donors);
    for source in sources(published, donors) {
        let pod = source.pod;
        let reading = readers.begin(pod);
        let begun = Box::pin(begin(&client, &source, is_newest));
        match tokio::time::timeout(BEGUN_WITHIN, begun).await {
            Ok(Ok(begun)) => return Ok((source, begun, reading)),
            Ok(Err(EtcdError::NotSent { reason })) => return Err(reason),
            Ok(Err(error)) => failures.push(format!("{pod}: {error}")),
            Err(_) => failures.push(format!("{pod}: no answer within {BEGUN_WITHIN:?}")),
        }
    }
    if failures.is_empty() {
        failures.push(why_no_source(published));
    }
    Err(failures.join("; "))
}

/// Begins a snapshot of this very member. What a linearizable read from it has seen
/// it has applied, and what it has applied is in the snapshot. Without a quorum there is no such
/// read, and the snapshot has what the member has.
async fn begin(
    client: &Client,
    source: &MemberEndpoint,
    is_newest: bool,
) -> Result<Begun, EtcdError> {
    let client = client.connect(&source.url).await?;
    let status = client.member().await?.clone();
    let answers = (ClusterId(status.cluster_id), MemberId(status.member_id));
    if answers != (source.cluster_id, source.member_id) {
        return Err(EtcdError::BadEndpoint {
            endpoint: source.url.clone(),
            detail: format!(
                "member {} of cluster {} answers at this address",
                answers.1, answers.0
            ),
        });
    }
    let revision = match is_newest {
        true => client.linearizable_read().await?,
        false => status.revision,
    };
    let (stream, first, length) =
        GuardedStream::open(Arc::new(client), SnapshotPurpose::Copy).await?;
    Ok(Begun {
        length,
        stream,
        first,
        revision,
        version: status.version,
    })
}

/// `etcd-1-revision-4711.db`, with the service's name before it.
pub(crate) fn file_name(service: &str, pod: SlotName, revision: i64) -> String {
    let plain = |letter: char| match letter {
        'a'..='z' | 'A'..='Z' | '0'..='9' | '.' | '_' => letter,
        _ => '-',
    };
    let service: String = service.trim_matches('/').chars().map(plain).collect();
    format!("{service}-{pod}-revision-{revision}.db")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::samples;

    #[track_caller]
    fn check(published: &Published, expected: &[&str]) {
        let names = sources(published, Donors::Healthy).into_iter();
        let names: Vec<String> = names.map(|source| source.pod.to_string()).collect();
        assert_eq!(names, expected);
    }

    fn published() -> Published {
        let mut published = samples::published(&samples::healthy_model());
        for (index, applied) in [(0, 90), (1, 70), (2, 80)] {
            let probe = published.probes.get_mut(&SlotName::of(index)).unwrap();
            probe.answer.as_mut().unwrap().raft_applied_index = applied;
        }
        published.status.health.leader = Some(samples::member_id(0));
        published.status.health.healthy = (0..3).map(SlotName::of).collect();
        published
    }

    #[test]
    fn the_best_source_comes_first() {
        let mut published = published();
        check(&published, &["etcd-2", "etcd-1"]);
        published.status.health.leader = Some(samples::member_id(2));
        check(&published, &["etcd-0", "etcd-1"]);
        published.status.health.healthy.remove(&SlotName::of(0));
        check(&published, &["etcd-1"]);
        // The leader of three is spared, unless both others are known to serve.
        published.status.health.healthy.remove(&SlotName::of(1));
        for follower in [SlotName::of(0), SlotName::of(1)] {
            check(&published, &[]);
            published
                .status
                .health
                .serving
                .insert(follower, Serving::Observed(ServingWitness::Executor));
        }
        check(&published, &["etcd-2"]);
        published.state.edit_slots().remove(SlotName::of(0));
        check(&published, &[]);
        published.state.edit_slots().remove(SlotName::of(1));
        check(&published, &["etcd-2"]);
        published.probes.clear();
        check(&published, &[]);
    }

    #[test]
    fn after_a_loss_of_the_quorum_anyone_is_better_than_nobody() {
        let mut published = published();
        let names = |published: &Published| {
            let sources = sources(published, Donors::HealthyOrSurviving).into_iter();
            let names: Vec<String> = sources.map(|it| it.pod.to_string()).collect();
            names.join(" ")
        };
        assert_eq!(names(&published), "etcd-2 etcd-1");
        published.status.health.healthy.clear();
        assert_eq!(names(&published), "etcd-0 etcd-2 etcd-1");
        published.probes.remove(&SlotName::of(0));
        assert_eq!(names(&published), "etcd-2 etcd-1");
    }

    #[test]
    fn file_names_are_plain() {
        let name = file_name("/dept/etcd \"x\"", SlotName::of(1), 4711);
        assert_eq!(name, "dept-etcd--x--etcd-1-revision-4711.db");
    }
}
