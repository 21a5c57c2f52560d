//! Where the Mesos masters are: listed in the options, or registered in ZooKeeper.

use std::path::Path;
use std::time::Duration;

use etcd_config::Options;
use etcd_config::text_file;
use mesos_v1::{Credential, Endpoint, Masters, Scheme, TlsSettings};
use serde::Deserialize;
use tracing::{info, warn};
use zookeeper_client::{Client, Error};

use super::supervisor::Supervisor;
use crate::adapters::mesos;
use crate::adapters::mesos::executor_tls::ExecutorTls;
use crate::adapters::secrets::Unusable;
use crate::adapters::store::resolve_zookeeper;

/// Each master registers itself under a name of this kind with a number. The one with the
/// lowest number leads.
const REGISTERED: &str = "json.info_";

/// Masters change seldom, and the known ones name a new leader by themselves.
const LOOK_EVERY: Duration = Duration::from_secs(5);

/// For one question to ZooKeeper.
const ANSWER_WITHIN: Duration = Duration::from_secs(10);

/// What a master writes about itself, as far as it matters here.
#[derive(Deserialize)]
struct MasterInfo {
    address: Address,
}

#[derive(Deserialize)]
struct Address {
    ip: String,
    hostname: Option<String>,
    port: u16,
}

/// The masters that `scheduler.masters` lists. For a `zk://` URL there are none yet, and the discovery finds them.
pub(crate) fn parse(
    option: &[String],
    scheme: Scheme,
) -> Result<(Masters, Option<Discovery>), Unusable> {
    let text = option.join(",");
    let Some(place) = text.strip_prefix("zk://") else {
        let masters = text.parse::<Masters>();
        let masters =
            masters.map_err(|why| Unusable::new("scheduler.masters", &text, why))?;
        return Ok((masters, None));
    };
    let (servers, path) = place_of(place);
    let found = Masters::default();
    Ok((
        found.clone(),
        Some(Discovery {
            servers,
            path,
            scheme,
            found,
        }),
    ))
}

/// Follows the masters that are registered in ZooKeeper.
#[derive(Clone)]
pub(crate) struct Discovery {
    servers: String,
    path: String,
    /// ZooKeeper does not tell whether the masters use TLS.
    scheme: Scheme,
    found: Masters,
}

impl Discovery {
    /// Runs while the masters are used.
    pub(crate) async fn run(self) {
        look(self.servers, self.path, self.scheme, self.found).await;
    }
}

/// The masters of the options, with their TLS settings.
pub(super) fn of_options(
    options: &Options,
    supervisor: &Supervisor,
) -> Result<Masters, Unusable> {
    let scheme = if options.scheduler.mesos_ca.is_some() {
        Scheme::Https
    } else {
        Scheme::Http
    };
    let (masters, discovery) = parse(&options.scheduler.masters, scheme)?;
    set_client_certificate(masters.tls(), options)?;
    if let Some(discovery) = discovery {
        supervisor.spawn("master-discovery", &discovery, Discovery::run);
    }
    Ok(masters)
}

pub(super) fn set_client_certificate(
    tls: &TlsSettings,
    options: &Options,
) -> Result<(), Unusable> {
    let (Some(certificate), Some(key)) = (
        &options.scheduler.mesos_certificate,
        &options.scheduler.mesos_key,
    ) else {
        return Ok(());
    };
    tls.set_client_certificate(certificate, key)
        .map_err(|error| {
            Unusable::new("scheduler.mesos_certificate", certificate.display(), error)
        })
}

/// `None` unless the masters have TLS.
pub(super) fn executor_tls(options: &Options) -> Result<Option<ExecutorTls>, Unusable> {
    let has_tls = options
        .scheduler
        .masters
        .iter()
        .any(|master| master.starts_with("https://"));
    Ok(authorities(options)?
        .or(has_tls.then(Vec::new))
        .as_deref()
        .map(ExecutorTls::new))
}

/// Servers and path of `host:port,host:port/path`. Mesos' own path counts where there is none.
pub(super) fn place_of(place: &str) -> (String, String) {
    let (servers, path) = place.split_once('/').unwrap_or((place, ""));
    let path = match path.trim_matches('/') {
        "" => "mesos",
        path => path,
    };
    (servers.to_owned(), format!("/{path}"))
}

async fn look(servers: String, path: String, scheme: Scheme, found: Masters) {
    let mut client = None;
    while found.is_shared() {
        let answer = tokio::time::timeout(ANSWER_WITHIN, async {
            let connected = match client.take() {
                Some(connected) => connected,
                // The default session leaves a slow server too little time to commit it.
                None => {
                    Client::connector()
                        .with_session_timeout(ANSWER_WITHIN)
                        .connect(&resolve_zookeeper(&servers).await?)
                        .await?
                }
            };
            let masters = registered(&connected, &path, scheme, found.tls()).await?;
            client = Some(connected);
            Ok::<_, Error>(masters)
        });
        match answer.await.unwrap_or(Err(Error::Timeout)) {
            // Between two leaders there may be none. The known ones are still asked.
            Ok(masters) if masters.is_empty() => {}
            Ok(masters) if masters == found.get() => {}
            Ok(masters) => {
                let names: Vec<String> =
                    masters.iter().map(Endpoint::to_string).collect();
                info!(
                    masters = names.join(","),
                    "found the Mesos masters in ZooKeeper"
                );
                found.set(masters);
            }
            Err(error) => {
                warn!(%error, servers, path, "cannot look for Mesos masters in ZooKeeper");
            }
        }
        tokio::time::sleep(LOOK_EVERY).await;
    }
}

