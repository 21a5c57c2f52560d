//! The address of the scheduler's API, and its token.

use std::fmt;
use std::path::{Path, PathBuf};

use etcd_api::token_file::best_token;
use etcd_config::text_file;
use reqwest::Url;

use crate::arguments::Common;
use crate::called_as::Call;
use crate::failure::Failure;

/// The address of the scheduler's API, and its token.
#[derive(Debug)]
pub(crate) struct Address {
    /// All paths are relative to this URL.
    pub(crate) base: Url,
    /// Further schedulers of the same service. Only the active one listens.
    pub(crate) standbys: Vec<Url>,
    /// The value of the header `Authorization`.
    pub(crate) authorization: Option<Secret>,
    /// Whether requests go through a proxy.
    pub(crate) through: Through,
    /// Which certificates are trusted.
    pub(crate) trust: Trust,
}

/// Whether requests go through a proxy.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Through {
    /// Directly to the scheduler.
    Scheduler,
    /// Through DC/OS Admin Router.
    AdminRouter {
        /// The service's name on DC/OS.
        service: String,
        /// The address of the cluster.
        cluster: Url,
    },
}

impl Through {
    /// What to do about a token that is missing or wrong.
    pub(crate) fn token_hint(&self) -> &'static str {
        match self {
            Through::Scheduler => {
                "Bad auth token? Set it with --token-file, --token or ETCDFW_TOKEN"
            }
            Through::AdminRouter { .. } => {
                "Bad auth token? Run 'dcos auth login' to log in"
            }
        }
    }
}

/// Which certificates are trusted.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Trust {
    /// Those that the system trusts.
    System,
    /// Those in this file.
    File(PathBuf),
    /// Any. The operator chose so in the dcos command line.
    Anything,
}

/// A secret, which must not appear in logs.
#[derive(Clone, PartialEq, Eq)]
pub(crate) struct Secret(pub(crate) String);

impl fmt::Debug for Secret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Secret(..)")
    }
}

/// Reads variables of the environment; those that are empty count as not set.
pub(crate) type Environment<'a> = &'a dyn Fn(&str) -> Option<String>;

/// Variables with the API's address and token. The first one that is set counts.
const URL_VARIABLES: [&str; 2] = ["ETCDFW_URL", "SCHEDULER_URL"];
const TOKEN_VARIABLES: [&str; 2] = ["ETCDFW_TOKEN", "SCHEDULER_TOKEN"];

/// The authority of the API's certificate, if the system does not know it.
const CA_VARIABLE: &str = "ETCDFW_CA_FILE";

/// Finds the API.
///
/// `--url` comes first. Then `dcos etcd` uses the cluster of `dcos`, so that a variable
/// left in the shell does not lead it to another cluster.
///
/// # Errors
///
/// If no address is given, or the address or token is invalid.
pub(crate) fn find(
    common: &Common,
    call: &Call,
    environment: Environment<'_>,
) -> Result<Address, Failure> {
    if let Some(url) = &common.url {
        return of_scheduler(url, common, environment);
    }
    let direct = || {
        let url = first(environment, &URL_VARIABLES)?;
        Some(of_scheduler(&url, common, environment))
    };
    let dcos = || {
        let url = environment("DCOS_URL")?;
        Some(of_admin_router(&url, common, call, environment))
    };
    let found = match call.module.is_some() || common.name.is_some() {
        true => dcos().or_else(direct),
        false => direct().or_else(dcos),
    };
    found.unwrap_or(Err(Failure::NoAddress))
}

fn first(environment: Environment<'_>, names: &[&str]) -> Option<String> {
    names.iter().find_map(|name| environment(name))
}

fn of_scheduler(
    url: &str,
    common: &Common,
    environment: Environment<'_>,
) -> Result<Address, Failure> {
    let token = match given_token(common)? {
        None => first(environment, &TOKEN_VARIABLES),
        given => given,
    };
    // A comma before an `@` is part of a password, which `parse` refuses without showing it.
    let mut urls = url.split(|c| c == ',' && !url.contains('@')).map(str::trim);
    Ok(Address {
        base: parse(urls.next().unwrap_or_default())?,
        standbys: urls.map(parse).collect::<Result<_, _>>()?,
        authorization: token.map(|token| Secret(format!("Bearer {}", bare(&token)))),
        through: Through::Scheduler,
        trust: match environment(CA_VARIABLE) {
            Some(file) => Trust::File(file.into()),
            None => Trust::System,
        },
    })
}

