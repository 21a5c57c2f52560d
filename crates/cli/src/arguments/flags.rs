//! Arguments that several commands share.
//!
//! The structs have no doc comments, because clap would use a struct's doc comment as the help text
//! of the command.

use std::path::PathBuf;

use clap::Args;

#[derive(Clone, Copy, Debug, Default, Args)]
pub(crate) struct Wait {
    /// Wait until it is done, and show the progress.
    #[arg(id = "wait", long = "wait")]
    pub(crate) is_set: bool,
}

#[derive(Clone, Copy, Debug, Default, Args)]
pub(crate) struct Yes {
    /// Do not ask for confirmation.
    #[arg(id = "yes", long = "yes", short = 'y')]
    pub(crate) is_set: bool,
}

#[derive(Clone, Copy, Debug, Default, Args)]
pub(crate) struct DryRun {
    /// Show what would be done, and change nothing.
    #[arg(id = "dry_run", long = "dry-run")]
    pub(crate) is_set: bool,
}

#[derive(Clone, Debug, Args)]
pub(crate) struct OutputFile {
    /// The file to write.
    pub(crate) file: PathBuf,
    /// Replace the file if it exists.
    #[arg(long)]
    pub(crate) force: bool,
}
