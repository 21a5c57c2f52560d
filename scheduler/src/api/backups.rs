//! `/v1/backups`: backups in the store.

mod restore_disks;
mod upload;

use std::io::Write;
use std::time::Duration;

use axum::body::Body;
use axum::extract::{Extension, State};
use axum::http::{HeaderMap, StatusCode, Version, header};
use axum::response::IntoResponse;
use bytes::Bytes;
use etcd_api::backups::RestoreCheck;
use etcd_api::backups::{Backup, BackupVerified};
use etcd_api::requests::backups::{
    AcceptBackup, ArchiveFormat, CreateBackup, DeleteBackup, DownloadBackup, GetBackup,
    ImportBackup, ListBackups, PinBackup, UnpinBackup, VerifyBackup,
};
use etcd_api::requests::plan_starts::Restore;
use etcd_api::requests::restores::CheckRestore;
use etcd_backup::StoreError;
use etcd_backup::checked_stream::hold_back_last_chunk;
use etcd_backup::unpacking::Unpacker;
use etcd_planner::changes::restore::disk_space::RestoreFlags;
use futures_util::stream::BoxStream;
use futures_util::{StreamExt, TryStreamExt, stream};
use tracing::info;

use super::backup_previews;
use super::jobs;
use super::refusal::{Answer, Refusal, Refused};
use super::routes::Routes;
use super::{ApiState, Authorized, answer, asking, download, plan_starts};
use etcd_backup_service::{CheckedBackup, RestoreChoices};

use crate::state::commands::{Actor, Command};
use etcd_backup_service::BackupError;
use etcd_planner::status::volumes::Row;

pub(crate) fn routes() -> Routes {
    Routes::new()
        .add(list)
        .add(create)
        .add(show)
        .add(delete)
        .add(import)
        .add(check)
        .add(accept)
        .add(pin)
        .add(unpin)
        .add(verify)
        .add(download_backup)
}

async fn list(_: Authorized<ListBackups>, State(state): State<ApiState>) -> Answer {
    Ok(answer::ok(&state.backups.list().await?))
}

/// Whether a terminal may break the line at this character, or show the following text in another direction.
fn changes_layout(character: char) -> bool {
    let is_separator = matches!(character, '\u{2028}' | '\u{2029}');
    let is_bidi_control = matches!(character, '\u{061c}' | '\u{200e}' | '\u{200f}' | '\u{202a}'..='\u{202e}' | '\u{2066}'..='\u{2069}');
    character.is_control() || is_separator || is_bidi_control
}

/// Each listing holds all labels in memory, and prints them in a table.
fn validate_label(label: &str) -> Result<(), &'static str> {
    if label.chars().count() > 200 || label.contains(changes_layout) {
        return Err(
            "a label is one line of at most 200 characters, without control characters",
        );
    }
    Ok(())
}

async fn create(
    Authorized(request): Authorized<CreateBackup>,
    State(state): State<ApiState>,
    Extension(by): Extension<Actor>,
) -> Answer {
    let label = request.label.filter(|label| !label.is_empty());
    if let Some(label) = &label {
        validate_label(label).map_err(Refused::bad_request)?;
    }
    state.require_not_stopped()?;
    if request.dry_run {
        return backup_previews::create(&state, &by, label);
    }
    start_backup(&state, by, label).await
}

/// Starts a backup, and stores its operation.
pub(crate) async fn start_backup(
    state: &ApiState,
    by: Actor,
    label: Option<String>,
) -> Answer {
    let running = state.create_backup(&by, label).await?;
    state.backups.persist().await;
    let response = answer::json(StatusCode::ACCEPTED, &running.backup);
    let request = format!("take backup {}", running.backup.id);
    let work = async {
        running
            .result()
            .await
            .map(drop)
            .map_err(|error| error.to_string())
    };
    Ok(jobs::track_in_progress(state, by, request, work, response).await)
}

/// Warns that a member's volume keeps the data of this backup only as long as the backup is pinned.
pub(super) fn spare_copy_note(state: &ApiState, id: &str) -> Option<String> {
    if !state.has_temporary_sandbox() || state.backups.facts().options().store.is_some() {
        return None;
    }
    let published = state.published();
    let keeps_it = |row: &&Row| {
        let mut copies = row.volume.contents().copies.iter();
        copies.any(|copy| copy.backup_id().is_some_and(|backup| backup == id))
    };
    let pod = published
        .volumes
        .iter()
        .filter(keeps_it)
        .find_map(|row| row.slot)?;
    Some(format!(
        "The volume of {pod} has a second copy of this data, since the backup is only in the scheduler's sandbox. That copy is \
         deleted when the backup is unpinned or deleted."
    ))
}

