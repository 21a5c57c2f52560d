//! Requests that restore data, or migrate it from another cluster.

use clap::Args;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::ApiRequest;
use super::route::{
    BACKUP_NOT_FOUND, BACKUP_STORE_UNAVAILABLE, BINARY, Content, KEY_LINES_RESPONSE,
    Response, Route, Scope, json, problem,
};
use crate::Message;
use crate::backup_id::UserChoice;
use crate::backups::{RestoreCheck, V2Node};
use crate::keys::PartialRestore;

/// Make the checks of a restore, and restore nothing.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
pub struct CheckRestore {
    /// A backup in the store. Without it, the body is a snapshot.
    pub backup: Option<String>,
    /// As for `restore`.
    #[serde(default)]
    pub delete_old_data: bool,
    /// As for `restore`.
    #[serde(default)]
    pub without_saving_present_data: bool,
    /// As for `restore`.
    #[serde(default)]
    pub drop_leased_keys: bool,
    /// As for `restore`.
    #[serde(default)]
    pub with_leased: bool,
    /// As for `restore`.
    pub users: Option<UserChoice>,
    /// As for `restore`.
    pub fenced: Option<String>,
}

impl ApiRequest for CheckRestore {
    const ROUTE: Route = Route::post(
        "/v1/backups/check",
        Scope::Write,
        &[
            json::<RestoreCheck>("200", "The restore would start."),
            BACKUP_NOT_FOUND,
            problem("409", "It would be refused."),
            BACKUP_STORE_UNAVAILABLE,
        ],
    )
    .with_body(BINARY);
    type Response = RestoreCheck;
}

/// Delete the data from before a restore, which could not be saved as a backup.
///
/// `status` names such data, and why it is not saved.
///
/// The data from before the restore is permanently lost.
#[derive(Clone, Debug, Args, Serialize, Deserialize, JsonSchema)]
pub struct DiscardKeptData {
    /// Show what would be done, and change nothing.
    #[arg(long)]
    #[serde(default)]
    pub dry_run: bool,
}

impl ApiRequest for DiscardKeptData {
    const ROUTE: Route = Route::delete(
        "/v1/kept-data",
        Scope::Write,
        &[json::<Message>(
            "200",
            "The members delete it, or there is none.",
        )],
    );
    type Response = Message;
}

/// Write back the keys of a prefix that were deleted or changed since a backup.
///
/// The cluster serves meanwhile. The current data is saved as another backup first. A key that a client changes after
/// the preview is left alone.
#[derive(Clone, Debug, Default, Args, Serialize, Deserialize, JsonSchema)]
pub struct RestoreKeys {
    /// An id from `backup list`, or latest.
    #[arg(skip)]
    pub backup: String,
    /// Write back only the keys with this prefix, while the cluster serves. Other keys are not touched. Repeat the
    /// option for several prefixes.
    #[arg(long)]
    #[serde(default)]
    pub prefix: Vec<String>,
    /// Write back the whole keyspace, while the cluster serves.
    #[arg(long, conflicts_with = "prefix")]
    #[serde(default)]
    pub all_keys: bool,
    /// Write back only keys that do not exist now.
    #[arg(long, conflicts_with = "delete_new")]
    #[serde(default)]
    pub only_missing: bool,
    /// Also restore keys that had a lease, if that lease is still alive. A lock that its owner has released is then
    /// held again.
    #[arg(long, conflicts_with = "skip_leased")]
    #[serde(default)]
    pub with_leased: bool,
    /// Leave out keys that had a lease. This is the default.
    #[arg(long, conflicts_with = "drop_ended_leases")]
    #[serde(default)]
    pub skip_leased: bool,
    /// Also overwrite or delete keys that another lease holds now. This takes locks from their owners. Implies
    /// --with-leased, unless --skip-leased is given.
    #[arg(long)]
    #[serde(default)]
    pub overwrite_leased: bool,
    /// Also delete the keys of the prefix that the backup does not have.
    #[arg(long)]
    #[serde(default)]
    pub delete_new: bool,
    /// Write keys whose lease has expired, without a lease. They never expire. Implies --with-leased.
    #[arg(long)]
    #[serde(default)]
    pub drop_ended_leases: bool,
    /// The revision that a dry run returned. Keys that changed after it are left alone. The API
    /// requires it to start the restore.
    #[arg(skip)]
    pub revision: Option<u64>,
    /// The cluster ID that the dry run returned.
    #[arg(skip)]
    pub cluster_id: Option<String>,
    /// Show what would be done, and change nothing.
    #[arg(skip)]
    #[serde(default)]
    pub dry_run: bool,
}

