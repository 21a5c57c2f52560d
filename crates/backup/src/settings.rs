//! The settings of a store, such as its credentials, as people write them.
//!
//! `object_store` ignores names that it does not know. A typing error could send backups to another
//! server, or leave them unencrypted. So such names are refused here.

use object_store::ObjectStoreScheme as Kind;
use object_store::aws::AmazonS3ConfigKey as S3;
use object_store::azure::AzureConfigKey as Azure;
use object_store::gcp::GoogleConfigKey as Google;
use url::Url;

use crate::StoreError;
use crate::encryption::{KEY_BEGINS_WITH, SETTING as AGE_SECRET_KEY};

/// Names and values.
pub(crate) type Settings = Vec<(String, String)>;

/// Lets a store ask the metadata address of its host for an identity.
pub const HOST_IDENTITY: &str = "USE_HOST_IDENTITY";

/// Says that no key is wanted, although there are encrypted backups. A key that is set still encrypts.
pub const ALLOW_UNENCRYPTED: &str = "ALLOW_UNENCRYPTED_BACKUPS";

/// Whether the settings have [`ALLOW_UNENCRYPTED`]. The last such line counts.
#[must_use]
pub fn allows_unencrypted(settings: &[(String, String)]) -> bool {
    let last = settings.iter().rfind(|(name, _)| name == ALLOW_UNENCRYPTED);
    last.is_some_and(|(_, value)| value.eq_ignore_ascii_case("true"))
}

/// Whether the settings have a key that encrypts backups.
#[must_use]
pub fn has_key(settings: &[(String, String)]) -> bool {
    settings
        .iter()
        .any(|(name, value)| name == AGE_SECRET_KEY && !value.is_empty())
}

/// Certificates to trust for an S3 server: the path of a PEM file, or the PEM text itself. It is not taken from the
/// environment, where it is often set for other programs.
pub const CA_BUNDLE: &str = "AWS_CA_BUNDLE";

/// `virtual` puts the bucket before the host of an S3 server, and `path`, the default, after it.
const ADDRESSING_STYLE: &str = "AWS_S3_ADDRESSING_STYLE";

/// The first line of a certificate in PEM format.
pub const PEM_BEGIN: &str = "-----BEGIN CERTIFICATE-----";

pub(crate) fn is_pem(value: &str) -> bool {
    value.starts_with(PEM_BEGIN)
}

/// What people mean most often.
const USUAL: [&str; 14] = [
    AGE_SECRET_KEY,
    "AWS_ACCESS_KEY_ID",
    "AWS_SECRET_ACCESS_KEY",
    "AWS_SESSION_TOKEN",
    "AWS_REGION",
    "AWS_ENDPOINT",
    "AZURE_STORAGE_ACCOUNT_NAME",
    "AZURE_STORAGE_ACCOUNT_KEY",
    "GOOGLE_SERVICE_ACCOUNT",
    "GOOGLE_SERVICE_ACCOUNT_KEY",
    "RCLONE",
    "RCLONE_CONFIG",
    HOST_IDENTITY,
    ALLOW_UNENCRYPTED,
];
/// Names that are less alike have nothing to do with each other. 1 is equal.
const ALIKE: f64 = 0.75;
/// So many wrong letters are a typing error.
const WRONG_LETTERS: usize = 2;

fn wrong(why: impl Into<String>) -> StoreError {
    StoreError::Setting(why.into())
}

fn meant(name: &str) -> Option<&'static str> {
    let name = name.to_ascii_uppercase();
    if name.starts_with("AGE_") {
        return Some(AGE_SECRET_KEY);
    }
    if ["CA_", "CERT"].iter().any(|part| name.contains(part)) {
        return Some(CA_BUNDLE);
    }
    if name.contains("STYLE") {
        return Some(ADDRESSING_STYLE);
    }
    let related = USUAL.into_iter().filter(|usual| is_related(&name, usual));
    let alike = related.map(|usual| (strsim::jaro_winkler(&name, usual), usual));
    let alike = alike.filter(|it| it.0 > ALIKE);
    let nearest = alike.max_by(|one, other| one.0.total_cmp(&other.0));
    nearest.map(|it| it.1)
}

