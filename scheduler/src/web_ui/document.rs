//! The web UI's HTTP responses: the layout that all HTML pages share, error pages, and static
//! files.

use axum::http::uri::PathAndQuery;
use axum::http::{HeaderMap, Method, StatusCode, Uri, header};
use axum::response::{IntoResponse, Response};
use etcd_api::requests::Scope;
use etcd_api::requests::web_ui::GetPageFile;
use maud::{DOCTYPE, Html, html};
use sha2::{Digest, Sha256};

use super::quantities::{timestamp, with_code};
use super::session;
use crate::api::Authorized;
use crate::api::refusal::{Refusal, Refused};

/// The Content Security Policy. It allows only the web UI's own files, and no inline scripts. This
/// is a second line of defence, since names and log lines are escaped anyway.
const CSP: &str = "default-src 'none'; script-src 'self'; style-src 'self'; \
    img-src 'self'; connect-src 'self'; form-action 'self'; base-uri 'none'; \
    frame-ancestors 'none'";

/// The `Cache-Control` value of HTML pages, which are never cached.
const PAGE_CACHE_CONTROL: &str = "no-store";
/// The `Cache-Control` value of static files, which are cached but revalidated on each use.
const FILE_CACHE_CONTROL: &str = "no-cache";

const STYLE: &str = include_str!("files/style.css");
const SCRIPT: &str = include_str!("files/script.js");
const ICON: &str = include_str!("files/icon.svg");

/// The layout around the content of a page: title, navigation and footer.
#[derive(Clone, Copy)]
pub(super) struct PageLayout<'a> {
    pub(super) service: &'a str,
    pub(super) title: &'a str,
    /// The `href` of the navigation tab to highlight.
    pub(super) tab: &'a str,
    /// The permissions of the user who views the page.
    pub(super) scope: Scope,
    /// When the scheduler observed the state that the page shows. If set, the page refreshes
    /// automatically.
    pub(super) observed_at_ms: Option<u64>,
}

impl PageLayout<'_> {
    /// Returns the whole page with `content` inside the layout, or 304 Not Modified if the browser
    /// already has that content.
    pub(super) fn respond(self, request_headers: &HeaderMap, content: &Html) -> Response {
        // The ETag covers only the content, so that the changing timestamp in the footer does not
        // count as a change.
        let etag = etag(&content.clone().into_string());
        let text = document(
            self.title,
            "",
            self.observed_at_ms.is_some(),
            &self.body(content),
        );
        build_response(
            request_headers,
            "text/html; charset=utf-8",
            PAGE_CACHE_CONTROL,
            &etag,
            text.into_string(),
        )
    }

    fn body(self, content: &Html) -> Html {
        let tab = |href: &str, name: &str| html! { a href=(href) aria-current=[(href == self.tab).then_some("page")] { (name) } };
        html! {
            a.skip href="#content" { "Skip to the content" }
            header.top {
                a.name href="./" { (self.service) }
                nav aria-label="Pages" {
                    (tab("./", "Overview"))
                    (tab("backups", "Backups"))
                    @if self.scope >= Scope::Operate { (tab("usage", "Usage")) }
                    (tab("options", "Options"))
                }
                @if self.scope > Scope::Public {
                    span #scope.faint { (scope_text(self.scope)) }
                    form method="post" action="sign-out" { button.plain { "Sign out" } }
                }
            }
            p #lost role="alert" hidden {}
            main #content data-live[self.observed_at_ms.is_some()] { (content) }
            footer {
                @if let Some(observed_at_ms) = self.observed_at_ms {
                    p #seen { "As of " (timestamp(observed_at_ms, u64::MAX)) " UTC." }
                }
                p { "All times are UTC. Scheduler " (env!("CARGO_PKG_VERSION")) "." }
            }
        }
    }
}

/// Renders a complete HTML document. `root` is the relative path from the document to the web UI's
/// base directory.
fn document(title: &str, root: &str, is_live: bool, body: &Html) -> Html {
    html! {
        (DOCTYPE)
        html lang="en" {
            head {
                meta charset="utf-8";
                meta name="viewport" content="width=device-width, initial-scale=1";
                meta name="color-scheme" content="light dark";
                title { (title) }
                link rel="icon" type="image/svg+xml" href={ (root) "files/icon.svg" };
                link rel="stylesheet" href={ (root) "files/style.css" };
                script src={ (root) "files/script.js" } defer {}
                @if is_live {
                    noscript { meta http-equiv="refresh" content="10"; }
                }
            }
            body { (body) }
        }
    }
}

