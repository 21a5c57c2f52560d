//! `etcd-universe`: builds releases of the DC/OS package, and shows what DC/OS makes of it.

mod glibc;

use std::fs;
use std::path::PathBuf;

use anyhow::{Context, Result};
use clap::{Parser, Subcommand};
use etcd_config::load::{Origin, options_file_warnings, read_document};
use etcd_universe::Package;
use etcd_universe::release::{self, FORMATS, Parts};
use etcd_universe::render;
use serde_json::{Value, json};

/// Builds and renders the DC/OS package etcd.
#[derive(Parser)]
#[command(version)]
struct Arguments {
    #[command(subcommand)]
    command: Do,
}

#[derive(Subcommand)]
enum Do {
    /// Build a release: a directory for any web server.
    Build {
        #[command(flatten)]
        parts: Parts,
        /// Directory to write.
        #[arg(long, default_value = "dist", value_name = "DIRECTORY")]
        out: PathBuf,
    },
    /// Print the Marathon app that DC/OS makes from a release and options.
    Render {
        /// Directory of the release.
        #[arg(long, default_value = "dist", value_name = "DIRECTORY")]
        release: PathBuf,
        /// JSON file with options.
        #[arg(long, value_name = "FILE")]
        options: Option<PathBuf>,
    },
}

fn main() -> Result<()> {
    match Arguments::parse().command {
        Do::Build { parts, out } => {
            let package = release::build(&parts, &out)?;
            println!("etcd {} is in {}", package.version(), out.display());
            for format in FORMATS {
                let (file, content_type) = (format.file(), format.content_type());
                println!("{file} must be served as {content_type}");
            }
            println!(
                "All other files need a content type too, such as application/octet-stream"
            );
            for warning in glibc::warnings(&parts.programs)? {
                eprintln!("warning: {warning}");
            }
        }
        Do::Render { release, options } => {
            let read = |path: PathBuf| -> Result<Value> {
                let text = fs::read(&path)
                    .with_context(|| format!("cannot read {}", path.display()))?;
                let (_, document) = read_document(&text, &Origin::File(path))?;
                options_file_warnings(&text)
                    .iter()
                    .for_each(|line| eprintln!("{line}"));
                Ok(document)
            };
            let repository = read(release.join(FORMATS[0].file()))?;
            let package = repository.pointer("/packages/0").cloned();
            let package = Package(package.context("the repository is empty")?);
            let given = options.map(read).transpose()?;
            let given = given.unwrap_or_else(|| json!({}));
            let app = render::app(&package, &given, None, "")?;
            println!("{app:#}");
        }
    }
    Ok(())
}
