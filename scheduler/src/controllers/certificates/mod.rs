//! Certificates for members and their clients.
//!
//! The scheduler has two certificate authorities: one for members among themselves, and one for
//! the port for clients. So no client can speak as a member. An exchange of the authorities
//! needs the next ones beside the present ones, so authorities have numbers. Which number signs
//! what, the state says ([`etcd_planner::model::state::Authority`]).
//!
//! | question | file |
//! |---|---|
//! | how is a certificate made? | `authorities.rs` |
//! | how are the authorities' keys stored? | `sealing.rs` |
//! | how does their encryption key change? | `key_rotation.rs`, `key_file.rs` |
//! | where is an operator's own authority? | `given.rs` |
//! | is it right, and can it sign? | `reading.rs` |
//! | would members and clients accept what it signs? | `issuance_check.rs` |
//! | which ones expire soon? | `expiry.rs` |
//! | does one grant more than it should? | `exposure.rs` |
//! | how does DC/OS sign, if it has the authority? | `dcos.rs` |
//! | which executor gets certificates? | `requests.rs` |
//! | which certificates do members use? | `watching.rs` |
//! | how are self-signed certificates trusted? | `self_signed.rs` |

pub(crate) mod api_ca;
pub(crate) mod api_tls;
mod authorities;
mod dcos;
pub(crate) mod expiry;
mod exposure;
mod given;
mod issuance_check;
mod key_file;
mod key_rotation;
pub(crate) mod reading;
mod requests;
mod sealing;
mod self_signed;
mod transfer;
mod watching;

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, PoisonError, RwLock, RwLockReadGuard};
use std::time::Duration;

use authorities::{Authority, Leaf, RENEW_AFTER};
use aws_lc_rs::error::Unspecified;
use dcos::DcosAuthority;
use etcd_admin::TlsFiles;
use etcd_admin::member::ClientIdentity;
use etcd_api::sealed::KeptAuthority;
use etcd_api::tls::ClientRequest;
use etcd_config::{Options, Signer};
use etcd_launch::certificates::Certificates as ForMember;
use etcd_launch::{FORMAT, SlotName, write_private};
use etcd_planner::model::state::Authority as Numbers;
use etcd_planner::status::facts::{CaOwner, CredentialProblem, ExpiringCa};
use etcd_planner::{PersistedState, Target};
use given::Given;
pub(crate) use given::validate_given;
pub(crate) use key_file::Key;
use rcgen::KeyPair;
pub(crate) use requests::{NoCertificates, Refusals, Wanted};
use rustls::ClientConfig;
use sealing::Sealing;
pub(crate) use sealing::{KEY_FILE, validate_key};
pub(crate) use transfer::provided_keys;
pub(crate) use watching::watch_certificates;
use x509_parser::certificate::X509Certificate;

use crate::adapters::mesos::framework::mesos_dns_name;
use crate::adapters::secrets::{SecretReader, Unusable};
use crate::adapters::service_account::ServiceAccount;
use crate::adapters::store::{Store, StoreError};

/// For the scheduler's own calls to etcd: the authorities, its certificate, and its key.
const OWN_FILES: [&str; 3] = ["etcd-authority.crt", "etcd-client.crt", "etcd-client.key"];
/// etcd takes the name of a certificate for that of a user. `root` may do everything, also if
/// operators have switched on etcd's users.
const OWN_NAME: &str = "root";

