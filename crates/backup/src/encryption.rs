//! Encrypts archives before they leave the scheduler, and decrypts them, in the format of `age`.
//!
//! The crate `age` is not used. It needs 76 other crates, and among them a second library for
//! cryptography. Most of them serve translations and kinds of keys that this project does not use.

mod age;

use std::io;

use aws_lc_rs::error::Unspecified;
use bytes::Bytes;
use futures_util::stream::{self, BoxStream};
use futures_util::{
    AsyncBufRead, AsyncBufReadExt, AsyncReadExt, StreamExt, TryStreamExt,
};

pub(crate) use self::age::Key;
use self::age::{Chosen, END, FileNonce, NoFileKey, PIECE_BYTES, Pieces, TAG_BYTES};
use crate::BackupError;

/// The setting with the secret key, as `age-keygen` prints it.
pub(crate) const SETTING: &str = "AGE_SECRET_KEY";
/// How such a key begins.
pub(crate) const KEY_BEGINS_WITH: &str = "AGE-SECRET-KEY-";
/// No header is larger.
const HEADER_BYTES: u64 = 1 << 20;

/// The key of the settings, if there is one.
pub(crate) fn key(settings: &[(String, String)]) -> Result<Option<Key>, BackupError> {
    let found = settings.iter().rfind(|(name, _)| name == SETTING);
    let key = found.map(|(_, key)| {
        Key::read(key.trim()).ok_or_else(|| {
            let expected =
                format!("the line {KEY_BEGINS_WITH}1... that age-keygen prints");
            BackupError::Key(format!("{SETTING} is wrong. It has to be {expected}"))
        })
    });
    key.transpose()
}

/// Encrypts an archive piece by piece.
pub(crate) struct Encrypting {
    pieces: Pieces,
    /// Encrypted, and not yet taken.
    ready: Vec<u8>,
    /// At most one piece. The last one is encrypted in another way.
    held: Vec<u8>,
}

impl Encrypting {
    pub(crate) fn new(key: &Key) -> Result<Self, BackupError> {
        let chosen = Chosen::at_random().map_err(cannot_encrypt)?;
        Self::with(key, &chosen)
    }

    fn with(key: &Key, chosen: &Chosen) -> Result<Self, BackupError> {
        let header = age::header(key, chosen).map_err(cannot_encrypt)?;
        let ready = [header.as_bytes(), &chosen.nonce].concat();
        let pieces = Pieces::new(&chosen.file_key, &chosen.nonce);
        let pieces = pieces.map_err(cannot_encrypt)?;
        Ok(Encrypting {
            pieces,
            ready,
            held: Vec::with_capacity(PIECE_BYTES + TAG_BYTES),
        })
    }

    pub(crate) fn encrypt(&mut self, mut data: &[u8]) -> io::Result<Vec<u8>> {
        while !data.is_empty() {
            if self.held.len() == PIECE_BYTES {
                self.encrypt_held(false)?;
            }
            let room = PIECE_BYTES - self.held.len();
            let (now, later) = data.split_at(data.len().min(room));
            self.held.extend_from_slice(now);
            data = later;
        }
        Ok(std::mem::take(&mut self.ready))
    }

    pub(crate) fn finish(mut self) -> io::Result<Vec<u8>> {
        self.encrypt_held(true)?;
        Ok(self.ready)
    }

    fn encrypt_held(&mut self, is_last: bool) -> io::Result<()> {
        let encrypted = self.pieces.encrypt(&mut self.held, is_last);
        encrypted.map_err(cannot_encrypt)?;
        self.ready.append(&mut self.held);
        Ok(())
    }
}

fn cannot_encrypt(_: Unspecified) -> io::Error {
    io::Error::other("it cannot be encrypted")
}

/// Decrypts an archive.
pub(crate) async fn decrypted(
    archive: BoxStream<'static, Result<Bytes, BackupError>>,
    key: &Key,
) -> Result<BoxStream<'static, Result<Bytes, BackupError>>, BackupError> {
    let mut archive = archive.map_err(io::Error::other).into_async_read();
    let header = header(&mut archive).await?;
    let file_key = age::file_key(&header, key).map_err(|why| match why {
        NoFileKey::ForOthers => {
            let why = format!("the backup is encrypted for another key than {SETTING}");
            BackupError::Key(why)
        }
        NoFileKey::Damaged => damaged(),
    })?;
    let mut nonce = FileNonce::default();
    archive.read_exact(&mut nonce).await.map_err(read_error)?;
    let pieces = Pieces::new(&file_key, &nonce).map_err(|_| damaged())?;
    let begin = (archive, pieces, false);
    let data = stream::try_unfold(begin, async |(mut archive, mut pieces, is_over)| {
        if is_over {
            return Ok(None);
        }
        let mut piece = Vec::with_capacity(PIECE_BYTES + TAG_BYTES);
        let whole = (PIECE_BYTES + TAG_BYTES) as u64;
        let read = (&mut archive).take(whole).read_to_end(&mut piece).await;
        read.map_err(read_error)?;
        let is_last = archive.fill_buf().await.map_err(read_error)?.is_empty();
        let decrypted = pieces.decrypt(&mut piece, is_last);
        decrypted.map_err(|_| damaged())?;
        Ok(Some((Bytes::from(piece), (archive, pieces, is_last))))
    });
    Ok(data.boxed())
}

async fn header(
    archive: &mut (impl AsyncBufRead + Unpin),
) -> Result<String, BackupError> {
    let (mut archive, mut header) = (archive.take(HEADER_BYTES), Vec::new());
    loop {
        let begin = header.len();
        let read = archive.read_until(b'\n', &mut header).await;
        let length = read.map_err(read_error)?;
        if length == 0 || header[begin..].starts_with(END.as_bytes()) {
            return String::from_utf8(header).map_err(|_| damaged());
        }
    }
}

fn damaged() -> BackupError {
    BackupError::Damaged("the encrypted archive is damaged, or its end is missing".into())
}

/// What the store said comes through as it was. It is no sign of damage.
fn read_error(why: io::Error) -> BackupError {
    match why.kind() {
        io::ErrorKind::UnexpectedEof => damaged(),
        _ => why.downcast().unwrap_or_else(BackupError::Archive),
    }
}

#[cfg(test)]
pub(crate) mod tests;
#[cfg(test)]
mod vectors;