/// Whether two names differ by a typing error, or share a word beyond that of their provider. Similarity alone would
/// propose a secret for any name that begins with `AWS_`.
fn is_related(name: &str, usual: &str) -> bool {
    const PROVIDER_WORDS: [&str; 4] = ["AWS", "AZURE", "STORAGE", "GOOGLE"];
    let mut words = usual
        .split('_')
        .filter(|word| !PROVIDER_WORDS.contains(word));
    let shares = |word| {
        name.split(|letter: char| !letter.is_ascii_alphanumeric())
            .any(|other| other == word)
    };
    strsim::osa_distance(name, usual) <= WRONG_LETTERS || words.any(shares)
}

/// What is said of a name that nothing understands. A line with only a secret in it can look like a
/// name, so not every name is repeated.
fn unknown(name: &str) -> StoreError {
    if let Some(meant) = meant(name) {
        return wrong(format!(
            "the setting {name} is unknown. Did you mean {meant}?"
        ));
    }
    let has = |is: fn(&char) -> bool| name.chars().any(|it| is(&it));
    let is_name = name.contains('_')
        && !(has(char::is_ascii_lowercase) && has(char::is_ascii_uppercase));
    wrong(match is_name {
        true => format!("the setting {name} is unknown"),
        false => "a setting has an unknown name. Write lines like AWS_REGION=...".into(),
    })
}

/// Whether a store of any kind has a setting with this name.
fn is_of_any_store(name: &str) -> bool {
    name == "rclone"
        || name.starts_with("rclone_")
        || name.starts_with("aws_") && name.parse::<S3>().is_ok()
        || name.starts_with("azure_") && name.parse::<Azure>().is_ok()
        || name.starts_with("google_") && name.parse::<Google>().is_ok()
}

fn is_known(kind: &Kind, name: &str) -> bool {
    let name = &name.to_ascii_lowercase();
    // Without their first part, names are only those of this store.
    is_of_any_store(name)
        || match kind {
            Kind::AmazonS3 => name.parse::<S3>().is_ok(),
            Kind::MicrosoftAzure => name.parse::<Azure>().is_ok(),
            Kind::GoogleCloudStorage => name.parse::<Google>().is_ok(),
            _ => false,
        }
}

/// Whether a variable of the environment is for a store, or was meant to be. Other programs have
/// variables there, too.
#[must_use]
pub fn is_for_store(variable: &str) -> bool {
    let is_typing_error =
        |usual: &&str| strsim::osa_distance(variable, usual) <= WRONG_LETTERS;
    [HOST_IDENTITY, ALLOW_UNENCRYPTED].contains(&variable)
        || variable.starts_with("AGE_")
        || ["AWS_", "AZURE_", "GOOGLE_"]
            .iter()
            .any(|it| variable.starts_with(it))
            && (is_of_any_store(&variable.to_ascii_lowercase())
                || USUAL.iter().any(is_typing_error))
}

/// Refuses a key of the encryption that has the name of something else.
fn check_encryption(settings: &Settings) -> Result<(), StoreError> {
    let is_key = |value: &str| value.to_ascii_uppercase().starts_with(KEY_BEGINS_WITH);
    let mut others = settings.iter().filter(|(name, _)| name != AGE_SECRET_KEY);
    match others.find(|(_, value)| is_key(value)) {
        Some((name, _)) => Err(wrong(format!(
            "{name} has a key for the encryption of backups. Did you mean {AGE_SECRET_KEY}?"
        ))),
        None => Ok(()),
    }
}

