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

    /// Whether a file is missing that a call of this URL needs.
    pub(crate) fn lacks_files(&self, url: &str) -> bool {
        self.for_url(url).is_some_and(|files| {
            let identity = files
                .identity
                .iter()
                .flat_map(|identity| [&identity.certificate, &identity.key]);
            !identity.chain([&files.ca]).all(|path| path.exists())
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_https_needs_the_files() {
        let directory = tempfile::tempdir().unwrap();
        let ca = directory.path().join("ca.crt");
        let tls = MemberTls::new(TlsFiles {
            ca: ca.clone(),
            identity: None,
        });
        assert!(tls.lacks_files("https://10.0.0.1:2379"));
        assert!(!tls.lacks_files("http://10.0.0.1:2379"));
        std::fs::write(ca, "").unwrap();
        assert!(!tls.lacks_files("https://10.0.0.1:2379"));
    }
}
