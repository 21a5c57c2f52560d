//! Backups, restorable ranges and their gaps on a time axis.

use std::collections::BTreeMap;

use etcd_api::backups::{BackupList, BackupState};
use maud::{Html, html};

use super::quantities::timestamp;

const WIDTH: u64 = 720;

/// The horizontal margin, which keeps the marks at both ends inside the drawing. It is also the
/// minimum width of a band, so that a short gap stays visible.
const MARGIN: u64 = 3;

pub(super) fn render(list: &BackupList, now_ms: u64) -> Html {
    let ranges: Vec<_> = list
        .recoverable
        .iter()
        .filter(|range| !range.is_foreign)
        .collect();
    let starts = ranges.iter().map(|range| range.from_ms);
    let Some(from_ms) = starts
        .chain(list.backups.iter().map(|backup| backup.begun_at_ms))
        .min()
    else {
        return html! {};
    };
    let length_ms = now_ms.saturating_sub(from_ms).max(1);
    let position = |time: u64| {
        MARGIN + time.saturating_sub(from_ms).min(length_ms) * WIDTH / length_ms
    };
    let band = |class: &str, from: u64, until: u64, title: &str| {
        let width = position(until).saturating_sub(position(from)).max(MARGIN);
        html! { rect class=(class) x=(position(from)) y="14" width=(width) height="20" { title { (title) } } }
    };
    // Of the backups that fall on one pixel, only the newest is drawn, and the newest unusable one.
    let mut lines = BTreeMap::new();
    for backup in &list.backups {
        let is_unusable =
            backup.state == BackupState::Failed || backup.unrestorable.is_some();
        lines.insert((position(backup.begun_at_ms), is_unusable), &backup.id);
    }
    html! {
        figure.timeline {
            svg viewBox={ "0 0 " (WIDTH + 2 * MARGIN) " 48" } preserveAspectRatio="none" role="img"
                aria-label="The backups and ranges below, on a time axis" {
                @for range in &ranges {
                    @let title = format!("Revisions {} to {}", range.first_revision, range.last_revision);
                    (band("covered", range.from_ms, range.until_ms, &title))
                }
                @for range in &ranges {
                    @if let Some(cause) = &range.gap {
                        @let later = ranges.iter().map(|other| other.from_ms).filter(|from| *from > range.from_ms);
                        (band("gap", range.until_ms, later.min().unwrap_or(now_ms), cause))
                    }
                }
                @for ((x, is_unusable), id) in lines {
                    line.full.unusable[is_unusable] x1=(x) x2=(x) y1="4" y2="44" { title { (id) } }
                }
            }
            div.axis { @for half in 0..=2 { (timestamp(from_ms + half * length_ms / 2, now_ms)) } }
            figcaption.faint {
                "Lines are full backups, dashed if unusable."
                @if !ranges.is_empty() { " Any time in a green band can be restored; red bands are gaps." }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_gap_lies_between_its_ranges() {
        let range = |from: u64, until: u64, gap: Option<&str>| json!({"cluster_id": "a", "first_revision": 1, "last_revision": 2, "from_ms": from, "until_ms": until, "gap": gap});
        let list = json!({
            "store": "", "is_own_disk": false,
            "recoverable": [range(0, 100, Some("compacted")), range(300, 720, None)],
            "backups": [{"id": "b", "state": "failed", "by": "", "begun_at_ms": 200, "copied_bytes": 0, "database_bytes": 0}],
        });
        let page = render(&serde_json::from_value(list).unwrap(), 720).into_string();
        for part in [
            r#"class="covered" x="3" y="14" width="100""#,
            r#"class="gap" x="103" y="14" width="200""#,
            r#"class="covered" x="303" y="14" width="420""#,
            r#"class="full unusable" x1="203""#,
        ] {
            assert!(page.contains(part), "{part} is not in {page}");
        }
    }
}
