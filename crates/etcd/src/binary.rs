//! Reads the version of an etcd binary, and computes the checksums of binaries.

use std::fs::File;
use std::io::{self, Write};

use std::path::Path;
use std::time::Duration;

use aws_lc_rs::digest::{Context, SHA256};
use etcd_keys::positioned::FileExt;
use etcd_launch::{EtcdVersion, Sha256};

/// The time limit for `etcd --version`. A binary that takes longer is not etcd.
const VERSION_TIMEOUT: Duration = Duration::from_secs(10);

/// Runs the binary with `--version`. Returns `None` if it exits successfully, but prints no version
/// that can be parsed.
///
/// # Errors
///
/// If the binary does not run, for example because a library is missing.
pub async fn version_of(binary: &Path) -> Result<Option<EtcdVersion>, String> {
    const ENOEXEC: i32 = 8;
    let mut command = tokio::process::Command::new(binary);
    command.arg("--version").env_clear().kill_on_drop(true);
    let output = async {
        loop {
            match command.output().await {
                // A child process that was forked while the binary was being copied keeps it open
                // for writing for a short time (ETXTBSY), so retry.
                Err(error) if error.kind() == io::ErrorKind::ExecutableFileBusy => {
                    tokio::time::sleep(Duration::from_millis(10)).await;
                }
                output => return output,
            }
        }
    };
    let output = tokio::time::timeout(VERSION_TIMEOUT, output)
        .await
        .map_err(|_| format!("`--version` gave no answer within {VERSION_TIMEOUT:?}"))?
        .map_err(|error| match error.raw_os_error() {
            Some(ENOEXEC) => format!(
                "{error}: it is not a binary for this host's architecture, {}",
                std::env::consts::ARCH
            ),
            _ => error.to_string(),
        })?;
    if output.status.success() {
        let text = String::from_utf8_lossy(&output.stdout);
        return Ok(EtcdVersion::from_program_output(&text));
    }
    let text = String::from_utf8_lossy(&output.stderr);
    let line = text.lines().next().unwrap_or_default();
    Err(format!("`--version` exited with {}: {line}", output.status))
}

/// The buffer size for copying: large enough to keep a disk busy, and small enough for the CPU
/// cache.
const CHUNK_BYTES: usize = 256 * 1024;

/// Copies the whole file, regardless of its current read position, and returns its SHA-256.
///
/// # Errors
///
/// If the file cannot be read, or the copy cannot be written.
pub fn copy_and_checksum(from: &File, to: &mut impl Write) -> io::Result<Sha256> {
    let mut sum = Context::new(&SHA256);
    let mut chunk = vec![0; CHUNK_BYTES];
    let mut offset = 0;
    loop {
        let bytes_read = from.read_at(&mut chunk, offset)?;
        if bytes_read == 0 {
            break;
        }
        sum.update(&chunk[..bytes_read]);
        to.write_all(&chunk[..bytes_read])?;
        offset += bytes_read as u64;
    }
    let sum: [u8; 32] = sum.finish().as_ref().try_into().map_err(io::Error::other)?;
    Ok(sum.into())
}

/// Returns the SHA-256 of the whole file, regardless of its current read position.
///
/// # Errors
///
/// If the file cannot be read.
pub fn checksum(file: &File) -> io::Result<Sha256> {
    copy_and_checksum(file, &mut io::sink())
}

#[cfg(test)]
mod tests {
    use etcd_launch::write_executable;

    use super::*;

    #[tokio::test]
    async fn what_programs_say() {
        let directory = tempfile::tempdir().unwrap();
        let etcd = directory.path().join("etcd");
        let check = async |script: &str, expected: &str| {
            write_executable(&etcd, format!("#!/bin/sh\n{script}\n")).unwrap();
            let reported = match version_of(&etcd).await {
                Ok(version) => version.map_or("unknown".to_owned(), |it| it.to_string()),
                Err(why) => why,
            };
            assert!(reported.contains(expected), "{reported}");
        };
        check("echo etcd Version: 3.5.30", "3.5.30").await;
        check("echo hello", "unknown").await;
        check("echo broken >&2; exit 3", "exit status: 3: broken").await;
        std::fs::remove_file(&etcd).unwrap();
        let why = version_of(&etcd).await.unwrap_err();
        assert!(why.contains("No such file"), "{why}");
    }

    #[tokio::test]
    async fn a_program_that_is_still_open_for_writing_is_waited_for() {
        let directory = tempfile::tempdir().unwrap();
        let etcd = directory.path().join("etcd");
        write_executable(&etcd, "#!/bin/sh\necho etcd Version: 3.5.30\n").unwrap();
        let open = File::options().append(true).open(&etcd).unwrap();
        // `version_of` is polled first, so its first attempt finds the file still open for writing.
        let (version, ()) = tokio::join!(biased; version_of(&etcd), async { drop(open) });
        assert_eq!(version, Ok(Some(EtcdVersion::new(3, 5, 30))));
    }
}
