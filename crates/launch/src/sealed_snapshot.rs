//! Snapshots on their way to agents. They have everything that clients have written, and the way is HTTP.
//!
//! The URL of a snapshot has a public key of the scheduler where other URLs have a user:
//! `http://KEY@10.0.0.5:8080/artifacts/SECRET/etcd_snapshot.db`. The executor makes a key of its own, which
//! never leaves it. It hides the public part in the request, together with the secret path. The scheduler
//! encrypts the snapshot for that key, if the task has also announced it in a status update.
//! So whoever listens learns neither, and `TaskInfo` decrypts nothing.
//!
//! The encryption is HPKE (RFC 9180). It numbers the pieces, so one that was changed, left out or moved is
//! noticed. An empty piece is the end.
//!
//! Executors that ask at the same time share one encrypted stream. Each gets its [`StreamKey`], sealed for its own key.
//!
//! An upload hides its secret path in the same way, and is encrypted for the scheduler's key.
//!
//! Executors of earlier releases take the key for a user. They ask for the secret path itself.

use std::fmt;

use rustls::crypto::aws_lc_rs::hpke::DH_KEM_X25519_HKDF_SHA256_AES_256 as HPKE;
use rustls::crypto::hpke::{
    EncapsulatedSecret, Hpke, HpkeOpener, HpkePrivateKey, HpkePublicKey, HpkeSealer,
};

/// An executor that accepts this media type may get the backup's `tar.gz` in place of the snapshot.
pub const ARCHIVE_TYPE: &str = "application/gzip";

/// The response header with a sealed [`StreamKey`].
pub const STREAM_KEY_HEADER: &str = "snapshot-stream-key";

/// The response header with the result of [`SnapshotRequest::seal_proof`].
pub const PROOF_HEADER: &str = "snapshot-proof";

const PROOF: &[u8] = b"the snapshot has passed its checksum";

/// Of a public key, and of what tells its owner the key of a message.
const KEY_BYTES: usize = 32;
/// What one piece holds.
const PIECE_BYTES: usize = 64 << 10;
/// Before each piece is its length.
const LENGTH_BYTES: usize = 4;
/// An encrypted piece is longer by this.
const TAG_BYTES: usize = 16;

const REQUEST: &[u8] = b"etcd snapshot request";

/// Why a snapshot cannot be sent or read.
#[derive(Debug, thiserror::Error)]
pub enum SealError {
    /// It cannot be encrypted.
    #[error("cannot encrypt the snapshot: {0}")]
    Cipher(#[from] rustls::Error),
    /// It is not what was sent.
    #[error("the snapshot was modified in transit, or is truncated")]
    Damaged,
}

/// A key of the scheduler, to which executors send their requests.
pub struct SchedulerKey {
    /// In hexadecimal digits.
    public: String,
    secret: HpkePrivateKey,
}

impl fmt::Debug for SchedulerKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "SchedulerKey({})", self.public)
    }
}

impl SchedulerKey {
    /// Makes one.
    ///
    /// # Errors
    ///
    /// If the system gives no random numbers.
    pub fn new() -> Result<Self, SealError> {
        let (HpkePublicKey(public), secret) = HPKE.generate_key_pair()?;
        let public = hex::encode(public);
        Ok(SchedulerKey { public, secret })
    }

    /// Puts the key into a URL, before its user if it has one.
    #[must_use]
    pub fn add_to(&self, url: &str) -> String {
        match url.split_once("://") {
            Some((scheme, rest)) => {
                format!("{scheme}://{}@{rest}", self.public)
            }
            None => url.to_owned(),
        }
    }

    /// The URL as it was before.
    #[must_use]
    pub fn remove_from(&self, url: &str) -> String {
        url.replacen(&format!("{}@", self.public), "", 1)
    }

    /// What decrypts the body of an upload.
    #[must_use]
    pub fn open_upload(&self, request: &SnapshotRequest) -> Opening {
        Opening::new(&request.path, &self.secret)
    }

