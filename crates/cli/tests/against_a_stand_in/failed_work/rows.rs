//! The ways in which the work of each waiting command fails.

use etcd_api::PodCommandResult;
use etcd_api::agents::{AgentCommandResult, MAY_PASS};
use etcd_api::backups::BackupState::{Complete, Failed, Running};
use etcd_api::backups::{Backup, BackupContent, BackupVerified};
use etcd_api::diagnostic::Diagnostic;
use etcd_api::keys::{
    KeyLine, PartialRestore, PartialState, PrefixOrder, PrefixPreview, Tally,
};
use etcd_api::retained_volumes::VolumeState;
use etcd_api::state_copy::StateRestore;
use etcd_api::status::MemberHealth;
use etcd_conditions::{Code, Condition, Pod};
use serde_json::json;

use super::Row;
use super::replies::{
    accepted, backup, key_lines, ok, plan, refused, retained_volume, status,
    status_with_condition, status_with_plan, summary, target_change, waiting,
};
use crate::stand_in::response;

const STATUS: &str = "GET /v1/status";
const STORE_IS_FULL: &str = "the store is full";

pub(super) fn all() -> Vec<Row> {
    let groups = [
        pods(),
        plans(),
        updates(),
        updates_on_dcos(),
        backups(),
        retained_volumes(),
        reads(),
        restores(),
        recoveries(),
    ];
    groups.into_iter().flatten().collect()
}

fn of_first_pod(code: Code, cause: &str) -> Condition {
    Condition::new(code, Pod::try_from("etcd-0".to_owned()).unwrap().0, cause)
}

fn options_refused() -> Condition {
    Condition::of_service(Code::OptionsRefused, "node.count is too low")
}

fn pods() -> Vec<Row> {
    let row = |id: &'static str, arguments: &str, cause, after: &String| {
        let method = if arguments.contains("--cancel") {
            "DELETE"
        } else {
            "POST"
        };
        let route = format!("{method} /v1/pod/etcd-0/{}", id.trim_start_matches("pod "));
        let result = PodCommandResult {
            pod: "etcd-0".to_owned(),
            tasks: Vec::new(),
            message: None,
        };
        Row::new(id, arguments, cause)
            .on(&route, [ok(&result)])
            .on(STATUS, [status(|_| {}), after.clone()])
            .on("GET /v1/plans/recovery", [plan("COMPLETE", &[], &[])])
    };
    let unchanged = status(|_| {});
    let given_up =
        status_with_condition(of_first_pod(Code::NotReplaced, "no agent has capacity"));
    let cancelled = status(|status| {
        status.pods[0].member = Some(MemberHealth {
            replacement_cancelled_by: Some("alice".to_owned()),
            ..MemberHealth::default()
        });
    });
    let replaced = status(|status| status.pods[0].member_id = Some("b0".to_owned()));
    let restored = status(|status| {
        status.pods[0].member_id = Some("b0".to_owned());
        status.cluster.cluster_id = Some("c1".to_owned());
    });
    let draining = AgentCommandResult {
        host: "h".to_owned(),
        message: "etcd-0 moves".to_owned(),
    };
    let wait = "etcd-0 --wait";
    vec![
        row("pod restart", wait, "etcd-0 was not restarted", &unchanged),
        row("pod replace", wait, "no agent has capacity", &given_up),
        row("pod replace", wait, "was cancelled by alice", &cancelled),
        row("pod replace", wait, "etcd-0 was not replaced", &unchanged),
        row("pod replace", wait, "the cluster was restored", &restored),
        row("pod reset", wait, "was cancelled by alice", &cancelled),
        row(
            "pod replace",
            "etcd-0 --cancel --wait",
            "has another member already",
            &replaced,
        ),
        Row::new("agent drain", "h --wait", "etcd-0 is paused there")
            .on("POST /v1/agents/h/drain", [ok(&draining)])
            .on(STATUS, [unchanged])
            .on(
                "GET /v1/agents/h/may-delete",
                [
                    refused("409 Conflict", MAY_PASS, "etcd-0 moves"),
                    refused("409 Conflict", "not_now", "etcd-0 is paused there"),
                ],
            ),
    ]
}

