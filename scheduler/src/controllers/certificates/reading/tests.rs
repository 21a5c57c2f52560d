//! Tests the validation of CA certificates and keys in the formats that operators provide.

use std::path::Path;
use std::process::Command;

use rcgen::{
    BasicConstraints, CertificateParams, DnType, ExtendedKeyUsagePurpose, IsCa, Issuer,
    KeyUsagePurpose,
};
use time::{Duration, OffsetDateTime};

use super::*;

fn ca_params(name: &str) -> CertificateParams {
    let mut params = CertificateParams::default();
    params.distinguished_name.push(DnType::CommonName, name);
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    params.key_usages = vec![KeyUsagePurpose::KeyCertSign];
    params
}

fn self_signed_ca(params: &CertificateParams) -> KeptAuthority {
    let key = KeyPair::generate().unwrap();
    KeptAuthority {
        certificate: params.self_signed(&key).unwrap().pem(),
        key: key.serialize_pem(),
    }
}

/// Validates a CA certificate and its key. Returns `works`, or which of the two files is invalid
/// and why.
fn validation_result(certificate: &[u8], key: &[u8]) -> String {
    let (certificate, key) = match (text(certificate), text(key)) {
        (Ok(certificate), Ok(key)) => (certificate, key),
        (Err(why), _) => return format!("certificate: {why}"),
        (_, Err(why)) => return format!("key: {why}"),
    };
    match judge(&KeptAuthority { certificate, key }) {
        Ok(validated) => {
            assert!(!validated.certificate.contains(PRIVATE_KEY));
            "works".to_owned()
        }
        Err(Wrong { is_key: true, why }) => format!("key: {why}"),
        Err(Wrong { why, .. }) => format!("certificate: {why}"),
    }
}

#[track_caller]
fn check(certificate: impl AsRef<[u8]>, key: impl AsRef<[u8]>, expected: &str) {
    let result = validation_result(certificate.as_ref(), key.as_ref());
    assert!(result.starts_with(expected), "{result}");
}

#[test]
fn what_cannot_sign_is_refused() {
    let now = OffsetDateTime::now_utc();
    let check = |params: &CertificateParams, expected: &str| {
        let given = self_signed_ca(params);
        check(given.certificate, given.key, expected);
    };
    let good = ca_params("good");
    check(&good, "works");
    let mut expired = good.clone();
    expired.not_after = now - Duration::days(1);
    check(&expired, "certificate: the certificate has expired (");
    let mut not_yet_valid = good.clone();
    not_yet_valid.not_before = now + Duration::days(1);
    check(
        &not_yet_valid,
        "certificate: the certificate is valid only from",
    );
    let mut not_a_ca = good.clone();
    not_a_ca.is_ca = IsCa::ExplicitNoCa;
    check(
        &not_a_ca,
        "certificate: the certificate is not a CA certificate",
    );
    let mut without_cert_sign = good.clone();
    without_cert_sign.key_usages = vec![KeyUsagePurpose::DigitalSignature];
    check(
        &without_cert_sign,
        "certificate: the certificate may not sign others (keyCertSign)",
    );
    let mut server_only = good;
    server_only.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth];
    check(
        &server_only,
        "certificate: the CA may sign for servers only",
    );
}

#[test]
fn files_as_people_save_them() {
    let good = self_signed_ca(&ca_params("good"));
    let other = self_signed_ca(&ca_params("other"));
    let (certificate, key) = (good.certificate.as_str(), good.key.as_str());
    let crlf = |text: &str| text.replace('\n', "\r\n");
    check(crlf(certificate), crlf(key), "works");
    check(
        format!("\u{feff}{certificate}"),
        format!("\u{feff}{key}"),
        "works",
    );
    // `openssl pkcs12` writes names in Latin-1 before the PEM block, so the file is not valid
    // UTF-8.
    let with_latin1_name = [
        b"Bag Attributes\n  name: M\xfcller\n",
        certificate.as_bytes(),
    ];
    check(with_latin1_name.concat(), key, "works");
    check(format!("{certificate}{key}"), key, "works");
    let parameters = "-----BEGIN EC PARAMETERS-----\nBggqhkjOPQMBBw==\n\
                      -----END EC PARAMETERS-----\n";
    check(certificate, format!("{parameters}{key}"), "works");
    check(certificate, format!("{}{key}", other.key), "works");
    check(
        key,
        certificate,
        "certificate: the certificate and the key are swapped",
    );
    check(
        certificate,
        certificate,
        "key: it is a certificate, and not a private key",
    );
    check(certificate, "", "key: it is empty");
    check("", key, "certificate: it is empty");
    check("hello", key, "certificate: it is not PEM");
    check(
        &certificate[..200],
        key,
        "certificate: its certificate is damaged",
    );
    check(
        certificate,
        &other.key,
        "key: it is the key of another certificate",
    );
    let utf16: Vec<u8> = certificate
        .encode_utf16()
        .flat_map(u16::to_le_bytes)
        .collect();
    check(utf16, key, "certificate: it is not PEM");
    let request = certificate.replace("CERTIFICATE", "CERTIFICATE REQUEST");
    check(
        request,
        key,
        "certificate: it has no certificate, but a CERTIFICATE REQUEST",
    );
    let der = |text: &str| pem::parse(text).unwrap().contents().to_vec();
    check(der(certificate), key, "certificate: it is not PEM");
    check(certificate, der(key), "key: it is not PEM");
}

