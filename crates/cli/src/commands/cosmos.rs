//! Options and versions of a service that DC/OS keeps: they change through Cosmos.

use etcd_api::asks::{Given, arg};
use etcd_api::configurations::{ChangePreview, TargetChange};
use etcd_config::{merged, option_table};
use serde::Deserialize;
use serde_json::{Value, json};

use crate::client::Client;
use crate::client::request::{DRY_RUN, Request};
use crate::commands::operation::Operation;
use crate::commands::update;
use crate::failure::Failure;
use crate::output::tree;
use crate::output::{Output, laid_out};

/// What Cosmos tells of a service.
#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Description {
    package: Package,
    #[serde(default)]
    upgrades_to: Vec<String>,
    #[serde(default)]
    downgrades_to: Vec<String>,
    /// All options. Old versions of Cosmos do not keep them.
    pub(crate) resolved_options: Option<Value>,
    /// Those that were set.
    pub(crate) user_provided_options: Option<Value>,
}

#[derive(Deserialize)]
struct Package {
    version: String,
}

const UNCHECKED: &str = "The scheduler does not answer, so the options are not checked yet. \
                         `status` shows whether the scheduler accepts them.";

/// The running scheduler cannot know what another package contains.
const OTHER_PACKAGE: &str = "Another package version brings its own executor, and its own etcd unless etcd.uri is set. \
    Each member restarts once for them, whatever the options need.";

/// Asks Cosmos for the service.
///
/// # Errors
///
/// As [`Client::read`].
pub(crate) async fn describe(
    client: &Client,
    service: &str,
) -> Result<Description, Failure> {
    let body = json!({"appId": service}).to_string();
    client
        .at_cluster()
        .read(&Request::cosmos("describe", body))
        .await
}

/// `update package-versions`, as the SDK has it.
pub(crate) fn versions(description: &Description) -> String {
    let listed = |kind: &str, versions: &[String]| match versions.is_empty() {
        true => format!("No valid package {kind} versions.\n"),
        false => tree::listed(&format!("Package can be {kind}d to"), versions),
    };
    format!(
        "Current package version is: {}\n{}{}",
        description.package.version,
        listed("downgrade", &description.downgrades_to),
        listed("upgrade", &description.upgrades_to),
    )
}

