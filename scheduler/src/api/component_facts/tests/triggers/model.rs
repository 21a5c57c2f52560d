//! Triggers that provoke a condition by changing a healthy model. After each trigger, the planner
//! runs one more pass.

use std::time::Duration;

use etcd_conditions::{Code, Condition};
use etcd_launch::health::Diagnostics;
use etcd_launch::{
    ClusterId, EtcdSigns, LogPosition, OpenFiles, Refusal, SlotName, TlsStage,
};
use etcd_planner::model::adoption::{AdoptionRefusal, FoundTask};
use etcd_planner::model::command::Command;
use etcd_planner::model::effect::{Effect, OfferOperation};
use etcd_planner::model::evidence::{AuthState, ClientCheckError};
use etcd_planner::model::observation::{MonotonicTime, Observation};
use etcd_planner::model::observed::{
    CertificateSeen, CertificatesSeen, HashSeen, TaskEnd,
};
use etcd_planner::model::offer::{
    Bundle, Domain, ExecutorId, Megabytes, ReservationId, TaskId,
};
use etcd_planner::model::programs::EtcdVersion;
use etcd_planner::model::state::{
    Cluster, Membership, Resize, ResizeStage, RestoreSource, Rotation, RotationStage,
    Volume, VolumeFault,
};
use etcd_planner::model::target::MissingProtection;
use etcd_planner::model::task_list::{LabelledTask, TaskList};
use etcd_planner::{Event, Timestamp};

use super::scenario::{PODS, Scenario, placement};
use crate::http::tests::Service;
use crate::samples;

type Trigger = fn(&mut Scenario);

/// The pod that most triggers affect. Its member is a follower.
const POD: SlotName = SlotName::of(1);