impl ApiRequest for RestoreKeys {
    const ROUTE: Route = Route::post(
        "/v1/backups/{backup}/restore",
        Scope::Write,
        &[
            KEY_LINES_RESPONSE,
            json::<PartialRestore>(
                "202",
                "Without `dry_run`: the restore that has begun.",
            ),
            BACKUP_NOT_FOUND,
            problem(
                "409",
                "Another restore is in progress, or this is another cluster.",
            ),
            BACKUP_STORE_UNAVAILABLE,
        ],
    );
    type Response = PartialRestore;
}

/// Show how far the newest partial restore is, and the keys that it left out.
#[derive(Clone, Debug, Args, Serialize, Deserialize, JsonSchema)]
pub struct GetPartialRestore {}

impl ApiRequest for GetPartialRestore {
    const ROUTE: Route = Route::get(
        "/v1/partial-restore",
        Scope::Write,
        PARTIAL_RESTORE_RESPONSES,
    );
    type Response = PartialRestore;
}

/// Stop a partial restore. Keys that were written stay.
///
/// After a failure, this clears the warning in `status`.
#[derive(Clone, Debug, Args, Serialize, Deserialize, JsonSchema)]
pub struct StopPartialRestore {
    /// Show what would be done, and change nothing.
    #[arg(long)]
    #[serde(default)]
    pub dry_run: bool,
}

impl ApiRequest for StopPartialRestore {
    const ROUTE: Route = Route::delete(
        "/v1/partial-restore",
        Scope::Write,
        PARTIAL_RESTORE_RESPONSES,
    );
    type Response = PartialRestore;
}

/// Report that a migration begins. `status` warns until it is dismissed.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct BeginMigration {}

impl ApiRequest for BeginMigration {
    const ROUTE: Route = Route::post(
        "/v1/migration",
        Scope::Write,
        &[json::<Message>("200", "It is recorded.")],
    );
    type Response = Message;
}

/// End the warning about a migration that will not be completed.
#[derive(Clone, Debug, Args, Serialize, Deserialize, JsonSchema)]
pub struct DismissMigration {
    /// Show what would be done, and change nothing.
    #[arg(long)]
    #[serde(default)]
    pub dry_run: bool,
}

impl ApiRequest for DismissMigration {
    const ROUTE: Route = Route::delete(
        "/v1/migration",
        Scope::Write,
        &[
            json::<Message>("200", "There is no such warning now."),
            problem("409", "The migration is still running."),
        ],
    );
    type Response = Message;
}

/// Report that a migration runs. It cannot be dismissed for 15 s.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct SendMigrationHeartbeat {}

impl ApiRequest for SendMigrationHeartbeat {
    const ROUTE: Route = Route::post(
        "/v1/migration/heartbeat",
        Scope::Write,
        &[json::<Message>("200", "It is recorded.")],
    );
    type Response = Message;
}

/// Report that a migration no longer runs.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct EndMigrationHeartbeat {}

impl ApiRequest for EndMigrationHeartbeat {
    const ROUTE: Route = Route::delete(
        "/v1/migration/heartbeat",
        Scope::Write,
        &[json::<Message>("200", "It is recorded.")],
    );
    type Response = Message;
}

/// Create keys that were read from a v2 API. Existing keys are not overwritten.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct CreateV2Keys {
    /// Create v3 keys under this prefix, and no directories. If omitted, the keys are created
    /// through the v2 API.
    pub prefix: Option<String>,
}

impl ApiRequest for CreateV2Keys {
    const ROUTE: Route = Route::post(
        "/v1/v2-keys",
        Scope::Write,
        &[
            json::<Message>("200", "All were created."),
            problem("409", "A key exists, or no member takes it."),
        ],
    )
    .with_body(Content::json::<Vec<V2Node>>());
    type Response = Message;
}

const PARTIAL_RESTORE_RESPONSES: &[Response] = &[
    json::<PartialRestore>("200", "The newest partial restore."),
    problem("404", "There was none."),
];

impl RestoreKeys {
    /// Whether this request restores keys that had a lease, either explicitly or because another
    /// flag implies it.
    #[must_use]
    pub fn includes_leased_keys(&self) -> bool {
        let is_implied = self.drop_ended_leases || self.overwrite_leased;
        !self.skip_leased && (self.with_leased || is_implied)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::requests::parameters;

    #[test]
    fn leased_keys_are_left_out_unless_a_flag_needs_them() {
        for (flags, expected) in [
            ("", false),
            ("skip_leased", false),
            ("skip_leased overwrite_leased", false),
            ("with_leased", true),
            ("drop_ended_leases", true),
            ("overwrite_leased", true),
        ] {
            let mut values = vec![("backup".to_owned(), "7".to_owned())];
            values.extend(
                flags
                    .split_whitespace()
                    .map(|flag| (flag.to_owned(), "true".to_owned())),
            );
            let request: RestoreKeys = parameters::decode(&values).unwrap();
            assert_eq!(request.includes_leased_keys(), expected, "{flags}");
        }
    }
}
