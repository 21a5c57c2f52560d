//! Tests which command lines the parser accepts and rejects. The HTTP requests that each command
//! sends are tested in `tests/against_a_stand_in/requests.rs`.

use super::*;
use crate::arguments::{Since, since};
use crate::commands::update::{self, UpdateCommand};

fn parse_command<'a>(
    words: impl Iterator<Item = &'a str>,
) -> Result<Command, clap::Error> {
    let words = std::iter::once("dcos-etcd").chain(words);
    Ok(parse_command_line(&Call::new(words.map(Into::into)))?.1)
}

fn options_of(command_line: &str) -> Result<String, String> {
    let Ok(Command::Update(UpdateCommand::Start(args))) =
        parse_command(command_line.split_whitespace())
    else {
        panic!("{command_line}");
    };
    let options = update::options(&args).map_err(|why| why.to_string())?;
    Ok(options.unwrap().0)
}

#[test]
fn what_cannot_be_meant_is_refused() {
    #[track_caller]
    fn check(arguments: &[&str], expected: &str) {
        let error = parse_command(arguments.iter().copied())
            .unwrap_err()
            .to_string();
        assert!(error.contains(expected), "{arguments:?}: {error}");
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
        &["pod", "replace", "x", "--cancel", "--force"],
        "cannot be used",
    );
    check(
        &["restore", "7", "--all-keys", "--fenced", "etcd-1"],
        "cannot be used",
    );
    check(&["restore", "7", "--delete-new"], "--prefix");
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

    let command_line =
        "update start --set node.count=5 --set service.role=a-role --set service.user=";
    let text = options_of(command_line).unwrap();
    let expected = r#"{"node":{"count":5},"service":{"role":"a-role","user":"root"}}"#;
    assert_eq!(text, expected);

    let mut file = tempfile::NamedTempFile::new().unwrap();
    std::io::Write::write_all(&mut file, br#"{"node": 3}"#).unwrap();
    let command_line = format!("{command_line} --options={}", file.path().display());
    let why = options_of(&command_line).unwrap_err();
    assert!(why.contains("node is no section"), "{why}");
}

#[test]
fn the_grammar_is_sound() {
    grammar().debug_assert();
    // A subcommand's argument with the same ID as a global option would override that option.
    let (grammar, mut commands) = (grammar(), Vec::new());
    commands.extend(grammar.get_subcommands());
    while let Some(command) = commands.pop() {
        for own in command.get_arguments() {
            assert!(
                grammar
                    .get_arguments()
                    .all(|common| common.get_id() != own.get_id()),
                "{own:?}"
            );
        }
        assert!(command.get_about().is_some(), "{command}");
        commands.extend(command.get_subcommands());
    }
}

#[test]
fn every_action_is_the_command_that_it_names() {
    use etcd_conditions::{Action, PlanCommand, Pod, Report};
    let pod = Pod::try_from("etcd-1".to_owned()).unwrap();
    let show = |report| Action::Show { report };
    let resume_step = Action::Plan {
        command: PlanCommand::Resume,
        plan: "update".into(),
        phase: Some("agents".into()),
        step: Some(pod),
    };
    for (action, words) in [
        (Action::RestartPod { pod }, "pod restart"),
        (
            Action::ReplacePod {
                pod,
                elsewhere: true,
            },
            "pod replace",
        ),
        (Action::ResetPod { pod }, "pod reset"),
        (Action::ResumePod { pod }, "debug pod resume"),
        (
            Action::ShowLogs {
                pod,
                executor: true,
            },
            "logs",
        ),
        (show(Report::Status), "status"),
        (show(Report::Offers), "debug offers"),
        (show(Report::Certificates), "tls status"),
        (show(Report::Authority), "tls authority"),
        (show(Report::Usage), "usage"),
        (Action::AgentGone { host: "a".into() }, "agent gone"),
        (Action::Reseed { pod }, "reseed"),
        (
            Action::Restore {
                backup: "latest".into(),
                without_saving: true,
            },
            "restore",
        ),
        (Action::CreateBackup, "backup create"),
        (Action::SaveVolume { pod }, "backup create"),
        (Action::DiscardVolumes { pod }, "plan resume"),
        (Action::VerifyBackup, "backup verify"),
        (Action::DiscardKeptData, "backup discard-kept-data"),
        (Action::FreeSpace, "defragment"),
        (Action::plan(PlanCommand::Start, "rotate-ca"), "plan start"),
        (
            Action::plan(PlanCommand::ForceRestart, "update"),
            "plan force-restart",
        ),
        (Action::plan(PlanCommand::Stop, "restore"), "plan stop"),
        (resume_step, "plan resume"),
        (
            Action::set_options(&[("node.mem", "512"), ("node.cpus", "2")]),
            "update start",
        ),
        (Action::CancelUpdate, "update cancel"),
        (Action::ReleaseReservations, "debug reservations"),
    ] {
        let line = action.command_line("").unwrap();
        assert!(line.trim_start().starts_with(words), "{line}");
        parse_command(line.split_whitespace()).unwrap();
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
            completion(Shell::Bash)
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
