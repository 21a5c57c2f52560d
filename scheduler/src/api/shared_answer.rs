//! Lets concurrent requests share one computation of a response.

use std::sync::Arc;

use tokio::sync::Mutex;
use tokio::time::Instant;

/// A response that is the same for all clients, and is more expensive to compute than to send.
///
/// Each request gets a result whose computation began after the request arrived, so it never misses
/// a change that its client has already seen. A cache could not guarantee that, because controllers
/// have facts that are not in the published state. All requests that arrive during one computation
/// share the next one. Only one computation runs at a time, on a blocking thread, so that it does
/// not delay the probes of the members.
#[derive(Clone, Default)]
pub(crate) struct SharedAnswer<T>(Arc<Mutex<Option<ComputedResponse<T>>>>);

struct ComputedResponse<T> {
    began_at: Instant,
    body: T,
}

impl<T: Clone + Send + 'static> SharedAnswer<T> {
    /// Returns a result that was computed after this call began. Returns `None` if `compute` has
    /// panicked, or the scheduler is stopping.
    pub(super) async fn get(
        &self,
        compute: impl FnOnce() -> T + Send + 'static,
    ) -> Option<T> {
        let arrived_at = Instant::now();
        let mut latest = Arc::clone(&self.0).lock_owned().await;
        if let Some(computed) = latest
            .as_ref()
            .filter(|computed| computed.began_at > arrived_at)
        {
            return Some(computed.body.clone());
        }
        let began = Instant::now();
        // The blocking thread owns the lock, since it keeps running if this client disconnects.
        let task = tokio::task::spawn_blocking(move || {
            let body = compute();
            *latest = Some(ComputedResponse {
                began_at: began,
                body: body.clone(),
            });
            body
        });
        task.await.ok()
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicU8, Ordering};
    use std::sync::mpsc;

    use futures_util::future::join_all;

    use super::*;

    #[tokio::test]
    async fn requests_during_one_computation_share_the_next_and_a_later_one_gets_a_new_result()
     {
        let (shared, count) = (SharedAnswer::default(), Arc::new(AtomicU8::new(0)));
        let request = || {
            let count = Arc::clone(&count);
            shared.get(move || count.fetch_add(1, Ordering::Relaxed))
        };
        let (release, released) = mpsc::channel();
        let slow = shared.get(move || released.recv().unwrap());
        let waiting = join_all((0..20).map(|_| request()));
        let (first, others, ()) = tokio::join!(biased; slow, waiting, async {
            release.send(99).unwrap();
        });
        assert_eq!(first, Some(99));
        assert_eq!(others, vec![Some(0); 20]);
        assert_eq!(request().await, Some(1));
    }
}
