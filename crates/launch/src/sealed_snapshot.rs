//! Encrypts snapshots in transit between the scheduler and executors. Snapshots contain all client
//! data, and travel over plain HTTP.
//!
//! A snapshot's URL carries a public key of the scheduler in the user name position:
//! `http://KEY@10.0.0.5:8080/artifacts/SECRET/etcd_snapshot.db`. The executor generates its own key
//! pair, whose private key never leaves it. Its request contains its public key and the secret
//! path, both encrypted for the scheduler. The scheduler encrypts the snapshot for the executor's
//! key, provided that the task has also announced that key in a status update. So an eavesdropper
//! learns neither the path nor the data, and nothing in `TaskInfo` can decrypt a snapshot.
//!
//! The encryption is HPKE (RFC 9180). It numbers the chunks, so a modified, missing or reordered
//! chunk is detected. An empty chunk marks the end.
//!
//! Executors that request a snapshot at the same time share one encrypted stream. Each gets the
//! [`StreamKey`], encrypted for its own key.
//!
//! An upload hides its secret path in the same way, and is encrypted for the scheduler's key.
//!
//! Executors of earlier releases treat the key in the URL as a user name, and request the secret
//! path directly.

use std::fmt;

use rustls::crypto::aws_lc_rs::hpke::DH_KEM_X25519_HKDF_SHA256_AES_256 as HPKE;
use rustls::crypto::hpke::{
    EncapsulatedSecret, Hpke, HpkeOpener, HpkePrivateKey, HpkePublicKey, HpkeSealer,
};

/// An executor that accepts this media type may get the backup's `tar.gz` in place of the snapshot.
pub const ARCHIVE_TYPE: &str = "application/gzip";

/// The response header that carries the encrypted [`StreamKey`].
pub const STREAM_KEY_HEADER: &str = "snapshot-stream-key";

/// The response header with the result of [`SnapshotRequest::seal_proof`].
pub const PROOF_HEADER: &str = "snapshot-proof";

/// The text that [`PROOF_HEADER`] carries in encrypted form.
const PROOF_PLAINTEXT: &[u8] = b"the snapshot has passed its checksum";

/// The length of an HPKE public key, and of an encapsulated secret.
const KEY_BYTES: usize = 32;
/// The maximum plaintext length of one chunk.
const CHUNK_BYTES: usize = 64 << 10;
/// The size of the length prefix before each chunk.
const LENGTH_BYTES: usize = 4;
/// The size of the authentication tag that encryption adds to each chunk.
const TAG_BYTES: usize = 16;

const REQUEST_HPKE_INFO: &[u8] = b"etcd snapshot request";

/// Why a snapshot cannot be sent or read.
#[derive(Debug, thiserror::Error)]
pub enum SealError {
    #[error("cannot encrypt the snapshot: {0}")]
    Cipher(#[from] rustls::Error),
    #[error("the snapshot was modified in transit, or is truncated")]
    Damaged,
}

/// The scheduler's key pair, for which executors encrypt their snapshot requests and uploads.
pub struct SchedulerKey {
    /// The public key, hex-encoded.
    public: String,
    secret: HpkePrivateKey,
}

impl fmt::Debug for SchedulerKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "SchedulerKey({})", self.public)
    }
}

impl SchedulerKey {
    /// Generates a key pair.
    ///
    /// # Errors
    ///
    /// If the system's random number generator fails.
    pub fn new() -> Result<Self, SealError> {
        let (HpkePublicKey(public), secret) = HPKE.generate_key_pair()?;
        let public = hex::encode(public);
        Ok(SchedulerKey { public, secret })
    }

    /// Inserts the public key into a URL as `KEY@`, before any user name that the URL already has.
    #[must_use]
    pub fn add_to(&self, url: &str) -> String {
        match url.split_once("://") {
            Some((scheme, rest)) => {
                format!("{scheme}://{}@{rest}", self.public)
            }
            None => url.to_owned(),
        }
    }

    /// Removes the public key that [`Self::add_to`] inserted into a URL.
    #[must_use]
    pub fn remove_from(&self, url: &str) -> String {
        url.replacen(&format!("{}@", self.public), "", 1)
    }

    /// Returns the decryptor for the body of an upload.
    #[must_use]
    pub fn open_upload(&self, request: &SnapshotRequest) -> SnapshotDecryptor {
        SnapshotDecryptor::new(&request.path, &self.secret)
    }

