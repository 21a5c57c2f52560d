//! Advice is executable: every command that a waiting reason or a refusal proposes is accepted in that state.

use etcd_planner::commands::judging::Command;
use etcd_planner::offer::Hostname;
use etcd_planner::overrides::{PhaseName, PlanName, PlanPart};
use etcd_planner::plan_command::PlanVerb;
use etcd_planner::record::{HowToReplace, NewPlace};

use super::*;

const CHECK_EVERY: u64 = 7;

/// What stands in backticks, and is read-only or not judged by the planner.
const NOT_JUDGED: [&str; 14] = [
    "dcos task exec",
    "backup create",
    "logs",
    "agent list",
    "curl",
    "debug reservations",
    "etcdctl",
    "plan status",
    "status",
    "tls",
    "uninstall",
    "update start",
    "usage",
    "--",
];

fn replace(pod: PodIndex, place: NewPlace) -> Command {
    Command::ReplacePod {
        pod,
        how: HowToReplace {
            place,
            force: false,
        },
        dry_run: false,
    }
}

/// The commands in a text about this pod. An unknown one is an error, so that new advice is covered.
pub(super) fn commands(
    text: &str,
    about: Option<PodIndex>,
) -> Result<Vec<Command>, String> {
    let typed = text.split('`').skip(1).step_by(2);
    let typed = typed.filter(|line| !NOT_JUDGED.iter().any(|it| line.starts_with(it)));
    typed
        .map(|line| {
            parse(line, about)
                .ok_or_else(|| format!("`{line}` is no command, in: {text}"))
        })
        .collect()
}

fn parse(line: &str, about: Option<PodIndex>) -> Option<Command> {
    let words: Vec<&str> = line.split(' ').collect();
    let named = words
        .iter()
        .find_map(|word| match word.strip_suffix("-leaving") {
            Some(pod) => pod.parse().map(PodIndex::leaving).ok(),
            None => word.parse().ok(),
        });
    let (pod, fenced) = (named.or(about), Vec::new());
    Some(match words[..] {
        ["pod", "replace", _, "--cancel"] => Command::CancelReplace { pod: pod? },
        ["pod", "replace", _] => replace(pod?, NewPlace::Any),
        ["pod", "restart", _] => Command::RestartPod { pod: pod? },
        ["agent", "gone", host] => Command::AgentGone {
            host: Hostname(host.to_owned()),
            dry_run: false,
        },
        ["backup", "discard-kept-data"] => Command::DiscardKeptData,
        ["pod", "reset", _] => replace(pod?, NewPlace::InPlace),
        ["debug", "pod", "resume", ..] => Command::ResumePod { pod: pod? },
        ["reseed", _] => Command::Reseed { pod: pod?, fenced },
        ["restore", backup, ..] => Command::Restore {
            backup: backup.to_owned(),
            deletes_old: false,
            without_saving: words.contains(&"--without-saving-present-data"),
            fenced,
        },
        ["defragment", "--free-space"] => Command::Maintain {
            pod: None,
            keep_revisions: Some(0),
        },
        ["plan", verb, plan, ref rest @ ..] => Command::TellPlan {
            verb: match verb {
                "start" => PlanVerb::Start,
                "resume" => PlanVerb::Continue,
                "force-restart" => PlanVerb::Restart,
                _ => return None,
            },
            part: PlanPart {
                plan: PlanName::parse(plan)?,
                phase: rest.first().map(|it| PhaseName((*it).to_owned())),
                step: rest
                    .get(1)
                    .and_then(|it| it.split(':').next()?.parse().ok()),
            },
        },
        _ => return None,
    })
}

impl World {
    pub(super) fn check_advice(&mut self) -> Result<(), String> {
        if !self.tick.is_multiple_of(CHECK_EVERY) || self.is_stalled() {
            return Ok(());
        }
        let decision = self.decide();
        if decision.record != self.model.record {
            // The scheduler publishes these reasons only together with the next state.
            return Ok(());
        }
        let refusal = |command: Command| {
            command
                .judge(&self.model, String::new())
                .err()
                .map(|it| it.to_string())
        };
        let mut texts =
            Vec::from_iter(decision.service_waiting.map(|it| (None, it.to_string())));
        let of_pods = decision.waiting.iter();
        texts.extend(of_pods.map(|(pod, reason)| (Some(*pod), reason.to_string())));
        for (pod, text) in texts {
            if let Some(why) = commands(&text, pod)?.into_iter().find_map(refusal) {
                return Err(format!("the advice {text:?} is refused: {why}"));
            }
        }
        Ok(())
    }
}
