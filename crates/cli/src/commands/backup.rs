//! `backup`: backups in the service's store.

use std::time::{Duration, Instant};

use etcd_api::backup_id::is_recovery_point;
use etcd_api::backups::{Backup, BackupOverview, BackupState, RecoveryRange};
use etcd_api::keys::format_size;
use etcd_api::requests::backups::{
    ArchiveFormat, CreateBackup, DeleteBackup, DownloadBackup, GetBackup, ImportBackup,
    ListBackups,
};
use etcd_api::requests::keys::ListBackupKeys;
use sha2::{Digest, Sha256};

use crate::arguments::flags::{OutputFile, Yes};
use crate::client::request::Request;
use crate::client::{Client, DEPLOYED_WITHIN, TAKEOVER_WITHIN};
use crate::commands::key_lines;
use crate::commands::snapshot::{Part, Sums};
use crate::failure::Failure;
use crate::other_tools;
use crate::output::progress::{Progress, Row};
use crate::output::table::{self, Cell};
use crate::output::terminal::{can_prompt, confirm, show_progress_line};
use crate::output::utc;
use crate::output::{Output, Paint, Tone};

mod arguments;
mod retained;
mod verification;

pub(crate) use arguments::{BackupCommand, run};

/// Between two looks at a backup that is being taken. A small one takes no longer.
const LOOK_AT_COPY_EVERY: Duration = Duration::from_millis(100);
/// Between two looks at anything else.
const LOOK_EVERY: Duration = Duration::from_millis(500);
/// How often a broken download is resumed.
const TRIES: u32 = 5;
/// Two minutes.
const START_ATTEMPTS: u32 = 240;

/// `backup download`, and `backup save`, which takes the backup first.
async fn save(
    client: &Client,
    id: Option<String>,
    to: &OutputFile,
    output: &Output,
) -> Result<(), Failure> {
    let id = match id {
        Some(id) => id,
        None => {
            // Found out before anything is written.
            drop(Part::of(to)?);
            create(
                client,
                &CreateBackup {
                    label: None,
                    dry_run: false,
                },
            )
            .await?
            .id
        }
    };
    let (backup, file) = (download(client, &id, to).await?, &to.file);
    output.data(&backup, |it| {
        format!("Backup {} is in {}.", it.id, file.display())
    })
}

/// Asks first if recovery points depend on the backup. Scripts only get a warning.
async fn delete(
    client: &Client,
    request: &DeleteBackup,
    dry_run: bool,
    yes: Yes,
    output: &Output,
) -> Result<(), Failure> {
    if dry_run {
        let backup = get(client, &request.id).await?;
        let overview = overview(client).await;
        if overview.in_use.contains(&backup.id) {
            let why = format!(
                "backup {} is being restored or verified, and would not be deleted",
                backup.id
            );
            return Err(Failure::NotDone(why));
        }
        let pins = pins_of(&overview, &backup.id) + &notes_of(&backup);
        return output.dry_run(&backup, |backup| {
            let cost = backup
                .deletion_cost
                .as_ref()
                .map_or("No other recovery point depends on it".to_owned(), |cost| {
                    format!("These would no longer be restorable: {cost}")
                });
            format!(
                "Backup {} would be deleted. {cost}.\n{pins}\nDry run: nothing was changed.",
                backup.id
            )
        });
    }
    if can_prompt() && !yes.is_set {
        let backup = get(client, &request.id).await?;
        let mut reasons =
            pins_of(&overview(client).await, &backup.id) + &notes_of(&backup);
        if let Some(cost) = backup.deletion_cost {
            reasons += &format!("These will no longer be restorable: {cost}.");
        }
        if !reasons.is_empty() {
            confirm(reasons.trim_end(), &format!("Delete backup {}?", backup.id))?;
        }
    }
    let answer = client.ask(&Request::of(request)).await?;
    output.answer(&answer, |backup: Backup| {
        if let Some(cost) = backup.deletion_cost {
            eprintln!("warning: no longer restorable: {cost}");
        }
        format!("Backup {} was deleted.", backup.id)
    })
}

/// A store that cannot be listed must not prevent a deletion, which may be its repair.
async fn overview(client: &Client) -> BackupOverview {
    let overview = client.call(&ListBackups {}).await;
    overview.unwrap_or_default()
}