    /// Reads a request from the last two parts of its URL. `None` if it is not for this key.
    #[must_use]
    pub fn read(&self, begin: &str, hidden: &str) -> Option<SnapshotRequest> {
        let begin = EncapsulatedSecret(hex::decode(begin).ok()?);
        let hidden = hex::decode(hidden).ok()?;
        let mut shown = HPKE
            .open(&begin, REQUEST, &[], &hidden, &self.secret)
            .ok()?;
        let path = (shown.len() > KEY_BYTES).then(|| shown.split_off(KEY_BYTES))?;
        Some(SnapshotRequest {
            path: String::from_utf8(path).ok()?,
            reader: HpkePublicKey(shown),
        })
    }
}

/// An executor asks for a snapshot.
#[derive(Debug)]
pub struct SnapshotRequest {
    /// The last two parts of the snapshot's URL.
    pub path: String,
    reader: HpkePublicKey,
}

impl SnapshotRequest {
    /// The key that the answer is encrypted for, in hexadecimal digits.
    #[must_use]
    pub fn recipient(&self) -> String {
        hex::encode(&self.reader.0)
    }

    /// Begins to encrypt for whoever has asked. Returns the first bytes of the answer, too.
    ///
    /// # Errors
    ///
    /// If the request has no good key.
    pub fn answer(&self) -> Result<(Vec<u8>, Sealing), SealError> {
        // Only those who know the path can read or write the answer.
        let sealer = HPKE.setup_sealer(self.path.as_bytes(), &self.reader);
        let (EncapsulatedSecret(begin), sealer) = sealer?;
        Ok((begin, Sealing(sealer)))
    }

    /// The value of [`PROOF_HEADER`], by which the scheduler says that the snapshot in this very archive has passed its
    /// checksum before. The stream ends well only if the archive still has its own checksum, and the encryption and
    /// gzip's CRC cover the rest of the way, so the executor need not hash the snapshot again.
    ///
    /// # Errors
    ///
    /// If the request has no good key.
    pub fn seal_proof(&self) -> Result<String, SealError> {
        self.seal_header(PROOF)
    }

    fn seal_header(&self, value: &[u8]) -> Result<String, SealError> {
        let (mut sealed, mut sealing) = self.answer()?;
        sealed.extend(sealing.seal(value)?);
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
    /// Generates a key, the first bytes of its stream, and what encrypts the rest. The public half is
    /// dropped here, so the key never gets a second stream.
    ///
    /// # Errors
    ///
    /// If the system gives no random numbers.
    pub fn generate(path: &str) -> Result<(Self, Vec<u8>, Sealing), SealError> {
        let (reader, secret) = HPKE.generate_key_pair()?;
        let path = path.to_owned();
        let (begin, sealing) = SnapshotRequest { path, reader }.answer()?;
        Ok((StreamKey(secret), begin, sealing))
    }

    /// The value of [`STREAM_KEY_HEADER`] for whoever has asked.
    ///
    /// # Errors
    ///
    /// If the request has no good key.
    pub fn seal_for(&self, request: &SnapshotRequest) -> Result<String, SealError> {
        request.seal_header(self.0.secret_bytes())
    }
}

/// Encrypts a snapshot piece by piece.
#[derive(Debug)]
pub struct Sealing(Box<dyn HpkeSealer>);

impl Sealing {
    /// The URL to send an upload to, the first bytes of its body, and what encrypts the rest. `None` if
    /// the URL has no key of a scheduler.
    ///
    /// # Errors
    ///
    /// If the key is not a good one.
    pub fn upload(url: &str) -> Result<Option<(String, Vec<u8>, Self)>, SealError> {
        let (Some((reader, _, path)), Some((hidden, _))) =
            (parts(url), Opening::ask(url)?)
        else {
            return Ok(None);
        };
        let path = path.to_owned();
        let (begin, sealing) = SnapshotRequest { path, reader }.answer()?;
        Ok(Some((hidden, begin, sealing)))
    }

