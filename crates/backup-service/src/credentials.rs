//! The settings of a store: lines like `AWS_ACCESS_KEY_ID=...`, or a file of Amazon's tools or of
//! `rclone`. No message has a line of it, because that may be a secret.

use std::collections::BTreeSet;

use crate::host::SecretSource;
use etcd_backup::settings::{CA_BUNDLE, PEM_BEGIN, is_for_store};
use etcd_backup::store::STORE_RESPONSE_TIMEOUT;
use etcd_backup::{ManifestCache, Store, StoreError};
use etcd_config::Options;
use std::sync::Arc;

/// The profile that Amazon's tools use if nobody names another.
const DEFAULT: &str = "default";
/// What Amazon's tools print, and not how they connect.
const OUTPUT: &str = "output";

/// Settings from the file or URL of `backup.credentials`. Without one, those of the environment.
pub async fn read(
    secrets: &dyn SecretSource,
    place: Option<&str>,
) -> Result<Vec<(String, String)>, String> {
    if let Some(place) = place {
        return understood(&secrets.read_text(place).await?);
    }
    let variables = std::env::vars_os().filter_map(|(name, value)| {
        Some((name.into_string().ok()?, value.into_string().ok()?))
    });
    Ok(variables.filter(|(name, _)| is_for_store(name)).collect())
}

/// `None` for the scheduler's own disk.
async fn open_store(
    options: &Options,
    secrets: &dyn SecretSource,
) -> Result<Option<Store>, StoreError> {
    let Some(url) = &options.backup.store else {
        return Ok(None);
    };
    let settings = read(secrets, options.backup.credentials.as_deref())
        .await
        .map_err(StoreError::Setting)?;
    let store = Store::open(url, settings, options.service.name.as_str())?;
    store
        .look_for_directory(false, STORE_RESPONSE_TIMEOUT)
        .await?;
    Ok(Some(store))
}

/// Checks that this host can list `backup.store` and decrypt its newest backup. Writes nothing.
pub async fn validate_store(
    options: &Options,
    secrets: &dyn SecretSource,
    known: &Arc<ManifestCache>,
) -> Result<(), StoreError> {
    let Some((store, url)) = open_store(options, secrets)
        .await?
        .zip(options.backup.store.as_ref())
    else {
        return Ok(());
    };
    let store = store.knowing(known);
    let manifests = store.list().await?;
    let Some(newest) = manifests
        .iter()
        .rfind(|manifest| manifest.verification_error().is_none())
    else {
        return Ok(());
    };
    let opened =
        tokio::time::timeout(STORE_RESPONSE_TIMEOUT, store.read(newest, 0)).await;
    opened
        .map_err(|_| StoreError::Silent(url.clone(), STORE_RESPONSE_TIMEOUT))?
        .map(drop)
}

/// A line with a name and a value, and the name in `[]` before it.
struct Line<'a> {
    section: Option<&'a str>,
    name: &'a str,
    value: &'a str,
}

fn lines(text: &str) -> Result<Vec<Line<'_>>, String> {
    let mut section = None;
    let mut lines = Vec::new();
    for (number, line) in (1..).zip(text.lines().map(str::trim)) {
        if line.is_empty() || line.starts_with(['#', ';']) {
            continue;
        }
        if let Some(name) = line.strip_prefix('[').and_then(|it| it.strip_suffix(']')) {
            section = Some(name.trim());
            continue;
        }
        let line = line.strip_prefix("export ").unwrap_or(line);
        let Some((name, value)) = line.split_once('=') else {
            return Err(match line.starts_with("AGE-SECRET-KEY-") {
                true => format!("write AGE_SECRET_KEY= before the key in line {number}"),
                false => format!("line {number} is not NAME=VALUE"),
            });
        };
        lines.push(Line {
            section,
            name: name.trim(),
            value: value.trim(),
        });
    }
    Ok(lines)
}

