//! Released items that others have superseded. They keep their paths and their behaviour, and are deprecated so that
//! the compiler stops our own code from using them.

use etcd_launch::PodIndex;

use crate::health::assess;
use crate::health::quorum::count_without;
use crate::model::Model;
use crate::model::record::Record;

/// The number of healthy voters other than this one that reach each other, and the number of
/// all voters. A voter that was told to stop, or that is to be paused, may still answer but no
/// longer counts.
#[deprecated(note = "the quorum guard counts the voters")]
pub fn health_without(model: &Model, record: &Record, index: PodIndex) -> (usize, usize) {
    let count = count_without(&assess(model), record, index);
    (count.serving, count.voters)
}
