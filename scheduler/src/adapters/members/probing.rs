//! Asking every running member's etcd, again and again, how it is.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use etcd_admin::EtcdError;
use etcd_launch::{ClusterId, MemberId, SlotName};
use etcd_planner::model::evidence::ClientCheckError;
use etcd_planner::model::observation::{MonotonicTime, Observation};
use etcd_planner::model::observed::{MemberAnswer, MemberSeen, NoAnswer, Probe};
use etcd_planner::model::programs::EtcdVersion;
use etcd_planner::waiting::{Cause, WaitingReason};
use tokio::sync::watch;
use tokio::task::{JoinError, JoinSet};
use tokio::time::Instant;

use super::client::{self, Client, answer_of_other_cluster};
use super::next_entry::UnblockingCommits;
use super::{client_check, describe_error, overload};
use crate::state::clock;
use crate::state::facts::FactSender;
use crate::state::published::Published;

/// Pause between rounds while something is not well. The planner often waits for such an answer, so
/// a round also begins when a launch or a task has changed.
const ROUND_WHILE_BUSY: Duration = Duration::from_secs(1);

/// Pause between rounds while a learner answers, or the leader or membership changes. The next step waits for a round.
const ROUND_IN_TRANSITION: Duration = Duration::from_millis(200);
/// Time from such a change to the next round: others often follow it.
const AFTER_A_CHANGE: Duration = Duration::from_millis(50);

/// Pause between rounds when all is well. The planner calls an answer fresh for
/// ten seconds, so several may fail before it changes its mind.
const ROUND_AT_REST: Duration = Duration::from_secs(2);

/// A connection is used for so long. A member that accepts no more clients still answers on an old one.
const CONNECTION_LASTS: Duration = Duration::from_secs(10);

/// Members agree on a leader that was named to them within this time.
const ELECTION: Duration = Duration::from_millis(200);

/// A member that hangs delays the answers of the others by no more than this.
const WAITS_FOR_OTHERS: Duration = Duration::from_millis(20);

/// A read that takes this long is a gap in service, although it succeeds. It is etcd's default election timeout.
const STALL: Duration = Duration::from_secs(1);

/// A scheduler in a new sandbox writes its own certificates within this time. A probe before that would blame the member.
const CERTIFICATES_WRITTEN_WITHIN: Duration = Duration::from_secs(15);

/// Probes until the loop is gone.
pub(crate) async fn probe_members(
    client: Client,
    mut published: watch::Receiver<Arc<Published>>,
    facts: FactSender,
) {
    let mut clients: BTreeMap<SlotName, Connection> = BTreeMap::new();
    let mut asked: BTreeSet<SlotName> = BTreeSet::new();
    let mut rounds: JoinSet<Round> = JoinSet::new();
    let mut next_entry = UnblockingCommits::default();
    let mut checked: BTreeMap<SlotName, Instant> = BTreeMap::new();
    let started = Instant::now();
    loop {
        let now = published.borrow_and_update().clone();
        let running = running_members(&now);
        let needs_entry = next_entry.is_due(&running);
        for (pod, url) in running {
            let awaits_certificates = started.elapsed() < CERTIFICATES_WRITTEN_WITHIN
                && client.tls.lacks_files(&url);
            if awaits_certificates || !asked.insert(pod) {
                continue;
            }
            let is_usable = |known: &Connection| {
                known.client.url() == url
                    && known.client.is_current()
                    && known.since.elapsed() < CONNECTION_LASTS
            };
            let known = clients.remove(&pod).filter(is_usable);
            // The check commits an entry. A member that has just come back has none that counts.
            let is_check_due = needs_entry
                || !now.status.health.healthy.contains(&pod)
                || checked
                    .get(&pod)
                    .is_none_or(|at| at.elapsed() >= client_check::INTERVAL);
            let round = ask(client.clone(), pod, url, known, is_check_due);
            rounds.spawn(async move {
                let (round, was_overloaded) =
                    overload::detect_overload(Box::pin(round)).await;
                Round {
                    was_overloaded,
                    ..round
                }
            });
        }
        let mut answers = now.probes.values().flat_map(|probe| &probe.answer);
        let is_in_transition =
            answers.any(|answer| answer.is_learner) || awaits_next_round(&now);
        let pause = match now.is_waiting() {
            true if is_in_transition => ROUND_IN_TRANSITION,
            true => ROUND_WHILE_BUSY,
            false => ROUND_AT_REST,
        };
        let round_ends = tokio::time::sleep(pause);
        tokio::pin!(round_ends);
        loop {
            tokio::select! {
                () = &mut round_ends => break,
                Some(first) = rounds.join_next(), if !rounds.is_empty() => {
                    let answers = with_others(finished(first), &mut rounds).await;
                    for round in answers {
                        let pod = round.pod;
                        asked.remove(&pod);
                        next_entry.record_probe(pod, &round.probe);
                        checked.extend(round.check.as_ref().map(|(began, _)| (pod, *began)));
                        round.report(&client).await;
                        clients.extend(round.connection.map(|connection| (pod, connection)));
                    }
                    if facts.is_closed() {
                        return;
                    }
                }
                changed = published.changed() => {
                    if changed.is_err() {
                        return;
                    }
                    let newest = published.borrow_and_update();
                    let soon = Instant::now() + AFTER_A_CHANGE;
                    let has_changed = (&newest.state, &newest.tasks) != (&now.state, &now.tasks)
                        || awaits_next_round(&newest) != awaits_next_round(&now);
                    if has_changed && soon < round_ends.deadline()
                    {
                        round_ends.as_mut().reset(soon);
                    }
                }
            }
        }
    }
}

