//! `health`: one line for each member, then one for the cluster.

use etcd_api::ServiceStatus;
use etcd_api::requests::service::GetStatus;
use etcd_api::status::{PodStatus, Role};
use etcd_conditions::{Code, Condition};
use serde::Serialize;

use super::Context;
use crate::failure::Failure;
use crate::output::{Paint, Tone, one_line};

/// These conditions name the members that have to come back, or what keeps the scheduler out.
const SAYS_ALL: [Code; 3] = [Code::NoQuorum, Code::UsersAreOn, Code::ShutOut];

/// How the members and the cluster are.
#[derive(Debug, Serialize)]
pub(crate) struct HealthReport {
    /// Decides the exit code.
    pub(crate) healthy: bool,
    /// The cluster in one sentence.
    cluster: String,
    /// One entry for each pod.
    members: Vec<MemberHealth>,
    /// The faults and the work in progress.
    conditions: Vec<Condition>,
}

#[derive(Debug, Serialize)]
struct MemberHealth {
    member_id: Option<String>,
    pod: String,
    healthy: bool,
    why: Option<String>,
    url: Option<String>,
}

pub(super) async fn show(context: &Context<'_>) -> Result<(), Failure> {
    let (report, output) = (
        judge(&context.client()?.call(&GetStatus {}).await?),
        context.output,
    );
    output.data(&report, |report| drawn(report, output.paint))?;
    if report.healthy {
        Ok(())
    } else {
        Err(Failure::NotHealthy)
    }
}

/// The health report of a status.
pub(crate) fn judge(status: &ServiceStatus) -> HealthReport {
    let members: Vec<MemberHealth> =
        status.pods.iter().map(|pod| member(status, pod)).collect();
    let mut conditions = status.conditions.clone();
    conditions.retain(Condition::is_work_or_health);
    let healthy = !conditions.iter().any(Condition::fails_health_check);
    let fault = conditions.iter().find(|condition| condition.is_fault());
    let cluster = match fault {
        None if healthy => "cluster is healthy".to_owned(),
        Some(fault) if healthy => format!(
            "cluster is healthy, but needs attention: {}",
            fault.labelled_cause()
        ),
        Some(fault)
            if Code::HEALTH_CHECK_FAULTS.contains(&fault.code)
                || SAYS_ALL.contains(&fault.code) && status.waiting.is_some() =>
        {
            fault.to_string()
        }
        _ => headline(status, &members, &conditions),
    };
    HealthReport {
        healthy,
        cluster: one_line(&cluster),
        members,
        conditions,
    }
}

/// If each member is healthy, no other line says why the check fails.
fn headline(
    status: &ServiceStatus,
    members: &[MemberHealth],
    conditions: &[Condition],
) -> String {
    let summary = status.summary();
    let is_explained = summary.activity.is_some()
        || summary.why.is_some()
        || members.iter().any(|member| !member.healthy);
    match conditions
        .iter()
        .find(|condition| condition.fails_health_check())
    {
        Some(cause) if !is_explained && cause.code == Code::MemberChanging => {
            format!("{}. {}", summary.health, cause.statement())
        }
        _ => status.headline(),
    }
}

fn member(status: &ServiceStatus, pod: &PodStatus) -> MemberHealth {
    let healthy = pod.healthy && pod.alarms.is_empty();
    MemberHealth {
        member_id: pod.member_id.clone(),
        pod: pod.name.clone(),
        healthy,
        why: (!healthy).then(|| one_line(&why_not(status, pod))),
        url: pod.client_url.clone(),
    }
}

/// The most specific cause.
fn why_not(status: &ServiceStatus, pod: &PodStatus) -> String {
    // What else etcd reports there, such as the lack of a leader, makes a member unhealthy.
    if pod.healthy {
        return format!("alarm {}", pod.alarms.join(", "));
    }
    if status.describe_stop().is_some() {
        return "an operator has stopped the cluster".to_owned();
    }
    // These codes say less than the probe's error or the role.
    let is_specific = |code| ![Code::NotHealthy, Code::MemberChanging].contains(&code);
    let condition = status
        .condition_of(pod)
        .filter(|condition| is_specific(condition.code));
    let waiting = pod.waiting.as_ref().map(|waiting| waiting.text.clone());
    let cause = condition.map(|condition| condition.cause);
    cause
        .or(pod.probe_error.clone())
        .or(waiting)
        .unwrap_or_else(|| {
            match pod.role {
                Role::Voter => "etcd has not answered yet",
                Role::Learner => "is a learner and has no vote yet",
                Role::Adding => "is being added",
                Role::Founder => "waiting for the cluster to be created",
                Role::Lost => "lost its data and will be removed",
                Role::Absent => "is not a member of the cluster yet",
            }
            .to_owned()
        })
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
            format!("member {id} {pod} is {unhealthy}: {why}")
        }
    }
}