async fn show(
    Authorized(GetBackup { id }): Authorized<GetBackup>,
    State(state): State<ApiState>,
) -> Answer {
    let mut backup = state.backups.show(&id).await?;
    backup.notes.extend(spare_copy_note(&state, &backup.id));
    Ok(answer::ok(&backup))
}

async fn delete(
    Authorized(DeleteBackup { id }): Authorized<DeleteBackup>,
    State(state): State<ApiState>,
    Extension(by): Extension<Actor>,
) -> Answer {
    let backup = state.backups.delete(&id).await?;
    info!(%by, id = backup.id, "deleted a backup");
    let request = format!("delete backup {}", backup.id);
    Ok(jobs::record_completed(&state, by, request, answer::ok(&backup)).await)
}

async fn verify(
    Authorized(VerifyBackup { id, dry_run }): Authorized<VerifyBackup>,
    State(state): State<ApiState>,
    Extension(by): Extension<Actor>,
) -> Answer {
    if dry_run {
        return backup_previews::verify(&state, &id).await;
    }
    let backup = state.backups.verify(&id).await?;
    let response = answer::json(StatusCode::ACCEPTED, &backup);
    let request = format!("verify backup {}", backup.id);
    let work = verification_result(state.clone(), backup);
    Ok(jobs::track_in_progress(&state, by, request, work, response).await)
}

/// The verification's own deadlines bound this wait.
async fn verification_result(state: ApiState, begun: Backup) -> Result<(), String> {
    loop {
        let shown = state.backups.show(&begun.id).await;
        let backup = shown.map_err(|error| error.to_string())?;
        if !backup.is_being_verified {
            return match backup.verified {
                Some(BackupVerified {
                    error: Some(damage),
                    ..
                }) => Err(damage),
                Some(_) if backup.verified != begun.verified => Ok(()),
                _ => Err(backup
                    .verification_failure
                    .unwrap_or_else(|| "it has ended without a result".to_owned())),
            };
        }
        tokio::time::sleep(Duration::from_secs(1)).await;
    }
}

async fn accept(
    Authorized(AcceptBackup { id, dry_run }): Authorized<AcceptBackup>,
    State(state): State<ApiState>,
    Extension(by): Extension<Actor>,
) -> Answer {
    if dry_run {
        return backup_previews::accept(&state, &id).await;
    }
    let backup = state.backups.accept(&id).await?;
    info!(%by, id = backup.id, "accepted a backup");
    let request = format!("accept backup {}", backup.id);
    Ok(jobs::record_completed(&state, by, request, answer::ok(&backup)).await)
}

fn parse_pin_duration(text: &str) -> Result<Duration, String> {
    const LONGEST: Duration = Duration::from_secs(100 * 366 * 24 * 3600);
    match humantime::parse_duration(text) {
        Ok(duration) if (Duration::from_secs(1)..=LONGEST).contains(&duration) => {
            Ok(duration)
        }
        _ => Err(format!(
            "{text:?} is no time from 1s to 100y. Give one with its unit, such as 36h or 30d"
        )),
    }
}

async fn pin(
    Authorized(PinBackup {
        id,
        duration,
        dry_run,
    }): Authorized<PinBackup>,
    State(state): State<ApiState>,
    Extension(by): Extension<Actor>,
) -> Answer {
    let duration = duration.as_deref().map(parse_pin_duration);
    let duration = duration.transpose().map_err(Refused::bad_request)?;
    if dry_run {
        return backup_previews::pin(&state, &id, duration).await;
    }
    let backup = state.backups.pin(&id, duration).await?;
    info!(%by, id = backup.id, "pinned a backup");
    let request = format!("pin backup {}", backup.id);
    Ok(jobs::record_completed(&state, by, request, answer::ok(&backup)).await)
}

async fn unpin(
    Authorized(UnpinBackup { id, dry_run }): Authorized<UnpinBackup>,
    State(state): State<ApiState>,
    Extension(by): Extension<Actor>,
) -> Answer {
    if dry_run {
        return backup_previews::unpin(&state, &id).await;
    }
    let mut backup = state.backups.unpin(&id).await?;
    backup.notes.extend(spare_copy_note(&state, &backup.id));
    info!(%by, id = backup.id, "unpinned a backup");
    let request = format!("unpin backup {}", backup.id);
    Ok(jobs::record_completed(&state, by, request, answer::ok(&backup)).await)
}

