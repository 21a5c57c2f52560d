//! Reports members whose WAL fsyncs are slow.

use etcd_conditions::{Code, Condition, Remedy};
use etcd_launch::SlotName;

use crate::model::Model;
use crate::status::facts::ComponentFacts;

pub(super) fn conditions(model: &Model, facts: &ComponentFacts) -> Vec<Condition> {
    let slow = facts.slow_disks.iter();
    slow.filter_map(|(pod, fsync_ms)| condition(model, *pod, *fsync_ms))
        .collect()
}

fn condition(model: &Model, pod: SlotName, fsync_ms: u64) -> Option<Condition> {
    let host = &model.placement(pod)?.hostname;
    let cause = format!(
        "The disk of {pod} was slow in the last minute: a WAL fsync took {fsync_ms} ms on average, and should take less than 10 ms"
    );
    let remedy = format!(
        "Stop other work on the disk of agent {host}, or give members dedicated disks with node.disk_type"
    );
    Some(
        Condition::new(Code::SlowDisk, pod, cause)
            .with_remedies([Remedy::manual(remedy)]),
    )
}
