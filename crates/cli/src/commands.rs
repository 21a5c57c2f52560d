//! One module for each command that needs more than a single request, and the dispatch to them.

mod agents;
mod backup;
mod cosmos;
mod deployment;
mod diagnostic;
mod doctor;
mod endpoints;
mod events;
mod health;
mod history;
mod key_lines;
mod keys;
mod logs;
mod migrate;
mod operation;
mod output_file;
mod partial_restore;
mod plain;
mod reseed;
mod reservations;
mod restore;
mod snapshot;
mod state;
mod status;
mod tls;
pub(crate) mod update;
mod usage;
mod version;
mod volumes;
mod wait;
mod watch;
mod wish;

use std::fs;
use std::path::PathBuf;

use etcd_api::asks::{CommandId as Id, Given, arg};
use etcd_api::configurations::{ConfigurationOptions, TargetChange};

use self::operation::Operation;
use self::output_file::interruptible;
use self::snapshot::cannot_write;
use self::wait::Waiting;
use crate::arguments::{Common, completion, grammar};
use crate::called_as::Call;
use crate::client::request::{Request, status_request};
use crate::client::{Client, address, dcos_config};
use crate::failure::Failure;
use crate::output::{Output, overview, pretty, terminal};

/// An environment variable. An empty one counts as not set.
pub(crate) fn variable(name: &str) -> Option<String> {
    std::env::var(name).ok().filter(|value| !value.is_empty())
}

/// A client for the scheduler that the arguments or the environment name.
fn connect(common: &Common, call: &Call) -> Result<Client, Failure> {
    let settings = dcos_config::variables(&variable);
    let settings = |name: &str| variable(name).or_else(|| settings.get(name).cloned());
    let address = address::find(common, call, &settings)?;
    let identity = settings("ETCDFW_CERT_FILE").map(PathBuf::from);
    Client::new(address, identity.as_deref(), common)
}

