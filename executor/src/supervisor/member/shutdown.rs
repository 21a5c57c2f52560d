//! Ends etcd gracefully: SIGTERM, the grace period, and SIGKILL.

use std::time::Duration;

use tokio::time::{Instant, sleep, sleep_until, timeout};

use super::Member;
use crate::process::etcd_process::{EtcdEnd, EtcdProcess};
use crate::supervisor::reporter::Reporter;
use crate::volume::wal_reserve;

/// How long a stop waits until the disk space for the next WAL file is reserved.
const RESERVATION_TIMEOUT: Duration = Duration::from_millis(200);

const POLL_INTERVAL: Duration = Duration::from_millis(10);

/// Unless a peer holds it up, etcd exits within this time after it has closed its data.
const EXIT_GRACE: Duration = Duration::from_millis(50);

impl<R: Reporter> Member<'_, R> {
    /// Sends SIGTERM, and SIGKILL after the grace period. A later request can shorten the
    /// period, for example when the agent shuts down the executor while its task is being
    /// killed.
    pub(super) async fn stop_etcd(
        &self,
        etcd: &mut EtcdProcess,
        grace: Duration,
    ) -> EtcdEnd {
        let mut requests = self.stop.clone();
        let mut deadline = Instant::now() + grace;
        // This runs on another thread, since a disk that hangs must not delay the stop.
        let data = self.data().to_owned();
        let reservation =
            tokio::task::spawn_blocking(move || wal_reserve::reserve(&data));
        let _ = timeout(RESERVATION_TIMEOUT, reservation).await;
        etcd.terminate();
        loop {
            let next_request = async {
                // No more requests can come, so the deadline stays.
                if requests.changed().await.is_err() {
                    std::future::pending::<()>().await;
                }
                *requests.borrow_and_update()
            };
            tokio::select! {
                end = etcd.ended() => return end,
                () = self.wait_until_only_peers_delay_exit() => {
                    etcd.kill();
                    let exit = "shut down after SIGTERM".to_owned();
                    return EtcdEnd { exit, ..etcd.ended().await };
                }
                () = sleep_until(deadline) => break,
                request = next_request => if let Some(request) = request {
                    deadline = deadline.min(Instant::now() + request.grace);
                },
            }
        }
        tracing::warn!("etcd has not stopped within its grace period; killing it");
        etcd.kill();
        etcd.ended().await
    }

    /// Returns when etcd has finished its shutdown, and only its peer port keeps it from exiting.
    ///
    /// etcd first ends its clients' requests, hands over the leadership, and closes its WAL and its
    /// database. It then waits a second for the connections of its peers, which keep reconnecting
    /// (`Close` in etcd's `embed/etcd.go`, 3.4 to 3.7). No data depends on that second, and the
    /// member would be away for so much longer in each restart.
    async fn wait_until_only_peers_delay_exit(&self) {
        while !self.findings.is_data_closed() {
            sleep(POLL_INTERVAL).await;
        }
        sleep(EXIT_GRACE).await;
    }
}
