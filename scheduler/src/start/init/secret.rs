//! `etcd-scheduler secret`: generates a random secret, so that rotating a secret needs no other
//! tool.

use std::io::{self, Write};
use std::process::ExitCode;

use clap::Parser;

use super::files::random_hex;
use crate::start::EXIT_SYSTEM;

/// Prints a new random secret, for a token, a password or the CA encryption key.
#[derive(Debug, Parser)]
#[command(name = "secret")]
pub(crate) struct NewSecret {
    /// Prints a line with a backup encryption key instead.
    #[arg(long)]
    backup_key: bool,
}

impl NewSecret {
    /// Prints the secret. Exits with 71 if it cannot be generated or printed.
    pub(crate) fn run(&self) -> ExitCode {
        let secret = if self.backup_key {
            let (name, key) = etcd_backup::generate_key();
            Ok(format!("{name}={key}"))
        } else {
            random_hex().map_err(io::Error::other)
        };
        if let Err(error) = secret.and_then(|secret| writeln!(io::stdout(), "{secret}")) {
            eprintln!("error: {error}");
            return ExitCode::from(EXIT_SYSTEM);
        }
        ExitCode::SUCCESS
    }
}
