//! Asks Marathon about the state of the scheduler's task.
//!
//! Admin Router gives the same response for a service that does not exist, a service that is
//! starting, and a service whose scheduler cannot start. And a running scheduler cannot know that
//! DC/OS has newer options for it. Marathon can distinguish all of these cases. The field names are
//! those of Marathon's `GET /v2/apps/ID`.

use std::time::{Duration, SystemTime};

use etcd_api::dcos_commands::DcosCommands;
use serde::Deserialize;
use serde::de::IgnoredAny;

use super::request::Request;
use super::{Answer, Client};
use crate::output::one_line;

/// The timeout for requests to Marathon and Cosmos. It is short, because their answers only
/// supplement what the scheduler reports.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(3);

/// After a single crash, Marathon launches the next task within seconds. A scheduler that is still
/// down after this time is failing repeatedly.
pub(crate) const MARATHON_RELAUNCH_TIMEOUT: Duration = Duration::from_secs(10);

/// How far Marathon has got in deploying the scheduler with the app's current options and package
/// version.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Deployment {
    /// A task with an earlier configuration is still active.
    Outdated {
        is_healthy: bool,
        is_uninstall: bool,
    },
    /// There is no task yet.
    Pending,
    /// The task has not passed its health check yet. `failure` is the last failed task of the
    /// current configuration, if any.
    Starting { failure: Option<FailedTask> },
    /// The task has passed its health check.
    Healthy,
    /// The scheduler is not running, because the app is suspended or its tasks fail.
    Down { reason: String, is_uninstall: bool },
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct FailedTask {
    id: String,
    message: String,
    is_uninstall: bool,
}

/// Tracks a deployment across several polls of Marathon. Marathon launches the next task about a
/// second after a failure, so a single response seldom shows that a scheduler cannot start.
#[derive(Default)]
pub(crate) struct DeploymentWatch {
    first_failure: Option<FailedTask>,
}

impl DeploymentWatch {
    /// Records the result of one poll, and returns it. `Starting` becomes `Down` once two different
    /// tasks have been seen to fail.
    pub(crate) fn observe(&mut self, deployment: Deployment) -> Deployment {
        if let Deployment::Starting {
            failure: Some(failure),
        } = &deployment
            && self.first_failure.get_or_insert_with(|| failure.clone()).id != failure.id
        {
            return Deployment::Down {
                reason: failure.message.clone(),
                is_uninstall: failure.is_uninstall,
            };
        }
        deployment
    }
}

#[derive(Deserialize)]
struct AppResponse {
    app: App,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct App {
    instances: u32,
    version_info: VersionInfo,
    #[serde(default)]
    tasks: Vec<Task>,
    #[serde(default)]
    tasks_healthy: u32,
    #[serde(default)]
    health_checks: Vec<IgnoredAny>,
    last_task_failure: Option<TaskFailure>,
    #[serde(default)]
    env: Environment,
}

#[derive(Default, Deserialize)]
struct Environment {
    /// Cosmos sets this variable to make the scheduler uninstall the service.
    #[serde(rename = "SDK_UNINSTALL")]
    uninstall: Option<IgnoredAny>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct VersionInfo {
    last_config_change_at: Version,
}

#[derive(Deserialize)]
struct Task {
    state: String,
    /// Missing for a task that its agent could not launch.
    version: Option<Version>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct TaskFailure {
    task_id: String,
    message: String,
    version: Version,
}

/// A version of a Marathon app, which is the time at which the app was changed.
#[derive(Clone, Copy, PartialEq, PartialOrd, Deserialize)]
#[serde(try_from = "String")]
struct Version(SystemTime);

impl TryFrom<String> for Version {
    type Error = humantime::TimestampError;

