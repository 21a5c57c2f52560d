//! The web UI's page that shows which key prefixes fill the database. The measurement keeps no
//! values of keys, so the page cannot reveal any.

use axum::extract::{Extension, State};
use axum::http::{HeaderMap, HeaderValue, header};
use axum::response::Response;
use etcd_api::keys::{PrefixUsage, Usage, format_size};
use etcd_api::requests::Scope;
use etcd_api::requests::web_ui::UsagePage;
use maud::{Html, html};
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};

use super::document::PageLayout;
use super::quantities::timestamp;
use crate::api::{ApiState, Authorized};
use crate::state::clock;

/// Serves the usage page. It refreshes automatically only until a measurement is available, because
/// each measurement reads all data of a member.
pub(super) async fn show(
    Authorized(UsagePage { prefix }): Authorized<UsagePage>,
    State(state): State<ApiState>,
    Extension(scope): Extension<Scope>,
    request_headers: HeaderMap,
) -> Response {
    let prefix = prefix.unwrap_or_default();
    let measured = state.backups.recent_usage(&prefix).await;
    let content = html! {
        h1 { "What fills the database" }
        form.confirm action="usage" {
            input name="prefix" value=(prefix) placeholder="/" aria-label="Prefix";
            button.plain { "Show this prefix" }
            @if !prefix.is_empty() { a href="usage" { "All keys" } }
        }
        @match &measured {
            Err(progress) => p.panel role="status" { "The scheduler is measuring: " (progress) },
            Ok(measured) => {
                @match &measured.usage {
                    Ok(usage) => (prefixes(usage)),
                    Err(why) => p.trouble { (why) },
                }
                p.faint {
                    "Measured at " (timestamp(measured.at_ms, clock::now().0))
                    ". After a minute, a reload measures again."
                }
            }
        }
    };
    let layout = PageLayout {
        tab: "usage",
        service: &state.published().target.service,
        title: "Usage",
        scope,
        observed_at_ms: None,
    };
    let mut response = layout.respond(&request_headers, &content);
    if measured.is_err() {
        let seconds = HeaderValue::from_static("2");
        response.headers_mut().insert(header::REFRESH, seconds);
    }
    response
}

fn prefixes(usage: &Usage) -> Html {
    html! {
        div.panel {
            h2 { (describe_keys_and_sizes(&usage.total)) }
            p.faint {
                "The file has " (format_size(usage.file_bytes)) " at revision " (usage.revision) ". "
                (format_size(usage.free_bytes)) " of it are free."
            }
        }
        @if !usage.prefixes.is_empty() {
            ol.panel.steps {
                @for entry in &usage.prefixes {
                    @let name = html! { code { (entry.prefix) } };
                    @if entry.is_group() && entry.prefix != usage.total.prefix {
                        (row(&html! { a href=(link(&entry.prefix)) { (name) } }, entry))
                    } @else {
                        (row(&name, entry))
                    }
                }
                @if let Some(others) = &usage.others { (row(&html! { "All others" }, others)) }
            }
        }
    }
}

fn row(name: &Html, usage: &PrefixUsage) -> Html {
    let percent = format!("{:.1}", usage.share * 100.0);
    html! {
        li {
            (name) " " strong { (percent) " %" } " " span.faint { (describe_keys_and_sizes(usage)) }
            svg.bar viewBox="0 0 100 4" preserveAspectRatio="none" aria-hidden="true" {
                rect.all width="100" height="4" {}
                rect.part width=(percent) height="4" {}
            }
        }
    }
}

fn describe_keys_and_sizes(usage: &PrefixUsage) -> String {
    let (current, old) = (format_size(usage.bytes), format_size(usage.old_bytes));
    let keys = if usage.keys == 1 { "key" } else { "keys" };
    format!(
        "{} {keys}, {current} now, {old} of old revisions",
        usage.keys
    )
}

fn link(prefix: &str) -> String {
    const ESCAPED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'/');
    format!("usage?prefix={}", utf8_percent_encode(prefix, ESCAPED))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_are_text_and_lead_deeper() {
        let prefix = PrefixUsage {
            prefix: "/<b>&a/".into(),
            share: 0.25,
            ..PrefixUsage::default()
        };
        let usage = Usage {
            prefixes: vec![prefix],
            ..Usage::default()
        };
        let text = prefixes(&usage).into_string();
        let link = r#"href="usage?prefix=/%3Cb%3E%26a/"><code>/&lt;b&gt;&amp;a/</code>"#;
        assert!(
            text.contains(link) && text.contains(r#"width="25.0""#),
            "{text}"
        );
    }
}
