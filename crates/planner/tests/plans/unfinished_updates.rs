//! Tests of restores, lost members and scale-out while an update cannot reach its target
//! configuration.

use etcd_planner::Effect;
use etcd_planner::commands::validation::Command;
use etcd_planner::model::offer::{Offer, OfferId};
use etcd_planner::model::state::{RestoreStage, SlotFields, VolumeFault};

use super::resizing::{Run, whole};
use super::*;

const BAD_FLAG: &str = "--client-crl-file=/missing.crl";

/// Validates a restore command, and returns the remarks of its preview, or the reason for its
/// refusal.
fn validate_restore(model: &Model) -> Result<Option<String>, String> {
    validate_restore_with(model, false)
}

fn validate_restore_with(
    model: &Model,
    without_saving: bool,
) -> Result<Option<String>, String> {
    let command = Command::Restore {
        backup: "1".into(),
        deletes_old: false,
        without_saving,
        fenced: Vec::new(),
    };
    command
        .validate(model, "alice".into())
        .map(|(_, remarks)| remarks)
        .map_err(|refusal| refusal.to_string())
}

fn add_bad_flag(target: &mut Target) {
    target.tuning.extra_flags.push(BAD_FLAG.to_owned());
}

#[test]
fn a_serving_cluster_is_restored_only_with_options_that_have_served() {
    let mut run = Run::new(add_bad_flag);
    assert!(validate_restore(&run.model).unwrap_err().contains(BAD_FLAG));

    let mut without_members = run.model.clone();
    (0..3).for_each(|index| fail(&mut without_members, index));
    assert!(
        validate_restore(&without_members)
            .unwrap()
            .unwrap()
            .contains(BAD_FLAG)
    );

    let launch_config = run.model.target.launch_config(run.model.target.tls);
    let slot = run
        .model
        .state
        .edit_slots()
        .get_mut(SlotName::of(2))
        .unwrap();
    *slot.edit_launch_config() = Some(launch_config);
    *slot.edit_update() = etcd_planner::model::state::Update::Idle;
    assert_eq!(validate_restore(&run.model), Ok(None));
}

#[test]
fn an_update_after_the_request_stops_no_member() {
    let mut run = Run::restoring(1, |_| {});
    run.finish_staging();
    run.wants(add_bad_flag);
    let state = run.decide_and_absorb().state;
    assert!(state.cluster().is_formed());
    assert!(
        matches!(state.restore().unwrap().stage.clone(), RestoreStage::Failed(why) if why.contains(BAD_FLAG))
    );
}

#[test]
fn a_safety_backup_is_promised_only_if_the_volumes_have_it() {
    let mut model = Run::new(|_| {}).model;
    (0..3).for_each(|index| fail(&mut model, index));
    for (index, remark) in [
        None,
        Some("MAY LACK THE NEWEST WRITES"),
        Some("NO SAFETY BACKUP"),
    ]
    .into_iter()
    .enumerate()
    {
        model
            .state
            .edit_volume(&ReservationId(format!("r-{index}")))
            .edit_fault()
            .replace(VolumeFault::Missing);
        for without_saving in [false, true] {
            let remarks = validate_restore_with(&model, without_saving).unwrap();
            assert!(
                remark.map_or(remarks.is_none(), |remark| remarks
                    .unwrap()
                    .contains(remark)),
                "{index} {without_saving}"
            );
        }
    }
}

/// Makes a spare agent offer just enough resources for a member of the size before the update.
fn offer_old_size(run: &mut Run) {
    let mut free = whole(&needs());
    free.disk = needs().total_disk();
    let offer = Offer {
        id: OfferId("spare".into()),
        agent_id: AgentId("agent-9".into()),
        hostname: Hostname("10.0.0.9".into()),
        address: "10.0.0.9".into(),
        attributes: BTreeMap::new(),
        domain: None,
        role: "etcd-role".into(),
        unavailable_from: None,
        free,
        base: Vec::new(),
        disks: Vec::new(),
        reserved: BTreeMap::new(),
        received: run.now,
    };
    run.model.apply(Event::Offers(vec![offer]), run.now);
}

#[test]
fn only_a_lost_member_is_placed_at_the_old_size() {
    for deployed in [true, false] {
        let mut run = Run::new(|target| target.needs.cpus = MilliCpus(8000));
        let slot = run
            .model
            .state
            .edit_slots()
            .get_mut(SlotName::of(1))
            .unwrap();
        (
            *slot.edit_membership(),
            *slot.edit_volume(),
            *slot.edit_launch(),
            *slot.edit_deployed(),
        ) = (Membership::Absent, None, None, deployed);
        offer_old_size(&mut run);
        let placement = run.decide_and_absorb().state.slots()[SlotName::of(1)]
            .placement()
            .cloned();
        assert_eq!(
            placement.map(|placement| placement.needs),
            deployed.then(needs)
        );
    }
}

#[test]
fn a_sole_voter_gets_a_second_only_once_the_third_has_a_place() {
    let mut model = service(Parallel, 1);
    changes::settle(&mut model);
    let placed = |index| {
        SlotFields {
            placement: pod(index).placement().cloned(),
            ..SlotFields::default()
        }
        .into_slot()
    };
    let adds = |placed_pods: &[u16]| {
        let mut model = model.clone();
        let first = (
            SlotName::of(0),
            model.state.slots()[SlotName::of(0)].clone(),
        );
        *model.state.edit_slots() = placed_pods
            .iter()
            .map(|index| (SlotName::of(*index), placed(*index)))
            .chain([first])
            .collect();
        plan(&model, &turn_at(NOW))
            .effects
            .iter()
            .any(|effect| matches!(effect, Effect::AddLearner { .. }))
    };
    assert_eq!([adds(&[1]), adds(&[1, 2])], [false, true]);
}

#[test]
fn a_restore_during_blocked_growth_keeps_the_sole_voter() {
    let mut run = Run::restoring(1, |_| {});
    let state = &mut run.model.state;
    let restore = state.restore().unwrap().clone();
    *state.edit_cluster() = Cluster::switching(restore, None);
    let absent = |index, deployed| {
        SlotFields {
            placement: pod(index).placement().cloned(),
            deployed,
            ..SlotFields::default()
        }
        .into_slot()
    };
    *state.edit_slots() = [
        (SlotName::of(0), absent(0, true)),
        (SlotName::of(1), absent(1, false)),
    ]
    .into_iter()
    .collect();
    let slots = run.decide_and_absorb().state.slots().clone();
    assert_eq!(
        [0, 1].map(|index| slots[SlotName::of(index)].membership().enrolled().is_some()),
        [true, false]
    );
}
