//! The format of the program `age`, version 1, for keys as `age-keygen` makes them. It is described
//! at <https://c2sp.org/age>.
//!
//! A header in lines of text has the key of the file, encrypted for everybody who may read the file.
//! A nonce follows, and then the data in pieces.

use aws_lc_rs::aead::{
    Aad, CHACHA20_POLY1305, LessSafeKey, NONCE_LEN, Nonce, UnboundKey,
};
use aws_lc_rs::agreement::{PrivateKey, UnparsedPublicKey, X25519, agree};
use aws_lc_rs::error::Unspecified;
use aws_lc_rs::hkdf::{HKDF_SHA256, Salt};
use aws_lc_rs::{hmac, rand};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD_NO_PAD as BASE64;
use bech32::Bech32;
use bech32::primitives::decode::CheckedHrpstring;

/// All pieces of the data but the last one are so large.
pub(super) const PIECE_BYTES: usize = 64 << 10;
/// Each is longer by this when it is encrypted.
pub(super) const TAG_BYTES: usize = 16;

const VERSION: &str = "age-encryption.org/v1";
/// The last line of a header begins with it. What comes before is signed, and this too.
pub(super) const END: &str = "---";
/// What is written for somebody begins so.
const BEGIN: &str = "-> ";
/// The kind of key that `age-keygen` makes.
const OUR_KIND: &str = "X25519";
/// A file key when it is encrypted.
const HIDDEN_BYTES: usize = 16 + TAG_BYTES;
/// What is written for somebody ends with the first line that is shorter.
const COLUMNS: usize = 64;
const NO_NONCE: [u8; NONCE_LEN] = [0; NONCE_LEN];

/// The key of a file.
pub(super) type FileKey = [u8; 16];
/// It makes another key of the same file key in each file.
pub(super) type FileNonce = [u8; 16];

/// A secret key as `age-keygen` prints it.
#[derive(Clone)]
pub(crate) struct Key([u8; 32]);

impl Key {
    pub(super) fn read(text: &str) -> Option<Self> {
        let text = CheckedHrpstring::new::<Bech32>(text).ok()?;
        let secret: Vec<u8> = text.byte_iter().collect();
        let is_secret = text.hrp().to_lowercase() == "age-secret-key-";
        Some(Key(secret.try_into().ok().filter(|_| is_secret)?))
    }

    fn secret(&self) -> Result<PrivateKey, Unspecified> {
        PrivateKey::from_private_key(&X25519, &self.0).map_err(|_| Unspecified)
    }
}

/// What is chosen anew for each file.
pub(super) struct Chosen {
    pub(super) file_key: FileKey,
    pub(super) nonce: FileNonce,
    /// The secret half of a key that only this file uses.
    pub(super) share: [u8; 32],
}

impl Chosen {
    pub(super) fn at_random() -> Result<Self, Unspecified> {
        let mut chosen = Chosen {
            file_key: FileKey::default(),
            nonce: FileNonce::default(),
            share: Default::default(),
        };
        rand::fill(&mut chosen.file_key)?;
        rand::fill(&mut chosen.nonce)?;
        rand::fill(&mut chosen.share)?;
        Ok(chosen)
    }
}

/// A header that gives the file key to the owner of this key.
pub(super) fn header(key: &Key, chosen: &Chosen) -> Result<String, Unspecified> {
    let (owner, ours) = (key.secret()?, Key(chosen.share).secret()?);
    let (owner, share) = (owner.compute_public_key()?, ours.compute_public_key()?);
    let salt = [share.as_ref(), owner.as_ref()].concat();
    let mut hidden = chosen.file_key.to_vec();
    let nonce = Nonce::assume_unique_for_key(NO_NONCE);
    let common = common_key(&ours, owner.as_ref(), &salt)?;
    common.seal_in_place_append_tag(nonce, Aad::empty(), &mut hidden)?;
    let (share, hidden) = (BASE64.encode(share), BASE64.encode(hidden));
    let signed = format!("{VERSION}\n{BEGIN}{OUR_KIND} {share}\n{hidden}\n{END}");
    signature(&chosen.file_key, &signed).map(|it| format!("{signed} {it}\n"))
}

pub(super) fn signature(file_key: &FileKey, signed: &str) -> Result<String, Unspecified> {
    let signature = hmac::sign(&signing_key(file_key)?, signed.as_bytes());
    Ok(BASE64.encode(signature))
}

/// Why a header gives no file key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum NoFileKey {
    /// It is for other keys.
    ForOthers,
    /// It is not one of `age`, or was changed.
    Damaged,
}

/// The file key as one of those has it who may read the file.
struct Stanza<'a> {
    /// The first one is the kind of key.
    arguments: Vec<&'a str>,
    body: Vec<u8>,
}

/// What is signed, the signature, and what is for whom.
type Header<'a> = (&'a str, Vec<u8>, Vec<Stanza<'a>>);