pub(super) const TRIGGERS: &[(Code, Trigger)] = &[
    // Conditions about observations that are missing, or that indicate a faulty member.
    (Code::MasterSilent, |scenario| scenario.advance(21)),
    (Code::ExecutorSilent, |scenario| {
        scenario.advance(31);
        scenario.repeat_probe_answers(&PODS, |_| {});
        scenario.apply(Event::MasterHeard);
    }),
    (Code::ClientCheckFailed, |scenario| {
        scenario.advance(16);
        scenario.repeat_probe_answers(&PODS, |_| {});
    }),
    (Code::MemberListDisputed, |scenario| {
        scenario.repeat_probe_answers(&[POD], |answer| {
            answer
                .members
                .retain(|member| member.member_id == samples::member_id(POD.pod().0));
        });
    }),
    (Code::CaExpired, |scenario| {
        let result = Err(ClientCheckError::CaExpired);
        scenario.observe(Observation::ClientCheck(POD, result));
    }),
    (Code::CertificateUnusable, |scenario| {
        let diagnostics = Diagnostics {
            certificate_error: Some(Default::default()),
            ..Diagnostics::default()
        };
        scenario.advance(11);
        scenario.report_health(POD, diagnostics);
    }),
    (Code::Flapping, |scenario| {
        for term in 100..105 {
            scenario.repeat_probe_answers(&PODS, |answer| answer.raft_term = term);
        }
    }),
    (Code::ClockSkew, |scenario| {
        let diagnostics = Diagnostics {
            clock_ms: Some(scenario.model.clock.0 + 3_600_000),
            ..Diagnostics::default()
        };
        scenario.report_health(POD, diagnostics);
    }),
    (Code::SettingDiffers, |scenario| {
        let state = AuthState::Enabled;
        scenario.observe(Observation::Authentication(state));
    }),
    // Conditions that result from the reports of members and executors.
    (Code::RepeatedCrashes, |scenario| {
        (1..=3).for_each(|crashes| scenario.crash(POD, crashes));
    }),
    (Code::Alarm, |scenario| {
        scenario.repeat_probe_answers(&[POD], |answer| {
            answer.errors.push("etcdserver: no leader".into())
        });
    }),
    (Code::CorruptAlarm, |scenario| {
        raise_alarm(scenario, "CORRUPT")
    }),
    (Code::NoSpace, |scenario| {
        scenario.repeat_probe_answers(&PODS, |answer| answer.db_size_bytes = 3 << 30);
        raise_alarm(scenario, "NOSPACE");
    }),
    (Code::DatabaseExceedsMemory, |scenario| {
        scenario.repeat_probe_answers(&PODS, |answer| answer.db_size_bytes = 1500 << 20);
    }),
    (Code::DataDiffers, |scenario| {
        let hashes = PODS.map(|pod| {
            let seen = HashSeen {
                member_id: samples::member_id(pod.pod().0),
                hash: u32::from(pod == POD),
                compact_revision: 1,
            };
            (pod, seen)
        });
        scenario.observe(Observation::Hashes(7, hashes.into()));
    }),
    (Code::DataBehind, |scenario| {
        let refusal = Refusal::DataBehind {
            ends_at: LogPosition { term: 2, index: 5 },
            reached: LogPosition { term: 2, index: 11 },
        };
        scenario.end_task(POD, TaskEnd::Failed, Some(refusal));
    }),
    (Code::TooLittleMemory, |scenario| {
        scenario.end_task(POD, TaskEnd::OutOfMemory, None)
    }),
    (Code::ManyOpenFiles, |scenario| {
        let now = scenario.model.clock;
        let disk_report = scenario
            .model
            .seen_mut(POD)
            .unwrap()
            .disk_space_report
            .as_mut()
            .unwrap();
        disk_report.at = now;
        disk_report.etcd = Some(EtcdSigns {
            serves: true,
            open_files: Some(OpenFiles {
                used: 900,
                limit: 1024,
            }),
        });
    }),
    // Conditions about agents and offers.
    (Code::AgentDrained, |scenario| {
        scenario.list_agents(|agents| agents[1].is_drained = true);
        scenario.end_task(POD, TaskEnd::Killed, None);
        // Wait until the relaunch backoff has ended.
        scenario.advance_with_healthy_reports(60);
    }),
    (Code::AgentDeactivated, |scenario| {
        scenario.list_agents(|agents| agents[1].is_deactivated = true);
        scenario.apply(Command::RestartPod { pod: POD }.by("alice"));
    }),
    (Code::NoSpareAgent, |scenario| {
        scenario.list_agents(|agents| agents.truncate(2))
    }),
    (Code::ExcludedHost, |scenario| {
        scenario.list_agents(|_| {});
        scenario.change_target(|target| {
            target.placement = "hostname:LIKE:elsewhere".parse().unwrap();
        });
    }),
    (Code::ReplacementOnHold, |scenario| {
        scenario.model.target.replace_after_ms = Some(60_000);
        PODS.into_iter()
            .for_each(|pod| scenario.end_task(pod, TaskEnd::Gone, None));
        scenario.plan();
        scenario.advance(20);
    }),
    (Code::ZoneLost, |scenario| {
        scenario.list_agents(|agents| {
            agents.remove(1);
        });
        let slot = scenario.model.state.edit_slots().get_mut(POD).unwrap();
        slot.edit_placement().domain = Some(Domain {
            region: "north".into(),
            zone: "north-1".into(),
        });
        scenario.end_task(POD, TaskEnd::Gone, None);
    }),
    (Code::GrowthRefused, |scenario| {
        scenario.change_target(|target| target.needs.mem = Megabytes(1536));
        scenario.offer(
            POD,
            Bundle {
                mem: Megabytes(600),
                ..Bundle::default()
            },
        );
        scenario.plan();
        // The agent never offers the larger reservation.
        scenario.advance_with_healthy_reports(60);
    }),
    (Code::UnknownReservation, |scenario| {
        scenario.model.observed.unknown_reservations = ["unknown".to_owned()].into();
    }),
    (Code::VolumeUnread, |scenario| {
        let id = add_retained_volume(scenario);
        scenario
            .model
            .state
            .edit_volume(&id)
            .edit_contents()
            .listing = etcd_planner::model::state::Listing::Unread;
    }),
    (Code::OperationRefused, |scenario| {
        send_ineffective_reservations(scenario, 5)
    }),
    (Code::Retrying, |scenario| {
        send_ineffective_reservations(scenario, 2)
    }),
    (Code::Overdue, |scenario| {
        scenario.change_target(|target| target.members = 5);
        for _ in 0..26 {
            scenario.advance_with_healthy_reports(5);
            scenario.plan();
        }
    }),
    (Code::GrowthRefused, |scenario| {
        scenario.change_target(|target| target.needs.mem.0 += 100);
        let model = &mut scenario.model;
        let stage = ResizeStage::Refused {
            until: Timestamp(u64::MAX),
            why: "not authorized".into(),
        };
        let resize = Resize {
            to: model.target.needs,
            stage,
            missing_since: None,
        };
        for pod in PODS {
            model
                .state
                .edit_slots()
                .get_mut(pod)
                .unwrap()
                .edit_placement()
                .resize = Some(resize.clone());
        }
    }),
    (Code::RestoreIsStaging, |scenario| {
        scenario.apply(
            Command::Restore {
                backup: "1".into(),
                deletes_old: false,
                without_saving: false,
                fenced: Vec::new(),
            }
            .by("alice"),
        );
        scenario.apply(Event::RestoreCheckBegan(RestoreSource::Backup {
            id: "1".into(),
            path: String::new(),
            newer_revisions: 0,
            bytes: 1,
        }));
        scenario.apply(Command::RestartPod { pod: POD }.by("alice"));
    }),
    (Code::SwitchingAuth, |scenario| {
        scenario.change_target(|target| target.authentication = true);
    }),
    (Code::VolumeUnwritable, |scenario| {
        let id = add_retained_volume(scenario);
        scenario
            .model
            .state
            .edit_volume(&id)
            .edit_fault()
            .replace(VolumeFault::Unwritable);
    }),
    // Conditions of a scheduler without persisted state.
    (Code::NotAdopted, |scenario| {
        scenario.clear_state();
        scenario.apply(Event::NotAdopted(AdoptionRefusal::SeveralClusters));
    }),
    (Code::NotManaged, |scenario| {
        scenario.clear_state();
        scenario.apply(Event::NotAdopted(AdoptionRefusal::StateCopyFound));
    }),
    (Code::EarlierService, |scenario| {
        scenario.clear_state();
        scenario.subscribe();
        scenario.list_agents(|_| {});
    }),
    (Code::CannotBePlaced, |scenario| {
        scenario.clear_state();
        scenario.subscribe();
        scenario.list_agents(|agents| {
            agents.truncate(2);
            agents
                .iter_mut()
                .for_each(|agent| agent.reservations.clear());
        });
    }),
    (Code::CollectingOffers, |scenario| {
        scenario.clear_state();
        scenario.subscribe();
        scenario.change_target(|target| target.offer_collection_ms = 300);
        scenario.offer(POD, Bundle::default());
    }),
    // Conditions about options, binaries and restores.
    (Code::OptionsRefused, |scenario| {
        scenario.model.observed.target_errors.push("wrong".into())
    }),
    (Code::OptionsOverridden, |scenario| {
        scenario.model.observed.set_since.push("node.mem".into())
    }),
    (Code::AuthNotApplied, |scenario| {
        scenario.model.target.authentication = true;
        let model = &mut scenario.model;
        model.observed.authentication.last_refusal = Some((model.clock, "no".into()));
    }),
    (Code::ProgramMissing, |scenario| {
        scenario.apply(Event::NotAtHand {
            programs: Box::new(scenario.model.target.program.clone()),
            why: "no copy".into(),
        });
        scenario.end_task(POD, TaskEnd::Killed, None);
        scenario.advance_with_healthy_reports(60);
        scenario.offer(POD, Bundle::default());
    }),
    (Code::EtcdRefused, |scenario| {
        // The members run etcd 3.4, so an update to 3.6 skips a minor version.
        scenario.change_target(|target| {
            let checksum = "0".repeat(64).parse().unwrap();
            target.program.checksums.insert("etcd".into(), checksum);
            target.program.version = EtcdVersion::parse("3.6.14");
        });
        scenario.plan();
        // Wait until the update stops waiting for the executor's check of the new binary.
        scenario.advance_with_healthy_reports(180);
    }),
    (Code::RestoreIsStaging, |scenario| {
        scenario.apply(
            Command::Restore {
                backup: "1".into(),
                deletes_old: false,
                without_saving: false,
                fenced: Vec::new(),
            }
            .by("alice"),
        );
        scenario.apply(Event::RestoreCheckBegan(RestoreSource::Backup {
            id: "1".into(),
            path: "/artifacts/1/snapshot".into(),
            newer_revisions: 1,
            bytes: 1 << 20,
        }));
        scenario.plan();
        scenario.apply(Command::RestartPod { pod: POD }.by("alice"));
    }),
    (Code::NoCompaction, |scenario| {
        scenario.change_target(|target| target.keeps_history = true);
    }),
    (Code::UnsafeCompaction, |scenario| {
        let compaction = etcd_launch::spec::AutoCompaction::Revisions(1000);
        scenario.change_target(|target| target.tuning.auto_compaction = Some(compaction));
    }),
    (Code::OtherCluster, list_task_of_later_cluster),
    (Code::NoBackupToRestore, |scenario| {
        // Subscribe again, because after a minute without offers, pods without a member would give
        // up their agents.
        scenario.subscribe();
        scenario.model.target.restore_from = Some("latest".into());
        *scenario.model.state.edit_cluster() = Cluster::default();
        for slot in scenario.model.state.edit_slots().values_mut() {
            (*slot.edit_membership(), *slot.edit_launch()) = (Membership::Absent, None);
        }
        let why = "there is no complete backup".to_owned();
        scenario.model.observed.rebuild_failure = Some((scenario.model.clock, why));
    }),
    (Code::Unprotected, |scenario| {
        scenario.subscribe();
        scenario.model.target.missing_protections =
            vec![MissingProtection::ZooKeeperCredentials];
        *scenario.model.state.edit_cluster() = Cluster::default();
        for slot in scenario.model.state.edit_slots().values_mut() {
            (*slot.edit_membership(), *slot.edit_launch()) = (Membership::Absent, None);
        }
    }),
    // Conditions about certificates.
    (Code::CertificateExpires, |scenario| {
        present_certificates(scenario, 0, 2)
    }),
    (Code::NoCertificates, |scenario| {
        enable_tls(scenario);
        scenario.apply(Event::CannotSign(Some("the key is lost".into())));
        scenario.change_target(|target| target.tuning.snapshot_count += 1);
    }),
    (Code::ClientsRenew, |scenario| {
        enable_tls(scenario);
        scenario.model.state.edit_authority().rotation = Some(Rotation {
            by: "alice".into(),
            since: scenario.model.clock,
            stage: RotationStage::Renew,
        });
        present_certificates(scenario, 1, 365);
    }),
];

