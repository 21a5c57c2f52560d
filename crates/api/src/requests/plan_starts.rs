//! Commands that are sent as the start of a plan. As with the DC/OS SDK, the body has their fields as environment
//! variables: `POST /v1/plans/maintenance/start` with `{"POD": "etcd-0"}`.

use clap::Args;
use schemars::JsonSchema;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use super::{Scope, parse_name};
use crate::backup_id::UserChoice;

/// A command that is sent as the start of a plan. The struct's fields are the plan's parameters.
pub trait PlanStart: Serialize + DeserializeOwned + JsonSchema {
    /// The name of the plan that the command starts.
    const PLAN: &'static str;
    /// The scope that a client needs for this command. It may be higher than the scope of the route
    /// that starts plans.
    const SCOPE: Scope;
}

/// Release unused database space to the file system. A member serves no requests meanwhile.
///
/// Members are defragmented one at a time, the leader last. `plan status maintenance` shows the progress.
#[derive(Clone, Debug, Default, Args, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "SCREAMING_SNAKE_CASE")]
pub struct Defragment {
    /// Defragment only this pod, for example etcd-0.
    #[arg(value_parser = parse_name, conflicts_with = "free_space")]
    pub pod: Option<String>,
    /// For a database that has reached its quota (alarm NOSPACE). Old revisions are deleted first, and the alarm is
    /// cleared at the end. Watches that need a deleted revision fail.
    #[arg(long)]
    #[serde(default)]
    pub free_space: bool,
    /// Keep this many of the newest revisions.
    #[arg(long, value_name = "COUNT", requires = "free_space")]
    pub keep_revisions: Option<u64>,
}

impl PlanStart for Defragment {
    const PLAN: &'static str = "maintenance";
    const SCOPE: Scope = Scope::Operate;
}

/// Restore the cluster from a backup.
#[derive(Clone, Debug, Default, Args, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "SCREAMING_SNAKE_CASE")]
pub struct Restore {
    /// For example latest, or an id from `backup list`. Also the file or URL of a snapshot.
    #[arg(value_parser = parse_name)]
    pub backup: String,
    /// Delete the current data of members whose volume cannot hold both. It is saved as a backup while they are down.
    /// `plan stop restore` then cannot bring it back.
    #[arg(long)]
    #[serde(default)]
    pub delete_old_data: bool,
    /// For a cluster that is down: continue even if its current data cannot be saved. That data may be lost.
    #[arg(long, conflicts_with = "delete_old_data")]
    #[serde(default)]
    pub without_saving_present_data: bool,
    /// Leave out the backup's leases and their keys, so that no lock returns to a former owner. This or --with-leased is
    /// needed if the backup has a key that was released since, and whose lease is still alive.
    #[arg(long)]
    #[serde(default)]
    pub drop_leased_keys: bool,
    /// Restore all leased keys, even those that were released since and whose lease is still alive.
    #[arg(skip)]
    #[serde(default)]
    pub with_leased: bool,
    /// `current` keeps the cluster's users, passwords and roles, and `backup` takes the backup's. Needed if the backup
    /// would give access that the cluster does not give now.
    #[arg(long, value_name = "WHOSE")]
    pub users: Option<UserChoice>,
    /// Pods whose hosts are off and never come back, separated by commas.
    #[arg(skip)]
    pub fenced: Option<String>,
}

impl PlanStart for Restore {
    const PLAN: &'static str = "restore";
    const SCOPE: Scope = Scope::Write;
}

/// After permanent quorum loss: re-bootstrap the cluster from the data of one member.
///
/// All other members must be known to have stopped, because they could still serve clients. --dry-run shows the ranking
/// of all copies of the data.
///
/// Writes that this member does not have are lost.
#[derive(Clone, Debug, Args, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "SCREAMING_SNAKE_CASE")]
pub struct Reseed {
    /// The pod with the newest data, for example etcd-0.
    #[arg(value_parser = parse_name)]
    pub pod: String,
    /// Pods whose hosts are off and never come back, for example etcd-1,etcd-2. If one comes back, its member is stopped.
    #[arg(long, value_name = "PODS", value_parser = parse_name)]
    pub fenced: Option<String>,
    /// Show what would be done, and change nothing.
    #[arg(long)]
    #[serde(default)]
    pub dry_run: bool,
}

impl PlanStart for Reseed {
    const PLAN: &'static str = "restore";
    const SCOPE: Scope = Scope::Write;
}
