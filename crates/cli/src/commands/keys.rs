//! `backup keys`, `backup get` and `backup diff`. Backups in the store are read by the scheduler,
//! while local snapshot files are read by the CLI itself.

use std::fs::File;
use std::io::{self, BufRead, BufWriter, Cursor, Read, Write};
use std::path::Path;

use etcd_api::keys::{KeyLine, NOW, ShownKey, format_size};
use etcd_api::requests::backups::{DownloadBackup, TakeSnapshot};
use etcd_api::requests::keys::{DiffBackup, GetBackupKey, ListBackupKeys};
use etcd_backup::unpacking::Unpacked;
use etcd_keys::{Database, ReadFilter, Scratch, key_listing, text};
use futures_util::stream::BoxStream;
use futures_util::{StreamExt, TryStreamExt};
use tokio::runtime::Handle;

use super::Context;
use super::backup::resolve;
use crate::arguments::recovery_point::RecoveryPointArgs;
use crate::client::Client;
use crate::client::request::Request;
use crate::commands::backup::is_elsewhere;
use crate::commands::key_lines;
use crate::failure::Failure;
use crate::output::terminal::show_progress_line;
use crate::output::{Output, Paint, Tone, one_line, pretty};

/// The disk space, in bytes, that temporary files must leave free.
const MIN_FREE_BYTES: u64 = 64 << 20;

/// A query about the keys in a backup.
pub(super) enum KeyQuery {
    Keys(ListBackupKeys),
    Value(GetBackupKey),
    Diff(DiffBackup),
}

impl KeyQuery {
    /// Builds the query for `backup diff`. A second argument that ends with a slash, as in `backup
    /// diff ID /app/`, cannot be a file name, so it is taken as a key prefix to compare with the
    /// live cluster.
    pub(super) fn diff(mut request: DiffBackup) -> Self {
        if request.prefix.is_none() && request.other.ends_with('/') {
            request.prefix = Some(std::mem::replace(&mut request.other, NOW.to_owned()));
        }
        KeyQuery::Diff(request)
    }

    /// Returns the name of the backup or file to read, followed for a diff by the name of the other
    /// side.
    fn sources(&mut self) -> Vec<&mut String> {
        match self {
            KeyQuery::Keys(request) => vec![&mut request.id],
            KeyQuery::Value(request) => vec![&mut request.id],
            KeyQuery::Diff(request) => vec![&mut request.id, &mut request.other],
        }
    }

    /// Returns the request to send if the scheduler answers the query, and the key filter and
    /// result limit to apply if the CLI reads a local file.
    fn request_and_filter(&self) -> (Request, ReadFilter, Option<u64>) {
        let prefix_filter = |prefix: &Option<String>, values| {
            ReadFilter::for_prefix_or_key(
                prefix.as_deref().unwrap_or_default(),
                None,
                values,
            )
        };
        match self {
            KeyQuery::Keys(request) => (
                Request::of(request),
                prefix_filter(&request.prefix, request.values),
                request.limit,
            ),
            KeyQuery::Value(request) => (
                Request::of(request),
                ReadFilter::for_prefix_or_key("", Some(&request.key), false),
                None,
            ),
            KeyQuery::Diff(request) => (
                Request::of(request),
                prefix_filter(&request.prefix, request.values),
                request.limit,
            ),
        }
    }
}

