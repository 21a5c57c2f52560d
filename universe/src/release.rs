//! Builds a release: a directory that any web server can offer, with programs, checksums
//! and the repositories that DC/OS reads. It needs nothing from elsewhere, so it is also the
//! bundle for clusters without internet.
//!
//! Each program is in a directory with the name of its checksum. So a newer release can be
//! built into the same directory, and running services still find their programs. The
//! repositories then offer all releases of the directory.

use std::cmp::Reverse;
use std::fmt::Write as _;
use std::fs;
use std::io;
use std::path::{Path, PathBuf};

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use etcd_config::load::variable_of;
use serde_json::{Value, json};
use sha2::{Digest, Sha256};
use zip::ZipWriter;
use zip::write::SimpleFileOptions;

use crate::form_order;
use crate::{Package, schema};

const PACKAGE: &str = include_str!("../package/package.json");
const RESOURCE: &str = include_str!("../package/resource.json");
const TEMPLATE: &str = include_str!("../package/marathon.json.mustache");

/// The template of the Marathon app, with a variable for each option. An option has a line of its
/// own in the file if the app does not hand it on as it is.
#[must_use]
pub fn template() -> String {
    let options =
        schema::scheduler_variables().map(|row| (variable_of(row.name), row.name));
    let others =
        options.filter(|(variable, _)| !TEMPLATE.contains(&format!("{variable:?}")));
    let lines =
        others.map(|(variable, option)| format!("{variable:?}: \"{{{{{option}}}}}\""));
    let lines: Vec<String> = lines.collect();
    TEMPLATE.replace("@options@", &lines.join(",\n    "))
}

/// The version of the package.
pub const VERSION: &str = env!("CARGO_PKG_VERSION");

/// Below it, each release has a directory with the name of its `releaseVersion`.
const RELEASES: &str = "packages/E/etcd";

/// The files of a package.
const FILES: [&str; 4] = [
    "package.json",
    "config.json",
    "resource.json",
    "marathon.json.mustache",
];

/// The number by which DC/OS knows the newer of two packages: 1002003 for 1.2.3.
#[must_use]
pub fn release_version(version: &str) -> u64 {
    let numbers = version
        .split(['.', '-'])
        .map_while(|part| part.parse().ok());
    numbers
        .take(3)
        .fold(0, |all, number: u64| all * 1000 + number)
}

/// The programs of a release, and the names of their checksums in the package's files.
const PROGRAMS: [(&str, &str); 3] = [
    ("etcd-scheduler", "@scheduler-sha256@"),
    ("etcd-executor", "@executor-sha256@"),
    ("dcos-etcd", "@cli-sha256@"),
];

/// The CLI for the package's other slots. Each is optional, in a directory with the slot's name.
const OTHER_CLIS: [(&str, &str); 2] =
    [("darwin", "dcos-etcd"), ("windows", "dcos-etcd.exe")];

/// What a release is built from.
#[derive(Clone, Debug, clap::Args)]
pub struct Parts {
    /// Directory with etcd-scheduler, etcd-executor and dcos-etcd. It may also have darwin/dcos-etcd and
    /// windows/dcos-etcd.exe.
    #[arg(long, default_value = "target/x86_64-unknown-linux-gnu/release")]
    pub programs: PathBuf,
    /// Release archive of etcd, such as etcd-v3.6.6-linux-amd64.tar.gz. Give one for each minor version that
    /// etcd.version can choose. The first one is the default.
    #[arg(long, value_name = "FILE", required = true)]
    pub etcd: Vec<PathBuf>,
    /// Version of etcd in each archive, in the same order.
    #[arg(long, value_name = "VERSION", required = true)]
    pub etcd_version: Vec<String>,
    /// Where the web server will offer the directory.
    #[arg(long)]
    pub url: String,
}

/// Why a release cannot be built.
#[derive(Debug, thiserror::Error)]
pub enum ReleaseError {
    /// A file cannot be read or written.
    #[error("cannot use {}", .path.display())]
    File {
        /// The file.
        path: PathBuf,
        /// What the system said.
        source: io::Error,
    },
    /// One of the package's files is no JSON.
    #[error("a file of the package is not JSON")]
    NotJson(#[from] serde_json::Error),
    /// DC/OS refuses a package with this address.
    #[error(
        "the URL must begin with http:// or https://, and have only ASCII characters: {0}"
    )]
    Url(String),
    /// The archives and their versions do not pair up.
    #[error(
        "each --etcd needs an --etcd-version such as 3.6.18, and no two may have the same minor version"
    )]
    EtcdVersions,
}

