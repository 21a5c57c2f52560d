//! Checks that the scheduler that DC/OS starts after an update will still find the service's state.
//!
//! On plain Mesos, an operator edits `scheduler.zookeeper` on the host that has the state. On DC/OS
//! it is an option like any other, but nothing moves the state. The next scheduler would start
//! without state, and so also without the CAs that TLS needs.

use etcd_config::{Options, Refusal, Value, Warning, changes, split_zookeeper_url};

use super::{Platform, ValidationContext};

const ZOOKEEPER_OPTION: &str = "scheduler.zookeeper";
const CREDENTIALS_OPTION: &str = "scheduler.zookeeper_credentials";

/// Refuses a change after which the next scheduler would certainly not find the state, and returns
/// a warning if it might not.
pub(super) fn validate(
    current: &Options,
    proposed: &Options,
    context: &ValidationContext<'_>,
) -> Result<Option<Warning>, Box<Refusal>> {
    let changes = changes(current, proposed);
    let warn = |message: &str| {
        Ok(Some(Warning {
            option: ZOOKEEPER_OPTION,
            message: message.to_owned(),
        }))
    };
    // A scheduler without state may change the location: while it waits for an adoption, reverting
    // a wrongly changed path is the fix.
    if context.platform == Platform::Mesos || !context.state.has_begun() {
        return Ok(None);
    }
    let Some(url) = &current.scheduler.zookeeper else {
        if context.platform == Platform::LocalDcos {
            return Ok(None);
        }
        return warn(
            "the state is in the scheduler's sandbox, which a restart leaves behind. The next scheduler adopts the \
             members, which with TLS needs a copy of the CAs in backup.store",
        );
    };
    if let Some(change) = changes
        .iter()
        .find(|change| change.option == CREDENTIALS_OPTION && change.to == Value::Unset)
    {
        return Err(Box::new(Refusal {
            option: CREDENTIALS_OPTION,
            from: Some(change.from.clone()),
            to: change.to.clone(),
            reason: "only these credentials open the service's state, so the next scheduler could not start. Keep them"
                .to_owned(),
        }));
    }
    let Some(change) = changes
        .iter()
        .find(|change| change.option == ZOOKEEPER_OPTION)
    else {
        return Ok(None);
    };
    let service = current.service.name.as_str();
    let (servers, path) = split_zookeeper_url(url, service);
    let proposed = change.to.to_json();
    match proposed
        .as_str()
        .map(|url| split_zookeeper_url(url, service))
    {
        Some((new_servers, new_path)) if new_path == path && new_servers == servers => {
            Ok(None)
        }
        Some((_, new_path)) if new_path == path => warn(&format!(
            "the new servers must have the state at {path}, as members of the same ensemble do. Nothing copies it"
        )),
        _ => Err(Box::new(Refusal {
            option: ZOOKEEPER_OPTION,
            from: Some(change.from.clone()),
            to: change.to.clone(),
            reason: format!(
                "the service's state is in ZooKeeper at {path}, and the next scheduler would start without it. Keep that path"
            ),
        })),
    }
}

#[cfg(test)]
mod tests {
    use etcd_planner::PersistedState;
    use etcd_planner::model::state::TargetId;

    use super::*;
    use crate::options_gate::Binaries;
    use crate::samples;

    fn validate_on(
        platform: Platform,
        has_service: bool,
        [current, proposed]: [&Options; 2],
    ) -> Result<Option<Warning>, Box<Refusal>> {
        let state = if has_service {
            samples::formed_state()
        } else {
            PersistedState::new(TargetId(String::new()))
        };
        let context = ValidationContext {
            platform,
            state: &state,
            largest_database_bytes: 0,
            findings: &Binaries::from(samples::target().program).into(),
        };
        validate(current, proposed, &context)
    }

    #[test]
    fn a_change_never_abandons_the_state_silently() {
        let with_url = |url: &str| {
            let mut options = Options::default();
            options.scheduler.zookeeper = (!url.is_empty()).then(|| url.to_owned());
            options
        };
        for (from, to, has_service, has_temporary_sandbox, expected) in [
            ("zk://a:1", "zk://a:1", true, true, "accepted"),
            (
                "zk://a:1",
                "zk://a:1/dcos-service-etcd/",
                true,
                true,
                "accepted",
            ),
            ("zk://a:1", "zk://a:1,b:1", true, true, "warned"),
            ("zk://a:1", "zk://a:1/moved", true, true, "refused"),
            ("zk://a:1/own", "zk://b:1", true, true, "refused"),
            ("zk://a:1", "", true, false, "refused"),
            ("zk://a:1/moved", "zk://a:1", false, true, "accepted"),
            ("", "zk://a:1", true, false, "accepted"),
            ("", "zk://a:1", true, true, "warned"),
            ("", "", true, true, "warned"),
        ] {
            let platform = if has_temporary_sandbox {
                Platform::Dcos
            } else {
                Platform::LocalDcos
            };
            let result = match validate_on(
                platform,
                has_service,
                [&with_url(from), &with_url(to)],
            ) {
                Ok(None) => "accepted",
                Ok(Some(_)) => "warned",
                Err(_) => "refused",
            };
            assert_eq!(result, expected, "{from} => {to}");
        }
    }

    #[test]
    fn the_credentials_of_the_state_cannot_be_dropped() {
        let mut without_credentials = Options::default();
        without_credentials.scheduler.zookeeper = Some("zk://a:1".to_owned());
        let mut with_credentials = without_credentials.clone();
        with_credentials.scheduler.zookeeper_credentials =
            Some("secret:etcd/zookeeper".to_owned());
        for (options, next, is_accepted) in [
            (&without_credentials, &with_credentials, true),
            (&with_credentials, &without_credentials, false),
        ] {
            let result = validate_on(Platform::Dcos, true, [options, next]);
            assert_eq!(result.is_ok(), is_accepted);
        }
    }
}
