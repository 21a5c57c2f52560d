//! `etcd-scheduler init`: writes the options and all secrets of an installation, after checking what it can reach.

mod checks;
mod earlier_backups;
mod files;
mod options;
mod secret;
#[cfg(test)]
mod tests;

use std::io::{self, Write};
use std::net::{IpAddr, SocketAddr};
use std::path::{Path, PathBuf};
use std::process::ExitCode;

use clap::Parser;
use etcd_config::Options;
use etcd_config::load::LoadErrors;

use super::{EXIT_OPTIONS, EXIT_SYSTEM};
use crate::controllers::certificates::CertificateError;
use checks::InstallationStatus;
use files::Files;
pub(crate) use secret::NewSecret;

const DEFAULT_OPTIONS_FILE: &str = "/etc/etcd-mesos/options.json";

/// Writes the options and all secrets of an installation. Never overwrites a secret.
///
/// With --store, it is the production example. Without --store and --zookeeper, it is the small installation, which keeps
/// its state and backups on this host. Both have TLS, client certificates, and the API over HTTPS.
///
/// The files go beside --options, by default /etc/etcd-mesos/options.json. Nothing is written unless the checks of
/// Mesos, ZooKeeper, the backup store and etcd pass. For a standby or a rebuild, copy that directory first, and give only
/// --schedulers.
#[derive(Debug, Parser)]
#[command(name = "init")]
pub(crate) struct Init {
    /// The IP addresses of all schedulers' hosts, this one included.
    #[arg(long, value_name = "IP,...", value_delimiter = ',', required = true)]
    schedulers: Vec<IpAddr>,
    /// The Mesos masters, or where they are registered: zk://HOST:PORT,.../mesos.
    #[arg(long, value_name = "HOST:PORT,...")]
    masters: Option<String>,
    /// Where the state is kept. With --store, the default is the ZooKeeper of the masters.
    #[arg(long, value_name = "zk://HOST:PORT,...")]
    zookeeper: Option<String>,
    /// Where backups are stored, such as s3://BUCKET/FOLDER.
    #[arg(long, value_name = "URL")]
    store: Option<String>,
    /// A file with the store's credentials. By default, variables such as AWS_ACCESS_KEY_ID are read.
    #[arg(long, value_name = "FILE")]
    store_credentials: Option<String>,
    /// Further DNS names and addresses for the API's certificate.
    #[arg(long, value_name = "NAME,...", value_delimiter = ',')]
    api_names: Vec<String>,
    /// This host's address, if it has several of those in --schedulers.
    #[arg(long, value_name = "IP")]
    address: Option<IpAddr>,
    /// Sets any other option, for example `--set node.mem=8192`.
    #[arg(long, value_name = "OPTION=VALUE")]
    set: Vec<String>,
    /// Replaces the API's certificate and key with new ones. Needs api-ca.key.
    #[arg(long)]
    renew_api_certificate: bool,
    /// Writes the files although a check fails.
    #[arg(long)]
    ignore_checks: bool,
}

#[derive(Debug, thiserror::Error)]
enum InitError {
    #[error("{0}")]
    Usage(String),
    #[error("{0}")]
    Options(LoadErrors),
    #[error(
        "a check has failed. Nothing was written. Correct it, or add --ignore-checks"
    )]
    CheckFailed,
    #[error("cannot write {}: {source}", .path.display())]
    File { path: PathBuf, source: io::Error },
    #[error("cannot create the API's certificate: {0}")]
    Certificate(#[from] CertificateError),
}

impl Init {
    /// Runs `init`, and prints each check and each file. Exits with 1 if a check has failed.
    pub(crate) fn run(&self, options_file: Option<&Path>) -> ExitCode {
        // Install the process-wide TLS provider. The only possible error is that one is already
        // installed.
        let _ = rustls::crypto::aws_lc_rs::default_provider().install_default();
        let file = options_file.unwrap_or(Path::new(DEFAULT_OPTIONS_FILE));
        let file_error = |source| InitError::File {
            path: file.to_owned(),
            source,
        };
        let result = std::path::absolute(file)
            .map_err(file_error)
            .and_then(|file| {
                let runtime = tokio::runtime::Builder::new_current_thread()
                    .enable_all()
                    .build()
                    .map_err(file_error)?;
                runtime.block_on(Box::pin(self.initialize(&file)))
            });
        let Err(error) = result else {
            return ExitCode::SUCCESS;
        };
        eprintln!("error: {error}");
        ExitCode::from(match error {
            InitError::CheckFailed => 1,
            InitError::File { .. } => EXIT_SYSTEM,
            InitError::Usage(_) | InitError::Options(_) | InitError::Certificate(_) => {
                EXIT_OPTIONS
            }
        })
    }

