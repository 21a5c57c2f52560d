//! Options and versions of a service that DC/OS keeps: they change through Cosmos.

mod description;

use etcd_api::ServiceStatus;
use etcd_api::configurations::{ChangePreview, TargetChange};
use etcd_api::requests::configurations::{GetOptions, GetTargetId};
use etcd_api::requests::operations::AnnounceTarget;
use etcd_conditions::Code;
use etcd_config::load::Origin;
use etcd_config::{
    GivenOptions, Options, PROTECTIONS, SCHEDULER_CONSTRAINTS, merged, option_table,
};
use serde_json::{Value, json};

use self::description::Description;
use crate::client::Client;
use crate::client::marathon::Deployment;
use crate::client::request::{Request, status_request};
use crate::commands::deployment::RestartDetection;
use crate::commands::update::UpdateArgs;
use crate::commands::update::rollout::OptionsAcceptance;
use crate::commands::{deployment, update};
use crate::failure::Failure;
use crate::output::tree;
use crate::output::{Output, laid_out, pretty};

const UNCHECKED: &str = "The scheduler does not answer, so the options are not checked yet. \
                         `status` shows whether the scheduler accepts them.";

const UNCHECKED_ZOOKEEPER: &str = "scheduler.zookeeper changes, and nothing moves the service's state. \
                                   If `status` then reports a lost state, set it back.";

const NEW_CONSTRAINTS: &str = "Marathon restarts the scheduler on an agent that \
    matches, and it stays down while none does. The members keep running.";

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
    client.at_cluster().read(&describe_request(service)).await
}

fn describe_request(service: &str) -> Request {
    Request::cosmos("describe", json!({"appId": service}).to_string())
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

/// What an update would do, as far as the scheduler can say.
struct Plan {
    /// For people.
    text: String,
    /// The scheduler's answer, if it gave one.
    preview: Option<ChangePreview>,
    /// Whether DC/OS and the scheduler have all of it already, so that Cosmos need not be called.
    is_in_force: bool,
}

/// `update start` and `update cancel`. The scheduler first tells what would change, and refuses
/// what it could not carry out. Then Cosmos starts it again with the new options.
///
/// # Errors
///
/// When the scheduler or Cosmos refuses the change, or Cosmos does not answer.
pub(crate) async fn update(
    client: &Client,
    service: &str,
    args: &UpdateArgs,
    typed: &str,
    output: &Output,
    timeout: Option<std::time::Duration>,
) -> Result<OptionsAcceptance, Failure> {
    let (is_cancel, is_dry_run) = (args.is_cancel, args.dry_run);
    let version = args.package_version.as_deref();
    let mut options = match is_cancel {
        true => None,
        false => update::options(args)?.map(|(_, options)| options),
    };
    if options.is_none() && !is_cancel && (version.is_none() || args.replace) {
        return Err(Failure::Usage(update::NOTHING_GIVEN.to_owned()));
    }
    let deployment = match is_dry_run {
        true => client.deployment().await,
        false => deployment::wait_until_replaceable(client, timeout, output.json).await?,
    };
    let mut update = Update {
        client,
        service,
        args,
        typed,
        output,
        deployment,
        undoes: None,
    };
    if is_cancel {
        // The scheduler would take back the change before the one that it has not received.
        update.refuse_if_undelivered()?;
        let (previous, undoes) = update::previous(client, args).await?;
        (options, update.undoes) = (Some(previous), undoes);
    }
    let Plan {
        mut text,
        preview,
        is_in_force,
    } = match &mut options {
        Some(options) => update.plan_options(options).await?,
        None => update.plan_version().await?,
    };
    if is_dry_run
        && output.json
        && let Some(preview) = &preview
    {
        return output
            .print(&pretty(preview)?)
            .map(|()| OptionsAcceptance::Unchanged);
    }
    if version.is_some() && !is_in_force {
        text = format!("{text}\n\n{OTHER_PACKAGE}");
    }
    if is_dry_run {
        let result = etcd_api::Message { message: text };
        return output
            .dry_run(&result, |result| result.message.clone())
            .map(|()| OptionsAcceptance::Unchanged);
    }
    if is_in_force && !output.json {
        return output.prose(&text).map(|()| OptionsAcceptance::Unchanged);
    }
    if is_in_force {
        // Scripts get the fields of Cosmos' answer to an update.
        let mut answer: Value =
            client.at_cluster().read(&describe_request(service)).await?;
        answer = merged(answer, &json!({"marathonDeploymentId": null}));
        return output
            .print(&pretty(&answer)?)
            .map(|()| OptionsAcceptance::Unchanged);
    }
    let restarts = preview
        .as_ref()
        .is_none_or(|preview| preview.restarts_scheduler);
    let mut restart = None;
    if restarts && args.wait.is_set {
        restart = RestartDetection::prepare(client, update.deployment.as_ref()).await;
    }
    let change = preview.map(|preview| preview.change);
    if restarts {
        announce(client, change.as_ref(), version.is_some()).await;
    }
    // Some options, such as the permission to scale in, are not part of a target.
    let change = change.filter(|change| {
        !change.changes.is_empty() && change.target_id != change.previous_id
    });
    let body = json!({
        "appId": service, "options": options, "replace": args.replace,
        "packageVersion": version,
    });
    let answer = client
        .at_cluster()
        .ask(&Request::cosmos("update", body.to_string()))
        .await?;
    output.prose(&if output.json { laid_out(&answer) } else { text })?;
    Ok(OptionsAcceptance::ByCosmos {
        restart,
        old_target_id: change.map(|change| change.previous_id),
    })
}

/// Starts the update's operation in this operator's name. Without it, the history names DC/OS as the author, so the
/// update goes on whatever the scheduler answers.
async fn announce(client: &Client, change: Option<&TargetChange>, has_version: bool) {
    let client = client.for_polling();
    let names: Vec<&str> = change
        .iter()
        .flat_map(|change| &change.changes)
        .map(|change| change.option.as_str())
        .collect();
    let id = match change {
        Some(change) if has_version || change.target_id != change.previous_id => {
            change.target_id.clone()
        }
        // Nobody knows the target of another package version yet, so the current one stands for it.
        None if has_version && let Ok(ids) = client.call(&GetTargetId {}).await => {
            ids.concat()
        }
        _ => return,
    };
    // Another package version brings changes of its own, which need not include the named ones.
    let options = (!has_version && !names.is_empty()).then(|| names.join(","));
    let _ = client
        .ask(&Request::of(&AnnounceTarget { id, options }))
        .await;
}

/// One run of `update start` or `update cancel`.
struct Update<'a> {
    client: &'a Client,
    service: &'a str,
    args: &'a UpdateArgs,
    /// How this CLI was called.
    typed: &'a str,
    output: &'a Output,
    /// `None` if Marathon does not show the app.
    deployment: Option<Deployment>,
    /// For a cancel, the completed change that it undoes.
    undoes: Option<String>,
}

