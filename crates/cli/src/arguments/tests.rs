//! The request that each command line leads to.

use super::*;
use crate::client::request::Request;

fn understood<'a>(words: impl Iterator<Item = &'a str>) -> Result<Given, clap::Error> {
    let words = std::iter::once("dcos-etcd").chain(words);
    Ok(understand(&Call::new(words.map(Into::into)))?.1)
}

pub(crate) fn given(typed: &str) -> Given {
    understood(typed.split_whitespace()).unwrap()
}

#[test]
fn every_verb_asks_what_the_sdk_asked() {
    #[track_caller]
    fn check(typed: &str, expected: &str) {
        assert_eq!(Request::of(&given(typed)).to_string(), expected, "{typed}");
    }
    check(
        "agent drain {host} --dry-run",
        "POST /v1/agents/{host}/drain?dry_run=true",
    );
    check(
        "reseed etcd-0 --fenced etcd-2-leaving -y",
        r#"POST /v1/plans/restore/start {"FENCED":"etcd-2-leaving","POD":"etcd-0"}"#,
    );
    check(
        "restore 7 --delete-old-data --wait",
        r#"POST /v1/plans/restore/start {"BACKUP":"7","DELETE_OLD_DATA":"true"}"#,
    );
    check(
        "update cancel",
        "PUT /v1/configurations/target?previous=true",
    );
    check("plan list", "GET /v1/plans");
    check("plans list", "GET /v1/plans");
    check("plan status deploy", "GET /v1/plans/deploy");
    check("plan show deploy --json", "GET /v1/plans/deploy");
    check("plan start deploy", "POST /v1/plans/deploy/start {}");
    check(
        "plan start backup -p NAME=x -p A=b=c",
        r#"POST /v1/plans/backup/start {"A":"b=c","NAME":"x"}"#,
    );
    check("plan stop deploy", "POST /v1/plans/deploy/stop");
    check("plan pause deploy", "POST /v1/plans/deploy/interrupt");
    check(
        "plan interrupt deploy agents",
        "POST /v1/plans/deploy/interrupt?phase=agents",
    );
    check("plan resume deploy", "POST /v1/plans/deploy/continue");
    check(
        "plan continue deploy agents",
        "POST /v1/plans/deploy/continue?phase=agents",
    );
    check("uninstall etcd", "POST /v1/uninstall?service=etcd");
    check(
        "uninstall etcd --skip-lost-agents",
        "POST /v1/uninstall?service=etcd&skip_lost_agents=true",
    );
    check("defragment", "POST /v1/plans/maintenance/start {}");
    check(
        "defragment etcd-1",
        r#"POST /v1/plans/maintenance/start {"POD":"etcd-1"}"#,
    );
    check(
        "defragment --free-space --keep-revisions 5",
        r#"POST /v1/plans/maintenance/start {"FREE_SPACE":"true","KEEP_REVISIONS":"5"}"#,
    );
    check("plan force-restart deploy", "POST /v1/plans/deploy/restart");
    check(
        "plan restart deploy agents etcd-0:[node]",
        "POST /v1/plans/deploy/restart?phase=agents&step=etcd-0:[node]",
    );
    check(
        "plan force-complete deploy agents etcd-0:[node]",
        "POST /v1/plans/deploy/forceComplete?phase=agents&step=etcd-0:[node]",
    );
    check("plan force deploy", "POST /v1/plans/deploy/forceComplete");

    check("update status", "GET /v1/plans/update");
    check("update pause", "POST /v1/plans/update/interrupt");
    check(
        "update resume agents",
        "POST /v1/plans/update/continue?phase=agents",
    );
    check(
        "update force-complete agents etcd-0:[node]",
        "POST /v1/plans/update/forceComplete?phase=agents&step=etcd-0:[node]",
    );
    check("update force-restart", "POST /v1/plans/update/restart");
    check("config diff x", "GET /v1/configurations/x/diff/target");
    check("debug config diff x y", "GET /v1/configurations/x/diff/y");

    check("pod list", "GET /v1/pod");
    check("pods status", "GET /v1/pod/status");
    check("pod status etcd-0", "GET /v1/pod/etcd-0/status");
    check("pod info etcd-0", "GET /v1/pod/etcd-0/info");
    check("pod restart etcd-0", "POST /v1/pod/etcd-0/restart");
    check("pod restart etcd-0 --wait", "POST /v1/pod/etcd-0/restart");
    check("pod replace etcd-2", "POST /v1/pod/etcd-2/replace");
    check(
        "pod replace etcd-2 --force",
        "POST /v1/pod/etcd-2/replace?force=true",
    );
    check(
        "pod replace etcd-2 --in-place --dry-run",
        "POST /v1/pod/etcd-2/replace?place=in-place&dry_run=true",
    );
    check(
        "pod replace etcd-2 --elsewhere",
        "POST /v1/pod/etcd-2/replace?place=elsewhere",
    );
    check(
        "pod replace etcd-2 --cancel",
        "DELETE /v1/pod/etcd-2/replace",
    );
    check("pod reset etcd-2", "POST /v1/pod/etcd-2/reset");
    check("debug pod pause etcd-2", "POST /v1/pod/etcd-2/pause");
    check(
        "debug pods resume etcd-2 -t etcd-2-node -t x",
        r#"POST /v1/pod/etcd-2/resume ["etcd-2-node","x"]"#,
    );

    check("endpoints", "GET /v1/endpoints");
    check("endpoint api", "GET /v1/endpoints/api");
    check("tls authority", "GET /v1/tls/authority");
    check("config list", "GET /v1/configurations");
    check("config show 1-2", "GET /v1/configurations/1-2");
    check("debug config target", "GET /v1/configurations/target");
    check("debug config target_id", "GET /v1/configurations/targetId");
    check("config target-id", "GET /v1/configurations/targetId");
    check("debug state framework_id", "GET /v1/state/frameworkId");
    check("debug state properties", "GET /v1/state/properties");
    check("debug state property a/b", "GET /v1/state/properties/a/b");
    check("debug offers", "GET /v2/debug/offers");
    check("debug plans", "GET /v1/debug/plans");
    check("debug task_statuses", "GET /v1/debug/taskStatuses");
}

