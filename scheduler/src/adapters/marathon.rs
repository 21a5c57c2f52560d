//! What Marathon and DC/OS tell the scheduler by variables of the environment.

use std::path::PathBuf;

use etcd_config::{Options, ServiceName};
use etcd_planner::model::programs::{Archive, EtcdVersion};

/// The variables that matter here. Without Marathon, none is set.
#[derive(Clone, Debug, Default)]
pub(crate) struct Marathon {
    /// The app that runs the scheduler. Then DC/OS keeps the options of the service.
    pub(crate) app: Option<String>,
    /// DC/OS removes the service.
    pub(crate) removes_service: bool,
    /// The role of the app's group, if all apps of the group must have it.
    group_role: Option<String>,
    /// The secret of the service account: JSON, or the file that has it.
    pub(crate) service_account: Option<String>,
    /// Where metrics are sent, as `host:port`.
    pub(crate) statsd: Option<String>,
    /// The releases of etcd that the package carries. The first one is its default.
    pub(crate) package_etcds: Vec<PackageEtcd>,
    /// `service.name` as the app has it, even if the scheduler refuses it.
    given_name: Option<String>,
    sandbox: Option<Sandbox>,
}

/// A release of etcd in the package's repository.
#[derive(Clone, Debug)]
pub(crate) struct PackageEtcd {
    pub(crate) version: EtcdVersion,
    pub(crate) archive: Archive,
}

impl PackageEtcd {
    fn parse([version, sha256, uri]: &[&str; 3]) -> Option<Self> {
        let archive = Archive {
            uri: (*uri).to_owned(),
            sha256: sha256.parse().ok()?,
        };
        Some(PackageEtcd {
            version: EtcdVersion::parse(version)?,
            archive,
        })
    }
}

/// The Mesos sandbox of the scheduler's task.
#[derive(Clone, Debug)]
pub(crate) struct Sandbox {
    directory: PathBuf,
    /// The agent's host name.
    pub(crate) host: String,
    /// Whether the next scheduler gets another sandbox. Only the gateway of `make up` reuses one.
    pub(crate) is_temporary: bool,
}

impl Marathon {
    /// Reads the variables. Empty ones count as not set.
    #[must_use]
    pub(crate) fn new(variable: impl Fn(&str) -> Option<String>) -> Self {
        let variable = |name: &str| variable(name).filter(|value| !value.is_empty());
        let is_on = |value: String| value.eq_ignore_ascii_case("true");
        let must_have_role =
            variable("MARATHON_APP_ENFORCE_GROUP_ROLE").is_some_and(is_on);
        // An app that is older than its group's rule keeps its own role, usually `slave_public`.
        let is_of_group = |role: &String| {
            let app = variable("MARATHON_APP_ID").unwrap_or_default();
            let folder = app.trim_start_matches('/').split_once('/');
            must_have_role && folder.is_some_and(|(group, _)| group == role)
        };
        let statsd = variable("STATSD_UDP_HOST").zip(variable("STATSD_UDP_PORT"));
        let releases = variable("PACKAGE_ETCD_RELEASES").unwrap_or_default();
        let words: Vec<&str> = releases.split_whitespace().collect();
        let package_etcds = words
            .as_chunks()
            .0
            .iter()
            .filter_map(PackageEtcd::parse)
            .collect();
        let sandbox = variable("MESOS_SANDBOX").map(|directory| Sandbox {
            directory: directory.into(),
            host: variable("HOST").unwrap_or_default(),
            is_temporary: variable("SANDBOX_SURVIVES_RESTARTS").is_none(),
        });
        Marathon {
            sandbox,
            package_etcds,
            given_name: variable("ETCDFW_SERVICE__NAME"),
            app: variable("MARATHON_APP_ID"),
            // As in the SDK, any value will do.
            removes_service: variable("SDK_UNINSTALL").is_some(),
            group_role: variable("MESOS_ALLOCATION_ROLE").filter(is_of_group),
            service_account: variable("DCOS_SERVICE_ACCOUNT_CREDENTIAL"),
            statsd: statsd.map(|(host, port)| format!("{host}:{port}")),
        }
    }