    fn try_from(text: String) -> Result<Self, Self::Error> {
        humantime::parse_rfc3339(&text).map(Version)
    }
}

/// The text in a Mesos failure message that shows exit code 74, with which the scheduler exits when
/// its state store fails.
const STATE_STORE_FAILURE_TEXT: &str = "status 74";

impl App {
    fn deployment(self) -> Deployment {
        let current = self.version_info.last_config_change_at;
        // Marathon keeps listing an unreachable task beside its replacement, so filter the tasks by
        // state.
        let is_active = |task: &&Task| {
            matches!(
                task.state.as_str(),
                "TASK_STAGING" | "TASK_STARTING" | "TASK_RUNNING" | "TASK_KILLING"
            )
        };
        let active: Vec<&Task> = self.tasks.iter().filter(is_active).collect();
        let is_healthy = self.tasks_healthy > 0 || self.health_checks.is_empty();
        let is_uninstall = self.env.uninstall.is_some();
        let failure = self
            .last_task_failure
            .filter(|failure| failure.version >= current);
        let failure = failure.map(|failure| FailedTask {
            id: failure.task_id,
            message: one_line(&failure.message),
            is_uninstall,
        });
        if active
            .iter()
            .any(|task| task.version.is_some_and(|version| version < current))
        {
            return Deployment::Outdated {
                is_healthy,
                is_uninstall,
            };
        }
        match (active.is_empty(), failure) {
            (false, _) if is_healthy => Deployment::Healthy,
            (false, failure) => Deployment::Starting { failure },
            (true, _) if self.instances == 0 => Deployment::Down {
                reason: "the app is suspended".to_owned(),
                is_uninstall,
            },
            (true, Some(failure)) => Deployment::Down {
                reason: failure.message,
                is_uninstall,
            },
            (true, None) => Deployment::Pending,
        }
    }
}

impl Deployment {
    /// Whether the deployment is far enough that any scheduler that answers from now on has the
    /// options that DC/OS stores.
    pub(crate) fn has_current_options(&self) -> bool {
        matches!(self, Deployment::Starting { .. } | Deployment::Healthy)
    }

    /// Returns a message for the operator that says why the scheduler does not answer, or runs with
    /// outdated options, and what to do about it.
    pub(crate) fn explain(&self, service: &str) -> String {
        let commands = DcosCommands::new(service);
        let read_log = format!("- Read why with `{}`", commands.scheduler_log());
        let restart = commands.restart_app();
        match self {
            Deployment::Outdated {
                is_uninstall: true, ..
            } => format!(
                "An uninstall of '{service}' is pending, since Marathon has not restarted the scheduler yet.\n\
                 - To go on with it and DELETE ALL DATA, run `{restart}`"
            ),
            Deployment::Outdated { .. } => format!(
                "DC/OS has options that the scheduler has not received, since Marathon has not restarted it yet.\n\
                 - If that takes more than a minute, run `{restart}`"
            ),
            Deployment::Pending => format!(
                "Marathon has not launched the scheduler of '{service}' yet.\n\
                 - If that takes more than a minute, check that an agent has room for it, and that its secrets exist"
            ),
            Deployment::Starting {
                failure: Some(failure),
            } => format!(
                "The scheduler of '{service}' is starting again, after Marathon reported: {}\n{read_log}",
                failure.message
            ),
            Deployment::Starting { failure: None } | Deployment::Healthy => format!(
                "Admin Router does not reach the scheduler of '{service}' yet.\n\
                 - It finds a new scheduler within half a minute. If the scheduler's agent has died, Marathon \
                 starts another one after five minutes"
            ),
            Deployment::Down { reason, .. }
                if reason.contains(STATE_STORE_FAILURE_TEXT) =>
            {
                format!(
                    "The scheduler of '{service}' cannot use its state in ZooKeeper. Marathon reports: {}.\n{read_log}\n\
                 - Check ZooKeeper. Marathon keeps starting the scheduler, and members that run are not affected",
                    reason.trim_end_matches('.')
                )
            }
            Deployment::Down {
                reason,
                is_uninstall,
            } => {
                let effect = if *is_uninstall {
                    "That takes back the pending uninstall, so repeat the uninstall afterwards"
                } else {
                    "Members that run are not affected"
                };
                format!(
                    "The scheduler of '{service}' does not start. Marathon reports: {}.\n{read_log}\n\
                     - Correct its options with `update start`. {effect}",
                    reason.trim_end_matches('.')
                )
            }
        }
    }
}

impl Client {
    /// Fetches the state of the scheduler's deployment from Marathon, without retries. Returns
    /// `None` if the service is not on DC/OS, or if Marathon does not return its app.
    pub(crate) async fn deployment(&self) -> Option<Deployment> {
        let mut path = vec!["service", "marathon", "v2", "apps"];
        path.extend(self.dcos_service()?.split('/'));
        let answer = self.send_to_dcos(&Request::get(&path)).await?;
        Some(answer.parse::<AppResponse>().ok()?.app.deployment())
    }

    /// Whether Cosmos knows the service's app. Cosmos also answers users who are not permitted to
    /// read Marathon.
    pub(super) async fn is_installed(&self) -> bool {
        let body = serde_json::json!({"appId": self.dcos_service()}).to_string();
        self.send_to_dcos(&Request::cosmos("describe", body))
            .await
            .is_some()
    }

