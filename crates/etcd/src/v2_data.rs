//! Finds data that clients have written through the v2 API. From 3.6 on, etcd does not start with it.
//!
//! etcd 3.5 has this data in memory. From time to time it writes all of it into a file `*.snap`, as
//! JSON where each key has a `Path`. Later requests are in its log. Keys of clients are below `/1`,
//! users and roles below `/2`, and what etcd itself writes below `/0`.

use std::fs;
use std::path::{Path, PathBuf};

use crate::EtcdError;
use crate::data_dir::list;
use crate::wal_end::has_v2_request_after;

/// How the paths of clients begin. Within a value, quotes are escaped.
const PATHS: [&str; 3] = [
    r#""Path":"/1/"#,
    r#""Path":"/2/users/"#,
    r#""Path":"/2/roles/"#,
];

/// Without data of clients, the file has some hundred bytes for each member that there ever was. A
/// larger one is not read: the memory is needed for etcd.
const WITHOUT_DATA_BYTES: u64 = 4 << 20;

/// Whether a member has data of the v2 API. etcd may run meanwhile.
///
/// # Errors
///
/// [`EtcdError::DataDirUnreadable`] if a file cannot be read.
pub fn has_v2_data(data_dir: &Path) -> Result<bool, EtcdError> {
    let Some((index, path)) = newest_state(&data_dir.join("member").join("snap"))? else {
        return has_v2_request_after(data_dir, 0);
    };
    let unreadable = EtcdError::unreadable(&path);
    if fs::metadata(&path).map_err(&unreadable)?.len() > WITHOUT_DATA_BYTES {
        return Ok(true);
    }
    let state = fs::read(&path).map_err(unreadable)?;
    let state = String::from_utf8_lossy(&state);
    match PATHS.iter().any(|it| state.contains(it)) {
        true => Ok(true),
        false => has_v2_request_after(data_dir, index),
    }
}

/// The newest file with the state, and the index of its last entry. Names are `<term>-<index>.snap`,
/// both as 16 hexadecimal digits.
fn newest_state(directory: &Path) -> Result<Option<(u64, PathBuf)>, EtcdError> {
    let names = list(directory)?.unwrap_or_default().into_iter();
    let files = names.filter_map(|name| {
        let (term, index) = name.strip_suffix(".snap")?.split_once('-')?;
        let number = |digits| u64::from_str_radix(digits, 16).ok();
        Some((number(term)?, number(index)?, directory.join(&name)))
    });
    Ok(files.max().map(|(_, index, path)| (index, path)))
}
