//! Writes executable files, such as scripts that a test runs right afterwards.

use std::io::{self, Write};
use std::path::Path;
use std::process::{Command, Stdio};

/// Writes an executable file, and creates its parent directories, so that it can be run
/// immediately.
///
/// A child process does the writing, because Linux refuses to execute a file that is open for
/// writing. If this process opened the file, any child that another thread forks meanwhile would
/// inherit the open descriptor.
///
/// # Errors
///
/// If the file cannot be written.
pub fn write_executable(path: &Path, content: impl AsRef<[u8]>) -> io::Result<()> {
    let mut install = Command::new("install")
        .args(["-D", "--mode=755", "/dev/stdin"])
        .arg(path)
        .stdin(Stdio::piped())
        .spawn()?;
    let input = install.stdin.take();
    let written = input.map_or(Ok(()), |mut input| input.write_all(content.as_ref()));
    match install.wait()?.success() {
        true => written,
        false => Err(io::Error::other(format!("cannot write {}", path.display()))),
    }
}
