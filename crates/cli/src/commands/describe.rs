//! `describe`: the options of the service.

use clap::Args;
use etcd_api::requests::configurations::GetOptions;

use super::cosmos;
use crate::client::Client;
use crate::failure::Failure;
use crate::output::{Output, pretty};

#[derive(Debug, Args)]
pub(crate) struct DescribeArgs {
    #[command(flatten)]
    request: GetOptions,
    /// Show all options, also those with default values.
    #[arg(long)]
    all: bool,
}

pub(super) async fn run(
    client: &Client,
    args: &DescribeArgs,
    output: &Output,
) -> Result<(), Failure> {
    let (request, all) = (&args.request, args.all);
    if let Some(service) = client.dcos_service()
        && let Ok(description) = cosmos::describe(client, service).await
        && let Some(user_options) = description.user_provided_options
    {
        let mut printed = match description.resolved_options {
            Some(resolved) if all => resolved,
            _ => user_options,
        };
        // Cosmos omits the options that have no default in the package, so take their values from
        // the scheduler.
        if all && let Ok(current) = client.call(request).await {
            for (section, key) in etcd_config::option_table()
                .filter(|row| !row.has_package_default())
                .filter_map(|row| row.name.split_once('.'))
            {
                let value = &current.options[section][key];
                let file = serde_json::json!({section: {key: value}});
                printed =
                    etcd_config::merged(etcd_config::to_package_format(&file), &printed);
            }
            // Take the role from the scheduler too. DC/OS does not know the role that the scheduler
            // has inherited from its Marathon group.
            if let Some(role) = current.options["service"]["role"].as_str() {
                printed = etcd_config::merged(
                    printed,
                    &serde_json::json!({"service": {"role": role}}),
                );
            }
        }
        cosmos::hide_passwords(&mut printed);
        return output.print(&pretty(&printed)?);
    }
    let options = client.call(request).await?;
    let printed = match options.given {
        Some(given) if !all => given,
        _ => options.options,
    };
    output.print(&pretty(&printed)?)
}
