//! The environment variables that an agent sets for its executors.

use std::time::Duration;

use thiserror::Error;

use crate::endpoint::{Endpoint, Scheme};
use crate::executor::Call;
use crate::http::Credential;
use crate::v1::{ExecutorId, FrameworkId};

/// A variable of the executor's environment is missing or invalid.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
pub enum EnvironmentError {
    /// The agent always sets this variable, so the process was not started by an agent.
    #[error("{name} is not set: this binary must be started by a Mesos agent")]
    Missing {
        /// The variable.
        name: &'static str,
    },
    /// The value has the wrong form.
    #[error("{name}=\"{value}\" is not {expected}")]
    Invalid {
        /// The variable.
        name: &'static str,
        /// Its value.
        value: String,
        /// The expected form.
        expected: &'static str,
    },
}

/// The executor's environment. Mesos 1.11: src/slave/slave.cpp, `executorEnvironment`.
#[derive(Debug, Clone, PartialEq)]
pub struct ExecutorEnvironment {
    /// The agent's address.
    pub agent: Endpoint,
    /// The executor API's path on the agent, `/slave(1)/api/v1/executor`.
    pub path: String,
    /// The executor's framework.
    pub framework_id: FrameworkId,
    /// The executor's id.
    pub executor_id: ExecutorId,
    /// The working directory, as seen by this process.
    pub sandbox: Option<String>,
    /// How long a restarting agent may be away before its executors should end. Zero
    /// without checkpoints: then the agent kills its executors when it restarts.
    pub recovery_timeout: Duration,
    /// The longest delay between two attempts to subscribe, if the agent sets one.
    pub subscription_backoff_max: Option<Duration>,
    /// How long a SHUTDOWN may take before the agent destroys the container.
    pub shutdown_grace_period: Duration,
    /// The credential for the agent, if it requires one.
    pub credential: Option<Credential>,
}

// Mesos' defaults DEFAULT_EXECUTOR_SHUTDOWN_GRACE_PERIOD and RECOVERY_TIMEOUT, for agents
// that do not set the variables.
const DEFAULT_SHUTDOWN_GRACE_PERIOD: Duration = Duration::from_secs(5);
const DEFAULT_RECOVERY_TIMEOUT: Duration = Duration::from_secs(15 * 60);

impl ExecutorEnvironment {
    /// A call with only the framework's and the executor's id.
    pub(crate) fn identity(&self) -> Call {
        Call {
            executor_id: self.executor_id.clone(),
            framework_id: self.framework_id.clone(),
            ..Call::default()
        }
    }

    /// Reads the variables with `get`, usually `|name| std::env::var(name).ok()`.
    pub fn read(get: impl Fn(&str) -> Option<String>) -> Result<Self, EnvironmentError> {
        let required = |name| get(name).ok_or(EnvironmentError::Missing { name });
        let duration = |name| {
            get(name).map(|value| {
                parse_mesos_duration(&value).ok_or(EnvironmentError::Invalid {
                    name,
                    value,
                    expected: "a duration like 15mins or 2.5secs",
                })
            })
        };
        let encrypted = get("LIBPROCESS_SSL_ENABLED")
            .is_some_and(|value| matches!(value.as_str(), "1" | "true"));
        let scheme = if encrypted {
            Scheme::Https
        } else {
            Scheme::Http
        };
        let (process, agent) = match get("MESOS_SLAVE_PID") {
            Some(pid) => split_pid(&pid, scheme).ok_or(EnvironmentError::Invalid {
                name: "MESOS_SLAVE_PID",
                value: pid,
                expected: "of the form slave(1)@10.0.0.1:5051",
            })?,
            None => {
                let name = "MESOS_AGENT_ENDPOINT";
                let value = required(name)?;
                let endpoint =
                    parse_endpoint(&value, scheme).ok_or(EnvironmentError::Invalid {
                        name,
                        value,
                        expected: "host:port",
                    })?;
                ("slave(1)".to_owned(), endpoint)
            }
        };
        let checkpoint = get("MESOS_CHECKPOINT").is_some_and(|value| value == "1");
        let recovery_timeout = match duration("MESOS_RECOVERY_TIMEOUT") {
            Some(timeout) if checkpoint => timeout?,
            None if checkpoint => DEFAULT_RECOVERY_TIMEOUT,
            _ => Duration::ZERO,
        };
        Ok(Self {
            agent,
            path: format!("/{process}/api/v1/executor"),
            framework_id: FrameworkId {
                value: required("MESOS_FRAMEWORK_ID")?,
            },
            executor_id: ExecutorId {
                value: required("MESOS_EXECUTOR_ID")?,
            },
            // MESOS_DIRECTORY is the path on the host. In a container with its own file
            // system the path is another one.
            sandbox: get("MESOS_SANDBOX").or_else(|| get("MESOS_DIRECTORY")),
            recovery_timeout,
            subscription_backoff_max: duration("MESOS_SUBSCRIPTION_BACKOFF_MAX")
                .transpose()?,
            shutdown_grace_period: duration("MESOS_EXECUTOR_SHUTDOWN_GRACE_PERIOD")
                .transpose()?
                .unwrap_or(DEFAULT_SHUTDOWN_GRACE_PERIOD),
            credential: get("MESOS_EXECUTOR_AUTHENTICATION_TOKEN")
                .map(|token| Credential::bearer(&token)),
        })
    }
}

fn parse_endpoint(text: &str, scheme: Scheme) -> Option<Endpoint> {
    let endpoint: Endpoint = text.parse().ok()?;
    Some(Endpoint::new(scheme, endpoint.host(), endpoint.port()))
}