/// One line for each of the scheduler's notes on a backup.
fn notes_of(backup: &Backup) -> String {
    backup
        .notes
        .iter()
        .map(|note| format!("note: {note}\n"))
        .collect()
}

/// One line for each pin of a backup.
fn pins_of(overview: &BackupOverview, id: &str) -> String {
    let pins = overview.pins.iter().filter(|pin| pin.backup == id);
    pins.map(|pin| pin.describe(utc::text) + "\n").collect()
}

/// The result of `backup pin` and `backup unpin`.
pub(crate) fn pins(backup: &Backup) -> String {
    let mut lines: Vec<String> = backup
        .pins
        .iter()
        .map(|pin| pin.describe(utc::text))
        .collect();
    if lines.is_empty() {
        lines.push(format!("{} is not pinned.", backup.id));
    }
    lines.extend(backup.notes.iter().map(|note| format!("note: {note}")));
    lines.join("\n")
}

/// What an ID means. The scheduler's notes on that choice go to stderr.
pub(crate) async fn resolve(client: &Client, id: &str) -> Result<Backup, Failure> {
    let backup = get(client, id).await?;
    backup
        .notes
        .iter()
        .for_each(|note| eprintln!("note: {note}"));
    Ok(backup)
}

/// The same for a restore, which must not take older data while newer data may be recoverable.
pub(crate) async fn resolve_for_restore(
    client: &Client,
    id: &str,
) -> Result<Backup, Failure> {
    let backup = get(client, id).await?;
    if !backup.skips_recoverable_data {
        return Ok(backup);
    }
    let why = format!(
        "was not restored: {} The newest good backup is {1}. To restore it, type `restore {1}`",
        backup.notes.join(" "),
        backup.id
    );
    Err(Failure::NoBackup {
        id: id.to_owned(),
        why,
    })
}

pub(crate) async fn get(client: &Client, id: &str) -> Result<Backup, Failure> {
    client.call(&GetBackup { id: id.to_owned() }).await
}

/// Only counts the keys of a backup.
pub(crate) fn count_request(id: &str) -> Request {
    Request::of(&ListBackupKeys {
        id: id.to_owned(),
        limit: Some(0),
        ..ListBackupKeys::default()
    })
}

/// Whether this names a file or a URL, and no backup in the store.
pub(crate) fn is_elsewhere(name: &str) -> bool {
    // Ids have neither.
    name.contains(['/', '.'])
        || (name != "latest" && std::fs::exists(name).unwrap_or_default())
}

/// Reads a backup that was started, also across a restart or takeover of the scheduler.
async fn poll(client: &Client, id: &str) -> Result<Backup, Failure> {
    // Marathon waits longer before each further start of a task that keeps ending.
    let patience = match client.dcos_service() {
        Some(_) => DEPLOYED_WITHIN,
        None => TAKEOVER_WITHIN,
    };
    let mut away_since = None;
    loop {
        match get(client, id).await {
            Err(Failure::Refused(refusal))
                if refusal.status == 404 && away_since.is_some() =>
            {
                let why =
                    "was interrupted: the scheduler restarted, or a standby took over"
                        .to_owned();
                return Err(Failure::NoBackup {
                    id: id.to_owned(),
                    why,
                });
            }
            Err(error)
                if error.may_pass()
                    && away_since.get_or_insert_with(Instant::now).elapsed()
                        < patience =>
            {
                show_progress_line("waiting for a scheduler");
                tokio::time::sleep(LOOK_EVERY).await;
            }
            result => return result,
        }
    }
}

/// Begins a backup, and waits for its end.
async fn create(client: &Client, request: &CreateBackup) -> Result<Backup, Failure> {
    let started = start_when_free(client, &Request::of(request)).await?;
    follow(client, started).await
}

async fn follow(client: &Client, mut backup: Backup) -> Result<Backup, Failure> {
    let mut display = Progress::on_terminal_only();
    while backup.state == BackupState::Running {
        let copied = format!(
            "{} of {}",
            format_size(backup.copied_bytes),
            format_size(backup.database_bytes)
        );
        display.show(vec![
            Row::working("backup", "copying data", &copied)
                .with_percent_done(backup.copied_bytes, backup.database_bytes),
        ]);
        tokio::time::sleep(LOOK_AT_COPY_EVERY).await;
        backup = poll(client, &backup.id).await?;
    }
    require_complete(backup)
}