pub(crate) async fn carry_out(
    common: &Common,
    given: &Given,
    call: &Call,
    output: &Output,
) -> Result<(), Failure> {
    let client = || connect(common, call);
    let waiting = Waiting {
        plan: given.ask.plan,
        at_most: common.timeout,
        json: output.json,
        verbose: output.verbose,
        restart: None,
        operation: None,
    };
    let id = match (given.ask.id(), given.required(arg::NAME)) {
        // As with etcdctl.
        (Some(Id::Endpoint), "health") => Id::Health,
        (Some(Id::Endpoint), "status") => Id::Status,
        (Some(id), _) => id,
        (None, _) => {
            return Err(Failure::Usage(format!(
                "`{}` is no command",
                given.ask.words
            )));
        }
    };
    match id {
        Id::Status if given.is_set(arg::WATCH) => status::watch(&client()?, output).await,
        Id::Status => status::show(&client()?, output).await,
        Id::PlanStatus if given.optional(arg::PLAN).is_none() => {
            status::active_plans(&client()?, output).await
        }
        Id::Health => show_health(&client()?, output).await,
        Id::MemberList => {
            let status = client()?.read(&status_request()).await?;
            let drawn = |_: &_| overview::members(&status, output.paint);
            output.data(&overview::member_list(&status), drawn)
        }
        Id::Doctor => doctor::run(&client()?, given, &call.typed(), common, output).await,
        Id::Endpoint if given.is_set(arg::WATCH) => {
            endpoints::watch(client, given, output).await
        }
        Id::PlanWatch => {
            if common.timeout.is_some()
                && given.optional(arg::FOR).is_none()
                && !output.json
            {
                eprintln!(
                    "note: --timeout limits only each request. To limit the watch, use --for"
                );
            }
            watch::plan(&client()?, given, output).await
        }
        Id::AgentGone => agents::gone(&client()?, given, output).await,
        Id::AgentDrain if given.is_set(arg::WAIT) => {
            agents::drain(&client()?, given, &waiting, output).await
        }
        Id::TlsIssue => {
            interruptible(
                "certificate",
                Box::pin(tls::issue(&client()?, given, output)),
            )
            .await
        }
        Id::TlsExportCa => {
            interruptible("CA", Box::pin(tls::export(&client()?, given, output))).await
        }
        Id::Events if given.is_set(arg::FOLLOW) => {
            events::follow(&client()?, given, output).await
        }
        Id::Events => events::list(&client()?, given, output).await,
        Id::Logs => logs::show(&client()?, given, output).await,
        Id::BackupCreate if let Some(pod) = given.optional(arg::RETAINED) => {
            backup::retained::save(&client()?, pod, given, &waiting, output).await
        }
        Id::BackupCreate | Id::BackupImport | Id::BackupVerify => {
            backup::run(&client()?, given, output).await
        }
        Id::BackupDownload | Id::BackupSave => {
            interruptible("file", Box::pin(backup::save(&client()?, given, output))).await
        }
        Id::BackupDelete => backup::delete(&client()?, given, output).await,
        Id::Restore => restore::restore(&client()?, given, waiting, output).await,
        Id::BackupDiscardKeptData => restore::discard(&client()?, given, output).await,
        Id::BackupKeys | Id::BackupGet | Id::BackupDiff => {
            keys::look(client, given, output).await
        }
        Id::BackupHistory => history::show(&client()?, given, output).await,
        Id::RestorePrefix => partial_restore::run(&client()?, given, output).await,
        Id::PartialRestoreStatus | Id::PartialRestoreStop => {
            let restore = client()?.read(&Request::of(given)).await?;
            output.data(&restore, partial_restore::drawn)
        }
        Id::Migrate => Box::pin(migrate::run(&client()?, given, waiting, output)).await,
        Id::StateRestore => state::restore(&client()?, given, &waiting, output).await,
        Id::StateIgnore => state::ignore(&client()?, given, &waiting, output).await,
        Id::Usage => usage::show(&client()?, given, output).await,
        Id::Reseed => reseed::run(&client()?, given, output).await,
        Id::SnapshotSave => {
            interruptible("snapshot", Box::pin(snapshot::save(client, given, output)))
                .await
        }
        Id::Describe => describe(&client()?, given.is_set(arg::ALL), output).await,
        Id::UpdateStart | Id::UpdateCancel => {
            let named = common.name.as_ref().map(|name| format!(" --name={name}"));
            change_options(&client()?, given, call, named, waiting, output).await
        }
        Id::UpdatePackageVersions => package_versions(&client()?, output).await,
        Id::Diagnostic => {
            interruptible(
                "file",
                Box::pin(diagnostic::save(&client()?, given, output)),
            )
            .await
        }
        Id::Uninstall => {
            agree_to_uninstall(given)?;
            plain::run(&client()?, given, &waiting, output).await
        }
        Id::DebugReservations => reservations::run(&client()?, given, output).await,
        Id::DebugStateRefreshCache => output.print(&pretty(&serde_json::json!({
            "message": "This scheduler has no cache: it reads its state from its store."
        }))?),
        Id::Version => version::show(client(), output).await,
        Id::Completion => output.print(&completion(given.required(arg::SHELL))?),
        Id::Manual => {
            let directory = given.path(arg::DIRECTORY);
            let made = fs::create_dir_all(directory);
            let written =
                made.and_then(|()| clap_mangen::generate_to(grammar(), directory));
            written.map_err(|why| cannot_write(directory, why))
        }
        Id::PlanList
        | Id::PlanStatus
        | Id::PlanStart
        | Id::PlanStop
        | Id::PlanPause
        | Id::PlanResume
        | Id::PlanForceRestart
        | Id::PlanForceComplete
        | Id::PodList
        | Id::PodStatus
        | Id::PodStatusOfOne
        | Id::PodInfo
        | Id::PodRestart
        | Id::PodReplace
        | Id::PodReplaceCancel
        | Id::PodReset
        | Id::AgentList
        | Id::VolumeList
        | Id::AgentDrain
        | Id::AgentMayDelete
        | Id::Endpoints
        | Id::Endpoint
        | Id::TlsStatus
        | Id::TlsAuthority
        | Id::BackupList
        | Id::BackupShow
        | Id::BackupAccept
        | Id::BackupPin
        | Id::BackupUnpin
        | Id::ConfigList
        | Id::ConfigShow
        | Id::ConfigTarget
        | Id::ConfigTargetId
        | Id::ConfigDiff
        | Id::UpdateStatus
        | Id::UpdatePause
        | Id::UpdateResume
        | Id::UpdateForceComplete
        | Id::UpdateForceRestart
        | Id::Defragment
        | Id::DefragmentFreeSpace
        | Id::DebugPodPause
        | Id::DebugPodResume
        | Id::DebugStateFrameworkId
        | Id::DebugStateProperties
        | Id::DebugStateProperty
        | Id::DebugDismissMigration
        | Id::StateKept
        | Id::DebugOffers
        | Id::DebugPlans
        | Id::DebugTaskStatuses => plain::run(&client()?, given, &waiting, output).await,
    }
}

