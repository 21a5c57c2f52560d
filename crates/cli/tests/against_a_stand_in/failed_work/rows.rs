//! The test cases: for each command that waits, the ways in which its work can fail.

use etcd_api::agents::{AgentCommandResult, RETRYABLE_REFUSAL_CODE};
use etcd_api::backups::BackupState::{Complete, Failed, Running};
use etcd_api::backups::{Backup, BackupContent, BackupVerified};
use etcd_api::diagnostic::Diagnostic;
use etcd_api::keys::{
    KeyLine, PartialRestore, PartialState, PrefixOrder, PrefixPreview, Tally,
};
use etcd_api::retained_volumes::VolumeState;
use etcd_api::state_copy::StateRestore;
use etcd_conditions::{Code, Condition};
use serde_json::json;

use super::FailureCase;
use super::replies::{
    accepted, backup, key_lines, ok, plan, refused, retained_volume, status, summary,
    target_change,
};
use crate::commands::{operation_response, with_operation_header};
use crate::stand_in::response;

const STATUS_ROUTE: &str = "GET /v1/status";
const OPERATION_ROUTE: &str = "GET /v1/operations/7";
const STORE_IS_FULL: &str = "the store is full";

pub(super) fn all_cases() -> Vec<FailureCase> {
    let groups = [
        operations(),
        drains(),
        plans(),
        updates_on_dcos(),
        backups(),
        retained_volumes(),
        reads(),
        restores(),
        recoveries(),
    ];
    groups.into_iter().flatten().collect()
}

fn options_refused() -> Condition {
    Condition::of_service(Code::OptionsRefused, "node.count is too low")
}

