//! `status` and `member list`: the service as tables.

use etcd_api::ServiceStatus;
use etcd_api::next_step::most_urgent;
use etcd_api::status::{ClusterState, MesosState, PodStatus, Role};
use etcd_api::summary::{Safety, bytes};
use etcd_conditions::{Condition, explanation};

use crate::output::table::{self, Cell};
use crate::output::tree;
use crate::output::utc;
use crate::output::{Paint, Tone, one_line};

/// The whole service on one page, after one line that says how the cluster is.
pub(crate) fn status(status: &ServiceStatus, paint: Paint, verbose: bool) -> String {
    let tone = match status.summary().safety {
        Safety::Safe => Tone::Good,
        Safety::AtRisk => Tone::Busy,
        Safety::Down => Tone::Bad,
    };
    let next = status
        .next_step()
        .map(|it| format!("Next step: {}\n", one_line(&it.advice)));
    let mut text = format!(
        "{}\n{}\n{} (scheduler {})\n{}{}\n{}\n{}\n\n{}{}",
        paint.tone(tone, &one_line(&status.headline())),
        next.unwrap_or_default(),
        status.service,
        status.version,
        standbys(status, paint),
        mesos(status, paint),
        cluster(status, paint),
        newest_backup(status),
        pods(status, paint),
        plans(status, paint, verbose),
    );
    let warnings = match verbose {
        true => status.warnings.clone(),
        false => status.warnings_in_short("--verbose"),
    };
    let warnings: Vec<String> = warnings.iter().map(|line| one_line(line)).collect();
    let (faults, waits) = status.faults_and_waits();
    let next = most_urgent(&faults).or(most_urgent(&waits));
    let line = |condition: &Condition| {
        // The next step is at the top.
        let remedies = if next == Some(condition) {
            &[][..]
        } else {
            &condition.remedies
        };
        one_line(&explanation(&condition.labelled_cause(), remedies))
    };
    let fault_line =
        |fault: &Condition| format!("[{}] {}", fault.severity.name(), line(fault));
    text.push_str(&tree::listed(
        "Faults",
        &Vec::from_iter(faults.iter().map(fault_line)),
    ));
    text.push_str(&tree::listed(
        "Waiting",
        &Vec::from_iter(waits.iter().map(line)),
    ));
    text.push_str(&tree::listed("Failed launches", &failures(status)));
    text.push_str(&tree::listed("Down", &down(status)));
    text.push_str(&tree::listed("Warnings", &warnings));
    if let Some(snapshot) = &status.update_snapshot {
        text.push_str(&format!(
            "\nSnapshot from before the last etcd upgrade: revision {}, {}, taken {}\n",
            snapshot.revision,
            one_line(&snapshot.path),
            utc::text(snapshot.taken_at_ms)
        ));
    }
    text
}

fn standbys(status: &ServiceStatus, paint: Paint) -> String {
    let lines = status.standbys.iter().map(|standby| {
        let state = match &standby.version {
            None => paint.tone(Tone::Busy, "not validated"),
            Some(_) if standby.is_ready() => paint.tone(Tone::Good, "ready"),
            Some(_) => paint.tone(Tone::Bad, "not ready"),
        };
        format!("Standby: {}, {state}\n", one_line(standby.label()))
    });
    lines.collect()
}

/// How much would be lost with all members.
fn newest_backup(status: &ServiceStatus) -> String {
    let Some(at) = status.newest_backup_at_ms else {
        return "Newest backup: none".to_owned();
    };
    let seconds = status.at_ms.saturating_sub(at) / 1000;
    let continuous = status.recovery_point_ms.map(|point| {
        let seconds = status.at_ms.saturating_sub(point) / 1000;
        format!(
            "\nContinuous backup: RPO {seconds} s (the writes that are lost if all members fail)"
        )
    });
    format!("Newest backup: {}, {seconds} s ago", utc::text(at))
        + &continuous.unwrap_or_default()
}

fn mesos(status: &ServiceStatus, paint: Paint) -> String {
    let mesos = &status.mesos;
    match mesos.state {
        MesosState::Connected => {
            let framework = status.framework_id.as_deref().unwrap_or("none yet");
            let since = mesos
                .since_ms
                .map_or_else(String::new, |since| format!(" since {}", utc::text(since)));
            let connected = paint.tone(Tone::Good, "connected");
            format!("Mesos: {connected}{since}, framework {framework}")
        }
        MesosState::Disconnected => {
            let why = mesos.why.as_deref().unwrap_or("no subscription yet");
            let disconnected = paint.tone(Tone::Bad, "not connected");
            format!("Mesos: {disconnected}: {}", one_line(why))
        }
    }
}

