//! The credential and certificate files that the options name. Missing files are generated in
//! memory, and written only after the checks.

use std::collections::BTreeSet;
use std::fs::{self, File, Permissions};
use std::io::{self, Write};
use std::os::unix::fs::{MetadataExt, OpenOptionsExt, PermissionsExt, chown};
use std::path::{Path, PathBuf};

use etcd_api::sealed::KeptAuthority;
use etcd_config::Options;
use etcd_launch::write_private;

use super::{Init, InitError, print_line};
use crate::adapters::secrets::SecretReader;
use crate::controllers::certificates::api_ca;
use crate::controllers::secrets;
use etcd_backup_service::read_credentials;

#[derive(Clone, Copy, PartialEq, Eq)]
enum FileKind {
    Public,
    /// A secret that the scheduler reads, and that can be replaced with a new one.
    Secret,
    /// A secret that the scheduler reads, and without which the state or the backups are unusable.
    Irreplaceable,
    /// The key of the API's CA, which is needed only to renew the API's certificate.
    CaKey,
}

enum FileContent {
    Existing,
    New(String),
    /// Text that overwrites an existing file.
    Replacement(String),
}

pub(super) struct Files {
    directory: PathBuf,
    entries: Vec<(PathBuf, FileKind, FileContent)>,
    /// The settings that the file `backup.credentials` contains, or will contain once it is
    /// written.
    pub(super) store_settings: Vec<(String, String)>,
    /// Whether the backup encryption key in `store_settings` was generated in this run.
    pub(super) has_new_backup_key: bool,
}

impl Files {
    pub(super) async fn generate(
        init: &Init,
        options: &Options,
        directory: &Path,
    ) -> Result<Self, InitError> {
        let scheduler = &options.scheduler;
        let mut files = Files {
            directory: directory.to_owned(),
            entries: Vec::new(),
            store_settings: Vec::new(),
            has_new_backup_key: false,
        };
        for (path, kind, prefix) in [
            (scheduler.token_file.as_deref(), FileKind::Secret, "write:"),
            (
                scheduler.ca_key_file.as_deref(),
                FileKind::Irreplaceable,
                "",
            ),
            (
                scheduler.zookeeper_credentials_file(),
                FileKind::Irreplaceable,
                "etcd:",
            ),
        ] {
            if let Some(path) = path {
                files.add(path, kind, format!("{prefix}{}\n", random_hex()?));
            }
        }

        files
            .add_store_credentials(init, options.backup.credentials.as_deref())
            .await?;
        if let (Some(certificate), Some(key)) =
            (&scheduler.tls_certificate, &scheduler.tls_key)
        {
            files.add_api_certificate(init, certificate, key).await?;
        }
        // Also include the other secrets (mode 0640) in the directory. A secret may be named only
        // by an option that was set with `update start`, and a copy from another host belongs to
        // root, so the scheduler could not read it.
        let other_secrets = fs::read_dir(directory)
            .into_iter()
            .flatten()
            .flatten()
            .map(|entry| entry.path());
        let other_secrets = other_secrets.filter(|path| {
            directory.ends_with("etcd-mesos")
                && path
                    .metadata()
                    .is_ok_and(|file| file.mode() & 0o777 == 0o640)
        });
        for path in secrets::credential_files(options)
            .into_values()
            .chain(other_secrets)
            .filter(|path| path.is_file())
        {
            if files
                .entries
                .iter()
                .all(|(listed_path, ..)| *listed_path != path)
            {
                let is_public = [
                    &scheduler.mesos_ca,
                    &scheduler.mesos_certificate,
                    &scheduler.client_ca,
                ]
                .into_iter()
                .flatten()
                .any(|public| *public == path);
                files.add(
                    &path,
                    if is_public {
                        FileKind::Public
                    } else {
                        FileKind::Secret
                    },
                    String::new(),
                );
            }
        }
        Ok(files)
    }

    /// Adds the options file, with `text` if it has to be written. The file counts as a secret,
    /// because its URLs may contain passwords.
    pub(super) fn add_options(&mut self, path: &Path, text: Option<String>) {
        self.entries.retain(|(listed_path, ..)| listed_path != path);
        self.entries.push((
            path.to_owned(),
            FileKind::Secret,
            text.map_or(FileContent::Existing, FileContent::Replacement),
        ));
    }

    fn add(&mut self, path: &Path, kind: FileKind, text: String) {
        let content = if path.exists() {
            FileContent::Existing
        } else {
            FileContent::New(text)
        };
        self.entries.push((path.to_owned(), kind, content));
    }

    pub(super) fn add_replacement(&mut self, path: PathBuf, text: String) {
        if fs::read_to_string(&path).is_ok_and(|current| current == text) {
            return self.add(&path, FileKind::Public, text);
        }
        self.entries
            .push((path, FileKind::Public, FileContent::Replacement(text)));
    }

