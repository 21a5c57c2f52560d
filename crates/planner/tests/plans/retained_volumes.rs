//! Tests of saving retained volumes with `backup create --retained` while the cluster is serving.

use std::time::Duration;

use etcd_conditions::{Action, Code, Pod};
use etcd_launch::SlotName;
use etcd_planner::changes::volumes::save::{self, SaveError, SaveState};
use etcd_planner::commands::validation::{self, Command, CommandRefusal};
use etcd_planner::model::backup_proof::{BackupCheck, Storage};
use etcd_planner::model::observation::Observation;
use etcd_planner::model::overrides::{PhaseName, PlanName, PlanPart};
use etcd_planner::model::plan_command::PlanVerb;
use etcd_planner::model::state::{Custody, Goal, PlacementStage, Volume};

use super::hosts::{Host, Hosts};
use super::resizing::Run;
use super::{NOW, pod};

const POD: SlotName = SlotName::of(1);
const EARLIER_CLUSTER: u64 = 7;

/// Returns a healthy service in which etcd-1 has the given retained volumes, on agents 5, 6 and so
/// on. The scheduler has not read them yet.
fn with_retained_volumes(volumes: &[Host]) -> Hosts {
    let mut run = Run::new(|_| {});
    let members = (0..3).map(|pod| (pod, Host::new(pod, 1, 11)));
    let retained = (5..).zip(volumes.iter().copied());
    for (agent, _) in retained.clone() {
        let placement = pod(agent).placement().cloned().unwrap();
        let state = &mut run.model.state;

        state.edit_left_volumes().push(
            Volume::left_by(POD.pod(), placement, NOW, "fenced")
                .retained_for_operator()
                .unread(),
        );
    }
    let mut hosts = Hosts::with_state(run, members.chain(retained).collect());
    hosts.run_for(1);
    hosts
}

fn advises_saving(hosts: &Hosts) -> bool {
    let mut remedies = hosts
        .conditions
        .iter()
        .flat_map(|condition| &condition.remedies);
    remedies.any(|remedy| remedy.actions == [Action::SaveVolume { pod: Pod(POD) }])
}

/// Runs `plan resume decommission etcd-1`, and returns the message for the operator.
fn release(hosts: &mut Hosts) -> Option<String> {
    let plan = PlanName::Decommission;
    let command = Command::TellPlan {
        verb: PlanVerb::Continue,
        part: PlanPart::phase(plan, PhaseName::of(plan, POD)),
    };
    let (event, remarks) = command.validate(&hosts.run.model, "alice".into()).unwrap();
    hosts.run.model.apply(event, hosts.run.now);
    remarks
}

/// Runs `plan resume decommission etcd-1 --discard-unsaved`, and returns the message for the
/// operator.
fn discard(hosts: &mut Hosts) -> Option<String> {
    let command = Command::DiscardVolumes { pod: POD };
    let (event, remarks) = command.validate(&hosts.run.model, "alice".into()).unwrap();
    hosts.run.model.apply(event, hosts.run.now);
    remarks
}

fn retained_volume_state(hosts: &Hosts) -> SaveState {
    etcd_planner::status::volumes::rows(&hosts.run.model)
        .into_iter()
        .find(|row| row.slot.is_none())
        .unwrap()
        .state
}

fn with_saved_volume() -> Hosts {
    let mut hosts = with_retained_volumes(&[Host::new(1, EARLIER_CLUSTER, 40)]);
    save::request(&mut hosts.run.model, POD).unwrap();
    hosts.run_for(10);
    hosts
}

const RESTORABLE: BackupCheck = BackupCheck::Restorable(Storage::Durable);

fn lost_backup() -> BackupCheck {
    BackupCheck::Lost("it was deleted".to_owned())
}

fn unlistable_store() -> BackupCheck {
    BackupCheck::Unconfirmed("the store cannot be listed".to_owned())
}

fn set_backup_check(hosts: &mut Hosts, check: BackupCheck) {
    let check = ("of-5".to_owned(), check);
    hosts.observe(Observation::VolumeBackups([check].into()));
    hosts.run_for(1);
}

/// Simulates a restart of the scheduler, which keeps only the persisted state of `before`.
fn restart_scheduler(before: &Hosts) -> Hosts {
    let mut hosts = with_retained_volumes(&[Host::new(1, EARLIER_CLUSTER, 40)]);
    hosts.run.model.state = before.run.model.state.clone();

    hosts.run_for(5);
    hosts
}

