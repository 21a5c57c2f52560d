//! Removes values, password hashes and tokens from etcd's log before it reaches the sandbox.
//!
//! The redacted fields are the ones in which the servers of etcd 3.5 to 3.7 log such secrets.

use std::ops::Range;

use memchr::memmem::find;

const MASK: &[u8] = b"[redacted]";

/// The fields that are redacted at every log level. `raftReq`, `raft-request` and `V2request`
/// contain whole requests.
const SECRET_FIELDS: [&str; 6] = [
    "token",
    "initial-cluster-token",
    "raftReq",
    "raft-request",
    "V2request",
    "value",
];

/// The fields that are redacted only in debug lines and in lines about v2 API requests. In all
/// other lines, etcd itself leaves the values out of `request`.
const DEBUG_SECRET_FIELDS: [&str; 2] = ["request", "request-uri"];
const V2_REQUEST_MARKER: &[u8] = b"Method:";

/// The markers after which etcd's WebSocket proxy logs the content of a frame.
const WEBSOCKET_FRAME_MARKERS: [&[u8]; 2] = [b"[read] read payload:", b"[write] scanned"];

/// The marker that precedes the session token in etcd's warning about a slow login.
const SESSION_TOKEN_MARKER: &[u8] = b"simple_token:";

/// The marker after which `etcdutl snapshot status` prints the key and value of a record that it
/// cannot decode.
const UNDECODABLE_RECORD_MARKER: &[u8] = b"cannot unmarshal value, ";

/// Replaces the secrets in a log line with `[redacted]`. Handles both JSON lines and the console
/// format, whose lines end with the same JSON fields.
pub(crate) fn redact(line: &mut Vec<u8>) {
    let head = &line[..line.len().min(48)];
    let is_debug = find(head, b"debug").is_some();
    let has_values = is_debug || find(line, V2_REQUEST_MARKER).is_some();
    for marker in WEBSOCKET_FRAME_MARKERS {
        if is_debug && let Some(start) = find(line, marker).map(|at| at + marker.len()) {
            let message = string_value_range(line, "msg")
                .filter(|message| message.contains(&start));
            let end = message.map_or(line.trim_ascii_end().len(), |message| message.end);
            line.splice(start..end, MASK.iter().copied());
        }
    }
    let request_fields: &[&str] = if has_values {
        &DEBUG_SECRET_FIELDS
    } else {
        &[]
    };
    for &field in SECRET_FIELDS.iter().chain(request_fields) {
        if let Some(value) = string_value_range(line, field) {
            line.splice(value, MASK.iter().copied());
        }
    }
    if let Some(at) = find(line, UNDECODABLE_RECORD_MARKER) {
        let record = at + UNDECODABLE_RECORD_MARKER.len()..;
        line.splice(record, MASK.iter().copied());
    }
    if let Some(start) =
        find(line, SESSION_TOKEN_MARKER).map(|at| at + SESSION_TOKEN_MARKER.len())
    {
        let length = line[start..]
            .iter()
            .take_while(|byte| byte.is_ascii_alphanumeric())
            .count();
        line.splice(start..start + length, MASK.iter().copied());
    }
}

/// Returns the byte range of the string value of a JSON field, without the quotes. The field's name
/// cannot be matched by accident inside another string, because the quotes would be escaped there.
pub(super) fn string_value_range(line: &[u8], field: &str) -> Option<Range<usize>> {
    let key = format!("\"{field}\":");
    let after_key = find(line, key.as_bytes())? + key.len();
    let rest = line[after_key..].trim_ascii_start().strip_prefix(b"\"")?;
    let mut is_escaped = false;
    let length = rest.iter().position(|byte| {
        let is_end = *byte == b'"' && !is_escaped;
        is_escaped = *byte == b'\\' && !is_escaped;
        is_end
    });
    let start = line.len() - rest.len();
    Some(start..start + length.unwrap_or(rest.len()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn secrets_are_masked_and_all_else_stays() {
        for line in [
            r#"{"level":"debug","msg":"apply","raftReq":"<put:<key:\"k\" value:\"s\\\\\" >>","index":7}"#,
            r#"{"level":"debug","msg":"apply","request":"<Val:\"s\">"}"#,
            r#"{"level":"info","msg":"deleted a simple token","user-name":"app","token":"<aBc.12>"}"#,
            r#"{"level":"warn","request":"header:(ID:1) authenticate:(name:app simple_token:<aBc>)"}"#,
            "2026-01-01T00:00:00.000000Z\tdebug\tserver.go:1\tapply\t{\"raftReq\": \"<put>\"}",
            r#"{"level":"warn","msg":"slow","request":"key:\"\"token\":\"k\" value_size:1"}"#,
            r#"{"level":"warn","msg":"apply request took too long","request":"<ID:1 Method:\"PUT\" Val:\"s\">"}"#,
            r#"{"level":"debug","msg":"handling HTTP request","request-uri":"</v2/keys/k?value=s>"}"#,
            r#"{"level":"debug","msg":"[write] scanned<{\"value\":\"cw==\"}>"}"#,
            "2026-01-01T00:00:00.000000Z\tdebug\tserve.go:1\t[read] read payload:<{\"value\":\"cw==\"}>\n",
            r#"Error: name: "key" err: cannot unmarshal value, <key: "\x00" value: "s" err: EOF>"#,
            "panic: no JSON",
        ] {
            // In each test line, the outermost angle brackets mark the secret.
            let (input, expected) = match line
                .split_once('<')
                .and_then(|(before, rest)| Some((before, rest.rsplit_once('>')?)))
            {
                Some((before, (secret, after))) => (
                    format!("{before}{secret}{after}"),
                    format!("{before}[redacted]{after}"),
                ),
                None => (line.to_owned(), line.to_owned()),
            };
            let mut bytes = input.into_bytes();
            redact(&mut bytes);
            assert_eq!(String::from_utf8(bytes).unwrap(), expected);
        }
    }
}
