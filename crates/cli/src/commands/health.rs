//! `health`: one line for each member, then one for the cluster.

use etcd_api::ServiceStatus;
use etcd_api::status::{ClusterState, PodStatus, RISK_CODES, Role};
use serde::Serialize;

use crate::output::{Paint, Tone, one_line};

/// Codes of reasons that say more than the first line of the status.
const SAYS_ALL: [&str; 3] = ["no_quorum", "users_are_on", "shut_out"];

/// How the members and the cluster are.
#[derive(Debug, Serialize)]
pub(crate) struct HealthReport {
    /// Decides the exit code.
    pub(crate) healthy: bool,
    /// The cluster in one sentence.
    cluster: String,
    /// One entry for each pod.
    members: Vec<MemberHealth>,
}

#[derive(Debug, Serialize)]
struct MemberHealth {
    member_id: Option<String>,
    pod: String,
    healthy: bool,
    why: Option<String>,
    url: Option<String>,
}

/// The health report of a status.
pub(crate) fn judge(status: &ServiceStatus) -> HealthReport {
    let members: Vec<MemberHealth> = status.pods.iter().map(member).collect();
    let is_formed = status.cluster.state == ClusterState::Formed;
    let is_at_risk = status
        .waiting
        .as_ref()
        .is_some_and(|waiting| RISK_CODES.contains(&waiting.code.as_str()));
    let healthy = is_formed
        && !is_at_risk
        && !members.is_empty()
        && members.iter().all(|member| member.healthy);
    let cluster = match &status.waiting {
        _ if healthy => "cluster is healthy".to_owned(),
        // These texts name the members that have to come back, or what shuts the scheduler out.
        Some(waiting) if is_at_risk || SAYS_ALL.contains(&waiting.code.as_str()) => {
            one_line(&waiting.text)
        }
        _ => one_line(&status.headline()),
    };
    HealthReport {
        healthy,
        cluster,
        members,
    }
}

fn member(pod: &PodStatus) -> MemberHealth {
    let healthy = pod.healthy && pod.alarms.is_empty();
    MemberHealth {
        member_id: pod.member_id.clone(),
        pod: pod.name.clone(),
        healthy,
        why: (!healthy).then(|| why_not(pod)),
        url: pod.client_url.clone(),
    }
}

/// All known reasons, the most important first.
fn why_not(pod: &PodStatus) -> String {
    let mut reasons = Vec::new();
    if !pod.alarms.is_empty() {
        reasons.push(format!("alarm {}", pod.alarms.join(", ")));
    }
    if let Some(waiting) = &pod.waiting {
        reasons.push(one_line(&waiting.text));
    }
    if let Some(error) = &pod.probe_error {
        reasons.push(one_line(error));
    }
    match pod.role {
        Role::Voter => {}
        Role::Learner => reasons.push("is a learner and has no vote yet".to_owned()),
        Role::Adding => reasons.push("is being added".to_owned()),
        Role::Founder => reasons.push("waiting for the cluster to be created".to_owned()),
        Role::Lost => reasons.push("lost its data and will be removed".to_owned()),
        Role::Absent => reasons.push("is not a member of the cluster yet".to_owned()),
    }
    if reasons.is_empty() {
        reasons.push("etcd has not answered yet".to_owned());
    }
    said_once(&reasons)
}

/// All reasons in one line. Several may end with the same cause.
fn said_once(reasons: &[String]) -> String {
    let mut said: Vec<&str> = Vec::new();
    let mut line: Vec<String> = Vec::new();
    for reason in reasons {
        let known = said.len();
        for part in reason.split(": ") {
            if !said.contains(&part) {
                said.push(part);
            }
        }
        if said.len() > known {
            line.push(said[known..].join(": "));
        }
    }
    line.join("; ")
}

