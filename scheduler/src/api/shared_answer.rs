//! Lets concurrent requests share one computation of an answer.

use std::sync::Arc;

use tokio::sync::Mutex;
use tokio::time::Instant;

/// An answer that is the same for all clients, and costs more than to send it.
///
/// A request gets a result whose computation began after it arrived. So it never misses a change that its client has
/// seen before, which a cache could not promise: controllers have facts that are not in the published state. All
/// requests that arrive during one computation share the next one, and only one runs at a time, off the threads that
/// probe the members.
#[derive(Clone, Default)]
pub(crate) struct SharedAnswer<T>(Arc<Mutex<Option<Computed<T>>>>);

struct Computed<T> {
    began: Instant,
    body: T,
}

impl<T: Clone + Send + 'static> SharedAnswer<T> {
    /// `None` if `compute` has panicked, or the scheduler is stopping.
    pub(super) async fn get(
        &self,
        compute: impl FnOnce() -> T + Send + 'static,
    ) -> Option<T> {
        let arrived = Instant::now();
        let mut latest = Arc::clone(&self.0).lock_owned().await;
        if let Some(computed) =
            latest.as_ref().filter(|computed| computed.began > arrived)
        {
            return Some(computed.body.clone());
        }
        let began = Instant::now();
        // The thread holds the lock, since it continues if this client disconnects.
        let task = tokio::task::spawn_blocking(move || {
            let body = compute();
            *latest = Some(Computed {
                began,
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
        let ask = || {
            let count = Arc::clone(&count);
            shared.get(move || count.fetch_add(1, Ordering::Relaxed))
        };
        let (release, released) = mpsc::channel();
        let slow = shared.get(move || released.recv().unwrap());
        let waiting = join_all((0..20).map(|_| ask()));
        let (first, others, ()) = tokio::join!(biased; slow, waiting, async {
            release.send(99).unwrap();
        });
        assert_eq!(first, Some(99));
        assert_eq!(others, vec![Some(0); 20]);
        assert_eq!(ask().await, Some(1));
    }
}