/// The leader first.
async fn registered(
    client: &Client,
    path: &str,
    scheme: Scheme,
    tls: &TlsSettings,
) -> Result<Vec<Endpoint>, Error> {
    let mut names = client.list_children(path).await?;
    names.retain(|name| name.starts_with(REGISTERED));
    names.sort();
    let mut masters = Vec::new();
    for name in names {
        match client.get_data(&format!("{path}/{name}")).await {
            Ok((info, _)) => masters.extend(endpoint(&info, scheme, tls)),
            // It has ended since.
            Err(Error::NoNode) => {}
            Err(error) => return Err(error),
        }
    }
    Ok(masters)
}

fn endpoint(info: &[u8], scheme: Scheme, tls: &TlsSettings) -> Option<Endpoint> {
    let MasterInfo { address } = serde_json::from_slice(info).ok()?;
    if let Some(hostname) = &address.hostname {
        tls.add_alias(&address.ip, hostname);
    }
    Some(Endpoint::new(scheme, address.ip, address.port))
}

/// The certificate authorities that the masters' certificates are from, if they are not the
/// system's.
///
/// # Errors
///
/// When the file cannot be read.
pub(crate) fn authorities(options: &Options) -> Result<Option<Vec<u8>>, Unusable> {
    let Some(path) = &options.scheduler.mesos_ca else {
        return Ok(None);
    };
    let text = text_file::read_pem(path);
    let text =
        text.map_err(|why| Unusable::new("scheduler.mesos_ca", path.display(), why))?;
    Ok(Some(text.into_bytes()))
}

/// The credential in a file, by which the scheduler proves to Mesos who it is.
///
/// # Errors
///
/// When the file has no credential for this principal.
pub(crate) fn credential(path: &Path, principal: &str) -> Result<Credential, Unusable> {
    let credential = Credential::new(String::new());
    credential.replace_with(&mesos::credential::read(path, principal)?);
    Ok(credential)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn where_masters_register() {
        for (place, path) in [
            ("a:1,b:2/mesos", "/mesos"),
            ("a:1,b:2/mesos/", "/mesos"),
            ("a:1,b:2/team/mesos/", "/team/mesos"),
            ("a:1,b:2/", "/mesos"),
            ("a:1,b:2", "/mesos"),
        ] {
            let expected = ("a:1,b:2".to_owned(), path.to_owned());
            assert_eq!(place_of(place), expected, "{place}");
        }
    }

    #[test]
    fn what_masters_write() {
        // As Mesos 1.11 writes it, without what does not matter.
        let info = br#"{"address":{"hostname":"m1","ip":"10.0.0.1","port":5050},
            "id":"c1","ip":16777226,"pid":"master@10.0.0.1:5050","port":5050}"#;
        let found = endpoint(info, Scheme::Https, &TlsSettings::default()).unwrap();
        assert_eq!(found, "https://10.0.0.1:5050".parse().unwrap());
        assert!(
            endpoint(b"something else", Scheme::Http, &TlsSettings::default()).is_none()
        );
    }

    #[test]
    fn credentials_as_people_write_them() {
        let directory = tempfile::tempdir().unwrap();
        let file = directory.path().join("credential");
        let check = |text: &str, expected: &str| {
            std::fs::write(&file, text).unwrap();
            let said = match credential(&file, "me") {
                Ok(_) => "good".to_owned(),
                Err(error) => {
                    let cause = std::error::Error::source(&error);
                    cause.map_or_else(|| error.to_string(), ToString::to_string)
                }
            };
            assert!(said.contains(expected), "{text:?}: {said}");
            assert!(!said.contains("hunter2"), "{said}");
        };
        let json = r#"{"principal": "me", "secret": "hunter2"}"#;
        check(json, "good");
        check(&format!("\u{feff}{json}\r\n"), "good");
        check("me hunter2\r\n", "good");
        check("me hunter2\n\nme newer\n", "good");
        check(&format!("{json}\nme newer"), "good");
        check(&json.replace(", ", ",\n"), "good");
        check("me hunter2\nyou newer", "Set service.principal = you");
        check(&json.replace("me", "you"), "Set service.principal = you");
        check(&json.replace("hunter2", ""), "secret is missing");
        check(&json.replace("secret", "secert"), "Did you mean secret?");
        check(&json.replace("\"}", "\",}"), "trailing comma");
        check("me", "the secret is missing");
        check("", "it is empty");
        check("\u{1}\u{2}", "not UTF-8 text");
    }
}