    async fn add_store_credentials(
        &mut self,
        init: &Init,
        location: Option<&str>,
    ) -> Result<(), InitError> {
        let file = location.map(Path::new).filter(|path| path.is_absolute());
        let is_new = file.is_some_and(|path| !path.exists());
        let source = if is_new {
            init.store_credentials.as_deref()
        } else {
            location
        };
        if init.store_credentials.is_some() && location.is_none() {
            print_line(
                "note     --store-credentials is not read, because --store is missing",
            );
        } else if !is_new && init.store_credentials.is_some() {
            print_line(
                "note     --store-credentials is not read, because backup.credentials is not a missing file",
            );
        }
        let settings = read_credentials(&SecretReader::without_account(), source).await;
        self.store_settings = settings.map_err(|why| {
            InitError::Usage(format!("cannot use the store's credentials: {why}"))
        })?;
        let key = etcd_backup::generate_key();
        if is_new && !self.store_settings.iter().any(|(name, _)| *name == key.0) {
            self.store_settings.push(key);
            self.has_new_backup_key = true;
        }
        if let Some((name, _)) = self.store_settings.iter().find(|(name, value)| {
            value.contains('\n') && name != etcd_backup::settings::CA_BUNDLE
        }) {
            return Err(InitError::Usage(format!("{name} must be on one line")));
        }
        if let Some(file) = file {
            let text = self
                .store_settings
                .iter()
                .map(|(name, value)| format!("{name}={value}\n"))
                .collect();
            self.add(file, FileKind::Irreplaceable, text);
        }
        Ok(())
    }

    async fn add_api_certificate(
        &mut self,
        init: &Init,
        certificate: &Path,
        key: &Path,
    ) -> Result<(), InitError> {
        let [ca_certificate, ca_key] =
            ["api-ca.crt", "api-ca.key"].map(|name| self.directory.join(name));
        let incomplete_pair = |present: &Path, missing: &Path| {
            InitError::Usage(format!(
                "{} exists, and {} does not. Put it back, or remove both",
                present.display(),
                missing.display()
            ))
        };
        match (certificate.exists(), key.exists()) {
            _ if init.renew_api_certificate && !ca_key.exists() => {
                return Err(InitError::Usage(format!(
                    "a renewal needs {}. Put it back from your copy. Nothing was changed",
                    ca_key.display()
                )));
            }
            _ if init.renew_api_certificate => {}
            (true, false) => return Err(incomplete_pair(certificate, key)),
            (false, true) => return Err(incomplete_pair(key, certificate)),
            (true, true) => {
                let names = api_ca::subject_alt_names(certificate);
                if ca_certificate.exists()
                    && let Some(missing) = init
                        .schedulers
                        .iter()
                        .find(|ip| !names.contains(&ip.to_string()))
                {
                    print_line(&format!(
                        "note     {} is not valid for {missing}. Add --renew-api-certificate",
                        certificate.display()
                    ));
                }
                let all = [
                    (certificate, FileKind::Public),
                    (key, FileKind::Secret),
                    (&ca_certificate, FileKind::Public),
                    (&ca_key, FileKind::CaKey),
                ];
                for (path, kind) in all.into_iter().filter(|(path, _)| path.exists()) {
                    self.add(path, kind, String::new());
                }
                return Ok(());
            }
            (false, false) => {}
        }
        let ca = match (
            fs::read_to_string(&ca_certificate),
            fs::read_to_string(&ca_key),
        ) {
            (Ok(certificate), Ok(key)) => KeptAuthority { certificate, key },
            _ if ca_certificate.exists() => {
                return Err(incomplete_pair(&ca_certificate, &ca_key));
            }
            _ if ca_key.exists() => {
                return Err(incomplete_pair(&ca_key, &ca_certificate));
            }
            _ => api_ca::create()?,
        };
        let names = init
            .schedulers
            .iter()
            .map(ToString::to_string)
            .chain(init.api_names.iter().cloned());
        let names: BTreeSet<String> = names
            .chain(api_ca::subject_alt_names(certificate))
            .collect();
        let issued = api_ca::issue(&ca, Vec::from_iter(names)).await?;
        self.add(&ca_key, FileKind::CaKey, ca.key);
        self.add(&ca_certificate, FileKind::Public, ca.certificate);
        for (path, kind, text) in [
            (key, FileKind::Secret, issued.1),
            (certificate, FileKind::Public, issued.0),
        ] {
            let content = if path.exists() {
                FileContent::Replacement(text)
            } else {
                FileContent::New(text)
            };
            self.entries.push((path.to_owned(), kind, content));
        }
        Ok(())
    }

    pub(super) fn api_ca(&self) -> Option<&Path> {
        self.entries
            .iter()
            .map(|(path, _, _)| path.as_path())
            .find(|path| path.ends_with("api-ca.crt"))
    }