/// Why the authorities cannot be used.
#[derive(Debug, thiserror::Error)]
pub(crate) enum CertificateError {
    /// A file cannot be read or written.
    #[error("cannot use {}: {source}", .path.display())]
    File {
        /// The file.
        path: PathBuf,
        /// What the system said.
        source: io::Error,
    },
    /// The state store cannot be read or written.
    #[error(transparent)]
    Store(#[from] StoreError),
    /// The key does not fit.
    #[error(
        "this key does not decrypt the CAs in the state store. Put back the key \
         that was in use last; a new one goes on a line below it"
    )]
    OtherKey,
    /// The authorities cannot be encrypted.
    #[error("cannot encrypt the CAs")]
    Cipher(#[from] Unspecified),
    /// The key is easy to guess.
    #[error("{0} needs at least 32 random characters")]
    ShortKey(String),
    /// A certificate cannot be made.
    #[error("cannot issue a certificate: {0}")]
    Certificate(#[from] rcgen::Error),
    /// The authority of an operator cannot be used.
    #[error(transparent)]
    OwnAuthority(#[from] Unusable),
    /// The authority of DC/OS signs for members, too. They know each other by this name.
    #[error("only members can have the name {0}. Choose another one")]
    NameOfMembers(String),
    /// The authority of DC/OS took a name from the request.
    #[error(
        "the certificate has the common name of the request, and etcd's JSON gateway would refuse it. \
         Use a request without a common name, or a newer `dcos-etcd`"
    )]
    NamedForGateway,
    /// The key could not be fetched.
    #[error("cannot fetch the key at etcd.tls_ca_key_uri: {0}")]
    NoKey(String),
    /// DC/OS did not sign.
    #[error("the DC/OS CA did not sign: {0}")]
    Dcos(String),
    /// The authorities could not be opened.
    #[error("{0}")]
    Closed(String),
    /// What was signed is of no use.
    #[error("members and clients would refuse what the CA signs: {0}")]
    Refused(String),
    /// Members sign their own certificates.
    #[error(
        "there is no CA, since members use self-signed certificates. See etcd.tls_ca"
    )]
    MembersSign,
    /// The self-signed certificate of a healthy member is not known.
    #[error(
        "{0} has not presented its self-signed certificate. Check that the scheduler can reach its \
         client port, and try again"
    )]
    NotPresented(SlotName),
    /// No self-signed certificate is known.
    #[error(
        "no member has presented its self-signed certificate yet. Try again when `status` shows a \
         healthy member"
    )]
    NonePresented,
    /// There is no authority yet.
    #[error("the service has no CAs")]
    NoAuthority,
}

/// Two authorities with the same number.
struct Pair {
    peers: Authority,
    clients: Authority,
}

/// All certificate authorities of the service.
pub(crate) struct Certificates {
    store: Arc<Store>,
    service: String,
    state_dir: PathBuf,
    sealing: Sealing,
    secrets: SecretReader,
    /// An authority of the operator for clients.
    given: Option<Given>,
    /// The authority of DC/OS, if it signs in place of ours.
    dcos: Option<Arc<DcosAuthority>>,
    signer: Signer,
    opened: RwLock<Opened>,
    /// Held while they are read from the store, changed and written back.
    opening: parking_lot::Mutex<()>,
    /// Executors whose certificates are being signed.
    signing: Mutex<BTreeSet<String>>,
    /// Held while the scheduler's own files are written.
    renewing: tokio::sync::Mutex<()>,
}

/// What is in use.
#[derive(Default)]
struct Opened {
    pairs: BTreeMap<u32, Arc<Pair>>,
    /// The certificates that members signed themselves, with the executors that run them.
    self_signed: BTreeMap<SlotName, (String, String)>,
    /// To look at the certificates of peers' and clients' ports.
    handshakes: Option<[Arc<ClientConfig>; 2]>,
    /// Why the authorities cannot be used.
    failure: Option<String>,
    /// Why the key's file is unusable, or its new key not in use yet.
    key_problem: Option<CredentialProblem>,
    /// With how many keys the state store has the CAs encrypted.
    ciphertexts: usize,
    /// The common names in the certificates of client ports.
    server_names: BTreeMap<SlotName, String>,
    /// Those of them that are users of etcd.
    server_users: BTreeSet<String>,
}

/// The files with which the scheduler calls members. A scheduler that cannot open its CAs still uses them.
pub(crate) fn client_files(options: &Options) -> TlsFiles {
    let [ca, certificate, key] =
        OWN_FILES.map(|name| options.scheduler.state_dir.join(name));
    let has_identity = options.signer() != Signer::Members;
    TlsFiles {
        ca,
        identity: has_identity.then_some(ClientIdentity { certificate, key }),
    }
}

