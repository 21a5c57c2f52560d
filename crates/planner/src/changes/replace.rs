//! The released interface of `pod replace`. The procedure is in `replacement`.

use etcd_launch::PodIndex;

pub use super::replacement::policy::due_at;
pub use super::replacement::validation::{CancelRefusal, ReplaceRefusal};
use super::replacement::{validate, validate_cancel};
use crate::health::assess;
use crate::model::Model;
use crate::model::record::{HowToReplace, NewPlace, ReplaceCause};

/// Whether a pod's member may be replaced now. Another agent is checked against the
/// constraints only; offers decide later.
///
/// # Errors
///
/// Why the member cannot be replaced.
pub fn judge(
    model: &Model,
    index: PodIndex,
    how: HowToReplace,
) -> Result<NewPlace, ReplaceRefusal> {
    validate(&assess(model), index, how, ReplaceCause::Operator)
}

/// Whether the replacement can be cancelled, so that the old member stays.
///
/// # Errors
///
/// Why the replacement cannot be cancelled.
pub fn judge_cancel(model: &Model, index: PodIndex) -> Result<(), CancelRefusal> {
    validate_cancel(&assess(model), index)
}