/// Runs `openssl` with the space-separated `arguments`. OpenSSL can generate kinds of keys
/// that the scheduler's own library cannot.
fn openssl(directory: &Path, arguments: &str) {
    let output = Command::new("openssl")
        .args(arguments.split(' '))
        .current_dir(directory)
        .output()
        .unwrap();
    assert!(output.status.success(), "{arguments}: {output:?}");
}

#[test]
fn keys_of_all_kinds() {
    let directory = tempfile::tempdir().unwrap();
    let directory = directory.path();
    let check = |generate_key_arguments: &str, expected: &str| {
        openssl(directory, generate_key_arguments);
        let sign =
            "req -x509 -new -key key -passin pass:abcd -subj /CN=a -days 9 -out crt";
        openssl(directory, sign);
        let read = |name: &str| std::fs::read(directory.join(name)).unwrap();
        check(read("crt"), read("key"), expected);
    };
    check("genrsa -traditional -out key 2048", "works");
    check("genpkey -algorithm ed25519 -out key", "works");
    check("ecparam -name prime256v1 -genkey -out key", "works");
    check("ecparam -name secp521r1 -genkey -out key", "works");
    check(
        "ecparam -name secp256k1 -genkey -noout -out key",
        "key: TLS does not accept keys of this",
    );
    check(
        "genrsa -out key 1024",
        "key: TLS does not accept RSA keys of 1024 bits. Use RSA with",
    );
    check(
        "genrsa -aes256 -passout pass:abcd -out key 2048",
        "key: the key has a password",
    );
    let old = "genrsa -aes256 -traditional -passout pass:abcd -out key 2048";
    check(old, "key: the key has a password");
    openssl(directory, "genrsa -out key 2048");
    openssl(
        directory,
        "req -x509 -new -key key -subj /CN=a -days 9 -out crt",
    );
    openssl(
        directory,
        "pkcs12 -export -inkey key -in crt -passout pass: -out p12",
    );
    let read = |name: &str| std::fs::read(directory.join(name)).unwrap();
    let expected = "certificate: it is not PEM";
    super::tests::check(read("p12"), read("key"), expected);
    openssl(directory, "x509 -in crt -trustout -setalias a -out trusted");
    super::tests::check(read("trusted"), read("key"), "works");
}

/// The certificate file has a company's root CA and two team CAs that the root has signed.
/// Validation must move the certificate that matches the private key to the front.
#[test]
fn the_certificate_of_the_key_comes_first() {
    let root_key = KeyPair::generate().unwrap();
    let root = ca_params("root");
    let root_pem = root.self_signed(&root_key).unwrap().pem();
    let issuer = Issuer::new(root, root_key);
    let (key, other) = (KeyPair::generate().unwrap(), KeyPair::generate().unwrap());
    let team = ca_params("team").signed_by(&key, &issuer).unwrap().pem();
    let other = ca_params("other").signed_by(&other, &issuer).unwrap().pem();
    for certificate in [
        format!("{team}{other}{root_pem}"),
        format!("{root_pem}{other}{team}{team}"),
    ] {
        let key = key.serialize_pem();
        let validated = judge(&KeptAuthority { certificate, key }).unwrap();
        let expected =
            [&team, &root_pem, &other].map(|it| certificates_in(it)[0].clone());
        assert_eq!(certificates_in(&validated.certificate), expected);
    }
}
