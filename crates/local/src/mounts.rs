//! Mounts for tests: disks of their own, and directories in which nothing can be made.
//! Only root can do this. They are taken away by [`crate::reaper::unmount_below`].

use std::ffi::CString;
use std::fs::{self, DirBuilder, File};
use std::os::unix::fs::DirBuilderExt;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use anyhow::Result;
use rustix::mount::{MountFlags, UnmountFlags};

use crate::commands;
use crate::error::OrCannot;

/// What `mount` shows as the device of our disks.
const DEVICE: &str = "etcd-local";
const ONLY_ROOT_MOUNTS: &str = "mount (which only root can do)";
const COMMAND_TIMEOUT: Duration = Duration::from_secs(60);

/// Mounts a file system of its own, held in memory, at `directory`, which is made if
/// it is not there. Like ext4, it has a `lost+found` that only root can read.
pub(crate) fn mount_disk(directory: &Path, megabytes: u32) -> Result<()> {
    fs::create_dir_all(directory).or_cannot("create", directory)?;
    let options = CString::new(format!("size={megabytes}m,mode=0755"))?;
    let flags = MountFlags::NODEV | MountFlags::NOSUID;
    rustix::mount::mount(DEVICE, directory, "tmpfs", flags, options.as_c_str())
        .or_cannot(ONLY_ROOT_MOUNTS, directory)?;
    let lost_and_found = directory.join("lost+found");
    DirBuilder::new()
        .mode(0o700)
        .create(&lost_and_found)
        .or_cannot("create", &lost_and_found)
}

/// Mounts a new ext4 file system at `directory`, from an image file beside it. Unmounting it frees its loop device.
pub(crate) fn mount_ext4_disk(directory: &Path, megabytes: u32) -> Result<()> {
    fs::create_dir_all(directory).or_cannot("create", directory)?;
    let image = directory.with_added_extension("image");
    let log = directory.with_added_extension("log");
    File::create(&image)
        .and_then(|file| file.set_len(u64::from(megabytes) << 20))
        .or_cannot("create", &image)?;

    let mut mkfs = Command::new("/sbin/mkfs.ext4");
    mkfs.args(["-q", "-m", "0"]).arg(&image);
    commands::run(mkfs, "format a disk", COMMAND_TIMEOUT, &log)?;

    let mut mount = Command::new("mount");
    mount
        .args(["-o", "loop,nodev,nosuid"])
        .arg(&image)
        .arg(directory);
    commands::run(mount, ONLY_ROOT_MOUNTS, COMMAND_TIMEOUT, &log)?;
    Ok(())
}

/// Makes everything below `directory` read-only, without a change to what lies there.
pub fn make_read_only(directory: &Path) -> Result<()> {
    rustix::mount::mount_bind(directory, directory)
        .and_then(|()| {
            let flags = MountFlags::BIND | MountFlags::RDONLY;
            rustix::mount::mount_remount(directory, flags, c"")
        })
        .or_cannot(ONLY_ROOT_MOUNTS, directory)
}

/// Undoes [`make_read_only`].
pub fn make_writable(directory: &Path) -> Result<()> {
    rustix::mount::unmount(directory, UnmountFlags::DETACH)
        .or_cannot("unmount", directory)
}
