//! `backup create --retained` beside a cluster that serves.

use etcd_conditions::{Action, Code, Pod};
use etcd_launch::PodIndex;
use etcd_planner::Event;
use etcd_planner::changes::restore::retained::{self, SaveError};
use etcd_planner::overrides::{PhaseName, PlanName, PlanPart};
use etcd_planner::plan_command::{PlanCommand, PlanVerb};
use etcd_planner::record::{AbandonedPlacement, Fate, PlacementStage};

use super::hosts::{Host, Hosts};
use super::resizing::Run;
use super::{NOW, pod};

const POD: PodIndex = PodIndex(1);
const EARLIER: u64 = 7;

/// A healthy service in which etcd-1 has the given retained, unread volumes, on agents 5, 6 and so on.
fn retaining(volumes: &[Host]) -> Hosts {
    let mut run = Run::new(|_| {});
    let members = (0..3).map(|pod| (pod, Host::new(pod, 1, 11)));
    let retained = (5..).zip(volumes.iter().copied());
    for (agent, _) in retained.clone() {
        let placement = pod(agent).placement.unwrap();
        let record = &mut run.model.record;
        record
            .unread_volumes
            .insert(placement.reservation_id.clone());
        record.abandoned.push(AbandonedPlacement::new(
            POD,
            placement,
            NOW,
            "fenced",
            Fate::KeepForOperator,
        ));
    }
    let mut hosts = Hosts::beside(run, members.chain(retained).collect());
    hosts.pass(1);
    hosts
}

fn advises_saving(hosts: &Hosts) -> bool {
    let mut remedies = hosts
        .conditions
        .iter()
        .flat_map(|condition| &condition.remedies);
    remedies.any(|remedy| remedy.actions == [Action::SaveVolume { pod: Pod(POD) }])
}

fn release(hosts: &mut Hosts) {
    let plan = PlanName::Decommission;
    let command = PlanCommand {
        verb: PlanVerb::Continue,
        part: PlanPart::phase(plan, PhaseName::of(plan, POD)),
        by: "alice".into(),
    };
    etcd_planner::plan_commands::judge(&hosts.run.model, &command).unwrap();
    hosts
        .run
        .model
        .apply(Event::PlanCommand(command), hosts.run.now);
}

#[test]
fn the_advice_ends_with_the_backup() {
    // An operator may have marked the agent as gone before it returned.
    for stage in [PlacementStage::Confirmed, PlacementStage::GivenUp] {
        let mut hosts = retaining(&[Host::new(1, EARLIER, 40)]);
        hosts.run.model.record.abandoned[0].placement.stage = stage;
        assert!(advises_saving(&hosts));
        retained::save(&mut hosts.run.model, POD).unwrap();
        hosts.pass(10);
        assert_eq!(hosts.exported, [(5, EARLIER)].into());
        assert!(hosts.started.is_empty() && !advises_saving(&hosts));
        assert_eq!(
            hosts.run.model.record.abandoned[0].fate,
            Fate::KeepForOperator
        );
    }
}

#[test]
fn a_release_waits_for_the_export() {
    let mut hosts = retaining(&[Host::new(1, EARLIER, 40)]);
    retained::save(&mut hosts.run.model, POD).unwrap();
    while hosts.run.model.record.replaced.is_empty() {
        assert!(hosts.run.now.since(NOW).as_secs() < 10);
        hosts.pass(1);
    }
    assert!(hosts.exported.is_empty());
    release(&mut hosts);
    hosts.pass(10);
    assert_eq!(hosts.exported, [(5, EARLIER)].into());
}

#[test]
fn a_volume_on_an_absent_agent_is_not_advised_for_saving_but_can_be_released() {
    let absent = Host {
        is_up: false,
        ..Host::new(1, EARLIER, 40)
    };
    let mut hosts = retaining(&[absent]);
    assert!(matches!(
        retained::save(&mut hosts.run.model, POD),
        Err(SaveError::AgentAway(_))
    ));
    release(&mut hosts);
    assert_eq!(hosts.run.model.record.abandoned[0].fate, Fate::GiveBack);

    let mut hosts = retaining(&[absent, Host::new(1, 0, 0)]);
    retained::save(&mut hosts.run.model, POD).unwrap();
    hosts.pass(10);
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
    let mut hosts = retaining(&[Host::new(1, EARLIER, 40)]);
    retained::save(&mut hosts.run.model, POD).unwrap();
    hosts.power_off(5);
    let unread = hosts.condition(Code::VolumeUnread).to_string();
    assert!(unread.contains("bring back agent 10.0.0.5"), "{unread}");
}

#[test]
fn the_silence_of_an_earlier_executor_does_not_make_a_volume_empty() {
    let mut hosts = retaining(&[Host::new(1, EARLIER, 40)]);
    hosts.has_old_executor = true;
    retained::save(&mut hosts.run.model, POD).unwrap();
    hosts.pass(60);
    let unread = hosts.condition(Code::VolumeUnread).to_string();
    assert!(unread.contains("release before 1.6.0"), "{unread}");
}

/// The CLI of 1.6.0 takes a status without either condition for a success.
#[test]
fn a_failed_upload_is_reported_as_soon_as_the_save_ends() {
    let mut hosts = retaining(&[Host::new(1, EARLIER, 40)]);
    hosts.store_error = Some("the store is full");
    retained::save(&mut hosts.run.model, POD).unwrap();
    let is_saving = |hosts: &Hosts| {
        let mut conditions = hosts.conditions.iter();
        conditions.any(|condition| condition.code == Code::SavingReplacedData)
    };
    for _ in 0..200 {
        hosts.pass(1);
        if !is_saving(&hosts) {
            break;
        }
    }
    let unread = hosts.condition(Code::VolumeUnread).to_string();
    assert!(unread.contains("the store is full"), "{unread}");
}
