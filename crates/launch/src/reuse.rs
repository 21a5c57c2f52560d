//! After a planned stop, the next launch links the binaries of the last sandbox instead of fetching them.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::Sha256;

/// The executor's environment variable that identifies the binaries of its launch.
pub const ID_VARIABLE: &str = "BINARIES_ID";
/// The executor's environment variable that is set if its binaries were linked from an earlier
/// sandbox, whose executor has already verified them.
pub const LINKED_VARIABLE: &str = "BINARIES_LINKED";

/// The binaries that a stopping executor offers to the next launch for reuse.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReusableBinaries {
    /// Identifies the binaries. See [`ID_VARIABLE`].
    pub id: String,
    /// The sandbox's path on the agent.
    pub sandbox: String,
    /// The checksums of etcd and its tools by file name, even if they were fetched in an archive.
    pub checksums: BTreeMap<String, Sha256>,
}
