//! `endpoints`: shows the addresses that clients connect to. `--watch` prints one line for each
//! change, for scripts and templates.

use std::time::Duration;

use clap::Args;
use etcd_api::requests::parse_name;
use etcd_api::requests::service::{GetEndpoint, ListEndpoints};

use super::{Context, health, status};
use crate::failure::Failure;
use crate::output::one_line;

const POLL_INTERVAL: Duration = Duration::from_secs(1);
const NOT_FOUND: u16 = 404;

#[derive(Debug, Args)]
pub(crate) struct EndpointsArgs {
    #[command(flatten)]
    request: ListEndpoints,
    /// The endpoint: api. Without it, the names are listed.
    #[arg(value_name = "ENDPOINT", value_parser = parse_name)]
    name: Option<String>,
    /// Print the addresses as one comma-separated line, and again after each change. With --json, each line is the whole
    /// endpoint.
    #[arg(long, requires = "name")]
    watch: bool,
}

pub(super) async fn run(
    args: EndpointsArgs,
    context: &Context<'_>,
) -> Result<(), Failure> {
    let Some(name) = args.name else {
        return context.show_json(&args.request).await;
    };
    match name.as_str() {
        // Accept `endpoint health` and `endpoint status`, as etcdctl does.
        "health" => health::show(context).await,
        "status" if args.watch => status::watch(&context.client()?, context.output).await,
        "status" => status::show(&context.client()?, context.output).await,
        _ if args.watch => watch(&GetEndpoint { name }, context).await,
        _ => context.show_json(&GetEndpoint { name }).await,
    }
}

/// Prints the endpoint's addresses whenever they change, until stdout is closed. It never prints an
/// empty list, which would remove all backends from a load balancer that is configured from the
/// output.
async fn watch(request: &GetEndpoint, context: &Context<'_>) -> Result<(), Failure> {
    let (mut client, output) = (context.client()?, context.output);
    // A cluster that is being bootstrapped or restored has no endpoint.
    let is_forming = |why: &Failure| {
        request.name == "api"
            && matches!(why, Failure::Refused(it) if it.status == NOT_FOUND && !it.is_wrong_address)
    };
    let (mut last_printed, mut is_waiting) = (String::new(), false);
    while !output.is_closed() {
        match client.call(request).await {
            Ok(mut endpoint) => {
                is_waiting = false;
                // Sort the lists, because the order of the pods changes during a replacement, and
                // that must not count as a change.
                for list in [
                    &mut endpoint.address,
                    &mut endpoint.dns,
                    &mut endpoint.mesos_dns,
                ] {
                    list.sort();
                }
                let line = match output.json {
                    true => serde_json::json!(endpoint).to_string(),
                    false => endpoint.address.join(","),
                };
                if line != last_printed && !endpoint.address.is_empty() {
                    output.print(&line)?;
                    last_printed = line;
                }
            }
            Err(why) if why.may_pass() || is_forming(&why) => {
                // Create a new client, because the CA file may have been replaced. Keep the old
                // client if that fails, as the file may be half written.
                client = context.client().unwrap_or(client);
                if !std::mem::replace(&mut is_waiting, true) {
                    eprintln!("Waiting: {}", one_line(&why.to_string()));
                }
            }
            Err(why) => return Err(why),
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
    Ok(())
}