/// The variables for `rclone`. Any name can be one of them.
pub(crate) fn for_rclone(mut settings: Settings) -> Result<Settings, StoreError> {
    check_encryption(&settings)?;
    // `rclone` would take certificates for the path of a file.
    settings.retain(|(name, value)| {
        name != AGE_SECRET_KEY && !(name == CA_BUNDLE && is_pem(value))
    });
    let mut names = settings.iter().map(|(name, _)| name);
    if let Some(name) = names.find(|name| {
        !is_of_any_store(&name.to_ascii_lowercase())
            && meant(name) == Some(AGE_SECRET_KEY)
    }) {
        return Err(unknown(name));
    }
    Ok(settings)
}

/// The settings for this store.
pub(crate) fn for_store(
    kind: &Kind,
    url: &Url,
    mut settings: Settings,
) -> Result<Settings, StoreError> {
    check_encryption(&settings)?;
    let is_virtual_hosted = take_addressing_style(&mut settings)?;
    let is_ours = |name: &str| {
        [AGE_SECRET_KEY, ALLOW_UNENCRYPTED, HOST_IDENTITY, CA_BUNDLE].contains(&name)
    };
    let mut names = settings.iter().map(|(name, _)| name);
    if let Some(name) = names.find(|name| !is_ours(name) && !is_known(kind, name)) {
        return Err(unknown(name));
    }
    // Templates leave such lines.
    settings.retain(|(_, value)| !value.is_empty());
    let asks_host = settings
        .iter()
        .any(|(name, value)| name == HOST_IDENTITY && value.eq_ignore_ascii_case("true"));
    if !asks_host && !has_identity(kind, &settings) {
        let missing = match kind {
            Kind::AmazonS3 => "AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY",
            Kind::MicrosoftAzure => "AZURE_STORAGE_ACCOUNT_KEY",
            _ => "GOOGLE_SERVICE_ACCOUNT",
        };
        return Err(wrong(format!(
            "the credentials are missing. Set {missing}. If the host itself may use the store, set \
             {HOST_IDENTITY}=true"
        )));
    }
    if *kind == Kind::AmazonS3 {
        let bucket = url.host_str().unwrap_or_default();
        check_s3(bucket, &settings)?;
        if is_virtual_hosted {
            address_bucket_by_host(bucket, &mut settings)?;
        }
    }
    settings.retain(|(name, _)| !is_ours(name));
    Ok(settings)
}

/// Removes the addressing style from the settings, and returns whether it is `virtual`.
fn take_addressing_style(settings: &mut Settings) -> Result<bool, StoreError> {
    // The AWS CLI's files have `addressing_style` below an empty `s3`.
    settings.retain(|(name, value)| name != "AWS_S3" || !value.is_empty());
    let is_style = |(name, _): &mut (String, String)| {
        name == ADDRESSING_STYLE || name == "AWS_ADDRESSING_STYLE"
    };
    let style = settings.extract_if(.., is_style).last();
    match style
        .map(|(_, value)| value.to_ascii_lowercase())
        .as_deref()
    {
        Some("virtual") => Ok(true),
        None | Some("path" | "auto" | "") => Ok(false),
        Some(_) => Err(wrong(format!("{ADDRESSING_STYLE} must be path or virtual"))),
    }
}

/// For virtual-hosted requests, `object_store` takes a custom endpoint as it is, so that has to name the bucket.
fn address_bucket_by_host(
    bucket: &str,
    settings: &mut Settings,
) -> Result<(), StoreError> {
    if let Some((name, address)) = endpoint(settings).cloned() {
        let no_host_name = || {
            wrong(format!(
                "{ADDRESSING_STYLE}=virtual needs a host name in {name}"
            ))
        };
        let mut url = Url::parse(&address).map_err(|_| no_host_name())?;
        let server = url.domain().ok_or_else(no_host_name)?;
        if !server.starts_with(&format!("{bucket}.")) {
            let host = format!("{bucket}.{server}");
            url.set_host(Some(&host)).map_err(|_| no_host_name())?;
        }
        settings.push((name, url.as_str().trim_end_matches('/').to_owned()));
    }
    settings.push((
        S3::VirtualHostedStyleRequest.as_ref().to_owned(),
        true.to_string(),
    ));
    Ok(())
}

