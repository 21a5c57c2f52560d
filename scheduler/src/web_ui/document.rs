//! What a browser gets: documents with the same frame, and the files that they need.

use axum::http::{HeaderMap, StatusCode, header};
use axum::response::{IntoResponse, Response};
use etcd_api::requests::Scope;
use etcd_api::requests::web_ui::GetPageFile;
use maud::{DOCTYPE, Markup, html};
use sha2::{Digest, Sha256};

use super::quantities::moment;
use super::session;
use crate::api::Authorized;
use crate::api::refusal::Refusal;

/// Only files of this page are loaded, and nothing in a document can run. Names and log lines
/// are text in any case.
const POLICY: &str = "default-src 'none'; script-src 'self'; style-src 'self'; \
    img-src 'self'; connect-src 'self'; form-action 'self'; base-uri 'none'; \
    frame-ancestors 'none'";

/// A document is asked for again whenever it is shown, and never taken from a cache.
const NEVER_KEPT: &str = "no-store";
/// A file is kept, but the browser asks each time whether it has changed.
const ASKED_FOR: &str = "no-cache";

const STYLE: &str = include_str!("files/style.css");
const SCRIPT: &str = include_str!("files/script.js");
const ICON: &str = include_str!("files/icon.svg");

/// What is around the content of a document.
#[derive(Clone, Copy)]
pub(super) struct Frame<'a> {
    /// The name of the service.
    pub(super) service: &'a str,
    /// What it is about.
    pub(super) title: &'a str,
    /// The link of the tab that it belongs to.
    pub(super) tab: &'a str,
    /// What whoever looks may do.
    pub(super) scope: Scope,
    /// When the scheduler has seen what is shown. The document follows, if this is given.
    pub(super) seen_ms: Option<u64>,
}

impl Frame<'_> {
    /// The whole document. If the browser has the same content already, only that is said.
    pub(super) fn around(self, asked: &HeaderMap, content: &Markup) -> Response {
        // The time of the last look is in the frame, so it makes no new content.
        let tag = tag(&content.0);
        let text = document(self.title, self.seen_ms.is_some(), &self.body(content));
        sent(asked, "text/html; charset=utf-8", NEVER_KEPT, &tag, text.0)
    }

    fn body(self, content: &Markup) -> Markup {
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
                    form method="post" action="sign-out" { button.plain { "Sign out" } }
                }
            }
            p #lost role="alert" hidden {}
            main #content data-live[self.seen_ms.is_some()] { (content) }
            footer {
                @if let Some(seen) = self.seen_ms {
                    p #seen { "As of " (moment(seen, u64::MAX)) " UTC." }
                }
                p { "All times are UTC. Scheduler " (env!("CARGO_PKG_VERSION")) "." }
            }
        }
    }
}

fn document(title: &str, is_live: bool, body: &Markup) -> Markup {
    html! {
        (DOCTYPE)
        html lang="en" {
            head {
                meta charset="utf-8";
                meta name="viewport" content="width=device-width, initial-scale=1";
                meta name="color-scheme" content="light dark";
                title { (title) }
                link rel="icon" type="image/svg+xml" href="files/icon.svg";
                link rel="stylesheet" href="files/style.css";
                script src="files/script.js" defer {}
                @if is_live {
                    noscript { meta http-equiv="refresh" content="10"; }
                }
            }
            body { (body) }
        }
    }
}

/// A refusal as a document. Whoever is not known can sign in there.
pub(crate) fn refused(words: &str, mut answer: Response) -> Response {
    let status = answer.status();
    let content = html! {
        main #content.narrow {
            @if status == StatusCode::UNAUTHORIZED {
                (session::form(words))
            } @else {
                h1 { "This was not done" }
                p { (words) }
                p { a href="./" { "Back to the overview" } }
            }
        }
    };
    let text = document("etcd", false, &content).0;
    let tag = tag(&text);
    let page = sent(
        &HeaderMap::new(),
        "text/html; charset=utf-8",
        NEVER_KEPT,
        &tag,
        text,
    );
    let (parts, body) = page.into_parts();
    answer.headers_mut().extend(parts.headers);
    answer.headers_mut().remove(header::CONTENT_LENGTH);
    *answer.body_mut() = body;
    answer
}

pub(super) async fn file(
    Authorized(GetPageFile { file: name }): Authorized<GetPageFile>,
    asked: HeaderMap,
) -> Response {
    let (content_type, text) = match name.as_str() {
        "style.css" => ("text/css; charset=utf-8", STYLE),
        "script.js" => ("text/javascript; charset=utf-8", SCRIPT),
        "icon.svg" => ("image/svg+xml", ICON),
        _ => return Refusal::NoSuchPath(format!("/page/files/{name}")).into_response(),
    };
    sent(&asked, content_type, ASKED_FOR, &tag(text), text.to_owned())
}

fn tag(text: &str) -> String {
    let sum = Sha256::digest(text.as_bytes());
    format!("\"{}\"", hex::encode(&sum[..12]))
}

fn sent(
    asked: &HeaderMap,
    content_type: &'static str,
    kept: &'static str,
    tag: &str,
    text: String,
) -> Response {
    let has_it = asked.get(header::IF_NONE_MATCH);
    let has_it = has_it.is_some_and(|known| known.as_bytes() == tag.as_bytes());
    let fixed = [
        (header::CONTENT_TYPE, content_type),
        (header::CACHE_CONTROL, kept),
        (header::CONTENT_SECURITY_POLICY, POLICY),
        (header::X_CONTENT_TYPE_OPTIONS, "nosniff"),
        // Requests of this page name it, others hear nothing of it.
        (header::REFERRER_POLICY, "same-origin"),
    ];
    let headers = (fixed, [(header::ETAG, tag.to_owned())]);
    match has_it {
        true => (StatusCode::NOT_MODIFIED, headers).into_response(),
        false => (headers, text).into_response(),
    }
}