fn cluster(status: &ServiceStatus, paint: Paint) -> String {
    let cluster = &status.cluster;
    let state = match cluster.state {
        ClusterState::Unborn => paint.tone(Tone::Busy, "not created yet"),
        ClusterState::Forming => paint.tone(Tone::Busy, "being created"),
        ClusterState::Abandoning => {
            paint.tone(Tone::Bad, "could not be created, starting over")
        }
        ClusterState::Formed => paint.tone(Tone::Good, "created"),
    };
    let mut line = format!("Cluster: {state}");
    if let Some(id) = &cluster.cluster_id {
        line.push_str(&format!(", id {id}"));
    }
    match &status.leader {
        Some(leader) => {
            let pod = leader.pod.as_deref().unwrap_or("outside this service");
            line.push_str(&format!(", leader {pod} ({})", leader.member_id));
        }
        None => line.push_str(", no leader"),
    }
    if let Some(why) = &cluster.why {
        line.push_str(&format!(": {}", one_line(why)));
    }
    line
}

fn pods(status: &ServiceStatus, paint: Paint) -> String {
    let heads = ["POD", "ROLE", "HEALTHY", "HOST", "TASK", "ETCD", "DATABASE"];
    let rows = status.pods.iter().map(|pod| {
        [
            Cell::plain(&pod.name),
            Cell::plain(role(pod)),
            healthy(pod.healthy),
            Cell::maybe(pod.host.as_deref()),
            Cell::maybe(pod.task_state.as_deref()),
            Cell::maybe(pod.etcd_version.as_deref()),
            Cell::maybe(pod.db_size_bytes.map(bytes).as_deref()),
        ]
    });
    table::drawn(heads, rows, paint)
}

/// The members as `etcdctl member list` shows them, with their pods.
pub(crate) fn members(status: &ServiceStatus, paint: Paint) -> String {
    let heads = ["MEMBER", "POD", "ROLE", "HEALTHY", "CLIENT URL", "ETCD"];
    let members = status.pods.iter().filter(|pod| pod.member_id.is_some());
    let rows = members.map(|pod| {
        [
            Cell::maybe(pod.member_id.as_deref()),
            Cell::plain(&pod.name),
            Cell::plain(role(pod)),
            healthy(pod.healthy),
            Cell::maybe(pod.client_url.as_deref()),
            Cell::maybe(pod.etcd_version.as_deref()),
        ]
    });
    let unmanaged = status.unmanaged_members.iter().map(|member| {
        [
            Cell::plain(&member.member_id),
            Cell::maybe(None),
            Cell::plain(if member.role == Role::Voter {
                "voter"
            } else {
                "learner"
            }),
            healthy(member.connected),
            Cell::plain(one_line(&format!("peer: {}", member.peer_urls.join(",")))),
            Cell::maybe(None),
        ]
    });
    table::drawn(heads, rows.chain(unmanaged), paint)
}

/// The members as JSON.
pub(crate) fn member_list(status: &ServiceStatus) -> serde_json::Value {
    let members = status.pods.iter().filter_map(|pod| {
        let member_id = pod.member_id.as_ref()?;
        Some(serde_json::json!({
            "member_id": member_id,
            "pod": pod.name,
            "role": pod.role,
            "healthy": pod.healthy,
            "leader": pod.leader,
            "client_url": pod.client_url,
            "host": pod.host,
            "etcd_version": pod.etcd_version,
        }))
    });
    let unmanaged = status.unmanaged_members.iter().map(|member| {
        serde_json::json!({
            "member_id": member.member_id,
            "pod": null,
            "role": member.role,
            "healthy": member.connected,
            "leader": status.leader.as_ref().is_some_and(|leader| leader.member_id == member.member_id),
            "peer_urls": member.peer_urls,
        })
});
    members.chain(unmanaged).collect()
}

/// Plans without work are shown only with `--verbose`.
fn plans(status: &ServiceStatus, paint: Paint, verbose: bool) -> String {
    let plans = status.plans.iter();
    let mut plans = plans.filter(|plan| verbose || plan.has_work()).peekable();
    if plans.peek().is_none() {
        return String::new();
    }
    let rows = plans.map(|plan| {
        let tone = match plan.status.as_str() {
            "COMPLETE" => Tone::Good,
            "ERROR" => Tone::Bad,
            _ => Tone::Busy,
        };
        [
            Cell::plain(&plan.name),
            Cell::toned(tone, &plan.status),
            Cell::plain(match plan.progress() {
                (done, all, "steps") => format!("{done} of {all}"),
                (done, all, unit) => format!("{done} of {all} {unit}"),
            }),
        ]
    });
    let heads = ["PLAN", "STATUS", "STEPS"];
    format!("\n{}", table::drawn(heads, rows, paint))
}

fn failures(status: &ServiceStatus) -> Vec<String> {
    let failed = status.pods.iter().filter(|pod| pod.failures.in_a_row > 0);
    failed
        .map(|pod| {
            let last = pod.failures.last.as_deref().unwrap_or("no reason given");
            let count = pod.failures.in_a_row;
            let retry_at = pod.failures.retry_at_ms;
            let retry_at = retry_at.filter(|at| *at > status.at_ms);
            let next = retry_at.map_or_else(String::new, |at| {
                format!("; next launch not before {}", utc::text(at))
            });
            format!(
                "{}: {count} in a row, last: {}{next}",
                pod.name,
                one_line(last)
            )
        })
        .collect()
}