/// Takes the PEM certificates out of the text, and leaves empty lines so that errors keep their line numbers. On DC/OS the
/// scheduler has no files of the operator, so the certificates for [`CA_BUNDLE`] have to come with the credentials.
fn take_certificates(text: &str) -> Result<(String, Vec<String>), String> {
    const PEM_END: &str = "-----END CERTIFICATE-----";
    const QUOTES: [char; 2] = ['"', '\''];
    let (mut rest, mut certificates) = (String::new(), Vec::new());
    let mut open: Option<String> = None;
    for line in text.lines().map(str::trim) {
        let value = match line.split_once('=') {
            Some((name, value))
                if name.trim_end().ends_with(CA_BUNDLE)
                    && !name.starts_with(['#', ';']) =>
            {
                value.trim_start()
            }
            _ => line,
        };
        if let Some(pem) = &mut open {
            let line = line.trim_end_matches(QUOTES);
            pem.push('\n');
            pem.push_str(line);
            if line == PEM_END {
                certificates.extend(open.take());
            }
        } else if value.trim_start_matches(QUOTES) == PEM_BEGIN {
            open = Some(PEM_BEGIN.to_owned());
        } else if let Some(setting) = line
            .strip_suffix(PEM_BEGIN)
            .filter(|_| !line.starts_with(['#', ';']))
        {
            // It was appended to a file without a final newline.
            rest.push_str(setting);
            open = Some(PEM_BEGIN.to_owned());
        } else if line.starts_with("-----BEGIN") {
            return Err(
                "it has a PEM block that is no certificate. Remove any private key"
                    .to_owned(),
            );
        } else {
            rest.push_str(line);
        }
        rest.push('\n');
    }
    if open.is_some() {
        return Err(format!("a certificate lacks its last line, {PEM_END}"));
    }
    Ok((rest, certificates))
}

fn understood(text: &str) -> Result<Vec<(String, String)>, String> {
    if text.trim_start().starts_with('{') {
        let why = "it is JSON, and not lines like NAME=VALUE. If it is a Google service account key, write a \
            file with the line GOOGLE_SERVICE_ACCOUNT=PATH";
        return Err(why.to_owned());
    }
    let (text, certificates) = take_certificates(text)?;
    let lines = lines(&text)?;
    let sections = || lines.iter().filter_map(|it| it.section);
    let remotes: BTreeSet<&str> = lines
        .iter()
        .filter(|it| it.name == "type")
        .filter_map(|it| it.section)
        .collect();
    let profiles: BTreeSet<&str> =
        sections().filter(|it| !remotes.contains(it)).collect();
    let profile = match (profiles.get(DEFAULT), profiles.len()) {
        (None, 2..) => {
            let why = "it has several AWS profiles. Leave only one, or name it \
                [default]";
            return Err(why.to_owned());
        }
        (default, _) => default.or(profiles.first()),
    };
    let settings = lines.iter().filter_map(|line| {
        let name = line.name;
        Some(match line.section {
            None => (name.to_owned(), unquoted(line.value).to_owned()),
            // `rclone` takes a remote also from variables with such names.
            Some(remote) if remotes.contains(remote) => {
                let name = format!("RCLONE_CONFIG_{remote}_{name}").to_uppercase();
                (name, line.value.to_owned())
            }
            Some(other) if Some(&other) == profile && name != OUTPUT => {
                let name = name.to_ascii_uppercase();
                let name = name.strip_prefix("AWS_").unwrap_or(&name);
                (format!("AWS_{name}"), line.value.to_owned())
            }
            Some(_) => return None,
        })
    });
    let bundles = certificates
        .into_iter()
        .map(|pem| (CA_BUNDLE.to_owned(), pem));
    let settings: Vec<_> = settings.chain(bundles).collect();
    match settings.is_empty() {
        true => Err("it has no settings. Write lines like NAME=VALUE".to_owned()),
        false => Ok(settings),
    }
}