    async fn initialize(&self, file: &Path) -> Result<(), InitError> {
        let directory = file.parent().unwrap_or(file);
        let (options, text) = options::resolve(self, file)?;
        options::validate_paths(&options)?;
        let mut files = Files::generate(self, &options, directory).await?;
        let check_results = checks::run(&options, &files).await?;
        if !check_results.all_passed && !self.ignore_checks {
            return Err(InitError::CheckFailed);
        }
        files.add_replacement(directory.join("env"), self.env_script(&options, &files));
        files.add_options(file, text);
        print_line("");
        files.write(&options.scheduler.state_dir)?;
        print_line(&format!(
            "\n{}",
            self.next_steps(&options, &files, file, check_results.installation)
        ));
        Ok(())
    }

    /// Returns the content of `env`, a shell script that sets the CLI's environment variables. The
    /// script reads the newest token from the token file each time, so that it contains no secret
    /// itself.
    fn env_script(&self, options: &Options, files: &Files) -> String {
        let scheduler = &options.scheduler;
        let scheme = if scheduler.tls_certificate.is_some() {
            "https"
        } else {
            "http"
        };
        let url = |ip: &IpAddr| {
            format!(
                "{scheme}://{}",
                SocketAddr::new(*ip, scheduler.listen.port())
            )
        };
        let urls: Vec<String> = self.schedulers.iter().map(url).collect();
        let mut lines = vec![format!("export ETCDFW_URL='{}'", urls.join(","))];
        lines.extend(
            files
                .api_ca()
                .map(|path| format!("export ETCDFW_CA_FILE={}", shell_quoted(path))),
        );
        lines.extend(scheduler.token_file.iter().map(|path| {
            let newest =
                r#"awk -F '[: \r]' '$1 == "write" { token = $2 } END { print token }'"#;
            format!("export ETCDFW_TOKEN=\"$({newest} {})\"", shell_quoted(path))
        }));
        lines.extend(
            scheduler
                .etcd_dir
                .iter()
                .map(|path| format!("export PATH={}:\"$PATH\"", shell_quoted(path))),
        );
        lines.join("\n") + "\n"
    }

    fn next_steps(
        &self,
        options: &Options,
        files: &Files,
        file: &Path,
        installation: InstallationStatus,
    ) -> String {
        let directory = file.parent().unwrap_or(file).display();
        let mut steps = files.safekeeping_steps(options);
        if installation == InstallationStatus::Lost {
            steps.push(format!("This is a rebuild: see recovery/scheduler-loss.md in the manual. Start the scheduler, and restore its CAs and \
                 options:\n  systemctl enable --now etcd-mesos\n  . {directory}/env\n  dcos-etcd state restore --wait"));
        } else if installation == InstallationStatus::Existing {
            steps.push("Start the scheduler, or have it read the new files:\n  systemctl enable etcd-mesos && systemctl reload-or-restart etcd-mesos".to_owned());
        } else if options.backup.store.is_none() {
            steps.push(format!(
                "Start the scheduler, and issue a certificate for the first client:\n  systemctl enable --now etcd-mesos\n  \
                 . {directory}/env\n  dcos-etcd plan watch deploy\n  dcos-etcd tls issue --cn app --out app"
            ));
        } else {
            steps.push(format!(
                "Start the scheduler, and check the installation:\n  systemctl enable --now etcd-mesos\n  . {directory}/env\n  \
                 dcos-etcd plan watch deploy\n  dcos-etcd backup create --verify\n  dcos-etcd doctor"
            ));
        }
        let own_ip = options.scheduler.listen.ip();
        let other_ips: Vec<String> = self
            .schedulers
            .iter()
            .filter(|ip| **ip != own_ip)
            .map(IpAddr::to_string)
            .collect();
        if !other_ips.is_empty() && files.has_new_secrets() {
            let all_ips: Vec<String> =
                self.schedulers.iter().map(IpAddr::to_string).collect();
            let host = if own_ip.is_ipv6() {
                format!("[{own_ip}]")
            } else {
                own_ip.to_string()
            };
            steps.push(format!(
                "For a standby, install the packages and etcd on {}, and run there:\n  scp -p '{host}:{directory}/*' {directory}/\n  \
                 etcd-scheduler init --schedulers {}\n  systemctl enable --now etcd-mesos",
                other_ips.join(" and "),
                all_ips.join(",")
            ));
        }
        steps.join("\n\n")
    }
}

fn shell_quoted(path: &Path) -> String {
    let path = path.to_string_lossy();
    // Quoting fails only for a NUL byte, which no file path contains.
    shlex::try_quote(&path).unwrap_or_default().into_owned()
}

/// Prints a line, and ignores write errors. A reader such as `head` may close the pipe early, which
/// must not stop `init` from writing its files.
fn print_line(text: &str) {
    let _ = writeln!(io::stdout(), "{text}");
}
