//! Tests that a volume without a member is protected while it may hold the last or the newest copy
//! of the data.

use etcd_conditions::{Action, Code, Pod};
use etcd_launch::SupersededIdentity;
use etcd_planner::changes::volumes::save;
use etcd_planner::commands::validation::Command;
use etcd_planner::model::observation::Observation;
use etcd_planner::model::state::{
    Contents, Custody, DataCopy, Listing, Restore, RestoreSource, RestoreStage,
    Retention, Volume, VolumeBackup, VolumeFault,
};

use super::hosts::{Host, Hosts};
use super::resizing::Run;
use super::*;
use crate::observing::ObserveAt;

const POD: SlotName = SlotName::of(1);
const OLD_AGENT: u16 = 5;

/// Returns a healthy service plus a host that is off. That host has a former volume of etcd-1 whose
/// last Raft index is `index`. With a `retention` of `None`, the persisted state does not know the
/// volume.
fn with_former_volume(retention: Option<Retention>, index: u64) -> Hosts {
    let mut run = Run::new(|_| {});
    if let Some(retention) = retention {
        let member = SupersededIdentity {
            cluster_id: ClusterId(1),
            member_id: member_id(OLD_AGENT),
        };
        let placement = pod(OLD_AGENT).placement().cloned().unwrap();
        let volume =
            Volume::left_by(POD.pod(), placement, NOW, "replaced").used_by(member);
        run.model.state.edit_left_volumes().push(match retention {
            Retention::UntilReplaced => volume,
            Retention::UntilReleased => volume.retained_for_operator(),
        });
    }
    let old = Host {
        is_up: false,
        ..Host::new(POD.pod().0, 1, index)
    };
    let members = (0..3).map(|pod| (pod, Host::new(pod, 1, 11)));
    let mut hosts = Hosts::with_state(run, members.chain([(OLD_AGENT, old)]).collect());
    hosts.run_for(15);
    hosts
}

/// Makes the members in `lost` lose their volumes. The other members answer, but without a quorum.
fn lose_data(hosts: &mut Hosts, lost: &[u16]) {
    let (model, at) = (&mut hosts.run.model, hosts.run.now);
    for index in 0..3 {
        let pod = SlotName::of(index);
        let answer = if lost.contains(&index) {
            let volume = model.state.reservation_of(pod).unwrap().clone();
            model
                .state
                .edit_volume(&volume)
                .edit_fault()
                .replace(VolumeFault::Missing);
            Err("connection refused".into())
        } else {
            Ok(MemberAnswer {
                linearizable: false,
                leader: None,
                members: (0..3).map(member_seen).collect(),
                ..answer(pod)
            })
        };
        model.observe_at(Observation::Probe(pod, answer), at);
    }
}

fn advised_recoveries(hosts: &Hosts) -> Vec<Action> {
    let remedies = hosts.condition(Code::NoQuorum).remedies.iter();
    let actions = remedies.flat_map(|remedy| remedy.actions.clone());
    let is_recovery = |action: &Action| {
        matches!(
            action,
            Action::Reseed { .. } | Action::Restore { .. } | Action::SaveVolume { .. }
        )
    };
    actions.filter(is_recovery).collect()
}

fn release(hosts: &mut Hosts, phase: &[&str]) {
    let command = Command::TellPlan {
        verb: PlanVerb::Continue,
        part: part(&[&["decommission"], phase].concat()),
    };
    let (event, _) = command.validate(&hosts.run.model, "alice".into()).unwrap();
    hosts.run.model.apply(event, hosts.run.now);
}

#[test]
fn a_former_voters_volume_is_destroyed_beside_a_quorum() {
    let mut hosts = with_former_volume(Some(Retention::UntilReplaced), 7);
    assert!(hosts.run.model.state.left_volumes()[0].is_unowned());
    hosts.power_on(OLD_AGENT);
    assert_eq!(hosts.destroyed_agents, [OLD_AGENT].into());
    assert!(hosts.uploads.is_empty());
}

#[test]
fn it_stays_if_the_voters_have_lost_their_data_and_is_reseeded_from() {
    let mut hosts = with_former_volume(Some(Retention::UntilReplaced), 7);
    lose_data(&mut hosts, &[0, 1, 2]);
    hosts.power_on(OLD_AGENT);
    assert!(hosts.destroyed_agents.is_empty());
    assert_eq!(
        advised_recoveries(&hosts),
        [Action::Reseed { pod: Pod(POD) }]
    );
    let rows = etcd_planner::status::volumes::rows(&hosts.run.model).into_iter();
    let custodies = rows.flat_map(|row| row.copies).map(|copy| copy.custody);
    assert!(
        custodies.eq([Some(Custody::Unsaved)]),
        "the members have no data to supersede it"
    );

    save::request(&mut hosts.run.model, POD).unwrap();
    hosts.run_for(10);
    assert_eq!(hosts.uploads, [(OLD_AGENT, 1)].into());
    assert!(hosts.destroyed_agents.is_empty());
}

