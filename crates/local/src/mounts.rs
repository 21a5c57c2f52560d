//! Mounts for tests: disks of their own, and directories in which nothing can be made.
//! Only root can do this. They are taken away by [`crate::reaper::unmount_below`].

use std::ffi::CString;
use std::fs;
use std::path::Path;

use anyhow::Result;
use rustix::mount::{MountFlags, UnmountFlags};

use crate::error::OrCannot;

/// What `mount` shows as the device of our disks.
const DEVICE: &str = "etcd-local";
const ONLY_ROOT_MOUNTS: &str = "mount (which only root can do)";

/// Mounts a file system of its own, held in memory, at `directory`, which is made if
/// it is not there.
pub fn mount_disk(directory: &Path, megabytes: u32) -> Result<()> {
    fs::create_dir_all(directory).or_cannot("create", directory)?;
    let options = CString::new(format!("size={megabytes}m,mode=0755"))?;
    let flags = MountFlags::NODEV | MountFlags::NOSUID;
    rustix::mount::mount(DEVICE, directory, "tmpfs", flags, options.as_c_str())
        .or_cannot(ONLY_ROOT_MOUNTS, directory)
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
