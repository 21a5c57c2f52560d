//! Parses values from the Prometheus `/metrics` page of a member.

/// The sum and the count of all observations of a Prometheus histogram since etcd started.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) struct HistogramTotals {
    pub(crate) sum: f64,
    pub(crate) count: f64,
}

/// Returns the number of key-value requests that etcd has received since it started.
pub(crate) fn kv_request_count(metrics: &str) -> f64 {
    let lines = metrics.lines().filter(|it| {
        it.starts_with("grpc_server_started_total{") && it.contains("etcdserverpb.KV")
    });
    lines
        .filter_map(|it| it.rsplit(' ').next()?.parse::<f64>().ok())
        .sum()
}

/// Returns the sum and the count of the named histogram, or `None` if the page lacks it.
pub(crate) fn histogram_totals(
    metrics: &str,
    histogram: &str,
) -> Option<HistogramTotals> {
    let value = |part: &str| {
        let line = |line: &str| {
            let value = line.strip_prefix(histogram)?.strip_prefix(part)?;
            value.trim().parse::<f64>().ok()
        };
        metrics.lines().find_map(line)
    };
    Some(HistogramTotals {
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
        let expected = HistogramTotals {
            sum: 1.5,
            count: 3.0,
        };
        assert_eq!(histogram_totals(text, "a_seconds"), Some(expected));
        assert_eq!(histogram_totals(text, "a"), None);
    }
}