    /// Decrypts a request from the last two segments of its URL. Returns `None` if the request was
    /// not encrypted for this key.
    #[must_use]
    pub fn decrypt_request(
        &self,
        encapsulated: &str,
        ciphertext: &str,
    ) -> Option<SnapshotRequest> {
        let encapsulated = EncapsulatedSecret(hex::decode(encapsulated).ok()?);
        let ciphertext = hex::decode(ciphertext).ok()?;
        let mut plaintext = HPKE
            .open(
                &encapsulated,
                REQUEST_HPKE_INFO,
                &[],
                &ciphertext,
                &self.secret,
            )
            .ok()?;
        let path =
            (plaintext.len() > KEY_BYTES).then(|| plaintext.split_off(KEY_BYTES))?;
        Some(SnapshotRequest {
            path: String::from_utf8(path).ok()?,
            recipient_key: HpkePublicKey(plaintext),
        })
    }
}

/// An executor's request for a snapshot, after decryption.
#[derive(Debug)]
pub struct SnapshotRequest {
    /// The secret path: the last two segments of the snapshot's URL.
    pub path: String,
    recipient_key: HpkePublicKey,
}

impl SnapshotRequest {
    /// Returns the hex-encoded public key for which the response is encrypted.
    #[must_use]
    pub fn recipient(&self) -> String {
        hex::encode(&self.recipient_key.0)
    }

    /// Starts an encrypted response to this request. Returns the first bytes of the response, and
    /// the encryptor for the rest.
    ///
    /// # Errors
    ///
    /// If the request's public key is invalid.
    pub fn start_response(&self) -> Result<(Vec<u8>, SnapshotEncryptor), SealError> {
        // The path is the HPKE info, so only a party that knows the secret path can read or forge
        // the response.
        let sealer = HPKE.setup_sealer(self.path.as_bytes(), &self.recipient_key);
        let (EncapsulatedSecret(encapsulated), sealer) = sealer?;
        Ok((encapsulated, SnapshotEncryptor(sealer)))
    }

    /// Returns the value of [`PROOF_HEADER`], with which the scheduler asserts that it has already
    /// verified the checksum of the snapshot in this archive.
    ///
    /// The executor then need not hash the snapshot again. The stream completes only if the archive
    /// still matches its own checksum, and the encryption and gzip's CRC protect the transfer and
    /// the unpacking.
    ///
    /// # Errors
    ///
    /// If the request's public key is invalid.
    pub fn seal_proof(&self) -> Result<String, SealError> {
        self.seal_header(PROOF_PLAINTEXT)
    }

    fn seal_header(&self, value: &[u8]) -> Result<String, SealError> {
        let (mut sealed, mut encryptor) = self.start_response()?;
        sealed.extend(encryptor.seal(value)?);
        Ok(hex::encode(sealed))
    }
}

/// The secret key of one stream that several executors read.
pub struct StreamKey(HpkePrivateKey);

impl fmt::Debug for StreamKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("StreamKey")
    }
}

impl StreamKey {
    /// Generates a stream key. Returns the key, the first bytes of its stream, and the encryptor
    /// for the rest. The public key is dropped here, so the key cannot be used for a second stream.
    ///
    /// # Errors
    ///
    /// If the system's random number generator fails.
    pub fn generate(path: &str) -> Result<(Self, Vec<u8>, SnapshotEncryptor), SealError> {
        let (recipient_key, secret) = HPKE.generate_key_pair()?;
        let path = path.to_owned();
        let (encapsulated, encryptor) = SnapshotRequest {
            path,
            recipient_key,
        }
        .start_response()?;
        Ok((StreamKey(secret), encapsulated, encryptor))
    }

    /// Encrypts this key for the requesting executor, and returns the value of
    /// [`STREAM_KEY_HEADER`].
    ///
    /// # Errors
    ///
    /// If the request's public key is invalid.
    pub fn seal_for(&self, request: &SnapshotRequest) -> Result<String, SealError> {
        request.seal_header(self.0.secret_bytes())
    }
}

/// Encrypts a snapshot chunk by chunk.
#[derive(Debug)]
pub struct SnapshotEncryptor(Box<dyn HpkeSealer>);

impl SnapshotEncryptor {
    /// Starts an encrypted upload. Returns the URL to send it to, the first bytes of its body, and
    /// the encryptor for the rest. Returns `None` if `url` contains no scheduler key.
    ///
    /// # Errors
    ///
    /// If the scheduler's key is invalid.
    pub fn start_upload(url: &str) -> Result<Option<(String, Vec<u8>, Self)>, SealError> {
        let (Some((recipient_key, _, path)), Some((upload_url, _))) =
            (split_url(url), SnapshotDecryptor::prepare_download(url)?)
        else {
            return Ok(None);
        };
        let path = path.to_owned();
        let (encapsulated, encryptor) = SnapshotRequest {
            path,
            recipient_key,
        }
        .start_response()?;
        Ok(Some((upload_url, encapsulated, encryptor)))
    }

