//! Visits all timestamps in the persisted state that come from the scheduler's clock, so that they
//! can be converted or corrected.

use std::collections::BTreeSet;
use std::time::Duration;

use super::cluster::{ClusterIdentity, ClusterState, Switch};
use super::{
    Cluster, Custody, Failures, Listing, Maintenance, PersistedState, Placement,
    PlacementStage, Replacement, ResizeStage, Restore, RestoreStage, Slot, Stage, Volume,
    backoff_delay,
};
use crate::model::time::Timestamp;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum TimeKind {
    /// The time at which something happened.
    Past,
    /// The time at which a backoff ends.
    Deadline,
}

use TimeKind::{Deadline, Past};

type Visitor<'a> = &'a mut dyn FnMut(&mut Timestamp, TimeKind);

impl PersistedState {
    /// Corrects the timestamps that lie in the future because they were written by a clock that was
    /// ahead. Timeouts that count from such a time would not expire.
    ///
    /// The order of the timestamps is kept, since it shows, for example, which members a rolling
    /// restart has reached.
    pub(crate) fn clamp_times(&mut self, now: Timestamp) {
        let mut future_times = BTreeSet::new();
        self.for_each_time(&mut |time, kind| {
            if kind == Past && *time > now {
                future_times.insert(*time);
            }
        });
        self.for_each_time(&mut |time, kind| match kind {
            Past if *time > now => {
                let not_earlier = future_times.range(*time..).count() as u64;
                *time = now.minus(Duration::from_millis(not_earlier));
            }
            Past => {}
            Deadline => *time = (*time).min(now.plus(backoff_delay(u32::MAX))),
        });
    }

    pub(crate) fn for_each_time(&mut self, visit: Visitor<'_>) {
        for slot in self.slots.values_mut() {
            visit_slot(slot, visit);
        }
        for volume in self.volumes_mut() {
            visit_volume(volume, visit);
        }
        for avoided in self.avoided.values_mut() {
            visit(&mut avoided.until, Deadline);
        }
        for interruption in &mut self.overrides.interruptions {
            visit(&mut interruption.since, Past);
        }
        for replaced in &mut self.replaced {
            visit_failures(&mut replaced.failures, visit);
        }
        for operation in self.operations.iter_mut() {
            let ended_at = operation.end.as_mut().map(|(at, _)| at);
            visit_past([Some(&mut operation.started_at), ended_at], visit);
        }
        visit_maintenance(&mut self.maintenance, visit);
        visit_cluster(&mut self.cluster, visit);
        visit_past(
            [
                self.rolling_restart
                    .as_mut()
                    .map(|restart| &mut restart.since),
                self.snapshot.as_mut().map(|snapshot| &mut snapshot.at),
                self.staging.as_mut().map(|staging| &mut staging.since),
                self.authority
                    .rotation
                    .as_mut()
                    .map(|rotation| &mut rotation.since),
                self.uninstall
                    .as_mut()
                    .map(|uninstall| &mut uninstall.since),
                self.adopted.as_mut(),
            ],
            visit,
        );
    }
}

fn visit_past<const N: usize>(times: [Option<&mut Timestamp>; N], visit: Visitor<'_>) {
    for time in times.into_iter().flatten() {
        visit(time, Past);
    }
}

fn visit_failures(failures: &mut Failures, visit: Visitor<'_>) {
    if let Some(retry_at) = &mut failures.retry_at {
        visit(retry_at, Deadline);
    }
}

fn visit_slot(slot: &mut Slot, visit: Visitor<'_>) {
    match &mut slot.replacement {
        Replacement::Idle
        | Replacement::GivenUp(_)
        | Replacement::MethodChosen(_, None) => {}
        Replacement::Requested(request)
        | Replacement::MethodChosen(_, Some(request))
        | Replacement::Cancelling(request) => visit(&mut request.since, Past),
        Replacement::HandingOver(request, since) => {
            visit_past([Some(&mut request.since), Some(since)], visit)
        }
    }
    if let Some(launch) = &mut slot.launch {
        visit_past(
            [
                Some(&mut launch.issued),
                launch.end.as_mut().map(|end| &mut end.at),
            ],
            visit,
        );
    }

    visit_failures(&mut slot.failures, visit);
    visit_past(
        [
            slot.paused.as_mut().map(|paused| &mut paused.since),
            slot.update
                .attempt_mut()
                .map(|updating| &mut updating.since),
            slot.down_since.as_mut(),
            slot.reached.as_mut().map(|reached| &mut reached.at),
        ],
        visit,
    );
}

