//! Tests of deploying a new service with `backup.restore_from=latest`.

use std::time::Duration;

use etcd_conditions::Code;
use etcd_planner::changes::restore;
use etcd_planner::model::state::{Membership, RestoreSource};
use etcd_planner::{Effect, Outcome};

use super::*;

/// A service before its bootstrap: all three pods have reservations, and none has a member.
struct NewService {
    model: Model,
    now: Timestamp,
    waiting_code: Option<Code>,
}

impl NewService {
    fn new() -> Self {
        let mut model = service(DeployStrategy::Parallel, 0);
        model.target.restore_from = Some("latest".into());
        for index in 0..3 {
            let mut slot = pod(index);
            *slot.edit_membership() = Membership::Absent;
            *slot.edit_launch() = None;
            model
                .state
                .edit_slots()
                .insert(etcd_launch::PodIndex(index), slot);
        }
        NewService {
            model,
            now: NOW,
            waiting_code: None,
        }
    }

    /// Lets `seconds` pass and runs one planner pass. Returns whether the pass asks for a check of
    /// the backup, which is then answered with `result`.
    fn run_pass_after(&mut self, seconds: u64, result: Result<(), &str>) -> bool {
        self.now = self.now.plus(Duration::from_secs(seconds));
        self.model.apply(Event::Tick, self.now);
        let turn = Turn {
            now: self.now,
            entropy: 7,
            identify_initial_members: |_, initial_members| {
                let ids = (0..).map(member_id).take(initial_members.len());
                Ok((ClusterId(1), ids.collect()))
            },
        };
        let decision = plan(&self.model, &turn);
        let reason = decision.service_waiting.as_ref();
        self.waiting_code = reason.map(|reason| reason.condition_code());
        for (id, effect) in self.model.absorb(decision, self.now) {
            let Effect::PrepareRestore { backup, since, .. } = effect else {
                continue;
            };
            assert_eq!(backup, "latest");
            let outcome = match result {
                Ok(()) => {
                    let from = backup_source();
                    self.model
                        .apply(Event::RestorePrepared { since, from }, self.now);
                    Outcome::Done
                }
                Err(why) => Outcome::Failed { why: why.into() },
            };
            self.model
                .apply(Event::EffectDone { id, outcome }, self.now);
            return true;
        }
        false
    }

    fn initial_member_count(&self) -> usize {
        let slots = self.model.state.slots().values();
        slots
            .filter(|slot| matches!(slot.membership(), Membership::InitialMember(_)))
            .count()
    }

    fn source(&self) -> Option<&RestoreSource> {
        self.model.state.restore()?.source()
    }
}

fn backup_source() -> RestoreSource {
    RestoreSource::Backup {
        id: "1".into(),
        path: "/v1/artifacts/1/snapshot".into(),
        newer_revisions: 0,
        bytes: 1,
    }
}

#[test]
fn no_member_starts_until_a_backup_has_passed_its_check() {
    let mut service = NewService::new();
    assert!(service.run_pass_after(0, Err("there is no complete backup")));
    assert!(!service.run_pass_after(1, Ok(())), "the check backs off");
    assert_eq!(service.waiting_code, Some(Code::NoBackupToRestore));
    assert_eq!(service.initial_member_count(), 0);

    assert!(service.run_pass_after(15, Ok(())));
    assert!(!service.run_pass_after(1, Ok(())));
    assert_eq!(service.initial_member_count(), 3);
    assert_eq!(service.source(), Some(&backup_source()));
}

#[test]
fn an_operator_can_choose_a_backup_or_an_empty_cluster() {
    let mut service = NewService::new();
    service.run_pass_after(0, Err("several clusters qualify"));
    assert_eq!(
        restore::validate_backup_restore(&service.model, &[]),
        Ok(())
    );

    service.model.target.restore_from = None;
    assert!(restore::validate_backup_restore(&service.model, &[]).is_err());
    assert!(!service.run_pass_after(16, Ok(())));
    assert_eq!(
        (service.initial_member_count(), service.source()),
        (3, None)
    );
}
