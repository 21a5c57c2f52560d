//! TLS for the API. The certificate is read again when its file changes, so that it can be
//! renewed without a restart.

use std::fmt;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use etcd_planner::status::facts::ExpiringApiCertificate;
use rustls::crypto::aws_lc_rs;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, UnixTime};
use rustls::server::WebPkiClientVerifier;
use rustls::server::danger::ClientCertVerifier;
use rustls::{RootCertStore, ServerConfig, ServerConnection};
use tokio_rustls::TlsAcceptor;
use x509_parser::prelude::parse_x509_certificate;

use crate::adapters::credential_file::{self, CredentialFile};
use crate::adapters::secrets::Unusable;
use crate::controllers::certificates::expiry;
use crate::controllers::certificates::reading::{self, Pair};
use crate::state::commands::Actor;

const CERTIFICATE: &str = "scheduler.tls_certificate";
const KEY: &str = "scheduler.tls_key";
const CLIENT_CA: &str = "scheduler.client_ca";

/// The certificate of the API, and its key.
pub(crate) struct Tls {
    certificate: PathBuf,
    files: Arc<CredentialFile<Loaded>>,
}

struct Loaded {
    certificates: Vec<String>,
    acceptor: TlsAcceptor,
    client_cas: Vec<String>,
    verifier: Arc<dyn ClientCertVerifier>,
}

impl fmt::Debug for Tls {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Tls({})", self.certificate.display())
    }
}

impl Tls {
    /// Reads both files.
    ///
    /// # Errors
    ///
    /// When they cannot be used.
    pub(crate) fn new(
        certificate: &Path,
        key: &Path,
        clients: Option<&Path>,
    ) -> Result<Self, Unusable> {
        let initial = load(certificate, key, clients)?;
        let paths: Vec<PathBuf> = [certificate, key]
            .into_iter()
            .chain(clients)
            .map(Path::to_owned)
            .collect();
        let owned = paths.clone();
        let reload = move || {
            load(&owned[0], &owned[1], owned.get(2).map(PathBuf::as_path))
                .map_err(|error| error.to_string())
        };
        Ok(Tls {
            certificate: certificate.to_owned(),
            files: CredentialFile::new(paths, initial, reload),
        })
    }

    pub(crate) fn reload_failure(&self) -> Option<String> {
        self.files.failure()
    }

    /// What operators have to renew soon.
    pub(crate) fn warning(&self) -> Option<String> {
        self.expiry().map(|expiring| format!("{expiring}."))
    }

    pub(crate) fn expiry(&self) -> Option<ExpiringApiCertificate> {
        Some(ExpiringApiCertificate {
            expiry: expiry::first_expiring_soon(&self.files.current().certificates)?,
            file: self.certificate.display().to_string(),
        })
    }

    pub(crate) fn expires_at_ms(&self) -> Option<u64> {
        expiry::earliest_expiry_ms(&self.files.current().certificates)
    }

    /// The certificates in `scheduler.client_ca`, as PEM.
    pub(crate) fn client_cas(&self) -> Vec<String> {
        self.files.current().client_cas.clone()
    }

