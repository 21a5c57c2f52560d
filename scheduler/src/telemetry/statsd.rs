//! Sends metrics where DC/OS collects them: by StatsD, under the SDK's names.

use std::sync::Arc;
use std::time::Duration;

use tokio::net::UdpSocket;
use tracing::warn;

use crate::state::freshness;
use crate::state::published::{Published, PublishedReceiver};
use crate::telemetry::metrics::{Metrics, is_suppressed, plan_status_number};

/// As often as the SDK.
const EVERY: Duration = Duration::from_secs(10);

/// Sends all metrics every ten seconds, for as long as the process runs.
pub(crate) async fn send(
    to: String,
    metrics: Arc<Metrics>,
    published: PublishedReceiver,
) {
    let socket = match UdpSocket::bind("0.0.0.0:0").await {
        Ok(socket) => socket,
        Err(error) => {
            warn!(%error, "cannot send metrics");
            return;
        }
    };
    loop {
        let picture = freshness::current(&published);
        let sent = async {
            let addresses = etcd_resolver::lookup_address(&to).await?;
            for line in lines(&metrics, &picture) {
                socket.send_to(line.as_bytes(), &*addresses).await?;
            }
            std::io::Result::Ok(())
        };
        if let Err(error) = sent.await {
            warn!(%error, to, "cannot send metrics");
        }
        tokio::time::sleep(EVERY).await;
    }
}

/// One message for each metric, all as gauges: a lost message then does no harm.
fn lines(metrics: &Metrics, published: &Published) -> Vec<String> {
    let counters = metrics.sdk_counters().into_iter();
    let counters = counters.map(|(name, count)| format!("{name}:{count}|g"));
    let plans = published.status.plans.iter();
    let plans = plans.map(|plan| {
        let status = plan_status_number(plan.status);
        format!("plan_status.{}:{status}|g", plan.name)
    });
    let own = [
        format!("is_suppressed:{}|g", u8::from(is_suppressed(published))),
        format!("healthy_voters:{}|g", published.status.health.healthy.len()),
    ];
    counters.chain(plans).chain(own).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::samples;

    #[tokio::test]
    async fn metrics_arrive() {
        let collector = UdpSocket::bind("127.0.0.1:0").await.unwrap();
        let to = collector.local_addr().unwrap().to_string();
        let metrics = Arc::new(Metrics::default());
        metrics.note_offers(3);
        let picture = samples::published(&samples::healthy_model());
        let (_sender, published) = tokio::sync::watch::channel(Arc::new(picture));
        let sending = tokio::spawn(send(to, metrics, published));
        let mut received = Vec::new();
        while !received
            .iter()
            .any(|line: &String| line.starts_with("healthy_voters:"))
        {
            let mut buffer = [0; 200];
            let length = collector.recv(&mut buffer).await.unwrap();
            received.push(String::from_utf8_lossy(&buffer[..length]).into_owned());
        }
        sending.abort();
        assert!(
            received.contains(&"offers.received:3|g".to_owned()),
            "{received:?}"
        );
    }
}