/// A kind of repository. Cosmos asks for the newest that it knows, and takes an answer only
/// with exactly this content type.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Format(u8);

/// All kinds, the newest first.
pub const FORMATS: [Format; 3] = [Format(5), Format(4), Format(3)];

impl Format {
    /// The file in the release.
    #[must_use]
    pub fn file(self) -> String {
        format!("repo-v{}.json", self.0)
    }

    /// The content type.
    #[must_use]
    pub fn content_type(self) -> String {
        format!(
            "application/vnd.dcos.universe.repo+json;charset=utf-8;version=v{}",
            self.0
        )
    }

    /// A repository with these packages. What is older than version 4 knows no packages that
    /// name their upgrades.
    fn repository(self, packages: &[Package]) -> Value {
        let packages = packages.iter().map(|package| {
            let mut package = package.0.clone();
            if let Some(fields) = package.as_object_mut().filter(|_| self.0 < 4) {
                fields.insert("packagingVersion".to_owned(), json!("3.0"));
                fields.remove("upgradesFrom");
                fields.remove("downgradesTo");
            }
            package
        });
        json!({"packages": packages.collect::<Vec<Value>>()})
    }
}

fn file_error(path: &Path) -> impl FnOnce(io::Error) -> ReleaseError + use<> {
    let path = path.to_owned();
    |source| ReleaseError::File { path, source }
}

fn write(path: &Path, text: &str) -> Result<(), ReleaseError> {
    fs::write(path, text).map_err(file_error(path))
}

/// The Go `dcos` client saves a bare executable without `.exe`, which Windows cannot start.
/// Both clients unpack a ZIP file, and look in its `bin`.
fn plugin_zip(name: &str, executable: &[u8]) -> io::Result<Vec<u8>> {
    let mut zip = ZipWriter::new(io::Cursor::new(Vec::new()));
    let options = SimpleFileOptions::default().unix_permissions(0o755);
    zip.start_file(format!("bin/{name}"), options)?;
    io::Write::write_all(&mut zip, executable)?;
    Ok(zip.finish()?.into_inner())
}

/// The name of each archive among the package's assets: `etcd` for the default, and names like `etcd-3-5` for the others.
fn etcd_assets(parts: &Parts) -> Result<Vec<String>, ReleaseError> {
    let mut assets = Vec::new();
    for version in &parts.etcd_version {
        let numbers: Result<Vec<u16>, _> = version.split('.').map(str::parse).collect();
        let Ok([major, minor, _]) = numbers.as_deref() else {
            return Err(ReleaseError::EtcdVersions);
        };
        let asset = format!("etcd-{major}-{minor}");
        if assets.contains(&asset) {
            return Err(ReleaseError::EtcdVersions);
        }
        assets.push(asset);
    }
    if assets.is_empty() || assets.len() != parts.etcd.len() {
        return Err(ReleaseError::EtcdVersions);
    }
    "etcd".clone_into(&mut assets[0]);
    Ok(assets)
}

