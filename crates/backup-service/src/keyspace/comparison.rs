//! Compares the data of members whose databases are so large that etcd's `HashKV` would stall them.
//! The backup service streams a snapshot from one member at a time, and hashes the keys itself.

use std::collections::BTreeMap;

use etcd_keys::ReadFilter;
use etcd_launch::{MemberId, SlotName};

use super::{KeyReader, spawn_thread};
use crate::jobs::{Job, JobKind};

/// The hashes of the members' keys at one revision.
#[derive(Debug, Default)]
pub struct MemberHashes {
    /// The revision at which the keys were hashed.
    pub revision: i64,
    /// For each pod, the ID of the member that sent the snapshot, and the hash of its keys.
    pub hashes: BTreeMap<SlotName, (MemberId, u32)>,
}

impl KeyReader {
    pub(crate) async fn compare_members(
        &self,
        pods: Vec<SlotName>,
    ) -> Result<MemberHashes, String> {
        let compare = |job| self.hash_members(pods, job);
        let result = self
            .env
            .jobs
            .run(JobKind::Comparison, &Job::default(), compare)
            .await;
        result.unwrap_or_else(|error| Err(error.to_string()))
    }

    async fn hash_members(
        &self,
        pods: Vec<SlotName>,
        job: Job,
    ) -> Result<MemberHashes, String> {
        let mut result = MemberHashes::default();
        for pod in pods {
            let read = self
                .read_member_keys(Some(pod), &ReadFilter::default(), &job)
                .await;
            let (database, source) = read.map_err(|why| why.to_string())?;
            if result.hashes.is_empty() {
                result.revision = database.revision;
            }
            // Each snapshot is taken after a linearizable read, so a member whose snapshot has a
            // lower revision than the first snapshot has diverged.
            let revision = result.revision.min(database.revision);
            let digest = spawn_thread(move || Ok(database.digest(revision)?)).await;
            let digest = digest.map_err(|why| why.to_string())?;
            let digest = digest.ok_or_else(|| {
                format!("{pod} has compacted revision {revision} meanwhile")
            })?;
            result.hashes.insert(pod, (source.member_id, digest as u32));
        }
        Ok(result)
    }
}
