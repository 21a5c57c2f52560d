//! Who founds a cluster.

use etcd_planner::Effect;
use etcd_planner::model::effect::OfferOperation;
use etcd_planner::model::offer::Bundle;
use etcd_planner::model::state::{
    Initiator, Membership, Restore, RestoreSource, RestoreStage,
};

use super::resizing::{Run, whole};
use super::*;

/// Two members that fetched a snapshot from a URL by themselves could differ, if it changed between.
/// A backup does not change.
#[test]
fn only_one_member_restores_a_snapshot_from_a_url() {
    let initial_members = |restore_from: Option<&str>, restore: Option<Restore>| {
        let mut model = service(DeployStrategy::Parallel, 0);
        if let Some(restore) = restore {
            *model.state.edit_cluster() = Cluster::switching(restore, None);
        }
        model.target.restore_from = restore_from.map(str::to_owned);
        for index in 0..3 {
            let mut pod = pod(index);
            *pod.edit_membership() = Membership::Absent;
            *pod.edit_launch() = None;
            model
                .state
                .edit_slots()
                .insert(etcd_launch::PodIndex(index), pod);
        }
        let turn = Turn {
            now: NOW,
            entropy: 7,
            identify_initial_members: |_, initial_members| {
                let ids = (0..).map(member_id).take(initial_members.len());
                Ok((ClusterId(1), ids.collect()))
            },
        };
        let pods = plan(&model, &turn).state.slots().clone();
        pods.values()
            .filter(|pod| matches!(pod.membership(), Membership::InitialMember(_)))
            .count()
    };
    assert_eq!(initial_members(None, None), 3);
    assert_eq!(initial_members(Some("/backups/etcd.db"), None), 1);
    assert_eq!(initial_members(None, Some(restore())), 3);
}

/// The option may come while several initial members start. If only some restored the snapshot, they
/// would differ. All members begin with the same backup, so that a majority has what clients then
/// write.
#[test]
fn initial_members_begin_with_the_same_data() {
    let launches = |initial_members: u16, restore: Option<Restore>| {
        let mut run = Run::new(|it| it.restore_from = Some("/backups/etcd.db".into()));
        let state = &mut run.model.state;

        let incarnation = state.cluster().incarnation().unwrap().clone();
        *state.edit_cluster() = match restore {
            Some(restore) => Cluster::switching(restore, Some(incarnation)),
            None => Cluster::bootstrapping(incarnation),
        };
        for index in initial_members..9 {
            state.edit_slots().remove(SlotName::of(index));
        }
        for pod in state.edit_slots().values_mut() {
            let mut enrolled = pod.membership().enrolled().unwrap().clone();
            (enrolled.launched, enrolled.started) = (false, false);
            *pod.edit_membership() = Membership::InitialMember(enrolled);
            *pod.edit_launch() = None;
        }
        run.model
            .observed
            .slots
            .values_mut()
            .for_each(|it| it.set_probe(None));
        run.model
            .observed
            .slots
            .values_mut()
            .for_each(|it| it.task = None);
        for index in 0..initial_members {
            run.offers(index, Bundle::default(), whole(&needs()), true);
        }
        let effects = plan(&run.model, &turn_at(run.now)).effects.into_iter();
        let operations = effects.flat_map(|effect| match effect {
            Effect::Accept { operations, .. } => operations,
            _ => Vec::new(),
        });
        let restores = operations.filter_map(|operation| match operation {
            OfferOperation::Launch(order) => Some(order.spec.restore_from),
            _ => None,
        });
        restores.collect::<Vec<Option<String>>>()
    };
    assert_eq!(launches(1, None), [Some("/backups/etcd.db".to_owned())]);
    assert_eq!(launches(3, None), [None, None, None]);
    let begun = launches(3, Some(restore()));
    assert!(begun[0].as_ref().unwrap().ends_with(ARCHIVE), "{begun:?}");
    assert_eq!(begun, vec![begun[0].clone(); 3]);
}

const ARCHIVE: &str = "/artifacts/1/archive";

/// As it is once the old members have stopped, and their data is kept.
pub(super) fn restore() -> Restore {
    let from = RestoreSource::Backup {
        id: "1".into(),
        path: ARCHIVE.into(),
        newer_revisions: 1,
        bytes: 1,
    };
    Restore {
        unchecked: None,
        saved_newer_data_at: None,
        what: "1".into(),
        number: 1,
        by: Initiator::Operator("alice".into()),
        deletes_old: false,
        without_saving: false,
        is_saved: true,
        fenced: Vec::new(),
        error: None,
        since: NOW,
        stage: RestoreStage::Restoring(from),
        rollback_sources: Vec::new(),
    }
}
