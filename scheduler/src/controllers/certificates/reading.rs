//! Reads certificates and private keys as people save them: with a company's other certificates,
//! with text between the blocks, or with the key beside the certificate.

use std::fs;
use std::path::Path;

use etcd_api::sealed::KeptAuthority;
use etcd_config::text_file;
use pem::{EncodeConfig, LineEnding, Pem};
use rcgen::{KeyPair, PublicKeyData};
use rustls::crypto::aws_lc_rs::sign::any_supported_type;
use rustls::pki_types::PrivateKeyDer;
use rustls::pki_types::pem::PemObject;
use x509_parser::prelude::{FromDer, X509Certificate};
use x509_parser::public_key::PublicKey;

use crate::adapters::secrets::Unusable;

pub(super) const CERTIFICATE: &str = "CERTIFICATE";
/// What OpenSSL calls them, too.
const CERTIFICATES: [&str; 3] = [CERTIFICATE, "X509 CERTIFICATE", "TRUSTED CERTIFICATE"];
const PRIVATE_KEY: &str = "PRIVATE KEY";
const IS_KEY: &str = "it is a certificate, and not a private key";

/// A certificate and its key.
pub(crate) struct Pair {
    /// The certificate of the key, then those that have signed it, then the others of the file.
    pub(crate) certificates: Vec<String>,
    /// The key alone.
    pub(crate) key: String,
}

/// What is wrong with one of two files, and what would be right.
#[derive(Debug)]
pub(crate) struct Wrong {
    /// Whether it is the file of the key.
    pub(crate) is_key: bool,
    pub(crate) why: String,
}

/// The text of a PEM file.
///
/// # Errors
///
/// If it is not PEM.
pub(super) fn text(bytes: &[u8]) -> Result<String, String> {
    text_file::decode_pem(bytes).map_err(|why| why.to_string())
}

/// The text of a PEM file that an option names.
///
/// # Errors
///
/// If it cannot be read, or is not PEM.
pub(crate) fn file(option: &'static str, path: &Path) -> Result<String, Unusable> {
    let read = fs::read(path).map_err(|why| why.to_string());
    let text = read.and_then(|bytes| text(&bytes));
    text.map_err(|why| Unusable::new(option, path.display(), why))
}

/// The certificates of a file, each by itself. Nothing else of the file is left.
pub(crate) fn certificates_in(text: &str) -> Vec<String> {
    let blocks = pem::parse_many(text).unwrap_or_default();
    let found = blocks
        .iter()
        .filter(|block| CERTIFICATES.contains(&block.tag()));
    let found = found.map(|block| {
        let der = block.contents();
        // A "trusted" certificate has notes of OpenSSL behind it.
        let notes = X509Certificate::from_der(der).map_or(0, |(notes, _)| notes.len());
        encoded(&Pem::new(CERTIFICATE, &der[..der.len() - notes]))
    });
    found.collect()
}

/// The private keys of a file. Some tools write the parameters of a key before it.
fn keys_in(text: &str) -> Vec<String> {
    let blocks = pem::parse_many(text).unwrap_or_default();
    let keys = blocks.iter().filter(|it| it.tag().ends_with(PRIVATE_KEY));
    keys.map(encoded).collect()
}

/// The first private key of a file.
pub(super) fn key_in(text: &str) -> Option<String> {
    keys_in(text).into_iter().next()
}

pub(super) fn encoded(block: &Pem) -> String {
    pem::encode_config(block, EncodeConfig::new().set_line_ending(LineEnding::LF))
}

/// Whether nobody else has signed a certificate.
pub(super) fn is_root(certificate: &str) -> bool {
    has_signed(certificate, certificate)
}

fn has_signed(authority: &str, certificate: &str) -> bool {
    let name = read(authority, |it| it.subject().as_raw().to_vec());
    name.is_some() && name == read(certificate, |it| it.issuer().as_raw().to_vec())
}

/// Those that have signed no other one here: not the root, but the authority that signs.
pub(super) fn last_in_chain(certificates: &[String]) -> String {
    let signs = |it: &&String| {
        !certificates
            .iter()
            .any(|at| at != *it && has_signed(it, at))
    };
    certificates.iter().filter(signs).cloned().collect()
}