    /// Encrypts what comes next.
    ///
    /// # Errors
    ///
    /// If it cannot be encrypted.
    pub fn seal(&mut self, data: &[u8]) -> Result<Vec<u8>, SealError> {
        let overhead = data.len().div_ceil(PIECE_BYTES) * (LENGTH_BYTES + TAG_BYTES);
        let mut sealed = Vec::with_capacity(data.len() + overhead);
        for piece in data.chunks(PIECE_BYTES) {
            self.add(piece, &mut sealed)?;
        }
        Ok(sealed)
    }

    /// Says that the snapshot is whole.
    ///
    /// # Errors
    ///
    /// If that cannot be encrypted.
    pub fn finish(mut self) -> Result<Vec<u8>, SealError> {
        let mut sealed = Vec::new();
        self.add(&[], &mut sealed)?;
        Ok(sealed)
    }

    fn add(&mut self, piece: &[u8], sealed: &mut Vec<u8>) -> Result<(), SealError> {
        let piece = self.0.seal(&[], piece)?;
        let length = u32::try_from(piece.len()).unwrap_or(u32::MAX);
        sealed.extend(length.to_be_bytes());
        sealed.extend(piece);
        Ok(())
    }
}

/// The key pair for which an executor receives snapshots.
pub struct ExecutorKey {
    public: HpkePublicKey,
    secret: HpkePrivateKey,
}

impl ExecutorKey {
    /// Generates one.
    ///
    /// # Errors
    ///
    /// If the system gives no random numbers.
    pub fn new() -> Result<Self, SealError> {
        let (public, secret) = HPKE.generate_key_pair()?;
        Ok(ExecutorKey { public, secret })
    }

    /// The public key, in hexadecimal digits.
    #[must_use]
    pub fn public(&self) -> String {
        hex::encode(&self.public.0)
    }
}

/// Decrypts a snapshot as it comes.
pub struct Opening {
    path: String,
    secret: HpkePrivateKey,
    /// `None` before the answer has begun.
    opener: Option<Box<dyn HpkeOpener>>,
    /// The beginning of the next piece.
    held: Vec<u8>,
    is_over: bool,
}

impl fmt::Debug for Opening {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Opening")
    }
}

impl Opening {
    fn new(path: &str, secret: &HpkePrivateKey) -> Self {
        Opening {
            path: path.to_owned(),
            secret: secret.secret_bytes().to_vec().into(),
            opener: None,
            held: Vec::new(),
            is_over: false,
        }
    }

    /// The URL to ask, and what decrypts the answer. `None` if the URL has no key of a scheduler.
    ///
    /// # Errors
    ///
    /// If the key is not a good one.
    pub fn ask(url: &str) -> Result<Option<(String, Self)>, SealError> {
        Opening::ask_as(url, &ExecutorKey::new()?)
    }

    /// The same with a key that the scheduler knows.
    ///
    /// # Errors
    ///
    /// If the scheduler's key is not a good one.
    pub fn ask_as(
        url: &str,
        key: &ExecutorKey,
    ) -> Result<Option<(String, Self)>, SealError> {
        let Some((public, before, path)) = parts(url) else {
            return Ok(None);
        };
        let request = [key.public.0.as_slice(), path.as_bytes()].concat();
        let (EncapsulatedSecret(begin), hidden) =
            HPKE.seal(REQUEST, &[], &request, &public)?;
        let (begin, hidden) = (hex::encode(begin), hex::encode(hidden));
        let opening = Opening::new(path, &key.secret);
        Ok(Some((format!("{before}/{begin}/{hidden}"), opening)))
    }

