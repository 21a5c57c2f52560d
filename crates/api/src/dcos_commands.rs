//! Builds the `dcos` command lines that messages recommend to operators.
//!
//! Every `dcos etcd` command includes the service name. Without it, the command would go to the
//! service that `dcos config` names, which may be a different one. Each command works with both the
//! Go and the Python version of the DC/OS CLI.

/// Builds `dcos` command lines for one service.
#[derive(Clone, Copy, Debug)]
pub struct DcosCommands<'a> {
    service: &'a str,
}

impl<'a> DcosCommands<'a> {
    /// `service` is the service name, or the ID of its Marathon app.
    #[must_use]
    pub fn new(service: &'a str) -> Self {
        DcosCommands {
            service: service.trim_matches('/'),
        }
    }

    /// Returns the `dcos etcd` command for this service with these arguments.
    #[must_use]
    pub fn subcommand(self, arguments: &str) -> String {
        format!("dcos etcd --name={} {arguments}", self.service)
    }

    /// Returns the command that shows the scheduler's log. It selects the task by prefix: a
    /// Marathon task ID starts with the app ID and a dot.
    #[must_use]
    pub fn scheduler_log(self) -> String {
        let task = self.service.replace('/', "_");
        format!("dcos task log --all --lines=50 {task}.")
    }

    /// Returns the command that restarts the scheduler, even during a Marathon deployment.
    #[must_use]
    pub fn restart_app(self) -> String {
        format!("dcos marathon app restart --force /{}", self.service)
    }

    /// Returns the command that removes the scheduler's Marathon app, and nothing else of the
    /// service.
    #[must_use]
    pub fn remove_app(self) -> String {
        format!("dcos marathon app remove --force /{}", self.service)
    }

    /// Returns the commands that upgrade the service to another package version on open-source
    /// DC/OS, where Cosmos refuses such an upgrade.
    #[must_use]
    pub fn upgrade(self, version: &str) -> [String; 4] {
        [
            self.subcommand("describe > options.json"),
            format!(
                "dcos package describe etcd --package-version={version} --app --render --options=options.json > app.json"
            ),
            format!("dcos marathon app update /{} < app.json", self.service),
            format!("dcos package install etcd --cli --yes --package-version={version}"),
        ]
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_command_names_a_service_in_a_folder() {
        for service in ["team/etcd", "/team/etcd"] {
            let commands = DcosCommands::new(service);
            let [describe, render, update, install] = commands.upgrade("1.7.0");
            for (command, expected) in [
                (
                    commands.subcommand("status"),
                    "etcd --name=team/etcd status",
                ),
                (commands.scheduler_log(), " team_etcd."),
                (commands.restart_app(), "restart --force /team/etcd"),
                (commands.remove_app(), "remove --force /team/etcd"),
                (describe, " --name=team/etcd describe"),
                (update, "update /team/etcd <"),
                // These two commands refer to the package, so they do not name the service.
                (render, " --package-version=1.7.0 "),
                (install, " --package-version=1.7.0"),
            ] {
                assert!(command.contains(expected), "{command}");
            }
        }
    }
}
