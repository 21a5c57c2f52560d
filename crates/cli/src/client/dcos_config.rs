//! The settings of the `dcos` command line, for clients that do not hand them over: the
//! Python one starts subcommands without any variable.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};

use etcd_config::text_file;
use toml::Table;

/// The settings, under the names of the variables that the other client sets. A setting of
/// the environment counts before that of the file. A file with the address of another cluster
/// does not count: its token must not go there.
pub(crate) fn variables(
    environment: &dyn Fn(&str) -> Option<String>,
) -> BTreeMap<&'static str, String> {
    let mut variables = from_file(environment);
    if let Some(value) = environment("DCOS_SSL_VERIFY") {
        variables.retain(|name, _| !name.starts_with("DCOS_TLS_"));
        variables.extend(tls_variable(&value));
    }
    variables
}

/// What a value of `core.ssl_verify` stands for.
fn tls_variable(ssl_verify: &str) -> Option<(&'static str, String)> {
    match ssl_verify.trim() {
        "false" | "False" => Some(("DCOS_TLS_INSECURE", "1".to_owned())),
        "" | "true" | "True" => None,
        file => Some(("DCOS_TLS_CA_PATH", file.to_owned())),
    }
}

fn from_file(
    environment: &dyn Fn(&str) -> Option<String>,
) -> BTreeMap<&'static str, String> {
    let mut variables = BTreeMap::new();
    let Some(settings) = file(environment).and_then(|file| read(&file)) else {
        return variables;
    };
    let text = |section: &str, key: &str| {
        let value = settings.get(section)?.get(key)?;
        let text = value.as_str().map(str::to_owned);
        text.or_else(|| value.as_bool().map(|value| value.to_string()))
    };
    let url = text("core", "dcos_url");
    if environment("DCOS_URL").is_some_and(|given| Some(given) != url) {
        return variables;
    }
    let mut set = |name, value: Option<String>| {
        variables.extend(value.map(|value| (name, value)));
    };
    set("DCOS_URL", url);
    set("DCOS_ACS_TOKEN", text("core", "dcos_acs_token"));
    set("DCOS_ETCD_SERVICE_NAME", text("etcd", "service_name"));
    variables.extend(text("core", "ssl_verify").as_deref().and_then(tls_variable));
    variables
}

fn read(file: &Path) -> Option<Table> {
    text_file::read(file).ok()?.parse().ok()
}

/// The file of the cluster that `dcos` is attached to.
fn file(environment: &dyn Fn(&str) -> Option<String>) -> Option<PathBuf> {
    let directory = match environment("DCOS_DIR") {
        Some(directory) => PathBuf::from(directory),
        None => Path::new(&environment("HOME").or_else(|| environment("USERPROFILE"))?)
            .join(".dcos"),
    };
    let clusters = fs::read_dir(directory.join("clusters"))
        .into_iter()
        .flatten();
    let clusters = clusters.filter_map(|entry| Some(entry.ok()?.path()));
    let clusters: Vec<PathBuf> = clusters.collect();
    let chosen = match environment("DCOS_CLUSTER") {
        Some(wanted) => clusters.iter().find(|cluster| {
            let settings = read(&cluster.join("dcos.toml")).unwrap_or_default();
            let name = settings
                .get("cluster")
                .and_then(|cluster| cluster.get("name"));
            cluster.ends_with(&wanted)
                || name.is_some_and(|name| name.as_str() == Some(&wanted))
        }),
        None => match clusters.as_slice() {
            [only] => Some(only),
            all => all.iter().find(|cluster| cluster.join("attached").exists()),
        },
    };
    let file = chosen.map(|cluster| cluster.join("dcos.toml"));
    // Clients before 0.5 have one file for all.
    let file = file.or_else(|| environment("DCOS_CONFIG").map(PathBuf::from));
    Some(file.unwrap_or_else(|| directory.join("dcos.toml")))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn settings_are_found() {
        let home = tempfile::tempdir().unwrap();
        let clusters = home.path().join(".dcos/clusters");
        for (id, name, verify) in [("1", "one", "\"false\""), ("2", "two", "\"/ca\"")] {
            let cluster = clusters.join(id);
            fs::create_dir_all(&cluster).unwrap();
            let text = format!(
                "[core]\ndcos_url = \"http://{name}\"\ndcos_acs_token = \"t{id}\"\n\
                 ssl_verify = {verify}\n[cluster]\nname = \"{name}\"\n\
                 [etcd]\nservice_name = \"e{id}\"\n"
            );
            fs::write(cluster.join("dcos.toml"), text).unwrap();
        }
        fs::write(clusters.join("2/attached"), "").unwrap();
        let home = home.path().display().to_string();
        let check = |given: &str, expected: &str| {
            let environment = |name: &str| {
                let mut pairs = given.split(' ').filter_map(|pair| pair.split_once('='));
                let found = pairs.find(|(key, _)| *key == name);
                let found = found.map(|(_, value)| value.to_owned());
                found.or_else(|| (name == "HOME").then(|| home.clone()))
            };
            let found = variables(&environment);
            let found: Vec<&str> = found.values().map(String::as_str).collect();
            assert_eq!(found.join(" "), expected, "{given}");
        };
        // Token, service, certificates, address.
        check("", "t2 e2 /ca http://two");
        check("DCOS_CLUSTER=one", "t1 e1 1 http://one");
        check("DCOS_CLUSTER=2", "t2 e2 /ca http://two");
        check("DCOS_URL=http://other", "");
        check("DCOS_URL=http://two", "t2 e2 /ca http://two");
        check("DCOS_DIR=/nowhere", "");
        check("DCOS_SSL_VERIFY=true", "t2 e2 http://two");
        check("DCOS_DIR=/nowhere DCOS_SSL_VERIFY=false", "1");
    }
}
