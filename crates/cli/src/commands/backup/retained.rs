//! `backup create --retained`: saves the retained volumes of a pod, and prints the results that the scheduler reports.

use etcd_api::requests::agents::{ListRetainedVolumes, SaveRetainedVolumes};
use etcd_api::retained_volumes::{RetainedVolume, VolumeState};

use crate::client::Client;
use crate::commands::wait::{self, PollResult, WaitSettings};
use crate::commands::{Context, accepted};
use crate::failure::Failure;
use crate::output::progress::Row;
use crate::output::{Output, one_line};
use etcd_api::Message;

const STILL_SAVING_MESSAGE: &str =
    "the scheduler continues to save the volume. See `status`";

/// Whether all retained volumes have been saved already. The scheduler would refuse another request
/// as having nothing to do, so the CLI reports the earlier result instead.
fn are_saved(volumes: &[RetainedVolume]) -> bool {
    let mut states = volumes.iter().map(|volume| volume.state);
    states.clone().any(|state| state == VolumeState::Saved)
        && states.all(|state| matches!(state, VolumeState::Saved | VolumeState::Released))
}

pub(super) async fn preview(pod: String, context: &Context<'_>) -> Result<(), Failure> {
    let retained = context
        .client()?
        .call(&ListRetainedVolumes { pod: pod.clone() })
        .await?;
    if are_saved(&retained.volumes) {
        let message = format!(
            "The retained volumes of {pod} are saved already, so nothing would change."
        );
        return context.output.dry_run(&Message { message }, |preview| {
            accepted::dry_run_text(&preview.message)
        });
    }
    accepted::send_dry_run(&SaveRetainedVolumes { pod, dry_run: true }, context).await
}

pub(crate) async fn save(
    client: &Client,
    pod: &str,
    wait_settings: &WaitSettings,
    output: &Output,
) -> Result<(), Failure> {
    let list = ListRetainedVolumes {
        pod: pod.to_owned(),
    };
    let before = client.call(&list).await?;
    if !are_saved(&before.volumes) {
        client
            .call(&SaveRetainedVolumes {
                pod: pod.to_owned(),
                dry_run: false,
            })
            .await?;
    }

    let polling = client.for_polling();
    let mut after = Vec::new();
    wait::until(wait_settings, STILL_SAVING_MESSAGE, async || {
        let polled = polling.call(&list).await?;
        let in_progress = polled.volumes.iter().filter(|volume| {
            matches!(volume.state, VolumeState::Reading | VolumeState::Saving)
        });
        let rows: Vec<Row> = in_progress
            .map(|volume| progress_row(pod, volume))
            .collect();
        after = merge(std::mem::take(&mut after), polled.volumes);
        Ok(if rows.is_empty() {
            PollResult::Done(())
        } else {
            PollResult::Pending(rows)
        })
    })
    .await?;

    let lines = result_lines(pod, &before.volumes, &after).map_err(Failure::NotDone)?;
    let mut backups = Vec::new();
    for backup in after.iter().flat_map(|volume| &volume.backups) {
        backups.push(super::get(client, &backup.id).await?);
    }
    output.data(&backups, |_| lines.join("\n"))
}

/// Merges the latest poll of the volumes with the earlier results. A volume that was released after
/// it had been saved, or found empty, keeps that result while other volumes are still being saved.
fn merge(
    earlier: Vec<RetainedVolume>,
    mut latest: Vec<RetainedVolume>,
) -> Vec<RetainedVolume> {
    latest.retain(|volume| volume.state != VolumeState::Released);
    for volume in earlier {
        let is_done = matches!(volume.state, VolumeState::Saved | VolumeState::Empty);
        let mut retained = latest.iter().map(|other| &other.reservation_id);
        if is_done && retained.all(|id| *id != volume.reservation_id) {
            latest.push(volume);
        }
    }
    latest
}

fn progress_row(pod: &str, volume: &RetainedVolume) -> Row {
    let detail = one_line(volume.detail.as_deref().unwrap_or_default());
    Row::working(
        pod,
        "saving",
        &format!("the volume on {}: {detail}", volume.host),
    )
}

