//! The options of a lost installation, for a scheduler that has not begun.

use etcd_config::{OptionRow, Options, changes};

use super::stored::{is_about_the_service, options_of, read_given, stored_target};
use super::{NotProposed, Proposal};
use crate::adapters::store::StoredTarget;

/// These delete or replace data, or would let a drill write to production's store. `service.replace_framework` is an
/// option of the process, and so in no copy.
const NEVER_RESTORED: [&str; 5] = [
    "service.new_cluster",
    "backup.restore_from",
    "backup.take_over",
    "backup.store",
    "backup.credentials",
];

/// Takes the `saved` options, except those that are `kept`. The rules for changes of a running service do not apply.
pub(crate) fn propose_restored(
    present: &StoredTarget,
    saved: &serde_json::Value,
    kept: fn(&OptionRow) -> bool,
) -> Result<Proposal, NotProposed> {
    let (old, old_given) = options_of(present).ok_or(NotProposed::PresentUnknown)?;
    let is_restored = |row: &OptionRow| {
        is_about_the_service(row) && !kept(row) && !NEVER_RESTORED.contains(&row.name)
    };
    let saved = read_given(saved).map_err(NotProposed::NotUnderstood)?;
    let given = saved
        .only(is_restored)
        .onto(&old_given.only(|row| !is_restored(row)));
    let new = given.applied_to(&Options::default().in_process_of(&old));
    Ok(Proposal {
        wanted: stored_target(&new, &given, present.target.program.clone()),
        changes: changes(&old, &new),
        warnings: new.check().1,
    })
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::samples;

    #[test]
    fn no_option_is_restored_that_destroys_data() {
        let given =
            read_given(&json!({"node": {"count": 5}, "backup": {"store": "s3://drill"}}))
                .unwrap();
        let present = stored_target(
            &given.applied_to(&Options::default()),
            &given,
            samples::target().program,
        );
        let saved = json!({
            "service": {"new_cluster": true, "replace_framework": "id"},
            "etcd": {"tls_extra_names": ["balancer"]},
            "backup": {"store": "s3://production", "take_over": ["1"], "restore_from": "/old"},
        });
        let changes = propose_restored(&present, &saved, |_| false)
            .unwrap()
            .changes;
        assert_eq!(
            Vec::from_iter(changes.iter().map(|change| change.option)),
            ["node.count", "etcd.tls_extra_names"]
        );
    }
}
