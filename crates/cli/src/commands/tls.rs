//! `tls status`, `tls issue` and `tls export-ca`.

use std::path::{Path, PathBuf};
use std::{fs, io};

use clap::{Args, Subcommand};
use etcd_api::requests::parse_name;
use etcd_api::requests::tls::{
    ExportCas, GetCaCertificates, GetTlsStatus, IssueCertificate,
};
use etcd_api::sealed;
use etcd_api::tls::{ClientCertificate, ClientRequest, LATE_DAYS, TlsStatus};
use rcgen::{CertificateParams, CertificateSigningRequest, DistinguishedName, KeyPair};

use super::Context;
use crate::client::Client;
use crate::client::request::Request;
use crate::commands::output_file::{interruptible, resolve_target};
use crate::commands::snapshot::{Part, cannot_write};
use crate::failure::Failure;
use crate::output::table::{self, Cell};
use crate::output::utc;
use crate::output::{Output, Paint, Tone};

const DAY_MS: u64 = 24 * 3600 * 1000;

#[derive(Debug, Subcommand)]
pub(crate) enum TlsCommand {
    Status(GetTlsStatus),
    Authority(GetCaCertificates),
    Issue(IssueArgs),
    ExportCa(ExportArgs),
}

#[derive(Debug, Args)]
pub(crate) struct IssueArgs {
    #[command(flatten)]
    request: IssueCertificate,
    /// The name in the certificate. If authentication is enabled, the client is this user.
    #[arg(long, value_parser = parse_name)]
    cn: String,
    /// The directory for `NAME.crt`, `NAME.key` and `ca.crt`.
    #[arg(long, value_name = "DIRECTORY")]
    out: PathBuf,
    /// For clients of etcd's JSON gateway (`/v3/...`). If authentication is enabled, the gateway knows them only by
    /// password, and refuses certificates with a common name.
    #[arg(long)]
    json_gateway: bool,
}

/// Save the CAs with their private keys.
#[derive(Debug, Args)]
pub(crate) struct ExportArgs {
    /// The key that encrypts them in the state store. See `scheduler.ca_key_file`.
    #[arg(long, value_name = "FILE")]
    key_file: PathBuf,
    /// The directory for the certificates and keys.
    #[arg(long, value_name = "DIRECTORY")]
    out: PathBuf,
}

pub(super) async fn run(
    command: TlsCommand,
    context: &Context<'_>,
) -> Result<(), Failure> {
    let output = context.output;
    match command {
        TlsCommand::Status(request) => {
            context
                .show(&request, |status| drawn(&status, utc::now(), output.paint))
                .await
        }
        TlsCommand::Authority(request) => context.show_json(&request).await,
        TlsCommand::Issue(args) => {
            interruptible(
                "certificate",
                Box::pin(issue(&context.client()?, &args, output)),
            )
            .await
        }
        TlsCommand::ExportCa(args) => {
            interruptible("CA", Box::pin(export(&context.client()?, &args, output))).await
        }
    }
}

/// The certificates of members as a table.
pub(crate) fn drawn(status: &TlsStatus, now_ms: u64, paint: Paint) -> String {
    let problem = status.problem.iter();
    let problem = problem.map(|why| format!("No certificates are renewed: {why}"));
    let wrong = problem.chain(status.warnings.iter().cloned());
    let text: String = wrong.map(|it| paint.tone(Tone::Bad, &it) + "\n").collect();
    if status.certificates.is_empty() {
        let none = match status.enabled {
            true => "The scheduler has not seen the members' certificates yet.\n",
            false => "No member uses TLS.\n",
        };
        return text + none;
    }
    let row = |it: &etcd_api::tls::Certificate| {
        let days = it.expires_at_ms.saturating_sub(now_ms) / DAY_MS;
        let tone = if days < LATE_DAYS {
            Tone::Bad
        } else {
            Tone::Good
        };
        [
            Cell::plain(&it.pod),
            Cell::plain(&it.port),
            Cell::toned(
                tone,
                &if it.expires_at_ms < now_ms {
                    "expired".to_owned()
                } else {
                    format!("{days} days")
                },
            ),
            Cell::plain(utc::text(it.expires_at_ms)),
            Cell::maybe(it.authority.map(|it| it.to_string()).as_deref()),
            Cell::plain(&it.serial),
        ]
    };
    let rows = status.certificates.iter().map(row);
    let heads = ["POD", "PORT FOR", "VALID FOR", "EXPIRES", "CA", "SERIAL"];
    text + &table::drawn(heads, rows, paint)
}