/// Lists the keys of a backup, prints one value, or compares two backups, depending on the query.
pub(super) async fn run_query(
    mut query: KeyQuery,
    recovery_point: &RecoveryPointArgs,
    context: &Context<'_>,
) -> Result<(), Failure> {
    let (client, output) = (|| context.client(), context.output);
    recovery_point.add_to(query.sources()[0])?;
    let mut names = Vec::new();
    for name in query.sources() {
        if name.starts_with("latest") && !is_file(name) {
            *name = resolve(&client()?, name).await?.id;
        }
        names.push(name.clone());
    }
    let (request, filter, limit) = query.request_and_filter();
    let wanted_key = match &query {
        KeyQuery::Value(request) => Some(&request.key),
        _ => None,
    };
    let (mut out, mut is_found) = (BufWriter::new(io::stdout()), false);
    let mut show = |line: KeyLine| match (wanted_key, line) {
        (Some(_), KeyLine::Key(key)) => {
            is_found = true;
            Ok(out.write_all(&value_output(&key, output)?)?)
        }
        (Some(_), _) => Ok(()),
        (None, line) if output.json => Ok(writeln!(out, "{}", serde_json::json!(line))?),
        (None, line) => Ok(writeln!(out, "{}", format_line(&line, output.paint))?),
    };
    if let Some(other) = names
        .get(1)
        .filter(|it| is_file(it) && !Path::new(it).exists())
    {
        let (id, other) = (&names[0], etcd_config::hide_url_passwords(other));
        return Err(Failure::Usage(format!(
            "there is no file {other}. To compare a key or a prefix with the cluster, run `backup diff {id} now {other}`"
        )));
    }
    if names.iter().any(|name| is_file(name)) {
        let mut databases = Vec::new();
        for name in &names {
            databases.push(read_database(&client, name, &filter).await?);
        }
        let limit = limit.unwrap_or(u64::MAX);
        let emit = &mut |line| {
            show(line).map_err(|why| match why {
                Failure::Output(why) => why,
                why => io::Error::other(why),
            })
        };
        match &databases[..] {
            [first, second] => key_listing::diff(first, second, limit, emit)?,
            all => all
                .iter()
                .try_for_each(|it| key_listing::list_keys(it, limit, emit))?,
        }
    } else {
        key_lines::for_each_line(&client()?, &request, &mut show).await?;
    }
    out.flush()?;
    match wanted_key {
        Some(key) if !is_found => Err(Failure::NoBackup {
            id: names[0].clone(),
            why: format!("has no key {key}"),
        }),
        _ => Ok(()),
    }
}

fn is_file(name: &str) -> bool {
    name != NOW && is_elsewhere(name)
}

/// Adapts an asynchronous download to `Read`. Reading blocks, so use it only on a thread for
/// blocking work.
pub(crate) struct DownloadReader(
    BoxStream<'static, Result<Vec<u8>, Failure>>,
    Cursor<Vec<u8>>,
);

impl DownloadReader {
    pub(crate) fn new(pieces: BoxStream<'static, Result<Vec<u8>, Failure>>) -> Self {
        DownloadReader(pieces.fuse().boxed(), Cursor::default())
    }
}

impl Read for DownloadReader {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        while self.1.fill_buf()?.is_empty()
            && let Some(piece) = Handle::current()
                .block_on(self.0.try_next())
                .map_err(io::Error::other)?
        {
            self.1 = Cursor::new(piece);
        }
        self.1.read(buffer)
    }
}

/// Reads the keys from `name`, which is a local file, the ID of a stored backup, or `now` for a new
/// snapshot of the live cluster.
pub(crate) async fn read_database(
    client: impl Fn() -> Result<Client, Failure>,
    name: &str,
    filter: &ReadFilter,
) -> Result<Database, Failure> {
    let display_name = etcd_config::hide_url_passwords(name);
    let read_error =
        |why: &dyn std::fmt::Display| format!("cannot read {display_name}: {why}");
    let data: Box<dyn Read + Send> = if is_file(name) {
        Box::new(File::open(name).map_err(|why| Failure::Usage(read_error(&why)))?)
    } else {
        let request = match name {
            NOW => Request::of(&TakeSnapshot {}),
            id => Request::of(&DownloadBackup {
                id: id.to_owned(),
                format: None,
            }),
        };
        let download = client()?.download(&request).await?;
        let pieces = futures_util::stream::try_unfold(download, async |mut download| {
            let piece = download.piece().await?.map(|piece| piece.as_ref().to_vec());
            Ok(piece.map(|piece| (piece, download)))
        });
        Box::new(DownloadReader::new(pieces.boxed()))
    };
    parse_database(data, &display_name, filter).await
}

