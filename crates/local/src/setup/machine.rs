//! Installs the Debian packages that this project needs.

use std::path::Path;
use std::process::Command;
use std::time::Duration;

use anyhow::{Result, ensure};

use crate::commands::{format_command_line, run};
use crate::mesos::CNI_PLUGIN_DIRECTORY;
use crate::programs::{Need, is_on_path, missing_packages};

/// The time limit: enough for 200 MB over a slow network.
const INSTALL_LIMIT: Duration = Duration::from_secs(1200);
const UPDATE_LIMIT: Duration = Duration::from_secs(600);
/// How long apt waits, in seconds, while another apt or dpkg is at work.
const DPKG_LOCK_OPTION: &str = "DPkg::Lock::Timeout=300";

/// Installs missing packages. `progress` gets the name and purpose of each. Blocks, and
/// returns at once if none is missing.
///
/// # Errors
///
/// With the command for root, if another user calls it. With the end of apt's output, or the
/// packages that are still missing.
pub fn ensure(scratch: &Path, progress: &dyn Fn(&str)) -> Result<()> {
    let mut names = Vec::new();
    for Need {
        package, purpose, ..
    } in missing_packages()
    {
        progress(&format!("missing package: {package} ({purpose})"));
        names.push(*package);
    }
    if names.is_empty() {
        return Ok(());
    }
    install(&names, scratch, progress)?;
    let missing: Vec<&str> = missing_packages().map(|need| need.package).collect();
    ensure!(
        missing.is_empty(),
        "these packages were installed, but files of them are still missing: {}. Install them \
         by hand.",
        missing.join(", ")
    );
    Ok(())
}

/// Installs `age`, which encrypts files, if it is missing.
pub fn ensure_age(scratch: &Path, progress: &dyn Fn(&str)) -> Result<()> {
    ensure_programs(&[("age", "age")], scratch, progress)
}

/// Installs what the commands of the documents use, if it is missing.
pub fn ensure_jq_and_curl(scratch: &Path, progress: &dyn Fn(&str)) -> Result<()> {
    ensure_programs(&[("jq", "jq"), ("curl", "curl")], scratch, progress)
}

/// Installs the terminal in which the manual's output is recorded.
pub fn ensure_tmux(scratch: &Path, progress: &dyn Fn(&str)) -> Result<()> {
    ensure_programs(&[("tmux", "tmux")], scratch, progress)
}
/// Installs what runs binaries for arm64 and Windows. Neither registers itself with the kernel.
pub fn ensure_emulators(scratch: &Path, progress: &dyn Fn(&str)) -> Result<()> {
    ensure_programs(
        &[
            ("qemu-aarch64", "qemu-user"),
            ("wine", "wine"),
            ("/usr/lib/wine/wine64", "wine64"),
        ],
        scratch,
        progress,
    )
}

/// Installs what drops packets between test hosts.
pub fn ensure_firewall(scratch: &Path, progress: &dyn Fn(&str)) -> Result<()> {
    ensure_programs(&[("nft", "nftables")], scratch, progress)
}

/// Installs what gives hosts and containers networks of their own.
pub fn ensure_networks(scratch: &Path, progress: &dyn Fn(&str)) -> Result<()> {
    let plugin = format!("{CNI_PLUGIN_DIRECTORY}/bridge");
    let programs = [
        ("ip", "iproute2"),
        (&*plugin, "containernetworking-plugins"),
    ];
    ensure_programs(&programs, scratch, progress)
}

/// Installs what is missing of these programs, which have their packages beside them.
pub(super) fn ensure_programs(
    programs: &[(&str, &str)],
    scratch: &Path,
    progress: &dyn Fn(&str),
) -> Result<()> {
    let missing = programs.iter().filter(|(program, _)| !is_on_path(program));
    let missing: Vec<&str> = missing.map(|(_, package)| *package).collect();
    match missing.is_empty() {
        true => Ok(()),
        false => install(&missing, scratch, progress),
    }
}

fn install(names: &[&str], scratch: &Path, progress: &dyn Fn(&str)) -> Result<()> {
    ensure!(
        rustix::process::geteuid().is_root(),
        "packages are missing, and only root can install them. Run: {}",
        command_for_others(names)
    );
    progress(&format!("installing with apt-get: {}", names.join(" ")));
    let log = scratch.join("apt-install.log");
    let doing = "install the missing packages";
    run_apt(|| install_command(names), doing, &log, progress).map(drop)
}

/// Downloads packages and unpacks them below `directory`. Installs nothing.
pub(super) fn unpack(
    packages: &[&str],
    directory: &Path,
    progress: &dyn Fn(&str),
) -> Result<()> {
    let log = directory.join("apt-download.log");
    let download = || {
        let mut command = Command::new("apt-get");
        command.arg("download").args(packages);
        command.current_dir(directory);
        command
    };
    run_apt(download, "download packages", &log, progress)?;
    let mut unpack = Command::new("sh");
    unpack.args([
        "-euc",
        "for package in *.deb; do dpkg-deb --extract $package .; done",
    ]);
    unpack.current_dir(directory);
    run(unpack, "unpack packages", UPDATE_LIMIT, &log).map(drop)
}

/// Runs apt, and once more with new package lists if it fails.
fn run_apt(
    command: impl Fn() -> Command,
    doing: &str,
    log: &Path,
    progress: &dyn Fn(&str),
) -> Result<String> {
    let first = run(command(), doing, INSTALL_LIMIT, log);
    let Err(error) = first else { return first };
    // Container images have no package lists, or old ones with deleted versions.
    progress(&format!(
        "apt-get failed ({error:#}); updating its package lists and trying again"
    ));
    let mut update = Command::new("apt-get");
    update.args(["-o", DPKG_LOCK_OPTION, "update"]);
    run(update, "update apt's package lists", UPDATE_LIMIT, log)?;
    run(command(), doing, INSTALL_LIMIT, log)
}

fn install_command(names: &[&str]) -> Command {
    let mut command = Command::new("apt-get");
    command
        .env("DEBIAN_FRONTEND", "noninteractive")
        .args([
            "-o",
            DPKG_LOCK_OPTION,
            "install",
            "-y",
            "--no-install-recommends",
        ])
        .args(names);
    command
}

fn command_for_others(names: &[&str]) -> String {
    let mut command = Command::new("sudo");
    command
        .args(["apt-get", "install", "-y", "--no-install-recommends"])
        .args(names);
    format_command_line(&command)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn others_are_told_the_exact_command() {
        assert_eq!(
            command_for_others(&["g++", "libsvn1"]),
            "sudo apt-get install -y --no-install-recommends g++ libsvn1"
        );
    }
}