fn require_complete(backup: Backup) -> Result<Backup, Failure> {
    let why = match (&backup.error, backup.state) {
        (None, BackupState::Complete) => return Ok(backup),
        (Some(cause), _) => format!("failed: {cause}"),
        (None, state) => format!("is not complete: its state is {}", word(state)),
    };
    Err(Failure::NoBackup { id: backup.id, why })
}

fn is_url(text: &str) -> bool {
    text.starts_with("http://") || text.starts_with("https://")
}

/// A file, or what is at a URL, and its length.
pub(crate) async fn open(
    from: &str,
    is_plain_copy: bool,
) -> Result<(reqwest::Body, Option<u64>), Failure> {
    Ok(if is_url(from) {
        let not_reached = |why: reqwest::Error| Failure::NotReached {
            url: etcd_config::hide_url_passwords(from),
            why: why.without_url().to_string(),
            is_refused: false,
        };
        let client = crate::client::builder().build().map_err(not_reached)?;
        let response = client.get(from).send().await.map_err(not_reached)?;
        if response.status().is_client_error() {
            let address = from.split_once('?').map_or(from, |(address, _)| address);
            return Err(Failure::LinkRefused {
                url: etcd_config::hide_url_passwords(address),
                status: response.status(),
            });
        }
        let response = response.error_for_status().map_err(not_reached)?;
        let length = response.content_length();
        (reqwest::Body::from(response), length)
    } else if let Some((scheme, _)) = from.split_once("://") {
        return Err(Failure::Usage(format!(
            "cannot read {scheme}:// URLs. Give an http:// or https:// URL, such as a presigned link to the \
             object, or the path of a file"
        )));
    } else {
        if let Some(known) = other_tools::validate_import_file(from, is_plain_copy)? {
            eprintln!("dcos-etcd: {from}: {known}");
        }
        let cannot = |why| Failure::Usage(format!("cannot read {from}: {why}"));
        let file = tokio::fs::File::open(from).await.map_err(cannot)?;
        let length = file.metadata().await.map_err(cannot)?.len();
        (reqwest::Body::from(file), Some(length))
    })
}

/// Sends a file, or what is at a URL, to the store.
pub(crate) async fn import(
    client: &Client,
    from: &str,
    is_plain_copy: bool,
) -> Result<Backup, Failure> {
    let (data, length) = open(from, is_plain_copy).await?;
    upload(client, data, length, is_plain_copy).await
}

pub(crate) async fn upload(
    client: &Client,
    data: reqwest::Body,
    length: Option<u64>,
    is_plain_copy: bool,
) -> Result<Backup, Failure> {
    let request = Request::of(&ImportBackup {
        bytes: length,
        plain_copy: is_plain_copy,
    });
    show_progress_line("sending the data");
    let imported = client.upload(&request, data).await;
    show_progress_line("");
    require_complete(imported?)
}

/// Waits while another backup or verification is in progress.
async fn start_when_free(client: &Client, request: &Request) -> Result<Backup, Failure> {
    let mut attempts = 1..START_ATTEMPTS;
    loop {
        match client.read(request).await {
            Err(Failure::Refused(busy))
                if busy.status == 409
                    && busy.code.as_deref() != Some(etcd_api::status::STOPPED)
                    && attempts.next().is_some() =>
            {
                show_progress_line(&busy.text);
                tokio::time::sleep(LOOK_EVERY).await;
            }
            begun => return begun,
        }
    }
}

