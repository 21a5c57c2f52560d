//! Determines the options that select the etcd binaries (`etcd.uri`, `etcd.sha256`, `etcd.version`
//! and `scheduler.etcd_dir`) after an API request.

use etcd_config::{GivenOptions, OptionRow, Options, Refusal, Value, changes};
use etcd_launch::EtcdVersion;

use super::start_options::StartOptions;

const VERSION_OPTION: &str = "etcd.version";

/// Returns the options that select the etcd binaries, after the request's options `sent` are
/// applied to the `current` options.
///
/// If the result names no source of etcd, the default applies: the releases in the DC/OS package,
/// or the source in the scheduler's options file.
pub(super) fn resolve(
    start_options: &StartOptions,
    current: &GivenOptions,
    sent: &GivenOptions,
    replace: bool,
) -> Result<GivenOptions, Box<Refusal>> {
    let package = &start_options.marathon.package_etcds;
    let default = start_options
        .given
        .only(|row| row.is_etcd_source() && package.is_empty());
    let [mut current, sent] =
        [current, sent].map(|given| given.only(OptionRow::is_etcd_source));
    let (old, requested) = (with_defaults(&current), with_defaults(&sent));
    // A directory in the request replaces the current archive, and an archive replaces the current
    // directory.
    let names_other_directory = requested.scheduler.etcd_dir.is_some()
        && requested.scheduler.etcd_dir != old.scheduler.etcd_dir;
    let switches_to_archive = requested.etcd.uri.is_some() && old.etcd.uri.is_none();
    if names_other_directory || switches_to_archive {
        // A full version such as `3.5.30` describes the old source, so it is dropped. A minor
        // version such as `3.5` is the operator's choice, and stays valid for any directory.
        let is_minor = old
            .etcd
            .version
            .as_deref()
            .is_some_and(|version| EtcdVersion::parse(version).is_none());
        current = current.only(|row| {
            row.name == VERSION_OPTION && is_minor && requested.etcd.uri.is_none()
        });
    }
    // On DC/OS, a request that replaces the options inherits none of the current etcd options.
    let merged = if replace && !package.is_empty() {
        sent
    } else {
        sent.onto(&current)
    };
    let new = with_defaults(&merged);
    if new.etcd.uri.is_some() && new.scheduler.etcd_dir.is_none() {
        refuse_ineffective_change(&old, &new, requested.etcd.uri.is_some())?;
        return Ok(merged);
    }
    if new.scheduler.etcd_dir.is_some() {
        return Ok(merged);
    }
    let mut default_source = with_defaults(&default);
    if default_source.etcd.uri.is_some() {
        refuse_ineffective_change(&default_source, &new, false)?;
        return Ok(default);
    }
    // `etcd.version` may select one of the default source's releases. A leftover `etcd.sha256` that
    // matches none of those releases is refused.
    default_source.etcd.version.clone_from(&new.etcd.version);
    if package
        .iter()
        .all(|etcd| Some(etcd.archive.sha256.as_str()) != new.etcd.sha256.as_deref())
    {
        refuse_ineffective_change(&default_source, &new, false)?;
    }
    Ok(merged
        .only(|row| row.name == VERSION_OPTION && new.etcd.version.is_some())
        .onto(&default))
}

fn with_defaults(given: &GivenOptions) -> Options {
    given.applied_to(&Options::default())
}

/// Refuses a change of `etcd.version` or `etcd.sha256` that would have no effect. When `etcd.uri`
/// is set, these two options only describe that archive, so they cannot select another etcd.
fn refuse_ineffective_change(
    old: &Options,
    new: &Options,
    names_archive: bool,
) -> Result<(), Box<Refusal>> {
    let is_other_archive = old.etcd.sha256 != new.etcd.sha256;
    let ineffective = changes(old, new)
        .into_iter()
        .find(|change| match change.option {
            _ if change.to == Value::Unset => false,
            VERSION_OPTION => {
                !names_archive || !is_other_archive && change.from != Value::Unset
            }
            "etcd.sha256" => !names_archive,
            _ => false,
        });
    let Some(change) = ineffective else {
        return Ok(());
    };
    Err(Box::new(Refusal {
        option: change.option,
        from: Some(change.from),
        to: change.to,
        reason: "it only describes the archive at etcd.uri, so the members would keep their etcd. \
                 Set etcd.uri, etcd.sha256 and etcd.version together, or return to the default etcd with \
                 `--set etcd.uri= --set etcd.sha256= --set etcd.version=`"
            .to_owned(),
    }))
}