/// Splits a libprocess address, `slave(1)@10.0.0.1:5051`.
fn split_pid(pid: &str, scheme: Scheme) -> Option<(String, Endpoint)> {
    let (process, address) = pid.split_once('@')?;
    if process.is_empty() || process.contains('/') {
        return None;
    }
    Some((process.to_owned(), parse_endpoint(address, scheme)?))
}

/// Parses a duration in Mesos' format: a number and a unit without a space
/// (3rdparty/stout/include/stout/duration.hpp).
fn parse_mesos_duration(text: &str) -> Option<Duration> {
    let unit_at = text.find(|c: char| !c.is_ascii_digit() && c != '.')?;
    let (number, unit) = text.split_at(unit_at);
    let number: f64 = number.parse().ok()?;
    let seconds = match unit {
        "ns" => 1e-9,
        "us" => 1e-6,
        "ms" => 1e-3,
        "secs" => 1.0,
        "mins" => 60.0,
        "hrs" => 3_600.0,
        "days" => 86_400.0,
        "weeks" => 604_800.0,
        _ => return None,
    };
    Duration::try_from_secs_f64(number * seconds).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn durations() {
        let check = |given: &str, expected: Option<Duration>| {
            assert_eq!(parse_mesos_duration(given), expected, "{given}");
        };
        check("15mins", Some(Duration::from_secs(900)));
        check("2secs", Some(Duration::from_secs(2)));
        check("2.5secs", Some(Duration::from_millis(2_500)));
        check("500ms", Some(Duration::from_millis(500)));
        check("1hrs", Some(Duration::from_secs(3_600)));
        check("1.5days", Some(Duration::from_secs(129_600)));
        check("1weeks", Some(Duration::from_secs(604_800)));
        check("0ns", Some(Duration::ZERO));
        check("15", None);
        check("secs", None);
        check("5 secs", None);
        check("5s", None);
        check("-5secs", None);
        check("1.2.3secs", None);
        check("", None);
    }

    fn read(variables: &[(&str, &str)]) -> Result<ExecutorEnvironment, EnvironmentError> {
        ExecutorEnvironment::read(|name| {
            let found = variables.iter().find(|(known, _)| *known == name);
            found.map(|(_, value)| (*value).to_owned())
        })
    }

    /// The variables that a Mesos 1.11 agent set for an executor with checkpoints.
    const USUAL: [(&str, &str); 12] = [
        ("MESOS_SLAVE_PID", "slave(1)@127.0.0.2:5051"),
        ("MESOS_AGENT_ENDPOINT", "127.0.0.2:5051"),
        ("MESOS_SLAVE_ID", "S0"),
        ("MESOS_FRAMEWORK_ID", "F-0000"),
        ("MESOS_EXECUTOR_ID", "etcd-0"),
        ("MESOS_DIRECTORY", "/var/lib/mesos/run"),
        ("MESOS_SANDBOX", "/mnt/mesos/sandbox"),
        ("MESOS_CHECKPOINT", "1"),
        ("MESOS_RECOVERY_TIMEOUT", "15mins"),
        ("MESOS_SUBSCRIPTION_BACKOFF_MAX", "2secs"),
        ("MESOS_EXECUTOR_SHUTDOWN_GRACE_PERIOD", "5secs"),
        ("MESOS_HTTP_COMMAND_EXECUTOR", "0"),
    ];

    #[test]
    fn the_usual_environment() {
        let environment = read(&USUAL).unwrap();
        assert_eq!(
            environment.agent.url(&environment.path),
            "http://127.0.0.2:5051/slave(1)/api/v1/executor"
        );
        assert_eq!(environment.sandbox.as_deref(), Some("/mnt/mesos/sandbox"));
        assert_eq!(environment.recovery_timeout, Duration::from_secs(900));
        assert_eq!(
            environment.subscription_backoff_max,
            Some(Duration::from_secs(2))
        );
        assert_eq!(environment.shutdown_grace_period, Duration::from_secs(5));
        assert_eq!(environment.credential, None);
    }

    #[test]
    fn unusual_environments() {
        let check = |change: (&str, Option<&str>), expected: &str| {
            let mut variables: Vec<(&str, &str)> = USUAL
                .into_iter()
                .filter(|(name, _)| *name != change.0)
                .collect();
            if let Some(value) = change.1 {
                variables.push((change.0, value));
            }
            let shown = match read(&variables) {
                Ok(environment) => {
                    format!(
                        "{} {:?}",
                        environment.agent.url(&environment.path),
                        environment.recovery_timeout
                    )
                }
                Err(error) => error.to_string(),
            };
            assert_eq!(shown, expected);
        };
        let url = "http://127.0.0.2:5051/slave(1)/api/v1/executor";
        check(("MESOS_SLAVE_PID", None), &format!("{url} 900s"));
        check(("MESOS_CHECKPOINT", Some("0")), &format!("{url} 0ns"));
        check(("MESOS_RECOVERY_TIMEOUT", None), &format!("{url} 900s"));
        check(
            ("LIBPROCESS_SSL_ENABLED", Some("1")),
            "https://127.0.0.2:5051/slave(1)/api/v1/executor 900s",
        );
        check(
            ("MESOS_EXECUTOR_ID", None),
            "MESOS_EXECUTOR_ID is not set: this binary must be started by a Mesos agent",
        );
        check(
            ("MESOS_RECOVERY_TIMEOUT", Some("soon")),
            "MESOS_RECOVERY_TIMEOUT=\"soon\" is not a duration like 15mins or 2.5secs",
        );
        check(
            ("MESOS_SLAVE_PID", Some("127.0.0.2:5051")),
            "MESOS_SLAVE_PID=\"127.0.0.2:5051\" is not of the form slave(1)@10.0.0.1:5051",
        );
    }
}
