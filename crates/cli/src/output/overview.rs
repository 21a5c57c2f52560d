//! `status` and `member list`: the service as tables.

mod rows;
#[cfg(test)]
mod tests;

use etcd_api::ServiceStatus;
use etcd_api::next_step::most_urgent;
use etcd_api::status::{ClusterState, MesosState, PlanSummary, PodStatus, Role};
use etcd_api::summary::Safety;
use etcd_conditions::{
    Code, Condition, Subject, Verdict, accepted_remedies, advice, first_refusal,
};

use crate::output::candidates;
use crate::output::table::{self, Cell};
use crate::output::tree;
use crate::output::utc;
use crate::output::{Paint, Tone, one_line};

/// The verdict and the next step, a row for each member, and then what else holds.
///
/// Each fact appears once. `verbose` adds the full lists. `columns` is the width of the terminal.
pub(crate) fn status(
    status: &ServiceStatus,
    paint: Paint,
    verbose: bool,
    columns: Option<usize>,
) -> String {
    let tone = match status.summary().safety {
        Safety::Safe => Tone::Good,
        Safety::AtRisk => Tone::Busy,
        Safety::Down => Tone::Bad,
    };
    let conditions = &status.conditions;
    let first_line = status.first_line();
    let mut text = format!("{}\n", paint.tone(tone, &one_line(&first_line.text)));
    let mut said = Said {
        // The list of faults has to show a refusal, which the next step leaves out.
        conditions: Vec::from_iter(
            first_line
                .condition
                .clone()
                .filter(|condition| first_refusal(&condition.remedies).is_none()),
        ),
        advice: Vec::new(),
        has_outage: false,
    };
    if let Some(next) = most_urgent(conditions) {
        let advice = advice(accepted_remedies(&next.remedies));
        text.push_str(&format!("Next step: {}\n", one_line(&advice)));
        said.advice.push(advice);
        said.has_outage = next.is_fault()
            && next.subject == Subject::Service
            && (next.impact == Verdict::Down || said.conditions.contains(next));
    }
    let copies = candidates::from_conditions(conditions);
    let has_two_clusters = conditions
        .iter()
        .any(|condition| condition.code == Code::OtherCluster);
    if candidates::have_commands(copies) || has_two_clusters {
        text.push_str(&format!("\n{}", candidates::format_table(copies, paint)));
    }
    if !status.pods.is_empty() {
        text.push_str(&format!(
            "\n{}",
            rows::format_table(status, &mut said, paint, columns)
        ));
    }

    // The rows and the first line show the progress of the others.
    let is_shown = |plan: &&PlanSummary| {
        let is_growth = plan.name == "deploy"
            && plan.status != "WAITING"
            && first_line.plan.as_deref() == Some("update");
        let is_elsewhere = plan.name == "recovery"
            || is_growth
            || first_line.plan.as_ref() == Some(&plan.name);
        verbose || plan.status == "ERROR" || plan.has_work() && !is_elsewhere
    };
    text.push_str(&plans(status.plans.iter().filter(is_shown), paint));
    // No condition has the cause of a restore that has changed nothing.
    for plan in status.plans.iter().filter(|plan| plan.name == "restore") {
        text.extend(
            plan.errors
                .iter()
                .map(|error| format!("The last restore has failed: {error}\n")),
        );
    }
    text.push_str(&lists(status, said, verbose));

    text.push('\n');
    // During trouble the screen is needed for its causes, a lost Mesos master included.
    if verbose || Verdict::from_conditions(conditions) == Verdict::Healthy {
        text.push_str(&format!(
            "{} (scheduler {})\n{}\n{}\n",
            status.service,
            status.version,
            mesos(status, paint),
            cluster(status, paint, verbose),
        ));
    }
    text.push_str(&format!(
        "{}{}\n",
        standbys(status, paint),
        newest_backup(status)
    ));
    if let Some(snapshot) = &status.update_snapshot {
        text.push_str(&format!(
            "Snapshot from before the last etcd version change: revision {}, {}, taken {}\n",
            snapshot.revision,
            one_line(&snapshot.path),
            utc::text(snapshot.taken_at_ms)
        ));
    }
    text
}

/// What the lines above have said.
#[derive(Default)]
struct Said {
    conditions: Vec<Condition>,
    advice: Vec<String>,
    /// The next step is about an outage, so it includes what to do for each member.
    has_outage: bool,
}