#[test]
fn the_command_starts_a_save_and_its_operation() {
    let mut hosts = with_retained_volumes(&[Host::new(1, EARLIER_CLUSTER, 40)]);
    let model = &mut hosts.run.model;
    let former = SlotName::of(7);
    let refusal = Command::SaveVolumes { pod: former }
        .validate(model, "alice".into())
        .unwrap_err();
    assert_eq!(refusal, CommandRefusal::Save(SaveError::NoVolume(former)));

    let host = model.state.left_volumes()[0].placement().hostname.clone();
    assert_eq!(
        validation::preview_save(model, POD).unwrap(),
        format!("The retained volume of etcd-1 on {host} would be saved.")
    );
    let (event, remarks) = Command::SaveVolumes { pod: POD }
        .validate(model, "alice".into())
        .unwrap();
    assert_eq!(
        remarks.unwrap(),
        format!("Saving the retained volume of etcd-1 on {host}. See `status`.")
    );
    model.apply(event, hosts.run.now);
    let operation = model.state.operations().running().last().unwrap();
    assert_eq!(operation.goal, Goal::SaveVolumes(POD));
    assert_eq!(operation.request, "save the retained volumes of etcd-1");
    assert!(retained_volume_state(&hosts).is_in_progress());
}

#[test]
fn the_advice_ends_with_the_backup() {
    // An operator may have marked the agent as gone before it returned.
    for stage in [PlacementStage::Confirmed, PlacementStage::GivenUp] {
        let mut hosts = with_retained_volumes(&[Host::new(1, EARLIER_CLUSTER, 40)]);
        hosts.run.model.state.edit_left_volumes()[0]
            .edit_placement()
            .stage = stage;
        assert!(advises_saving(&hosts));
        save::request(&mut hosts.run.model, POD).unwrap();
        hosts.run_for(10);
        assert_eq!(hosts.uploads, [(5, EARLIER_CLUSTER)].into());
        assert!(hosts.started_agents.is_empty() && !advises_saving(&hosts));
        assert!(hosts.run.model.state.left_volumes()[0].awaits_operator());
    }
}

#[test]
fn a_release_waits_for_the_save_and_is_withdrawn_if_that_fails() {
    for store_error in [None, Some("the store is full")] {
        let mut hosts = with_retained_volumes(&[Host::new(1, EARLIER_CLUSTER, 40)]);
        hosts.store_error = store_error;
        save::request(&mut hosts.run.model, POD).unwrap();
        let remarks = release(&mut hosts).unwrap();
        assert!(remarks.contains("kept if it fails"), "{remarks}");
        while retained_volume_state(&hosts).is_in_progress() {
            assert!(
                hosts.destroyed_agents.is_empty()
                    && hosts.run.now.since(NOW).as_secs() < 60
            );
            hosts.run_for(1);
        }
        hosts.run_for(10);
        assert_eq!(hosts.uploads, [(5, EARLIER_CLUSTER)].into());
        assert_eq!(hosts.destroyed_agents.is_empty(), store_error.is_some());
    }
}

#[test]
fn a_release_saves_an_unread_volume_first() {
    for store_error in [None, Some("the store is full")] {
        let mut hosts = with_retained_volumes(&[Host::new(1, EARLIER_CLUSTER, 40)]);
        hosts.store_error = store_error;
        let remarks = release(&mut hosts).unwrap();
        assert!(remarks.contains("saved as a backup first"), "{remarks}");
        hosts.run_for(60);
        assert_eq!(hosts.uploads, [(5, EARLIER_CLUSTER)].into());
        assert_eq!(hosts.destroyed_agents.is_empty(), store_error.is_some());
    }
}

#[test]
fn an_operator_who_discards_an_unsaved_volume_is_told_so() {
    let mut hosts = with_retained_volumes(&[Host::new(1, EARLIER_CLUSTER, 40)]);
    hosts.makes_offers = false;
    hosts.run.model.observed.offers.clear();
    save::request(&mut hosts.run.model, POD).unwrap();
    hosts.run_for(125);
    let remarks = discard(&mut hosts).unwrap();
    assert!(
        remarks.contains("NOT saved: the agent does not offer"),
        "{remarks}"
    );
    assert_eq!(retained_volume_state(&hosts), SaveState::Released);
    hosts.makes_offers = true;
    hosts.run_for(5);
    assert_eq!(hosts.destroyed_agents, [5].into());
    assert_eq!(release(&mut with_saved_volume()), None);
}

