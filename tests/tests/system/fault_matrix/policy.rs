//! Checks that `service.replace_after` replaces a member, and that `status` advises stopping one,
//! only when the test observer's own writes justify it.

use std::time::{Duration, Instant};

use etcd_api::ServiceStatus;
use etcd_api::next_step::most_urgent;
use etcd_conditions::Code;
use etcd_tests::service::pod;

use super::faults::Fault;
use super::hosts::Site;
use super::{InjectionTime, Sample};

/// The smallest value that `service.replace_after` allows.
pub(super) const REPLACE_AFTER: Duration = Duration::from_secs(60);

/// How long after a fault a member that is down must be replaced or its delay explained. The
/// `replace_after` timer starts only when the member is seen to be missing, and peers take 30 s to
/// notice a frozen member.
pub(super) const DECISION_TIMEOUT: Duration = Duration::from_secs(120);

/// How late the observer may learn of a successful write: up to one sample, which takes longer on a
/// busy machine.
const OBSERVER_LAG: Duration = Duration::from_secs(10);

/// A member that existed before the fault was injected.
struct Member {
    name: String,
    id: Option<String>,
    agent: usize,
    last_write: Instant,
    is_replaced: bool,
}

/// Tracks the members that the test does not replace or remove itself, to check what the scheduler
/// does to them.
pub(super) struct MemberWatch {
    fault: Fault,
    injection_time: InjectionTime,
    members: Vec<Member>,
}

impl MemberWatch {
    /// Records the current members. Must be called before the fault is injected.
    pub(super) async fn start(
        site: &Site,
        fault: Fault,
        injection_time: InjectionTime,
    ) -> Self {
        let status = site.service.status().await.unwrap();
        let untouched: &[usize] = match (fault, injection_time) {
            (Fault::LearnerCrashes, _) => &[0],
            (Fault::SnapshotNeverArrives, _) => &[0, 2],
            (_, InjectionTime::DuringReplacement) => &[0, 1],
            _ => &[0, 1, 2],
        };
        let member = |index: &usize| {
            let name = format!("etcd-{index}");
            Member {
                id: pod(&status, &name).unwrap().member_id.clone(),
                name,
                agent: site.member_agents[*index],
                last_write: Instant::now(),
                is_replaced: false,
            }
        };
        MemberWatch {
            fault,
            injection_time,
            members: untouched.iter().map(member).collect(),
        }
    }

    pub(super) fn has_seen_replacement(&self) -> bool {
        self.members.iter().any(|member| member.is_replaced)
    }

    /// Updates the members from `sample`. Asserts that no member is replaced while it accepts
    /// writes, and that `status` does not advise stopping a member that is only cut off from the
    /// scheduler or Mesos.
    pub(super) fn observe(&mut self, site: &Site, sample: &Sample) {
        for member in self.members.iter_mut().filter(|member| !member.is_replaced) {
            let id = pod(&sample.status, &member.name).map(|pod| &pod.member_id);
            member.is_replaced = id.ok() != Some(&member.id);
            if member.is_replaced {
                let silent_for = member.last_write.elapsed();
                assert!(
                    site.has_replace_after
                        && !self.fault.refuses_observer()
                        && silent_for + OBSERVER_LAG >= REPLACE_AFTER,
                    "{} is replaced {silent_for:?} after a write: {}",
                    member.name,
                    status_and_events(site)
                );
            } else if sample.writable_after.contains(&member.agent) {
                member.last_write = Instant::now();
                assert!(
                    !(self.fault.only_breaks_connections()
                        && advises_stop(&sample.status, &member.name)),
                    "the next step stops {}, which takes writes: {}",
                    member.name,
                    sample.describe()
                );
            }
        }
    }

    /// Asserts that after [`DECISION_TIMEOUT`] each member that is down has been replaced, or that
    /// `status` explains why not.
    pub(super) fn assert_decided(&self, site: &Site, sample: &Sample) {
        // A replacement that was already in progress has taken the only spare agent.
        let may_lack_agent = self.injection_time == InjectionTime::DuringReplacement;
        for member in self.members.iter().filter(|member| !member.is_replaced) {
            let is_down = member.last_write.elapsed() + OBSERVER_LAG >= DECISION_TIMEOUT;
            let pod_status = pod(&sample.status, &member.name).unwrap();
            if !is_down || self.fault.refuses_observer() && pod_status.healthy {
                continue;
            }
            let is_explained = is_on_hold(&sample.status, &member.name)
                || may_lack_agent && pod_status.waiting.is_some();
            assert!(
                is_explained && (may_lack_agent || !self.fault.takes_one_member_down()),
                "{} is not replaced: {}",
                member.name,
                status_and_events(site)
            );
        }
    }
}

fn status_and_events(site: &Site) -> String {
    site.shell.run("dcos-etcd status; dcos-etcd events")
}

fn is_on_hold(status: &ServiceStatus, name: &str) -> bool {
    status.conditions.iter().any(|condition| {
        condition.code == Code::ReplacementOnHold && condition.cause.contains(name)
    })
}

fn advises_stop(status: &ServiceStatus, name: &str) -> bool {
    let conditions = &status.conditions;
    let stops = ["restart", "replace"].map(|verb| format!("pod {verb} {name}"));
    most_urgent(conditions)
        .into_iter()
        .flat_map(|step| &step.remedies)
        .flat_map(|remedy| &remedy.actions)
        .filter_map(|action| action.command_line("dcos-etcd"))
        .any(|command| stops.iter().any(|stop| command.contains(stop)))
}