impl Said {
    /// The cause, with the condition's advice and the refusal of its next remedy, as far as those are new.
    fn explain(&mut self, condition: &Condition, cause: &str) -> String {
        self.conditions.push(condition.clone());
        if self.has_outage && condition.pod().is_some() {
            return one_line(cause);
        }
        let remedies = &condition.remedies;
        let refusal = first_refusal(remedies).unwrap_or_default().to_owned();
        let mut text = cause.to_owned();
        for sentence in [advice(accepted_remedies(remedies)), refusal] {
            if !sentence.is_empty() && !self.advice.contains(&sentence) {
                text = format!("{}. {sentence}", text.trim_end_matches('.'));
                self.advice.push(sentence);
            }
        }
        one_line(&text)
    }

    /// A line for each condition that is new.
    fn lines(&mut self, conditions: &[Condition]) -> Vec<String> {
        let mut lines = Vec::new();
        for condition in conditions {
            if self.covers(condition) {
                continue;
            }
            let line = self.explain(condition, &condition.labelled_cause());
            lines.push(if condition.is_fault() {
                format!("[{}] {line}", condition.severity.name())
            } else {
                line
            });
        }
        lines
    }

    /// A wait without advice adds nothing to the row of its pod, or to the same words about another subject.
    fn covers(&self, condition: &Condition) -> bool {
        let is_minor = !condition.is_fault() && condition.remedies.is_empty();
        self.conditions.iter().any(|said| {
            let is_same_pod = said.pod().is_some() && said.pod() == condition.pod();
            // The row has the member's cause, its restarts and this advice.
            let is_symptom = said.is_fault()
                && ([Code::Degraded, Code::RepeatedCrashes].contains(&condition.code)
                    || !said.remedies.is_empty() && said.remedies == condition.remedies);
            said == condition
                || is_same_pod && is_symptom
                || is_minor && (is_same_pod || said.cause == condition.cause)
        })
    }
}

fn lists(status: &ServiceStatus, mut said: Said, verbose: bool) -> String {
    let (faults, waits) = status.faults_and_waits();
    let warnings = if verbose {
        said = Said::default();
        status.warnings.clone()
    } else {
        status.warnings_in_short("--verbose")
    };
    let mut text = tree::listed("Faults", &said.lines(&faults));
    text.push_str(&tree::listed("Waiting", &said.lines(&waits)));
    if verbose {
        text.push_str(&tree::listed("Failed launches", &failures(status)));
        text.push_str(&tree::listed("Down", &down(status)));
    }
    let warnings: Vec<String> = warnings.iter().map(|line| one_line(line)).collect();
    text + &tree::listed("Warnings", &warnings)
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
        let since = if status.was_restored() {
            " since the restore"
        } else if status.plans.iter().any(|plan| {
            plan.name == "restore"
                && plan
                    .operation
                    .as_ref()
                    .is_some_and(|requests| requests != "0")
        }) {
            " of this cluster; `backup list` has the earlier ones"
        } else {
            ""
        };
        return format!("Newest backup: none{since}");
    };
    let age = etcd_api::summary::format_duration(status.at_ms.saturating_sub(at));
    let continuous = status.recovery_point_ms.map(|point| {
        let seconds = status.at_ms.saturating_sub(point) / 1000;
        format!(
            "\nContinuous backup: RPO {seconds} s (the writes that are lost if all members fail)"
        )
    });
    format!("Newest backup: {}, {age} ago", utc::text(at))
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

fn cluster(status: &ServiceStatus, paint: Paint, verbose: bool) -> String {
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
    let was_asked = status.pods.iter().any(|pod| pod.probed_at_ms.is_some());
    match &status.leader {
        // Its row says so.
        Some(leader) if leader.pod.is_some() && !verbose => {}
        Some(leader) => {
            let pod = leader.pod.as_deref().unwrap_or("outside this service");
            line.push_str(&format!(", leader {pod} ({})", leader.member_id));
        }
        None if was_asked => line.push_str(", no leader"),
        None => line.push_str(", leader ?"),
    }
    if let Some(why) = &cluster.why {
        line.push_str(&format!(": {}", one_line(why)));
    }
    line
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

fn plans<'a>(plans: impl Iterator<Item = &'a PlanSummary>, paint: Paint) -> String {
    let mut plans = plans.peekable();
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