#[test]
fn a_volume_is_saved_only_while_the_catalog_has_its_backup() {
    let mut hosts = with_saved_volume();
    let kept = hosts.condition(Code::VolumeKept).to_string();
    assert!(kept.contains("is saved as backup of-5"), "{kept}");
    set_backup_check(&mut hosts, lost_backup());
    let unread = hosts.condition(Code::VolumeUnread).to_string();
    assert!(
        unread.contains("it was deleted") && advises_saving(&hosts),
        "{unread}"
    );
    save::request(&mut hosts.run.model, POD).unwrap();
    hosts.run_for(10);
    assert!(matches!(retained_volume_state(&hosts), SaveState::Saved(_)));
}

#[test]
fn a_release_that_counted_on_a_backup_ends_with_that_backup() {
    let mut hosts = with_saved_volume();
    hosts.makes_offers = false;
    hosts.run.model.observed.offers.clear();
    release(&mut hosts);
    set_backup_check(&mut hosts, lost_backup());
    hosts.makes_offers = true;
    hosts.run_for(10);
    assert!(hosts.destroyed_agents.is_empty() && advises_saving(&hosts));
}

#[test]
fn a_release_outlasts_a_store_that_is_out_of_reach_for_a_while() {
    let mut hosts = with_saved_volume();
    hosts.makes_offers = false;
    hosts.run.model.observed.offers.clear();
    release(&mut hosts);
    set_backup_check(&mut hosts, unlistable_store());
    set_backup_check(&mut hosts, RESTORABLE);
    hosts.makes_offers = true;
    hosts.run_for(10);
    assert_eq!(hosts.destroyed_agents, [5].into());
}

#[test]
fn a_deleted_volume_does_not_return_when_its_backup_is_lost() {
    let mut hosts = with_saved_volume();
    release(&mut hosts);
    hosts.run_for(3);
    assert_eq!(hosts.destroyed_agents, [5].into());
    set_backup_check(&mut hosts, lost_backup());
    assert_eq!(retained_volume_state(&hosts), SaveState::Released);
}

#[test]
fn the_next_scheduler_calls_a_volume_saved_once_it_has_found_the_backup() {
    let mut hosts = restart_scheduler(&with_saved_volume());
    assert!(retained_volume_state(&hosts).is_in_progress() && hosts.uploads.is_empty());
    assert!(hosts.run.model.state.backups_of_copies().eq(["of-5"]));
    set_backup_check(&mut hosts, RESTORABLE);
    assert!(matches!(retained_volume_state(&hosts), SaveState::Saved(_)));
}

#[test]
fn the_next_scheduler_continues_a_save_and_destroys_nothing_before_its_end() {
    for store_error in [None, Some("the store is full")] {
        let mut hosts = with_retained_volumes(&[Host::new(1, EARLIER_CLUSTER, 40)]);
        save::request(&mut hosts.run.model, POD).unwrap();
        release(&mut hosts);
        let mut next = with_retained_volumes(&[Host::new(1, EARLIER_CLUSTER, 40)]);
        (next.run.model.state, next.store_error) =
            (hosts.run.model.state.clone(), store_error);
        next.run_for(60);
        assert_eq!(next.uploads, [(5, EARLIER_CLUSTER)].into());
        assert_eq!(next.destroyed_agents.is_empty(), store_error.is_some());
    }
}

#[test]
fn the_list_shows_the_custody_that_holds_now() {
    let custodies = |hosts: &Hosts| -> Vec<Option<Custody>> {
        let rows = etcd_planner::status::volumes::rows(&hosts.run.model).into_iter();
        rows.flat_map(|row| row.copies)
            .map(|copy| copy.custody)
            .collect()
    };
    let mut hosts = with_saved_volume();
    assert!(matches!(
        custodies(&hosts)[..],
        [None, None, None, Some(Custody::Saved(_))]
    ));
    set_backup_check(&mut hosts, lost_backup());
    assert_eq!(
        custodies(&hosts),
        [None, None, None, Some(Custody::Unsaved)]
    );
    let row = etcd_planner::status::volumes::rows(&hosts.run.model)
        .pop()
        .unwrap();
    assert_eq!(
        row.release.unwrap().actions,
        [Action::DiscardVolumes { pod: Pod(POD) }]
    );
}