/// The files of a client are called so. The name of a user can have a slash, and `ca.crt` is the
/// authority.
fn file_stem(name: &str) -> String {
    match name {
        "ca" => "ca-client".to_owned(),
        name => name.replace('/', "_"),
    }
}

/// Asks for a certificate without a name. The authority of DC/OS would copy the name of a request into a
/// certificate that must have none.
fn request_to_sign(key: &KeyPair) -> Result<CertificateSigningRequest, rcgen::Error> {
    let mut params = CertificateParams::default();
    params.distinguished_name = DistinguishedName::new();
    params.serialize_request(key)
}

/// Makes a key, has it signed, and writes the client's files. The key does not leave this
/// machine.
pub(crate) async fn issue(
    client: &Client,
    args: &IssueArgs,
    output: &Output,
) -> Result<(), Failure> {
    let (name, directory) = (&args.cn, &args.out);
    let stem = file_stem(name);
    let [certificate, key, authority] = [
        format!("{stem}.crt"),
        format!("{stem}.key"),
        "ca.crt".into(),
    ]
    .map(|file: String| directory.join(file));
    if key.exists() {
        return Err(Failure::Usage(format!("{} exists", key.display())));
    }
    let no_key =
        |error: rcgen::Error| Failure::Usage(format!("cannot generate a key: {error}"));
    let pair = KeyPair::generate().map_err(no_key)?;
    let request = request_to_sign(&pair);
    let request = ClientRequest {
        name: name.to_owned(),
        signing_request: request.and_then(|it| it.pem()).map_err(no_key)?,
        for_json_gateway: args.json_gateway,
    };
    let request = Request::of(&args.request).with_body(serde_json::json!(request));
    let signed: ClientCertificate = client.read(&request).await?;
    write_all(
        directory,
        &[
            (key.clone(), pair.serialize_pem(), 0o600),
            (certificate.clone(), signed.certificate, 0o644),
            (authority.clone(), signed.authority, 0o644),
        ],
    )?;
    let (program, flag) = match args.json_gateway {
        true => ("curl", ' '),
        false => ("etcdctl", '='),
    };
    output.print(&format!(
        "Use the certificate with {program}:\n\n  \
         --cacert{flag}{} --cert{flag}{} --key{flag}{}\n",
        authority.display(),
        certificate.display(),
        key.display()
    ))
}

/// Saves the authorities with their private keys. They come encrypted, and only whoever has the
/// key can read them.
pub(crate) async fn export(
    client: &Client,
    args: &ExportArgs,
    output: &Output,
) -> Result<(), Failure> {
    let (file, directory) = (&args.key_file, &args.out);
    let wrong = |why: &str| Failure::Usage(format!("{}: {why}", file.display()));
    let key = fs::read(file).map_err(|why| wrong(&why.to_string()))?;
    let answer = client
        .ask(&Request::of(&ExportCas { each_key: true }))
        .await?;
    let kept = sealed::candidate_keys(&key)
        .into_iter()
        .find_map(|key| answer.body.lines().find_map(|line| sealed::open(line, key)));
    let kept = kept.ok_or_else(|| wrong("this is not the encryption key of the CAs"))?;
    let mut files = Vec::new();
    for (number, pair) in kept {
        for (of, authority) in ["members", "clients"].into_iter().zip(pair) {
            let path = |ending| directory.join(format!("{of}-{}.{ending}", number + 1));
            files.push((path("key"), authority.key, 0o600));
            files.push((path("crt"), authority.certificate, 0o644));
        }
    }
    write_all(directory, &files)?;
    output.print(&format!(
        "Saved in {}. Whoever has these files can issue client and peer certificates.\n",
        directory.display()
    ))
}