/// A sentence for each setting that is valid, but often the cause if a store does not work.
#[must_use]
pub fn likely_mistakes(url: &str, settings: &[(String, String)]) -> Vec<String> {
    let settings = settings.to_vec();
    let with_comment = settings
        .iter()
        .filter(|(_, value)| value.contains(" #") || value.contains("\t#"));
    let mut mistakes: Vec<String> = with_comment
        .map(|(name, _)| format!("The value of {name} includes what follows its #. Put a comment on a line of its own"))
        .collect();
    if let Ok(url) = Url::parse(url)
        && let Some(bucket) = url.host_str()
        && let Some((switch, _)) = value(&settings, S3::VirtualHostedStyleRequest)
            .filter(|setting| is_on(setting))
        && let Some((name, _)) =
            endpoint(&settings).filter(|(_, address)| !address.contains(bucket))
    {
        mistakes.push(format!(
            "With {switch}, no request names the bucket unless {name} does. Write {ADDRESSING_STYLE}=virtual instead"
        ));
    }
    mistakes
}

fn is_on((_, value): &(String, String)) -> bool {
    ["true", "1", "yes", "on", "t", "y"].contains(&value.as_str())
}

/// The value that counts: the last one.
fn value<Key: std::str::FromStr + PartialEq>(
    settings: &Settings,
    key: Key,
) -> Option<&(String, String)> {
    let is_it =
        |name: &str| name.to_ascii_lowercase().parse().ok().as_ref() == Some(&key);
    settings.iter().rfind(|(name, _)| is_it(name))
}

/// Whether the settings say as whom the store is used. Else the libraries ask the metadata address
/// of the host.
fn has_identity(kind: &Kind, settings: &Settings) -> bool {
    let s3 = |key| value::<S3>(settings, key).is_some();
    let azure = |key| value::<Azure>(settings, key).is_some();
    let google = |key| value::<Google>(settings, key).is_some();
    match kind {
        Kind::AmazonS3 => {
            s3(S3::AccessKeyId)
                || s3(S3::SecretAccessKey)
                || s3(S3::WebIdentityTokenFile) && s3(S3::RoleArn)
                || s3(S3::ContainerCredentialsRelativeUri)
                || s3(S3::ContainerCredentialsFullUri)
                    && s3(S3::ContainerAuthorizationTokenFile)
                || s3(S3::SkipSignature)
                || s3(S3::MetadataEndpoint)
        }
        Kind::MicrosoftAzure => [
            Azure::AccessKey,
            Azure::SasKey,
            Azure::Token,
            Azure::ClientSecret,
            Azure::FederatedTokenFile,
            Azure::FabricSessionToken,
            Azure::UseAzureCli,
            Azure::UseEmulator,
            Azure::SkipSignature,
            Azure::MsiEndpoint,
            Azure::CredentialType,
        ]
        .into_iter()
        .any(azure),
        Kind::GoogleCloudStorage => [
            Google::ServiceAccount,
            Google::ServiceAccountKey,
            Google::ApplicationCredentials,
            Google::BearerToken,
            Google::SkipSignature,
        ]
        .into_iter()
        .any(google),
        _ => true,
    }
}

/// The setting with the address of the S3 server, if it is not Amazon's.
pub(crate) fn endpoint(settings: &Settings) -> Option<&(String, String)> {
    value(settings, S3::S3Endpoint).or_else(|| value(settings, S3::Endpoint))
}

