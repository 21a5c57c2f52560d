//! Requests that create, transfer and manage backups.

use clap::Args;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::route::{
    BACKUP_NOT_FOUND, BACKUP_STORE_UNAVAILABLE, BINARY, Response, Route, Scope, json,
    problem, response,
};
use super::{ApiRequest, parse_name};
use crate::backups::{Backup, BackupOverview};

/// A backup of all data is written into the store.
///
/// The command line waits until it is complete.
#[derive(Clone, Debug, Args, Serialize, Deserialize, JsonSchema)]
pub struct CreateBackup {
    /// A note that `backup list` shows beside the backup: one line of at most 200 characters.
    #[arg(long, value_name = "TEXT", conflicts_with = "retained")]
    pub label: Option<String>,
    /// Show what would be done, and change nothing.
    #[arg(long)]
    #[serde(default)]
    pub dry_run: bool,
}

impl ApiRequest for CreateBackup {
    const ROUTE: Route = Route::post(
        "/v1/backups",
        Scope::Operate,
        &[
            json::<Backup>("200", "A dry run. The backup has no ID."),
            json::<Backup>("202", "The backup that was started."),
            problem("400", "The label is not allowed."),
            problem("409", "Another backup is in progress."),
        ],
    );
    type Response = Backup;
}

/// List all backups, and the time ranges of the continuous backup.
#[derive(Clone, Debug, Args, Serialize, Deserialize, JsonSchema)]
pub struct ListBackups {}

impl ApiRequest for ListBackups {
    const ROUTE: Route = Route::get(
        "/v1/backups",
        Scope::Read,
        &[
            json::<BackupOverview>("200", "The backups."),
            BACKUP_STORE_UNAVAILABLE,
        ],
    );
    type Response = BackupOverview;
}

/// Show a backup, and its progress.
#[derive(Clone, Debug, Args, Serialize, Deserialize, JsonSchema)]
pub struct GetBackup {
    /// An id from `backup list`, or latest.
    #[arg(value_parser = parse_name)]
    pub id: String,
}

impl ApiRequest for GetBackup {
    const ROUTE: Route = Route::get("/v1/backups/{id}", Scope::Read, BACKUP_RESPONSES);
    type Response = Backup;
}

/// Download a backup, and check it.
///
/// The file is a tar.gz archive, or the snapshot itself if its name ends with .db.
#[derive(Clone, Debug, Default, Args, Serialize, Deserialize, JsonSchema)]
pub struct DownloadBackup {
    /// An id from `backup list`, or latest.
    #[arg(value_parser = parse_name)]
    pub id: String,
    /// The archive, the snapshot itself, or the snapshot compressed.
    #[arg(skip)]
    pub format: Option<ArchiveFormat>,
}

impl ApiRequest for DownloadBackup {
    const ROUTE: Route = Route::get(
        "/v1/backups/{id}/archive",
        Scope::Write,
        &[
            response(
                "200",
                "A tar file with `etcd_snapshot.db`, compressed with gzip.",
                &[BINARY],
            ),
            response(
                "206",
                "The rest of it, for the header `Range: bytes=N-`. With `latest`, a time, another format or \
    an `If-Range` that is not its `ETag`, the whole file is sent instead.",
                &[BINARY],
            ),
            problem("409", "The backup is damaged, or cannot be built."),
            problem("416", "The range starts after the end of the archive."),
            BACKUP_NOT_FOUND,
            BACKUP_STORE_UNAVAILABLE,
        ],
    );
    type Response = ();
}

/// Store a snapshot or an archive from elsewhere as a backup.
#[derive(Clone, Debug, Default, Args, Serialize, Deserialize, JsonSchema)]
pub struct ImportBackup {
    /// The size of the snapshot. Not needed for an archive.
    #[arg(skip)]
    pub bytes: Option<u64>,
    /// The file is a copy of member/snap/db, made while etcd did not run.
    #[arg(long)]
    #[serde(default)]
    pub plain_copy: bool,
}

impl ApiRequest for ImportBackup {
    const ROUTE: Route = Route::post(
        "/v1/backups/import",
        Scope::Operate,
        &[
            json::<Backup>("200", "The backup."),
            problem(
                "409",
                "Another backup is in progress, or the snapshot is damaged.",
            ),
            BACKUP_STORE_UNAVAILABLE,
        ],
    )
    .with_body(BINARY);
    type Response = Backup;
}

/// Restore a backup into a temporary etcd, and compare the data.
///
/// The cluster is not touched. It takes as many resources of an agent as a member.
#[derive(Clone, Debug, Args, Serialize, Deserialize, JsonSchema)]
pub struct VerifyBackup {
    /// An id from `backup list`, or latest.
    #[arg(value_parser = parse_name)]
    pub id: String,
    /// Show what would be done, and change nothing.
    #[arg(long)]
    #[serde(default)]
    pub dry_run: bool,
}

impl ApiRequest for VerifyBackup {
    const ROUTE: Route = Route::post(
        "/v1/backups/{id}/verify",
        Scope::Operate,
        &[
            json::<Backup>("200", "A dry run."),
            json::<Backup>("202", "The backup, whose verification has begun."),
            problem("409", "Another backup is being verified."),
            BACKUP_NOT_FOUND,
            BACKUP_STORE_UNAVAILABLE,
        ],
    );
    type Response = Backup;
}