/// The checks of a restore, with its parameters. Without `backup`, the body is the snapshot.
async fn check(
    Authorized(request): Authorized<CheckRestore>,
    State(state): State<ApiState>,
    Extension(by): Extension<Actor>,
    body: Body,
) -> Answer {
    Ok(answer::ok(&check_restore(&state, by, request, body).await?))
}

/// Makes the checks of a real restore, on a stored backup or else on the upload in `body`.
pub(crate) async fn check_restore(
    state: &ApiState,
    by: Actor,
    request: CheckRestore,
    body: Body,
) -> Result<RestoreCheck, Refused> {
    let backups = &state.backups;
    let asked_at = crate::state::clock::now();
    let mut source = None;
    let choices = RestoreChoices {
        users: request.users,
        has_chosen_leases: request.drop_leased_keys || request.with_leased,
    };
    let checked = if let Some(id) = &request.backup {
        let CheckedBackup {
            manifest, users, ..
        } = backups.check_restore(id, choices).await?;
        source = Some(manifest.id);
        RestoreCheck {
            etcd_version: manifest.etcd_version,
            database_bytes: manifest.database_bytes,
            contents: None,
            remarks: None,
            running: Vec::new(),
            users,
        }
    } else {
        upload::receive(body, None, |upload| {
            Box::pin(backups.check_upload(upload, choices))
        })
        .await?
    };
    // An upload has no ID, which a preview does not need.
    let command = plan_starts::restore(&Restore {
        backup: request.backup.unwrap_or_default(),
        delete_old_data: request.delete_old_data,
        without_saving_present_data: request.without_saving_present_data,
        drop_leased_keys: request.drop_leased_keys,
        with_leased: request.with_leased,
        users: request.users,
        fenced: request.fenced,
    })
    .map_err(Refused::bad_request)?;
    let (mut remarks, running) =
        asking::preview_in_parts(state, by, command.clone()).await?;
    if let Command::Restore {
        deletes_old,
        without_saving,
        ref fenced,
        ..
    } = command
    {
        let flags = RestoreFlags {
            fenced,
            deletes_old,
            without_saving,
        };
        restore_disks::check(&state.published, asked_at, checked.database_bytes, flags)
            .await
            .map_err(|why| Refusal::NotNow(format!("Cannot restore data: {why}")))?;
        if !without_saving
            && let Some(warning) = backups
                .check_can_save(source.as_deref(), deletes_old)
                .await?
        {
            remarks = Some(match remarks {
                Some(remarks) => format!("{remarks} {warning}"),
                None => warning,
            });
        }
    }
    Ok(RestoreCheck {
        remarks,
        running,
        ..checked
    })
}

async fn import(
    Authorized(request): Authorized<ImportBackup>,
    State(state): State<ApiState>,
    Extension(by): Extension<Actor>,
    body: Body,
) -> Answer {
    let name = by.to_string();
    let import =
        |upload| Box::pin(state.backups.import(upload, &name, request.plain_copy));
    let backup = upload::receive(body, request.bytes, import).await?;
    let request = format!("import backup {}", backup.id);
    Ok(jobs::record_completed(&state, by, request, answer::ok(&backup)).await)
}

async fn download_backup(
    Authorized(request): Authorized<DownloadBackup>,
    State(state): State<ApiState>,
    version: Version,
    headers: HeaderMap,
) -> Answer {
    archive(&state, request, version, &headers).await
}

