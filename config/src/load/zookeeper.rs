//! ZooKeeper connection strings in the forms that ZooKeeper's own clients accept.

use serde_json::Value as Json;

const URL_OPTIONS: [&str; 2] = ["scheduler.masters", "scheduler.zookeeper"];
const DEFAULT_PORT: u16 = 2181;

/// Returns the canonical form of a `zk://` URL, with a port for each server. Returns `None` if
/// `option` takes no ZooKeeper URL, or if `value` is not such a URL or contains credentials.
pub(super) fn normalize_url(option: &str, value: &Json) -> Option<Json> {
    let (scheme, rest) = url_of(option, value)?.split_once("://")?;
    if !scheme.eq_ignore_ascii_case("zk") || rest.contains('@') {
        return None;
    }
    let (servers, path) = rest.split_at(rest.find('/').unwrap_or(rest.len()));
    let servers =
        servers.trim_end_matches(',').split(',').map(str::trim).map(
            |server| match server.contains(':') && !server.ends_with(']') {
                true => server.to_owned(),
                false => format!("{server}:{DEFAULT_PORT}"),
            },
        );
    Some(format!("zk://{}{path}", servers.collect::<Vec<_>>().join(",")).into())
}

/// Returns an explanation if the value of a ZooKeeper option has a common mistake, such as a wrong
/// scheme or embedded credentials.
pub(super) fn diagnose_url(option: &str, value: &Json) -> Option<&'static str> {
    let url = url_of(option, value)?;
    match url.split_once("://") {
        Some(("file", _)) => {
            Some("write the content of that file here, such as zk://10.0.0.1:2181/mesos")
        }
        Some(("zk", rest)) if rest.contains('@') => Some(
            "allowed: a URL without a user and password. Those of the state store belong in the file of scheduler.zookeeper_credentials",
        ),
        Some(("zookeeper", _)) => Some("a ZooKeeper URL starts with zk://"),
        None if url.contains(&format!(":{DEFAULT_PORT}/")) => {
            Some("a ZooKeeper URL starts with zk://")
        }
        _ => None,
    }
}

/// Returns the text of a ZooKeeper option, which may be a string or a list of one string. Returns
/// `None` for other options.
fn url_of<'a>(option: &str, value: &'a Json) -> Option<&'a str> {
    if !URL_OPTIONS.contains(&option) {
        return None;
    }
    let single_value = match value.as_array().map(Vec::as_slice) {
        Some([single_value]) => single_value,
        _ => value,
    };
    single_value.as_str().map(str::trim)
}