    /// Returns when a client's chain is no longer accepted. A handshake is not repeated on an open connection.
    pub(crate) async fn revoked(&self, chain: &[CertificateDer<'_>]) {
        let Some((leaf, intermediates)) = chain.split_first() else {
            return std::future::pending().await;
        };
        let mut changes = credential_file::Changes::subscribe();
        loop {
            changes.next_or_retry().await;
            let loaded = self.files.current();
            if loaded
                .verifier
                .verify_client_cert(leaf, intermediates, UnixTime::now())
                .is_err()
            {
                return;
            }
        }
    }

    /// With the newest certificate that can be used.
    pub(crate) fn acceptor(&self) -> TlsAcceptor {
        self.files.current().acceptor.clone()
    }
}

/// The client of a connection that has shown a certificate that we accept.
#[derive(Clone, Debug)]
pub(crate) struct Shown(pub(crate) Actor);

impl Shown {
    /// By the name in the certificate.
    pub(crate) fn of(connection: &ServerConnection) -> Option<Self> {
        let shown = connection.peer_certificates()?.first()?;
        let (_, certificate) = parse_x509_certificate(shown).ok()?;
        let name = certificate.subject().iter_common_name().next();
        let name = name
            .and_then(|name| name.as_str().ok())
            .unwrap_or("no name");
        Some(Shown(Actor::named(name)))
    }
}

fn read(certificate: &Path, key: &Path) -> Result<Pair, Unusable> {
    let texts = [
        reading::file(CERTIFICATE, certificate)?,
        reading::file(KEY, key)?,
    ];
    reading::pair(&texts[0], &texts[1]).map_err(|wrong| match wrong.is_key {
        true => Unusable::new(KEY, key.display(), wrong.why),
        false => Unusable::new(CERTIFICATE, certificate.display(), wrong.why),
    })
}

/// Whether a new service can begin with this certificate. Later, one that has expired is better
/// than a scheduler that does not start.
///
/// # Errors
///
/// What is wrong, and what would be right.
pub(crate) fn judge(certificate: &Path, key: &Path) -> Result<(), Unusable> {
    let pair = read(certificate, key)?;
    let is_valid = reading::read(&pair.certificates[0], reading::is_valid);
    let is_valid = is_valid.unwrap_or_else(|| Err("it cannot be read".to_owned()));
    is_valid.map_err(|why| Unusable::new(CERTIFICATE, certificate.display(), why))
}

fn load(
    certificate: &Path,
    key: &Path,
    clients: Option<&Path>,
) -> Result<Loaded, Unusable> {
    let ders = |certificates: &[String]| -> Vec<CertificateDer<'static>> {
        let read = |it: &String| CertificateDer::from_pem_slice(it.as_bytes()).ok();
        certificates.iter().filter_map(read).collect()
    };
    let pair = read(certificate, key)?;
    let own_key = PrivateKeyDer::from_pem_slice(pair.key.as_bytes())
        .map_err(|why| Unusable::new(KEY, key.display(), why))?;
    let provider = Arc::new(aws_lc_rs::default_provider());
    let mut client_cas = Vec::new();
    let verifier = match clients {
        None => WebPkiClientVerifier::no_client_auth(),
        Some(path) => {
            let mut authorities = RootCertStore::empty();
            client_cas = reading::certificates_in(&reading::file(CLIENT_CA, path)?);
            authorities.add_parsable_certificates(ders(&client_cas));
            // Clients with a token need no certificate.
            WebPkiClientVerifier::builder_with_provider(
                Arc::new(authorities),
                Arc::clone(&provider),
            )
            .allow_unauthenticated()
            .build()
            .map_err(|why| Unusable::new(CLIENT_CA, path.display(), why))?
        }
    };
    let config = ServerConfig::builder_with_provider(provider)
        .with_safe_default_protocol_versions()
        .and_then(|builder| {
            builder
                .with_client_cert_verifier(Arc::clone(&verifier))
                .with_single_cert(ders(&pair.certificates), own_key)
        })
        .map_err(|why| Unusable::new(CERTIFICATE, certificate.display(), why))?;
    Ok(Loaded {
        certificates: pair.certificates,
        acceptor: TlsAcceptor::from(Arc::new(config)),
        client_cas,
        verifier,
    })
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::time::{Duration, SystemTime};

    use super::*;

    #[test]
    fn files_as_people_save_them() {
        let directory = tempfile::tempdir().unwrap();
        let [certificate, key] =
            ["cert.pem", "key.pem"].map(|name| directory.path().join(name));
        let own = rcgen::generate_simple_self_signed(["localhost".to_owned()]).unwrap();
        let other = rcgen::generate_simple_self_signed(["other".to_owned()]).unwrap();
        let (pem, own_key) = (own.cert.pem(), own.signing_key.serialize_pem());
        let check = |certificate_text: &str, key_text: &str, expected: &str| {
            fs::write(&certificate, certificate_text).unwrap();
            fs::write(&key, key_text).unwrap();
            let said = match Tls::new(&certificate, &key, None) {
                Ok(_) => "works".to_owned(),
                Err(why) => why.to_string(),
            };
            assert!(said.contains(expected), "{said}");
        };
        let windows = format!("\u{feff}{}", pem.replace('\n', "\r\n"));
        check(&windows, &own_key, "works");
        check(&(other.cert.pem() + &pem), &own_key, "works");
        check(&own_key, &pem, "scheduler.tls_certificate (");
        let other = other.signing_key.serialize_pem();
        check(
            &pem,
            &other,
            "key.pem): it is the key of another certificate",
        );
        check(&pem, "", "cannot use scheduler.tls_key (");
    }

