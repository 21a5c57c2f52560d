//! `backup create --retained`: saves the retained volumes of a pod, and waits for their backups.

use etcd_api::asks::{Given, arg};
use etcd_api::backups::{Backup, BackupList};
use etcd_api::{Message, ServiceStatus};
use etcd_conditions::{Code, Condition};

use crate::client::Client;
use crate::client::request::{Request, status_request};
use crate::commands::wait::{self, Look, SAME_LOOKS, Waiting};
use crate::failure::Failure;
use crate::output::progress::Row;
use crate::output::{Output, one_line};

pub(crate) async fn save(
    client: &Client,
    pod: &str,
    given: &Given,
    waiting: &Waiting,
    output: &Output,
) -> Result<(), Failure> {
    if given.is_set(arg::VERIFY) {
        let why =
            "--verify does not go with --retained. Run `backup verify ID` afterwards";
        return Err(Failure::Usage(why.to_owned()));
    }
    let before = backups(client).await?;
    let request = Request::post(&["v1", "pod", pod, "retained-volumes", "save"]);
    let _: Message = client.read(&request).await?;

    let polling = client.for_polling();
    let late = "the scheduler continues to save the volume. See `status`";
    // The request shows in the status some milliseconds after its answer.
    let mut idle_looks = 0;
    let status = wait::until(waiting, late, async || {
        let status: ServiceStatus = polling.read(&status_request()).await?;
        let conditions = status.all_conditions();
        let Some(saving) = find(&conditions, pod, Code::SavingReplacedData) else {
            idle_looks += 1;
            drop(conditions);
            return Ok(if idle_looks > SAME_LOOKS {
                Look::Done(status)
            } else {
                Look::Waits(Vec::new())
            });
        };
        idle_looks = 0;
        let failure = conditions
            .iter()
            .find(|other| other.code == Code::UnsavedData);
        let progress = failure.unwrap_or(saving);
        Ok(Look::Waits(vec![Row::working(
            pod,
            "saving",
            &one_line(&progress.cause),
        )]))
    })
    .await?;

    let mut added = backups(client).await?;
    added.retain(|backup| {
        let is_of_pod = backup
            .content
            .as_ref()
            .is_some_and(|content| content.pod == pod);
        is_of_pod && before.iter().all(|earlier| earlier.id != backup.id)
    });
    if let Some(unread) = find(&status.all_conditions(), pod, Code::VolumeUnread) {
        return Err(Failure::NotDone(format!(
            "not all data of {pod} is saved: {unread}"
        )));
    }
    output.data(&added, |added| describe(pod, added))
}

async fn backups(client: &Client) -> Result<Vec<Backup>, Failure> {
    let list: BackupList = client.read(&Request::get(&["v1", "backups"])).await?;
    Ok(list.backups)
}

fn find<'c>(conditions: &'c [Condition], pod: &str, code: Code) -> Option<&'c Condition> {
    conditions.iter().find(|condition| {
        condition.code == code
            && condition.pod().is_some_and(|own| own.to_string() == pod)
    })
}

fn describe(pod: &str, added: &[Backup]) -> String {
    if added.is_empty() {
        return format!(
            "The retained volumes of {pod} have no data that needs a backup."
        );
    }
    let lines = added.iter().map(|backup| {
        let id = &backup.id;
        format!("Saved as backup {id}. Compare it with `backup diff {id} now`.")
    });
    lines.collect::<Vec<_>>().join("\n")
}