    /// Encrypts the next part of the snapshot.
    ///
    /// # Errors
    ///
    /// If the encryption fails.
    pub fn seal(&mut self, data: &[u8]) -> Result<Vec<u8>, SealError> {
        let overhead = data.len().div_ceil(CHUNK_BYTES) * (LENGTH_BYTES + TAG_BYTES);
        let mut sealed = Vec::with_capacity(data.len() + overhead);
        for piece in data.chunks(CHUNK_BYTES) {
            self.append_chunk(piece, &mut sealed)?;
        }
        Ok(sealed)
    }

    /// Returns the end marker, which shows the receiver that the snapshot is complete.
    ///
    /// # Errors
    ///
    /// If the encryption fails.
    pub fn finish(mut self) -> Result<Vec<u8>, SealError> {
        let mut sealed = Vec::new();
        self.append_chunk(&[], &mut sealed)?;
        Ok(sealed)
    }

    fn append_chunk(
        &mut self,
        piece: &[u8],
        sealed: &mut Vec<u8>,
    ) -> Result<(), SealError> {
        let piece = self.0.seal(&[], piece)?;
        let length = u32::try_from(piece.len()).unwrap_or(u32::MAX);
        sealed.extend(length.to_be_bytes());
        sealed.extend(piece);
        Ok(())
    }
}

/// An executor's key pair, for which the scheduler encrypts snapshots.
pub struct ExecutorKey {
    public: HpkePublicKey,
    secret: HpkePrivateKey,
}

impl ExecutorKey {
    /// Generates a key pair.
    ///
    /// # Errors
    ///
    /// If the system's random number generator fails.
    pub fn new() -> Result<Self, SealError> {
        let (public, secret) = HPKE.generate_key_pair()?;
        Ok(ExecutorKey { public, secret })
    }

    /// Returns the public key, hex-encoded.
    #[must_use]
    pub fn public(&self) -> String {
        hex::encode(&self.public.0)
    }
}

/// Decrypts a snapshot incrementally, as it is received.
pub struct SnapshotDecryptor {
    path: String,
    secret: HpkePrivateKey,
    /// `None` until the encapsulated secret at the start of the stream has been received.
    opener: Option<Box<dyn HpkeOpener>>,
    /// Received bytes that do not make up a complete chunk yet.
    pending: Vec<u8>,
    has_end_marker: bool,
}

impl fmt::Debug for SnapshotDecryptor {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Opening")
    }
}

impl SnapshotDecryptor {
    fn new(path: &str, secret: &HpkePrivateKey) -> Self {
        SnapshotDecryptor {
            path: path.to_owned(),
            secret: secret.secret_bytes().to_vec().into(),
            opener: None,
            pending: Vec::new(),
            has_end_marker: false,
        }
    }

    /// Prepares a download with a new key pair. Returns the URL to request and the decryptor for
    /// the response, or `None` if `url` contains no scheduler key.
    ///
    /// # Errors
    ///
    /// If the scheduler's key is invalid.
    pub fn prepare_download(url: &str) -> Result<Option<(String, Self)>, SealError> {
        SnapshotDecryptor::prepare_download_with(url, &ExecutorKey::new()?)
    }

    /// Like [`Self::prepare_download`], but uses the key that the executor has announced to the scheduler.
    ///
    /// # Errors
    ///
    /// If the scheduler's key is invalid.
    pub fn prepare_download_with(
        url: &str,
        key: &ExecutorKey,
    ) -> Result<Option<(String, Self)>, SealError> {
        let Some((scheduler_key, base_url, path)) = split_url(url) else {
            return Ok(None);
        };
        let request = [key.public.0.as_slice(), path.as_bytes()].concat();
        let (EncapsulatedSecret(encapsulated), ciphertext) =
            HPKE.seal(REQUEST_HPKE_INFO, &[], &request, &scheduler_key)?;
        let (encapsulated, ciphertext) =
            (hex::encode(encapsulated), hex::encode(ciphertext));
        let decryptor = SnapshotDecryptor::new(path, &key.secret);
        Ok(Some((
            format!("{base_url}/{encapsulated}/{ciphertext}"),
            decryptor,
        )))
    }

    /// Returns the decryptor for a shared stream, given the value of [`STREAM_KEY_HEADER`].
    ///
    /// # Errors
    ///
    /// If the stream key was not encrypted for this request.
    pub fn with_stream_key(self, sealed: &[u8]) -> Result<Self, SealError> {
        let secret = self.open_header(sealed)?.into();
        Ok(SnapshotDecryptor::new(&self.path, &secret))
    }