impl Update<'_> {
    fn refuse_if_undelivered(&self) -> Result<(), Failure> {
        match &self.deployment {
            Some(outdated @ Deployment::Outdated { .. }) => {
                Err(Failure::NotDone(outdated.explain(self.service)))
            }
            _ => Ok(()),
        }
    }

    fn keeps_version(&self, present: &Description) -> bool {
        let version = self.args.package_version.as_deref();
        version.is_none_or(|version| version == present.package.version)
    }

    /// Asks the scheduler, and completes `options` to what Cosmos has to get.
    async fn plan_options(&self, options: &mut Value) -> Result<Plan, Failure> {
        let present = describe(self.client, self.service).await?;
        *options = etcd_config::to_package_format(options);
        let kept = match self.args.replace {
            true => None,
            // DC/OS may keep options that the scheduler refused. They come again with
            // this change.
            false => present.user_provided_options.clone(),
        };
        let kept = kept.unwrap_or_default();
        end_permission(&kept, options);
        let whole = merged(kept, options);
        validate_for_package(&whole)?;
        let keeps_version = self.keeps_version(&present);
        let keeps_app =
            keeps_version && present.user_provided_options.as_ref() == Some(&whole);
        if keeps_app {
            // Marathon would see no change, and leave the old scheduler running.
            self.refuse_if_undelivered()?;
        }
        let started = update::started(self.args, self.typed);
        let differences = present.changed_options(&whole);
        let mut for_scheduler = present.with_restored_defaults(&whole);
        let moves_scheduler = differences
            .iter()
            .flatten()
            .any(|option| option == SCHEDULER_CONSTRAINTS);
        let constraints = remove_scheduler_constraints(&mut for_scheduler);
        // The running scheduler would refuse an option of the next version. Cosmos checks it against that version's schema.
        let mut not_previewed = Vec::new();
        if !keeps_version {
            not_previewed = present.remove_unknown(&mut for_scheduler);
        }
        if !keeps_version
            && present.ignores_etcd_version()
            && let Some(version) = Description::remove_etcd_version(&mut for_scheduler)
            && differences
                .iter()
                .flatten()
                .any(|option| option == "etcd.version")
        {
            if let [major, minor, _] = version.split('.').collect::<Vec<_>>()[..] {
                return Err(Failure::Usage(format!(
                    "etcd.version={version} would choose nothing in this upgrade. Use {major}.{minor} to keep the members' etcd"
                )));
            }
            not_previewed.push("etcd.version".to_owned());
        }
        let mut preview = match self.preview(&for_scheduler).await {
            Ok(preview) => preview,
            // New options may be what a scheduler needs that does not start.
            Err(failure) if failure.may_pass() && !self.args.dry_run => {
                let mut paragraphs = vec![UNCHECKED];
                if differences
                    .iter()
                    .flatten()
                    .any(|option| option == "scheduler.zookeeper")
                {
                    paragraphs.push(UNCHECKED_ZOOKEEPER);
                }
                paragraphs.push(&started);
                return Ok(Plan {
                    text: paragraphs.join("\n\n"),
                    preview: None,
                    is_in_force: false,
                });
            }
            Err(failure) => return Err(failure),
        };
        if preview.replaces_unreadable && !self.args.dry_run {
            // Until it has this request, the scheduler refuses the options of every start.
            let request =
                update::request_with(self.args, for_scheduler.to_string(), false);
            self.client.ask(&request).await?;
        }
        let is_in_force = keeps_version
            && preview
                .change
                .changes
                .iter()
                .all(|change| change.option == "service.allow_scale_in")
            && differences.is_some_and(|differences| differences.is_empty())
            && self.runs_what_dcos_keeps(&present).await;
        preview.restarts_scheduler = !is_in_force && !keeps_app;
        preview.change.dry_run = self.args.dry_run;
        preview.undoes.clone_from(&self.undoes);
        let mut text = update::told(&preview, &started, self.output.paint);
        if (moves_scheduler || !not_previewed.is_empty())
            && preview.change.changes.is_empty()
        {
            text = if preview.change.dry_run {
                "Dry run: nothing was changed.".to_owned()
            } else {
                started
            };
        }
        if moves_scheduler {
            let constraints = constraints.unwrap_or_else(|| json!([]));
            text = format!(
                "{SCHEDULER_CONSTRAINTS} becomes {constraints}. {NEW_CONSTRAINTS}\n\n{text}"
            );
        }
        if !not_previewed.is_empty() {
            text = format!(
                "The running version does not know these options, so they are not previewed: {}.\n\n{text}",
                not_previewed.join(", ")
            );
        }
        Ok(Plan {
            text,
            preview: Some(preview),
            is_in_force,
        })
    }

    /// For `--package-version` alone. The scheduler cannot validate that, but knows what its restart costs.
    async fn plan_version(&self) -> Result<Plan, Failure> {
        let mut text = "Dry run: nothing was changed. `update package-versions` lists the versions that DC/OS allows.".to_owned();
        if !self.args.dry_run {
            let present = describe(self.client, self.service).await?;
            if self.keeps_version(&present) {
                self.refuse_if_undelivered()?;
                if self.runs_what_dcos_keeps(&present).await {
                    let text =
                        "Nothing changes: the service already has this package version."
                            .to_owned();
                    return Ok(Plan {
                        text,
                        preview: None,
                        is_in_force: true,
                    });
                }
            }
            text = update::started(self.args, self.typed);
        }
        text.push_str("\n\nDC/OS restarts the scheduler for another version, while the members keep running.\n");
        let unchanged = self
            .client
            .for_polling()
            .read::<ChangePreview>(&self.dry_run(&json!({})))
            .await;
        if let Ok(preview) = unchanged {
            text.push_str(&tree::listed("Warnings", &preview.change.warnings));
        }
        Ok(Plan {
            text: text.trim_end().to_owned(),
            preview: None,
            is_in_force: false,
        })
    }

    fn dry_run(&self, options: &Value) -> Request {
        let mut request = update::request_with(self.args, options.to_string(), true);
        // The package's upgrade begins at the earlier release, and every release has this dry run.
        request.is_for_any_release = self.args.package_version.is_some();
        request
    }

    /// What the scheduler says about a start with all these options.
    async fn preview(&self, whole: &Value) -> Result<ChangePreview, Failure> {
        let client = match self.deployment {
            // The wait for it is over already.
            Some(Deployment::Down { .. }) if !self.args.dry_run => {
                &self.client.for_polling()
            }
            _ => self.client,
        };
        if !self.args.replace {
            let request = Request::of(&GetOptions {});
            match client.read::<Value>(&request).await {
                Ok(current) => {
                    if let Some(option) = missing_protection(whole, &current["options"]) {
                        return Err(Failure::NotDone(format!(
                            "DC/OS has lost this service's options: the scheduler runs with {option}, and would refuse this change. \
                             Give the complete options with --options"
                        )));
                    }
                }
                // This request has waited for the scheduler already, and so would the next.
                Err(Failure::Refused(refusal)) if refusal.is_scheduler_away() => {
                    return Err(Failure::Refused(refusal));
                }
                Err(_) => {}
            }
        }
        client.read(&self.dry_run(whole)).await
    }

    /// Whether the scheduler answers, has received what DC/OS keeps, and has refused none of it.
    async fn runs_what_dcos_keeps(&self, present: &Description) -> bool {
        if self
            .deployment
            .as_ref()
            .is_some_and(|deployment| !deployment.has_current_options())
        {
            return false;
        }
        let status = self
            .client
            .read::<ServiceStatus>(&status_request())
            .await
            .ok();
        let status = status.filter(|status| status.version == present.package.version);
        status.is_some_and(|status| {
            status
                .conditions
                .iter()
                .all(|condition| condition.code != Code::OptionsRefused)
        })
    }
}