fn check_s3(bucket: &str, settings: &Settings) -> Result<(), StoreError> {
    // The library panics at them.
    for key in [S3::AccessKeyId, S3::SecretAccessKey, S3::Token, S3::Region] {
        if let Some((name, value)) = value(settings, key)
            && !value.chars().all(|it| it.is_ascii_graphic())
        {
            return Err(wrong(format!("{name} has an invalid character")));
        }
    }
    for key in [
        S3::Endpoint,
        S3::S3Endpoint,
        S3::StsEndpoint,
        S3::MetadataEndpoint,
        S3::ContainerCredentialsFullUri,
    ] {
        if let Some((name, value)) = value(settings, key) {
            check_url(name, value)?;
        }
    }
    if value(settings, S3::VirtualHostedStyleRequest).is_some_and(is_on) {
        return Ok(());
    }
    let Some((name, address)) = endpoint(settings) else {
        return Ok(());
    };
    let Ok(url) = Url::parse(address) else {
        return Ok(());
    };
    let folders: Vec<&str> = url.path().split('/').filter(|it| !it.is_empty()).collect();
    let host = url.host_str().unwrap_or_default();
    let is_of_bucket =
        host.ends_with(".amazonaws.com") && host.starts_with(&format!("{bucket}."));
    if folders.len() == 1 || folders.last() == Some(&bucket) || is_of_bucket {
        return Err(wrong(format!(
            "{name}={address} has a bucket in it. Write only the server there: the bucket belongs \
             into the URL of the store"
        )));
    }
    Ok(())
}

/// The library panics at anything else.
fn check_url(name: &str, value: &str) -> Result<(), StoreError> {
    let url = Url::parse(value).ok();
    let is_http = |it: &Url| ["http", "https"].contains(&it.scheme()) && it.has_host();
    match url.filter(is_http) {
        Some(url) if url.username().is_empty() && url.password().is_none() => Ok(()),
        Some(_) => Err(wrong(format!("{name} must not contain a password"))),
        // It may be a secret in the wrong line.
        None if !value.contains(['.', ':']) => {
            Err(wrong(format!("{name} must begin with http:// or https://")))
        }
        None => Err(wrong(format!(
            "{name}={value} must begin with http:// or https://"
        ))),
    }
}

/// Values that no message may have.
pub(crate) fn secrets(settings: &Settings) -> Vec<String> {
    let parts = ["SECRET", "PASS", "TOKEN", "KEY", "SAS", "CREDENTIAL"];
    let is_secret = |(name, value): &&(String, String)| {
        let name = name.to_ascii_uppercase();
        parts.iter().any(|part| name.contains(part))
            && !name.ends_with("_ID")
            && !value.starts_with('/')
            && value.len() > 3
    };
    let secrets = settings.iter().filter(is_secret);
    secrets.map(|(_, value)| value.clone()).collect()
}

#[cfg(test)]
mod tests {
    use crate::Store;

    /// What opening a store says. It connects to nothing.
    fn said(url: &str, settings: &[(&str, &str)]) -> String {
        let pairs = settings
            .iter()
            .map(|(name, value)| ((*name).to_owned(), (*value).to_owned()));
        let opened = Store::open(url, pairs, "etcd");
        opened.map_or_else(|why| why.to_string(), |_| "ok".to_owned())
    }

    const KEYS: [(&str, &str); 3] = [
        ("AWS_ACCESS_KEY_ID", "tester"),
        ("AWS_SECRET_ACCESS_KEY", "hunter22"),
        ("AWS_REGION", "us-east-1"),
    ];

    #[track_caller]
    fn check(url: &str, more: (&str, &str), expected: &str) {
        let said = said(url, &[&KEYS[..], &[more]].concat());
        assert!(said.contains(expected), "{more:?}: {said}");
        assert!(
            !said.contains("hunter22") && !said.contains("AGE-SECRET"),
            "{said}"
        );
    }

