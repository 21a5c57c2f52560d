//! `service.allow_scale_in` protects voters and their data. A growth that has added none is taken back without it.

use etcd_config::{Asked, Change, Options, Refusal, judge_change};
use etcd_planner::Record;

/// Validates a change of options. Without a `record`, every smaller `node.count` needs the permission.
pub(super) fn validate_change(
    old: &Options,
    new: &Options,
    asked: Asked,
    record: Option<&Record>,
) -> Result<Vec<Change>, Vec<Refusal>> {
    let mut validated = new.clone();
    if record.is_some_and(|record| removes_no_voter(record, new.node.count.get())) {
        validated.service.allow_scale_in = true;
    }
    judge_change(old, &validated, asked)?;
    Ok(etcd_config::changes(old, new))
}

/// Until the cluster has formed, or while its volumes are compared, the record does not say who votes.
pub(super) fn removes_no_voter(record: &Record, count: u64) -> bool {
    let mut surplus = record
        .seats
        .values()
        .filter(|seat| u64::from(seat.pod.0) >= count);
    record.cluster.is_formed()
        && !record.is_cluster_unknown()
        && surplus.all(|seat| !seat.deployed && !seat.membership.has_vote())
}

#[cfg(test)]
mod tests {
    use etcd_launch::PodIndex;
    use etcd_planner::model::record::Seat;

    use super::*;
    use crate::samples;

    #[test]
    fn only_the_removal_of_a_voter_needs_the_permission() {
        let with_count = |count: u64| {
            let mut options = samples::options();
            options.node.count = count.try_into().unwrap();
            options
        };
        let mut record = samples::formed_record();
        record.seats.insert(PodIndex(3), Seat::default());
        let shrink_to = |count, record| {
            validate_change(&with_count(5), &with_count(count), Asked::AtStart, record)
        };
        assert_eq!(shrink_to(3, Some(&record)).unwrap().len(), 1);
        assert!(shrink_to(1, Some(&record)).is_err());
        assert!(shrink_to(3, None).is_err());
    }
}