#[test]
fn a_volume_without_data_is_called_empty_only_after_it_was_read() {
    let mut hosts = with_retained_volumes(&[Host::new(1, 0, 0)]);
    assert_eq!(retained_volume_state(&hosts), SaveState::Unread);
    save::request(&mut hosts.run.model, POD).unwrap();
    hosts.run_for(10);
    assert_eq!(retained_volume_state(&hosts), SaveState::Empty);
    assert!(hosts.condition(Code::VolumeKept).cause.contains("is empty"));
}

#[test]
fn a_volume_on_an_absent_agent_is_not_advised_for_saving_but_can_be_discarded() {
    let absent = Host {
        is_up: false,
        ..Host::new(1, EARLIER_CLUSTER, 40)
    };
    let mut hosts = with_retained_volumes(&[absent]);
    assert!(matches!(
        save::request(&mut hosts.run.model, POD),
        Err(SaveError::AgentMissing(_))
    ));
    let plan = PlanName::Decommission;
    let release = Command::TellPlan {
        verb: PlanVerb::Continue,
        part: PlanPart::phase(plan, PhaseName::of(plan, POD)),
    };
    let refusal = release
        .validate(&hosts.run.model, "alice".into())
        .unwrap_err();
    assert!(
        refusal.to_string().contains("--discard-unsaved"),
        "{refusal}"
    );
    discard(&mut hosts);
    assert!(hosts.run.model.state.left_volumes()[0].is_given_up());

    let mut hosts = with_retained_volumes(&[absent, Host::new(1, 0, 0)]);
    save::request(&mut hosts.run.model, POD).unwrap();
    hosts.run_for(10);
    assert!(!advises_saving(&hosts));
    assert!(
        hosts
            .condition(Code::VolumeUnread)
            .to_string()
            .contains("bring back agent 10.0.0.5")
    );
}

#[test]
fn the_request_ends_when_the_host_is_lost() {
    let mut hosts = with_retained_volumes(&[Host::new(1, EARLIER_CLUSTER, 40)]);
    save::request(&mut hosts.run.model, POD).unwrap();
    hosts.power_off(5);
    let unread = hosts.condition(Code::VolumeUnread).to_string();
    assert!(unread.contains("bring back agent 10.0.0.5"), "{unread}");
}

/// The CLI of release 1.6.0 treats the save as successful if the status has neither
/// `SavingReplacedData` nor `VolumeUnread`, so there must be no gap between them.
#[test]
fn a_failed_upload_is_reported_as_soon_as_the_save_ends() {
    let mut hosts = with_retained_volumes(&[Host::new(1, EARLIER_CLUSTER, 40)]);
    hosts.store_error = Some("the store is full");
    save::request(&mut hosts.run.model, POD).unwrap();
    let is_saving = |hosts: &Hosts| {
        let mut conditions = hosts.conditions.iter();
        conditions.any(|condition| condition.code == Code::SavingReplacedData)
    };
    for _ in 0..200 {
        hosts.run_for(1);
        if !is_saving(&hosts) {
            break;
        }
    }
    let unread = hosts.condition(Code::VolumeUnread).to_string();
    assert!(unread.contains("the store is full"), "{unread}");
}

#[test]
fn the_save_of_a_volume_that_was_never_confirmed_has_its_condition() {
    let mut hosts = with_retained_volumes(&[Host::new(1, EARLIER_CLUSTER, 40)]);
    hosts.makes_offers = false;
    hosts.run.model.observed.offers.clear();
    let left = hosts.run.model.state.edit_left_volumes();
    left[0] = left[0].clone().unused();
    left[0].edit_placement().stage = PlacementStage::Requested(NOW);
    save::request(&mut hosts.run.model, POD).unwrap();
    hosts.run_for(1);
    let saving = hosts.condition(Code::SavingReplacedData);
    assert_eq!(saving.pod(), Some(POD));
}

/// Returns a service whose retained volume has been saved and released, but not yet destroyed,
/// because its agent makes no offers.
fn with_released_volume() -> Hosts {
    let mut hosts = with_saved_volume();
    hosts.makes_offers = false;
    hosts.run.model.observed.offers.clear();
    release(&mut hosts);
    hosts.run_for(1);
    hosts
}

