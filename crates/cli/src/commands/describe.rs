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
        && let Ok(known) = cosmos::describe(client, service).await
        && let Some(set) = known.user_provided_options
    {
        let mut shown = match known.resolved_options {
            Some(resolved) if all => resolved,
            _ => set,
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
                shown = etcd_config::merged(etcd_config::for_package(&file), &shown);
            }
            // Take the role from the scheduler too. DC/OS does not know the role that the scheduler
            // has inherited from its Marathon group.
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
    let options = client.call(request).await?;
    let shown = match options.given {
        Some(given) if !all => given,
        _ => options.options,
    };
    output.print(&pretty(&shown)?)
}
