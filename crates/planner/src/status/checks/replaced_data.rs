//! Reports on the data that a restore has replaced.

use std::time::Duration;

use etcd_conditions::{Action, Code, Condition, Precondition, Remedy};

use crate::changes::restore::saving::clusters_to_save;
use crate::model::Model;
use crate::model::state::PersistedState;
use crate::model::time::Timestamp;

const NEWER_DATA_WARNING_DURATION: Duration = Duration::from_secs(24 * 3600);

/// Points operators to a safety backup that has writes which the recovered cluster lacks. The
/// caller passes the backup's ID, because only the scheduler knows it.
pub(super) fn newer_data_condition(
    state: &PersistedState,
    now: Timestamp,
    safety_backup: &str,
) -> Option<Condition> {
    let saved_at = state.restore()?.saved_newer_data_at?;
    let cause = format!(
        "A volume had newer log entries than the data that the cluster began with. They are in the safety backup {safety_backup}"
    );
    let remedy = Remedy::manual(format!(
        "Compare it with `backup diff {safety_backup} now`. To add the missing keys and keep later writes, run \
         `restore {safety_backup} --all-keys --only-missing`. Otherwise this warning ends after a day"
    ));
    (now.since(saved_at) < NEWER_DATA_WARNING_DURATION).then(|| {
        Condition::of_service(Code::BackupTrouble, cause).with_remedies([remedy])
    })
}

/// Returns a condition for each replaced cluster whose data is in no backup yet, naming the volumes
/// that hold the data.
pub(super) fn unsaved_data_conditions(model: &Model) -> impl Iterator<Item = Condition> {
    let state = &model.state;
    clusters_to_save(state).map(|replaced| {
        let copies = state.copies_of(replaced);
        let mut volumes: Vec<String> = copies.unsaved().map(|(volume, _)| format!("{} on {}", volume.pod(), volume.placement().hostname)).collect();
        volumes.dedup();
        let (id, volumes) = (replaced.cluster_id, volumes.join(", "));
        let description = format!(
            "The data from before a restore (cluster {id}) is in no backup yet. It is kept on the volumes \
             of {volumes}"
        );
        match &replaced.failures.last {
            None => Condition::of_service(Code::MemberNote, description),
            Some(why) => {
                let cause = format!("{description}. The scheduler keeps trying to save it: {why}");
                let discard = Remedy::command("To delete it instead, run", Action::DiscardKeptData);
                Condition::of_service(Code::UnsavedData, cause).with_remedies([discard.only_if(Precondition::DataNotNeeded)])
            }
        }
    })
}
