//! Requests that read the keys of backups and of the cluster.

use clap::Args;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::route::{
    BACKUP_NOT_FOUND, BACKUP_STORE_UNAVAILABLE, KEY_LINES_RESPONSE, Response, Route,
    Scope,
};
use super::{ApiRequest, parse_name};
use crate::keys::{KeyLine, NOW};

/// Count and list the keys of a backup.
#[derive(Clone, Debug, Default, Args, Serialize, Deserialize, JsonSchema)]
pub struct ListBackupKeys {
    /// An id from `backup list`, or latest. The command line also takes the file of a snapshot or an archive, and needs
    /// no cluster for it.
    #[arg(value_name = "BACKUP", value_parser = parse_name)]
    pub id: String,
    /// Only keys with this prefix. `\xNN` stands for one byte.
    pub prefix: Option<String>,
    /// Show the values, too.
    #[arg(long)]
    #[serde(default)]
    pub values: bool,
    /// Show at most this many keys. All are counted.
    #[arg(long, value_name = "COUNT")]
    pub limit: Option<u64>,
}

impl ApiRequest for ListBackupKeys {
    const ROUTE: Route =
        Route::get("/v1/backups/{id}/keys", Scope::Write, KEY_LISTING_RESPONSES);
    type Response = KeyLine;
}

/// Print the value that a key has in a backup.
#[derive(Clone, Debug, Default, Args, Serialize, Deserialize, JsonSchema)]
pub struct GetBackupKey {
    /// An id from `backup list`, or latest. The command line also takes the file of a snapshot or an archive, and needs
    /// no cluster for it.
    #[arg(value_name = "BACKUP", value_parser = parse_name)]
    pub id: String,
    /// The key. `\xNN` stands for one byte.
    pub key: String,
}

impl ApiRequest for GetBackupKey {
    const ROUTE: Route =
        Route::get("/v1/backups/{id}/key", Scope::Write, KEY_LISTING_RESPONSES);
    type Response = KeyLine;
}

/// Count and list the keys that were added, changed or deleted since a backup.
#[derive(Clone, Debug, Args, Serialize, Deserialize, JsonSchema)]
pub struct DiffBackup {
    /// An id from `backup list`, or latest. The command line also takes the file of a snapshot or an archive, and needs
    /// no cluster for it.
    #[arg(value_name = "BACKUP", value_parser = parse_name)]
    pub id: String,
    /// Another backup, or now for the cluster.
    #[arg(default_value = NOW, value_parser = parse_name)]
    #[serde(default = "now")]
    pub other: String,
    /// Only keys with this prefix. `\xNN` stands for one byte.
    pub prefix: Option<String>,
    /// Show the values, too.
    #[arg(long)]
    #[serde(default)]
    pub values: bool,
    /// Show at most this many keys. All are counted.
    #[arg(long, value_name = "COUNT")]
    pub limit: Option<u64>,
}

impl ApiRequest for DiffBackup {
    const ROUTE: Route =
        Route::get("/v1/backups/{id}/diff", Scope::Write, KEY_LISTING_RESPONSES);
    type Response = KeyLine;
}

/// List when a key was put or deleted, the newest change first. It needs backup.continuous.
#[derive(Clone, Debug, Args, Serialize, Deserialize, JsonSchema)]
pub struct GetKeyHistory {
    /// The key. `\xNN` stands for one byte.
    #[serde(default)]
    pub key: String,
    /// Treat the key as a prefix.
    #[arg(long)]
    #[serde(default)]
    pub prefix: bool,
    /// Show the values, too.
    #[arg(long)]
    #[serde(default)]
    pub values: bool,
    /// Only changes since this time, in milliseconds since 1970.
    #[arg(skip)]
    pub since_ms: Option<u64>,
    /// Show at most this many changes.
    #[arg(long, value_name = "COUNT", default_value_t = history_limit(), display_order = 9)]
    #[serde(default = "history_limit")]
    pub limit: u64,
}

impl ApiRequest for GetKeyHistory {
    const ROUTE: Route =
        Route::get("/v1/backups/history", Scope::Write, KEY_LISTING_RESPONSES);
    type Response = KeyLine;
}

/// Show which prefixes fill the database, largest first.
///
/// The scheduler reads the snapshot of a follower. Values are never shown.
#[derive(Clone, Debug, Args, Serialize, Deserialize, JsonSchema)]
pub struct GetUsage {
    /// Only keys with this prefix. `\xNN` stands for one byte.
    pub prefix: Option<String>,
    /// Group keys by this many parts after the prefix. Parts are separated by `/`, or in keys without one by a colon,
    /// bar, dot, underscore or dash.
    #[arg(long, value_name = "COUNT", default_value_t = usage_depth())]
    #[serde(default = "usage_depth")]
    #[schemars(range(min = 1, max = 255))]
    pub depth: u64,
}

impl ApiRequest for GetUsage {
    const ROUTE: Route = Route::get("/v1/usage", Scope::Operate, &[KEY_LINES_RESPONSE]);
    type Response = KeyLine;
}

const KEY_LISTING_RESPONSES: &[Response] = &[
    KEY_LINES_RESPONSE,
    BACKUP_NOT_FOUND,
    BACKUP_STORE_UNAVAILABLE,
];

/// The default for what a diff compares a backup with: the live cluster.
fn now() -> String {
    NOW.to_owned()
}

/// The default number of changes that the history of a key shows.
fn history_limit() -> u64 {
    100
}

/// The default number of key parts by which the usage report groups keys.
fn usage_depth() -> u64 {
    2
}