/// Downloads an archive, or the snapshot in it if the file is to end with `.db` or `.db.zst`.
async fn download(client: &Client, id: &str, to: &OutputFile) -> Result<Backup, Failure> {
    let mut part = Part::of(to)?;
    let mut backup = resolve(client, id).await?;
    if !is_built(&backup) {
        // That route builds it, and says meanwhile what it waits for.
        key_lines::for_each_line(client, &count_request(&backup.id), &mut |_| Ok(()))
            .await?;
        backup = get(client, &backup.id).await?;
    }
    let Some(content) = &backup.content else {
        let why = "is not complete".to_owned();
        return Err(Failure::NoBackup { id: backup.id, why });
    };
    let name = to.file.to_string_lossy();
    // Only archives have a checksum and can be resumed.
    let format = [ArchiveFormat::Db, ArchiveFormat::DbZst]
        .into_iter()
        .find(|format| name.ends_with(format.extension()));
    let request = Request::of(&DownloadBackup {
        id: backup.id.clone(),
        format,
    });
    let (mut sum, mut snapshot) = (Sha256::new(), Sums::default());
    let (mut received, mut tries) = (0, 0);
    let total = if format == Some(ArchiveFormat::Db) {
        backup.database_bytes
    } else {
        content.archive_bytes
    };
    let mut display = Progress::on_terminal_only();
    loop {
        let request = request.clone().starting_at(received);
        let broke = match client.download(&request).await {
            Ok(mut download) => loop {
                match download.piece().await {
                    Ok(Some(piece)) => {
                        let piece = piece.as_ref();
                        sum.update(piece);
                        snapshot.feed(piece);
                        received += piece.len() as u64;
                        part.write(piece)?;
                        display.show(vec![
                            Row::working("backup", "downloading", &format_size(received))
                                .with_percent_done(received, total),
                        ]);
                    }
                    Ok(None) => break None,
                    Err(why) => break Some(why),
                }
            },
            Err(why) => Some(why),
        };
        match broke {
            None => break,
            Some(why) if format.is_some() || tries == TRIES || !why.may_pass() => {
                return Err(why);
            }
            Some(_) => tries += 1,
        }
        tokio::time::sleep(LOOK_EVERY).await;
    }
    drop(display);
    let damaged = |why: String| Failure::NotUnderstood {
        url: to.file.display().to_string(),
        why,
    };
    match format {
        Some(ArchiveFormat::Db) => {
            snapshot.finish().map_err(damaged)?;
        }
        None if hex::encode(sum.finalize()) != content.archive_sha256 => {
            return Err(damaged("the archive is damaged: wrong checksum".to_owned()));
        }
        _ => {}
    }
    part.put_in_place()?;
    Ok(backup)
}

/// A moment has no archive until a command needs its data.
fn is_built(backup: &Backup) -> bool {
    (backup.content.as_ref()).is_none_or(|it| !it.archive_sha256.is_empty())
}

pub(crate) fn drawn(backup: &Backup) -> String {
    let notes: String = backup
        .notes
        .iter()
        .map(|note| format!("\nnote: {note}"))
        .collect();
    if let Some(content) = backup
        .content
        .as_ref()
        .filter(|_| is_recovery_point(&backup.id))
    {
        let (id, at) = (&backup.id, utc::text(backup.begun_at_ms));
        let (revision, cluster) = (content.revision, &content.cluster_id);
        return format!(
            "backup: {id}\nrevision: {revision}, of {at}\ncluster: {cluster}{notes}"
        );
    }
    let mut text = format!("backup: {}\nstate: {}\n", backup.id, word(backup.state));
    text += &format!(
        "begun: {}, by {}\n",
        utc::text(backup.begun_at_ms),
        backup.by
    );
    if let Some(label) = &backup.label {
        text += &format!("label: {label}\n");
    }
    if let Some(why) = &backup.error {
        text += &format!("error: {why}\n");
    }
    if let Some(doubt) = &backup.doubt {
        text += &format!("may lack data: {doubt}\n");
    }
    if let Some(content) = &backup.content {
        text += &format!(
            "archive: {}\nrevision: {} or later\nsize: {}, archive {}\nsha256: {}\nfrom: {}, etcd {}, cluster {}\n",
            content.location,
            content.revision,
            format_size(backup.database_bytes),
            format_size(content.archive_bytes),
            content.archive_sha256,
            if content.pod.is_empty() {
                "elsewhere"
            } else {
                &content.pod
            },
            etcd_version(backup, &content.etcd_version),
            content.cluster_id,
        );
        if let Some(keys) = content.keys {
            text += &format!("keys: {keys}\n");
        }
    }
    if backup.content.is_some() || backup.unrestorable.is_some() {
        text += &format!("verified: {}\n", verified(backup));
    }
    if let Some(moment) = &backup.verified_moment {
        let revision = moment.revision.unwrap_or_default();
        let result = (moment.error.clone())
            .unwrap_or(format!("equals the cluster at revision {revision}"));
        text += &format!("continuous backup: {result}\n");
    }
    if let Some(cost) = &backup.deletion_cost {
        text += &format!("needed for: {cost}\n");
    }
    for pin in &backup.pins {
        text += &format!("pin: {}\n", pin.describe(utc::text));
    }
    text.trim_end().to_owned() + &notes
}