    async fn send_to_dcos(&self, request: &Request) -> Option<Answer> {
        let mut cluster = self.at_cluster();
        cluster.answer_within = cluster.answer_within.min(REQUEST_TIMEOUT);
        cluster.ask_once(request).await.ok()
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn failed_task(id: &str) -> FailedTask {
        FailedTask {
            id: id.to_owned(),
            message: "exit 64".to_owned(),
            is_uninstall: false,
        }
    }

    #[test]
    fn a_scheduler_is_down_once_a_second_task_has_failed() {
        let mut watch = DeploymentWatch::default();
        let is_down = [None, Some("1"), Some("1"), Some("2")].map(|id| {
            let starting = Deployment::Starting {
                failure: id.map(failed_task),
            };
            matches!(watch.observe(starting), Deployment::Down { .. })
        });
        assert_eq!(is_down, [false, false, false, true]);
    }

    #[test]
    fn advice_names_a_pending_uninstall() {
        let outdated =
            json!([{"state": "TASK_RUNNING", "version": "2027-01-02T09:00:00Z"}]);
        for (instances, tasks) in [(1, outdated), (0, json!([]))] {
            for (env, is_named) in
                [(json!({}), false), (json!({"SDK_UNINSTALL": "true"}), true)]
            {
                let app = json!({
                    "instances": instances, "tasks": tasks, "env": env,
                    "versionInfo": {"lastConfigChangeAt": "2027-01-02T10:00:00Z"},
                });
                let app = serde_json::from_value::<App>(app).unwrap();
                let advice = app.deployment().explain("etcd");
                assert_eq!(advice.contains("uninstall"), is_named, "{advice}");
            }
        }
    }

    #[test]
    fn an_apps_tasks_say_how_far_it_is() {
        const OLD: &str = "2027-01-02T10:00:00Z";
        const NEW: &str = "2027-01-02T10:00:00.500Z";
        let failed = || Some(failed_task("1"));
        let running = |version| json!({"state": "TASK_RUNNING", "version": version});
        let unreachable = json!({"state": "TASK_UNREACHABLE", "version": OLD});
        for (tasks, healthy, failure, expected) in [
            (json!([]), 0, None, Deployment::Pending),
            (
                json!([{"state": "TASK_DROPPED"}]),
                0,
                Some(NEW),
                Deployment::Down {
                    reason: "exit 64".to_owned(),
                    is_uninstall: false,
                },
            ),
            (json!([]), 0, Some(OLD), Deployment::Pending),
            (
                json!([]),
                0,
                Some(NEW),
                Deployment::Down {
                    reason: "exit 64".to_owned(),
                    is_uninstall: false,
                },
            ),
            (
                json!([running(OLD)]),
                0,
                None,
                Deployment::Outdated {
                    is_healthy: false,
                    is_uninstall: false,
                },
            ),
            (
                json!([running(OLD)]),
                1,
                None,
                Deployment::Outdated {
                    is_healthy: true,
                    is_uninstall: false,
                },
            ),
            (
                json!([running(NEW)]),
                0,
                Some(OLD),
                Deployment::Starting { failure: None },
            ),
            (
                json!([running(NEW)]),
                0,
                Some(NEW),
                Deployment::Starting { failure: failed() },
            ),
            (json!([running(NEW)]), 1, Some(NEW), Deployment::Healthy),
            (
                json!([unreachable, running(NEW)]),
                1,
                None,
                Deployment::Healthy,
            ),
        ] {
            let app = json!({
                "instances": 1, "versionInfo": {"lastConfigChangeAt": NEW}, "healthChecks": [{}],
                "tasks": tasks, "tasksHealthy": healthy,
                "lastTaskFailure": failure.map(|version| json!({"taskId": "1", "message": "exit 64", "version": version})),
            });
            let found = serde_json::from_value::<App>(app.clone())
                .unwrap()
                .deployment();
            assert_eq!(found, expected, "{app}");
        }
    }

    #[test]
    fn a_scheduler_without_zookeeper_is_not_blamed_on_its_options() {
        let down = Deployment::Down {
            reason: "Container exited with status 74".to_owned(),
            is_uninstall: false,
        };
        let advice = down.explain("etcd");
        assert!(
            advice.contains("Check ZooKeeper") && !advice.contains("options"),
            "{advice}"
        );
    }
}