#[cfg(test)]
mod tests {
    use etcd_api::status::{ClusterState, Waiting};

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
    fn a_failure_with_healthy_members_has_its_cause() {
        let status = status();
        let unchecked = Condition::of_service(Code::MemberChanging, "not checked yet");
        let text = headline(&status, &judge(&status).members, &[unchecked]);
        assert!(text.ends_with(". Not checked yet"), "{text}");
    }

    fn take_down(status: &mut ServiceStatus, number: usize) {
        let pod = &mut status.pods[number];
        pod.healthy = false;
        let subject = etcd_conditions::Subject::Pod(pod.name.clone().try_into().unwrap());
        status.conditions.push(Condition::new(
            Code::MemberChanging,
            subject,
            "is not healthy",
        ));
    }

    #[test]
    fn one_is_down() {
        check(
            |status| {
                take_down(status, 1);
                status.pods[1].probe_error = Some("connection\nrefused".to_owned());
            },
            false,
            "\
member a0 etcd-0 is healthy: http://10.0.0.1:2379
member a1 etcd-1 is not healthy: connection refused
member a2 etcd-2 is healthy: http://10.0.0.3:2379
2 of 3 voters healthy; cannot tolerate another failure
",
        );
    }

    #[test]
    fn a_cause_is_said_once() {
        let silent = "no connection to etcd: tcp connect error: Connection refused";
        let mut status = status();
        let pod = &mut status.pods[1];
        pod.healthy = false;
        pod.probe_error = Some(silent.to_owned());
        pod.waiting = Some(Waiting {
            code: "not_healthy".to_owned(),
            text: format!("etcd is not healthy: {silent}"),
        });
        assert_eq!(why_not(&status, &status.pods[1]), silent);
    }

    #[test]
    fn only_an_alarm_is_called_so() {
        let mut status = status();
        status.pods[0]
            .alarms
            .push("NOSPACE of member a0".to_owned());
        let pod = &mut status.pods[1];
        pod.healthy = false;
        pod.alarms.push("etcdserver: no leader".to_owned());
        pod.waiting = Some(Waiting {
            code: "not_healthy".to_owned(),
            text: "the member has no leader".to_owned(),
        });
        assert_eq!(
            why_not(&status, &status.pods[0]),
            "alarm NOSPACE of member a0"
        );
        assert_eq!(
            why_not(&status, &status.pods[1]),
            "the member has no leader"
        );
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
                take_down(status, 0);
                take_down(status, 1);
                status
                    .conditions
                    .insert(0, Condition::of_service(Code::NoQuorum, "no quorum"));
            },
            "No quorum: 1 of 3 voters healthy, 2 needed",
        );
        check(
            |status| {
                take_down(status, 0);
                status.pods[0].role = Role::Learner;
            },
            "2 of 2 voters healthy; cannot tolerate another failure",
        );
        check(
            |status| {
                take_down(status, 0);
                status.pods[0].role = Role::Lost;
            },
            "2 of 3 voters healthy; cannot tolerate another failure",
        );
        check(
            |status| {
                status.pods[0].alarms.push("NOSPACE".to_owned());
                status
                    .conditions
                    .push(Condition::of_service(Code::NoSpace, "alarm NOSPACE"));
            },
            "Clients cannot write; 3 of 3 voters healthy (alarm NOSPACE)",
        );
        check(
            |status| {
                status.cluster.state = ClusterState::Forming;
                status
                    .conditions
                    .push(Condition::of_service(Code::NoCluster, "no cluster yet"));
            },
            "No cluster yet",
        );
    }
}