pub(super) fn conditions_after(trigger: Trigger) -> Vec<Condition> {
    let mut scenario = Scenario::healthy();
    trigger(&mut scenario);
    let service = Service::showing(scenario.plan());
    service
        .state
        .status_of(&service.state.published())
        .conditions
}

/// Makes all known members fail linearizable reads, and lists a newer task that is labelled with a
/// different cluster ID.
fn list_task_of_later_cluster(scenario: &mut Scenario) {
    scenario.repeat_probe_answers(&PODS, |answer| answer.linearizable = false);
    let task = FoundTask {
        reservation_id: ReservationId("later".into()),
        task_id: TaskId("later".into()),
        executor_id: ExecutorId("later".into()),
        agent_id: placement(POD).agent_id,
        since: scenario.model.clock,
        has_answered: true,
    };
    let list = TaskList::Listed(vec![LabelledTask::new(&task, POD, ClusterId(0x0e))]);
    let now = MonotonicTime::new(scenario.model.clock, Duration::ZERO);
    scenario.model.observe(Observation::Tasks(list), now, now);
}

/// Raises an alarm of this kind for `POD`. As in etcd, every member reports the alarms of all
/// members.
fn raise_alarm(scenario: &mut Scenario, kind: &str) {
    let alarm = format!(
        "memberID:{} alarm:{kind} ",
        samples::member_id(POD.pod().0).0
    );
    scenario.repeat_probe_answers(&PODS, |answer| answer.errors.push(alarm.clone()));
}

