//! `/v1/diagnostic`: what members answer at this moment.

use std::time::{Duration, Instant};

use axum::extract::State;
use axum::response::Response;
use etcd_admin::{CallLimits, Member, MemberStatus};
use etcd_api::backups::Staging;
use etcd_api::diagnostic::{
    Diagnostic, DiskLatency, EndpointHash, EndpointHealth, EndpointStatus, Header,
    KeysHash, ListedMember, LogEntry, MemberList, MemberStatus as Said, SilentMember,
};
use etcd_api::requests::service::GetDiagnostic;
use etcd_launch::{LogPosition, SlotName};
use etcd_planner::model::observed::DiskRoom;
use futures_util::future::join_all;

use super::{ApiState, Authorized, answer, certificates, status};
use crate::adapters::members::client::{self, Client};
use crate::adapters::members::probing::running_members;
use crate::state::clock;
use crate::state::published::Published;
use etcd_api::backup_id::LATEST;

const LIMITS: CallLimits = CallLimits {
    connect: Duration::from_secs(1),
    local: Duration::from_secs(2),
    quorum: Duration::from_secs(5),
    hash: Duration::from_secs(5),
};

/// What a member says.
struct Answers {
    pod: SlotName,
    health: EndpointHealth,
    status: Option<MemberStatus>,
    members: Vec<Member>,
    disk: DiskLatency,
}

pub(crate) fn staging(published: &Published) -> Staging {
    match published.staging.clone() {
        Ok(bytes) => Staging::UpToBytes(bytes),
        Err(why) => Staging::NotPossible(why),
    }
}

pub(crate) async fn show(
    _: Authorized<GetDiagnostic>,
    State(state): State<ApiState>,
) -> Response {
    let published = state.published();
    let members = running_members(&published).into_iter();
    let asked = join_all(members.map(|(pod, url)| ask(&state.etcd_client, pod, url)));
    let (answers, newest_backup) = tokio::join!(asked, state.backups.show(LATEST));
    let newest = answers.iter().filter(|it| !it.members.is_empty());
    let newest = newest.max_by_key(|it| it.status.as_ref().map(|it| it.raft_index));
    let members = newest.map(|it| MemberList {
        header: it.status.as_ref().map(header).unwrap_or_default(),
        members: it.members.iter().map(listed).collect(),
    });
    let statuses = answers.iter().filter_map(|it| {
        Some(EndpointStatus {
            endpoint: it.health.endpoint.clone(),
            pod: it.pod.to_string(),
            status: said(it.status.as_ref()?),
            last_entry: published.disk_room.get(&it.pod).and_then(last_entry),
        })
    });
    let is_silent = |pod: &SlotName| {
        let mut answers = answers.iter();
        !answers.any(|it| it.pod == *pod && it.status.is_some())
    };
    let voters = published
        .status
        .health
        .serving
        .iter()
        .filter(|(pod, _)| is_silent(pod));
    let silent = voters.map(|(pod, known)| SilentMember {
        pod: pod.to_string(),
        serves: status::serves(known),
        last_entry: published.disk_room.get(pod).and_then(last_entry),
    });
    let hashes = published.hashes.iter().flat_map(|round| {
        round.hashes.iter().map(|(pod, seen)| EndpointHash {
            pod: pod.to_string(),
            hash_kv: KeysHash {
                hash: seen.hash,
                compact_revision: seen.compact_revision,
                hash_revision: round.revision,
            },
        })
    });
    answer::ok(&Diagnostic {
        at_ms: clock::now().0,
        status: statuses.collect(),
        silent: silent.collect(),
        members: members.unwrap_or_default(),
        hashes: hashes.collect(),
        certificates: certificates::all(&published),
        newest_backup: newest_backup.ok(),
        staging: Some(staging(&published)),
        disks: answers.iter().map(|it| it.disk.clone()).collect(),
        health: answers.into_iter().map(|it| it.health).collect(),
    })
}