    #[tokio::test]
    async fn a_renewed_certificate_is_served() {
        let directory = tempfile::tempdir().unwrap();
        let [certificate, key] =
            ["cert.pem", "key.pem"].map(|name| directory.path().join(name));
        let write = |age: u64| {
            let made =
                rcgen::generate_simple_self_signed(["localhost".to_owned()]).unwrap();
            fs::write(&key, made.signing_key.serialize_pem()).unwrap();
            fs::write(&certificate, made.cert.pem()).unwrap();
            let time = SystemTime::now() - Duration::from_secs(age);
            fs::File::open(&certificate)
                .unwrap()
                .set_modified(time)
                .unwrap();
            made.cert.pem()
        };
        let old = write(60);
        let tls = Arc::new(Tls::new(&certificate, &key, None).unwrap());
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let port = listener.local_addr().unwrap().port();
        let router =
            axum::Router::new().route("/", axum::routing::get(|| async { "yes" }));
        let forever = std::future::pending();
        tokio::spawn(crate::http::server::serve(
            listener,
            router,
            Some(tls),
            forever,
        ));
        let ask = async |authority: &str| {
            let authority = reqwest::Certificate::from_pem(authority.as_bytes()).unwrap();
            let client = reqwest::Client::builder().tls_certs_only([authority]);
            let answer = client
                .build()
                .unwrap()
                .get(format!("https://localhost:{port}/"));
            answer.send().await.is_ok()
        };
        assert!(ask(&old).await);
        let new = write(0);
        assert!(ask(&new).await && !ask(&old).await);
        fs::write(&certificate, "no certificate").unwrap();
        assert!(ask(&new).await, "the old one stays");
    }

    #[test]
    fn an_expired_certificate_is_reported_with_its_file() {
        let directory = tempfile::tempdir().unwrap();
        let [certificate, key] =
            ["cert.pem", "key.pem"].map(|name| directory.path().join(name));
        let (pair, mut params) = (
            rcgen::KeyPair::generate().unwrap(),
            rcgen::CertificateParams::default(),
        );
        params.not_after = rcgen::date_time_ymd(2000, 1, 1);
        fs::write(&key, pair.serialize_pem()).unwrap();
        fs::write(&certificate, params.self_signed(&pair).unwrap().pem()).unwrap();
        let expiring = Tls::new(&certificate, &key, None)
            .unwrap()
            .expiry()
            .unwrap();
        assert!(expiring.to_string().contains("has expired"), "{expiring}");
        assert_eq!(expiring.file, certificate.display().to_string());
    }

    #[tokio::test]
    async fn clients_are_known_by_their_certificates() {
        let directory = tempfile::tempdir().unwrap();
        let [certificate, key, clients] = ["cert.pem", "key.pem", "clients.pem"]
            .map(|name| directory.path().join(name));
        let own = rcgen::generate_simple_self_signed(["localhost".to_owned()]).unwrap();
        fs::write(&key, own.signing_key.serialize_pem()).unwrap();
        fs::write(&certificate, own.cert.pem()).unwrap();
        let authority = || {
            let key = rcgen::KeyPair::generate().unwrap();
            let mut params = rcgen::CertificateParams::default();
            params.is_ca = rcgen::IsCa::Ca(rcgen::BasicConstraints::Unconstrained);
            let pem = params.self_signed(&key).unwrap().pem();
            (pem, rcgen::Issuer::new(params, key))
        };
        let (pem, known) = authority();
        let (_, stranger) = authority();
        fs::write(&clients, pem).unwrap();
        let tls = Tls::new(&certificate, &key, Some(&clients)).unwrap();
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let port = listener.local_addr().unwrap().port();
        let who = async |shown: Option<axum::Extension<Shown>>| {
            shown.map_or("nobody".to_owned(), |shown| shown.0.0.to_string())
        };
        let router = axum::Router::new().route("/", axum::routing::get(who));
        let (tls, forever) = (Some(Arc::new(tls)), std::future::pending());
        tokio::spawn(crate::http::server::serve(listener, router, tls, forever));
        let ask = async |issuer: Option<&rcgen::Issuer<'_, rcgen::KeyPair>>| {
            let server =
                reqwest::Certificate::from_pem(own.cert.pem().as_bytes()).unwrap();
            let mut client = reqwest::Client::builder().tls_certs_only([server]);
            if let Some(issuer) = issuer {
                let key = rcgen::KeyPair::generate().unwrap();
                let mut params = rcgen::CertificateParams::default();
                params
                    .distinguished_name
                    .push(rcgen::DnType::CommonName, "alice");
                let signed = params.signed_by(&key, issuer).unwrap().pem();
                let pem = signed + &key.serialize_pem();
                client =
                    client.identity(reqwest::Identity::from_pem(pem.as_bytes()).unwrap());
            }
            let url = format!("https://localhost:{port}/");
            let answer = client.build().unwrap().get(url).send().await?;
            answer.text().await
        };
        assert_eq!(ask(None).await.unwrap(), "nobody");
        assert_eq!(ask(Some(&known)).await.unwrap(), "alice");
        assert!(ask(Some(&stranger)).await.is_err(), "a stranger is let in");
    }
}
