use rcgen::{
    BasicConstraints, Certificate, CertificateParams, DnType, IsCa, Issuer, KeyPair,
    date_time_ymd,
};
use rustls::ServerConfig;
use rustls::crypto::aws_lc_rs;
use std::sync::Arc;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpListener;
use tokio::task::JoinSet;
use tokio_rustls::TlsAcceptor;

use super::*;
use crate::Store;

/// Returns the parameters of a self-signed certificate with the CA flag set, as `openssl req -x509`
/// creates it.
fn self_signed_params(host: &str) -> CertificateParams {
    let mut params = CertificateParams::new([host.to_owned()]).unwrap();
    params.distinguished_name.push(DnType::CommonName, host);
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    params
}

/// Writes an object to a mock S3 server that presents `certificate` and accepts every request. The
/// client has `bundle` as its `AWS_CA_BUNDLE`. Returns the error message, or "ok".
async fn write_to_mock_s3(
    certificate: &Certificate,
    key: &KeyPair,
    bundle: &str,
) -> String {
    let config =
        ServerConfig::builder_with_provider(Arc::new(aws_lc_rs::default_provider()))
            .with_safe_default_protocol_versions()
            .unwrap()
            .with_no_client_auth()
            .with_single_cert(
                vec![certificate.der().clone()],
                key.serialize_der().try_into().unwrap(),
            )
            .unwrap();
    let acceptor = TlsAcceptor::from(Arc::new(config));
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let endpoint = format!("https://{}", listener.local_addr().unwrap());
    let mut server = JoinSet::new();
    server.spawn(async move {
        while let Ok((connection, _)) = listener.accept().await {
            if let Ok(mut stream) = acceptor.accept(connection).await {
                let _ = stream.read(&mut [0; 4096]).await;
                let response = b"HTTP/1.1 200 OK\r\netag: 1\r\ncontent-length: 0\r\nconnection: close\r\n\r\n";
                let _ = stream.write_all(response).await;
                let _ = stream.read_to_end(&mut Vec::new()).await;
            }
        }
    });
    let settings = [
        ("AWS_ENDPOINT", endpoint.as_str()),
        ("AWS_ACCESS_KEY_ID", "tester"),
        ("AWS_SECRET_ACCESS_KEY", "hunter22"),
        (CA_BUNDLE, bundle),
    ];
    let settings = settings.map(|(name, value)| (name.to_owned(), value.to_owned()));
    let written = async {
        Store::open("s3://bucket", settings, "etcd")?
            .try_writing()
            .await
    };
    written
        .await
        .map_or_else(|error| error.to_string(), |()| "ok".to_owned())
}

#[tokio::test]
async fn a_listed_certificate_or_ca_is_trusted_for_its_names_and_dates() {
    let key = KeyPair::generate().unwrap();
    let self_signed_certificate =
        self_signed_params("127.0.0.1").self_signed(&key).unwrap();
    let other_host = self_signed_params("s3.example").self_signed(&key).unwrap();
    let mut expired = self_signed_params("127.0.0.1");
    expired.not_after = date_time_ymd(2020, 1, 1);
    let expired = expired.self_signed(&key).unwrap();

    let (ca, ca_key) = (
        self_signed_params("ca.example"),
        KeyPair::generate().unwrap(),
    );
    let ca_file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&ca_file, ca.self_signed(&ca_key).unwrap().pem()).unwrap();
    let ca_file = ca_file.path().display().to_string();
    let issuer = Issuer::new(ca, ca_key);
    let issue = |host: &str| {
        CertificateParams::new([host.to_owned()])
            .unwrap()
            .signed_by(&key, &issuer)
            .unwrap()
    };
    let (issued, issued_to_other) = (issue("127.0.0.1"), issue("s3.example"));

    let cases = [
        (
            &self_signed_certificate,
            self_signed_certificate.pem(),
            "ok",
        ),
        (&issued, ca_file.clone(), "ok"),
        (&self_signed_certificate, String::new(), "to AWS_CA_BUNDLE"),
        (&issued, String::new(), "to AWS_CA_BUNDLE"),
        (&self_signed_certificate, ca_file.clone(), "is not trusted"),
        (&other_host, other_host.pem(), "not valid for name"),
        (&issued_to_other, ca_file, "not valid for name"),
        (&expired, expired.pem(), "expired"),
        (
            &self_signed_certificate,
            "/missing.pem".to_owned(),
            "cannot read the file of AWS_CA_BUNDLE (/missing.pem)",
        ),
    ];
    // Run the cases concurrently, because `object_store` retries a refused connection for some
    // seconds.
    let results = cases
        .iter()
        .map(|(certificate, bundle, _)| write_to_mock_s3(certificate, &key, bundle));
    let results = futures_util::future::join_all(results).await;
    for (number, (result, (_, _, expected))) in results.iter().zip(&cases).enumerate() {
        let is_expected = if *expected == "ok" {
            result == "ok"
        } else {
            result.contains(expected)
        };
        assert!(is_expected, "case {number}: {result}");
    }
}
