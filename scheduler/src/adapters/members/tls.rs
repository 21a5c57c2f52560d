//! The TLS identity with which the scheduler calls members.

use std::sync::Arc;

use etcd_admin::TlsFiles;

/// The CA file and the client certificate for requests to members. The default value has neither.
#[derive(Clone, Debug, Default)]
pub(crate) struct MemberTls(Option<Arc<TlsFiles>>);

impl MemberTls {
    pub(crate) fn new(files: TlsFiles) -> Self {
        MemberTls(Some(Arc::new(files)))
    }

    /// Returns the TLS files for a member's URL, or `None` if the URL is not `https` or no files
    /// are configured.
    pub(crate) fn for_url(&self, url: &str) -> Option<&TlsFiles> {
        if !url.starts_with("https://") {
            return None;
        }
        self.0.as_deref()
    }

    /// Whether a TLS file that a request to this URL needs is missing.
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