    /// What decrypts a shared stream, from the value of [`STREAM_KEY_HEADER`].
    ///
    /// # Errors
    ///
    /// If the key was not sealed for this request.
    pub fn with_stream_key(self, sealed: &[u8]) -> Result<Self, SealError> {
        let secret = self.open_header(sealed)?.into();
        Ok(Opening::new(&self.path, &secret))
    }

    /// Whether the value of [`PROOF_HEADER`] was sealed for this request. Ask before [`Self::with_stream_key`].
    #[must_use]
    pub fn is_proof(&self, sealed: &[u8]) -> bool {
        self.open_header(sealed).is_ok_and(|value| value == PROOF)
    }

    fn open_header(&self, sealed: &[u8]) -> Result<Vec<u8>, SealError> {
        let sealed = hex::decode(sealed).map_err(|_| SealError::Damaged)?;
        Opening::new(&self.path, &self.secret).open(&sealed)
    }

    /// Decrypts as much as there is.
    ///
    /// # Errors
    ///
    /// If it is not what the scheduler has sent.
    pub fn open(&mut self, received: &[u8]) -> Result<Vec<u8>, SealError> {
        self.held.extend_from_slice(received);
        let mut data = Vec::with_capacity(self.held.len());
        let mut rest = self.held.as_slice();
        let opener = match &mut self.opener {
            Some(opener) => opener,
            none => {
                let Some((begin, others)) = rest.split_at_checked(KEY_BYTES) else {
                    return Ok(data);
                };
                rest = others;
                let begin = EncapsulatedSecret(begin.to_vec());
                let opener =
                    HPKE.setup_opener(&begin, self.path.as_bytes(), &self.secret);
                none.insert(opener.map_err(|_| SealError::Damaged)?)
            }
        };
        while let Some((length, others)) = rest.split_first_chunk::<LENGTH_BYTES>() {
            let length =
                usize::try_from(u32::from_be_bytes(*length)).unwrap_or(usize::MAX);
            if self.is_over || length > PIECE_BYTES + TAG_BYTES {
                return Err(SealError::Damaged);
            }
            let Some((piece, others)) = others.split_at_checked(length) else {
                break;
            };
            let piece = opener.open(&[], piece).map_err(|_| SealError::Damaged)?;
            self.is_over = piece.is_empty();
            data.extend(piece);
            rest = others;
        }
        let used = self.held.len() - rest.len();
        self.held.drain(..used);
        Ok(data)
    }

    /// Says whether the snapshot was whole.
    ///
    /// # Errors
    ///
    /// If its end is missing.
    pub fn finish(self) -> Result<(), SealError> {
        match self.is_over && self.held.is_empty() {
            true => Ok(()),
            false => Err(SealError::Damaged),
        }
    }
}

/// The key in a URL, what comes before the last two parts of the path, and these.
fn parts(url: &str) -> Option<(HpkePublicKey, String, &str)> {
    let (scheme, rest) = url.split_once("://")?;
    let (key, rest) = rest.split_once('@')?;
    let key = hex::decode(key).ok().filter(|key| key.len() == KEY_BYTES)?;
    let (secret, _) = rest.rmatch_indices('/').nth(1)?;
    let (before, path) = rest.split_at(secret);
    let before = format!("{scheme}://{before}");
    Some((HpkePublicKey(key), before, &path[1..]))
}

#[cfg(test)]
mod tests {
    use super::*;

    const BASE: &str = "http://10.0.0.5:8080/behind/artifacts";
    const PATH: &str = "5f0c/etcd_snapshot.db";

    /// What an executor asks, as it is on the wire, and what it gets.
    fn ask(key: &SchedulerKey) -> (String, Opening) {
        let url = key.add_to(&format!("{BASE}/{PATH}"));
        Opening::ask(&url).unwrap().unwrap()
    }

    fn read(key: &SchedulerKey, url: &str) -> Option<SnapshotRequest> {
        let (begin, hidden) = url.strip_prefix(BASE)?[1..].split_once('/')?;
        key.read(begin, hidden)
    }

