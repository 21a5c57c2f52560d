//! Checks of new options before a running member is restarted.
//!
//! Without a check, an option that etcd refuses would be noticed only after a member was
//! stopped. So the scheduler sends a Mesos MESSAGE to the executor that already runs on
//! the agent. The executor starts the new etcd with the new options beside the member.
//! That etcd has empty data in its own directory, and uses loopback ports that the system
//! chooses.
//!
//! Mesos can lose messages in both directions. If the scheduler asks again, the executor
//! repeats its answer.

use serde::{Deserialize, Serialize};

use crate::ids::{PodGeneration, Sha256, SlotName};
use crate::spec::{LaunchSpec, Tuning};

/// The scheduler's request to a running executor.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TrialRequest {
    /// See [`crate::FORMAT`].
    pub format: u32,
    /// The id of the check, which is repeated in the answer.
    pub id: String,
    /// The new options and program.
    #[serde(rename = "recipe")]
    pub launch_config: TrialConfig,
    /// With another user: whether an agent without a member may take the member that replaces this one.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub has_spare_agent: bool,
    /// The CAs that have to vouch for new certificate files, as PEM.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub trusted_cas: Option<String>,
}

/// The part of a launch spec that is checked.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TrialConfig {
    /// Where to download etcd. `None` for the etcd that the member runs.
    pub program: Option<TrialProgram>,
    /// etcd's options.
    pub tuning: Tuning,
    /// Another user, whom the agent must know.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub user: Option<String>,
}

/// An etcd that is not in the sandbox yet.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TrialProgram {
    /// The HTTP address.
    pub uri: String,
    /// The checksum of the file at that address.
    pub sha256: Sha256,
    /// If the file is an archive: its directory with `etcd`.
    pub archived_in: Option<String>,
}

/// The result of a check.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TrialAnswer {
    /// See [`crate::FORMAT`].
    pub format: u32,
    /// The id from the request.
    pub id: String,
    /// The pod of the executor.
    pub pod: SlotName,
    /// The generation of the launch.
    pub generation: PodGeneration,
    /// The result.
    pub verdict: TrialVerdict,
}

/// Whether etcd accepts the options.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum TrialVerdict {
    /// etcd started with the options.
    Taken,
    /// etcd ended because of the options.
    Refused {
        /// etcd's message.
        why: String,
    },
    /// The new etcd could not be downloaded.
    NotHad {
        /// The reason.
        why: String,
    },
    /// The check failed for another reason.
    NotTried {
        /// The reason.
        why: String,
    },
}

impl TrialAnswer {
    /// The answer to a request, for the member with this launch spec.
    pub fn to(request: &TrialRequest, spec: &LaunchSpec, verdict: TrialVerdict) -> Self {
        TrialAnswer {
            format: crate::FORMAT,
            id: request.id.clone(),
            pod: spec.pod,
            generation: spec.generation,
            verdict,
        }
    }
}