async fn ask(client: &Client, pod: SlotName, url: String) -> Answers {
    let connect = client.connect_with(&url, LIMITS);
    let (client, metrics) =
        tokio::join!(connect, client::metrics(&client.tls, &url, LIMITS.local));
    let metrics = metrics.unwrap_or_default();
    let disk = DiskLatency {
        pod: pod.to_string(),
        log_p99_us: p99_us(&metrics, "etcd_disk_wal_fsync_duration_seconds"),
        database_p99_us: p99_us(&metrics, "etcd_disk_backend_commit_duration_seconds"),
    };
    let begun = Instant::now();
    let (read, status, members) = match client {
        Ok(client) => {
            let read = async {
                let read = client.linearizable_read().await;
                (read, begun.elapsed())
            };
            let known = client.members_as_this_one_knows();
            let (read, status, members) = tokio::join!(read, client.status(), known);
            (read, status.ok(), members.unwrap_or_default())
        }
        Err(error) => ((Err(error), begun.elapsed()), None, Vec::new()),
    };
    let (read, took) = read;
    Answers {
        pod,
        health: EndpointHealth {
            endpoint: url,
            health: read.is_ok(),
            took: format!("{:.1}ms", took.as_secs_f64() * 1000.0),
            error: read.err().map(|error| error.to_string()),
        },
        status,
        members,
        disk,
    }
}

fn last_entry(room: &DiskRoom) -> Option<LogEntry> {
    let LogPosition { term, index } = room.log_end?;
    Some(LogEntry { term, index })
}

fn header(status: &MemberStatus) -> Header {
    Header {
        cluster_id: status.cluster_id,
        member_id: status.member_id,
        revision: status.revision,
        raft_term: status.raft_term,
    }
}

fn said(status: &MemberStatus) -> Said {
    Said {
        header: header(status),
        version: status.version.clone(),
        db_size: status.db_size,
        db_size_in_use: status.db_size_in_use,
        leader: status.leader.unwrap_or_default(),
        raft_index: status.raft_index,
        raft_applied_index: status.raft_applied_index,
        raft_term: status.raft_term,
        is_learner: status.is_learner,
        errors: status.errors.clone(),
    }
}

fn listed(member: &Member) -> ListedMember {
    ListedMember {
        id: member.id,
        name: member.name.clone(),
        peer_urls: member.peer_urls.clone(),
        client_urls: member.client_urls.clone(),
        is_learner: member.is_learner,
    }
}

/// The limit that 99 of 100 values of a histogram keep. `None` without values, or if more are above
/// all limits.
fn p99_us(metrics: &str, histogram: &str) -> Option<u64> {
    let buckets = metrics.lines().filter_map(|line| {
        let line = line
            .strip_prefix(histogram)?
            .strip_prefix("_bucket{le=\"")?;
        let (limit, count) = line.split_once("\"} ")?;
        Some((limit.parse::<f64>().ok()?, count.parse::<f64>().ok()?))
    });
    let buckets: Vec<(f64, f64)> = buckets.collect();
    let all = buckets
        .last()
        .map(|(_, count)| *count)
        .filter(|it| *it > 0.0)?;
    let (limit, _) = buckets
        .into_iter()
        .find(|(_, count)| *count >= all * 0.99)?;
    let limit = Duration::try_from_secs_f64(limit).ok()?;
    u64::try_from(limit.as_micros()).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn percentiles() {
        let check = |buckets: &[(&str, u32)], expected: Option<u64>| {
            let lines = buckets.iter().map(|(le, count)| {
                format!("disk_seconds_bucket{{le=\"{le}\"}} {count}\n")
            });
            let text =
                format!("other 1\n{}disk_seconds_sum 3\n", lines.collect::<String>());
            assert_eq!(p99_us(&text, "disk_seconds"), expected, "{text}");
        };
        check(&[("0.001", 5), ("0.002", 99), ("+Inf", 100)], Some(2000));
        check(&[("0.001", 98), ("0.002", 98), ("+Inf", 100)], None);
        check(&[("0.001", 0), ("+Inf", 0)], None);
        check(&[], None);
    }
}