/// `update start` and `update cancel`. The scheduler first tells what would change, and refuses
/// what it could not carry out. Then Cosmos starts it again with the new options. Returns the update if it
/// does.
///
/// # Errors
///
/// When the scheduler or Cosmos refuses the change, or Cosmos does not answer.
pub(crate) async fn update(
    client: &Client,
    service: &str,
    given: &Given,
    typed: &str,
    output: &Output,
) -> Result<Option<Operation>, Failure> {
    let mut options = match given.is_set(arg::PREVIOUS) {
        true => Some(update::previous(client, given).await?),
        false => update::options(given)?.map(|(_, options)| options),
    };
    if options.is_none()
        && (given.optional(arg::PACKAGE_VERSION).is_none() || given.is_set(arg::REPLACE))
    {
        return Err(Failure::Usage(update::NOTHING_GIVEN.to_owned()));
    }
    let mut told = update::started(given, typed);
    let (mut restarts, mut changed) = (true, Vec::new());
    if let Some(options) = &mut options {
        let present = describe(client, service).await?;
        *options = etcd_config::for_package(options);
        let whole = match given.is_set(arg::REPLACE) {
            true => None,
            // DC/OS may keep options that the scheduler refused. They come again with
            // this change.
            false => present.user_provided_options,
        };
        let whole = whole.unwrap_or_default();
        end_permission(&whole, options);
        let whole = merged(whole, options);
        validate_for_package(&whole)?;
        if !given.is_set(arg::REPLACE)
            && let Ok(current) = client
                .read::<Value>(&Request::get(&[
                    "v1",
                    "configurations",
                    "target",
                    "options",
                ]))
                .await
            && let Some(option) = missing_protection(&whole, &current["options"])
        {
            return Err(Failure::NotDone(format!(
                "DC/OS has lost this service's options: the scheduler runs with {option}, and would refuse this change. \
                 Give the complete options with --options"
            )));
        }
        let tried =
            update::request_with(given, whole.to_string()).with(DRY_RUN, Some(true));
        match client.ask(&tried).await {
            Ok(answer) if given.is_set(arg::DRY_RUN) && output.json => {
                return output.print(&laid_out(&answer)).map(|()| None);
            }
            Ok(answer) => {
                let mut preview: ChangePreview = answer.parse()?;
                let change = &mut preview.change;
                restarts = !change.changes.is_empty()
                    || given.optional(arg::PACKAGE_VERSION).is_some();
                changed = update::changed_options(change);
                confirm_protections(change, options);
                change.dry_run = given.is_set(arg::DRY_RUN);
                told = update::told(&preview, &told, output.paint);
            }
            // New options may be what a scheduler needs that does not start.
            Err(failure) if failure.may_pass() && !given.is_set(arg::DRY_RUN) => {
                told = format!("{UNCHECKED}\n\n{told}");
            }
            Err(failure) => return Err(failure),
        }
    }
    if given.is_set(arg::DRY_RUN) && options.is_none() {
        told = "Dry run: nothing was changed. `update package-versions` lists the versions that DC/OS allows.".to_owned();
    }
    if given.optional(arg::PACKAGE_VERSION).is_some() {
        told = format!("{told}\n\n{OTHER_PACKAGE}");
    }
    if given.is_set(arg::DRY_RUN) {
        return output.prose(&told).map(|()| None);
    }
    let body = json!({
        "appId": service, "options": options, "replace": given.is_set(arg::REPLACE),
        "packageVersion": given.optional(arg::PACKAGE_VERSION),
    });
    let request = Request::cosmos("update", body.to_string());
    let answer = client.at_cluster().ask(&request).await?;
    let told = if output.json { laid_out(&answer) } else { told };
    output.prose(&told)?;
    Ok(restarts.then_some(Operation::Update {
        target_id: None,
        options: changed,
    }))
}

/// The first protection that is on, and that a start with these options would neither keep nor end by name.
fn missing_protection(options: &Value, current: &Value) -> Option<&'static str> {
    let value = |options: &Value, option: &str| {
        options
            .pointer(&format!("/{}", option.replace('.', "/")))
            .and_then(Value::as_bool)
    };
    let mut needed = etcd_config::PROTECTIONS
        .into_iter()
        .take_while(|option| value(options, option) != Some(false));
    needed.find(|option| {
        value(options, option).is_none() && value(current, option) == Some(true)
    })
}

/// With `--replace`, a missing option gets its default. The scheduler's next start accepts that of a
/// protection only if it is spelled out.
fn confirm_protections(change: &TargetChange, options: &mut Value) {
    for change in &change.changes {
        if etcd_config::PROTECTIONS.contains(&change.option.as_str())
            && let Some((section, key)) = change.option.split_once('.')
        {
            *options = merged(json!({section: {key: change.to}}), options);
        }
    }
}

/// DC/OS keeps the permission to remove members. It counts only for the change that it came with.
fn end_permission(kept: &Value, options: &mut Value) {
    const PERMISSION: &str = "/service/allow_scale_in";
    let is_kept = kept.pointer(PERMISSION) == Some(&Value::Bool(true));
    if is_kept && options.pointer(PERMISSION).is_none() {
        let ended = json!({"service": {"allow_scale_in": false}});
        *options = merged(ended, options);
    }
}

/// Hides users and passwords of ZooKeeper. The scheduler refuses them, but DC/OS keeps what was
/// typed.
pub(crate) fn hide_passwords(options: &mut Value) {
    match options {
        Value::String(text) if text.contains("zk://") => {
            *text = etcd_config::hide_url_passwords(text);
        }
        Value::Array(items) => items.iter_mut().for_each(hide_passwords),
        Value::Object(items) => items.values_mut().for_each(hide_passwords),
        _ => {}
    }
}

