//! The human-readable text of each event. The text uses the terms of etcd and Mesos; condition
//! codes appear only in the event's JSON.

#[cfg(test)]
mod tests;

use etcd_api::backups::name_some;
use etcd_api::events::What;
use etcd_conditions::Predicate;
use etcd_conditions::{Code, Severity};
use etcd_launch::SlotName;
use etcd_planner::health::alarms::megabytes;

/// Distinguishes situations that have the same event JSON, but need different texts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Detail {
    Compacting,
    Defragmenting,
    StoppingForRestore,
    VolumeRetained,
}

/// Returns the event's text, as one sentence for operators.
pub(crate) fn sentence(
    pod: Option<SlotName>,
    what: &What,
    detail: Option<Detail>,
) -> String {
    match what {
        What::SchedulerStarted { version } => format!("scheduler {version} started"),
        What::ServiceAdopted { pods } => {
            format!(
                "the scheduler took over {} without its state",
                pods.join(", ")
            )
        }
        What::SubscriptionGained { .. } => {
            "the scheduler connected to the Mesos master".to_owned()
        }
        What::SubscriptionLost => {
            "the scheduler lost its connection to the Mesos master".to_owned()
        }
        What::OperatorRequest { request, taken } => {
            let verdict = if *taken { "accepted" } else { "refused" };
            format!("request {verdict}: {request}")
        }
        What::UsersSwitched { on } => {
            format!(
                "authentication is {}",
                if *on { "enabled" } else { "disabled" }
            )
        }
        What::HistoryCompacted { revision } => {
            format!("the scheduler compacted the history before revision {revision}")
        }
        What::CompactionFailed => {
            "the scheduler could not compact the history, and retries".to_owned()
        }
        What::FreeSpaceStarted => {
            "the scheduler compacts all history and defragments the members".to_owned()
        }
        What::BackupDeleted { id } => format!("backup {id} was deleted"),
        What::BackupsLost { ids } => {
            format!("these backups are lost: {}", ids.join(", "))
        }
        What::OptionsChanged { options } => {
            format!("options changed: {}", options.join(", "))
        }
        What::BackupComplete { id } => format!("backup {id} is complete"),
        What::BackupFailed { id } => format!("backup {id} failed"),
        What::BackupVerified { id } => format!("backup {id} can be restored"),
        What::RestoreBegins { id } => {
            format!("backup {id} has passed its check for the restore")
        }
        What::UsersRestored { users, count } => format!(
            "the restored cluster gets the backup's users, with their passwords and roles: {}",
            name_some(users, *count)
        ),
        What::PartialRestoreEnded { id } => format!("the partial restore of {id} ended"),
        What::BackupNotVerified { id } => format!("backup {id} cannot be restored"),
        What::SecretChanged { option } => format!("the secrets in {option} changed"),
        What::BackupGap => "the continuous backup has a gap".to_owned(),
        What::BackupDue { .. } => "the continuous backup takes a full backup".to_owned(),
        What::BackupTrouble { .. } => "the backups need an operator".to_owned(),
        What::LeaderMoved { from, to } => match from {
            Some(from) => format!("the leader changed from {from} to {to}"),
            None => format!("{to} is the leader"),
        },
        What::ClusterForming { cluster_id } => {
            format!("cluster {cluster_id} is being formed")
        }
        What::ClusterFormed { cluster_id } => format!("cluster {cluster_id} has formed"),
        What::BirthAbandoned { cluster_id } => {
            format!("cluster {cluster_id} ends; a new cluster replaces it")
        }
        _ => {
            let subject = pod.map_or("the service".to_owned(), |pod| pod.to_string());
            sentence_about(&subject, what, detail)
        }
    }
}

fn sentence_about(subject: &str, what: &What, detail: Option<Detail>) -> String {
    match what {
        What::PlacementChosen { host, .. } => {
            format!("{subject} is placed on agent {host}")
        }
        What::ReservationFailed { host, .. } => {
            format!("{subject} could not reserve resources on agent {host}")
        }
        What::PlacementLost { host, .. } if detail == Some(Detail::VolumeRetained) => {
            format!("{subject} has left agent {host}, where its volume is retained")
        }
        What::PlacementLost { host, .. } => {
            format!("{subject} no longer has its reservation on agent {host}")
        }
        What::Launched { host, .. } => format!("{subject} is launched on agent {host}"),
        What::StopAsked { .. } => format!("{subject} is being stopped"),
        What::EtcdRestarted => format!("the executor of {subject} restarts etcd"),
        What::TaskStatus { state, .. } if state == "TASK_KILLED" => {
            format!("{subject} has stopped")
        }
        What::TaskStatus {
            state,
            reported: Some(reported),
            ..
        } => format!("{subject}: {state}, {reported}"),
        What::TaskStatus { state, .. } => format!("{subject}: {state}"),
        What::MemberAdded { member_id } => format!("{subject} is now member {member_id}"),
        What::MemberPromoted { member_id } => {
            format!("{subject} (member {member_id}) is now a voter")
        }
        What::MemberLeaves { goes_on_as } => {
            format!("{subject} gets a new member; the old member is now {goes_on_as}")
        }
        What::MemberLost { member_id } => {
            format!("{subject} lost the data of member {member_id}")
        }
        What::MemberRemoved { member_id } => {
            format!("member {member_id} of {subject} left the cluster")
        }
        What::Defragmented {
            bytes_before,
            bytes_after,
        } => format!(
            "{subject} was defragmented: the database had {} MB and now has {} MB",
            megabytes(*bytes_before),
            megabytes(*bytes_after)
        ),
        What::CertificateExpires { port, days } => format!(
            "{subject} has not renewed its certificate for {port}, which expires in {days} days"
        ),
        What::WaitingChanged { code: Some(code) } => {
            waiting_sentence(subject, code, detail)
        }
        What::FaultBegan { code, severity } => {
            fault_began_sentence(subject, code, *severity)
        }
        What::FaultEnded { code } => fault_ended_sentence(subject, code),
        What::WaitingChanged { code: None } => format!("{subject} is ready"),
        // The scheduler never emits `What::Unknown`. It only results from deserializing an event of
        // a newer release.
        _ => "unknown event".to_owned(),
    }
}

fn waiting_sentence(subject: &str, code: &str, detail: Option<Detail>) -> String {
    let predicate = match detail {
        Some(Detail::Compacting) => Predicate::Is("compacting"),
        Some(Detail::Defragmenting) => Predicate::Is("defragmenting"),
        Some(Detail::StoppingForRestore) => Predicate::Is("stopping for a restore"),
        Some(Detail::VolumeRetained) | None => Code::named(code)
            .declaration()
            .predicate
            .unwrap_or(Predicate::Is("waiting")),
    };
    format!("{subject} {}", predicate.holds_phrase())
}

fn fault_began_sentence(subject: &str, code: &str, severity: Severity) -> String {
    let fault = if severity == Severity::Serious {
        "a serious fault"
    } else {
        "a fault"
    };
    match Code::named(code).declaration().predicate {
        Some(predicate) => {
            format!("{subject} has {fault}: it {}", predicate.holds_phrase())
        }
        None => format!("{subject} has {fault}"),
    }
}

fn fault_ended_sentence(subject: &str, code: &str) -> String {
    let ended = format!("the fault of {subject} has ended");
    match Code::named(code).declaration().predicate {
        Some(predicate) => format!("{ended}: it {}", predicate.ended_phrase()),
        None => ended,
    }
}