fn scope_text(scope: Scope) -> &'static str {
    match scope {
        Scope::Public | Scope::Read => "You may read",
        Scope::Operate => "You may operate",
        Scope::Write => "You may write",
    }
}

/// The browser's current position in the web UI, from which links are built. All links are
/// relative, since a proxy may add a path prefix.
#[derive(Default)]
pub(crate) struct Location {
    /// The relative path from the current page to the web UI's base directory.
    pub(super) root: &'static str,
    /// The page to return to after signing in, with its query. Empty for the overview.
    pub(super) page: String,
}

impl Location {
    /// Returns the location of a request. After a submitted form, signing in returns to the
    /// overview, because a redirect cannot repeat the submission.
    pub(crate) fn from_request(method: &Method, uri: &Uri) -> Self {
        let path = uri.path_and_query().map_or("", PathAndQuery::as_str);
        match path.strip_prefix(super::PATH) {
            Some(page) if page.starts_with("download/") => Location::of_download(),
            Some(page) if method == Method::GET => Location {
                root: "",
                page: page.to_owned(),
            },
            _ => Location::default(),
        }
    }

    pub(super) fn of_download() -> Self {
        Location {
            root: "../",
            page: "backups".to_owned(),
        }
    }

    /// Renders an API refusal as an error page.
    pub(super) async fn refusal_page(&self, refused: Refused) -> Response {
        let (status, message) = refused.in_text().await;
        error_page_at(self, &message, status.into_response())
    }
}

/// Renders an error page for a request whose path is directly in the web UI's base directory.
pub(crate) fn refused(message: &str, response: Response) -> Response {
    error_page_at(&Location::default(), message, response)
}

/// Replaces the body of `response` with an error page, or with the sign-in form if its status is
/// 401.
pub(crate) fn error_page_at(
    location: &Location,
    message: &str,
    mut response: Response,
) -> Response {
    let status = response.status();
    let content = html! {
        main #content.narrow {
            @if status == StatusCode::UNAUTHORIZED {
                (session::form(location, message))
            } @else {
                h1 { "This was not done" }
                p { (with_code(message)) }
                p { a href={ "./" (location.root) } { "Back to the overview" } }
            }
        }
    };
    let text = document("etcd", location.root, false, &content).into_string();
    let etag = etag(&text);
    let page = build_response(
        &HeaderMap::new(),
        "text/html; charset=utf-8",
        PAGE_CACHE_CONTROL,
        &etag,
        text,
    );
    let (parts, body) = page.into_parts();
    response.headers_mut().extend(parts.headers);
    response.headers_mut().remove(header::CONTENT_LENGTH);
    *response.body_mut() = body;
    response
}

pub(super) async fn serve_static_file(
    Authorized(GetPageFile { file: name }): Authorized<GetPageFile>,
    request_headers: HeaderMap,
) -> Response {
    let (content_type, text) = match name.as_str() {
        "style.css" => ("text/css; charset=utf-8", STYLE),
        "script.js" => ("text/javascript; charset=utf-8", SCRIPT),
        "icon.svg" => ("image/svg+xml", ICON),
        _ => return Refusal::NoSuchPath(format!("/page/files/{name}")).into_response(),
    };
    build_response(
        &request_headers,
        content_type,
        FILE_CACHE_CONTROL,
        &etag(text),
        text.to_owned(),
    )
}

fn etag(text: &str) -> String {
    let sum = Sha256::digest(text.as_bytes());
    format!("\"{}\"", hex::encode(&sum[..12]))
}

fn build_response(
    request_headers: &HeaderMap,
    content_type: &'static str,
    cache_control: &'static str,
    etag: &str,
    text: String,
) -> Response {
    let is_cached = request_headers.get(header::IF_NONE_MATCH);
    let is_cached = is_cached.is_some_and(|known| known.as_bytes() == etag.as_bytes());
    let static_headers = [
        (header::CONTENT_TYPE, content_type),
        (header::CACHE_CONTROL, cache_control),
        (header::CONTENT_SECURITY_POLICY, CSP),
        (header::X_CONTENT_TYPE_OPTIONS, "nosniff"),
        // Send the referrer only with requests to the web UI's own origin.
        (header::REFERRER_POLICY, "same-origin"),
    ];
    let headers = (static_headers, [(header::ETAG, etag.to_owned())]);
    match is_cached {
        true => (StatusCode::NOT_MODIFIED, headers).into_response(),
        false => (headers, text).into_response(),
    }
}