#[test]
fn plan_commands_have_the_sdks_sentences() {
    #[track_caller]
    fn check(typed: &str, expected: &str) {
        let given = given(typed);
        assert!(given.ask.is_said_to_scripts);
        assert_eq!(given.fill(given.ask.said), expected);
    }
    check("plan pause deploy", r#""deploy" plan has been paused."#);
    check(
        "plan resume deploy agents",
        r#""deploy" plan: phase "agents" has been resumed."#,
    );
    check(
        "plan force-restart deploy agents etcd-0:[node]",
        r#""deploy" plan: step "etcd-0:[node]" in phase "agents" has been restarted."#,
    );
    check(
        "plan force-complete deploy agents etcd-0:[node]",
        r#""deploy" plan: step "etcd-0:[node]" in phase "agents" has been forced to complete."#,
    );
}

#[test]
fn what_cannot_be_meant_is_refused() {
    #[track_caller]
    fn check(typed: &[&str], expected: &str) {
        let error = understood(typed.iter().copied()).unwrap_err().to_string();
        assert!(error.contains(expected), "{typed:?}: {error}");
    }
    check(&["plna", "list"], "unrecognized subcommand 'plna'");
    check(&["plan", "watch"], "<PLAN>");
    check(
        &["pod", "replace", "x", "--wait", "--dry-run"],
        "cannot be used",
    );
    check(
        &["agent", "drain", "x", "--wait", "--dry-run"],
        "cannot be used",
    );
    check(
        &["pod", "replace", "x", "--cancel", "--dry-run"],
        "cannot be used",
    );
    check(&["events", "--since", "5ч"], "such as 5m");
    check(&["plan", "show", ".."], "cannot be used as a name");
    check(&["pod", "info", ""], "cannot be empty");
    check(
        &["plan", "start", "x", "-p", "NAME"],
        "Must have one variable name and one variable value per definition",
    );
    check(
        &["plan", "start", "x", "-p", "A="],
        "Must have one variable name",
    );
    check(&["health", "--timeout", "0"], "more than 0");
    check(&["health", "--timeout", "nan"], "more than 0");
    check(
        &["plan", "watch", "x", "--for", "1e9"],
        "at most 86400 seconds",
    );
    check(
        &["status", "--token", "a", "--token-file", "b"],
        "cannot be used",
    );
    check(&["events", "--since", "x"], "such as 5m, 2h or 1d");
    check(&["update", "start", "--set", "count"], "one variable value");
}

#[test]
fn times_and_options_are_understood() {
    assert_eq!(since("2h"), Ok(Since::Seconds(7200)));

    let typed =
        "update start --set node.count=5 --set service.role=a-role --set service.user=";
    let arguments = given(typed);
    let (text, _) = crate::commands::update::options(&arguments)
        .unwrap()
        .unwrap();
    let expected = r#"{"node":{"count":5},"service":{"role":"a-role","user":"root"}}"#;
    assert_eq!(text, expected);

    let mut file = tempfile::NamedTempFile::new().unwrap();
    std::io::Write::write_all(&mut file, br#"{"node": 3}"#).unwrap();
    let typed = format!("{typed} --options={}", file.path().display());
    let arguments = given(&typed);
    let why = crate::commands::update::options(&arguments)
        .unwrap_err()
        .to_string();
    assert!(why.contains("node is no section"), "{why}");
}

#[test]
fn the_grammar_is_sound() {
    grammar().debug_assert();
    // An argument with the id of a common option would take its place.
    for common in grammar().get_arguments().map(|it| it.get_id().as_str()) {
        let mut all = ASKS.iter().flat_map(typed_for);
        assert!(all.all(|it| it.name != common), "{common}");
    }
}

/// A row is all that a command needs.
#[test]
fn every_row_can_be_typed() {
    let is_group = |ask: &Ask| {
        let words = in_table(ask.words) + " ";
        ASKS.iter().any(|it| it.command().0.starts_with(&words))
    };
    for ask in ASKS
        .iter()
        .filter(|it| !it.words.is_empty() && !is_group(it))
    {
        let (words, selector) = ask.command();
        let mut typed = words.to_owned();
        for it in typed_for(ask).filter(|it| it.is_required || selector == Some(it.name))
        {
            if it.typed != Typed::Word {
                typed += &format!(" --{}", it.name);
            }
            match it.kind {
                Kind::Switch => {}
                Kind::OneOf(words) => typed += &format!(" {}", words[0]),
                _ => typed += " 1",
            }
        }
        assert_eq!(given(&typed).ask.words, ask.words);
    }
}

#[test]
fn every_command_has_an_id() {
    let has_below = |ask: &Ask| {
        ASKS.iter()
            .any(|other| other.command().0.starts_with(&format!("{} ", ask.words)))
    };
    for ask in ASKS
        .iter()
        .filter(|ask| !["", "debug config"].contains(&ask.words))
    {
        assert_eq!(ask.id().is_none(), has_below(ask), "{}", ask.words);
    }
}

#[test]
fn every_action_is_the_command_that_it_names() {
    use etcd_api::asks::CommandId as Id;
    use etcd_conditions::{Action, PlanCommand, Pod, Report};
    let pod = Pod::try_from("etcd-1".to_owned()).unwrap();
    let show = |report| Action::Show { report };
    let of_step = Action::Plan {
        command: PlanCommand::Resume,
        plan: "update".into(),
        phase: Some("agents".into()),
        step: Some(pod),
    };
    for (action, id) in [
        (Action::RestartPod { pod }, Id::PodRestart),
        (
            Action::ReplacePod {
                pod,
                elsewhere: true,
            },
            Id::PodReplace,
        ),
        (Action::ResetPod { pod }, Id::PodReset),
        (Action::ResumePod { pod }, Id::DebugPodResume),
        (
            Action::ShowLogs {
                pod,
                executor: true,
            },
            Id::Logs,
        ),
        (show(Report::Status), Id::Status),
        (show(Report::Offers), Id::DebugOffers),
        (show(Report::Certificates), Id::TlsStatus),
        (show(Report::Authority), Id::TlsAuthority),
        (show(Report::Usage), Id::Usage),
        (Action::AgentGone { host: "a".into() }, Id::AgentGone),
        (Action::Reseed { pod }, Id::Reseed),
        (
            Action::Restore {
                backup: "latest".into(),
                without_saving: true,
            },
            Id::Restore,
        ),
        (Action::CreateBackup, Id::BackupCreate),
        (Action::SaveVolume { pod }, Id::BackupCreate),
        (Action::DiscardVolumes { pod }, Id::PlanResume),
        (Action::VerifyBackup, Id::BackupVerify),
        (Action::DiscardKeptData, Id::BackupDiscardKeptData),
        (Action::FreeSpace, Id::DefragmentFreeSpace),
        (Action::plan(PlanCommand::Start, "rotate-ca"), Id::PlanStart),
        (
            Action::plan(PlanCommand::ForceRestart, "update"),
            Id::PlanForceRestart,
        ),
        (Action::plan(PlanCommand::Stop, "restore"), Id::PlanStop),
        (of_step, Id::PlanResume),
        (
            Action::set(&[("node.mem", "512"), ("node.cpus", "2")]),
            Id::UpdateStart,
        ),
        (Action::CancelUpdate, Id::UpdateCancel),
        (Action::ReleaseReservations, Id::DebugReservations),
    ] {
        assert_eq!(
            given(&action.command_line("").unwrap()).ask.id(),
            Some(id),
            "{action}"
        );
    }
}

#[test]
fn bash_completes_the_subcommand_of_the_go_client_too() {
    for call in [
        "COMP_WORDS=(dcos-etcd pod rep); COMP_CWORD=2; _dcos_etcd dcos-etcd rep pod",
        "COMP_WORDS=(dcos etcd pod rep); COMP_CWORD=3; _dcos_etcd",
    ] {
        let file = tempfile::NamedTempFile::new().unwrap();
        let script = format!(
            "{}\n{call}; echo ${{COMPREPLY[@]}}",
            completion("bash").unwrap()
        );
        std::fs::write(file.path(), script).unwrap();
        let output = std::process::Command::new("bash")
            .arg(file.path())
            .output()
            .unwrap();
        assert_eq!(
            String::from_utf8_lossy(&output.stdout),
            "replace\n",
            "{call}"
        );
    }
}