/// A snapshot names only its minor version, which an import stores as `3.7.0`.
fn etcd_version<'a>(backup: &Backup, version: &'a str) -> &'a str {
    version
        .strip_suffix(".0")
        .filter(|_| backup.is_import)
        .unwrap_or(version)
}

fn verified(backup: &Backup) -> String {
    match &backup.verified {
        _ if backup.is_being_verified => "in progress".to_owned(),
        _ if backup.unrestorable.is_some() => format!(
            "cannot be restored: {}",
            backup.unrestorable.as_deref().unwrap_or_default()
        ),
        None => "never".to_owned(),
        Some(verified) => match &verified.error {
            None => utc::text(verified.at_ms),
            Some(why) => format!("cannot be restored: {why}"),
        },
    }
}

fn word(state: BackupState) -> &'static str {
    match state {
        BackupState::Running => "running",
        BackupState::Complete => "complete",
        BackupState::Failed => "failed",
    }
}

pub(crate) fn listed(overview: &BackupOverview, paint: Paint) -> String {
    let list = &overview.list;
    let mut text = format!("Store: {}\n", list.store);
    if list.is_own_disk {
        text += "This is the disk of the scheduler. Set backup.store to keep backups elsewhere.\n";
    }
    if let Some(next) = list.next_at_ms {
        let later = list
            .later_at_ms
            .iter()
            .map(|at| format!(", {}", utc::text(*at)));
        let later: String = later.collect();
        text += &format!("Next backup: {}{later}\n", utc::text(next));
    }
    if let Some(kept) = &list.kept {
        text += &format!("The store keeps {kept}.\n");
    }
    if !list.deleted_next.is_empty() {
        text += &format!(
            "Deleted after the next backup: {}\n",
            list.deleted_next.join(", ")
        );
    }
    text.extend(
        overview
            .describe_pins(utc::text)
            .into_iter()
            .map(|sentence| sentence + "\n"),
    );
    text.extend(list.notes.iter().map(|note| format!("{note}\n")));
    if list.backups.is_empty() {
        return text + "There are no backups yet.";
    }
    let rows = list.backups.iter().map(row);
    let heads = [
        "BACKUP", "STATE", "VERIFIED", "SIZE", "REVISION", "ETCD", "BY",
    ];
    text + "\n"
        + &table::drawn(heads, rows, paint)
        + &remarks(&list.backups)
        + &ranges(&list.recoverable, paint)
}

fn ranges(ranges: &[RecoveryRange], paint: Paint) -> String {
    if ranges.is_empty() {
        return String::new();
    }
    let rows = ranges.iter().map(|it| {
        let revisions = format!("{} to {}", it.first_revision, it.last_revision);
        [
            utc::text(it.from_ms),
            utc::text(it.until_ms),
            revisions,
            it.cluster_id.clone() + if it.is_foreign { " (foreign)" } else { "" },
        ]
        .map(Cell::plain)
    });
    let table = table::drawn(["FROM", "UNTIL", "REVISIONS", "CLUSTER"], rows, paint);
    let gaps = ranges
        .iter()
        .filter_map(|it| Some(format!("{}.\n", it.gap.as_ref()?)));
    format!(
        "\nRestorable with --at or --at-revision:\n{table}{}",
        gaps.collect::<String>()
    )
}

