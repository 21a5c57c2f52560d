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
    _: Authorized<BackupsPage>,
    State(state): State<ApiState>,
    Extension(scope): Extension<Scope>,
    request_headers: HeaderMap,
) -> Response {
    let now = clock::now().0;
    let content = html! {
        h1 { "Backups" }
        @if !state.published().status.health.healthy.is_empty() { (button(scope, "back-up", "", "Back up now")) }
        @match state.backups.list().await {
            Ok(overview) => (table(&overview, scope, now)),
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

fn table(overview: &BackupOverview, scope: Scope, now: u64) -> Html {
    let list = &overview.list;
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
            @for backup in list.backups.iter().rev() { (row(backup, scope, now)) }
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