/// `defragment`, `reseed` and `uninstall` are followed in this way too.
fn plans() -> Vec<Row> {
    let row = |name: &str, cause, end: String| {
        Row::new("plan watch", name, cause).on(
            &format!("GET /v1/plans/{name}"),
            [plan("IN_PROGRESS", &[], &[]), end],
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

fn updates() -> Vec<Row> {
    let row = |id, arguments: &str, cause, state, end: String| {
        Row::new(id, arguments, cause)
            .on("PUT /v1/configurations/target", [target_change()])
            .on(STATUS, [status_with_plan(summary("update", state, "new"))])
            .on("GET /v1/plans/update", [end])
    };
    let start = "--set node.count=5 --wait";
    let (failed, forced) = (
        "the update failed on etcd-0",
        "etcd-0 runs with older options",
    );
    vec![
        row(
            "update start",
            start,
            failed,
            "ERROR",
            plan("ERROR", &[failed], &[]),
        ),
        row(
            "update start",
            start,
            forced,
            "COMPLETE",
            plan("COMPLETE", &[], &[forced]),
        ),
        // All steps are complete, but the scheduler does not call the plan so.
        row(
            "update start",
            &format!("{start} --timeout 5"),
            "plan update is not complete",
            "IN_PROGRESS",
            plan("IN_PROGRESS", &[], &[]),
        ),
        row(
            "update cancel",
            "--wait",
            failed,
            "ERROR",
            plan("ERROR", &[failed], &[]),
        ),
    ]
}

/// Cosmos accepts the options and Marathon starts a new task, but the plan `update` is complete for the old target.
fn updates_on_dcos() -> Vec<Row> {
    let version = "2027-01-02T10:00:00.000Z";
    let app = json!({"app": {
        "instances": 1, "versionInfo": {"lastConfigChangeAt": version}, "healthChecks": [{}],
        "tasks": [{"state": "TASK_RUNNING", "version": version}], "tasksHealthy": 1,
    }});
    let row = |id, arguments, cause, conditions| {
        let after = status(|status| {
            status.plans.push(summary("update", "COMPLETE", "old"));
            status.conditions = conditions;
        });
        Row {
            is_on_dcos: true,
            ..Row::new(id, arguments, cause)
        }
        .on("GET /service/marathon/v2/apps/etcd", [ok(&app)])
        .on(
            "POST /cosmos/service/describe",
            [ok(&json!({"package": {"version": "1"}}))],
        )
        .on("POST /cosmos/service/update", [ok(&json!({}))])
        .on(
            "GET /v1/configurations/target/options",
            [ok(&json!({"options": {}}))],
        )
        .on("PUT /v1/configurations/target", [target_change()])
        .on(STATUS, [after])
        .on("GET /v1/plans/update", [plan("COMPLETE", &[], &[])])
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

fn backups() -> Vec<Row> {
    let create = |id, arguments, cause, end: &Backup| {
        Row::new(id, arguments, cause)
            .on("POST /v1/backups", [ok(&backup(Running, None))])
            .on("GET /v1/backups/b1", [ok(end)])
    };
    let complete = backup(Complete, None);
    let verify = |cause, end: &Backup| {
        Row::new("backup verify", "b1", cause)
            .on("POST /v1/backups/b1/verify", [ok(&complete)])
            .on("GET /v1/backups/b1", [ok(end)])
    };
    let import = |cause, end: &Backup| {
        Row::new("backup import", "SNAPSHOT --plain-copy", cause)
            .on("POST /v1/backups/import", [ok(end)])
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

fn retained_volumes() -> Vec<Row> {
    const VOLUMES: &str = "GET /v1/pod/etcd-0/retained-volumes";
    let save = |cause| {
        Row::new("backup create", "--retained etcd-0", cause)
            .on("POST /v1/pod/etcd-0/retained-volumes/save", [accepted()])
    };
    vec![save(STORE_IS_FULL).on(
        VOLUMES,
        [
            retained_volume(VolumeState::Unread, ""),
            retained_volume(VolumeState::Failed, STORE_IS_FULL),
        ],
    )]
}

/// These wait while the scheduler builds or reads a database.
fn reads() -> Vec<Row> {
    let cause = "a segment is missing";
    let building = KeyLine::Waiting("building the backup".to_owned());
    let failed = key_lines(&[building.clone(), KeyLine::Failed(cause.to_owned())]);
    let row = |id, arguments, path| {
        Row::new(id, arguments, cause).on(&format!("GET {path}"), [failed.clone()])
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
            .on("GET /v1/backups/b1", [ok(&not_built)]),
        row("usage", "", "/v1/usage"),
        Row::new("usage", "", "it is truncated")
            .on("GET /v1/usage", [key_lines(&[building])]),
        Row::new("snapshot save", "FILE", "wrong checksum")
            .on("GET /v1/snapshot", [without_checksum]),
    ]
}

fn restores() -> Vec<Row> {
    let row = |arguments, cause, after: &[String], plans: &[String]| {
        let before = status_with_plan(summary("restore", "COMPLETE", "1"));
        Row::new("restore", arguments, cause)
            .on("GET /v1/backups/b1", [ok(&backup(Complete, None))])
            .on("GET /v1/diagnostic", [ok(&Diagnostic::default())])
            .on("POST /v1/plans/restore/start", [accepted()])
            .on(STATUS, [&[before], after].concat())
            .on("GET /v1/plans/restore", plans)
    };
    let ended = |state, number| [status_with_plan(summary("restore", state, number))];
    let stopped = [status_with_plan(waiting(
        summary("restore", "WAITING", "2"),
        "not_started",
        "",
    ))];
    let joining = status(|status| {
        status.cluster.cluster_id = Some("c1".to_owned());
        status.plans.push(waiting(
            summary("restore", "IN_PROGRESS", "2"),
            "starting",
            "",
        ));
    });
    let after_joining = |state, number| {
        let [end] = ended(state, number);
        [joining.clone(), joining.clone(), end]
    };
    let (damaged, unknown, same_cluster) = (
        "b1 is damaged",
        "no record of this restore",
        "nothing was restored",
    );
    let complete = [plan("COMPLETE", &[], &[])];
    let failed = [plan("ERROR", &[damaged], &[])];
    let (start, wait) = ("b1 --yes", "b1 --yes --wait");
    vec![
        row(start, damaged, &ended("ERROR", "2"), &failed),
        row(start, "was stopped", &stopped, &complete),
        row(start, unknown, &ended("COMPLETE", "1"), &complete),
        row(start, same_cluster, &ended("COMPLETE", "2"), &complete),
        row(
            wait,
            damaged,
            &after_joining("ERROR", "2"),
            &[plan("IN_PROGRESS", &[], &[]), failed[0].clone()],
        ),
        row(
            wait,
            "a later restore",
            &after_joining("COMPLETE", "3"),
            &complete,
        ),
        row(wait, unknown, &after_joining("COMPLETE", "1"), &complete),
        row(
            wait,
            same_cluster,
            &after_joining("COMPLETE", "2"),
            &complete,
        ),
    ]
}

fn recoveries() -> Vec<Row> {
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
    let state_restore = |arguments, cause, after: String| {
        Row::new("state restore", arguments, cause)
            .on("POST /v1/state/restore", [ok(&StateRestore::default())])
            .on(STATUS, [after])
    };
    vec![
        Row::new("restore", "b1 --prefix /app --yes --wait", STORE_IS_FULL)
            .on(
                "POST /v1/backups/b1/restore",
                [
                    key_lines(&[preview, KeyLine::End {}]),
                    ok(&PartialRestore::default()),
                ],
            )
            .on("GET /v1/partial-restore", [ok(&failed)]),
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
        // Its later steps need a real source, which the system tests have. Its restore is that of the rows above.
        Row::new(
            "migrate",
            "--from http://127.0.0.1:1 --yes",
            "cannot read the source",
        ),
    ]
}