    /// Whether `sealed` is a valid value of [`PROOF_HEADER`] for this request. Call this before
    /// [`Self::with_stream_key`], which replaces the key.
    #[must_use]
    pub fn is_valid_proof(&self, sealed: &[u8]) -> bool {
        self.open_header(sealed)
            .is_ok_and(|value| value == PROOF_PLAINTEXT)
    }

    fn open_header(&self, sealed: &[u8]) -> Result<Vec<u8>, SealError> {
        let sealed = hex::decode(sealed).map_err(|_| SealError::Damaged)?;
        SnapshotDecryptor::new(&self.path, &self.secret).open(&sealed)
    }

    /// Takes the next received bytes, and returns the plaintext of all chunks that are now
    /// complete.
    ///
    /// # Errors
    ///
    /// If the data was modified in transit.
    pub fn open(&mut self, received: &[u8]) -> Result<Vec<u8>, SealError> {
        self.pending.extend_from_slice(received);
        let mut data = Vec::with_capacity(self.pending.len());
        let mut rest = self.pending.as_slice();
        let opener = match &mut self.opener {
            Some(opener) => opener,
            none => {
                let Some((encapsulated, others)) = rest.split_at_checked(KEY_BYTES)
                else {
                    return Ok(data);
                };
                rest = others;
                let encapsulated = EncapsulatedSecret(encapsulated.to_vec());
                let opener =
                    HPKE.setup_opener(&encapsulated, self.path.as_bytes(), &self.secret);
                none.insert(opener.map_err(|_| SealError::Damaged)?)
            }
        };
        while let Some((length, others)) = rest.split_first_chunk::<LENGTH_BYTES>() {
            let length =
                usize::try_from(u32::from_be_bytes(*length)).unwrap_or(usize::MAX);
            if self.has_end_marker || length > CHUNK_BYTES + TAG_BYTES {
                return Err(SealError::Damaged);
            }
            let Some((piece, others)) = others.split_at_checked(length) else {
                break;
            };
            let piece = opener.open(&[], piece).map_err(|_| SealError::Damaged)?;
            self.has_end_marker = piece.is_empty();
            data.extend(piece);
            rest = others;
        }
        let used = self.pending.len() - rest.len();
        self.pending.drain(..used);
        Ok(data)
    }

    /// Checks that the whole snapshot was received.
    ///
    /// # Errors
    ///
    /// If the end marker is missing.
    pub fn finish(self) -> Result<(), SealError> {
        match self.has_end_marker && self.pending.is_empty() {
            true => Ok(()),
            false => Err(SealError::Damaged),
        }
    }
}

/// Splits a snapshot URL into the scheduler's key, the base URL, and the secret path (the last two
/// segments).
fn split_url(url: &str) -> Option<(HpkePublicKey, String, &str)> {
    let (scheme, rest) = url.split_once("://")?;
    let (key, rest) = rest.split_once('@')?;
    let key = hex::decode(key).ok().filter(|key| key.len() == KEY_BYTES)?;
    let (path_start, _) = rest.rmatch_indices('/').nth(1)?;
    let (base_url, path) = rest.split_at(path_start);
    let base_url = format!("{scheme}://{base_url}");
    Some((HpkePublicKey(key), base_url, &path[1..]))
}

#[cfg(test)]
mod tests {
    use super::*;

    const BASE: &str = "http://10.0.0.5:8080/behind/artifacts";
    const PATH: &str = "5f0c/etcd_snapshot.db";

    /// Returns the URL that an executor sends on the wire, and its decryptor for the response.
    fn prepare_request(key: &SchedulerKey) -> (String, SnapshotDecryptor) {
        let url = key.add_to(&format!("{BASE}/{PATH}"));
        SnapshotDecryptor::prepare_download(&url).unwrap().unwrap()
    }

    fn read(key: &SchedulerKey, url: &str) -> Option<SnapshotRequest> {
        let (encapsulated, ciphertext) = url.strip_prefix(BASE)?[1..].split_once('/')?;
        key.decrypt_request(encapsulated, ciphertext)
    }

    /// Encrypts a response, and returns its parts: the first bytes, each encrypted piece, and the
    /// end marker.
    fn encrypt_response(request: &SnapshotRequest, pieces: &[&[u8]]) -> Vec<Vec<u8>> {
        let (encapsulated, mut encryptor) = request.start_response().unwrap();
        let mut parts = vec![encapsulated];
        parts.extend(pieces.iter().map(|piece| encryptor.seal(piece).unwrap()));
        parts.push(encryptor.finish().unwrap());
        parts
    }

