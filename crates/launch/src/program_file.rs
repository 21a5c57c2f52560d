//! Programs that a test writes and then starts.

use std::io::{self, Write};
use std::path::Path;
use std::process::{Command, Stdio};

/// Writes a program, and the directories above it, so that it can be started at once.
///
/// Another process does the writing. Linux starts no file that is open for writing. And if
/// this process opened it, each child that another thread starts meanwhile would hold it too.
///
/// # Errors
///
/// When the file cannot be written.
pub fn write_program(path: &Path, content: impl AsRef<[u8]>) -> io::Result<()> {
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
