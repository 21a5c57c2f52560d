//! The `dcos` commands that messages advise, each complete for one service.
//!
//! Without a name, `dcos etcd` goes to the service that `dcos config` names, which may be another one. So the name is
//! always there. Each command works with the Go client and with the Python client.

/// Writes the commands for one service.
#[derive(Clone, Copy, Debug)]
pub struct DcosCommands<'a> {
    service: &'a str,
}

impl<'a> DcosCommands<'a> {
    /// `service` is its name, or the ID of its Marathon app.
    #[must_use]
    pub fn new(service: &'a str) -> Self {
        DcosCommands {
            service: service.trim_matches('/'),
        }
    }

    /// `dcos etcd` with these arguments.
    #[must_use]
    pub fn subcommand(self, arguments: &str) -> String {
        format!("dcos etcd --name={} {arguments}", self.service)
    }

    /// Shows the scheduler's log. Marathon begins a task's ID with that of its app, and a dot.
    #[must_use]
    pub fn scheduler_log(self) -> String {
        let task = self.service.replace('/', "_");
        format!("dcos task log --all --lines=50 {task}.")
    }

    /// Restarts the scheduler, also during a deployment.
    #[must_use]
    pub fn restart_app(self) -> String {
        format!("dcos marathon app restart --force /{}", self.service)
    }

    /// Removes the scheduler, and nothing else.
    #[must_use]
    pub fn remove_app(self) -> String {
        format!("dcos marathon app remove --force /{}", self.service)
    }

    /// The steps to another package version on open DC/OS, whose Cosmos refuses that.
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
                // These two concern the package.
                (render, " --package-version=1.7.0 "),
                (install, " --package-version=1.7.0"),
            ] {
                assert!(command.contains(expected), "{command}");
            }
        }
    }
}
