//! Whether the members serve, once the plan `update` is complete.
//!
//! That plan only says that no member has outdated options. It is also complete while the first members start, and
//! before a restarted scheduler has probed anybody.

use std::time::{Duration, Instant};

use etcd_api::ServiceStatus;
use etcd_api::status::{ClusterState, MemberState, PodStatus, Role};
use etcd_conditions::Code;

use super::Look;
use crate::failure::Failure;
use crate::output::progress::Row;
use crate::output::{one_line, phases};

/// The first probes, a member's start and an election take less.
const SERVES_WITHIN: Duration = Duration::from_secs(30);

/// The limit for the first deployment, unless `--timeout` gives one.
const DEPLOYED_WITHIN: Duration = Duration::from_secs(600);

#[derive(Default)]
pub(super) struct Readiness {
    /// Whether the cluster had not formed at some time during this command.
    is_first_deployment: bool,
    first_check: Option<Instant>,
}

impl Readiness {
    /// Takes note of every status, also while the plan is in progress.
    pub(super) fn observe(&mut self, status: &ServiceStatus) {
        self.is_first_deployment |= status.cluster.state != ClusterState::Formed;
    }

    /// Returns `None` if the command may succeed.
    pub(super) fn check<Done>(
        &mut self,
        status: &ServiceStatus,
        timeout: Option<Duration>,
        now: Instant,
    ) -> Option<Look<Done>> {
        let waited = now - *self.first_check.get_or_insert(now);
        let pods = &status.pods;
        let (is_ready, limit) = if self.is_first_deployment {
            let all_serve = pods.iter().all(|pod| pod.healthy || is_paused(pod));
            let is_formed = status.cluster.state == ClusterState::Formed;
            (is_formed && all_serve, timeout.unwrap_or(DEPLOYED_WITHIN))
        } else {
            let is_settled =
                waited >= SERVES_WITHIN || !pods.iter().any(is_about_to_serve);
            let has_quorum = pods
                .iter()
                .any(|pod| pod.healthy || pod.serves == Some(true));
            let all_paused = pods.iter().all(is_paused);
            (
                is_settled && (has_quorum || all_paused),
                timeout.unwrap_or(SERVES_WITHIN),
            )
        };
        if is_ready {
            return None;
        }
        if waited >= limit {
            let headline = one_line(&status.headline());
            return Some(Look::Failed(Failure::GaveUp(format!(
                "the options are accepted, but the members do not serve after {} s; see `status`. {headline}",
                limit.as_secs()
            ))));
        }
        let mut rows = phases::rows(status, "deploy");
        rows.push(Row::working(
            "cluster",
            "waiting for the members to serve",
            &status.headline(),
        ));
        Some(Look::Waits(rows))
    }
}

fn is_paused(pod: &PodStatus) -> bool {
    pod.waiting
        .as_ref()
        .is_some_and(|waiting| waiting.condition_code() == Code::Paused)
}

/// A voter that starts or has not been checked yet. One with a fault, such as a host that is off, may never serve.
fn is_about_to_serve(pod: &PodStatus) -> bool {
    let Some(member) = &pod.member else {
        return false;
    };
    let has_fault = member.state == MemberState::Failing || member.since_ms.is_some();
    pod.role == Role::Voter && !pod.healthy && !has_fault && !is_paused(pod)
}

#[cfg(test)]
mod tests {
    use etcd_api::status::{MemberHealth, Waiting};

    use super::*;
    use crate::samples;

    fn status(members: &str) -> ServiceStatus {
        let mut status = samples::status();
        for (pod, state) in status.pods.iter_mut().zip(members.split(' ')) {
            pod.member = Some(MemberHealth {
                since_ms: (state == "off").then_some(1),
                ..MemberHealth::default()
            });
            pod.healthy = state == "serves";
            pod.waiting = (state == "paused").then(|| Waiting {
                code: Code::Paused.name().to_owned(),
                text: String::new(),
            });
        }
        status
    }

    #[test]
    fn it_waits_only_for_members_that_are_expected_to_serve() {
        // The outcomes after 0 s, 30 s and 600 s.
        for (is_first_deployment, members, expected) in [
            (false, "serves serves serves", "done done done"),
            (false, "serves serves off", "done done done"),
            (false, "serves serves paused", "done done done"),
            (false, "paused paused paused", "done done done"),
            (false, "serves serves unchecked", "waits done done"),
            (false, "unchecked unchecked unchecked", "waits fails fails"),
            (false, "off off off", "waits fails fails"),
            (true, "serves serves off", "waits waits fails"),
            (true, "serves serves serves", "done done done"),
        ] {
            let mut readiness = Readiness {
                is_first_deployment,
                first_check: None,
            };
            let start = Instant::now();
            let outcomes = [0, 30, 600].map(|seconds| {
                let now = start + Duration::from_secs(seconds);
                match readiness.check(&status(members), None, now) {
                    None | Some(Look::Done(())) => "done",
                    Some(Look::Waits(_)) => "waits",
                    Some(Look::Failed(_)) => "fails",
                }
            });
            assert_eq!(outcomes.join(" "), expected, "{members}");
        }
    }
}