fn add_retained_volume(scenario: &mut Scenario) -> ReservationId {
    let id = ReservationId("former".into());
    let mut placement = placement(POD);
    placement.reservation_id = id.clone();
    scenario.model.state.edit_left_volumes().push(
        Volume::left_by(POD.pod(), placement, scenario.model.clock, "replaced")
            .retained_for_operator(),
    );
    id
}

/// Changes the model as if the members had been deployed with TLS.
fn enable_tls(scenario: &mut Scenario) {
    let model = &mut scenario.model;
    model.target.tls = TlsStage::On;
    for slot in model.state.edit_slots().values_mut() {
        *slot.edit_launch_config() = Some(model.target.launch_config(TlsStage::On));
    }
}

/// Makes each member's peer port present a certificate that the CA number `ca_generation` has
/// issued, and that expires in `days_left` days.
fn present_certificates(scenario: &mut Scenario, ca_generation: u32, days_left: u64) {
    let valid_for = Duration::from_secs(days_left * 86_400);
    for pod in PODS {
        let peers = Some(CertificateSeen {
            serial: String::new(),
            authority: Some(ca_generation),
            expires: scenario.model.clock.plus(valid_for),
        });
        let seen = CertificatesSeen {
            clients: None,
            peers,
        };
        scenario.apply(Event::CertificatesSeen { pod, seen });
    }
}