    /// The first bytes, each piece, and the end.
    fn sealed(request: &SnapshotRequest, pieces: &[&[u8]]) -> Vec<Vec<u8>> {
        let (begin, mut sealing) = request.answer().unwrap();
        let mut all = vec![begin];
        all.extend(pieces.iter().map(|piece| sealing.seal(piece).unwrap()));
        all.push(sealing.finish().unwrap());
        all
    }

    fn open(
        mut opening: Opening,
        sent: &[u8],
        at_once: usize,
    ) -> Result<Vec<u8>, SealError> {
        let mut data = Vec::new();
        for received in sent.chunks(at_once) {
            data.extend(opening.open(received)?);
        }
        opening.finish().map(|()| data)
    }

    #[test]
    fn only_the_scheduler_learns_what_is_asked_for() {
        let [key, other] = [(); 2].map(|()| SchedulerKey::new().unwrap());
        let (url, _) = ask(&key);
        assert!(!url.contains("5f0c") && !url.contains('@'), "{url}");
        assert_eq!(read(&key, &url).unwrap().path, PATH);
        assert!(read(&other, &url).is_none());
        assert!(key.read("5f0c", "etcd_snapshot.db").is_none());
        let base = key.add_to(BASE);
        assert_eq!(key.remove_from(&base), BASE);
        // Earlier schedulers add no key, and operators can have a user in their URL.
        for url in ["http://x:1/artifacts/a/b", "http://me@x:1/artifacts/a/b"] {
            assert!(Opening::ask(url).unwrap().is_none());
            assert_eq!(key.remove_from(url), url);
        }
        let (url, _) = Opening::ask(&key.add_to("http://me@x:1/artifacts/a/b"))
            .unwrap()
            .unwrap();
        assert!(url.starts_with("http://me@x:1/artifacts/"), "{url}");
    }

    #[test]
    fn a_snapshot_comes_as_it_was_sent() {
        let key = SchedulerKey::new().unwrap();
        let large = vec![7; 2 * PIECE_BYTES + 5];
        let all: [&[&[u8]]; 3] = [&[], &[b"one", b"", b"two"], &[&large, b"x"]];
        for pieces in all {
            for at_once in [1, 33, 1 << 20] {
                let (url, opening) = ask(&key);
                let sent = sealed(&read(&key, &url).unwrap(), pieces).concat();
                assert!(!sent.windows(16).any(|it| it == [7; 16]));
                let data = open(opening, &sent, at_once).unwrap();
                assert!(data == pieces.concat(), "{at_once} bytes at once");
            }
        }
    }

    #[test]
    fn a_proof_holds_only_for_its_request() {
        let key = SchedulerKey::new().unwrap();
        let [(url, opening), (_, other)] = [(); 2].map(|()| ask(&key));
        let request = read(&key, &url).unwrap();
        let proof = request.seal_proof().unwrap();
        assert!(opening.is_proof(proof.as_bytes()));
        assert!(!other.is_proof(proof.as_bytes()));

        let (stream_key, ..) = StreamKey::generate(PATH).unwrap();
        for forged in ["", "true", &stream_key.seal_for(&request).unwrap()] {
            assert!(!opening.is_proof(forged.as_bytes()), "{forged}");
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
            let (url, opening) = ask(&key);
            let mut sent = sealed(&read(&key, &url).unwrap(), &[b"one", b"two"]);
            change(&mut sent);
            let opened = open(opening, &sent.concat(), 50);
            assert!(matches!(opened, Err(SealError::Damaged)), "{what}");
        }
        // Somebody who does not know the path answers.
        let (_, opening) = ask(&key);
        let (url, _) = ask(&key);
        let sent = sealed(&read(&key, &url).unwrap(), &[b"one"]);
        assert!(open(opening, &sent.concat(), 50).is_err());
    }
}
