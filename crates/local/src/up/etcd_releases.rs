//! Chooses the etcd releases that the package of `make up` includes. Each release is built only on
//! demand.

use std::path::Path;

use anyhow::{Context, Result};
use etcd_launch::EtcdVersion;
use serde_json::Value;

use crate::layout::Layout;
use crate::setup::etcd::{self, EtcdBinaries, RELEASES};

/// Returns the package's releases, the default first. `requested` are the versions of `--releases`.
pub(super) fn ensure(
    layout: &Layout,
    cache: &Path,
    requested: &[String],
    options: Option<&Value>,
    progress: &dyn Fn(&str),
) -> Result<Vec<EtcdBinaries>> {
    let mut existing = layout.etcd_versions();
    let from_options =
        options.and_then(|options| release_required_by(options, existing.is_empty()));
    // An existing cluster keeps its default release until another is requested. A new cluster
    // builds only the release that it runs.
    let default = existing.first().map(String::as_str).or(from_options);
    let default = etcd::ensure(cache, default, progress)?;
    existing.retain(|version| etcd::is_cached(cache, version));
    let mut required: Vec<&str> = requested
        .iter()
        .map(|version| etcd::release_of(version))
        .collect();
    required.extend(from_options);

    let mut releases = Vec::new();
    for version in additional_releases(&default.version, &required, &existing)? {
        releases.push(etcd::ensure_release(cache, &version.to_string(), progress)?);
    }
    releases.insert(0, default);
    Ok(releases)
}

/// Returns the etcd release that the service options require, or `None` if they require none or set
/// `etcd.uri`.
fn release_required_by(options: &Value, is_new_cluster: bool) -> Option<&str> {
    let text = |key: &str| {
        options["etcd"][key]
            .as_str()
            .filter(|text| !text.is_empty())
    };
    if text("uri").is_some() {
        return None;
    }
    let needs_v2 = is_new_cluster && options["etcd"]["enable_v2"] == true;
    match text("version") {
        Some(version) => Some(etcd::release_of(version)),
        None if needs_v2 => Some(etcd::release_of("3.5")),
        None => None,
    }
}

/// Returns the releases to include in addition to the default, one for each minor version. Minor
/// versions between the required ones are included too, because an upgrade cannot skip them.
fn additional_releases(
    default: &str,
    required: &[&str],
    existing: &[String],
) -> Result<Vec<EtcdVersion>> {
    let parse = |text: &str| {
        EtcdVersion::parse(text).with_context(|| {
            format!("{text} is no version of etcd, such as 3.6 or 3.6.18")
        })
    };
    let mut versions = vec![parse(default)?];
    for version in required {
        versions.push(parse(version)?);
    }
    let minors = || versions.iter().map(|version| version.minor);
    let (lowest, highest) = (minors().min(), minors().max());
    versions.extend(
        existing
            .iter()
            .filter_map(|version| EtcdVersion::parse(version)),
    );
    let tested = RELEASES.into_iter().filter_map(EtcdVersion::parse);
    versions.extend(
        tested.filter(|version| {
            lowest < Some(version.minor) && Some(version.minor) < highest
        }),
    );

    let mut chosen: Vec<EtcdVersion> = Vec::new();
    for version in versions {
        if chosen.iter().all(|other| !other.has_same_minor(version)) {
            chosen.push(version);
        }
    }
    Ok(chosen.split_off(1))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_what_is_asked_for_is_built_with_the_steps_between() {
        let built = |default, required: &[&str]| {
            Vec::from_iter(
                additional_releases(default, required, &[])
                    .unwrap()
                    .iter()
                    .map(ToString::to_string),
            )
        };
        assert_eq!(built(RELEASES[2], &[]), [""; 0]);
        assert_eq!(built(RELEASES[0], &[RELEASES[0]]), [""; 0]);
        assert_eq!(
            built(RELEASES[0], &[RELEASES[2]]),
            [RELEASES[2], RELEASES[1]]
        );
    }
}
