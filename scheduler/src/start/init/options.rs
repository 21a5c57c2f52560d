//! Chooses the options that `init` writes: the production example, the small example, or the
//! content of an existing options file.

use std::fs;
use std::net::{IpAddr, SocketAddr, UdpSocket};
use std::path::Path;

use etcd_config::load::{self, Loaded, Override, Sources};
use etcd_config::{Change, GivenOptions, Options, changes};
use serde_json::{Value, json};

use super::{Init, InitError};
use crate::controllers::secrets;
use crate::start::command_line::parse_set;

const PRODUCTION_EXAMPLE: &str =
    include_str!("../../../../config/examples/production-mesos.json");
const SMALL_EXAMPLE: &str = include_str!("../../../../config/examples/small-mesos.json");
const EXAMPLE_DIRECTORY: &str = "/etc/etcd-mesos/";
/// The options file that the Debian package installs. `init` starts over from an example only if
/// the file is missing or has exactly this content.
const PACKAGED_OPTIONS_FILE: &str =
    include_str!("../../../../packages/etcd-mesos/options.json");

/// Returns the options, and the new text of the options file if it has to be written.
pub(super) fn resolve(
    init: &Init,
    file: &Path,
) -> Result<(Options, Option<String>), InitError> {
    let address = own_address(init)?;
    let mut flags = flag_overrides(init);
    if !file.exists()
        || fs::read_to_string(file).is_ok_and(|text| text == PACKAGED_OPTIONS_FILE)
    {
        let mut overrides =
            default_overrides(init, address, file.parent().unwrap_or(file))?;
        overrides.append(&mut flags);
        let loaded = load(None, overrides)?;
        return Ok((loaded.options.clone(), Some(options_file_text(&loaded))));
    }
    let current = load(Some(file), Vec::new())?.options;
    let scheduler = &current.scheduler;
    // Use this host's address in the listen options, since the file may have been copied from
    // another scheduler's host.
    if init.address.is_some()
        || init.schedulers.contains(&scheduler.listen.ip())
        || UdpSocket::bind((scheduler.listen.ip(), 0)).is_err()
    {
        let binaries_address = scheduler
            .programs_listen
            .as_ref()
            .and_then(|text| text.parse::<SocketAddr>().ok());
        flags.splice(
            ..0,
            listen_overrides(
                address,
                scheduler.listen.port(),
                binaries_address.map(|address| address.port()),
            ),
        );
    }
    let loaded = load(Some(file), flags)?;
    let changes = changes(&current, &loaded.options);
    if let Some(Change { option, from, .. }) =
        changes.iter().find(|change| !change.is_host_specific())
    {
        return Err(InitError::Usage(format!(
            "{} exists, and has {option} = {from}. Leave out that flag, or remove the file to begin again. For a \
             running service, use `dcos-etcd update start`",
            file.display()
        )));
    }
    Ok((
        loaded.options.clone(),
        (!changes.is_empty()).then(|| options_file_text(&loaded)),
    ))
}

pub(super) fn validate_paths(options: &Options) -> Result<(), InitError> {
    let scheduler = &options.scheduler;
    let mut paths = secrets::credential_files(options);
    paths.insert("scheduler.state_dir", scheduler.state_dir.clone());
    paths.extend(
        scheduler
            .etcd_dir
            .clone()
            .map(|path| ("scheduler.etcd_dir", path)),
    );
    match paths.iter().find(|(_, path)| path.is_relative()) {
        Some((option, path)) => Err(InitError::Usage(format!(
            "{option} = {} needs an absolute path, since the service runs in /",
            path.display()
        ))),
        None => Ok(()),
    }
}

/// Whether the scheduler's ZooKeeper path is inside the path of the Mesos masters, or is an
/// ancestor of it.
pub(super) fn shares_path_with_masters(options: &Options) -> bool {
    let masters = options.scheduler.masters.join(",");
    let masters_path = masters
        .strip_prefix("zk://")
        .map_or("/mesos".to_owned(), |location| {
            crate::start::masters::place_of(location).1
        });
    let scheduler_path = options.scheduler.zookeeper.as_deref().and_then(|url| {
        url.strip_prefix("zk://")?
            .trim_end_matches('/')
            .split_once('/')
    });
    scheduler_path.is_some_and(|(_, scheduler_path)| {
        let scheduler_path = Path::new("/").join(scheduler_path);
        scheduler_path.starts_with(&masters_path)
            || Path::new(&masters_path).starts_with(scheduler_path)
    })
}