fn down(status: &ServiceStatus) -> Vec<String> {
    let down = status.pods.iter().filter_map(|pod| {
        let since = pod.down_since_ms?;
        let then = pod.replaced_from_ms.map_or_else(String::new, |at| {
            format!("; if still down at {}, it is replaced", utc::text(at))
        });
        Some(format!("{}: since {}{then}", pod.name, utc::text(since)))
    });
    down.collect()
}

fn role(pod: &PodStatus) -> &'static str {
    match pod.role {
        _ if pod.leader => "leader",
        Role::Absent => "absent",
        Role::Founder => "founder",
        Role::Adding => "adding",
        Role::Learner => "learner",
        Role::Voter => "voter",
        Role::Lost => "lost",
    }
}

fn healthy(is_healthy: bool) -> Cell {
    if is_healthy {
        Cell::toned(Tone::Good, "yes")
    } else {
        Cell::toned(Tone::Bad, "no")
    }
}

#[cfg(test)]
mod tests {
    use etcd_api::status::Waiting;
    use etcd_conditions::{Action, Code, Pod, Remedy, Subject};

    use super::*;
    use crate::samples;

    #[test]
    fn a_page() {
        let mut service = samples::status();
        service.pods[2].healthy = false;
        service.pods[2].failures.in_a_row = 2;
        service.pods[2].failures.last = Some("exit\ncode 1".to_owned());
        service.pods[2].failures.retry_at_ms = Some(1_700_000_009_000);
        service.pods[2].down_since_ms = Some(1_700_000_000_000);
        service.pods[2].replaced_from_ms = Some(1_700_000_060_000);
        service.pods[2].waiting = Some(Waiting {
            code: "back_off".to_owned(),
            text: "launches failed".to_owned(),
        });
        let known_bug = "etcd 3.5.30 has a known data bug: etcd#1";
        service.warnings.push(known_bug.to_owned());
        let pod = Pod::try_from("etcd-2".to_owned()).unwrap();
        let mut bugs =
            Condition::of_service(Code::EtcdBugs, "etcd 3.5.30 has 1 known bug");
        bugs.details.push(known_bug.to_owned());
        service.conditions = Some(vec![
            Condition::new(Code::BackOff, pod.0, "launches failed")
                .with([Remedy::command("Run", Action::RestartPod { pod })]),
            Condition::new(Code::Degraded, pod.0, "does not run"),
            Condition::of_service(Code::DataDeleted, "etcd-0 runs on deleted files")
                .with([Remedy::manual("Reset it")]),
            Condition::new(
                Code::Maintenance,
                Subject::Plan("maintenance".to_owned()),
                "it is not its turn",
            ),
            bugs,
        ]);
        assert_eq!(
            status(&service, Paint::Plain, false),
            "\
2 of 3 voters healthy; cannot tolerate another failure (etcd-2: launches failed)
Next step: Run `pod restart etcd-2`

etcd (scheduler 0.1.0)
Mesos: connected since 2023-11-14T21:56:40.000Z, framework f-1
Cluster: created, id c0, leader etcd-1 (a1)
Newest backup: none

POD     ROLE    HEALTHY  HOST     TASK          ETCD    DATABASE
etcd-0  voter   yes      agent-0  TASK_RUNNING  3.5.30  1 MB
etcd-1  leader  yes      agent-1  TASK_RUNNING  3.5.30  1 MB
etcd-2  voter   no       agent-2  TASK_RUNNING  3.5.30  1 MB

Faults:
- [warning] etcd-2: launches failed
- [serious] etcd-0 runs on deleted files. Reset it

Waiting:
- plan maintenance: it is not its turn

Failed launches:
- etcd-2: 2 in a row, last: exit code 1; next launch not before 2023-11-14T22:13:29.000Z

Down:
- etcd-2: since 2023-11-14T22:13:20.000Z; if still down at 2023-11-14T22:14:20.000Z, it is replaced

Warnings:
- etcd 3.5.30 has 1 known bug. Details: --verbose
"
        );
        let all = status(&service, Paint::Plain, true);
        assert!(all.contains("recovery  COMPLETE  0 of 0"), "{all}");
        assert!(all.contains(known_bug), "{all}");
    }

    #[test]
    fn a_table_of_members() {
        let mut service = samples::status();
        service.pods[0].member_id = None;
        assert_eq!(
            members(&service, Paint::Plain),
            "\
MEMBER  POD     ROLE    HEALTHY  CLIENT URL            ETCD
a1      etcd-1  leader  yes      http://10.0.0.2:2379  3.5.30
a2      etcd-2  voter   yes      http://10.0.0.3:2379  3.5.30
"
        );
    }

    #[test]
    fn sizes() {
        assert_eq!(bytes(0), "0 MB");
        assert_eq!(bytes(24_576), "1 MB");
        assert_eq!(bytes(2048 << 20), "2048 MB");
    }
}
