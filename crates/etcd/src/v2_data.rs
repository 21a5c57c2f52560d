//! Detects data that clients have written through the v2 API. From 3.6 on, etcd refuses to start
//! with such data.
//!
//! etcd 3.5 keeps the v2 store in memory. From time to time it writes the whole store to a `*.snap`
//! file, as JSON in which each key has a `Path`. Later requests are in the WAL. Clients' keys are
//! below `/1`, users and roles below `/2`, and etcd's own data below `/0`.

use std::fs;
use std::path::{Path, PathBuf};

use crate::EtcdError;
use crate::data_dir::list;
use crate::wal_end::has_v2_request_after;

/// The JSON fragments that reveal clients' keys, users or roles in a `*.snap` file. They cannot
/// match inside a value, where quotes are escaped.
const CLIENT_PATHS: [&str; 3] = [
    r#""Path":"/1/"#,
    r#""Path":"/2/users/"#,
    r#""Path":"/2/roles/"#,
];

/// A `*.snap` file above this size is assumed to have v2 data and is not read, because etcd needs
/// the memory. Without v2 data, the file has only a few hundred bytes for each current or former
/// member.
const MAX_BYTES_WITHOUT_V2_DATA: u64 = 4 << 20;

/// Returns whether a member's data directory has v2 API data. It can be called while etcd is
/// running.
///
/// # Errors
///
/// [`EtcdError::DataDirUnreadable`] if a file cannot be read.
pub fn has_v2_data(data_dir: &Path) -> Result<bool, EtcdError> {
    let Some((index, path)) = newest_snap_file(&data_dir.join("member").join("snap"))?
    else {
        return has_v2_request_after(data_dir, 0);
    };
    let unreadable = EtcdError::unreadable(&path);
    if fs::metadata(&path).map_err(&unreadable)?.len() > MAX_BYTES_WITHOUT_V2_DATA {
        return Ok(true);
    }
    let v2_store = fs::read(&path).map_err(unreadable)?;
    let v2_store = String::from_utf8_lossy(&v2_store);
    match CLIENT_PATHS.iter().any(|it| v2_store.contains(it)) {
        true => Ok(true),
        false => has_v2_request_after(data_dir, index),
    }
}

/// Returns the last Raft index and the path of the newest `*.snap` file. The files are named
/// `<term>-<index>.snap`, with 16 hexadecimal digits for each number.
fn newest_snap_file(directory: &Path) -> Result<Option<(u64, PathBuf)>, EtcdError> {
    let names = list(directory)?.unwrap_or_default().into_iter();
    let files = names.filter_map(|name| {
        let (term, index) = name.strip_suffix(".snap")?.split_once('-')?;
        let number = |digits| u64::from_str_radix(digits, 16).ok();
        Some((number(term)?, number(index)?, directory.join(&name)))
    });
    Ok(files.max().map(|(_, index, path)| (index, path)))
}
