//! Tests that volume data which release 1.7.0 protected from deletion is still protected after the
//! state is converted.

use etcd_planner::changes::volumes::save::SaveState;
use etcd_planner::model::state::Custody;
use etcd_planner::status::volumes::{self, Row};
use etcd_planner::{Model, PersistedState};
use serde_json::{Value, json};

use crate::adapters::store::upgrade::state::{SeparateEntries, convert};
use crate::{release_1_7_0 as release, samples};

fn sample(name: &str) -> Value {
    serde_json::from_slice(&release::read(name)).unwrap()
}

fn convert_with_saves(old_state: &Value, saves: Value) -> PersistedState {
    let retained_volumes = serde_json::from_value(saves).unwrap();
    let entries = SeparateEntries {
        retained_volumes,
        ..SeparateEntries::default()
    };
    convert(old_state, entries, &Default::default(), None).unwrap()
}

/// Converts a state of 1.7.0 in which a volume was due for release, adds that volume to `model`,
/// and returns its row in the table of volumes. `change` edits the old state first, and gets the
/// volume's reservation ID.
fn volume_due_for_release(
    mut model: Model,
    change: impl FnOnce(&mut Value, &Value),
    save: Option<Value>,
) -> Row {
    let mut old_state = sample("entries/current.json")["record"].clone();
    let former = &mut old_state["abandoned"][0];
    (former["awaits_approval"], former["can_be_missed"]) = (json!(false), json!(true));
    let (id, members) = (
        former["placement"]["reservation_id"].clone(),
        former["superseded"].clone(),
    );
    old_state["replaced"] = json!([]);
    change(&mut old_state, &id);
    let saves = save.map(|outcome| json!({"reservation_id": id, "former_members": members, "outcome": outcome}));

    let state = convert_with_saves(&old_state, saves.into_iter().collect());
    *model.state.edit_left_volumes() = state.left_volumes()[..1].to_vec();
    *model.state.edit_replaced() = state.replaced_clusters().to_vec();
    volumes::rows(&model).pop().unwrap()
}

/// Returns the old field `replaced` for one replaced cluster with one data copy, whose last Raft
/// entry has the index 40.
fn old_replaced_field(id: &Value, is_reported: bool, releases: Value) -> Value {
    let found = is_reported.then(|| json!(["a", {"term": 2, "index": 40}]));
    json!([{
        "cluster_id": "7", "replaced_by": null, "read_quorum": 2, "is_released": releases != json!([]), "upload": null,
        "copies": [{"reservation_id": id, "is_voter": true, "reached": 0, "is_corrupt": false, "found": found}],
        "releases": releases, "failures": {"in_a_row": 0, "last": null, "retry_at": null},
    }])
}

fn saved_through(index: u64) -> Value {
    json!([{"Through": ["7", {"term": 2, "index": index}]}])
}

#[test]
fn a_volume_that_was_due_for_release_needs_a_quorum() {
    let mut model = samples::healthy_model();
    assert!(volume_due_for_release(model.clone(), |_, _| {}, None).is_deletable);
    model.observed.slots.clear();
    assert!(!volume_due_for_release(model, |_, _| {}, None).is_deletable);
}

#[test]
fn nothing_that_was_protected_becomes_deletable() {
    type Change = fn(&mut Value, &Value);
    let changes: [(&str, Change); 7] = [
        ("retained", |old_state, _| {
            old_state["abandoned"][0]["awaits_approval"] = json!(true)
        }),
        ("not replaced", |old_state, _| {
            old_state["abandoned"][0]["can_be_missed"] = json!(false)
        }),
        ("fenced", |old_state, id| {
            old_state["unread_volumes"] = json!([id])
        }),
        ("unwritable", |old_state, id| {
            old_state["volume_faults"] = json!({id.as_str().unwrap(): "Unwritable"})
        }),
        ("unreported", |old_state, id| {
            old_state["replaced"] = old_replaced_field(id, false, saved_through(50))
        }),
        ("set aside", |old_state, id| {
            old_state["replaced"] = old_replaced_field(id, true, json!([]))
        }),
        ("newer than its backup", |old_state, id| {
            old_state["replaced"] = old_replaced_field(id, true, saved_through(39))
        }),
    ];
    let backup = json!({"saved": [{"id": "1", "is_database_only": false}]});
    for (name, change) in changes {
        for save in [
            None,
            Some(json!("empty")),
            Some(json!({"failed": "full"})),
            Some(backup.clone()),
        ] {
            let row = volume_due_for_release(samples::healthy_model(), change, save);
            assert!(!row.is_deletable, "{name}: {row:?}");
        }
    }
}

#[test]
fn a_save_of_release_1_6_0_names_no_backup_and_counts_as_none() {
    let change = |old_state: &mut Value, id: &Value| {
        old_state["abandoned"][0]["awaits_approval"] = json!(true);
        old_state["replaced"] = old_replaced_field(id, true, saved_through(40));
    };
    assert!(
        volume_due_for_release(samples::healthy_model(), change, None)
            .volume
            .has_unsaved_data()
    );
}

#[test]
fn a_save_that_1_7_0_has_not_finished_has_failed() {
    let outcome =
        sample("entries/retained-volumes.saving.json")["value"][0]["outcome"].clone();
    // During a save, release 1.7.0 lists the volume in `unread_volumes`.
    let change =
        |old_state: &mut Value, id: &Value| old_state["unread_volumes"] = json!([id]);
    let row = volume_due_for_release(samples::healthy_model(), change, Some(outcome));
    assert!(matches!(row.state, SaveState::Failed(_)), "{row:?}");
}

#[test]
fn a_copy_in_a_slot_stays_unless_it_was_released() {
    for (index, expected) in [(39, Custody::Unsaved), (40, Custody::Discarded)] {
        let mut old_state = sample("entries/current.json")["record"].clone();
        let id = old_state["pods"]["0"]["placement"]["reservation_id"].clone();
        old_state["replaced"] = old_replaced_field(&id, true, saved_through(index));
        let state = convert_with_saves(&old_state, json!([]));
        let volume = state.volumes().next().unwrap();
        assert_eq!(volume.contents().copies[0].custody, expected);
    }
}
