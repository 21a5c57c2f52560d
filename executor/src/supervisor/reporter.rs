//! Where reports about the member go.

use std::collections::BTreeSet;
use std::future::Future;
use std::sync::{Mutex, PoisonError};
use std::time::{Duration, Instant};

use etcd_launch::fault::Fault;
use etcd_launch::health::PeerLinks;
use etcd_launch::reuse::ReusableBinaries;
use etcd_launch::{MemberId, Phase, PodGeneration, Report, SlotName};
use mesos_v1::{ExecutorHandle, v1};
use tokio::sync::watch;

use crate::jobs::download;
use crate::supervisor::task_health::TaskHealth;

/// Accepts reports, and knows when they are stored.
pub(crate) trait Reporter {
    /// Sends a report without blocking. If the agent is away, it gets the report later.
    fn report(&self, phase: Phase) {
        self.report_with(phase, None, None);
    }

    /// The same with the fields that only the last report of a launch has.
    fn report_with(
        &self,
        phase: Phase,
        fault: Option<Fault>,
        binaries: Option<ReusableBinaries>,
    );
    /// Waits until all reports so far are stored outside the executor.
    fn settled(&self) -> impl Future<Output = ()>;
    /// Notes what etcd does at this moment.
    fn note(&self, _: EtcdSeen) {}

    /// Notes the followers that do not answer etcd's heartbeats.
    fn note_silent_peers(&self, _: BTreeSet<MemberId>) {}

    /// Where etcd's links to its peers are published.
    fn links(&self) -> watch::Sender<PeerLinks> {
        watch::Sender::default()
    }
    /// Marks the task unhealthy for a while. Returns whether load balancers may still have it as a backend.
    fn drain(&self) -> bool {
        false
    }
    /// Lets the next successful check mark the task healthy again.
    fn end_drain(&self) {}
    /// Announces that the executor restarts etcd by itself, and why.
    fn restarts(&self, _why: &str) {}
}

/// What a member's executor sees of its etcd, beside the phases.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct EtcdSeen {
    /// The id of its process.
    pub process: Option<u32>,
    /// Whether a quorum has just confirmed a read there.
    pub serves: bool,
}

/// Reports to the Mesos agent. The agent keeps the reports on disk until the scheduler
/// has acknowledged them.
#[derive(Debug)]
pub(crate) struct MesosReporter {
    /// The session with the agent.
    pub handle: ExecutorHandle,
    /// The task.
    pub task_id: v1::TaskId,
    /// The pod.
    pub pod: SlotName,
    /// The pod's generation.
    pub generation: PodGeneration,
    /// What etcd does, for [`super::volume_room`].
    pub seen: watch::Sender<EtcdSeen>,
    /// What Mesos was last told.
    pub health: Mutex<TaskHealth>,
    /// etcd's links to its peers.
    pub links: watch::Sender<PeerLinks>,
    /// The followers that do not answer etcd's heartbeats.
    pub silent_peers: watch::Sender<BTreeSet<MemberId>>,
}

impl MesosReporter {
    /// For how many milliseconds the member has served this executor without a gap.
    pub(crate) fn serving_for_ms(&self) -> Option<u64> {
        let health = self.health.lock().unwrap_or_else(PoisonError::into_inner);
        health
            .serving_for(Instant::now())?
            .as_millis()
            .try_into()
            .ok()
    }

    /// Sends a status update if the change shows in it.
    fn update(&self, change: impl FnOnce(&mut TaskHealth) -> Option<v1::TaskStatus>) {
        let mut health = self.health.lock().unwrap_or_else(PoisonError::into_inner);
        if change(&mut health).is_some_and(|status| self.handle.update(status).is_err()) {
            tracing::error!("the session with the agent is over; the report is lost");
        }
    }
}

impl Reporter for MesosReporter {
    fn links(&self) -> watch::Sender<PeerLinks> {
        self.links.clone()
    }

    fn note_silent_peers(&self, peers: BTreeSet<MemberId>) {
        self.silent_peers.send_replace(peers);
    }

    fn drain(&self) -> bool {
        let mut was_healthy = false;
        self.update(|health| {
            let status = health.drain(Instant::now());
            was_healthy = status.is_some();
            status
        });
        was_healthy
    }

    fn end_drain(&self) {
        self.update(|health| {
            health.end_drain();
            None
        });
    }

    fn note(&self, seen: EtcdSeen) {
        self.seen.send_if_modified(|before| {
            let changes = *before != seen;
            *before = seen;
            changes
        });
        self.update(|health| health.record_health_check(seen.serves, Instant::now()));
    }

    fn restarts(&self, why: &str) {
        self.update(|health| health.announce_restart(why));
    }

    fn report_with(
        &self,
        phase: Phase,
        fault: Option<Fault>,
        binaries: Option<ReusableBinaries>,
    ) {
        tracing::info!(%phase, "reported");
        let report = Report {
            fault,
            binaries,
            ..Report::new(self.pod, self.generation, phase)
        };
        let status = v1::TaskStatus {
            task_id: self.task_id.clone(),
            message: Some(report.phase.to_string()),
            // This is plain data with string keys, so creating the JSON cannot fail.
            data: serde_json::to_vec(&report).ok().map(Into::into),
            labels: Some(download::key_label()),
            ..Default::default()
        };
        self.update(|health| Some(health.on_phase_entered(&report.phase, status)));
    }

    async fn settled(&self) {
        if self.handle.updates_settled().await.is_err() {
            // Without a session no report can be stored, so the executor must not
            // continue.
            tracing::error!("the session with the agent is over");
            std::future::pending::<()>().await;
        }
    }
}

/// Writes reports as JSON lines to standard output, for tests without Mesos.
#[derive(Debug)]
pub(crate) struct LineReporter {
    /// The pod.
    pub pod: SlotName,
    /// The pod's generation.
    pub generation: PodGeneration,
}

impl Reporter for LineReporter {
    fn report_with(
        &self,
        phase: Phase,
        fault: Option<Fault>,
        binaries: Option<ReusableBinaries>,
    ) {
        let report = Report {
            fault,
            binaries,
            ..Report::new(self.pod, self.generation, phase)
        };
        if let Ok(line) = serde_json::to_string(&report) {
            println!("{line}");
        }
    }

    async fn settled(&self) {
        // The answer of an agent would also take a moment.
        tokio::time::sleep(Duration::from_millis(1)).await;
    }
}