/// What a row has no room for.
fn remarks(backups: &[Backup]) -> String {
    let of = |it: &Backup| {
        let doubt = it.doubt.as_ref();
        let doubt = doubt.map(|why| format!("{} may lack data: {why}.\n", it.id));
        let store = it.earlier_store.as_ref();
        let store = store.map(|url| format!("{} is in {url}.\n", it.id));
        let defect = it
            .unrestorable
            .as_ref()
            .map(|why| format!("{} cannot be restored: {why}.\n", it.id));
        doubt.into_iter().chain(store).chain(defect)
    };
    let remarks: String = backups.iter().flat_map(of).collect();
    match remarks.is_empty() {
        true => remarks,
        false => format!("\n{remarks}"),
    }
}

fn row(backup: &Backup) -> [Cell; 7] {
    let state = match backup.state {
        BackupState::Failed => Cell::toned(Tone::Bad, word(backup.state)),
        state => Cell::plain(word(state)),
    };
    let content = backup.content.as_ref();
    let is_bad = (backup.verified.as_ref()).is_some_and(|it| it.error.is_some());
    let verified = match (content, is_bad) {
        (None, _) => Cell::maybe(None),
        (_, true) => Cell::toned(Tone::Bad, "bad"),
        _ => Cell::plain(match backup.verified {
            Some(_) => "yes",
            None => "no",
        }),
    };
    let revision = content
        .filter(|it| it.revision > 0)
        .map(|it| it.revision.to_string());
    [
        Cell::plain(&backup.id),
        state,
        verified,
        Cell::plain(format_size(backup.database_bytes)),
        Cell::maybe(revision.as_deref()),
        Cell::maybe(content.map(|it| etcd_version(backup, &it.etcd_version))),
        Cell::plain(match &backup.label {
            Some(label) => format!("{}: {label}", backup.by),
            None => backup.by.clone(),
        }),
    ]
}

#[cfg(test)]
mod tests {
    use etcd_api::backups::{BackupContent, BackupList};

    use super::*;

    #[test]
    fn lists() {
        let mut list = BackupList {
            store: "file:///backups".into(),
            is_own_disk: true,
            next_at_ms: None,
            later_at_ms: vec![60_000],
            ..BackupList::default()
        };
        let own = "Store: file:///backups\nThis is the disk of the scheduler. Set backup.store \
            to keep backups elsewhere.\n";
        let empty = format!("{own}There are no backups yet.");
        assert_eq!(
            listed(&BackupOverview::new(list.clone(), Vec::new()), Paint::Plain),
            empty
        );
        let backup = |id: &str, state| Backup {
            id: id.into(),
            state,
            by: "alice".into(),
            database_bytes: 3 << 20,
            ..Backup::default()
        };
        let content = BackupContent {
            cluster_id: "c1".into(),
            pod: "etcd-1".into(),
            etcd_version: "3.6.17".into(),
            revision: 7,
            keys: Some(3),
            ..BackupContent::default()
        };
        list.backups = vec![
            Backup {
                content: Some(content),
                ..backup("1", BackupState::Complete)
            },
            backup("2", BackupState::Failed),
        ];
        (list.is_own_disk, list.next_at_ms) = (false, Some(0));
        let expected = "Store: file:///backups\n\
            Next backup: 1970-01-01T00:00:00.000Z, 1970-01-01T00:01:00.000Z\n\n\
            BACKUP  STATE     VERIFIED  SIZE     REVISION  ETCD    BY\n\
            1       complete  no        3072 kB  7         3.6.17  alice\n\
            2       failed    -         3072 kB  -         -       alice\n";
        assert_eq!(
            listed(&BackupOverview::new(list.clone(), Vec::new()), Paint::Plain),
            expected
        );
        list.backups[0].doubt = Some("it has 3 keys, and 0 has 9".into());
        list.backups[1].earlier_store = Some("file:///old".into());
        let remarks =
            "\n1 may lack data: it has 3 keys, and 0 has 9.\n2 is in file:///old.\n";
        assert_eq!(
            listed(&BackupOverview::new(list.clone(), Vec::new()), Paint::Plain),
            expected.to_owned() + remarks
        );
        (list.kept, list.deleted_next) = (Some("the newest 2".into()), vec!["1".into()]);
        let said = "The store keeps the newest 2.\nDeleted after the next backup: 1\n";
        assert!(
            listed(&BackupOverview::new(list.clone(), Vec::new()), Paint::Plain)
                .contains(said)
        );
    }
}
