//! Chooses a revision at which a compaction loses no key.
//!
//! etcd#22376: a compaction at the very revision of a transaction that has deleted a key and put it again drops
//! that key's current value. etcd accepts such a transaction if its delete has no range end.

use std::time::Duration;

use etcd_client::{GetOptions, WatchFilterType, WatchOptions, WatchStream};

use crate::EtcdError;
use crate::member::MemberClient;

/// A client that replaces its keys in every transaction leaves no safe revision.
const REVISIONS_TO_TRY: usize = 16;

/// etcd syncs a watch with the history every 100 ms.
const PROGRESS_INTERVAL: Duration = Duration::from_millis(200);

impl MemberClient {
    /// The newest revision up to `wanted` at which a compaction keeps all current values.
    ///
    /// **etcd loads all changes since `wanted` into its memory for this.** [`etcd_keys::compaction`] finds the
    /// revision in a snapshot instead.
    ///
    /// # Errors
    ///
    /// [`EtcdError::Compacted`] if nothing is left to compact. [`EtcdError::Other`] if no revision near
    /// `wanted` is safe.
    #[deprecated(note = "use `etcd_keys::compaction` on a snapshot")]
    pub async fn safe_compaction_revision(
        &self,
        wanted: i64,
        limit: Duration,
    ) -> Result<i64, EtcdError> {
        for revision in (1..=wanted).rev().take(REVISIONS_TO_TRY) {
            // Revision 1 is the empty store.
            if revision == 1 || !self.recreates_a_key(revision, limit).await? {
                return Ok(revision);
            }
        }
        Err(EtcdError::Other {
            endpoint: self.endpoint().to_owned(),
            call: "compact",
            message: format!(
                "each of the {REVISIONS_TO_TRY} revisions up to {wanted} deletes a key and puts it again, and a \
                 compaction there would lose it (etcd#22376). Delete any key, or raise etcd.quota"
            ),
        })
    }

    async fn recreates_a_key(
        &self,
        revision: i64,
        limit: Duration,
    ) -> Result<bool, EtcdError> {
        self.check_retained(revision - 1).await?;
        // A range delete can have millions of events. The puts of a revision fit into one request.
        let options = WatchOptions::new()
            .with_all_keys()
            .with_start_revision(revision)
            .with_filters([WatchFilterType::NoDelete])
            .with_fragment();
        let search = async {
            let watches = self.client.watch_client();
            let mut watches = watches.max_decoding_message_size(usize::MAX);
            let watch = watches.watch([], Some(options)).await?;
            let mut kv = self.client.kv_client();
            for key in keys_created_at(watch, revision).await? {
                let before = GetOptions::new()
                    .with_count_only()
                    .with_revision(revision - 1);
                if kv.get(key, Some(before)).await?.count() > 0 {
                    return Ok(true);
                }
            }
            Ok(false)
        };
        self.bounded("watch", limit, search).await
    }
}

/// Reads the watch until it has passed `revision`. The caller bounds the time.
async fn keys_created_at(
    mut watch: WatchStream,
    revision: i64,
) -> Result<Vec<Vec<u8>>, etcd_client::Error> {
    let mut keys = Vec::new();
    loop {
        let Ok(response) = tokio::time::timeout(PROGRESS_INTERVAL, watch.message()).await
        else {
            // etcd answers only after all earlier events (etcd#15237, in every version that has the bug).
            watch.request_progress().await?;
            continue;
        };
        let Some(response) = response?.filter(|response| !response.canceled()) else {
            let message = "the member has ended the watch".to_owned();
            return Err(etcd_client::Error::WatchError(message));
        };
        for put in response.events().iter().filter_map(|event| event.kv()) {
            if put.mod_revision() > revision {
                return Ok(keys);
            }
            if put.create_revision() == revision {
                keys.push(put.key().to_vec());
            }
        }
        if response.events().is_empty() && !response.created() {
            return Ok(keys);
        }
    }
}
