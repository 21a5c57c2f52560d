//! Whether a member's database is being defragmented. The member does not serve
//! meanwhile.

use std::fmt;
use std::time::Duration;

use etcd_launch::{EtcdVersion, SlotName};

use crate::health::answers;
use crate::model::Model;
use crate::model::effect::Effect;
use crate::model::observed::MemberAnswer;
use crate::model::state::{PersistedState, Stage};
use crate::model::time::Timestamp;
use crate::model::versions;

/// Wait before the next attempt.
pub(crate) const DEFRAGMENT_AGAIN_AFTER: Duration = Duration::from_secs(30);

/// The least time that any defragmentation is allowed.
const DEFRAGMENT_AT_LEAST: Duration = Duration::from_secs(60);

/// Operators have reported 4 to 6 seconds per gigabyte. A busy or slow disk may be ten
/// times slower.
const DEFRAGMENT_SECONDS_PER_GIB: u64 = 60;

/// How long the scheduler waits for the defragmentation of a database of this size. etcd
/// continues even when the scheduler no longer waits.
pub(crate) fn limit(db_size_bytes: u64) -> Duration {
    let gib = db_size_bytes.div_ceil(1 << 30);
    DEFRAGMENT_AT_LEAST + Duration::from_secs(gib * DEFRAGMENT_SECONDS_PER_GIB)
}

/// The member whose database is being defragmented. After a restart the scheduler only
/// knows when the defragmentation began, so it assumes the longest time.
pub(crate) fn busy(
    model: &Model,
    state: &PersistedState,
    now: Timestamp,
) -> Option<SlotName> {
    let round = state.maintenance().round.as_ref()?;
    let mut steps = round.steps.iter();
    let begun = steps.find(|(index, step)| match step.stage {
        Stage::Begun { at, size_before } => {
            is_defragmenting(model, **index) || now < at.plus(limit(size_before))
        }
        // etcd continues after a timeout, and does not serve until it is done.
        Stage::Pending => step.failures.retry_at.is_some_and(|retry_at| {
            let failed = retry_at.minus(DEFRAGMENT_AGAIN_AFTER);
            now < retry_at && seen_after(model, **index, failed).is_none()
        }),
        Stage::Done { .. } => false,
    });
    begun.map(|(index, _)| *index)
}

pub(crate) fn is_defragmenting(model: &Model, index: SlotName) -> bool {
    model.is_in_flight(|it| matches!(it, Effect::Defragment { pod, .. } if *pod == index))
}

/// The member's newest answer, if it came after this time and the member answers reads
/// that need a quorum.
pub(crate) fn seen_after(
    model: &Model,
    index: SlotName,
    at: Timestamp,
) -> Option<&MemberAnswer> {
    let probe = model.seen(index).last_probe()?;
    answers::current(model, index).filter(|answer| probe.at > at && answer.linearizable)
}

/// An etcd version that only an operator may have defragmented.
///
/// Its bugs need changes during the defragmentation. NOSPACE does not rule those out, since etcd still applies deletions
/// and expires leases, and only an operator can stop the clients.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct UnsafeVersion {
    version: EtcdVersion,
    pub(crate) fixed_in: EtcdVersion,
}

impl fmt::Display for UnsafeVersion {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            formatter,
            "etcd {} is not defragmented automatically, since that can corrupt its data (etcd#20653, fixed in {})",
            self.version, self.fixed_in
        )
    }
}

/// The oldest unsafe version that one of these members runs. A member that does not answer counts with the version that
/// it was launched with.
pub(crate) fn unsafe_version(
    model: &Model,
    pods: impl IntoIterator<Item = SlotName>,
) -> Option<UnsafeVersion> {
    let of_member = |pod| {
        let version = match answers::current(model, pod) {
            Some(answer) => EtcdVersion::parse(&answer.version)?,
            None => {
                model
                    .state
                    .slots()
                    .get(pod)?
                    .last_launch_config()?
                    .program
                    .version?
            }
        };
        let fixed_in = versions::defragmentation_fixed_in(version)?;
        Some(UnsafeVersion { version, fixed_in })
    };
    let found = pods.into_iter().filter_map(of_member);
    found.min_by_key(|found| found.version)
}