    #[test]
    fn unknown_names_are_refused_with_the_name_that_was_meant() {
        let server = "http://127.0.0.1:9000";
        for name in [
            "S3_ENDPOINT",
            "AWS_S3_ENDPOINT",
            "AWS_ENDPONT",
            "\u{feff}ENDPOINT",
        ] {
            let expected = format!("{name} is unknown. Did you mean AWS_ENDPOINT?");
            check("s3://bucket/etcd", (name, server), &expected);
        }
        for url in [
            "s3://bucket",
            "file:///var/backups",
            "rclone://nas:etcd",
            "gs://bucket",
        ] {
            for name in [
                "AGE_KEY",
                "age_secret_key",
                "AGE_SECRET",
                "\u{feff}AGE_SECRET_KEY",
            ] {
                let expected = format!("{name} is unknown. Did you mean AGE_SECRET_KEY?");
                check(url, (name, "something"), &expected);
            }
            let key = ("BACKUP", "AGE-SECRET-KEY-1QQQ");
            check(url, key, "Did you mean AGE_SECRET_KEY?");
        }
        check(
            "s3://bucket",
            ("AWS_PROFILE", "x"),
            "AWS_PROFILE is unknown",
        );
        // A password in a line of its own can end with this sign.
        check(
            "s3://bucket",
            ("c2VjcmV0X2Zvb", "="),
            "a setting has an unknown name",
        );
    }

    #[test]
    fn no_unrelated_secret_is_proposed() {
        for name in ["AWS_S3_FORCE_PATH_STYLE", "S3_PATH_STYLE"] {
            check(
                "s3://bucket",
                (name, "false"),
                "Did you mean AWS_S3_ADDRESSING_STYLE?",
            );
        }
        for name in [
            "AWS_S3_SIGNATURE_VERSION",
            "AWS_SSE",
            "AWS_STORAGE_CLASS",
            "AZURE_STORAGE_TIER",
        ] {
            let said = said("s3://bucket", &[(name, "x")]);
            assert_eq!(said, format!("the setting {name} is unknown"));
        }
        check(
            "s3://bucket",
            ("AWS_SECRET_KEY", "x"),
            "Did you mean AWS_SECRET_ACCESS_KEY?",
        );
    }

    #[test]
    fn the_virtual_addressing_style_puts_the_bucket_before_the_host() {
        let endpoint = |server: &str, style: &[(&str, &str)]| {
            let settings = [&KEYS[..], &[("AWS_ENDPOINT", server)], style].concat();
            let settings = settings
                .iter()
                .map(|(name, value)| ((*name).to_owned(), (*value).to_owned()));
            let url = "s3://vault/etcd".parse().unwrap();
            let settings =
                super::for_store(&super::Kind::AmazonS3, &url, settings.collect());
            let settings = settings.map_err(|error| error.to_string())?;
            let is_virtual =
                super::value(&settings, super::S3::VirtualHostedStyleRequest).is_some();
            Ok::<_, String>((super::endpoint(&settings).unwrap().1.clone(), is_virtual))
        };
        let (server, of_bucket) =
            ("http://s3.example:9100", "http://vault.s3.example:9100");
        let virtual_style = [("AWS_S3_ADDRESSING_STYLE", "virtual")];
        let nested = [("AWS_S3", ""), ("AWS_ADDRESSING_STYLE", "virtual")];
        for (server, style) in [
            (server, &virtual_style[..]),
            (of_bucket, &virtual_style),
            (server, &nested),
        ] {
            assert_eq!(endpoint(server, style), Ok((of_bucket.to_owned(), true)));
        }
        assert_eq!(
            endpoint(server, &[("AWS_S3_ADDRESSING_STYLE", "path")]),
            Ok((server.to_owned(), false))
        );
        assert!(
            endpoint("http://10.0.0.9", &virtual_style)
                .unwrap_err()
                .contains("needs a host name")
        );
    }

