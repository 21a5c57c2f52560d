use etcd_launch::{ClusterId, LogPosition, MemberId, SupersededIdentity};

use super::*;

fn copy(cluster: u64) -> KeptData {
    KeptData {
        owner: SupersededIdentity {
            cluster_id: ClusterId(cluster),
            member_id: MemberId(1),
        },
        log_end: LogPosition { term: 2, index: 9 },
        lacks_wal: false,
    }
}

fn export(cluster: u64) -> Export {
    Export {
        id: "1".into(),
        url: "secret".into(),
        owner: copy(cluster).owner,
        copy: Some(copy(cluster)),
    }
}

fn backup(id: &str) -> VolumeBackup {
    VolumeBackup::new(id.into(), false)
}

fn ended(secret: &str, result: Result<VolumeBackup, String>) -> Input<'_> {
    Input::ExportEnded {
        secret,
        result,
        at: Timestamp(0),
    }
}

/// Exports the copy of cluster 1. The copies of these clusters have no backup yet.
fn exporting(clusters: &[u64]) -> VolumeState {
    let copies: Vec<KeptData> = clusters.iter().copied().map(copy).collect();
    VolumeState::Reading
        .next(Input::Listed(&copies))
        .next(Input::ExportBegan(&export(1)))
}

fn name(state: &VolumeState) -> &'static str {
    match state {
        VolumeState::Unread => "unread",
        VolumeState::Reading => "reading",
        VolumeState::Empty => "empty",
        VolumeState::Saving(_) => "saving",
        VolumeState::Saved(_) => "saved",
        VolumeState::Failed(_) => "failed",
        VolumeState::Released => "released",
    }
}

#[test]
fn every_state_with_every_input() {
    let (copies, began) = ([copy(1)], export(1));
    let found = BackupChecks::from([("b".to_owned(), Ok(()))]);
    let lost = BackupChecks::from([("b".to_owned(), Err("deleted".to_owned()))]);
    let inputs = [
        Input::Requested,
        Input::Listed(&[]),
        Input::Listed(&copies),
        Input::ExportBegan(&began),
        ended("secret", Ok(backup("b"))),
        ended("secret", Err("refused".into())),
        Input::ReaderFailed("no offer"),
        Input::BackupsChecked(&found),
        Input::BackupsChecked(&lost),
        Input::Released,
        Input::Doubted,
        Input::Destroyed,
    ];
    let saved = VolumeState::Saved(vec![backup("b")]);
    let resumed = VolumeState::Saving(Saving {
        done: vec![backup("b")],
        ..Saving::default()
    });
    let deleted = saved.clone().next(Input::BackupsChecked(&lost));
    // A dot means that the state keeps its name.
    for (state, expected) in [
        (VolumeState::Unread, "reading . . . . . . . . released . ."),
        (
            VolumeState::Reading,
            ". empty saving . . . failed . . . . .",
        ),
        (
            VolumeState::Empty,
            "reading . . . . . . . . . unread released",
        ),
        (exporting(&[1]), ". . . . saved . failed . . . . ."),
        (exporting(&[1, 2]), ". . . . . . failed . . . . ."),
        (resumed, ". . . . . . . saved failed . . ."),
        (saved, ". . . . . . . . failed . . released"),
        (
            VolumeState::failed("refused"),
            "reading . . . . . . . . released . .",
        ),
        (deleted, "reading . . . . . . saved . released . ."),
        (VolumeState::Released, ". . . . . . . . . . unread ."),
    ] {
        let outcomes =
            inputs
                .clone()
                .map(|input| match name(&state.clone().next(input)) {
                    same if same == name(&state) => ".",
                    other => other,
                });
        assert_eq!(outcomes.join(" "), expected, "{state:?}");
    }
}

#[test]
fn each_copy_needs_its_backup() {
    let state = exporting(&[1, 2])
        .next(ended("secret", Ok(backup("a"))))
        .next(Input::ExportBegan(&export(2)));
    let lost = BackupChecks::from([("a".to_owned(), Err("deleted".to_owned()))]);
    assert_eq!(
        name(&state.clone().next(Input::BackupsChecked(&lost))),
        "failed"
    );
    assert_eq!(
        state.next(ended("secret", Ok(backup("b")))),
        VolumeState::Saved(vec![backup("a"), backup("b")])
    );
}

#[test]
fn the_result_of_an_earlier_export_changes_nothing() {
    let state = exporting(&[1]);
    assert_eq!(state.clone().next(ended("earlier", Ok(backup("b")))), state);
}

#[test]
fn a_save_fails_with_the_cause_of_its_third_attempt() {
    let mut state = exporting(&[1]);
    for cause in ["first", "second", "third"] {
        assert!(state.is_in_progress());
        state = state
            .next(Input::ExportBegan(&export(1)))
            .next(ended("secret", Err(cause.into())));
    }
    assert_eq!(state, VolumeState::failed("third"));
}