/// The first protection that is on, and that a start with these options would neither keep nor end by name.
fn missing_protection(options: &Value, current: &Value) -> Option<&'static str> {
    // The rest of both documents may be of another release.
    let protections = |document: &Value| {
        let mut file = json!({});
        for (section, key) in PROTECTIONS.iter().filter_map(|name| name.split_once('.')) {
            if let Some(value) = document[section].get(key) {
                file[section][key] = value.clone();
            }
        }
        GivenOptions::parse(file.to_string().as_bytes(), &Origin::Request).ok()
    };
    let (given, defaults) = (protections(options)?, Options::default());
    let current = protections(current)?.applied_to(&defaults);
    let refusals = given.validate_protections(&current, &given.applied_to(&defaults));
    refusals.first().map(|refusal| refusal.option)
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

/// Removes `scheduler.placement_constraint` from the options, and returns it. No scheduler is started with that option, so
/// each preview would show it as a change. A wrong value stays, for the scheduler to refuse.
fn remove_scheduler_constraints(options: &mut Value) -> Option<Value> {
    let section = options.get_mut("scheduler")?.as_object_mut()?;
    let alone = json!({"scheduler": {"placement_constraint": section.get("placement_constraint")?}});
    GivenOptions::parse(alone.to_string().as_bytes(), &Origin::Request).ok()?;
    section.remove("placement_constraint")
}