/// The report as text.
pub(crate) fn drawn(report: &HealthReport, paint: Paint) -> String {
    let tone = match report.healthy {
        true => Tone::Good,
        false => Tone::Bad,
    };
    let members = report.members.iter().map(|member| line(member, paint));
    let lines = members.chain([paint.tone(tone, &report.cluster)]);
    lines.map(|line| line + "\n").collect()
}

fn line(member: &MemberHealth, paint: Paint) -> String {
    let id = member.member_id.as_deref().unwrap_or("(no id yet)");
    let pod = &member.pod;
    let url = member.url.as_deref().unwrap_or("no URL yet");
    match &member.why {
        None => {
            let healthy = paint.tone(Tone::Good, "healthy");
            format!("member {id} {pod} is {healthy}: {url}")
        }
        Some(why) => {
            let unhealthy = paint.tone(Tone::Bad, "not healthy");
            format!("member {id} {pod} is {unhealthy}: {why}: {url}")
        }
    }
}

#[cfg(test)]
mod tests {
    use etcd_api::status::Waiting;

    use super::*;
    use crate::samples::status;

    #[track_caller]
    fn check(change: impl FnOnce(&mut ServiceStatus), healthy: bool, expected: &str) {
        let mut status = status();
        change(&mut status);
        let report = judge(&status);
        assert_eq!(drawn(&report, Paint::Plain), expected);
        assert_eq!(report.healthy, healthy);
    }

    #[test]
    fn well() {
        check(
            |_| {},
            true,
            "\
member a0 etcd-0 is healthy: http://10.0.0.1:2379
member a1 etcd-1 is healthy: http://10.0.0.2:2379
member a2 etcd-2 is healthy: http://10.0.0.3:2379
cluster is healthy
",
        );
    }

    #[test]
    fn one_is_down() {
        check(
            |status| {
                status.pods[1].healthy = false;
                status.pods[1].probe_error = Some("connection\nrefused".to_owned());
            },
            false,
            "\
member a0 etcd-0 is healthy: http://10.0.0.1:2379
member a1 etcd-1 is not healthy: connection refused: http://10.0.0.2:2379
member a2 etcd-2 is healthy: http://10.0.0.3:2379
2 of 3 voters healthy; cannot tolerate another failure
",
        );
    }

    #[test]
    fn a_cause_is_said_once() {
        let silent = "no connection to etcd: tcp connect error: Connection refused";
        let mut pod = status().pods.remove(1);
        pod.probe_error = Some(silent.to_owned());
        pod.waiting = Some(Waiting {
            code: "not_healthy".to_owned(),
            text: format!("etcd is not healthy: {silent}: tcp connect error"),
        });
        assert_eq!(why_not(&pod), format!("etcd is not healthy: {silent}"));
        pod.probe_error = Some("no answer within 2 s".to_owned());
        let expected = format!("etcd is not healthy: {silent}; no answer within 2 s");
        assert_eq!(why_not(&pod), expected);
    }

    #[test]
    fn in_other_states() {
        #[track_caller]
        fn check(change: impl FnOnce(&mut ServiceStatus), cluster: &str) {
            let mut status = status();
            change(&mut status);
            let report = judge(&status);
            assert_eq!(report.cluster, cluster);
            assert!(!report.healthy);
        }
        check(
            |status| {
                status.pods[0].healthy = false;
                status.pods[1].healthy = false;
            },
            "No quorum: 1 of 3 voters healthy, 2 needed",
        );
        check(
            |status| {
                status.pods[0].healthy = false;
                status.pods[0].role = Role::Learner;
            },
            "2 of 2 voters healthy; cannot tolerate another failure",
        );
        check(
            |status| {
                status.pods[0].healthy = false;
                status.pods[0].role = Role::Lost;
            },
            "2 of 3 voters healthy; cannot tolerate another failure",
        );
        check(
            |status| status.pods[0].alarms.push("NOSPACE".to_owned()),
            "Clients cannot write; 3 of 3 voters healthy",
        );
        check(
            |status| status.cluster.state = ClusterState::Forming,
            "No cluster yet",
        );
    }
}