fn visit_volume(volume: &mut Volume, visit: Visitor<'_>) {
    visit_placement(&mut volume.placement, visit);
    if let Some(departure) = volume.departure_mut() {
        visit_past(
            [
                Some(&mut departure.since),
                departure.partial_since.as_mut(),
                departure.absent_since.as_mut(),
            ],
            visit,
        );
    }
    if let Listing::Listed(failures) = &mut volume.contents.listing {
        visit_failures(failures, visit);
    }
    for copy in &mut volume.contents.copies {
        if let Custody::Saving(upload) = &mut copy.custody {
            visit(&mut upload.since, Past);
        }
    }
}

/// Visits the timestamps of a reservation. `notes.left_for` is skipped, because it comes from
/// Mesos' maintenance schedule and not from the scheduler's clock.
fn visit_placement(placement: &mut Placement, visit: Visitor<'_>) {
    if let PlacementStage::Requested(since) = &mut placement.stage {
        visit(since, Past);
    }
    if let Some(resize) = &mut placement.resize {
        match &mut resize.stage {
            ResizeStage::Asked(since) => visit(since, Past),
            ResizeStage::Refused { until, .. } => visit(until, Deadline),
            ResizeStage::Reserved | ResizeStage::AtNextLaunch => {}
        }
        visit_past([resize.missing_since.as_mut()], visit);
    }
    visit_past([placement.over_since.as_mut()], visit);
}

fn visit_maintenance(maintenance: &mut Maintenance, visit: Visitor<'_>) {
    let reclaim = &mut maintenance.reclaim;
    visit_past(
        [
            maintenance.looked.as_mut(),
            reclaim.client_compacted_at.as_mut(),
            reclaim.round.as_mut().map(|round| &mut round.since),
        ],
        visit,
    );
    visit_failures(&mut reclaim.failures, visit);
    let Some(round) = &mut maintenance.round else {
        return;
    };
    visit_past(
        [
            Some(&mut round.since),
            round.end.as_mut().map(|end| &mut end.at),
        ],
        visit,
    );
    if let Some(space) = &mut round.space {
        visit_past([space.compacted.as_mut()], visit);
        visit_failures(&mut space.failures, visit);
    }
    for step in round.steps.values_mut() {
        if let Stage::Begun { at, .. } | Stage::Done { at, .. } = &mut step.stage {
            visit(at, Past);
        }
        visit_failures(&mut step.failures, visit);
    }
}

fn visit_cluster(cluster: &mut Cluster, visit: Visitor<'_>) {
    use ClusterState::{
        AbandoningBootstrap, Absent, Bootstrapping, Formed, Joining, Switching,
    };

    visit_past(
        [cluster
            .shutdown
            .as_mut()
            .map(|shutdown| &mut shutdown.since)],
        visit,
    );
    if let Some(restore) = cluster.restore_mut() {
        visit_restore(restore, visit);
    }
    match &mut cluster.state {
        Absent
        | Switching {
            step: Switch::Stopped,
            ..
        } => {}
        Formed { identity, .. }
        | Switching {
            step: Switch::Stopping { identity, .. },
            ..
        } => match identity {
            ClusterIdentity::Known(cluster) => visit(&mut cluster.since, Past),
            ClusterIdentity::Adopting { since, .. } => visit(since, Past),
        },
        Bootstrapping(cluster)
        | AbandoningBootstrap {
            attempt: cluster, ..
        }
        | Joining { cluster, .. }
        | Switching {
            step: Switch::Starting(cluster) | Switch::Outdated(cluster),
            ..
        } => visit(&mut cluster.since, Past),
    }
}

fn visit_restore(restore: &mut Restore, visit: Visitor<'_>) {
    visit_past(
        [
            Some(&mut restore.since),
            restore.saved_newer_data_at.as_mut(),
        ],
        visit,
    );
    if let RestoreStage::Checking(Some(overtaken)) = &mut restore.stage {
        visit_restore(&mut overtaken.restore, visit);
    }
}