fn of_admin_router(
    url: &str,
    common: &Common,
    call: &Call,
    environment: Environment<'_>,
) -> Result<Address, Failure> {
    let service = common
        .name
        .clone()
        .or_else(|| environment(&call.service_name_variable()))
        .unwrap_or_else(|| call.usual_service().to_owned());
    // Ids of tasks have `__` for `/`, and names have no `_`.
    let service = service.replace("__", "/").trim_matches('/').to_owned();
    let parts: Vec<&str> = service.split('/').collect();
    if parts.iter().any(|part| matches!(*part, "" | "." | "..")) {
        return Err(Failure::Usage(format!("{service:?} is not a service name")));
    }
    let cluster = parse(url)?;
    let mut base = cluster.clone();
    // Fails for addresses without a host, which `parse` does not let pass.
    if let Ok(mut segments) = base.path_segments_mut() {
        segments.pop_if_empty().push("service").extend(parts);
    }
    let token = match given_token(common)? {
        None => environment("DCOS_ACS_TOKEN"),
        given => given,
    };
    let insecure = environment("DCOS_TLS_INSECURE").is_some_and(|value| value == "1");
    let trust = match environment("DCOS_TLS_CA_PATH") {
        _ if insecure => Trust::Anything,
        Some(file) => Trust::File(file.into()),
        None => Trust::System,
    };
    Ok(Address {
        base,
        standbys: Vec::new(),
        // Admin Router has a scheme of its own.
        authorization: token.map(|token| Secret(format!("token={token}"))),
        through: Through::AdminRouter { service, cluster },
        trust,
    })
}

fn parse(text: &str) -> Result<Url, Failure> {
    let whole = if text.contains("://") {
        text.to_owned()
    } else {
        format!("http://{text}")
    };
    // What stands before it may be a password.
    let shown = text.rsplit('@').next().unwrap_or_default();
    let wrong =
        |why: &str| Failure::Usage(format!("{shown:?} is not an API address: {why}"));
    let mut url = Url::parse(&whole).map_err(|error| wrong(&error.to_string()))?;
    if !matches!(url.scheme(), "http" | "https") {
        return Err(wrong("must begin with http:// or https://"));
    }
    if !url.username().is_empty() || url.password().is_some() {
        // The password would appear in error messages.
        return Err(Failure::Usage(
            "Remove the password from the address. Use --token-file for a token."
                .to_owned(),
        ));
    }
    url.set_query(None);
    url.set_fragment(None);
    Ok(url)
}

/// The token alone. A variable can have what a whole file has.
fn bare(token: &str) -> String {
    let text = text_file::decode(token.as_bytes()).unwrap_or_default();
    best_token(&text).unwrap_or(token).to_owned()
}

fn given_token(common: &Common) -> Result<Option<String>, Failure> {
    if let Some(file) = &common.token_file {
        return token_in(file).map(Some);
    }
    Ok(common.token.clone().filter(|token| !token.is_empty()))
}

fn token_in(file: &Path) -> Result<String, Failure> {
    let text = text_file::read(file).map_err(|error| {
        let file = file.display();
        Failure::Usage(format!("cannot read the token file {file}: {error}"))
    })?;
    let file = file.display();
    let token = best_token(&text).ok_or_else(|| {
        Failure::Usage(format!("the token file {file} contains no token"))
    })?;
    // The scheduler has only ASCII tokens. Word processors add quotes and invisible characters.
    match token.chars().find(|letter| !letter.is_ascii_graphic()) {
        Some(letter) => Err(Failure::Usage(format!(
            "the token in {file} has the character U+{:04X}. Delete it",
            u32::from(letter)
        ))),
        None => Ok(token.to_owned()),
    }
}

#[cfg(test)]
mod tests;
