//! The TLS identity with which the scheduler calls members.

use std::sync::{Arc, OnceLock};

use etcd_admin::TlsFiles;

/// Only the released `Certificates::new` sets it. Released types such as `Readers` cannot be given the files, so
/// programs that build them rely on this.
pub(crate) static PROCESS_FILES: OnceLock<TlsFiles> = OnceLock::new();

/// The CAs and the client certificate for calls to members. The default uses [`PROCESS_FILES`].
#[derive(Clone, Debug, Default)]
pub(crate) struct MemberTls(Option<Arc<TlsFiles>>);

impl MemberTls {
    pub(crate) fn new(files: TlsFiles) -> Self {
        MemberTls(Some(Arc::new(files)))
    }

    /// The files for a member's URL, or `None` if the URL has no TLS.
    pub(crate) fn for_url(&self, url: &str) -> Option<&TlsFiles> {
        if !url.starts_with("https://") {
            return None;
        }
        self.0.as_deref().or_else(|| PROCESS_FILES.get())
    }
}
