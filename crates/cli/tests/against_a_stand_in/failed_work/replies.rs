//! Mock responses of the scheduler, built from the API's types.

use etcd_api::backups::{Backup, BackupState};
use etcd_api::configurations::{OptionChange, TargetChange};
use etcd_api::keys::KeyLine;
use etcd_api::retained_volumes::{RetainedVolume, RetainedVolumes, VolumeState};
use etcd_api::status::PlanSummary;
use etcd_api::{Message, PlanInfo, Problem, ServiceStatus};
use serde::Serialize;

use crate::stand_in::response;
use crate::{JSON, samples};

pub(super) fn ok(body: &impl Serialize) -> String {
    response("200 OK", JSON, &serde_json::to_string(body).unwrap())
}

pub(super) fn accepted() -> String {
    ok(&Message {
        message: "accepted".to_owned(),
    })
}

pub(super) fn refused(status: &str, code: &str, message: &str) -> String {
    let problem = Problem {
        code: code.to_owned(),
        message: message.to_owned(),
    };
    response(status, JSON, &serde_json::to_string(&problem).unwrap())
}

/// Returns the status response of cluster `c0` with three healthy members and no pending work,
/// modified by `change`.
pub(super) fn status(change: impl FnOnce(&mut ServiceStatus)) -> String {
    let mut status = samples::status();
    change(&mut status);
    ok(&status)
}

/// Returns the summary of a plan whose three steps are all complete.
pub(super) fn summary(name: &str, state: &str, operation: &str) -> PlanSummary {
    PlanSummary {
        name: name.to_owned(),
        status: state.to_owned(),
        complete_steps: 3,
        total_steps: 3,
        complete_rounds: None,
        errors: Vec::new(),
        operation: Some(operation.to_owned()),
        waiting: None,
    }
}

pub(super) fn plan(state: &str, errors: &[&str], left_undone: &[&str]) -> String {
    let owned = |texts: &[&str]| texts.iter().map(ToString::to_string).collect();
    ok(&PlanInfo {
        phases: Vec::new(),
        errors: owned(errors),
        left_undone: owned(left_undone),
        strategy: "serial".to_owned(),
        status: state.to_owned(),
        waiting: None,
    })
}

/// Returns the response to a change of options that replaces the target configuration `old` with
/// `new`.
pub(super) fn target_change() -> String {
    ok(&TargetChange {
        target_id: "new".to_owned(),
        previous_id: "old".to_owned(),
        dry_run: false,
        changes: vec![OptionChange {
            unit: None,
            option: "node.count".to_owned(),
            from: 3.into(),
            to: 5.into(),
            class: "scale".to_owned(),
            meaning: "more members".to_owned(),
        }],
        restarts_members: false,
        order: Vec::new(),
        warnings: Vec::new(),
        client_impact: Vec::new(),
    })
}

pub(super) fn backup(state: BackupState, error: Option<&str>) -> Backup {
    Backup {
        id: "b1".to_owned(),
        state,
        error: error.map(str::to_owned),
        ..Backup::default()
    }
}

pub(super) fn retained_volume(state: VolumeState, detail: &str) -> String {
    let volume = RetainedVolume {
        state,
        detail: Some(detail.to_owned()),
        ..RetainedVolume::default()
    };
    ok(&RetainedVolumes {
        volumes: vec![volume],
    })
}

pub(super) fn key_lines(lines: &[KeyLine]) -> String {
    let lines = lines
        .iter()
        .map(|line| serde_json::to_string(line).unwrap() + "\n");
    response("200 OK", "application/x-ndjson", &lines.collect::<String>())
}
