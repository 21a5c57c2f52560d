//! Our stand-in for `mesos-fetcher`, which the Mesos library does not hold.
//!
//! The agent runs it before it starts a container, with the environment variable
//! `MESOS_FETCHER_INFO` (JSON of Mesos' `FetcherInfo`). Standard output and error are
//! the sandbox's `stdout` and `stderr` files. Like the real one it takes paths, `file`,
//! `http` and `https`, marks executables, extracts archives and gives the files to the
//! task's user. Unlike it, it has no cache and no Hadoop.

mod instructions;

use std::fs;
use std::os::unix::fs::{PermissionsExt, chown};
use std::path::Path;
use std::process::{Command, ExitCode};
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use futures_util::StreamExt;
use tokio::io::AsyncWriteExt;

use crate::error::OrCannot;
use crate::waiting::on_runtime;
pub(crate) use instructions::Source;
use instructions::{Archive, FetcherInfo, Uri};

/// The name by which agents call this program.
pub const CALLED_AS: &str = "mesos-fetcher";
const VARIABLE: &str = "MESOS_FETCHER_INFO";
const BY_AN_AGENT: &str = "this program is started by a Mesos agent";

/// Does what the agent wants and tells it by the exit status whether all is there.
pub fn run_for_agent() -> ExitCode {
    let instructions = std::env::var(VARIABLE);
    let result = instructions
        .with_context(|| format!("{VARIABLE}: {BY_AN_AGENT}"))
        .and_then(|text| fetch_all(&text));
    match result {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("fetcher of etcd-local: {error:#}");
            ExitCode::FAILURE
        }
    }
}

fn fetch_all(text: &str) -> Result<()> {
    let info = FetcherInfo::parse(text)?;
    let owner = match &info.user {
        Some(user) if rustix::process::geteuid().is_root() => Some(Owner::named(user)?),
        _ => None,
    };
    let fetched = async {
        for uri in &info.uris {
            let done = fetch(uri, &info).await;
            done.with_context(|| format!("Failed to fetch '{}'", uri.value))?;
        }
        Ok(())
    };
    on_runtime(fetched)?;
    match owner {
        Some(owner) => owner
            .give_tree(&info.sandbox)
            .or_cannot("change the owner of", &info.sandbox),
        None => Ok(()),
    }
}

/// Fetches one URI into the sandbox and does to it what is asked.
async fn fetch(uri: &Uri, info: &FetcherInfo) -> Result<()> {
    let source = uri.source()?;
    let target = info.sandbox.join(uri.file_name()?);
    eprintln!(
        "fetcher of etcd-local: {} to {}",
        uri.value,
        target.display()
    );
    let directory = target.parent().unwrap_or(&info.sandbox);
    fs::create_dir_all(directory).or_cannot("create", directory)?;
    put(source, &target, uri.executable, info.stall_timeout).await?;
    match uri.archive() {
        Some(archive) => extract(archive, &target, &info.sandbox),
        None => Ok(()),
    }
}

/// Copies or downloads a file. It appears whole, in the place of an earlier one.
pub(crate) async fn put(
    source: Source<'_>,
    target: &Path,
    is_program: bool,
    stall: Duration,
) -> Result<()> {
    // Under another name until complete: half a program must never look like one.
    let partial = target.with_added_extension("partial");
    match source {
        Source::File(path) => {
            fs::copy(&path, &partial).or_cannot("copy", &path)?;
        }
        Source::Http(url) => download(url, &partial, stall).await?,
    }
    if is_program {
        fs::set_permissions(&partial, fs::Permissions::from_mode(0o755))
            .or_cannot("change", &partial)?;
    }
    fs::rename(&partial, target).or_cannot("make", target)
}

/// Downloads to a file. Gives up when nothing comes for as long as `stall` says; there
/// is no other limit, since a slow network is no reason to begin anew.
async fn download(url: &str, target: &Path, stall: Duration) -> Result<()> {
    let mut client = reqwest::Client::builder()
        .connect_timeout(stall)
        .read_timeout(stall);
    // Reading the authorities of the machine costs as much as a program's download.
    if url.starts_with("http://127.") {
        client = client.tls_certs_only([]);
    }
    let response = client.build()?.get(url).send().await?.error_for_status()?;
    let status = response.status();
    ensure!(status == 200, "the server answered {status} instead of 200");
    let mut file = tokio::fs::File::create(target).await?;
    let mut chunks = response.bytes_stream();
    while let Some(chunk) = chunks.next().await {
        file.write_all(&chunk?).await.or_cannot("write", target)?;
    }
    file.flush().await.or_cannot("write", target)
}