/// Reads a certificate. `None` if it cannot be read.
pub(crate) fn read<T>(
    certificate: &str,
    read: impl FnOnce(&X509Certificate<'_>) -> T,
) -> Option<T> {
    let block: Pem = pem::parse(certificate).ok()?;
    let (_, certificate) = X509Certificate::from_der(block.contents()).ok()?;
    Some(read(&certificate))
}

/// The certificate with this public key and those that have signed it, in their order, and the
/// others.
pub(super) fn in_order(
    mut all: Vec<String>,
    public_key: &[u8],
) -> Option<[Vec<String>; 2]> {
    let is_own = |it: &String| read(it, |it| it.public_key().raw == public_key);
    let own = all.iter().position(|it| is_own(it).unwrap_or(false))?;
    let mut last = all.remove(own);
    all.retain(|it| *it != last);
    let mut path = vec![last.clone()];
    while let Some(next) = all.iter().position(|it| has_signed(it, &last)) {
        last = all.remove(next);
        path.push(last.clone());
    }
    Some([path, all])
}

/// Finds the certificate of a key.
///
/// # Errors
///
/// What is wrong, and what would be right.
pub(crate) fn pair(certificate: &str, key: &str) -> Result<Pair, Wrong> {
    let (certificates, keys) = (certificates_in(certificate), keys_in(key));
    let has_certificate = !certificates_in(key).is_empty();
    if certificates.is_empty() {
        let is_swapped = has_certificate && !keys_in(certificate).is_empty();
        let why = match is_swapped {
            true => "the certificate and the key are swapped".to_owned(),
            false => lacks(certificate, "certificate"),
        };
        return Err(Wrong { is_key: false, why });
    }
    let mut why = match has_certificate {
        true => IS_KEY.to_owned(),
        false => lacks(key, "private key"),
    };
    for key in keys {
        match public_key(&key, &certificates[0]) {
            Ok(public_key) => match in_order(certificates.clone(), &public_key) {
                Some(certificates) => {
                    let certificates = certificates.concat();
                    return Ok(Pair { certificates, key });
                }
                None => why = "it is the key of another certificate".to_owned(),
            },
            Err(reason) => why = reason,
        }
    }
    Err(Wrong { is_key: true, why })
}

/// Says what a file has instead.
fn lacks(text: &str, what: &str) -> String {
    match pem::parse_many(text).as_deref() {
        Ok([]) if !text.contains("-----BEGIN") => format!("it has no {what}"),
        Ok([]) | Err(_) => format!("its {what} is damaged. Copy the whole file again"),
        Ok([other, ..]) => format!("it has no {what}, but a {}", other.tag()),
    }
}

fn public_key(key: &str, certificate: &str) -> Result<Vec<u8>, String> {
    if key.contains("ENCRYPTED") {
        let advice = "Remove the password with `openssl pkey`";
        return Err(format!("the key has a password. {advice}"));
    }
    let der = PrivateKeyDer::from_pem_slice(key.as_bytes()).ok();
    let der = der.filter(|der| any_supported_type(der).is_ok());
    let pair = der.and_then(|der| KeyPair::try_from(&der).ok());
    let pair = pair.ok_or_else(|| {
        let kind = read(certificate, |it| match it.public_key().parsed() {
            Ok(PublicKey::RSA(key)) => format!("RSA keys of {} bits", key.key_size()),
            Ok(PublicKey::EC(_)) => "keys of this elliptic curve".to_owned(),
            _ => "this kind of key".to_owned(),
        });
        format!(
            "TLS does not accept {}. Use RSA with at least 2048 bits, or the curve P-256, P-384 \
             or P-521",
            kind.unwrap_or_default()
        )
    })?;
    Ok(pair.subject_public_key_info())
}

/// Finds the certificate of an authority's key, and whether it may sign for members and clients.
/// The others of the file stay behind it.
///
/// # Errors
///
/// What is wrong, and what would be right.
pub(super) fn judge(given: &KeptAuthority) -> Result<KeptAuthority, Wrong> {
    let Pair { certificates, key } = pair(&given.certificate, &given.key)?;
    let judged = read(&certificates[0], |it| {
        is_valid(it).and_then(|()| may_sign(it))
    });
    let judged = judged.unwrap_or_else(|| Err("it cannot be read".to_owned()));
    judged.map_err(|why| Wrong { is_key: false, why })?;
    Ok(KeptAuthority {
        certificate: certificates.concat(),
        key,
    })
}

/// Whether a certificate is valid now.
///
/// # Errors
///
/// From when on, or until when.
pub(crate) fn is_valid(certificate: &X509Certificate<'_>) -> Result<(), String> {
    let validity = certificate.validity();
    let now = x509_parser::time::ASN1Time::now();
    let (from, until) = (validity.not_before, validity.not_after);
    if until < now {
        return Err(format!("the certificate has expired ({until})"));
    }
    if from > now {
        return Err(format!("the certificate is valid only from {from} on"));
    }
    Ok(())
}

fn may_sign(certificate: &X509Certificate<'_>) -> Result<(), String> {
    let usage = certificate.key_usage().ok().flatten();
    if !certificate.is_ca() {
        return Err("the certificate is not a CA certificate".to_owned());
    }
    if usage.is_some_and(|usage| !usage.value.key_cert_sign()) {
        return Err("the certificate may not sign others (keyCertSign)".to_owned());
    }
    let purposes = certificate.extended_key_usage().ok().flatten();
    if purposes.is_some_and(|it| !it.value.any && !it.value.client_auth) {
        // Members show their certificates to each other.
        return Err("the CA may sign for servers only (clientAuth)".to_owned());
    }
    Ok(())
}

#[cfg(test)]
mod tests;