#[test]
fn the_release_after_a_scale_in_needs_a_quorum_too() {
    let mut hosts = with_former_volume(Some(Retention::UntilReleased), 7);
    release(&mut hosts, &[]);
    lose_data(&mut hosts, &[0, 1, 2]);
    hosts.power_on(OLD_AGENT);
    assert!(hosts.destroyed_agents.is_empty());

    release(&mut hosts, &["etcd-1"]);
    hosts.run_for(15);
    assert_eq!(hosts.uploads, [(OLD_AGENT, 1)].into());
    assert_eq!(hosts.destroyed_agents, [OLD_AGENT].into());
}

#[test]
fn a_restore_that_has_stopped_the_cluster_names_the_release_and_that_saves_the_volume() {
    let mut hosts = with_former_volume(Some(Retention::UntilReplaced), 7);
    let state = &mut hosts.run.model.state;

    for slot in state.edit_slots().values_mut() {
        (*slot.edit_membership(), *slot.edit_launch()) = (Membership::Absent, None);
    }
    let source = RestoreSource::Backup {
        id: "1".into(),
        path: "/v1/artifacts/1/snapshot".into(),
        newer_revisions: 0,
        bytes: 1,
    };
    let restore = Restore {
        stage: RestoreStage::Restoring(source),
        ..super::founding::restore()
    };
    *state.edit_cluster() = Cluster::switching(restore, None);
    // No pod has a reservation that fits, so the restore waits.
    for slot in state.edit_slots().values_mut() {
        slot.set_placement(None);
    }
    hosts.run.model.target.needs.mem = Megabytes(1 << 30);
    hosts.power_on(OLD_AGENT);
    assert!(hosts.destroyed_agents.is_empty());

    let action = hosts.condition(Code::VolumeLeft).remedies[0].actions[0].clone();
    assert_eq!(action.to_string(), "`plan resume decommission etcd-1`");
    hosts.run_advised_command(&action);
    assert_eq!(hosts.uploads, [(OLD_AGENT, 1)].into());
    assert_eq!(hosts.destroyed_agents, [OLD_AGENT].into());
}

/// The persisted state may be older than a volume, so a volume that the state does not know must
/// also be read before a reseed.
#[test]
fn no_reseed_is_advised_or_started_while_a_volume_is_unread() {
    for retention in [None, Some(Retention::UntilReleased)] {
        for (index, expected) in [
            (
                7,
                Action::Reseed {
                    pod: Pod(SlotName::of(0)),
                },
            ),
            (40, Action::SaveVolume { pod: Pod(POD) }),
        ] {
            let mut hosts = with_former_volume(retention, index);
            hosts.makes_offers = false;
            hosts.power_on(OLD_AGENT);
            hosts.run.model.target.reseed_after_ms = Some(1_000);
            lose_data(&mut hosts, &[1, 2]);
            for _ in 0..60 {
                hosts.run_for(1);
                assert_eq!(advised_recoveries(&hosts), [], "{retention:?}");
            }
            assert_eq!(hosts.run.model.state.restore(), None);

            hosts.run.model.target.reseed_after_ms = None;
            hosts.makes_offers = true;
            hosts.run_for(5);
            assert_eq!(advised_recoveries(&hosts), [expected], "{retention:?}");
        }
    }
}

#[test]
fn a_read_that_has_failed_holds_back_no_advice() {
    let mut hosts = with_former_volume(None, 40);
    hosts.makes_offers = false;
    hosts.power_on(OLD_AGENT);
    lose_data(&mut hosts, &[1, 2]);
    hosts.run_for(140);
    let pod = Pod(SlotName::of(0));
    assert_eq!(advised_recoveries(&hosts), [Action::Reseed { pod }]);
}

/// State that was converted from release 1.7.0 does not record which copy of the data a backup was
/// made from.
#[test]
fn a_reading_in_an_outage_keeps_a_converted_save() {
    let mut hosts = with_former_volume(Some(Retention::UntilReleased), 7);
    let backup = VolumeBackup {
        id: "1".into(),
        is_database_only: false,
    };
    let copy = DataCopy {
        custody: Custody::Saved(backup),
        ..DataCopy::expected(ClusterId::UNKNOWN, Default::default())
    };
    *hosts.run.model.state.edit_left_volumes()[0].edit_contents() = Contents {
        listing: Listing::Listed(Default::default()),
        copies: vec![copy],
    };
    lose_data(&mut hosts, &[0, 1, 2]);
    hosts.power_on(OLD_AGENT);
    assert!(hosts.run.model.state.backups_of_copies().eq(["1"]));
    assert_eq!(
        advised_recoveries(&hosts),
        [Action::Reseed { pod: Pod(POD) }]
    );
}
