//! After a planned stop, the next launch links the binaries of the last sandbox instead of fetching them.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::Sha256;

/// The executor's environment variable that identifies the binaries of its launch.
pub const ID_VARIABLE: &str = "BINARIES_ID";
/// Set if they are linked, and so have been verified by an earlier executor.
pub const LINKED_VARIABLE: &str = "BINARIES_LINKED";

/// What a stopping executor offers.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReusableBinaries {
    /// See [`ID_VARIABLE`].
    pub id: String,
    /// The sandbox's path on the agent.
    pub sandbox: String,
    /// Of etcd and its tools, also if they came in an archive.
    pub checksums: BTreeMap<String, Sha256>,
}