    #[test]
    fn likely_mistakes_name_their_setting_without_its_value() {
        let settings = [
            ("AWS_SECRET_ACCESS_KEY", "hunter22  # note"),
            ("AWS_ENDPOINT", "http://s3.example"),
            ("AWS_VIRTUAL_HOSTED_STYLE_REQUEST", "true"),
        ];
        let settings = settings.map(|(name, value)| (name.to_owned(), value.to_owned()));
        let mistakes = super::likely_mistakes("s3://vault/etcd", &settings);
        assert!(
            mistakes[0].contains("AWS_SECRET_ACCESS_KEY includes")
                && !mistakes[0].contains("hunter22")
        );
        assert!(mistakes[1].ends_with("Write AWS_S3_ADDRESSING_STYLE=virtual instead"));
    }

    #[test]
    fn names_of_all_stores_may_stay() {
        for known in [
            ("AWS_ENDPOINT", "http://127.0.0.1:9000"),
            ("AWS_ENDPOINT_URL_S3", "http://127.0.0.1:9000"),
            ("aws_endpoint_url", "http://127.0.0.1:9000/"),
            ("endpoint", "http://127.0.0.1:9000"),
            ("AZURE_STORAGE_ACCOUNT_NAME", "x"),
            ("GOOGLE_SERVICE_ACCOUNT", "/x"),
            ("RCLONE_CONFIG_NAS_PASS", "x"),
            ("AWS_SESSION_TOKEN", ""),
        ] {
            check("s3://bucket/etcd", known, "ok");
        }
        check("file:///var/backups", ("AWS_ENDPOINT", "http://x"), "ok");
        // Wrappers of rclone read variables of their own.
        check(
            "rclone://nas:etcd",
            ("REAL_RCLONE", "/usr/bin/rclone"),
            "ok",
        );
        assert!(super::is_for_store("AWS_ENDPONT") && super::is_for_store("AWS_REGION"));
        for other in ["AWS_PAGER", "AWS_ENDPOINT_URL_EC2", "AWS_PROFILE", "HOME"] {
            assert!(!super::is_for_store(other), "{other}");
        }
    }

    #[test]
    fn the_address_of_a_server() {
        for (address, expected) in [
            (
                "127.0.0.1:9000",
                "AWS_ENDPOINT=127.0.0.1:9000 must begin with http://",
            ),
            ("minio:9000", "must begin with http://"),
            ("http://127.0.0.1:9000/bucket", "has a bucket in it"),
            ("http://127.0.0.1:9000/other", "has a bucket in it"),
            (
                "https://bucket.s3.eu-west-1.amazonaws.com",
                "has a bucket in it",
            ),
            ("https://bucket.example.com", "ok"),
            ("https://example.com/storage/v1/s3", "ok"),
            (
                "http://me:hunter22@127.0.0.1",
                "must not contain a password",
            ),
        ] {
            check("s3://bucket/etcd", ("AWS_ENDPOINT", address), expected);
        }
        check(
            "s3://bucket",
            ("AWS_SESSION_TOKEN", "a\u{e9}"),
            "AWS_SESSION_TOKEN has",
        );
    }

    /// A library without credentials asks the metadata address of its host.
    #[test]
    fn the_host_is_asked_only_if_a_setting_says_so() {
        let region = ("AWS_REGION", "us-east-1");
        let account = ("AZURE_STORAGE_ACCOUNT_NAME", "x");
        for (url, setting) in [
            ("s3://bucket", region),
            ("s3://bucket", ("AWS_ACCESS_KEY_ID", "")),
            ("az://container", account),
            ("gs://bucket", region),
        ] {
            let refused = said(url, &[setting]);
            assert!(
                refused.contains("USE_HOST_IDENTITY=true"),
                "{url}: {refused}"
            );
            let asked = [setting, account, ("USE_HOST_IDENTITY", "true")];
            assert_eq!(said(url, &asked), "ok", "{url}");
        }
        let half = said("s3://bucket", &[("AWS_ACCESS_KEY_ID", "tester")]);
        assert!(half.contains("SecretAccessKey"), "{half}");
    }
}