    /// Fills in what the options leave open.
    pub(crate) fn complete(&self, options: &mut Options) {
        let role = &mut options.service.role;
        *role = role.take().or_else(|| self.group_role.clone());
        if self.removes_service && self.is_of_other_service(options) {
            // Its state is not ours to delete.
            options.scheduler.zookeeper = None;
        }
    }

    /// Whether the app has another name than the service: `dcos package install` takes
    /// `--app-id` beside the options. The state belongs to the service of that name.
    #[must_use]
    pub(crate) fn is_of_other_service(&self, options: &Options) -> bool {
        let name = self.service_name(options).trim_matches('/');
        let app = self.app.as_deref();
        app.is_some_and(|app| app.trim_matches('/') != name)
    }

    /// The task's sandbox, if the state directory is in it.
    pub(crate) fn sandbox_with_state(&self, options: &Options) -> Option<Sandbox> {
        let sandbox = self.sandbox.as_ref()?;
        let has_state = options.scheduler.state_dir.starts_with(&sandbox.directory);
        has_state.then(|| sandbox.clone())
    }

    /// The name by which Admin Router routes to the app. `options` have a default in place of a refused one.
    pub(crate) fn service_name<'a>(&'a self, options: &'a Options) -> &'a str {
        match &self.given_name {
            Some(name) if !ServiceName::accepts(name) => name,
            _ => options.service.name.as_str(),
        }
    }

    /// What Admin Router wrongly leaves before each path, such as `/b` for the app `/team/b`. It
    /// overlooks a last segment of one character (`extract_service_path_component` in `util.lua`).
    pub(crate) fn unstripped_prefix(&self) -> Option<String> {
        let last = self.app.as_deref()?.rsplit('/').next()?;
        (last.len() == 1).then(|| format!("/{last}"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_role_of_a_group_counts_where_it_must() {
        let check = |enforced: &str, own: Option<&str>, expected: Option<&str>| {
            let marathon = Marathon::new(|name| match name {
                "MESOS_ALLOCATION_ROLE" => Some("team".to_owned()),
                "MARATHON_APP_ID" => Some("/team/a/etcd".to_owned()),
                "MARATHON_APP_ENFORCE_GROUP_ROLE" => Some(enforced.to_owned()),
                _ => None,
            });
            let mut options = Options::default();
            options.service.role = own.map(str::to_owned);
            marathon.complete(&mut options);
            assert_eq!(options.service.role.as_deref(), expected);
        };
        check("TRUE", None, Some("team"));
        check("TRUE", Some("own"), Some("own"));
        check("FALSE", None, None);
        check("", None, None);
    }

    #[test]
    fn the_role_that_an_older_app_has_kept_is_not_the_groups() {
        let marathon = Marathon::new(|name| match name {
            "MESOS_ALLOCATION_ROLE" => Some("slave_public".to_owned()),
            "MARATHON_APP_ENFORCE_GROUP_ROLE" => Some("TRUE".to_owned()),
            "MARATHON_APP_ID" => Some("/team/etcd".to_owned()),
            _ => None,
        });
        let mut options = Options::default();
        marathon.complete(&mut options);
        assert_eq!(options.service.role, None);
    }

    #[test]
    fn an_app_with_another_name_removes_nothing() {
        let check = |app: &str, expected: bool| {
            let marathon = Marathon::new(|name| match name {
                "MARATHON_APP_ID" => Some(app.to_owned()),
                "SDK_UNINSTALL" => Some("true".to_owned()),
                _ => None,
            });
            let mut options = Options::default();
            options.scheduler.zookeeper = Some("zk://a:1".to_owned());
            marathon.complete(&mut options);
            assert_eq!(options.scheduler.zookeeper.is_some(), expected, "{app}");
        };
        check("/etcd", true);
        check("/etcd2", false);
    }

    #[test]
    fn empty_variables_are_not_set() {
        let marathon = Marathon::new(|_| Some(String::new()));
        assert!(marathon.app.is_none() && !marathon.removes_service);
        let marathon = Marathon::new(|_| Some("1".to_owned()));
        assert!(marathon.removes_service);
        assert_eq!(marathon.statsd.as_deref(), Some("1:1"));
    }
}