/// Continues the panic of a probe. Its member would never be asked again, whereas a restart of the prober asks all.
fn finished<T>(probe: Result<T, JoinError>) -> Option<T> {
    match probe {
        Err(error) if error.is_panic() => std::panic::resume_unwind(error.into_panic()),
        probe => probe.ok(),
    }
}

fn awaits_next_round(published: &Published) -> bool {
    published.facts.waiting.values().any(|reason| {
        matches!(
            reason,
            WaitingReason::MovingLeader { .. }
                | WaitingReason::MembershipUnsettled {
                    why: Cause::MembershipChangeNotListed
                }
        )
    })
}

/// An answer, and those that come shortly after it. One turn of the event loop is enough for all of
/// them.
async fn with_others<T: 'static>(first: Option<T>, others: &mut JoinSet<T>) -> Vec<T> {
    let mut answers = Vec::from_iter(first);
    let until = Instant::now() + WAITS_FOR_OTHERS;
    while let Ok(Some(next)) = tokio::time::timeout_at(until, others.join_next()).await {
        answers.extend(finished(next));
    }
    answers
}

/// Pods with a live launch, and where their etcd listens for clients.
pub(crate) fn running_members(published: &Published) -> Vec<(SlotName, String)> {
    published
        .state
        .slots()
        .iter()
        .filter_map(|(index, pod)| {
            pod.launch().filter(|launch| launch.end.is_none())?;
            let placement = pod.placement()?;
            let scheme = published.client_scheme(pod);
            let (address, port) = (&placement.address, placement.needs.client_port);
            Some((index, format!("{scheme}://{address}:{port}")))
        })
        .collect()
}

/// A connection to a member.
struct Connection {
    client: client::Connection,
    since: Instant,
}

/// What one round has found out about a member.
struct Round {
    pod: SlotName,
    at: MonotonicTime,
    connection: Option<Connection>,
    probe: Probe,
    stall: Option<Duration>,
    /// Whether the scheduler itself has delayed the round, so that a failure says nothing about the member.
    was_overloaded: bool,
    /// When the client check began, and its result.
    check: Option<(Instant, Result<Option<i64>, ClientCheckError>)>,
}

