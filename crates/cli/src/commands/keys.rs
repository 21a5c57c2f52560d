//! `backup keys`, `get` and `diff`. The scheduler reads the backups in its store. Files are read here.

use std::fs::File;
use std::io::{self, BufRead, BufWriter, Cursor, Read, Write};
use std::path::Path;

use etcd_api::asks::{Given, arg};
use etcd_api::keys::{KeyLine, NOW, ShownKey, size};
use etcd_backup::unpacking::Unpacked;
use etcd_keys::{Database, Scratch, Wanted, looks, text};
use futures_util::stream::BoxStream;
use futures_util::{StreamExt, TryStreamExt};
use tokio::runtime::Handle;

use super::backup::resolve;
use crate::client::Client;
use crate::client::request::Request;
use crate::commands::backup::is_elsewhere;
use crate::commands::key_lines;
use crate::failure::Failure;
use crate::output::terminal::progress;
use crate::output::{Output, Paint, Tone, one_line, pretty};

/// Bytes that temporary files leave to others.
const STAYS_FREE: u64 = 64 << 20;

/// Looks into one backup, or compares two.
pub(crate) async fn look(
    client: impl Fn() -> Result<Client, Failure>,
    given: &Given,
    output: &Output,
) -> Result<(), Failure> {
    let mut given = without_other(given);
    for name in ["id", "other"] {
        if let Some(id) = given
            .get(name)
            .filter(|id| id.starts_with("latest") && !is_file(id))
        {
            let id = resolve(&client()?, id).await?.id;
            given = given.with(name, id);
        }
    }
    let given = &given;
    let (mut out, mut is_found) = (BufWriter::new(io::stdout()), false);
    let mut show = |line: KeyLine| match (given.optional(arg::KEY), line) {
        (Some(_), KeyLine::Key(key)) => {
            is_found = true;
            Ok(out.write_all(&value(&key, output)?)?)
        }
        (Some(_), _) => Ok(()),
        (None, line) if output.json => Ok(writeln!(out, "{}", serde_json::json!(line))?),
        (None, line) => Ok(writeln!(out, "{}", drawn(&line, output.paint))?),
    };
    if let Some(other) = given
        .optional(arg::OTHER)
        .filter(|it| is_file(it) && !Path::new(it).exists())
    {
        let (id, other) = (
            given.required(arg::ID),
            etcd_config::hide_url_passwords(other),
        );
        return Err(Failure::Usage(format!(
            "there is no file {other}. To compare a key or a prefix with the cluster, run `backup diff {id} now {other}`"
        )));
    }
    let names = || {
        given
            .optional(arg::ID)
            .into_iter()
            .chain(given.optional(arg::OTHER))
    };
    if names().any(is_file) {
        let wanted = Wanted::of(
            given.required(arg::PREFIX),
            given.optional(arg::KEY),
            given.is_set(arg::VALUES),
        );
        let mut databases = Vec::new();
        for name in names() {
            databases.push(read(&client, name, &wanted).await?);
        }
        let limit = given.number(arg::LIMIT).unwrap_or(u64::MAX);
        let tell = &mut |line| {
            show(line).map_err(|why| match why {
                Failure::Output(why) => why,
                why => io::Error::other(why),
            })
        };
        match &databases[..] {
            [first, second] => looks::diff(first, second, limit, tell)?,
            all => all.iter().try_for_each(|it| looks::keys(it, limit, tell))?,
        }
    } else {
        key_lines::ask(&client()?, &Request::of(given), &mut show).await?;
    }
    out.flush()?;
    match given.optional(arg::KEY).filter(|_| !is_found) {
        Some(key) => Err(Failure::NoBackup {
            id: given.required(arg::ID).to_owned(),
            why: format!("has no key {key}"),
        }),
        None => Ok(()),
    }
}

fn is_file(name: &str) -> bool {
    name != NOW && is_elsewhere(name)
}

/// `backup diff ID /app/` names a prefix: no file ends with a slash.
fn without_other(given: &Given) -> Given {
    match (given.optional(arg::OTHER), given.optional(arg::PREFIX)) {
        (Some(prefix), None) if prefix.ends_with('/') => given
            .clone()
            .with_value(arg::PREFIX, prefix)
            .with_value(arg::OTHER, NOW),
        _ => given.clone(),
    }
}

/// A download, for a thread that may wait.
pub(crate) struct Downloaded(
    BoxStream<'static, Result<Vec<u8>, Failure>>,
    Cursor<Vec<u8>>,
);

impl Downloaded {
    pub(crate) fn new(pieces: BoxStream<'static, Result<Vec<u8>, Failure>>) -> Self {
        Downloaded(pieces.fuse().boxed(), Cursor::default())
    }
}

