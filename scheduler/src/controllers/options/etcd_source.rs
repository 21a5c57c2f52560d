//! Which etcd the options name after a request.

use etcd_config::{GivenOptions, OptionRow, Options, Refusal, Value, changes};

use super::start_options::StartOptions;

/// Returns the options that name etcd once `sent` is applied to the `current` ones.
///
/// If none is left, the default applies: the DC/OS package's etcd, or the one in the scheduler's options file.
pub(super) fn resolve(
    started: &StartOptions,
    current: &GivenOptions,
    sent: &GivenOptions,
    replace: bool,
) -> Result<GivenOptions, Box<Refusal>> {
    let package = started.marathon.package_etcd.as_deref();
    let [default, current, sent] = [package.unwrap_or(&started.given), current, sent]
        .map(|given| given.only(OptionRow::is_etcd_source));
    let (old, asked) = (values(&current), values(&sent));
    // A directory takes the place of an archive, and the other way round.
    let is_other_source = asked.scheduler.etcd_dir.is_some()
        && asked.scheduler.etcd_dir != old.scheduler.etcd_dir
        || asked.etcd.uri.is_some() && old.etcd.uri.is_none();
    // DC/OS merges a request only with what operators have set, and with nothing if it replaces that.
    let is_dropped = package.is_some() && (replace || old == values(&default));
    let merged = if is_other_source || is_dropped {
        sent
    } else {
        sent.onto(&current)
    };
    let new = values(&merged);
    if new.scheduler.etcd_dir.is_some() {
        // Without Marathon, the etcd in a directory is asked for its version later.
        if started.marathon.app.is_some() {
            validate_description(&old, &new, false)?;
        }
        return Ok(merged);
    }
    if new.etcd.uri.is_none() {
        validate_description(&values(&default), &new, false)?;
        return Ok(default);
    }
    validate_description(&old, &new, asked.etcd.uri.is_some())?;
    Ok(merged)
}

fn values(given: &GivenOptions) -> Options {
    given.applied_to(&Options::default())
}

/// `etcd.version` and `etcd.sha256` only describe the archive at `etcd.uri`, so they cannot choose another etcd.
fn validate_description(
    old: &Options,
    new: &Options,
    names_archive: bool,
) -> Result<(), Box<Refusal>> {
    let is_other_archive = old.etcd.sha256 != new.etcd.sha256;
    let ineffective = changes(old, new)
        .into_iter()
        .find(|change| match change.option {
            _ if change.to == Value::Unset => false,
            "etcd.version" => {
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
