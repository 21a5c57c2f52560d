//! The TLS identity with which the scheduler calls members.

use std::sync::OnceLock;

use etcd_admin::TlsFiles;

pub(crate) static OWN_CALLS: OnceLock<TlsFiles> = OnceLock::new();

/// What the scheduler needs to call this member.
pub fn for_url(url: &str) -> Option<&'static TlsFiles> {
    OWN_CALLS.get().filter(|_| url.starts_with("https://"))
}