/// Not left to the scheduler, since a change also goes ahead if that does not answer.
fn validate_for_package(options: &Value) -> Result<(), Failure> {
    let refuse = |option: &str, reason: &str| {
        Err(Failure::NotDone(format!("{option} is refused: {reason}")))
    };
    if let Some(refusal) = etcd_config::load::validate_environment(options).first() {
        return refuse(refusal.option, &refusal.reason);
    }
    for row in option_table().filter(|row| row.is_set_by_package()) {
        let value = options.pointer(&format!("/{}", row.name.replace('.', "/")));
        if value.is_some_and(|value| !value.is_null()) {
            return refuse(row.name, "it is only for plain Mesos; the package sets it");
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_option_that_the_package_sets_is_refused_before_the_preview() {
        assert!(validate_for_package(&json!({"scheduler": {"mem": 512}})).is_ok());
        let refusal =
            validate_for_package(&json!({"scheduler": {"etcd_dir": "/opt/etcd"}}));
        assert!(
            refusal
                .unwrap_err()
                .to_string()
                .contains("scheduler.etcd_dir")
        );
    }

    #[test]
    fn a_permission_ends_with_the_next_change() {
        let check = |kept: Value, mut options: Value, expected: Value| {
            end_permission(&kept, &mut options);
            assert_eq!(options, expected);
        };
        let (one, allowed) = (
            json!({"node": {"count": 1}}),
            json!({"service": {"allow_scale_in": true}}),
        );
        check(json!({}), one.clone(), one.clone());
        let ended = json!({"node": {"count": 1}, "service": {"allow_scale_in": false}});
        check(allowed.clone(), one, ended);
        check(allowed.clone(), allowed.clone(), allowed);
    }

    #[test]
    fn a_replacement_spells_out_the_protections_that_it_ends() {
        let ended = |option: &str| json!({"option": option, "from": true, "to": false, "class": "free", "meaning": ""});
        let change = json!({
            "target_id": "b", "previous_id": "a", "dry_run": true, "restarts_members": false, "order": [],
            "warnings": [], "changes": [ended("etcd.auth_enabled"), ended("backup.continuous")],
        });
        let mut options = json!({"etcd": {"tls_enabled": true}});
        confirm_protections(&serde_json::from_value(change).unwrap(), &mut options);
        assert_eq!(
            options,
            json!({"etcd": {"tls_enabled": true, "auth_enabled": false}})
        );
    }

    #[test]
    fn lost_options_are_noticed() {
        let current = json!({"etcd": {"tls_enabled": true, "client_cert_auth": true}});
        let missing = |options: Value| missing_protection(&options, &current);
        assert_eq!(
            missing(json!({"etcd": {"tls_enabled": true}})),
            Some("etcd.client_cert_auth")
        );
        assert_eq!(missing(json!({"etcd": {"tls_enabled": false}})), None);
        assert_eq!(missing(current.clone()), None);
    }

    #[test]
    fn passwords_are_not_described() {
        let mut options = json!({"scheduler": {"masters": ["zk://me:secret@a:1/mesos"]}});
        hide_passwords(&mut options);
        assert_eq!(
            options,
            json!({"scheduler": {"masters": ["zk://...@a:1/mesos"]}})
        );
    }

    #[test]
    fn versions_are_listed() {
        let description = json!({
            "package": {"version": "0.2.0"}, "upgradesTo": [], "downgradesTo": ["0.1.0"],
        });
        let description = serde_json::from_value(description).unwrap();
        let expected = "Current package version is: 0.2.0\n\
                        \nPackage can be downgraded to:\n- 0.1.0\n\
                        No valid package upgrade versions.\n";
        assert_eq!(versions(&description), expected);
    }
}
