//! One certificate authority, and what it signs.

use std::sync::Arc;

use etcd_api::sealed::KeptAuthority;
use rcgen::{
    BasicConstraints, CertificateParams, CertificateSigningRequestParams,
    DistinguishedName, DnType, ExtendedKeyUsagePurpose, IsCa, Issuer, KeyPair,
    KeyUsagePurpose, PublicKeyData,
};
use time::{Duration, OffsetDateTime};

use super::dcos::DcosAuthority;
use super::watching::name_of;
use super::{CertificateError, reading};

/// As long as public authorities allow, so that every operator sees a renewal.
const MEMBER_VALID_FOR: Duration = Duration::days(90);
/// Two thirds, so that 30 whole days are left to notice that renewals fail.
pub(super) const RENEW_AFTER: Duration = Duration::days(59);
/// Nobody renews the certificates of clients by itself.
const CLIENT_VALID_FOR: Duration = Duration::days(365);
/// The clocks of agents and clients may be a little behind.
pub(super) const VALID_BEFORE: Duration = Duration::minutes(10);
const AUTHORITY_VALID_FOR: Duration = Duration::days(3650);

/// An authority that signs.
pub(super) struct Authority {
    /// Members trust what was signed with this one, and nothing else below the same root.
    pub(super) certificate: String,
    /// With the roots above it, for clients.
    pub(super) for_clients: String,
    /// What stands behind each certificate that it signs, so that a root is enough to check it.
    chain: String,
    /// As certificates that it signs have it.
    pub(super) name: Vec<u8>,
    signer: Signer,
}

enum Signer {
    Own(Box<Issuer<'static, KeyPair>>),
    Dcos(Arc<DcosAuthority>),
}

/// Makes a new authority. Clients find an authority by its name, and may know others with the same
/// service. So each name has a random part.
pub(super) fn create(name: &str) -> Result<KeptAuthority, rcgen::Error> {
    let key = KeyPair::generate()?;
    let mut params = CertificateParams::default();
    let unique = uuid::Uuid::new_v4().simple().to_string();
    let name = format!("{name} {}", &unique[..8]);
    params.distinguished_name.push(DnType::CommonName, name);
    params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
    params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
    params.not_before = OffsetDateTime::now_utc() - VALID_BEFORE;
    params.not_after = OffsetDateTime::now_utc() + AUTHORITY_VALID_FOR;
    Ok(KeptAuthority {
        certificate: params.self_signed(&key)?.pem(),
        key: key.serialize_pem(),
    })
}

/// What a certificate says.
pub(super) struct Leaf {
    pub(super) name: String,
    /// Whether etcd can take the name for that of a user. Its JSON gateway refuses such names.
    pub(super) names_user: bool,
    /// DNS names and addresses.
    pub(super) reached_at: Vec<String>,
    usages: Vec<ExtendedKeyUsagePurpose>,
    valid_for: Duration,
}

impl Leaf {
    /// For both ports of a member. etcd also uses these certificates to call others.
    pub(super) fn member(name: &str, reached_at: Vec<String>) -> Self {
        Leaf {
            name: name.to_owned(),
            names_user: true,
            reached_at,
            usages: vec![
                ExtendedKeyUsagePurpose::ServerAuth,
                ExtendedKeyUsagePurpose::ClientAuth,
            ],
            valid_for: MEMBER_VALID_FOR,
        }
    }

    /// For the scheduler's API.
    pub(super) fn api(reached_at: Vec<String>) -> Self {
        Leaf {
            reached_at,
            usages: vec![ExtendedKeyUsagePurpose::ServerAuth],
            ..Leaf::client("etcd-mesos")
        }
    }

    /// For a client of etcd.
    pub(super) fn client(name: &str) -> Self {
        Leaf {
            name: name.to_owned(),
            names_user: true,
            reached_at: Vec::new(),
            usages: vec![ExtendedKeyUsagePurpose::ClientAuth],
            valid_for: CLIENT_VALID_FOR,
        }
    }
}

impl Authority {
    /// One of ours, or of an operator. The stored text may be as the operator gave it.
    pub(super) fn own(kept: &KeptAuthority) -> Result<Self, rcgen::Error> {
        let key = reading::key_in(&kept.key).unwrap_or_default();
        let key = KeyPair::from_pem(&key)?;
        let all = reading::certificates_in(&kept.certificate);
        let sorted = reading::in_order(all, &key.subject_public_key_info());
        let [path, others] = sorted.ok_or(rcgen::Error::CouldNotParseCertificate)?;
        let certificate = path[0].clone();
        Ok(Authority {
            name: name_of(&certificate),
            for_clients: path.concat() + &others.concat(),
            chain: path
                .into_iter()
                .filter(|it| !reading::is_root(it))
                .collect(),
            signer: Signer::Own(Box::new(Issuer::from_ca_cert_pem(&certificate, key)?)),
            certificate,
        })
    }

    /// The authority of DC/OS, whose certificate this is.
    pub(super) fn of_dcos(dcos: Arc<DcosAuthority>, certificate: String) -> Self {
        Authority {
            name: name_of(&certificate),
            for_clients: certificate.clone(),
            certificate,
            // DC/OS sends it with each certificate.
            chain: String::new(),
            signer: Signer::Dcos(dcos),
        }
    }

    /// Signs the key of a request. Nothing else in the request counts.
    pub(super) async fn sign(
        &self,
        request: &str,
        leaf: &Leaf,
    ) -> Result<String, CertificateError> {
        let issuer = match &self.signer {
            Signer::Own(issuer) => issuer,
            Signer::Dcos(dcos) => return Ok(dcos.sign(request, leaf).await?.chain),
        };
        let asked = CertificateSigningRequestParams::from_pem(request)?;
        let mut params = CertificateParams::new(leaf.reached_at.clone())?;
        let kind = match leaf.names_user {
            true => DnType::CommonName,
            false => DnType::OrganizationalUnitName,
        };
        params.distinguished_name = DistinguishedName::new();
        params.distinguished_name.push(kind, leaf.name.as_str());
        params.extended_key_usages.clone_from(&leaf.usages);
        // Strict clients, such as those of Python 3.13, ask for it.
        params.use_authority_key_identifier_extension = true;
        // By default it is made from the key, which a member keeps.
        let serial = uuid::Uuid::new_v4().into_bytes().to_vec();
        params.serial_number = Some(serial.into());
        params.not_before = OffsetDateTime::now_utc() - VALID_BEFORE;
        params.not_after = OffsetDateTime::now_utc() + leaf.valid_for;
        let asked = CertificateSigningRequestParams {
            params,
            public_key: asked.public_key,
        };
        Ok(asked.signed_by(issuer)?.pem() + &self.chain)
    }
}

/// A request to sign this key.
pub(super) fn request(key: &KeyPair) -> Result<String, rcgen::Error> {
    CertificateParams::default().serialize_request(key)?.pem()
}