/// Builds the release in a directory, and returns its package.
///
/// # Errors
///
/// When a part is missing, and when DC/OS would refuse the package.
pub fn build(parts: &Parts, directory: &Path) -> Result<Package, ReleaseError> {
    let is_web = ["http://", "https://"].map(|scheme| parts.url.starts_with(scheme));
    if !is_web.contains(&true) || !parts.url.is_ascii() {
        return Err(ReleaseError::Url(parts.url.clone()));
    }
    let assets = etcd_assets(parts)?;
    fs::create_dir_all(directory).map_err(file_error(directory))?;
    let mut names = vec![
        ("@version@", VERSION.to_owned()),
        ("@url@", parts.url.trim_end_matches('/').to_owned()),
    ];
    let mut sums = String::new();
    let read = |path: &Path| fs::read(path).map_err(file_error(path));
    let mut add = |path: &Path, bytes: Vec<u8>| {
        let file = path.file_name().unwrap_or_default();
        let sum = hex::encode(Sha256::digest(&bytes));
        let own = directory.join(&sum);
        fs::create_dir_all(&own).map_err(file_error(&own))?;
        let copy = own.join(file);
        fs::write(&copy, bytes).map_err(file_error(&copy))?;
        if let Ok(metadata) = fs::metadata(path) {
            fs::set_permissions(&copy, metadata.permissions())
                .map_err(file_error(&copy))?;
        }
        // Writing to a string cannot fail.
        let _ = writeln!(sums, "{sum}  {sum}/{}", file.display());
        Ok::<_, ReleaseError>(sum)
    };
    for (program, name) in PROGRAMS {
        let path = parts.programs.join(program);
        names.push((name, add(&path, read(&path)?)?));
    }
    let mut resource: Value = serde_json::from_str(RESOURCE)?;
    let mut releases = Vec::new();
    for ((archive, version), asset) in
        parts.etcd.iter().zip(&parts.etcd_version).zip(assets)
    {
        let sum = add(archive, read(archive)?)?;
        let file = archive.file_name().unwrap_or_default().display();
        resource["assets"]["uris"][&asset] = json!(format!("@url@/{sum}/{file}"));
        releases.push(format!(
            "{version} {sum} {{{{resource.assets.uris.{asset}}}}}"
        ));
    }
    names.push(("@etcd-releases@", releases.join(" ")));
    for (slot, file) in OTHER_CLIS {
        let path = parts.programs.join(slot).join(file);
        if path.exists() {
            let (kind, file, bytes) = if slot == "windows" {
                let zip = plugin_zip(file, &read(&path)?).map_err(file_error(&path))?;
                ("zip", "dcos-etcd.zip", zip)
            } else {
                ("executable", file, read(&path)?)
            };
            let sum = add(&path.with_file_name(file), bytes)?;
            resource["cli"]["binaries"][slot]["x86-64"] = json!({
                "contentHash": [{"algo": "sha256", "value": sum}],
                "kind": kind,
                "url": format!("@url@/{sum}/{file}"),
            });
        }
    }

    let filled = |text: &str| {
        let names = names.iter();
        names.fold(text.to_owned(), |text, (name, value)| {
            text.replace(name, value)
        })
    };
    let texts = [
        filled(PACKAGE),
        form_order::to_string_pretty(&schema::schema())? + "\n",
        filled(&format!("{resource:#}\n")),
        filled(&template()),
    ];
    let number = release_version(VERSION);
    let own = directory.join(RELEASES).join(number.to_string());
    fs::create_dir_all(&own).map_err(file_error(&own))?;
    for (name, text) in FILES.iter().zip(&texts) {
        write(&own.join(name), text)?;
    }
    write(&directory.join("SHA256SUMS"), &sums)?;
    // `make release` writes it. The builds of `make up` are not distributed.
    let licenses = parts.programs.join("THIRD-PARTY-LICENSES");
    if licenses.exists() {
        let copy = directory.join(format!("THIRD-PARTY-LICENSES-{VERSION}"));
        fs::copy(&licenses, &copy).map_err(file_error(&copy))?;
    }
    write_repositories(directory)?;
    package_in(&own, number)
}

/// Writes the repositories with all releases of the directory, the newest first.
fn write_repositories(directory: &Path) -> Result<(), ReleaseError> {
    let releases = directory.join(RELEASES);
    let entries = fs::read_dir(&releases).map_err(file_error(&releases))?;
    let numbers = entries.filter_map(|it| it.ok()?.file_name().to_str()?.parse().ok());
    let mut numbers: Vec<u64> = numbers.collect();
    numbers.sort_by_key(|number| Reverse(*number));
    let read = |number: u64| package_in(&releases.join(number.to_string()), number);
    let packages: Vec<Package> =
        numbers.into_iter().map(read).collect::<Result<_, _>>()?;
    for format in FORMATS {
        let repository = form_order::to_string(&format.repository(&packages))?;
        write(&directory.join(format.file()), &repository)?;
    }
    Ok(())
}

/// Puts the files of one release together, as a repository holds them.
fn package_in(directory: &Path, number: u64) -> Result<Package, ReleaseError> {
    let [package, config, resource, template] = FILES.map(|name| {
        let path = directory.join(name);
        fs::read_to_string(&path).map_err(file_error(&path))
    });
    let mut package: Value = serde_json::from_str(&package?)?;
    package["releaseVersion"] = json!(number);
    package["config"] = serde_json::from_str(&config?)?;
    package["resource"] = serde_json::from_str(&resource?)?;
    package["marathon"] = json!({"v2AppMustacheTemplate": BASE64.encode(template?)});
    Ok(Package(package))
}

/// All addresses of files in a package's resources.
#[must_use]
pub fn urls(resource: &Value) -> Vec<&str> {
    let assets = resource.pointer("/assets/uris").and_then(Value::as_object);
    let assets = assets.into_iter().flat_map(|uris| uris.values());
    let platforms = resource.pointer("/cli/binaries").and_then(Value::as_object);
    let programs = platforms
        .into_iter()
        .flat_map(|platforms| platforms.values());
    let programs = programs.filter_map(|platform| platform.pointer("/x86-64/url"));
    assets.chain(programs).filter_map(Value::as_str).collect()
}
