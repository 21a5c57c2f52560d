//! Encrypts archives before they leave the scheduler, and decrypts them, in the format of `age`.

use std::io::{self, Write};
use std::iter;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use age::stream::StreamWriter;
pub(crate) use age::x25519::Identity as Key;
use age::{DecryptError, Decryptor, Encryptor};
use aws_lc_rs::digest::{SHA256, digest};
use bytes::Bytes;
use futures_util::stream::{self, BoxStream};
use futures_util::{AsyncReadExt, StreamExt, TryStreamExt};

use crate::StoreError;
use crate::catalog::KeyId;

/// The setting with the secret key, as `age-keygen` prints it.
pub(crate) const SETTING: &str = "AGE_SECRET_KEY";
/// How such a key begins.
pub(crate) const KEY_BEGINS_WITH: &str = "AGE-SECRET-KEY-";
/// The chunk size of the format.
const PIECE_BYTES: usize = 64 << 10;

/// The keys of the settings. All of them decrypt, and the last one encrypts.
pub(crate) fn keys(settings: &[(String, String)]) -> Result<Vec<Key>, StoreError> {
    let found = settings.iter().filter(|(name, _)| name == SETTING);
    let keys = found.flat_map(|(_, keys)| keys.split(',')).map(|key| {
        key.trim().to_ascii_uppercase().parse().map_err(|_| {
            let expected =
                format!("the line {KEY_BEGINS_WITH}1... that age-keygen prints");
            StoreError::Key(format!("{SETTING} is wrong. It has to be {expected}"))
        })
    });
    let mut keys: Vec<Result<Key, _>> = keys.collect();
    // Earlier releases ignored all lines but the last.
    let last = keys.pop().transpose()?;
    Ok(keys.into_iter().flatten().chain(last).collect())
}

/// A setting with a new key for the encryption of backups.
#[must_use]
#[expect(
    deprecated,
    reason = "earlier releases and Debian's age read only X25519 keys"
)]
pub fn generate_key() -> (String, String) {
    use age::secrecy::ExposeSecret;

    (
        SETTING.to_owned(),
        Key::generate().to_string().expose_secret().to_owned(),
    )
}

pub(crate) fn key_id(key: &Key) -> KeyId {
    let hash = digest(&SHA256, key.to_public().to_string().as_bytes());
    KeyId(
        hash.as_ref()
            .first_chunk()
            .copied()
            .map_or(0, u32::from_be_bytes),
    )
}

/// Ciphertext that has not been uploaded yet. It is shared because `StreamWriter` gives no access to its output.
#[derive(Clone, Default)]
struct Ciphertext(Arc<Mutex<Vec<u8>>>);

impl Ciphertext {
    fn lock(&self) -> MutexGuard<'_, Vec<u8>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn take(&self) -> Vec<u8> {
        std::mem::take(&mut self.lock())
    }
}

impl Write for Ciphertext {
    fn write(&mut self, data: &[u8]) -> io::Result<usize> {
        self.lock().write(data)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// Encrypts an archive piece by piece.
pub(crate) struct Encrypting {
    writer: StreamWriter<Ciphertext>,
    output: Ciphertext,
    pub(crate) key_id: KeyId,
}

impl Encrypting {
    pub(crate) fn new(key: &Key) -> Result<Self, StoreError> {
        let encryptor = Encryptor::with_recipients(iter::once(&key.to_public() as _));
        let encryptor = encryptor.map_err(io::Error::other)?;
        let output = Ciphertext::default();
        let writer = encryptor.wrap_output(output.clone())?;
        Ok(Encrypting {
            writer,
            output,
            key_id: key_id(key),
        })
    }

    pub(crate) fn encrypt(&mut self, data: &[u8]) -> io::Result<Vec<u8>> {
        self.writer.write_all(data)?;
        Ok(self.output.take())
    }

    /// Replaces the data with the ciphertext that is ready, without a new buffer.
    pub(crate) fn encrypt_in_place(&mut self, data: &mut Vec<u8>) -> io::Result<()> {
        self.writer.write_all(data)?;
        data.clear();
        std::mem::swap(&mut *self.output.lock(), data);
        Ok(())
    }

    pub(crate) fn finish(self) -> io::Result<Vec<u8>> {
        Ok(self.writer.finish()?.take())
    }
}

/// Decrypts an archive.
pub(crate) async fn decrypted(
    archive: BoxStream<'static, Result<Bytes, StoreError>>,
    keys: &[Key],
) -> Result<BoxStream<'static, Result<Bytes, StoreError>>, StoreError> {
    let archive = archive.map_err(io::Error::other).into_async_read();
    let decryptor = Decryptor::new_async_buffered(archive).await;
    let reader =
        decryptor.and_then(|it| it.decrypt_async(keys.iter().map(|key| key as _)));
    let reader = reader.map_err(|why| match why {
        DecryptError::NoMatchingKeys => {
            let why = format!("the backup is encrypted for another key than {SETTING}");
            StoreError::Key(why)
        }
        DecryptError::Io(why) => read_error(why),
        _ => damaged(),
    })?;
    let data = stream::try_unfold(reader, async |mut reader| {
        let mut piece = vec![0; PIECE_BYTES];
        let length = reader.read(&mut piece).await.map_err(read_error)?;
        piece.truncate(length);
        Ok((length > 0).then(|| (Bytes::from(piece), reader)))
    });
    Ok(data.boxed())
}

fn damaged() -> StoreError {
    StoreError::Damaged("the encrypted archive is damaged, or its end is missing".into())
}

/// What the store said comes through as it was. It is no sign of damage.
fn read_error(why: io::Error) -> StoreError {
    match why.kind() {
        io::ErrorKind::UnexpectedEof | io::ErrorKind::InvalidData => damaged(),
        _ => why.downcast().unwrap_or_else(StoreError::Archive),
    }
}

#[cfg(test)]
pub(crate) mod tests;