/// Parses a snapshot or a backup archive on a thread for blocking work.
pub(crate) async fn parse_database(
    data: impl Read + Send + 'static,
    name: &str,
    filter: &ReadFilter,
) -> Result<Database, Failure> {
    let read_error = |why: &dyn std::fmt::Display| format!("cannot read {name}: {why}");
    let scratch = Scratch {
        directory: std::env::temp_dir(),
        min_free_bytes: MIN_FREE_BYTES,
    };
    let filter = filter.clone();
    show_progress_line(&format!("reading {name}"));
    let read = move || Database::read(&mut Unpacked::new(data), &filter, &scratch);
    let read = tokio::task::spawn_blocking(read).await;
    show_progress_line("");
    let read = read.map_err(|why| Failure::NotDone(read_error(&why)))?;
    read.map_err(|why| Failure::NotDone(read_error(&why)))
}

/// Returns the output of `backup get`. A pipe gets the exact bytes of the value. A terminal gets
/// control characters escaped, so that a value cannot inject escape sequences.
fn value_output(key: &ShownKey, output: &Output) -> Result<Vec<u8>, Failure> {
    let value = key.value.as_deref().unwrap_or_default();
    Ok(match (output.json, output.is_terminal) {
        (true, _) => (pretty(key)? + "\n").into_bytes(),
        (false, true) => format!("{}\n", value.replace("\\x0a", "\n")).into_bytes(),
        (false, false) => text::unescape(value),
    })
}

fn format_line(line: &KeyLine, paint: Paint) -> String {
    let metadata = |key: &ShownKey| {
        let lease = key.lease.as_ref().map(|id| format!(", lease {id}"));
        let (bytes, lease) = (format_size(key.value_bytes), lease.unwrap_or_default());
        format!("{bytes}, revision {}{lease}", key.mod_revision)
    };
    // Formats a key with the size and revision of each version, and the values on the lines below.
    let row = |mark: String, versions: &[&ShownKey]| {
        let all: Vec<String> = versions.iter().map(|it| metadata(it)).collect();
        let all = paint.tone(Tone::Faint, &format!("({})", all.join(" -> ")));
        let values = versions.iter().filter_map(|it| it.value.as_ref());
        let values: String = values.map(|value| format!("\n    {value}")).collect();
        format!("{mark}{}  {all}{values}", versions[0].key)
    };
    match line {
        KeyLine::Contents(it) => {
            let users = it.users.iter();
            let users = users.map(|it| format!("{} ({})", it.name, it.roles.join(", ")));
            let users = match users.collect::<Vec<_>>().join(", ") {
                none if none.is_empty() => "none".to_owned(),
                users => one_line(&users),
            };
            format!(
                "Keys: {}. Revision: {}. Leases: {}. Users: {users}.",
                it.keys, it.revision, it.leases
            )
        }
        KeyLine::Differences(it) => format!(
            "From revision {} to {}: {} added, {} changed, {} deleted, {} the same.",
            it.from_revision, it.to_revision, it.added, it.changed, it.deleted, it.same
        ),
        KeyLine::Key(key) => row(String::new(), &[key]),
        KeyLine::Added(key) => row(paint.tone(Tone::Good, "added    "), &[key]),
        KeyLine::Deleted(key) => row(paint.tone(Tone::Bad, "deleted  "), &[key]),
        KeyLine::Changed([old, new]) => {
            row(paint.tone(Tone::Busy, "changed  "), &[old, new])
        }
        _ => String::new(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_pipe_gets_control_characters() {
        let key = serde_json::json!({
            "key": "k", "create_revision": 1, "mod_revision": 1, "version": 1, "value_bytes": 4,
            "value": text::escape_bytes(b"a\n\x1b\xff"),
        });
        let key = serde_json::from_value(key).unwrap();
        let output_for = |is_terminal| {
            let output = Output {
                is_terminal,
                ..Output::standard(None, None)
            };
            value_output(&key, &output).unwrap()
        };
        assert_eq!(output_for(false), b"a\n\x1b\xff");
        assert_eq!(output_for(true), b"a\n\\x1b\\xff\n");
    }
}