    /// Returns the paths of the irreplaceable secrets that this run has generated. An existing
    /// service already has its own, and cannot use new ones.
    pub(super) fn new_irreplaceable_paths(&self) -> Vec<String> {
        let new = self.entries.iter().filter(|(_, kind, content)| {
            *kind == FileKind::Irreplaceable && matches!(content, FileContent::New(_))
        });
        new.map(|(path, _, _)| path.display().to_string()).collect()
    }

    pub(super) fn has_new_secrets(&self) -> bool {
        !self.new_irreplaceable_paths().is_empty()
    }

    pub(super) fn safekeeping_steps(&self, options: &Options) -> Vec<String> {
        let mut steps = Vec::new();
        if self.has_new_secrets() {
            let credential_files = secrets::credential_files(options).into_values();
            let elsewhere =
                credential_files.filter(|path| !path.starts_with(&self.directory));
            let elsewhere: String = elsewhere
                .map(|path| format!("\n  and {}, which is not in it", path.display()))
                .collect();
            let purpose = if options.backup.store.is_some() {
                "A rebuild needs only that and the backup store".to_owned()
            } else {
                format!(
                    "Its ca.key opens the CAs, which are in {} with the state and the backups. Copy that too",
                    options.scheduler.state_dir.display()
                )
            };
            steps.push(format!(
                "Keep a copy of this directory off this host. {purpose}:\n  {}{elsewhere}",
                self.directory.display()
            ));
        }
        let ca_key = self
            .entries
            .iter()
            .filter(|(_, kind, _)| *kind == FileKind::CaKey);
        steps.extend(ca_key.map(|(path, _, _)| {
            format!("Once your copy has it, delete this here. You need it only to renew the API's certificate, which lasts a year:\n  {}", path.display())
        }));
        steps
    }

    /// Writes the files, and sets their owners and modes. When run as root, it gives the secrets to
    /// root and to the group of `state_dir`, so that the scheduler's user can read them but not
    /// change them.
    pub(super) fn write(&self, state_dir: &Path) -> Result<(), InitError> {
        let group = match fs::metadata(state_dir) {
            Ok(owner) if owner.uid() != 0 && rustix::process::geteuid().is_root() => {
                Some(owner.gid())
            }
            _ => None,
        };
        for (path, kind, content) in &self.entries {
            let file_error = |source| InitError::File {
                path: path.clone(),
                source,
            };
            let verb = match content {
                FileContent::Existing => Ok("kept"),
                FileContent::New(text) => create(path, text).map(|()| "created"),
                FileContent::Replacement(text) => replace(path, text).map(|()| "wrote"),
            };
            print_line(&format!(
                "{:9}{}",
                verb.map_err(file_error)?,
                path.display()
            ));
            // Leave the permissions of existing files outside the directory alone, since other
            // programs may use them too.
            if matches!(content, FileContent::Existing)
                && (group.is_none() || !path.starts_with(&self.directory))
            {
                continue;
            }
            let mode = match kind {
                FileKind::Public => 0o644,
                FileKind::Secret | FileKind::Irreplaceable if group.is_some() => {
                    chown(path, Some(0), group).map_err(file_error)?;
                    0o640
                }
                _ => 0o600,
            };
            fs::set_permissions(path, Permissions::from_mode(mode))
                .map_err(file_error)?;
        }
        Ok(())
    }
}

/// Replaces the content of the file at `path`. A symbolic link is resolved first, because the
/// rename would otherwise replace the link itself.
pub(super) fn replace(path: &Path, text: &str) -> io::Result<()> {
    let target = match fs::canonicalize(path) {
        Ok(target) if target.is_file() => target,
        Ok(_) => return Err(io::Error::other("it is not a regular file")),
        Err(error) if error.kind() == io::ErrorKind::NotFound && !path.is_symlink() => {
            path.to_owned()
        }
        Err(error) => return Err(error),
    };
    write_private(&target, text.as_bytes())
}

fn create(path: &Path, text: &str) -> io::Result<()> {
    fs::create_dir_all(path.parent().unwrap_or(path))?;
    let mut file = File::options()
        .write(true)
        .create_new(true)
        .mode(0o600)
        .open(path)?;
    file.write_all(text.as_bytes())
        .and_then(|()| file.sync_all())
        .inspect_err(|_| {
            // Remove the partial file, or the next run of `init` would keep it as an existing one.
            let _ = fs::remove_file(path);
        })
}

pub(super) fn random_hex() -> Result<String, InitError> {
    let mut bytes = [0; 32];
    aws_lc_rs::rand::fill(&mut bytes)
        .map_err(|error| InitError::Certificate(error.into()))?;
    Ok(hex::encode(bytes))
}