impl Certificates {
    /// Reads and writes nothing yet. Most services have no TLS. DC/OS signs for an account if
    /// there is one.
    pub(crate) fn with_secrets(
        store: Arc<Store>,
        options: &Options,
        dcos: Option<ServiceAccount>,
        secrets: SecretReader,
    ) -> Self {
        let (scheduler, etcd) = (&options.scheduler, &options.etcd);
        let signer = options.signer();
        Certificates {
            store,
            service: options.service.name.as_str().to_owned(),
            state_dir: scheduler.state_dir.clone(),
            sealing: Sealing::new(options),
            secrets,
            given: Given::new(etcd),
            dcos: dcos.map(|account| Arc::new(DcosAuthority::new(account))),
            signer,
            opened: RwLock::default(),
            opening: parking_lot::Mutex::default(),
            signing: Mutex::default(),
            renewing: tokio::sync::Mutex::default(),
        }
    }

    /// What is in use. A panic elsewhere leaves it whole.
    fn opened(&self) -> RwLockReadGuard<'_, Opened> {
        self.opened.read().unwrap_or_else(PoisonError::into_inner)
    }

    /// Gets what is elsewhere: the key of the authorities, or the authority of DC/OS or of an
    /// operator.
    pub(crate) async fn prepare(&self) {
        // `open` says what is missing.
        let _ = self.look_for_given().await;
        if self.signer == Signer::Dcos && self.dcos.is_none() {
            let why =
                "etcd.tls_ca = dcos needs service.service_account_secret".to_owned();
            self.change(|opened| opened.failure = Some(why));
            return;
        }
        let Some(dcos) = self.dcos.as_ref().filter(|_| !self.are_open()) else {
            self.sealing.fetch(&self.secrets).await;
            return;
        };
        let root = dcos.root().await;
        self.change(|opened| match root {
            Ok(root) => {
                let authority = || Authority::of_dcos(Arc::clone(dcos), root.clone());
                let (peers, clients) = (authority(), authority());
                opened.pairs.insert(0, Arc::new(Pair { peers, clients }));
            }
            Err(error) => opened.failure = Some(error.to_string()),
        });
    }

    /// Looks whether an operator has given another authority.
    ///
    /// # Errors
    ///
    /// Why that is not known.
    pub(crate) async fn look_for_given(&self) -> Result<(), CertificateError> {
        match &self.given {
            Some(given) => Ok(given.fetch(&self.secrets).await?),
            None => Ok(()),
        }
    }

    /// Makes sure that the authorities exist that members need now.
    ///
    /// # Errors
    ///
    /// When the store, a file or a key cannot be used. Members keep the certificates that they
    /// have.
    pub(crate) fn open(&self, numbers: &Numbers) -> Result<(), CertificateError> {
        let _one_at_a_time = self.opening.lock();
        let result = self.try_open(numbers);
        let failure = result.as_ref().err().map(ToString::to_string);
        self.change(|opened| opened.failure = failure);
        result
    }

    fn try_open(&self, numbers: &Numbers) -> Result<(), CertificateError> {
        match self.signer {
            Signer::Members => return Ok(()),
            Signer::Dcos => return self.pair(0).map(drop),
            Signer::Scheduler => {}
        }
        let needed = numbers.trusted_by_clients();
        let mut encrypted = self.store.encrypted_cas()?;
        let kept = if encrypted.is_empty() {
            BTreeMap::new()
        } else {
            self.sealing.open(&encrypted)?
        };
        let mut all = kept.clone();
        all.retain(|number, _| needed.contains(number));
        for authority in all.values_mut().flatten() {
            // Earlier releases kept the whole file, and the key that was in it.
            authority.certificate =
                reading::certificates_in(&authority.certificate).concat();
        }
        for number in &needed {
            if !all.contains_key(number) {
                all.insert(*number, self.create(*number)?);
            }
        }
        if all != kept {
            encrypted = self.sealing.seal(&all)?;
            self.store.put_encrypted_cas(encrypted.clone())?;
        }
        self.change(|opened| opened.ciphertexts = encrypted.len());
        let mut pairs = BTreeMap::new();
        for (number, [peers, clients]) in all {
            let (peers, clients) = (Authority::own(&peers)?, Authority::own(&clients)?);
            pairs.insert(number, Arc::new(Pair { peers, clients }));
        }
        self.change(|opened| opened.pairs = pairs);
        if let Some(given) = &self.given {
            given.trusted()?;
        }
        Ok(())
    }

    fn create(&self, number: u32) -> Result<[KeptAuthority; 2], CertificateError> {
        let name = |of: &str| format!("{} {of} {}", self.service, number + 1);
        let clients = match self.given.as_ref().map(Given::authority).transpose()? {
            Some(Some(given)) => given,
            _ => authorities::create(&name("clients"))?,
        };
        Ok([authorities::create(&name("members"))?, clients])
    }

    /// Whether the authorities are open.
    #[must_use]
    pub(crate) fn are_open(&self) -> bool {
        self.signer == Signer::Members || !self.opened().pairs.is_empty()
    }

    /// Why the authorities cannot be used.
    #[must_use]
    pub(crate) fn failure(&self) -> Option<String> {
        self.opened().failure.clone()
    }

    /// Whether the authorities are ours, so that we can exchange them.
    #[must_use]
    pub(crate) fn are_own(&self) -> bool {
        self.signer == Signer::Scheduler
    }

    /// Two authorities. DC/OS has one for all.
    fn pair(&self, number: u32) -> Result<Arc<Pair>, CertificateError> {
        if self.signer == Signer::Members {
            return Err(CertificateError::MembersSign);
        }
        let opened = self.opened();
        let number = if self.are_own() { number } else { 0 };
        let pair = opened.pairs.get(&number).cloned();
        pair.ok_or_else(|| match &opened.failure {
            Some(why) => CertificateError::Closed(why.clone()),
            None => CertificateError::NoAuthority,
        })
    }

    /// The number of the authority with this name.
    fn number_of(&self, name: &[u8]) -> Option<u32> {
        let has_name = |it: &Authority| it.name == name;
        let opened = self.opened();
        let mut pairs = opened.pairs.iter();
        let found =
            pairs.find(|(_, pair)| has_name(&pair.peers) || has_name(&pair.clients));
        found.map(|(number, _)| *number)
    }

    /// The certificates of these authorities: of peers, and of clients.
    fn trusted(&self, numbers: &[u32]) -> Result<[String; 2], CertificateError> {
        let mut texts = [String::new(), String::new()];
        for number in numbers {
            let pair = self.pair(*number)?;
            texts[0] += &pair.peers.certificate;
            texts[1] += &pair.clients.certificate;
        }
        Ok(texts)
    }

    /// Why members that start would get no certificates.
    #[must_use]
    pub(crate) fn cannot_sign(&self, numbers: &Numbers) -> Option<String> {
        let signs = self.signer != Signer::Members;
        let trusted = signs.then(|| self.trusted(&numbers.trusted()))?;
        trusted.err().map(|why| why.to_string())
    }

    /// The certificates that clients need to trust members.
    ///
    /// # Errors
    ///
    /// When there are none.
    pub(crate) fn for_clients(
        &self,
        numbers: &Numbers,
    ) -> Result<String, CertificateError> {
        if self.signer == Signer::Members {
            let opened = self.opened();
            let certificates = opened.self_signed.values().map(|(_, it)| it.as_str());
            return Ok(certificates.collect());
        }
        let mut all = String::new();
        for number in numbers.trusted_by_clients() {
            all += &self.pair(number)?.clients.for_clients;
        }
        if let Some(given) = &self.given {
            all += &given.trusted()?.concat();
        }
        Ok(all)
    }

    /// The CAs of `etcd.tls_ca_certificate` as PEM, if members have pre-issued certificates and that file is known.
    pub(crate) fn cas_of_pre_issued(&self) -> Option<String> {
        let cas = self.given.as_ref()?.trusted().ok()?;
        (!cas.is_empty()).then(|| cas.concat())
    }

    /// What operators have to exchange soon.
    #[must_use]
    pub(crate) fn warning(&self, numbers: &Numbers) -> Option<String> {
        self.expiry(numbers).map(|expiring| format!("{expiring}."))
    }

    /// When the first of the CAs in use expires.
    pub(crate) fn expires_at_ms(&self, numbers: &Numbers) -> Option<u64> {
        expiry::earliest_expiry_ms(&self.cas_in_use(numbers)?)
    }

    fn cas_in_use(&self, numbers: &Numbers) -> Option<Vec<String>> {
        if self.signer == Signer::Members {
            return None;
        }
        let of_members = self.pair(numbers.signs_for_peers()).ok()?;
        let all = self.for_clients(numbers).ok()? + &of_members.peers.certificate;
        Some(reading::certificates_in(&all))
    }

    pub(crate) fn expiry(&self, numbers: &Numbers) -> Option<ExpiringCa> {
        let expiry = expiry::first_expiring_soon(&self.cas_in_use(numbers)?)?;
        let owner = match (self.signer, &self.given) {
            (Signer::Dcos, _) => CaOwner::Dcos,
            (_, Some(_)) => CaOwner::Operator,
            (_, None) => CaOwner::Scheduler,
        };
        Some(ExpiringCa { expiry, owner })
    }

    /// Signs the certificate of a client.
    ///
    /// # Errors
    ///
    /// When there is no authority, or the request cannot be read.
    pub(crate) async fn issue(
        &self,
        numbers: &Numbers,
        request: &ClientRequest,
    ) -> Result<String, CertificateError> {
        if self.signer == Signer::Dcos && request.name == self.service {
            return Err(CertificateError::NameOfMembers(request.name.clone()));
        }
        let mut leaf = Leaf::client(&request.name);
        leaf.names_user = !request.for_json_gateway;
        let pair = self.pair(numbers.signs_for_clients())?;
        let signed = pair.clients.sign(&request.signing_request, &leaf).await?;
        let has_name =
            |it: &X509Certificate<'_>| it.subject().iter_common_name().count() > 0;
        match request.for_json_gateway && reading::read(&signed, has_name) == Some(true) {
            true => Err(CertificateError::NamedForGateway),
            false => Ok(signed),
        }
    }

    /// Signs a certificate that may do everything.
    async fn issue_own(
        &self,
        numbers: &Numbers,
        signing_request: &str,
    ) -> Result<String, CertificateError> {
        let pair = self.pair(numbers.signs_for_clients())?;
        let leaf = Leaf::client(OWN_NAME);
        pair.clients.sign(signing_request, &leaf).await
    }

    async fn certificates_for(
        &self,
        wanted: &Wanted,
    ) -> Result<ForMember, CertificateError> {
        let mesos_dns = mesos_dns_name(&self.service, wanted.request.pod);
        match self.sign_for_names(wanted, &[mesos_dns]).await {
            // The name constraints of an operator's CA may exclude it.
            Err(CertificateError::Refused(_)) => self.sign_for_names(wanted, &[]).await,
            signed => signed,
        }
    }

    async fn sign_for_names(
        &self,
        wanted: &Wanted,
        optional_names: &[String],
    ) -> Result<ForMember, CertificateError> {
        let (numbers, names) = (&wanted.numbers, &wanted.reached_at);
        let request = &wanted.request.signing_request;
        let [peer_authority, mut client_authority] = self.trusted(&numbers.trusted())?;
        // Below the same root, others may have certificates for any name.
        let mut server_authority = None;
        let given = self.given.as_ref().map(Given::trusted).transpose()?;
        if let Some(given) = given.filter(|it| !it.is_empty()) {
            server_authority = Some(client_authority.clone() + &given.concat());
            client_authority += &reading::last_in_chain(&given);
        }
        let mut server = Leaf::member(
            &wanted.request.pod.task_name(),
            [names, optional_names, &wanted.extra_names].concat(),
        );
        // etcd's JSON gateway presents it on behalf of its clients.
        server.names_user = false;
        // Members let in only peers with the name of the service.
        let peer = Leaf::member(&self.service, names.clone());
        let of_clients = self.pair(numbers.signs_for_client_port())?;
        let of_peers = self.pair(numbers.signs_for_peers())?;
        let server = of_clients.clients.sign(request, &server).await?;
        let renew_after = renew_after(&server);
        let made = ForMember {
            format: FORMAT,
            client: self.issue_own(numbers, request).await?,
            server,
            client_authority,
            server_authority,
            peer: of_peers.peers.sign(request, &peer).await?,
            peer_authority,
            renew_after_s: renew_after.whole_seconds().unsigned_abs(),
        };
        // Members keep those that they have.
        issuance_check::verify_member_certificates(&made)?;
        Ok(made)
    }

    /// Renews the scheduler's own certificate as a client, and the authorities that it trusts.
    /// They are files, because etcd's client reads files. Returns when it has to be done again.
    ///
    /// # Errors
    ///
    /// When the authorities cannot sign, or a file cannot be written.
    pub(crate) async fn renew_own(
        &self,
        numbers: &Numbers,
    ) -> Result<Duration, CertificateError> {
        if self.signer == Signer::Members {
            let config = watching::handshake(None).map(Arc::new);
            self.change(|opened| opened.handshakes = config.map(|it| [it.clone(), it]));
            return Ok(RENEW_AFTER.unsigned_abs());
        }
        let [authority, certificate, key] = OWN_FILES.map(|it| self.state_dir.join(it));
        let _one_at_a_time = self.renewing.lock().await;
        let own_key = KeyPair::generate()?;
        let request = authorities::request(&own_key)?;
        let own_key = own_key.serialize_pem();
        let as_client = self.issue_own(numbers, &request).await?;
        let peers = self.pair(numbers.signs_for_peers())?;
        let as_peer = peers
            .peers
            .sign(&request, &Leaf::client(&self.service))
            .await?;
        write(&authority, &self.for_clients(numbers)?)?;
        write(&key, &own_key)?;
        write(&certificate, &as_client)?;
        let handshake = |certificate| {
            watching::handshake(Some((certificate, &own_key))).map(Arc::new)
        };
        let handshakes = handshake(&as_peer).zip(handshake(&as_client));
        let handshakes = handshakes.map(|(peer, client)| [peer, client]);
        self.change(|opened| opened.handshakes = handshakes);
        Ok(renew_after(&as_client).unsigned_abs())
    }

    /// Makes the scheduler trust what `etcd.tls_ca_certificate` has now. Members load a renewed
    /// pre-issued certificate at once, and it may come from a new CA.
    async fn refresh_trust(&self, numbers: &Numbers) -> Result<(), CertificateError> {
        if !self
            .given
            .as_ref()
            .is_some_and(|given| given.signs_elsewhere)
            || !self.are_open()
        {
            return Ok(());
        }
        self.look_for_given().await?;
        let (file, trusted) = (
            self.state_dir.join(OWN_FILES[0]),
            self.for_clients(numbers)?,
        );
        if std::fs::read_to_string(&file).is_ok_and(|current| current == trusted) {
            return Ok(());
        }
        write(&file, &trusted)
    }

    fn change<T>(&self, change: impl FnOnce(&mut Opened) -> T) -> T {
        change(&mut self.opened.write().unwrap_or_else(PoisonError::into_inner))
    }
}

/// When a new certificate has to be renewed. DC/OS decides how long its certificates are valid.
fn renew_after(certificate: &str) -> time::Duration {
    let valid_for = watching::valid_for(certificate).unwrap_or(RENEW_AFTER);
    RENEW_AFTER.min(valid_for * 2 / 3)
}

/// Whether members use TLS, or will.
#[must_use]
pub(crate) fn are_needed(target: &Target, state: &PersistedState) -> bool {
    let mut launch_configs = state.launch_configs();
    target.tls.has_certificates() || launch_configs.any(|it| it.tls.has_certificates())
}

fn write(path: &Path, text: &str) -> Result<(), CertificateError> {
    write_private(path, text.as_bytes()).map_err(|source| CertificateError::File {
        path: path.to_owned(),
        source,
    })
}

#[cfg(test)]
mod tests;