/// Sends Mesos `attempts` ACCEPT calls that reserve resources for a new pod, none of which takes
/// effect.
fn send_ineffective_reservations(scenario: &mut Scenario, attempts: usize) {
    scenario.change_target(|target| target.members = 5);
    let placement = super::scenario::placement(POD);
    let accept = Effect::Accept {
        pod: SlotName::of(3),
        generation: Default::default(),
        offer_id: etcd_planner::model::offer::OfferId("dropped".into()),
        agent_id: placement.agent_id.clone(),
        operations: vec![OfferOperation::Reserve(placement)],
    };
    scenario.plan_with(vec![accept; attempts]);
}

#[test]
fn a_denied_reservation_names_its_permission_at_once_and_is_no_volume() {
    let conditions = conditions_after(|scenario| {
        send_ineffective_reservations(scenario, 1);
        let mut placement = placement(POD);
        for (id, message) in [
            (
                placement.reserve_operation(),
                "OPERATION_ERROR: Not authorized to reserve resources",
            ),
            (
                placement.create_operation(),
                "OPERATION_DROPPED: Insufficient disk resources",
            ),
        ] {
            scenario.apply(Event::OperationStatus(
                etcd_planner::model::event::OperationStatus {
                    id,
                    verdict: etcd_planner::model::event::OperationVerdict::Failed,
                    words: message.into(),
                },
            ));
        }
        placement.reservation_id = ReservationId("never-granted".into());
        placement.stage =
            etcd_planner::model::state::PlacementStage::Requested(scenario.model.clock);
        let retained_volume =
            Volume::left_by(POD.pod(), placement, scenario.model.clock, "refused")
                .unused();
        scenario
            .model
            .state
            .edit_left_volumes()
            .push(retained_volume);
    });
    let refused = conditions
        .iter()
        .find(|condition| condition.code == Code::OperationRefused);
    assert!(
        refused
            .unwrap()
            .to_string()
            .contains("permission reserve_resources")
    );
    assert!(
        conditions
            .iter()
            .all(|condition| condition.code != Code::VolumeLeft)
    );
}