/// Not left to the scheduler, since a change also goes ahead if that does not answer.
fn validate_for_package(options: &Value) -> Result<(), Failure> {
    let refuse = |option: &str, reason: &str| {
        Err(Failure::NotDone(format!("{option} is refused: {reason}")))
    };
    if let Some(refusal) = etcd_config::load::validate_environment(options).first() {
        return refuse(refusal.option, &refusal.reason);
    }
    for row in option_table() {
        let value = options.pointer(&format!("/{}", row.name.replace('.', "/")));
        if row.is_set_by_package() && value.is_some_and(|value| !value.is_null()) {
            return refuse(row.name, "it is only for plain Mesos; the package sets it");
        }
        if value
            .and_then(Value::as_str)
            .is_some_and(etcd_config::is_redacted)
        {
            return refuse(
                row.name,
                "it was copied from output that hides the value. Give the real value",
            );
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_valid_scheduler_constraints_are_kept_from_the_scheduler() {
        for (value, is_valid) in [
            (json!([["rack", "IS", "a"]]), true),
            (json!([["rack", "EQUALS", "a"]]), false),
            (json!("garbage"), false),
        ] {
            let mut options = json!({"scheduler": {"placement_constraint": value}});
            assert_eq!(
                remove_scheduler_constraints(&mut options),
                is_valid.then_some(value)
            );
            assert_eq!(options == json!({"scheduler": {}}), is_valid);
        }
    }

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
    fn a_hidden_value_never_reaches_cosmos() {
        let options = json!({"backup": {"credentials": etcd_config::HIDDEN}});
        let refusal = validate_for_package(&options).unwrap_err().to_string();
        assert!(refusal.contains("backup.credentials"), "{refusal}");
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
    fn lost_options_are_noticed() {
        let current = json!({"etcd": {"tls_enabled": true, "client_cert_auth": true}});
        let missing = |options: Value| missing_protection(&options, &current);
        assert_eq!(
            missing(json!({"etcd": {"tls_enabled": true}})),
            Some("etcd.client_cert_auth")
        );
        assert_eq!(missing(json!({"etcd": {"tls_enabled": false}})), None);
        assert_eq!(missing(current.clone()), None);

        let current = json!({"backup": {"store": "s3://b/f", "credentials": null}});
        assert_eq!(
            missing_protection(&json!({}), &current),
            Some("backup.store")
        );
        let emptied = json!({"backup": {"store": ""}});
        assert_eq!(missing_protection(&emptied, &current), None);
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
