//! What members' etcd measures of itself.

use std::time::Duration;

use etcd_admin::trust;

use crate::adapters::members::tls::for_url;

/// The metrics of a member, where it shows them.
pub(crate) async fn read(url: &str, within: Duration) -> Option<String> {
    let request = http_client(url, within)
        .await?
        .get(format!("{url}/metrics"));
    let answer = request.send().await.ok()?.error_for_status().ok()?;
    answer.text().await.ok()
}

/// For HTTP requests to a member. `None` if the scheduler's certificate cannot be used.
pub(crate) async fn http_client(url: &str, within: Duration) -> Option<reqwest::Client> {
    let client = etcd_resolver::http_client().no_proxy().timeout(within);
    let client = match for_url(url) {
        Some(files) => {
            client.tls_backend_preconfigured(trust::client_config(files).await?)
        }
        // Reading the authorities of the host would cost more than all else.
        None => client.tls_certs_only([]),
    };
    client.build().ok()
}

/// All values of a histogram since the start of etcd.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) struct Total {
    /// Their sum.
    pub(crate) sum: f64,
    /// Their number.
    pub(crate) count: f64,
}

/// The key-value requests since the start of etcd.
pub(crate) fn requests(metrics: &str) -> f64 {
    let lines = metrics.lines().filter(|it| {
        it.starts_with("grpc_server_started_total{") && it.contains("etcdserverpb.KV")
    });
    lines
        .filter_map(|it| it.rsplit(' ').next()?.parse::<f64>().ok())
        .sum()
}

/// The total of a histogram.
pub(crate) fn total(metrics: &str, histogram: &str) -> Option<Total> {
    let value = |part: &str| {
        let line = |line: &str| {
            let value = line.strip_prefix(histogram)?.strip_prefix(part)?;
            value.trim().parse::<f64>().ok()
        };
        metrics.lines().find_map(line)
    };
    Some(Total {
        sum: value("_sum ")?,
        count: value("_count ")?,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn totals() {
        let text = "a_seconds_bucket{le=\"1\"} 3\na_seconds_sum 1.5\na_seconds_count 3\n";
        let expected = Total {
            sum: 1.5,
            count: 3.0,
        };
        assert_eq!(total(text, "a_seconds"), Some(expected));
        assert_eq!(total(text, "a"), None);
    }
}