/// Takes a header apart. All that the format does not allow is `None`.
fn read(header: &str) -> Option<Header<'_>> {
    let (text, end) = header.strip_suffix('\n')?.rsplit_once('\n')?;
    let signature = BASE64
        .decode(end.strip_prefix(END)?.strip_prefix(' ')?)
        .ok()?;
    let signed = &header[..text.len() + 1 + END.len()];
    let mut lines = text.split('\n');
    lines.next().filter(|it| *it == VERSION)?;
    let mut stanzas = Vec::new();
    while let Some(line) = lines.next() {
        let arguments: Vec<&str> = line.strip_prefix(BEGIN)?.split(' ').collect();
        let is_word =
            |it: &&str| !it.is_empty() && it.bytes().all(|it| it.is_ascii_graphic());
        let mut body = String::new();
        loop {
            let line = lines.next().filter(|it| it.len() <= COLUMNS)?;
            body += line;
            if line.len() < COLUMNS {
                break;
            }
        }
        stanzas.push(Stanza {
            arguments: Some(arguments).filter(|it| it.iter().all(is_word))?,
            body: BASE64.decode(body).ok()?,
        });
    }
    // A password is never one of several ways in.
    let is_password = |it: &Stanza<'_>| it.arguments[0] == "scrypt";
    let is_right = stanzas.len() == 1 || !stanzas.iter().any(is_password);
    (is_right && !stanzas.is_empty()).then_some((signed, signature, stanzas))
}

/// Reads the file key.
pub(super) fn file_key(header: &str, key: &Key) -> Result<FileKey, NoFileKey> {
    let (signed, signature, stanzas) = read(header).ok_or(NoFileKey::Damaged)?;
    // There can be other kinds of keys, and `age` adds some that mean nothing.
    let ours = stanzas.iter().filter(|it| it.arguments[0] == OUR_KIND);
    let mut found = None;
    for stanza in ours {
        found = found.or(shown(stanza, key).ok_or(NoFileKey::Damaged)?);
    }
    let found = found.ok_or(NoFileKey::ForOthers)?;
    let signing = signing_key(&found).map_err(|_| NoFileKey::Damaged)?;
    let is_whole = hmac::verify(&signing, signed.as_bytes(), &signature);
    is_whole.map_or(Err(NoFileKey::Damaged), |()| Ok(found))
}

/// The file key, if it was hidden for this key. The outer `None` means that the format does not allow it.
fn shown(stanza: &Stanza<'_>, key: &Key) -> Option<Option<FileKey>> {
    let [_, share] = stanza.arguments[..] else {
        return None;
    };
    let share: [u8; 32] = BASE64.decode(share).ok()?.try_into().ok()?;
    let mut hidden: [u8; HIDDEN_BYTES] = stanza.body.as_slice().try_into().ok()?;
    let secret = key.secret().ok()?;
    let owner = secret.compute_public_key().ok()?;
    let salt = [share.as_slice(), owner.as_ref()].concat();
    // Fails for shares that give everybody the same key.
    let common = common_key(&secret, &share, &salt).ok()?;
    let nonce = Nonce::assume_unique_for_key(NO_NONCE);
    let shown = common.open_in_place(nonce, Aad::empty(), &mut hidden);
    Some(shown.ok().and_then(|it| FileKey::try_from(&*it).ok()))
}

/// What only the two owners of the keys know.
fn common_key(
    ours: &PrivateKey,
    theirs: &[u8],
    salt: &[u8],
) -> Result<LessSafeKey, Unspecified> {
    let theirs = UnparsedPublicKey::new(&X25519, theirs);
    agree(ours, theirs, Unspecified, |common| {
        cipher(&derived(common, salt, "age-encryption.org/v1/X25519")?)
    })
}

fn signing_key(file_key: &FileKey) -> Result<hmac::Key, Unspecified> {
    let key = derived(file_key, &[], "header")?;
    Ok(hmac::Key::new(hmac::HMAC_SHA256, &key))
}

fn derived(secret: &[u8], salt: &[u8], purpose: &str) -> Result<[u8; 32], Unspecified> {
    let mut key = [0; 32];
    let (secret, purpose) = (
        Salt::new(HKDF_SHA256, salt).extract(secret),
        [purpose.as_bytes()],
    );
    secret.expand(&purpose, HKDF_SHA256)?.fill(&mut key)?;
    Ok(key)
}

fn cipher(key: &[u8; 32]) -> Result<LessSafeKey, Unspecified> {
    Ok(LessSafeKey::new(UnboundKey::new(&CHACHA20_POLY1305, key)?))
}

/// Encrypts or decrypts the pieces, which come in their order.
pub(super) struct Pieces {
    key: LessSafeKey,
    number: u64,
}

impl Pieces {
    pub(super) fn new(
        file_key: &FileKey,
        nonce: &FileNonce,
    ) -> Result<Self, Unspecified> {
        let key = cipher(&derived(file_key, nonce, "payload")?)?;
        Ok(Pieces { key, number: 0 })
    }

    /// The number of the piece, and whether the file ends with it.
    fn next(&mut self, is_last: bool) -> Nonce {
        let mut nonce = NO_NONCE;
        nonce[3..11].copy_from_slice(&self.number.to_be_bytes());
        nonce[11] = is_last.into();
        self.number += 1;
        Nonce::assume_unique_for_key(nonce)
    }

    pub(super) fn encrypt(
        &mut self,
        piece: &mut Vec<u8>,
        is_last: bool,
    ) -> Result<(), Unspecified> {
        let nonce = self.next(is_last);
        self.key
            .seal_in_place_append_tag(nonce, Aad::empty(), piece)
    }

    pub(super) fn decrypt(
        &mut self,
        piece: &mut Vec<u8>,
        is_last: bool,
    ) -> Result<(), Unspecified> {
        let nonce = self.next(is_last);
        let length = self.key.open_in_place(nonce, Aad::empty(), piece)?.len();
        piece.truncate(length);
        // Only a file without data has an empty piece.
        let is_right = length > 0 || self.number == 1;
        is_right.then_some(()).ok_or(Unspecified)
    }
}
