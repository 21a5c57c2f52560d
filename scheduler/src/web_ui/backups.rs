//! The web UI's list of backups, with buttons to download and restore them.

use axum::extract::{Extension, State};
use axum::http::{HeaderMap, Version};
use axum::response::Response;
use etcd_api::backups::{Backup, BackupOverview, BackupState};
use etcd_api::requests::Scope;
use etcd_api::requests::backups::DownloadBackup;
use etcd_api::requests::web_ui::{BackupsPage, DownloadInBrowser};
use etcd_backup::catalog::format_utc;
use maud::{Html, html};

use super::actions::button;
use super::document::{Location, PageLayout};
use super::quantities::{bytes, format_elapsed, timestamp};
use crate::api::backups::archive;
use crate::api::{ApiState, Authorized};
use crate::state::clock;

/// How many backups the page lists unless all are asked for. The rows of 10,000 would have 5 MB.
const NEWEST_ROWS: usize = 100;

pub(super) async fn download(
    Authorized(DownloadInBrowser { id }): Authorized<DownloadInBrowser>,
    State(state): State<ApiState>,
    version: Version,
    headers: HeaderMap,
) -> Response {
    let request = DownloadBackup { id, format: None };
    match archive(&state, request, version, &headers).await {
        Ok(response) => response,
        Err(refused) => Location::of_download().refusal_page(refused).await,
    }
}

/// Serves the list of backups. The page does not refresh automatically, because each request lists
/// the backup store.
pub(super) async fn show(
    Authorized(BackupsPage { all }): Authorized<BackupsPage>,
    State(state): State<ApiState>,
    Extension(scope): Extension<Scope>,
    request_headers: HeaderMap,
) -> Response {
    let now = clock::now().0;
    let content = html! {
        h1 { "Backups" }
        @if !state.published().status.health.healthy.is_empty() { (button(scope, "back-up", "", "Back up now")) }
        @match state.backups.list().await {
            Ok(overview) => (table(&overview, all, scope, now)),
            Err(why) => p.trouble { (why) },
        }
    };
    let layout = PageLayout {
        tab: "backups",
        service: &state.published().target.service,
        title: "Backups",
        scope,
        observed_at_ms: None,
    };
    layout.respond(&request_headers, &content)
}

fn table(overview: &BackupOverview, shows_all: bool, scope: Scope, now: u64) -> Html {
    let list = &overview.list;
    let row_count = if shows_all {
        list.backups.len()
    } else {
        NEWEST_ROWS
    };
    html! {
        p {
            "In " code { (list.store) } ". "
            @match list.next_at_ms {
                Some(next) => { "The next one is due at " (timestamp(next, now)) "." }
                None => "None is scheduled.",
            }
        }
        @for sentence in overview.describe_pins(format_utc) { p.faint { (sentence) } }
        @for note in &list.notes { p.faint { (note) } }
        (super::timeline::render(list, now))
        @if !list.recoverable.is_empty() {
            section.panel.ranges {
                h2 { "Point-in-time recovery" }
                @for range in list.recoverable.iter().rev() {
                    @if let Some(gap) = &range.gap { p.trouble { (gap) "." } }
                    p {
                        (timestamp(range.from_ms, now)) " to " (timestamp(range.until_ms, now))
                        ", revisions " (range.first_revision) " to " (range.last_revision)
                        " of cluster " code { (range.cluster_id) }
                        @if range.is_foreign { " (another installation)" }
                    }
                }
                p.faint { "Restore a recovery point with " code { "dcos-etcd restore --at TIME" } "." }
            }
        }
        @if list.backups.is_empty() { p.faint { "There is no backup yet." } }
        ul.backups {
            @for backup in list.backups.iter().rev().take(row_count) { (row(backup, scope, now)) }
        }
        @if list.backups.len() > row_count {
            p { a href="backups?all" { "Show all " (list.backups.len()) " backups" } }
        }
    }
}

fn row(backup: &Backup, scope: Scope, now: u64) -> Html {
    let (css_class, state_label) = match (backup.state, &backup.verified) {
        (BackupState::Running, _) => ("busy", "in progress"),
        (BackupState::Failed, _) => ("bad", "failed"),
        (BackupState::Complete, _) if backup.unrestorable.is_some() => {
            ("bad", "cannot be restored")
        }
        (BackupState::Complete, None) => ("idle", "complete"),
        (BackupState::Complete, Some(_)) => ("good", "verified"),
    };
    let why = backup
        .error
        .as_ref()
        .or(backup.unrestorable.as_ref())
        .or(backup.doubt.as_ref());
    html! {
        li.panel {
            div {
                h2 { (backup.id) }
                p {
                    span class={ "mark " (css_class) } { (state_label) } " "
                    (format_elapsed(backup.begun_at_ms, now)) " ago, "
                    @if backup.database_bytes < 1 << 20 { "under 1 MB" } @else { (bytes(backup.database_bytes)) }
                    @if let Some(keys) = backup.content.as_ref().and_then(|it| it.keys) { ", " (keys) @if keys == 1 { " key" } @else { " keys" } }
                    ", by " (backup.by)
                    @if let Some(label) = &backup.label { ": " (label) }
                }
                @if let Some(why) = why { p.trouble { (why) } }
            }
            @if backup.state == BackupState::Complete && scope >= Scope::Write {
                a.button.plain href={ "download/" (backup.id) } { "Download" }
                @if backup.unrestorable.is_none() { (button(scope, "restore", &backup.id, "Restore")) }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn the_size_of_the_page_does_not_follow_the_number_of_backups() {
        let backup = |number: u64| json!({"id": format!("b{number}"), "state": "complete", "by": "", "begun_at_ms": number, "copied_bytes": 0, "database_bytes": 0});
        let backups: Vec<_> = (0..10_000).map(backup).collect();
        let overview = json!({"store": "", "is_own_disk": false, "backups": backups});
        let overview = serde_json::from_value(overview).unwrap();
        let page =
            |shows_all| table(&overview, shows_all, Scope::Write, 10_000).into_string();

        let newest = page(false);
        assert!(newest.len() < 150_000, "{} bytes", newest.len());
        assert!(newest.contains("<h2>b9999</h2>") && !newest.contains("<h2>b0</h2>"));
        assert!(newest.contains(r#"<a href="backups?all">Show all 10000 backups</a>"#));
        let all = page(true);
        assert!(all.contains("<h2>b0</h2>") && !all.contains("Show all"));
    }
}
