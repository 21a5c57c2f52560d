//! `volume list`: formats the service's volumes and the copies of data on them.

use etcd_api::volumes::{CopyCustody, ServiceVolume, VolumeCopy, VolumeOwner};

use crate::output::table::{self, Cell};
use crate::output::{Paint, Tone};

/// Formats the volumes as a table with one row for each copy of the data. The reason why a volume
/// or replaced data is retained is too long for a cell, so it is printed below the table.
pub(crate) fn format(volumes: &[ServiceVolume], paint: Paint) -> String {
    let heads = ["HOST", "POD", "STATE", "CONTENTS", "CUSTODY"];
    let mut text = table::drawn(heads, volumes.iter().flat_map(rows), paint);
    for volume in volumes
        .iter()
        .filter(|volume| volume.owner != VolumeOwner::Member || volume.copies.len() > 1)
    {
        text += &format!("\n{} on {}: {}\n", volume.pod, volume.host, volume.reason);
        if let Some(release) = &volume.release {
            text += &format!("  {}\n", release.text);
        }
    }
    text
}

fn rows(volume: &ServiceVolume) -> Vec<[Cell; 5]> {
    let state = match volume.owner {
        VolumeOwner::Member => "in use",
        _ if volume.is_deletable => "released",
        _ => "retained",
    };
    let row = |contents: String, custody: Cell| {
        [
            Cell::plain(&volume.host),
            Cell::plain(&volume.pod),
            Cell::plain(state),
            Cell::plain(contents),
            custody,
        ]
    };
    let mut rows: Vec<_> = volume
        .copies
        .iter()
        .map(|copy| row(describe_contents(copy), custody_cell(copy)))
        .collect();
    if let Some(fault) = &volume.fault {
        rows.push(row(fault.clone(), Cell::maybe(None)));
    } else if volume.is_unread {
        let contents = if rows.is_empty() {
            "unread"
        } else {
            "possibly more"
        };
        rows.push(row(contents.to_owned(), Cell::maybe(None)));
    } else if rows.is_empty() {
        rows.push(row("no data".to_owned(), Cell::maybe(None)));
    }
    rows
}

fn describe_contents(copy: &VolumeCopy) -> String {
    match (&copy.cluster_id, copy.term.zip(copy.index)) {
        (Some(cluster), Some((term, index))) => {
            format!("cluster {cluster}, term {term}, index {index}")
        }
        (Some(cluster), None) => format!("cluster {cluster}"),
        (None, _) => "unknown cluster".to_owned(),
    }
}

/// Returns the cell that says whether the copy is in use, or how far it is saved as a backup.
fn custody_cell(copy: &VolumeCopy) -> Cell {
    match (copy.custody, &copy.backup) {
        (CopyCustody::InUse, _) => Cell::plain("member"),
        (CopyCustody::Unsaved, _) => Cell::toned(Tone::Bad, "unsaved"),
        (CopyCustody::Saving, _) => Cell::plain("being saved"),
        (CopyCustody::Saved, backup) => Cell::toned(
            Tone::Good,
            &format!("saved as {}", backup.as_deref().unwrap_or("a backup")),
        ),
        (CopyCustody::Superseded, Some(backup)) => {
            Cell::plain(format!("superseded by {backup}"))
        }
        (CopyCustody::Superseded, None) => Cell::plain("superseded"),
        (CopyCustody::Discarded, _) => Cell::plain("discarded"),
        (CopyCustody::Unknown, _) => Cell::plain("unknown"),
    }
}
