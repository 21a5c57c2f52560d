//! The URLs from which an agent fetches the binaries of a launch.

use std::sync::Arc;
use std::time::Instant;

use etcd_planner::model::programs::Programs;

use super::{Artifacts, Fetch, NotAtHand};

/// The source from which agents fetch the binaries of a launch.
#[derive(Clone, Debug)]
pub(crate) struct FileSource {
    /// The files that this scheduler serves.
    pub(crate) artifacts: Arc<Artifacts>,
    /// The URL at which agents reach this scheduler, without a trailing slash.
    pub(crate) base_url: String,
}

impl FileSource {
    /// Returns the URIs and checksums with which an agent fetches these binaries for a member.
    ///
    /// # Errors
    ///
    /// Fails if one of the binaries is not available.
    pub(crate) fn fetch_spec(
        &self,
        programs: &Programs,
    ) -> Result<Fetch, BuildCallError> {
        let fetch = self
            .artifacts
            .fetch(programs, &self.base_url, Instant::now());
        fetch.map_err(|why| BuildCallError::BinariesUnavailable {
            programs: Box::new(programs.clone()),
            why,
        })
    }
}

/// Why an effect of the planner cannot be turned into a call to Mesos.
#[derive(Debug, thiserror::Error)]
pub(crate) enum BuildCallError {
    #[error("cannot write the launch spec: {0}")]
    Spec(#[from] serde_json::Error),
    /// The binaries that the member needs are not available for the agent to fetch.
    #[error("{why}")]
    BinariesUnavailable {
        programs: Box<Programs>,
        why: NotAtHand,
    },
}