/// Returns a line of output for the result of each volume. Returns an error unless every volume
/// that the pod had is reported as saved or empty.
fn result_lines(
    pod: &str,
    before: &[RetainedVolume],
    after: &[RetainedVolume],
) -> Result<Vec<String>, String> {
    let (mut done, mut not_done) = (Vec::new(), Vec::new());
    for volume in before
        .iter()
        .filter(|volume| volume.state != VolumeState::Released)
    {
        let name = format!("volume of {pod} on {}", volume.host);
        let current = after
            .iter()
            .find(|other| other.reservation_id == volume.reservation_id);
        match current.map(|current| (current.state, current)) {
            Some((VolumeState::Saved, current)) => {
                for backup in &current.backups {
                    done.push(describe_backup(&backup.id, backup.is_database_only));
                }
            }
            Some((VolumeState::Empty, _)) => {
                done.push(format!("The {name} was read, and has no data that needs a backup."));
            }
            Some((VolumeState::Failed, current)) => {
                let cause = current.detail.as_deref().unwrap_or_default().trim_end_matches('.');
                not_done.push(format!("the {name} is not saved: {cause}. It is kept"));
            }
            Some((VolumeState::Released, _)) | None => not_done.push(format!(
                "the {name} is no longer retained, and its save has no result. See `backup list`"
            )),
            Some(_) => not_done.push(format!("the {name} is not saved. `status` says why")),
        }
    }
    if done.is_empty() && not_done.is_empty() {
        not_done.push(format!(
            "the scheduler reports no result for {pod}. See `status`"
        ));
    }
    if not_done.is_empty() {
        return Ok(done);
    }
    let mut lines = vec![not_done.join("; ")];
    lines.extend(done);
    Err(lines.join("\n"))
}

fn describe_backup(id: &str, is_database_only: bool) -> String {
    let caveat = if is_database_only {
        " It has the database alone, without the WAL, so it may lack the member's last writes."
    } else {
        ""
    };
    format!("Saved as backup {id}.{caveat} Compare it with `backup diff {id} now`.")
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn volume(reservation: &str, state: &str) -> RetainedVolume {
        let backups = json!([{"id": "b", "is_database_only": true}]);
        let fields = json!({
            "host": "h", "reservation_id": reservation, "state": state, "detail": "the store is full", "backups": backups,
        });
        serde_json::from_value(fields).unwrap()
    }

    #[test]
    fn only_saved_and_empty_are_a_success() {
        let before = [volume("r", "unread")];
        for (state, expected) in [
            ("saved", Ok("Saved as backup b. It has the database alone")),
            ("empty", Ok("was read, and has no data")),
            ("failed", Err("not saved: the store is full")),
            ("unread", Err("not saved")),
            ("released", Err("no result")),
            ("of_a_later_release", Err("not saved")),
        ] {
            let result = result_lines("etcd-1", &before, &[volume("r", state)]);
            assert_eq!(result.is_ok(), expected.is_ok(), "{state}");
            let text = result.map_or_else(|error| error, |lines| lines.concat());
            assert!(
                text.contains(expected.unwrap_or_else(|words| words)),
                "{text}"
            );
        }
        assert!(result_lines("etcd-1", &before, &[]).is_err());
        assert!(result_lines("etcd-1", &[], &[]).is_err());
    }

    #[test]
    fn only_the_deletion_of_a_volume_keeps_its_earlier_result() {
        let before = [volume("r", "unread")];
        for (earlier, now, is_success) in [
            ("saved", None, true),
            ("saved", Some("released"), true),
            ("saved", Some("failed"), false),
            ("saving", None, false),
        ] {
            let listed = now.map(|state| volume("r", state)).into_iter().collect();
            let after = merge(vec![volume("r", earlier)], listed);
            let result = result_lines("etcd-1", &before, &after);
            assert_eq!(result.is_ok(), is_success, "{earlier}, then {now:?}");
        }
    }

    #[test]
    fn one_saved_volume_does_not_excuse_another() {
        let before = [volume("r", "unread"), volume("s", "unread")];
        let after = [volume("r", "saved"), volume("s", "unread")];
        let error = result_lines("etcd-1", &before, &after).unwrap_err();
        assert!(error.contains("not saved") && error.contains("Saved as backup b"));
    }
}