/// Confirm that a backup has less data than an older one on purpose.
///
/// The warning "may lack data" ends, and retention treats both backups as usual.
#[derive(Clone, Debug, Args, Serialize, Deserialize, JsonSchema)]
pub struct AcceptBackup {
    /// An id from `backup list`, or latest.
    #[arg(value_parser = parse_name)]
    pub id: String,
    /// Show what would be done, and change nothing.
    #[arg(long)]
    #[serde(default)]
    pub dry_run: bool,
}

impl ApiRequest for AcceptBackup {
    const ROUTE: Route =
        Route::post("/v1/backups/{id}/accept", Scope::Write, BACKUP_RESPONSES);
    type Response = Backup;
}

/// Keep a backup, whatever the retention says.
///
/// Another `backup pin` replaces the time. `backup delete` still deletes it.
#[derive(Clone, Debug, Default, Args, Serialize, Deserialize, JsonSchema)]
pub struct PinBackup {
    /// An id from `backup list`, or latest.
    #[arg(value_parser = parse_name)]
    pub id: String,
    /// For how long, such as 36h or 30d. Without it, until `backup unpin`.
    #[arg(long = "for", value_name = "TIME")]
    #[serde(rename = "for")]
    pub duration: Option<String>,
    /// Show what would be done, and change nothing.
    #[arg(long)]
    #[serde(default)]
    pub dry_run: bool,
}

impl ApiRequest for PinBackup {
    const ROUTE: Route = Route::post(
        "/v1/backups/{id}/pin",
        Scope::Operate,
        &[
            json::<Backup>("200", "The backup, with its pins."),
            problem("400", "That is no time."),
            BACKUP_NOT_FOUND,
            BACKUP_STORE_UNAVAILABLE,
        ],
    );
    type Response = Backup;
}

/// Let the retention delete a backup again.
///
/// This also ends the scheduler's own pins, except while a retained volume or a warning relies on the backup. The pins
/// of other installations stay.
#[derive(Clone, Debug, Args, Serialize, Deserialize, JsonSchema)]
pub struct UnpinBackup {
    /// An id from `backup list`, or latest.
    #[arg(value_parser = parse_name)]
    pub id: String,
    /// Show what would be done, and change nothing.
    #[arg(long)]
    #[serde(default)]
    pub dry_run: bool,
}

impl ApiRequest for UnpinBackup {
    const ROUTE: Route = Route::delete(
        "/v1/backups/{id}/pin",
        Scope::Write,
        &[
            json::<Backup>("200", "The backup, with the pins that are left."),
            BACKUP_NOT_FOUND,
            BACKUP_STORE_UNAVAILABLE,
        ],
    );
    type Response = Backup;
}

/// Delete a backup.
///
/// On a terminal, the command line asks first if it is pinned or if recovery points depend on it.
#[derive(Clone, Debug, Args, Serialize, Deserialize, JsonSchema)]
pub struct DeleteBackup {
    /// An id from `backup list`, or latest.
    #[arg(value_parser = parse_name)]
    pub id: String,
}

impl ApiRequest for DeleteBackup {
    const ROUTE: Route =
        Route::delete("/v1/backups/{id}", Scope::Write, DELETE_BACKUP_RESPONSES);
    type Response = Backup;
}

/// Stream a snapshot from a follower.
///
/// Its last 32 bytes are the SHA-256 of the others. Compare them, since a transfer can end early.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct TakeSnapshot {}

impl ApiRequest for TakeSnapshot {
    const ROUTE: Route = Route::get("/v1/snapshot", Scope::Write, SNAPSHOT_RESPONSES);
    type Response = ();
}

const BACKUP_RESPONSES: &[Response] = &[
    json::<Backup>("200", "The backup."),
    BACKUP_NOT_FOUND,
    BACKUP_STORE_UNAVAILABLE,
];

const DELETE_BACKUP_RESPONSES: &[Response] = &[
    json::<Backup>("200", "The deleted backup."),
    BACKUP_NOT_FOUND,
    problem("409", "The backup is being verified or restored."),
    BACKUP_STORE_UNAVAILABLE,
];

const SNAPSHOT_RESPONSES: &[Response] = &[
    response(
        "200",
        "The database file, and behind it its SHA-256 in 32 bytes, as etcd's tools \
         take it. Headers: `Etcd-Snapshot-Revision` (it holds at least this), \
         `Etcd-Snapshot-Member`, `Etcd-Snapshot-Pod`, `Etcd-Snapshot-Version`, and a \
         file name in `Content-Disposition`. A truncated response is not a valid snapshot.",
        &[BINARY],
    ),
    problem("429", "Other snapshots are in progress; retry later."),
    problem("503", "No member can give one now; the message says why."),
];

/// The form in which a backup is downloaded.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub enum ArchiveFormat {
    /// The archive as the store has it.
    #[serde(rename = "tar.gz")]
    TarGz,
    /// The snapshot from the archive, uncompressed.
    #[serde(rename = "db")]
    Db,
    /// The snapshot, compressed with zstd.
    #[serde(rename = "db.zst")]
    DbZst,
}

impl ArchiveFormat {
    /// Returns the file name extension, without the leading dot.
    #[must_use]
    pub fn extension(self) -> &'static str {
        match self {
            ArchiveFormat::TarGz => "tar.gz",
            ArchiveFormat::Db => "db",
            ArchiveFormat::DbZst => "db.zst",
        }
    }
}
