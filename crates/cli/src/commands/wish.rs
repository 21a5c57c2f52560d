//! What a command asked of a pod. Its plan is also complete if the pod was left as it was.

use etcd_api::ServiceStatus;
use etcd_api::status::PodStatus;
use etcd_conditions::Code;

use crate::client::Client;
use crate::client::request::status_request;
use crate::failure::Failure;

/// What has to become of a pod.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Change {
    /// It has another member.
    Replaced,
    /// It keeps its member.
    Kept,
    /// It runs another task. With `--force`, the executor's word is enough.
    Restarted { is_forced: bool },
}

/// A pod, what has to become of it, and how it was before.
#[derive(Debug)]
pub(crate) struct Wish {
    pod: String,
    change: Change,
    before: Option<String>,
    cluster_id: Option<String>,
}

impl Wish {
    /// Looks how the pod is before a command that waits for it.
    ///
    /// # Errors
    ///
    /// If the scheduler does not answer.
    pub(crate) async fn note(
        client: &Client,
        pod: &str,
        change: Change,
    ) -> Result<Self, Failure> {
        let status: ServiceStatus = client.read(&status_request()).await?;
        Ok(Wish::of(&status, pod.to_owned(), change))
    }

    fn of(status: &ServiceStatus, pod: String, change: Change) -> Self {
        // While a member is replaced, the old one may have this name.
        let old = format!("{pod}-leaving");
        let old = find(status, &old).filter(|_| change == Change::Kept);
        let before = old.or_else(|| find(status, &pod));
        let before = before.and_then(|it| mark(it, change)).map(str::to_owned);
        Wish {
            pod,
            change,
            before,
            cluster_id: status.cluster.cluster_id.clone(),
        }
    }

    /// Whether the request is done although its plan is not, because of other pods or a scheduler that is cut off.
    pub(crate) fn is_reached(&self, status: &ServiceStatus) -> bool {
        let Some(pod) = find(status, &self.pod) else {
            return false;
        };
        let is_unheard = !pod.healthy
            && pod.serves == Some(true)
            && self.change == Change::Restarted { is_forced: true };
        let has_other_work = status.pods.iter().any(|other| !other.healthy);
        let is_new = mark(pod, self.change) != self.before.as_deref();
        is_unheard && is_new
            || has_other_work
                && self.judge(status).is_ok()
                && find(status, &format!("{}-leaving", self.pod)).is_none()
    }

    /// The error if the scheduler reports that the replacement was cancelled.
    pub(crate) fn cancellation(&self, status: &ServiceStatus) -> Option<String> {
        if self.change != Change::Replaced {
            return None;
        }
        let member = find(status, &self.pod)?.member.as_ref()?;
        let by = member.replacement_cancelled_by.as_ref()?;
        Some(format!(
            "the replacement of {} was cancelled by {by}. The old member stays",
            self.pod
        ))
    }

    pub(crate) fn outcome(&self) -> String {
        let what = match self.change {
            Change::Replaced => "has a new member",
            Change::Kept => "keeps its member",
            Change::Restarted { .. } => "has been restarted",
        };
        format!("{} {what}.", self.pod)
    }

    /// Whether the pod is as it was to become.
    ///
    /// # Errors
    ///
    /// The sentence that says why not.
    pub(crate) fn judge(&self, status: &ServiceStatus) -> Result<(), String> {
        let pod = &self.pod;
        let now = find(status, pod).filter(|it| it.healthy);
        let Some(now) = now.and_then(|it| mark(it, self.change)) else {
            return Err(format!("{pod} is not healthy"));
        };
        let is_same = self.before.as_deref() == Some(now);
        match self.change {
            Change::Replaced if self.cluster_id != status.cluster.cluster_id => {
                Err(format!(
                    "the cluster was restored while {pod} was being replaced. See `status`"
                ))
            }
            Change::Kept if !is_same => Err(format!("{pod} has another member already")),
            Change::Replaced if is_same => {
                let conditions = &status.conditions;
                let why = conditions.iter().find(|condition| {
                    condition.code == Code::NotReplaced
                        && condition.subject.to_string() == *pod
                });
                Err(why.map_or_else(
                    || format!("{pod} was not replaced. If that was cancelled, `events --pod {pod}` shows by whom"),
                    ToString::to_string,
                ))
            }
            Change::Restarted { .. } if is_same => {
                Err(format!("{pod} was not restarted"))
            }
            _ => Ok(()),
        }
    }
}

fn find<'a>(status: &'a ServiceStatus, pod: &str) -> Option<&'a PodStatus> {
    status.pods.iter().find(|it| it.name == pod)
}

/// What changes with the pod.
fn mark(pod: &PodStatus, change: Change) -> Option<&str> {
    match change {
        Change::Replaced | Change::Kept => pod.member_id.as_deref(),
        Change::Restarted { .. } => pod.task_id.as_deref(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::samples;

    #[test]
    fn a_pod_that_was_left_as_it_was_is_not_done() {
        let before = samples::status();
        let judge = |change, alter: &dyn Fn(&mut ServiceStatus)| {
            let wish = Wish::of(&before, "etcd-1".to_owned(), change);
            let mut after = before.clone();
            alter(&mut after);
            wish.judge(&after)
        };
        let same = |_: &mut ServiceStatus| {};
        let another = |status: &mut ServiceStatus| {
            status.pods[1].member_id = Some("b1".to_owned());
            status.pods[1].task_id = Some("etcd-1-node__2".to_owned());
        };
        for (change, is_kept) in [
            (Change::Replaced, false),
            (Change::Restarted { is_forced: false }, false),
            (Change::Kept, true),
        ] {
            assert_eq!(judge(change, &same).is_ok(), is_kept, "{change:?}");
            assert_eq!(judge(change, &another).is_ok(), !is_kept, "{change:?}");
        }
        let why = "etcd-1 was not replaced: no offer is suitable";
        let warned = |status: &mut ServiceStatus| {
            let pod = etcd_conditions::Pod::try_from("etcd-1".to_owned()).unwrap();
            status.conditions = vec![etcd_conditions::Condition::new(
                Code::NotReplaced,
                pod.0,
                why,
            )];
        };
        assert_eq!(judge(Change::Replaced, &warned), Err(why.to_owned()));
        let ill = |status: &mut ServiceStatus| {
            another(status);
            status.pods[1].healthy = false;
        };
        assert!(judge(Change::Replaced, &ill).is_err());
    }
}
