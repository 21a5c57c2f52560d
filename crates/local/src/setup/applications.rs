//! Patroni, PostgreSQL and HAProxy for tests. Debian's packages are only unpacked, since installing them starts services.

use std::path::Path;

use anyhow::Result;

use super::{machine, python};
use crate::cache::fill_once;

/// The Debian packages to unpack, including the libraries that a minimal Debian lacks.
const PACKAGES: &str = "postgresql-15 postgresql-client-15 libpq5 libicu72 libxml2 libldap-2.5-0 libsasl2-2 \
    libgssapi-krb5-2 libkrb5-3 libk5crypto3 libkrb5support0 libkeyutils1 libreadline8 \
    haproxy liblua5.3-0 libopentracing-c-wrapper0 libopentracing1 socat libwrap0 libnsl2 libtirpc3";

/// Returns shell commands that put Patroni, PostgreSQL and HAProxy on `PATH`. Downloads them first
/// if they are not in `cache`.
pub fn ensure(cache: &Path, progress: &dyn Fn(&str)) -> Result<String> {
    let packages = ensure_packages(cache, progress)?;
    let patroni = python::patroni(cache, progress)?.with_file_name("");
    let patroni = patroni.display();
    Ok(format!("{packages}export PATH='{patroni}':\"$PATH\"\n"))
}

/// Like [`ensure`], without Patroni.
pub fn ensure_packages(cache: &Path, progress: &dyn Fn(&str)) -> Result<String> {
    let root = cache.join("applications-2");
    fill_once(&root, "downloads PostgreSQL", progress, || {
        progress("downloading PostgreSQL and HAProxy (once)");
        machine::unpack(&PACKAGES.split(' ').collect::<Vec<_>>(), &root, progress)
    })?;
    machine::ensure_jq_and_curl(cache, progress)?;
    let root = root.display();
    Ok(format!(
        "export PATH='{root}/usr/bin:{root}/usr/sbin:{root}/usr/lib/postgresql/15/bin':\"$PATH\" \
         LD_LIBRARY_PATH='{root}/usr/lib/x86_64-linux-gnu:{root}/lib/x86_64-linux-gnu'\n"
    ))
}
