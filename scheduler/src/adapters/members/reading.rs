//! Whose database is being read whole. Meanwhile it is not defragmented: etcd would wait
//! for the reader to end, and serve nothing for as long.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use etcd_launch::SlotName;
use tokio::sync::watch;
use tokio::time::timeout;

/// Counts readers by pod. Clones count together.
#[derive(Clone, Debug, Default)]
pub(crate) struct Readers {
    counts: Arc<watch::Sender<BTreeMap<SlotName, usize>>>,
}

/// Somebody reads, until this is dropped.
#[derive(Debug)]
pub(crate) struct Reading {
    readers: Readers,
    pod: SlotName,
}

impl Readers {
    /// Somebody begins to read a pod's database.
    #[must_use]
    pub(crate) fn begin(&self, pod: SlotName) -> Reading {
        self.counts
            .send_modify(|counts| *counts.entry(pod).or_insert(0) += 1);
        Reading {
            readers: self.clone(),
            pod,
        }
    }

    /// Waits until nobody reads a pod's database any more; whether that was so in time.
    pub(crate) async fn have_ended(&self, pod: SlotName, within: Duration) -> bool {
        let mut counts = self.counts.subscribe();
        let ended = counts.wait_for(|counts| !counts.contains_key(&pod));
        timeout(within, ended).await.is_ok()
    }
}

impl Drop for Reading {
    fn drop(&mut self) {
        self.readers.counts.send_modify(|counts| {
            if let Some(count) = counts.get_mut(&self.pod) {
                *count -= 1;
                if *count == 0 {
                    counts.remove(&self.pod);
                }
            }
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn the_last_reader_is_waited_for() {
        let (readers, pod) = (Readers::default(), SlotName::of(1));
        let within = Duration::from_secs(60);
        assert!(readers.have_ended(pod, within).await);
        let (first, second) = (readers.begin(pod), readers.begin(pod));
        drop(first);
        assert!(!readers.have_ended(pod, Duration::from_millis(1)).await);
        assert!(readers.have_ended(SlotName::of(2), Duration::ZERO).await);
        let ended = tokio::spawn({
            let readers = readers.clone();
            async move { readers.have_ended(pod, within).await }
        });
        drop(second);
        assert!(ended.await.unwrap());
    }
}