impl Read for Downloaded {
    fn read(&mut self, into: &mut [u8]) -> io::Result<usize> {
        while self.1.fill_buf()?.is_empty()
            && let Some(piece) = Handle::current()
                .block_on(self.0.try_next())
                .map_err(io::Error::other)?
        {
            self.1 = Cursor::new(piece);
        }
        self.1.read(into)
    }
}

/// The keys of a file, or of what it is compared with.
pub(crate) async fn read(
    client: impl Fn() -> Result<Client, Failure>,
    name: &str,
    wanted: &Wanted,
) -> Result<Database, Failure> {
    let shown = etcd_config::hide_url_passwords(name);
    let cannot = |why: &dyn std::fmt::Display| format!("cannot read {shown}: {why}");
    let data: Box<dyn Read + Send> = if is_file(name) {
        Box::new(File::open(name).map_err(|why| Failure::Usage(cannot(&why)))?)
    } else {
        let request = match name {
            NOW => Request::get(&["v1", "snapshot"]),
            id => Request::get(&["v1", "backups", id, "archive"]),
        };
        let download = client()?.download(&request).await?;
        let pieces = futures_util::stream::try_unfold(download, async |mut download| {
            let piece = download.piece().await?.map(|piece| piece.as_ref().to_vec());
            Ok(piece.map(|piece| (piece, download)))
        });
        Box::new(Downloaded::new(pieces.boxed()))
    };
    parse(data, &shown, wanted).await
}

/// Reads a snapshot or archive on another thread.
pub(crate) async fn parse(
    data: impl Read + Send + 'static,
    name: &str,
    wanted: &Wanted,
) -> Result<Database, Failure> {
    let cannot = |why: &dyn std::fmt::Display| format!("cannot read {name}: {why}");
    let scratch = Scratch {
        directory: std::env::temp_dir(),
        stays_free: STAYS_FREE,
    };
    let wanted = wanted.clone();
    progress(&format!("reading {name}"));
    let read = move || Database::read(&mut Unpacked::new(data), &wanted, &scratch);
    let read = tokio::task::spawn_blocking(read).await;
    progress("");
    let read = read.map_err(|why| Failure::NotDone(cannot(&why)))?;
    read.map_err(|why| Failure::NotDone(cannot(&why)))
}

/// A pipe gets the very bytes. A terminal gets none that could steer it.
fn value(key: &ShownKey, output: &Output) -> Result<Vec<u8>, Failure> {
    let value = key.value.as_deref().unwrap_or_default();
    Ok(match (output.json, output.is_terminal) {
        (true, _) => (pretty(key)? + "\n").into_bytes(),
        (false, true) => format!("{}\n", value.replace("\\x0a", "\n")).into_bytes(),
        (false, false) => text::bytes(value),
    })
}

fn drawn(line: &KeyLine, paint: Paint) -> String {
    let facts = |key: &ShownKey| {
        let lease = key.lease.as_ref().map(|id| format!(", lease {id}"));
        let (bytes, lease) = (size(key.value_bytes), lease.unwrap_or_default());
        format!("{bytes}, revision {}{lease}", key.mod_revision)
    };
    // A key with its versions, and their values below it.
    let row = |mark: String, versions: &[&ShownKey]| {
        let all: Vec<String> = versions.iter().map(|it| facts(it)).collect();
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
    use crate::arguments::tests::given;

    #[test]
    fn what_a_backup_is_compared_with() {
        for (typed, expected) in [
            ("latest", "other=now"),
            ("latest /app/", "other=now&prefix=/app/"),
            (
                "latest now /app --values",
                "other=now&prefix=/app&values=true",
            ),
            ("latest 7 /app/ --limit 0", "other=7&prefix=/app/&limit=0"),
        ] {
            let given = without_other(&given(&format!("backup diff {typed}")));
            let expected = format!("GET /v1/backups/latest/diff?{expected}");
            assert_eq!(Request::of(&given).to_string(), expected);
        }
    }

    #[test]
    fn only_a_pipe_gets_control_characters() {
        let key = serde_json::json!({
            "key": "k", "create_revision": 1, "mod_revision": 1, "version": 1, "value_bytes": 4,
            "value": text::written(b"a\n\x1b\xff"),
        });
        let key = serde_json::from_value(key).unwrap();
        let on = |is_terminal| {
            let output = Output {
                is_terminal,
                ..Output::standard(None, None)
            };
            value(&key, &output).unwrap()
        };
        assert_eq!(on(false), b"a\n\x1b\xff");
        assert_eq!(on(true), b"a\n\\x1b\\xff\n");
    }
}
