//! Which executor gets certificates, and for which names.

use std::collections::BTreeMap;
use std::sync::PoisonError;

use etcd_api::summary::format_duration;
use etcd_launch::SlotName;
use etcd_launch::certificates::{CertificateRequest, Certificates as ForMember};
use etcd_launch::spec::bare_host;
use etcd_planner::PersistedState;
use etcd_planner::model::state::{Authority as Numbers, Slot};
use rcgen::{CertificateSigningRequestParams, SanType};
use tracing::warn;

use super::{CertificateError, Certificates};
use crate::adapters::mesos::translate::tasks::LaunchFrame;
use crate::state::clock;

/// With a larger difference, certificates would not be valid yet on the agent: see
/// [`super::authorities::VALID_BEFORE`].
const CLOCKS_DIFFER_AT_MOST_MS: u64 =
    etcd_launch::certificates::MAX_CLOCK_SKEW.as_secs() * 1000;

/// Why an executor gets no certificates.
#[derive(Debug, thiserror::Error)]
pub(crate) enum NoCertificates {
    /// Another executor, or none, runs the pod.
    #[error("this executor does not run the pod")]
    NotItsPod,
    /// Certificates would not be valid on the agent.
    #[error("the clocks of the agent and of the scheduler differ by {0}. Set the clocks")]
    ClocksDiffer(String),
    /// The request is not for its pod.
    #[error("the certificate request names another pod")]
    NamesAnotherPod,
    /// The authorities cannot sign.
    #[error(transparent)]
    Authorities(#[from] CertificateError),
}

/// What an executor may have signed.
pub(crate) struct Wanted {
    pub(super) numbers: Numbers,
    pub(super) reached_at: Vec<String>,
    pub(super) extra_names: Vec<String>,
    pub(super) executor: String,
    /// The request.
    pub(crate) request: CertificateRequest,
}

impl Certificates {
    /// What an executor may have signed. It speaks from an agent. The names and addresses are
    /// those that the state has of the pod.
    ///
    /// # Errors
    ///
    /// When the executor does not run the pod, or may not have what it asks for.
    pub(crate) fn judge(
        state: &PersistedState,
        frame: &LaunchFrame,
        (agent, executor): (&str, &str),
        request: CertificateRequest,
    ) -> Result<Wanted, NoCertificates> {
        let runs_it = |index: &SlotName| {
            let launch = state.slots().get(*index).and_then(Slot::running);
            launch.is_some_and(|launch| {
                state.is_current_executor(*index, request.generation)
                    && launch.agent_id.0 == agent
                    && launch.executor_id.0 == executor
            })
        };
        // The executor of a member that is being replaced does not know that it is leaving.
        let own = [request.pod, request.pod.leaving()]
            .into_iter()
            .find(runs_it);
        let pod = own.and_then(|index| state.slots().get(index));
        let placement = pod.and_then(|pod| pod.placement());
        let placement = placement.ok_or(NoCertificates::NotItsPod)?;
        let differ = clock::now().0.abs_diff(request.now_ms);
        if request.now_ms > 0 && differ > CLOCKS_DIFFER_AT_MOST_MS {
            return Err(NoCertificates::ClocksDiffer(format_duration(differ)));
        }
        if has_other_name(&request.signing_request, &request.pod.task_name()) {
            return Err(NoCertificates::NamesAnotherPod);
        }
        let reached_at = vec![
            format!("{}.{}", request.pod.task_name(), frame.framework_host),
            format!("api.{}", frame.framework_vip_host),
            bare_host(&placement.address).to_owned(),
            "localhost".to_owned(),
            "127.0.0.1".to_owned(),
        ];
        Ok(Wanted {
            numbers: state.ca_state().clone(),
            reached_at,
            extra_names: pod
                .and_then(Slot::last_launch_config)
                .map(|it| it.tuning.extra_names.clone())
                .unwrap_or_default(),
            executor: executor.to_owned(),
            request,
        })
    }

    /// Signs it. `None` if that is under way already, since executors ask again.
    ///
    /// # Errors
    ///
    /// When the authorities cannot sign.
    pub(crate) async fn sign(
        &self,
        wanted: &Wanted,
    ) -> Option<Result<ForMember, NoCertificates>> {
        let signing = || self.signing.lock().unwrap_or_else(PoisonError::into_inner);
        if !signing().insert(wanted.executor.clone()) {
            return None;
        }
        let signed = self.certificates_for(wanted).await;
        signing().remove(&wanted.executor);
        Some(signed.map_err(NoCertificates::Authorities))
    }
}

/// Executors ask for the name of their task. A request that cannot be read is refused when it is
/// signed.
fn has_other_name(request: &str, task: &str) -> bool {
    let is_own =
        |name: &SanType| matches!(name, SanType::DnsName(name) if name.as_str() == task);
    CertificateSigningRequestParams::from_pem(request)
        .is_ok_and(|asked| !asked.params.subject_alt_names.iter().all(is_own))
}

/// Remembers refusals, so that the log has each one once. Executors ask again every few
/// seconds.
#[derive(Debug, Default)]
pub(crate) struct Refusals(BTreeMap<String, String>);

/// Executors that are remembered. They are few, unless somebody plays with us.
const REMEMBERED: usize = 100;

impl Refusals {
    /// Logs a refusal, unless it is known.
    pub(crate) fn note(&mut self, executor: &str, pod: SlotName, why: &NoCertificates) {
        let why = why.to_string();
        if self.0.get(executor) == Some(&why) {
            return;
        }
        warn!(%pod, executor, why, "refused certificates");
        if self.0.len() >= REMEMBERED {
            self.0.clear();
        }
        self.0.insert(executor.to_owned(), why);
    }
}
