//! Tests the protection against cross-site request forgery. Admin Router turns the logged-in user's
//! cookie into a token even for requests that pages of other sites send.

use super::*;

const HOST: &str = "dcos.corp.example";
/// The paths and form bodies of requests that change something, as an HTML form or a script would
/// send them.
const MUTATING_REQUESTS: [(&str, &str); 3] = [
    ("/v1/uninstall?service=etcd", ""),
    ("/v1/pod/etcd-0/restart", ""),
    ("/page/do", "do=restart&on=etcd-0&sure=yes"),
];

/// Sends a POST request with a write token, as Admin Router would forward it, and returns the
/// response.
async fn send(
    service: &Service,
    (path, form): (&str, &str),
    headers: &[(&str, &str)],
) -> Answer {
    let mut request = Request::builder().method("POST").uri(path);
    for (name, value) in headers {
        request = request.header(*name, *value);
    }
    let request = request
        .header(header::AUTHORIZATION, WRITE)
        .header(header::CONTENT_TYPE, "application/x-www-form-urlencoded");
    let request = request.body(Body::from(form.to_owned())).unwrap();
    let response = router(service.state.clone()).oneshot(request).await;
    let (parts, body) = response.unwrap().into_parts();
    let body = to_bytes(body, usize::MAX).await.unwrap();
    Answer {
        status: parts.status.as_u16(),
        headers: parts.headers,
        body: String::from_utf8(body.to_vec()).unwrap(),
    }
}

/// Requests from other origins are refused, even without `Sec-Fetch-Site`, which browsers do not
/// send over plain HTTP.
#[tokio::test]
async fn they_are_refused() {
    let mut service = healthy();
    // Closes the command channel, because a command that got through would otherwise wait forever
    // for a response.
    service.commands.close();
    for headers in [
        &[("origin", "http://evil.example")][..],
        &[("origin", "http://wiki.corp.example")],
        &[("origin", "http://dcos.corp.example:8080")],
        // Browsers send this origin for a sandboxed frame, or for a page that hides its address.
        &[("origin", "null")],
        &[
            ("origin", "https://evil.example"),
            ("sec-fetch-site", "cross-site"),
        ],
        &[
            ("origin", "https://wiki.corp.example"),
            ("sec-fetch-site", "same-site"),
        ],
        &[
            ("origin", "http://evil.example"),
            ("x-forwarded-host", HOST),
        ],
    ] {
        let headers = [&[("host", HOST)], headers].concat();
        for change in MUTATING_REQUESTS {
            let answer = send(&service, change, &headers).await;
            let why = "Another web page sent this request, so nothing was done.";
            assert_eq!(answer.status, 403, "{change:?} {headers:?}");
            assert!(answer.body.contains(why), "{}", answer.body);
        }
    }
}

/// Requests from the scheduler's own web UI, from the DC/OS UI and from non-browser clients pass
/// the cross-site check.
#[tokio::test]
async fn others_are_not() {
    let mut service = healthy();
    service.commands.close();
    for headers in [
        &[("host", HOST), ("origin", "http://dcos.corp.example")][..],
        &[
            ("host", HOST),
            ("origin", "https://dcos.corp.example"),
            ("sec-fetch-site", "same-origin"),
        ],
        &[
            ("host", "10.0.0.5:8080"),
            ("origin", "http://dcos.corp.example"),
            ("x-forwarded-host", "dcos.corp.example, inner.example"),
        ],
        &[("host", HOST)],
    ] {
        for change in &MUTATING_REQUESTS[..2] {
            let answer = send(&service, *change, headers).await;
            // 503 shows that the request has passed the check, and has failed only because the
            // command channel is closed.
            assert_eq!(
                answer.status, 503,
                "{change:?} {headers:?}: {}",
                answer.body
            );
        }
    }
}