fn own_address(init: &Init) -> Result<IpAddr, InitError> {
    let is_own = |ip: &IpAddr| !ip.is_unspecified() && UdpSocket::bind((*ip, 0)).is_ok();
    let is_chosen = |ip: &IpAddr| init.address.is_none_or(|address| address == *ip);
    let own = init
        .schedulers
        .iter()
        .copied()
        .filter(is_chosen)
        .find(is_own);
    own.ok_or_else(|| {
        InitError::Usage(
            "--schedulers must include an address of this host, and that of --address"
                .to_owned(),
        )
    })
}

fn flag_overrides(init: &Init) -> Vec<Override> {
    let dedicated_flags = [
        ("scheduler.masters", "--masters", &init.masters),
        ("scheduler.zookeeper", "--zookeeper", &init.zookeeper),
        ("backup.store", "--store", &init.store),
    ];
    let dedicated_flags =
        dedicated_flags
            .into_iter()
            .filter_map(|(option, flag, value)| {
                Some(option_override(option, flag, json!(value.as_ref()?)))
            });
    dedicated_flags
        .chain(init.set.iter().map(|text| parse_set(text)))
        .collect()
}

/// Returns the options of a new installation. They come from the small example if there is no
/// backup store, ZooKeeper or standby, and from the production example otherwise.
fn default_overrides(
    init: &Init,
    address: IpAddr,
    directory: &Path,
) -> Result<Vec<Override>, InitError> {
    let Some(masters) = &init.masters else {
        return Err(InitError::Usage(
            "--masters is missing. For a standby, first copy the files of the other scheduler".to_owned(),
        ));
    };
    let has_standby = init.schedulers.len() > 1;
    let is_small = init.store.is_none() && init.zookeeper.is_none() && !has_standby;
    let mut overrides = example_overrides(
        if is_small {
            SMALL_EXAMPLE
        } else {
            PRODUCTION_EXAMPLE
        },
        directory,
    );
    overrides.extend(listen_overrides(address, 8080, Some(8081)));
    if is_small {
        return Ok(overrides);
    }

    if init.store.is_none() {
        return Err(InitError::Usage(
            "--store is missing, which an installation with ZooKeeper or a standby needs. For a standby, first copy \
             the files of the other scheduler"
                .to_owned(),
        ));
    }
    let servers = masters
        .strip_prefix("zk://")
        .and_then(|location| location.split('/').next());
    let zookeeper = init
        .zookeeper
        .clone()
        .or(servers.map(|servers| format!("zk://{servers}")));
    let zookeeper = zookeeper.ok_or_else(|| {
        InitError::Usage(
            "--zookeeper is needed with --store, unless --masters is a zk:// URL"
                .to_owned(),
        )
    })?;
    overrides.push(option_override(
        "scheduler.zookeeper",
        "--masters",
        json!(zookeeper),
    ));
    overrides.push(option_override(
        "scheduler.standby",
        "--schedulers",
        json!(has_standby),
    ));
    Ok(overrides)
}

/// Returns the options of an example file, with the paths below `/etc/etcd-mesos/` moved to
/// `directory`.
fn example_overrides(text: &str, directory: &Path) -> Vec<Override> {
    let example: Value = serde_json::from_str(text).unwrap_or_default();
    let mut overrides = Vec::new();
    for (section, options) in example.as_object().into_iter().flatten() {
        for (key, value) in options.as_object().into_iter().flatten() {
            let name = value
                .as_str()
                .and_then(|path| path.strip_prefix(EXAMPLE_DIRECTORY));
            let value =
                name.map_or_else(|| value.clone(), |name| json!(directory.join(name)));
            overrides.push(option_override(&format!("{section}.{key}"), "init", value));
        }
    }
    overrides
}

fn listen_overrides(
    ip: IpAddr,
    api_port: u16,
    binaries_port: Option<u16>,
) -> Vec<Override> {
    let ports = [
        ("scheduler.listen", Some(api_port)),
        ("scheduler.programs_listen", binaries_port),
    ];
    let address = |port| json!(SocketAddr::new(ip, port));
    ports
        .into_iter()
        .filter_map(|(option, port)| {
            Some(option_override(option, "--schedulers", address(port?)))
        })
        .collect()
}

fn option_override(option: &str, flag: &str, value: Value) -> Override {
    Override {
        option: option.to_owned(),
        flag: flag.to_owned(),
        value,
    }
}

fn load(file: Option<&Path>, overrides: Vec<Override>) -> Result<Loaded, InitError> {
    let sources = Sources {
        file: file.map(Path::to_owned),
        environment: Vec::new(),
        overrides,
    };
    load::load(&sources).map_err(InitError::Options)
}

fn options_file_text(loaded: &Loaded) -> String {
    format!("{:#}\n", GivenOptions::of(loaded).to_json())
}