fn outlook(hosts: &Hosts) -> &'static str {
    let rows = etcd_planner::status::volumes::rows(&hosts.run.model);
    rows.last().unwrap().outlook
}

#[test]
fn a_listing_from_before_the_offer_releases_nothing() {
    let mut hosts = with_released_volume();
    assert_eq!(hosts.run.model.needs_listing_after(), None);
    let model = &hosts.run.model;
    hosts.observe(super::hosts::listing(
        model,
        hosts.run.now,
        Duration::ZERO,
        &RESTORABLE,
    ));
    (hosts.makes_offers, hosts.listing_result) = (true, None);
    hosts.run_for(10);
    assert!(hosts.destroyed_agents.is_empty());
    assert!(hosts.run.model.needs_listing_after().is_some());

    hosts.listing_result = Some(RESTORABLE);
    hosts.run_for(2);
    assert_eq!(hosts.destroyed_agents, [5].into());
    assert_eq!(hosts.run.model.needs_listing_after(), None);
}

#[test]
fn a_released_volume_stays_while_the_store_cannot_be_listed() {
    let mut hosts = with_released_volume();
    set_backup_check(&mut hosts, unlistable_store());
    hosts.makes_offers = true;
    hosts.run_for(30);
    assert!(hosts.destroyed_agents.is_empty());
    let unread = hosts.condition(Code::VolumeUnread).to_string();
    assert!(unread.contains("cannot be listed"), "{unread}");
    assert!(outlook(&hosts).contains("until the backup store can be listed"));
    assert!(!format!("{:?}", hosts.conditions).contains("is saved"));

    // The operator's release still applies once the backup store is reachable again.
    set_backup_check(&mut hosts, RESTORABLE);
    hosts.run_for(2);
    assert_eq!(hosts.destroyed_agents, [5].into());
}

#[test]
fn a_volume_whose_store_cannot_be_listed_can_be_discarded() {
    let mut hosts = with_released_volume();
    set_backup_check(&mut hosts, unlistable_store());
    assert!(discard(&mut hosts).unwrap().contains("NOT saved"));
    hosts.makes_offers = true;
    hosts.run_for(1);
    assert_eq!(hosts.destroyed_agents, [5].into());
}

#[test]
fn repeated_offers_do_not_outrun_a_slow_listing() {
    for (seconds, is_destroyed) in [(5, true), (45, true), (61, false)] {
        let mut hosts = with_released_volume();
        hosts.listing_duration = Duration::from_secs(seconds);
        hosts.makes_offers = true;
        hosts.run_for(seconds + 3);
        assert_eq!(
            !hosts.destroyed_agents.is_empty(),
            is_destroyed,
            "{seconds} s"
        );
        if !is_destroyed {
            let left = hosts.condition(Code::VolumeLeft).to_string();
            assert!(left.contains("takes too long to list"), "{left}");
        }
    }
}

#[test]
fn the_release_of_a_volume_says_that_its_backup_is_only_in_a_sandbox() {
    let mut hosts = with_saved_volume();
    let in_sandbox = BackupCheck::Restorable(Storage::Sandbox { is_pinned: true });
    hosts.listing_result = Some(in_sandbox.clone());
    set_backup_check(&mut hosts, in_sandbox);
    let remarks = release(&mut hosts).unwrap();
    assert!(
        remarks.contains("only in the scheduler's Mesos sandbox"),
        "{remarks}"
    );
    hosts.run_for(3);
    assert_eq!(hosts.destroyed_agents, [5].into());
}

#[test]
fn a_destroyed_volume_is_no_longer_shown_unless_it_is_offered_again() {
    let is_shown = |hosts: &Hosts| {
        let rows = etcd_planner::status::volumes::rows(&hosts.run.model);
        let has_condition = hosts
            .conditions
            .iter()
            .any(|condition| condition.code == Code::VolumeLeft);
        assert_eq!(has_condition, !rows.last().unwrap().is_destroyed);
        has_condition
    };
    let mut hosts = with_released_volume();
    assert!(is_shown(&hosts));
    hosts.makes_offers = true;
    hosts.run_for(3);
    assert!(hosts.destroyed_agents.remove(&5) && !is_shown(&hosts));
    hosts.run_for(1);
    assert!(is_shown(&hosts));
}