/// Returns a case for each combination of a command whose `--wait` polls an operation, and a way in
/// which the operation can end without success.
fn operations() -> Vec<FailureCase> {
    let commands = [
        ("pod restart", "etcd-0", "POST /v1/pod/etcd-0/restart"),
        ("pod replace", "etcd-0", "POST /v1/pod/etcd-0/replace"),
        (
            "pod replace",
            "etcd-0 --cancel",
            "DELETE /v1/pod/etcd-0/replace",
        ),
        ("pod reset", "etcd-0", "POST /v1/pod/etcd-0/reset"),
        ("debug pod pause", "etcd-0", "POST /v1/pod/etcd-0/pause"),
        ("debug pod resume", "etcd-0", "POST /v1/pod/etcd-0/resume"),
        (
            "plan start",
            "rolling-restart",
            "POST /v1/plans/rolling-restart/start",
        ),
        (
            "plan force-restart",
            "deploy",
            "POST /v1/plans/deploy/restart",
        ),
        ("update force-restart", "", "POST /v1/plans/update/restart"),
        ("plan stop", "restore", "POST /v1/plans/restore/stop"),
        ("plan resume", "deploy", "POST /v1/plans/deploy/continue"),
        ("update resume", "", "POST /v1/plans/update/continue"),
        ("agent gone", "h --yes", "POST /v1/agents/h/gone"),
        ("defragment", "", "POST /v1/plans/maintenance/start"),
        ("reseed", "etcd-0 --yes", "POST /v1/plans/restore/start"),
        ("restore", "b1 --yes", "POST /v1/plans/restore/start"),
        ("stop", "--yes", "POST /v1/cluster/stop"),
        ("start", "", "POST /v1/cluster/start"),
        ("uninstall", "etcd --yes", "POST /v1/uninstall"),
        (
            "update start",
            "--set node.count=5",
            "PUT /v1/configurations/target",
        ),
        ("update cancel", "", "PUT /v1/configurations/target"),
        ("operation show", "7", "GET /unused"),
    ];
    let cause = "it has ended so";
    let mut final_replies: Vec<(String, &str)> = ["failed", "cancelled", "superseded"]
        .map(|state| {
            (
                operation_response(state, &format!(r#", "cause": "{cause}""#)),
                cause,
            )
        })
        .into();
    // The operation is unknown, as after the scheduler was killed and lost its state.
    final_replies.push((
        refused("404 Not Found", "not_found", "There is no operation 7"),
        "no operation 7",
    ));
    let mut rows = Vec::new();
    for (command, arguments, route) in commands {
        let reply = if route.starts_with("PUT") {
            target_change()
        } else if command == "agent gone" {
            ok(&AgentCommandResult {
                host: "h".to_owned(),
                message: String::new(),
            })
        } else {
            accepted()
        };
        for (final_reply, cause) in &final_replies {
            let row = FailureCase::new(command, &format!("{arguments} --wait"), cause)
                .with_replies("GET /v1/backups/b1", [ok(&backup(Complete, None))])
                .with_replies("GET /v1/diagnostic", [ok(&Diagnostic::default())])
                .with_replies(STATUS_ROUTE, [status(|_| {})])
                .with_replies(route, [with_operation_header(&reply)])
                .with_replies(
                    OPERATION_ROUTE,
                    [operation_response("running", ""), final_reply.clone()],
                );
            rows.push(row);
        }
    }
    rows
}

fn drains() -> Vec<FailureCase> {
    let draining = AgentCommandResult {
        host: "h".to_owned(),
        message: "etcd-0 moves".to_owned(),
    };
    vec![
        FailureCase::new("agent drain", "h --wait", "etcd-0 is paused there")
            .with_replies("POST /v1/agents/h/drain", [ok(&draining)])
            .with_replies(STATUS_ROUTE, [status(|_| {})])
            .with_replies(
                "GET /v1/agents/h/may-delete",
                [
                    refused("409 Conflict", RETRYABLE_REFUSAL_CODE, "etcd-0 moves"),
                    refused("409 Conflict", "not_now", "etcd-0 is paused there"),
                ],
            ),
    ]
}

fn plans() -> Vec<FailureCase> {
    let row = |name: &str, cause, final_reply: String| {
        FailureCase::new("plan watch", name, cause).with_replies(
            &format!("GET /v1/plans/{name}"),
            [plan("IN_PROGRESS", &[], &[]), final_reply],
        )
    };
    let (failed, forced) = ("etcd-0 was not defragmented", "its step was forced");
    vec![
        row("maintenance", failed, plan("ERROR", &[failed], &[])),
        row("deploy", forced, plan("COMPLETE", &[], &[forced])),
        row(
            "deploy",
            "Plan deploy not found",
            refused("404 Not Found", "not_found", "Plan deploy not found"),
        ),
    ]
}

/// Returns cases in which Cosmos accepts the options and Marathon starts a new scheduler, but the
/// plan `update` still reports the old target configuration as complete.
fn updates_on_dcos() -> Vec<FailureCase> {
    let version = "2027-01-02T10:00:00.000Z";
    let app = json!({"app": {
        "instances": 1, "versionInfo": {"lastConfigChangeAt": version}, "healthChecks": [{}],
        "tasks": [{"state": "TASK_RUNNING", "version": version}], "tasksHealthy": 1,
    }});
    let row = |command, arguments, cause, conditions| {
        let status_after_update = status(|status| {
            status.plans.push(summary("update", "COMPLETE", "old"));
            status.conditions = conditions;
        });
        FailureCase {
            is_on_dcos: true,
            ..FailureCase::new(command, arguments, cause)
        }
        .with_replies("GET /service/marathon/v2/apps/etcd", [ok(&app)])
        .with_replies(
            "POST /cosmos/service/describe",
            [ok(&json!({"package": {"version": "1"}}))],
        )
        .with_replies(
            "POST /v1/configurations/new/announcement",
            [operation_response("succeeded", "")],
        )
        .with_replies("GET /v1/configurations/targetId", [ok(&json!(["new"]))])
        .with_replies("POST /cosmos/service/update", [ok(&json!({}))])
        .with_replies(
            "GET /v1/configurations/target/options",
            [ok(&json!({"options": {}}))],
        )
        .with_replies("PUT /v1/configurations/target", [target_change()])
        .with_replies(STATUS_ROUTE, [status_after_update])
    };
    let refusal = "node.count is too low";
    vec![
        row(
            "update start",
            "--set node.count=5 --wait",
            refusal,
            vec![options_refused()],
        ),
        row(
            "update start",
            "--package-version 2 --wait",
            refusal,
            vec![options_refused()],
        ),
        row("update cancel", "--wait", refusal, vec![options_refused()]),
        row(
            "update start",
            "--set node.count=5 --wait --timeout 5",
            "still runs with the previous options",
            Vec::new(),
        ),
    ]
}

fn backups() -> Vec<FailureCase> {
    let create = |command, arguments, cause, final_state: &Backup| {
        FailureCase::new(command, arguments, cause)
            .with_replies("POST /v1/backups", [ok(&backup(Running, None))])
            .with_replies("GET /v1/backups/b1", [ok(final_state)])
    };
    let complete = backup(Complete, None);
    let verify = |cause, final_state: &Backup| {
        FailureCase::new("backup verify", "b1", cause)
            .with_replies("POST /v1/backups/b1/verify", [ok(&complete)])
            .with_replies("GET /v1/backups/b1", [ok(final_state)])
    };
    let import = |cause, final_state: &Backup| {
        FailureCase::new("backup import", "SNAPSHOT --plain-copy", cause)
            .with_replies("POST /v1/backups/import", [ok(final_state)])
    };
    let failed = backup(Failed, Some(STORE_IS_FULL));
    let differs = "its keys differ";
    let damaged = Backup {
        verified: Some(BackupVerified {
            at_ms: 1,
            error: Some(differs.to_owned()),
        }),
        ..complete.clone()
    };
    vec![
        create("backup create", "", STORE_IS_FULL, &failed),
        create(
            "backup create",
            "",
            "its state is failed",
            &backup(Failed, None),
        ),
        create("backup create", "--verify", differs, &damaged),
        create("backup save", "FILE", STORE_IS_FULL, &failed),
        verify(differs, &damaged),
        verify("was not verified", &complete),
        import(STORE_IS_FULL, &failed),
        import("its state is running", &backup(Running, None)),
    ]
}

fn retained_volumes() -> Vec<FailureCase> {
    const VOLUMES: &str = "GET /v1/pod/etcd-0/retained-volumes";
    let save = |cause| {
        FailureCase::new("backup create", "--retained etcd-0", cause)
            .with_replies("POST /v1/pod/etcd-0/retained-volumes/save", [accepted()])
    };
    vec![save(STORE_IS_FULL).with_replies(
        VOLUMES,
        [
            retained_volume(VolumeState::Unread, ""),
            retained_volume(VolumeState::Failed, STORE_IS_FULL),
        ],
    )]
}

/// Returns cases for the commands that wait while the scheduler builds or reads a database.
fn reads() -> Vec<FailureCase> {
    let cause = "a segment is missing";
    let building = KeyLine::Waiting("building the backup".to_owned());
    let failed = key_lines(&[building.clone(), KeyLine::Failed(cause.to_owned())]);
    let row = |command, arguments, path| {
        FailureCase::new(command, arguments, cause)
            .with_replies(&format!("GET {path}"), [failed.clone()])
    };
    let not_built = Backup {
        content: Some(BackupContent::default()),
        ..backup(Complete, None)
    };
    let without_checksum =
        response("200 OK", "application/octet-stream", &"x".repeat(512 + 32));
    vec![
        row("backup keys", "b1", "/v1/backups/b1/keys"),
        row("backup get", "b1 key", "/v1/backups/b1/key"),
        row("backup diff", "b1", "/v1/backups/b1/diff"),
        row("backup history", "key", "/v1/backups/history"),
        row("backup download", "b1 FILE", "/v1/backups/b1/keys")
            .with_replies("GET /v1/backups/b1", [ok(&not_built)]),
        row("usage", "", "/v1/usage"),
        FailureCase::new("usage", "", "it is truncated")
            .with_replies("GET /v1/usage", [key_lines(&[building])]),
        FailureCase::new("snapshot save", "FILE", "wrong checksum")
            .with_replies("GET /v1/snapshot", [without_checksum]),
    ]
}

/// Returns cases for `restore` without `--wait`, which still waits until the members stop.
fn restores() -> Vec<FailureCase> {
    let preparing =
        operation_response("running", r#", "progress": {"stage": "preparing"}"#);
    let row = |state, cause| {
        FailureCase::new("restore", "b1 --yes", cause)
            .with_replies("GET /v1/backups/b1", [ok(&backup(Complete, None))])
            .with_replies("GET /v1/diagnostic", [ok(&Diagnostic::default())])
            .with_replies(
                "POST /v1/plans/restore/start",
                [with_operation_header(&accepted())],
            )
            .with_replies(STATUS_ROUTE, [status(|_| {})])
            .with_replies(
                OPERATION_ROUTE,
                [
                    preparing.clone(),
                    operation_response(state, &format!(r#", "cause": "{cause}""#)),
                ],
            )
    };
    vec![
        row("failed", "b1 is damaged"),
        row("cancelled", "was stopped"),
        row("superseded", "a later restore"),
    ]
}

fn recoveries() -> Vec<FailureCase> {
    let preview = KeyLine::Preview(PrefixPreview {
        order: PrefixOrder {
            skip_leased: true,
            backup: "b1".to_owned(),
            ..PrefixOrder::default()
        },
        keys: Tally {
            added: 1,
            ..Tally::default()
        },
    });
    let failed = PartialRestore {
        state: PartialState::Failed,
        why: Some(STORE_IS_FULL.to_owned()),
        ..PartialRestore::default()
    };
    let state_restore = |arguments, cause, status_after_restore: String| {
        FailureCase::new("state restore", arguments, cause)
            .with_replies("POST /v1/state/restore", [ok(&StateRestore::default())])
            .with_replies(STATUS_ROUTE, [status_after_restore])
    };
    vec![
        FailureCase::new("restore", "b1 --prefix /app --yes --wait", STORE_IS_FULL)
            .with_replies(
                "POST /v1/backups/b1/restore",
                [
                    key_lines(&[preview, KeyLine::End {}]),
                    ok(&PartialRestore::default()),
                ],
            )
            .with_replies("GET /v1/partial-restore", [ok(&failed)]),
        state_restore(
            "--yes --wait",
            "node.count is too low",
            status(|status| {
                status.plans[0].status = "ERROR".to_owned();
                status.conditions = vec![options_refused()];
            }),
        ),
        state_restore(
            "--yes --wait --timeout 5",
            "not healthy yet",
            status(|status| status.pods.clear()),
        ),
        // The later steps of `migrate` need a real source cluster, so the system tests cover them.
        // Its restore step is covered by the cases for `restore`.
        FailureCase::new(
            "migrate",
            "--from http://127.0.0.1:1 --yes",
            "cannot read the source",
        ),
    ]
}