/// Unpacks by the programs that the real fetcher uses too.
fn extract(archive: Archive, file: &Path, sandbox: &Path) -> Result<()> {
    let (name, flags): (&str, &[&str]) = match archive {
        Archive::Tar => ("tar", &["-xf"]),
        Archive::Zip => ("unzip", &["-o", "-q"]),
        Archive::Gzip => ("gzip", &["-d", "-k", "-f"]),
    };
    let mut command = Command::new(name);
    let status = command.args(flags).arg(file).current_dir(sandbox).status();
    let status = status.with_context(|| format!("cannot start {name} to extract it"))?;
    ensure!(status.success(), "{name} cannot extract it: {status}");
    Ok(())
}

/// The user that a task runs as.
#[derive(Debug, PartialEq, Eq)]
struct Owner {
    uid: u32,
    gid: u32,
}

impl Owner {
    fn named(user: &str) -> Result<Self> {
        let table = fs::read_to_string("/etc/passwd").or_cannot("read", "/etc/passwd")?;
        Owner::in_table(&table, user)
            .with_context(|| format!("the user {user} is not in /etc/passwd"))
    }

    /// Lines are `name:password:uid:gid:...`. The C library would know users of other
    /// sources too; linked statically, it cannot be asked.
    fn in_table(table: &str, user: &str) -> Option<Self> {
        table.lines().find_map(|line| {
            let mut fields = line.split(':');
            let is_wanted = fields.next() == Some(user);
            let uid = fields.nth(1)?.parse().ok()?;
            let gid = fields.next()?.parse().ok()?;
            is_wanted.then_some(Owner { uid, gid })
        })
    }

    /// Gives the sandbox and all in it, but nothing that a link in it leads to: a
    /// persistent volume is linked into the sandbox, and its owner is not ours to set.
    fn give_tree(&self, path: &Path) -> std::io::Result<()> {
        let kind = fs::symlink_metadata(path)?.file_type();
        if kind.is_symlink() {
            return Ok(());
        }
        chown(path, Some(self.uid), Some(self.gid))?;
        if kind.is_dir() {
            for entry in fs::read_dir(path)? {
                self.give_tree(&entry?.path())?;
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn users_are_found_by_their_whole_name() {
        let table = "root:x:0:0:root:/root:/bin/sh\nrootless:x:1000:1001::/:/bin/sh\n";
        let check = |user, expected| assert_eq!(Owner::in_table(table, user), expected);
        check("root", Some(Owner { uid: 0, gid: 0 }));
        check(
            "rootless",
            Some(Owner {
                uid: 1000,
                gid: 1001,
            }),
        );
        check("less", None);
    }

    fn instructions(sandbox: &Path, items: &str) -> String {
        format!(
            r#"{{"sandbox_directory":"{}","items":[{items}]}}"#,
            sandbox.display()
        )
    }

    #[test]
    fn files_are_copied_marked_and_extracted() {
        let directory = tempfile::tempdir().unwrap();
        let sandbox = directory.path().join("sandbox");
        fs::create_dir(&sandbox).unwrap();
        let source = directory.path().join("tool");
        fs::write(&source, "#!/bin/sh\n").unwrap();
        let archive = directory.path().join("tools.tar.gz");
        let tar = Command::new("tar")
            .arg("-C")
            .arg(directory.path())
            .args(["-czf"])
            .arg(&archive)
            .arg("tool")
            .status();
        assert!(tar.unwrap().success());

        let items = format!(
            r#"{{"uri":{{"value":"file://{0}","executable":true,"output_file":"bin/x"}}}},
               {{"uri":{{"value":"{1}"}}}}"#,
            source.display(),
            archive.display(),
        );
        fetch_all(&instructions(&sandbox, &items)).unwrap();
        let mode = fs::metadata(sandbox.join("bin/x"))
            .unwrap()
            .permissions()
            .mode();
        assert_eq!(mode & 0o777, 0o755);
        assert_eq!(
            fs::read_to_string(sandbox.join("tool")).unwrap(),
            "#!/bin/sh\n"
        );
        assert!(sandbox.join("tools.tar.gz").is_file());
    }

    #[test]
    fn failures_name_the_uri_and_leave_no_half_file() {
        let sandbox = tempfile::tempdir().unwrap();
        let check = |item: &str, expected: &str| {
            let error = fetch_all(&instructions(sandbox.path(), item)).unwrap_err();
            assert_eq!(format!("{error:#}"), expected);
            assert_eq!(fs::read_dir(sandbox.path()).unwrap().count(), 0);
        };
        check(
            r#"{"uri":{"value":"/no/such/file"}}"#,
            "Failed to fetch '/no/such/file': cannot copy /no/such/file: No such file or \
             directory (os error 2)",
        );
        check(
            r#"{"uri":{"value":"hdfs://host/file"}}"#,
            "Failed to fetch 'hdfs://host/file': only paths, file://, http:// and https:// \
             can be fetched on one machine",
        );
    }
}
