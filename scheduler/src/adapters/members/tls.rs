//! The TLS identity with which the scheduler calls members.

use std::sync::Arc;

use etcd_admin::TlsFiles;

/// The CAs and the client certificate for calls to members. The default has none.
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
        self.0.as_deref()
    }
}