impl Round {
    /// The probe comes last, so that a member which has just returned is not shown without its client check.
    async fn report(&self, client: &Client) {
        let mut observations = Vec::new();
        observations.extend(self.stall.map(|took| Observation::SlowRead(self.pod, took)));
        if let Some((_, result)) = &self.check {
            if let Ok(Some(revision)) = result {
                observations.push(Observation::Revision(*revision));
            }
            observations
                .push(Observation::ClientCheck(self.pod, result.clone().map(drop)));
        }
        observations.push(Observation::Probe(self.pod, self.probe.answer.clone()));
        if self.was_overloaded {
            observations = without_failures(self.pod, observations);
        }
        for observation in observations {
            client.report(self.at, observation).await;
        }
    }
}

/// Drops what would count against a member, and tells the planner so.
fn without_failures(
    pod: SlotName,
    mut observations: Vec<Observation>,
) -> Vec<Observation> {
    let before = observations.len();
    observations.retain(|observation| match observation {
        Observation::Probe(_, answer) => answer.as_ref().is_ok_and(|answer| {
            answer.linearizable || answer.is_learner || answer.leader.is_none()
        }),
        Observation::ClientCheck(_, result) => result.is_ok(),
        Observation::SlowRead(..) => false,
        _ => true,
    });
    let has_probe = observations
        .iter()
        .any(|seen| matches!(seen, Observation::Probe(..)));
    if observations.len() < before {
        observations.push(Observation::Overload);
    }
    if !has_probe {
        observations.push(Observation::ProbeDiscarded(pod));
    }
    observations
}

async fn ask(
    client: Client,
    pod: SlotName,
    url: String,
    known: Option<Connection>,
    is_check_due: bool,
) -> Round {
    // What it says was so at this moment or later.
    let at = clock::monotonic_time();
    let since = Instant::now();
    let connection = match known {
        Some(connection) => Ok(connection),
        None => client
            .connect(&url)
            .await
            .map(|client| Connection { client, since }),
    };
    let (connection, answer) = match connection {
        Ok(connection) => match settled_answer(&connection.client).await {
            // One that has led to another cluster would keep doing so.
            Ok(answer) => (answer.leader.and(Some(connection)), Ok(answer)),
            // A new connection next time: this one may be what is broken.
            Err(error) => (None, Err(error)),
        },
        Err(error) => (None, Err(error.to_string().into())),
    };
    let is_confirmed = answer.as_ref().is_ok_and(|it| it.linearizable);
    let stall = Some(since.elapsed()).filter(|took| is_confirmed && *took >= STALL);
    let mut check = None;
    if is_check_due && is_confirmed {
        check = Some((since, Box::pin(client_check::run(&client, &url)).await));
    }
    Round {
        pod,
        connection,
        at,
        probe: Probe {
            at: at.timestamp(),
            answer,
        },
        check,
        stall,
        was_overloaded: false,
    }
}

/// Asks a member that no state knows. `None` if it does not answer.
pub(crate) async fn ask_once(client: &Client, url: &str) -> Option<MemberAnswer> {
    settled_answer(&client.for_unknown_cluster().connect(url).await.ok()?)
        .await
        .ok()
}

/// Asks again after an election: without it, the move of a leader would look like a lost quorum.
async fn settled_answer(client: &client::Connection) -> Result<MemberAnswer, NoAnswer> {
    let started = Instant::now();
    let first = answer(client).await?;
    if first.linearizable || first.is_learner || started.elapsed() >= ELECTION {
        return Ok(first);
    }
    tokio::time::sleep(ELECTION).await;
    answer(client).await
}

async fn answer(client: &client::Connection) -> Result<MemberAnswer, NoAnswer> {
    let error = match read_answer(client).await {
        Ok(answer) => return Ok(answer),
        Err(error) => error,
    };
    if let Some(answer) = answer_of_other_cluster(&error) {
        return Ok(answer);
    }
    let is_refused = matches!(error, EtcdError::Permission { .. });
    let why = match Box::pin(client.underlying_http_status(&error)).await {
        Some(status) => format!("HTTP {status} on the client port, instead of gRPC"),
        None => describe_error(&error),
    };
    Err(NoAnswer {
        why,
        wants_user: is_refused && client.serves().await.is_ok(),
    })
}

