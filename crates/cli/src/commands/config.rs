//! `config`: the stored configurations of the service.

use clap::Subcommand;
use etcd_api::requests::configurations::{
    DiffConfigurations, GetConfiguration, GetTarget, GetTargetId, ListConfigurations,
};

use super::{Context, update};
use crate::failure::Failure;

#[derive(Debug, Subcommand)]
pub(crate) enum ConfigCommand {
    List(ListConfigurations),
    Show(GetConfiguration),
    Target(GetTarget),
    #[command(name = "target_id", alias = "target-id")]
    TargetId(GetTargetId),
    Diff(DiffConfigurations),
}

pub(super) async fn run(
    command: ConfigCommand,
    context: &Context<'_>,
) -> Result<(), Failure> {
    match command {
        ConfigCommand::List(request) => context.show_json(&request).await,
        ConfigCommand::Show(request) => context.show_json(&request).await,
        ConfigCommand::Target(request) => context.show_json(&request).await,
        ConfigCommand::TargetId(request) => context.show_json(&request).await,
        ConfigCommand::Diff(request) => {
            let shown = context.show(&request, |diff| match &diff.changes[..] {
                [] => "The two configurations are the same.".to_owned(),
                changes => update::changes(changes, context.output.paint),
            });
            shown.await
        }
    }
}
