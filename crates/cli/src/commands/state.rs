//! `state restore` and `state ignore`.

use etcd_api::asks::{Given, arg};
use etcd_api::state_copy::StateRestore;

use super::plain;
use super::wait::{self, Waiting};
use crate::client::Client;
use crate::client::request::Request;
use crate::failure::Failure;
use crate::output::{Output, terminal, utc};

pub(crate) async fn restore(
    client: &Client,
    given: &Given,
    waiting: &Waiting,
    output: &Output,
) -> Result<(), Failure> {
    let preview: StateRestore = client
        .read(&Request::of(given).with("dry_run", Some(true)))
        .await?;
    if given.is_set(arg::DRY_RUN) {
        output.dry_run(&preview, format)?;
        eprintln!("Dry run: nothing was changed.");
        return Ok(());
    }
    output.data(&preview, format)?;
    if !given.is_set(arg::YES) {
        terminal::confirm("", "Restore this copy?")?;
    }
    client
        .ask(&Request::of(given).with("id", Some(&preview.id)))
        .await?;
    eprintln!(
        "Restored. The scheduler adopts the members that are left, or else starts a new cluster: from \
         backup.restore_from if that is set, and otherwise an empty one."
    );
    if given.is_set(arg::WAIT) {
        wait::recovery::until_healthy(client, waiting).await?;
    }
    Ok(())
}

pub(crate) async fn ignore(
    client: &Client,
    given: &Given,
    waiting: &Waiting,
    output: &Output,
) -> Result<(), Failure> {
    if !given.is_set(arg::YES) {
        terminal::confirm(
            "New CAs lock out all clients of the earlier installation, and its options are not used.",
            "Start without them?",
        )?;
    }
    plain::run(client, given, waiting, output).await
}

fn format(restore: &StateRestore) -> String {
    let mut lines = vec![format!(
        "Copy {} was saved at {}, on Mesos at {}.",
        restore.id,
        utc::text(restore.saved_at_ms),
        restore.masters.join(",")
    )];
    lines.extend(restore.has_cas.then(|| {
        "It has the CAs, so existing client certificates stay valid.".to_owned()
    }));
    lines.push(
        if restore.changes.is_empty() {
            "It changes no option."
        } else {
            "It changes these options:"
        }
        .to_owned(),
    );
    lines.extend(restore.changes.iter().map(|change| format!("  {change}")));
    lines.extend(
        restore
            .warnings
            .iter()
            .map(|warning| format!("Warning: {warning}")),
    );
    lines.join("\n")
}