/// A part of an answer that may be missing. One from another cluster spoils the whole answer.
fn optional<T>(part: Result<T, EtcdError>) -> Result<Option<T>, EtcdError> {
    match part {
        Err(error @ EtcdError::OtherCluster { .. }) => Err(error),
        part => Ok(part.ok()),
    }
}

async fn read_answer(client: &client::Connection) -> Result<MemberAnswer, EtcdError> {
    let status = client.status().await?;
    // A learner serves no linearizable read; its answer is still worth having.
    let confirmed = if status.leader.is_some() && !status.is_learner {
        optional(client.members().await)?
    } else {
        None
    };
    let linearizable = confirmed.is_some();
    let members = match confirmed {
        Some(members) => members,
        // Learners tell nobody.
        None => optional(client.members_as_this_one_knows().await)?.unwrap_or_default(),
    };
    Ok(MemberAnswer {
        cluster_id: ClusterId(status.cluster_id),
        member_id: MemberId(status.member_id),
        version: status.version,
        storage_version: status
            .storage_version
            .and_then(|it| EtcdVersion::parse(&it)),
        downgrade_to: status.downgrade_to.and_then(|it| EtcdVersion::parse(&it)),
        leader: status.leader.map(MemberId),
        raft_term: status.raft_term,
        raft_index: status.raft_index,
        raft_applied_index: status.raft_applied_index,
        db_size_bytes: status.db_size,
        db_size_in_use_bytes: status.db_size_in_use,
        is_learner: status.is_learner,
        errors: status.errors,
        // The member list was read behind a linearizable read.
        linearizable,
        members: members
            .into_iter()
            .map(|member| MemberSeen {
                member_id: MemberId(member.id),
                name: member.name,
                peer_urls: member.peer_urls,
                is_learner: member.is_learner,
            })
            .collect(),
    })
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt, AsyncWriteExt};

    use super::*;

    #[tokio::test]
    async fn the_error_of_a_probe_has_the_status_of_a_proxy() {
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let url = format!("http://{}", listener.local_addr().unwrap());
        let proxy = tokio::spawn(async move {
            while let Ok((mut stream, _)) = listener.accept().await {
                let response = b"HTTP/1.1 503 Service Unavailable\r\nContent-Length: 0\r\nConnection: close\r\n\r\n";
                let _ = stream.read(&mut [0; 4096]).await;
                let _ = stream.write_all(response).await;
                // Closing with unread data would reset the connection.
                tokio::spawn(async move { stream.read_to_end(&mut Vec::new()).await });
            }
        });
        let round =
            Box::pin(ask(Client::default(), SlotName::of(0), url, None, false)).await;
        proxy.abort();
        assert_eq!(
            round.probe.answer.unwrap_err().why,
            "HTTP 503 Service Unavailable on the client port, instead of gRPC"
        );
    }

    #[tokio::test]
    async fn answers_come_together_and_none_waits_for_a_member_that_hangs() {
        let mut others = JoinSet::new();
        others.spawn(async { "second" });
        others.spawn(std::future::pending());
        let answers = with_others(Some("first"), &mut others);
        let answers = tokio::time::timeout(Duration::from_secs(30), answers).await;
        assert_eq!(answers.expect("it waits for all"), ["first", "second"]);
        assert_eq!(others.len(), 1, "the last one may still answer");
    }

    #[test]
    fn a_timeout_during_an_overload_counts_against_no_member() {
        let pod = SlotName::of(0);
        let mut model = crate::samples::healthy_model();
        let answer = model.observed.probes_mut().next().unwrap().answer.clone();
        let slow = Observation::SlowRead(pod, STALL);
        let kept = without_failures(pod, vec![slow, Observation::Probe(pod, answer)]);
        assert!(
            matches!(
                kept[..],
                [Observation::Probe(_, Ok(_)), Observation::Overload]
            ),
            "{kept:?}"
        );
        let kept =
            without_failures(pod, vec![Observation::Probe(pod, Err("timeout".into()))]);
        assert!(
            matches!(
                kept[..],
                [Observation::Overload, Observation::ProbeDiscarded(_)]
            ),
            "{kept:?}"
        );
    }
}