/// Shells would take away quotes around a value.
fn unquoted(value: &str) -> &str {
    let inner = |quote| value.strip_prefix(quote)?.strip_suffix(quote);
    inner('"').or_else(|| inner('\'')).unwrap_or(value)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check(text: &str, expected: &[(&str, &str)]) {
        let pair = |(name, value): &(&str, &str)| ((*name).into(), (*value).into());
        assert_eq!(understood(text), Ok(expected.iter().map(pair).collect()));
    }

    fn refused(text: &str, expected: &str) {
        let why = understood(text).unwrap_err();
        assert!(why.contains(expected) && !why.contains("hunter2"), "{why}");
    }

    #[test]
    fn certificates_are_taken_with_or_without_the_settings_name() {
        const PEM: &str =
            "-----BEGIN CERTIFICATE-----\nMIIB\nQQ==\n-----END CERTIFICATE-----";
        let expected = [("AWS_REGION", "r"), (CA_BUNDLE, PEM)];
        check(&format!("AWS_REGION=r\n{PEM}\n"), &expected);
        check(&format!("AWS_REGION=r{PEM}\n"), &expected);
        refused(
            "-----BEGIN PRIVATE KEY-----\nhunter2",
            "Remove any private key",
        );
        check(
            &format!("export AWS_CA_BUNDLE=\"{PEM}\"\nAWS_REGION=r"),
            &expected,
        );
        check(
            &format!("[default]\nregion = r\n{PEM}").replace('\n', "\r\n"),
            &expected,
        );
        refused(&format!("{PEM}\nhunter2"), "line 5 is not NAME=VALUE");
        refused(
            "-----BEGIN CERTIFICATE-----\nA=hunter2",
            "lacks its last line",
        );
    }

    #[test]
    fn lines() {
        let text =
            "# S3\nAWS_ACCESS_KEY_ID = me\nexport AWS_SECRET_ACCESS_KEY=\"a=b\"\n\n";
        let expected = [
            ("AWS_ACCESS_KEY_ID", "me"),
            ("AWS_SECRET_ACCESS_KEY", "a=b"),
        ];
        check(text, &expected);
        check("PASS='a'b", &[("PASS", "'a'b")]);
        refused("a=b\nhunter2", "line 2 is not NAME=VALUE");
        refused(
            "# created: today\nAGE-SECRET-KEY-1HUNTER2",
            "AGE_SECRET_KEY= before",
        );
        refused("# AWS_REGION=x\n", "it has no settings");
        refused(
            "{\"private_key\": \"hunter2\"}",
            "GOOGLE_SERVICE_ACCOUNT=PATH",
        );
    }

    #[test]
    fn files_of_other_tools() {
        let amazon = "[default]\naws_access_key_id = tester\naws_secret_access_key = secret\n\
            region = us-east-1\noutput = json\nendpoint_url = http://127.0.0.1:9000\n\
            [profile other]\naws_access_key_id = other\n";
        let expected = [
            ("AWS_ACCESS_KEY_ID", "tester"),
            ("AWS_SECRET_ACCESS_KEY", "secret"),
            ("AWS_REGION", "us-east-1"),
            ("AWS_ENDPOINT_URL", "http://127.0.0.1:9000"),
        ];
        check(amazon, &expected);
        let opened = |url: &str, text: &str| {
            let settings = understood(text).unwrap();
            etcd_backup::Store::open(url, settings, "etcd").map(|_| ())
        };
        opened("s3://bucket/etcd", amazon).unwrap();
        refused("[a]\nregion=x\n[b]\nregion=y", "several AWS profiles");
        // The key of the encryption can stand before the remotes.
        let rclone = "AGE_SECRET_KEY=x\n[nas-backup]\ntype = webdav\nuser = \"me\"\n";
        let expected = [
            ("AGE_SECRET_KEY", "x"),
            ("RCLONE_CONFIG_NAS-BACKUP_TYPE", "webdav"),
            ("RCLONE_CONFIG_NAS-BACKUP_USER", "\"me\""),
        ];
        check(rclone, &expected);
        opened("rclone://nas-backup:etcd", &rclone[17..]).unwrap();
    }

    /// As an editor on Windows saves it.
    #[tokio::test]
    async fn a_byte_order_mark_does_not_switch_off_the_encryption() {
        let directory = tempfile::tempdir().unwrap();
        let file = directory.path().join("credentials");
        let read = async |bytes: &[u8]| {
            std::fs::write(&file, bytes).unwrap();
            super::read(&crate::tests::stand_ins::FileSecrets, file.to_str()).await
        };
        let key = ("AGE_SECRET_KEY".to_owned(), "x".to_owned());
        assert_eq!(
            read(b"\xef\xbb\xbfAGE_SECRET_KEY=x\r\n").await,
            Ok(vec![key])
        );
        assert_eq!(read(b"").await, Err("it is empty".to_owned()));
        assert!(read(b"\xff\xfeA\0").await.unwrap_err().contains("UTF-8"));
    }
}