    fn open(
        mut decryptor: SnapshotDecryptor,
        sent: &[u8],
        read_bytes: usize,
    ) -> Result<Vec<u8>, SealError> {
        let mut data = Vec::new();
        for received in sent.chunks(read_bytes) {
            data.extend(decryptor.open(received)?);
        }
        decryptor.finish().map(|()| data)
    }

    #[test]
    fn only_the_scheduler_learns_what_is_asked_for() {
        let [key, other] = [(); 2].map(|()| SchedulerKey::new().unwrap());
        let (url, _) = prepare_request(&key);
        assert!(!url.contains("5f0c") && !url.contains('@'), "{url}");
        assert_eq!(read(&key, &url).unwrap().path, PATH);
        assert!(read(&other, &url).is_none());
        assert!(key.decrypt_request("5f0c", "etcd_snapshot.db").is_none());
        let base = key.add_to(BASE);
        assert_eq!(key.remove_from(&base), BASE);
        // Earlier schedulers add no key, and an operator's URL can contain a user name.
        for url in ["http://x:1/artifacts/a/b", "http://me@x:1/artifacts/a/b"] {
            assert!(SnapshotDecryptor::prepare_download(url).unwrap().is_none());
            assert_eq!(key.remove_from(url), url);
        }
        let (url, _) = SnapshotDecryptor::prepare_download(
            &key.add_to("http://me@x:1/artifacts/a/b"),
        )
        .unwrap()
        .unwrap();
        assert!(url.starts_with("http://me@x:1/artifacts/"), "{url}");
    }

    #[test]
    fn a_snapshot_comes_as_it_was_sent() {
        let key = SchedulerKey::new().unwrap();
        let large = vec![7; 2 * CHUNK_BYTES + 5];
        let cases: [&[&[u8]]; 3] = [&[], &[b"one", b"", b"two"], &[&large, b"x"]];
        for pieces in cases {
            for read_bytes in [1, 33, 1 << 20] {
                let (url, decryptor) = prepare_request(&key);
                let sent = encrypt_response(&read(&key, &url).unwrap(), pieces).concat();
                assert!(!sent.windows(16).any(|it| it == [7; 16]));
                let data = open(decryptor, &sent, read_bytes).unwrap();
                assert!(data == pieces.concat(), "{read_bytes} bytes at once");
            }
        }
    }

    #[test]
    fn a_proof_holds_only_for_its_request() {
        let key = SchedulerKey::new().unwrap();
        let [(url, decryptor), (_, other)] = [(); 2].map(|()| prepare_request(&key));
        let request = read(&key, &url).unwrap();
        let proof = request.seal_proof().unwrap();
        assert!(decryptor.is_valid_proof(proof.as_bytes()));
        assert!(!other.is_valid_proof(proof.as_bytes()));

        let (stream_key, ..) = StreamKey::generate(PATH).unwrap();
        for forged in ["", "true", &stream_key.seal_for(&request).unwrap()] {
            assert!(!decryptor.is_valid_proof(forged.as_bytes()), "{forged}");
        }
    }

    #[test]
    fn what_was_changed_on_the_way_is_refused() {
        type Change = fn(&mut Vec<Vec<u8>>);
        let changes: [(&str, Change); 8] = [
            ("the end is missing", |sent| drop(sent.pop())),
            ("a part of it is missing", |sent| sent[3].truncate(9)),
            ("all is missing", Vec::clear),
            ("a piece is missing", |sent| drop(sent.remove(1))),
            ("pieces are moved", |sent| sent.swap(1, 2)),
            ("a piece comes twice", |sent| {
                sent.insert(1, sent[1].clone())
            }),
            ("a byte is another one", |sent| sent[2][9] ^= 1),
            ("something follows", |sent| sent.push(sent[1].clone())),
        ];
        let key = SchedulerKey::new().unwrap();
        for (what, change) in changes {
            let (url, decryptor) = prepare_request(&key);
            let mut sent =
                encrypt_response(&read(&key, &url).unwrap(), &[b"one", b"two"]);
            change(&mut sent);
            let opened = open(decryptor, &sent.concat(), 50);
            assert!(matches!(opened, Err(SealError::Damaged)), "{what}");
        }
        // A response that was encrypted for another request is rejected.
        let (_, decryptor) = prepare_request(&key);
        let (url, _) = prepare_request(&key);
        let sent = encrypt_response(&read(&key, &url).unwrap(), &[b"one"]);
        assert!(open(decryptor, &sent.concat(), 50).is_err());
    }
}