async fn show_health(client: &Client, output: &Output) -> Result<(), Failure> {
    let report = health::judge(&client.read(&status_request()).await?);
    output.data(&report, |report| health::drawn(report, output.paint))?;
    match report.healthy {
        true => Ok(()),
        false => Err(Failure::NotHealthy),
    }
}

/// Changes the options of the service. `named` repeats how the service was named.
async fn change_options(
    client: &Client,
    given: &Given,
    call: &Call,
    named: Option<String>,
    mut waiting: Waiting,
    output: &Output,
) -> Result<(), Failure> {
    if let Some(service) = client.dcos_service() {
        let typed = call.typed() + &named.unwrap_or_default();
        cosmos::update(client, service, given, &typed, output, &mut waiting).await?;
    } else {
        let answer = client.ask(&update::request(given)?).await?;
        waiting.operation =
            answer
                .parse()
                .ok()
                .map(|change: TargetChange| Operation::Update {
                    options: update::changed_options(&change),
                    target_id: change.target_id,
                });
        output.answer(&answer, |change| {
            update::told(
                &change,
                &update::started(given, &call.typed()),
                output.paint,
            )
        })?;
    }
    match given.is_set(arg::WAIT) {
        true => wait::until_complete(client, &waiting).await,
        false => Ok(()),
    }
}

async fn describe(client: &Client, all: bool, output: &Output) -> Result<(), Failure> {
    let request = Request::get(&["v1", "configurations", "target", "options"]);
    if let Some(service) = client.dcos_service()
        && let Ok(known) = cosmos::describe(client, service).await
        && let Some(set) = known.user_provided_options
    {
        let mut shown = known.resolved_options.filter(|_| all).unwrap_or(set);
        // The package has no defaults for these.
        if all && let Ok(current) = client.read::<ConfigurationOptions>(&request).await {
            for (section, key) in etcd_config::option_table()
                .filter(|row| !row.has_package_default())
                .filter_map(|row| row.name.split_once('.'))
            {
                let value = &current.options[section][key];
                let file = serde_json::json!({section: {key: value}});
                shown = etcd_config::merged(etcd_config::for_package(&file), &shown);
            }
            // DC/OS does not know the role that the scheduler has taken from its group.
            if let Some(role) = current.options["service"]["role"].as_str() {
                shown = etcd_config::merged(
                    shown,
                    &serde_json::json!({"service": {"role": role}}),
                );
            }
        }
        cosmos::hide_passwords(&mut shown);
        return output.print(&pretty(&shown)?);
    }
    let options: ConfigurationOptions = client.read(&request).await?;
    let shown = options.given.filter(|_| !all).unwrap_or(options.options);
    output.print(&pretty(&shown)?)
}

async fn package_versions(client: &Client, output: &Output) -> Result<(), Failure> {
    let Some(service) = client.dcos_service() else {
        return Err(Failure::Usage(
            "Only services that DC/OS installed have package versions.".to_owned(),
        ));
    };
    output.print(&cosmos::versions(&cosmos::describe(client, service).await?))
}

/// Asks before everything is deleted. Scripts go on as they did before there was a question.
fn agree_to_uninstall(given: &Given) -> Result<(), Failure> {
    if given.is_set(arg::YES) || !terminal::can_ask() {
        return Ok(());
    }
    let service = given.required(arg::SERVICE);
    let loses = format!(
        "All members of {service} stop, and their data is deleted. This cannot be cancelled.\n\
         To keep the data, run `backup save FILE` first."
    );
    terminal::confirm(&loses, &format!("Uninstall {service}?"))
}