pub(crate) async fn archive(
    state: &ApiState,
    DownloadBackup { id, format }: DownloadBackup,
    version: Version,
    request_headers: &HeaderMap,
) -> Answer {
    let format = format.unwrap_or(ArchiveFormat::TarGz);
    let manifest = state.backups.find_archive(&id).await?;
    let read = |from| state.backups.read_archive(&manifest, from);
    let name = format!(
        "attachment; filename=\"etcd-{}.{}\"",
        manifest.id,
        format.extension()
    );
    let headers = [
        (header::CONTENT_TYPE, "application/octet-stream".to_owned()),
        (header::CACHE_CONTROL, "no-store".to_owned()),
        (header::CONTENT_DISPOSITION, name),
    ];
    let sized = |length: u64| [(header::CONTENT_LENGTH, length.to_string())];
    if format == ArchiveFormat::DbZst && version == Version::HTTP_10 {
        // Without chunks, the response needs a length, and only a first pass can tell it.
        let length = length_of(compressed(unpacked(read(0).await?))).await?;
        let pieces =
            download::fail_beyond_length(length, compressed(unpacked(read(0).await?)));
        let body = Body::from_stream(hold_back_last_chunk(pieces.err_into().boxed()));
        return Ok((headers, sized(length), body).into_response());
    }
    if format == ArchiveFormat::DbZst {
        let body = Body::from_stream(compressed(unpacked(read(0).await?)));
        return Ok((headers, body).into_response());
    }
    if format == ArchiveFormat::Db {
        let body = Body::from_stream(unpacked(read(0).await?));
        return Ok((headers, sized(manifest.database_bytes), body).into_response());
    }
    let length = manifest.archive_bytes;
    let etag = format!("\"{}\"", manifest.archive_sha256);
    // `latest` or a time may have meant another archive before, and `curl -C -` sends no `If-Range`.
    let from = if id == manifest.id {
        download::resume_offset(request_headers, &etag)
    } else {
        0
    };
    if from > 0 && from >= length {
        let range = [(header::CONTENT_RANGE, format!("bytes */{length}"))];
        return Ok((range, Refusal::RangeBeyondEnd(length)).into_response());
    }
    let body = Body::from_stream(read(from).await?);
    let headers = (headers, [(header::ETAG, etag)], sized(length - from));
    if from == 0 {
        return Ok((headers, body).into_response());
    }
    let range = format!("bytes {from}-{}/{length}", length - 1);
    let range = [(header::CONTENT_RANGE, range)];
    Ok((StatusCode::PARTIAL_CONTENT, headers, range, body).into_response())
}

async fn length_of(mut snapshot: Snapshot) -> Result<u64, BackupError> {
    let mut length = 0;
    while let Some(piece) = snapshot.try_next().await? {
        length += piece.len() as u64;
        // Compression takes CPU time, and the probes share this thread.
        tokio::task::yield_now().await;
    }
    Ok(length)
}

/// The snapshot out of an archive.
pub(crate) fn unpacked(
    archive: BoxStream<'static, Result<Bytes, StoreError>>,
) -> Snapshot {
    let begin = (archive, Some(Unpacker::default()));
    let pieces = stream::try_unfold(begin, async |(mut archive, unpacker)| {
        let Some(mut unpacker) = unpacker else {
            return Ok(None);
        };
        Ok(match archive.try_next().await? {
            Some(piece) => Some((unpacker.unpack(&piece)?, (archive, Some(unpacker)))),
            None => Some((unpacker.finish()?, (archive, None))),
        })
    });
    hold_back_last_chunk(pieces.boxed())
}

pub(crate) type Snapshot = BoxStream<'static, Result<Vec<u8>, StoreError>>;

/// The snapshot, compressed with zstd.
fn compressed(snapshot: Snapshot) -> Snapshot {
    let begin = (snapshot, None, true);
    let pieces = stream::try_unfold(begin, async |(mut snapshot, encoder, goes_on)| {
        if !goes_on {
            return Ok(None);
        }
        let mut encoder = match encoder {
            Some(encoder) => encoder,
            None => {
                let mut encoder = zstd::stream::write::Encoder::new(Vec::new(), 0)?;
                encoder.include_checksum(true)?;
                encoder
            }
        };
        Ok(match snapshot.try_next().await? {
            Some(piece) => {
                encoder.write_all(&piece)?;
                let ready = std::mem::take(encoder.get_mut());
                Some((ready, (snapshot, Some(encoder), true)))
            }
            None => Some((encoder.finish()?, (snapshot, None, false))),
        })
    });
    pieces.boxed()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_label_is_one_line_in_one_direction() {
        for label in [
            "before the upgrade",
            "vor dem Umzug, größer",
            "לפני השדרוג",
            "👩\u{200d}💻",
        ] {
            assert_eq!(validate_label(label), Ok(()), "{label}");
        }
        for label in [
            "a\nb",
            "a\u{1b}[2J",
            "a\u{2028}b",
            "a\u{202e}b",
            "a\u{2066}b",
        ] {
            assert!(validate_label(label).is_err(), "{label:?}");
        }
    }
}