/// Writes files with their texts and permissions, or none of them if one would lose what it has. So several clients can
/// share a `ca.crt`, which may gain a CA, but no other key or certificate is overwritten.
fn write_all(directory: &Path, files: &[(PathBuf, String, u32)]) -> Result<(), Failure> {
    fs::create_dir_all(directory).map_err(|why| cannot_write(directory, why))?;
    let mut parts = Vec::new();
    for (path, text, mode) in files {
        let exists = match fs::read(resolve_target(path)?) {
            Ok(old) if old == text.as_bytes() => continue,
            Ok(old) if text.contains(String::from_utf8_lossy(&old).trim()) => true,
            Ok(_) => {
                return Err(Failure::Usage(format!(
                    "{} exists with other content. Remove it, or name another directory",
                    path.display()
                )));
            }
            Err(error) if error.kind() == io::ErrorKind::NotFound => false,
            Err(error) => return Err(cannot_write(path, error)),
        };
        let mut part = Part::create(path, exists, *mode)?;
        part.write(text.as_bytes())?;
        parts.push(part);
    }
    for part in parts {
        part.put_in_place()?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use etcd_api::tls::Certificate;

    use super::*;

    #[test]
    fn files_of_clients_stay_in_their_directory() {
        for (name, expected) in [
            ("app", "app"),
            ("team/app", "team_app"),
            ("../x", ".._x"),
            ("ca", "ca-client"),
        ] {
            assert_eq!(file_stem(name), expected);
        }
    }

    #[test]
    fn no_key_or_certificate_is_overwritten() {
        let directory = tempfile::tempdir().unwrap();
        let path = |name: &str| directory.path().join(name);
        let write = |key: &str, authority: &str| {
            let files = [
                (path(key), "key".to_owned(), 0o600),
                (path("ca.crt"), authority.to_owned(), 0o644),
            ];
            write_all(directory.path(), &files)
        };
        write("a.key", "first\n").unwrap();
        write("b.key", "first\n").unwrap();
        write("c.key", "first\nsecond\n").unwrap();

        let error = write("d.key", "other\n").unwrap_err().to_string();
        assert!(
            error.contains("ca.crt exists with other content"),
            "{error}"
        );
        assert_eq!(
            fs::read_to_string(path("ca.crt")).unwrap(),
            "first\nsecond\n"
        );
        assert_eq!(fs::read_dir(&directory).unwrap().count(), 4);
    }

    #[test]
    fn requests_have_no_name() {
        let request = request_to_sign(&KeyPair::generate().unwrap()).unwrap();
        // The identifier of a common name.
        let has_name = request.der().windows(3).any(|it| it == [0x55, 4, 3]);
        assert!(!has_name, "{:?}", request.pem());
    }

    #[test]
    fn certificates_that_expire_are_seen() {
        let mut status = TlsStatus::default();
        assert_eq!(drawn(&status, 0, Paint::Plain), "No member uses TLS.\n");
        status.enabled = true;
        assert!(drawn(&status, 0, Paint::Plain).contains("has not seen"));
        status.certificates.push(Certificate {
            pod: "etcd-0".into(),
            port: "peers".into(),
            serial: "0a".into(),
            authority: Some(1),
            expires_at_ms: 12 * DAY_MS,
        });
        status.problem = Some("no key".into());
        status.warnings.push("The authority expires.".into());
        let expected = "No certificates are renewed: no key\nThe authority expires.\n\
            POD     PORT FOR  VALID FOR  EXPIRES                   CA  SERIAL\n\
            etcd-0  peers     11 days    1970-01-13T00:00:00.000Z  1   0a\n";
        assert_eq!(drawn(&status, DAY_MS, Paint::Plain), expected);
        assert!(drawn(&status, DAY_MS, Paint::Colours).contains("\x1b[31m11 days"));
    }
}
