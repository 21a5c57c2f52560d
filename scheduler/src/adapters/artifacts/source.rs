//! The URLs from which an agent fetches the binaries of a launch.

use std::sync::Arc;
use std::time::Instant;

use etcd_planner::model::programs::Programs;

use super::{Artifacts, Fetch, NotAtHand};

/// Where launches get their files.
#[derive(Clone, Debug)]
pub(crate) struct FileSource {
    /// What this scheduler serves.
    pub(crate) artifacts: Arc<Artifacts>,
    /// How agents reach this scheduler, without a slash at the end.
    pub(crate) base_url: String,
}

impl FileSource {
    /// What an agent fetches for a member with these programs.
    ///
    /// # Errors
    ///
    /// When a program is missing.
    pub(crate) fn fetch(&self, programs: &Programs) -> Result<Fetch, NoCall> {
        let fetch = self
            .artifacts
            .fetch(programs, &self.base_url, Instant::now());
        fetch.map_err(|why| NoCall::NotAtHand {
            programs: Box::new(programs.clone()),
            why,
        })
    }
}

/// Why there is no call for an effect.
#[derive(Debug, thiserror::Error)]
pub(crate) enum NoCall {
    /// The launch spec cannot be written.
    #[error("cannot write the launch spec: {0}")]
    Spec(#[from] serde_json::Error),
    /// The agent could not fetch what the member runs.
    #[error("{why}")]
    NotAtHand {
        /// Which programs.
        programs: Box<Programs>,
        /// Why not.
        why: NotAtHand,
    },
}
