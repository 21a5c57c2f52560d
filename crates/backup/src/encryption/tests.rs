//! Unit tests of the encryption of archives. Compatibility with the `age` binary is tested
//! elsewhere, together with the other kinds of stores.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;

use super::*;

const TAG_BYTES: usize = 16;

/// A secret key in the format that `age-keygen` prints.
pub(crate) const KEY: &str =
    "AGE-SECRET-KEY-1JGDHT7UJTS2FCH5FZUDPS43G4PNN8TMDFX9SK6Z42R2CNVQK8ZRS28NPC0";
const OTHER_KEY: &str =
    "AGE-SECRET-KEY-1QQQSYQCYQ5RQWZQFPG9SCRGWPUGPZYSNZS23V9CCRYDPK8QARC0SWRYDWG";

/// The age header of a file that release 0.1.0 wrote. It includes a "grease" stanza, which readers
/// have to ignore.
const HEADER: &str = "\
age-encryption.org/v1
-> X25519 hcf6OC85nSdOMaxsjUl0HgWBYVkPkJ+LDw/tbG1ldAM
SzgbSNluaDbpQ4EB4JsgpLQV8qZgMRWkUqKds6ptuHM
-> +uF1<3%-grease
mIJ7uZcVuhZCyV4ggPy2WQ
--- kNusTLe8d1rYDMnFGCPkGTmOt9mIyVbaaQQ+0RVn09w
";
/// The encrypted payload that follows `HEADER`, in Base64.
const DATA: &str = "RLRAkwuPvInk0RqfwwsNe0j0eZgVDMXfMy3Djh+AFDdr/G0ZSu4e8tRb7BucrjfIgfyw3jCMsmB2yovwQR2KD5VX";

fn read_key(text: &str) -> Result<Key, String> {
    let settings = [(SETTING.to_owned(), text.to_owned())];
    let key = keys(&settings)
        .map(|mut keys| keys.pop())
        .map_err(|why| why.to_string());
    key.map(Option::unwrap)
}

/// Decrypts `file`, feeding it to the decryptor in chunks of `chunk_bytes` bytes.
async fn decrypt(file: &[u8], chunk_bytes: usize, key: &str) -> Result<Vec<u8>, String> {
    let pieces: Vec<_> = file
        .chunks(chunk_bytes)
        .map(Bytes::copy_from_slice)
        .collect();
    let archive = stream::iter(pieces).map(Ok).boxed();
    let data = decrypted(archive, &[read_key(key).unwrap()]).await;
    let data = data.map_err(|why| why.to_string())?;
    let data: Result<Vec<Bytes>, _> = data.try_collect().await;
    data.map(|data| data.concat())
        .map_err(|why| why.to_string())
}

fn encrypt(data: &[u8], chunk_bytes: usize) -> Vec<u8> {
    let mut encrypting = Encrypting::new(&read_key(KEY).unwrap()).unwrap();
    let pieces = data.chunks(chunk_bytes);
    let mut file: Vec<u8> = pieces
        .flat_map(|piece| encrypting.encrypt(piece).unwrap())
        .collect();
    file.extend(encrypting.finish().unwrap());
    file
}

#[tokio::test]
async fn a_backup_of_the_first_release_is_read() {
    let file = [HEADER.as_bytes(), &BASE64.decode(DATA).unwrap()].concat();
    let data = decrypt(&file, 7, KEY).await.unwrap();
    assert_eq!(data, b"what the release before has stored");
    let refused = decrypt(&file, 7, OTHER_KEY).await.unwrap_err();
    assert!(refused.contains("for another key"), "{refused}");
    let changed = HEADER.replace("grease", "Grease");
    let file = [changed.as_bytes(), &BASE64.decode(DATA).unwrap()].concat();
    let refused = decrypt(&file, 7, KEY).await.unwrap_err();
    assert!(refused.contains("is damaged"), "{refused}");
}

#[tokio::test]
async fn an_archive_of_release_1_0_0_is_read() {
    let header = "\
age-encryption.org/v1
-> X25519 Xf7dO2vUf2+ijuFdlp1bsOpTd01Ii9r53xxuASSz7yI
nBTQlVKtxeAoJb5T2kAyKH5zV6YGWrPy0qjoSp9plu8
--- OCL4nlwzvsrTt+YF/SdRawK8E18h7s753zOUtBocF1Y
";
    let data = "AgICAgICAgICAgICAgICAsCaIf+hbjmK5GaMtBM9aWryINt6DXAWOz/M";
    let file = [header.as_bytes(), &BASE64.decode(data).unwrap()].concat();
    assert_eq!(decrypt(&file, 7, KEY).await.unwrap(), b"a snapshot");
}

/// Uses lengths around the chunk boundaries, where mistakes are most likely.
#[tokio::test]
async fn every_length_is_read_again() {
    for length in [
        0,
        1,
        PIECE_BYTES - 1,
        PIECE_BYTES,
        PIECE_BYTES + 1,
        3 * PIECE_BYTES,
    ] {
        let data: Vec<u8> = (0..length).map(|it| (it % 251) as u8).collect();
        for chunk_bytes in [1000, PIECE_BYTES, 1 << 20] {
            let file = encrypt(&data, chunk_bytes);
            let plaintext = decrypt(&file, chunk_bytes, KEY).await.unwrap();
            assert!(
                plaintext == data,
                "{length} bytes in pieces of {chunk_bytes}"
            );
        }
    }
}

#[tokio::test]
async fn a_changed_or_shorter_file_is_noticed() {
    let file = encrypt(&vec![7; 2 * PIECE_BYTES + 5], PIECE_BYTES);
    let first_chunk = file.len() - 5 - TAG_BYTES - 2 * (PIECE_BYTES + TAG_BYTES);
    let second_chunk = first_chunk + PIECE_BYTES + TAG_BYTES;
    for length in [
        0,
        30,
        first_chunk - 1,
        first_chunk,
        second_chunk,
        second_chunk + 9,
        file.len() - 1,
    ] {
        let refused = decrypt(&file[..length], 1 << 20, KEY).await;
        assert!(refused.is_err(), "{length} bytes were enough");
    }
    for byte in [
        0,
        30,
        first_chunk - 1,
        first_chunk,
        second_chunk,
        file.len() - 1,
    ] {
        let mut changed = file.clone();
        changed[byte] ^= 1;
        let refused = decrypt(&changed, 1 << 20, KEY).await;
        assert!(refused.is_err(), "a change of byte {byte} was not noticed");
    }
    // Reorder the encrypted chunks, so that the second chunk comes first.
    let mut moved = file.clone();
    moved[first_chunk..].rotate_left(PIECE_BYTES + TAG_BYTES);
    assert!(decrypt(&moved, 1 << 20, KEY).await.is_err());
}

#[test]
fn a_wrong_key_is_refused() {
    assert!(read_key(&format!(" {KEY}\n")).is_ok());
    assert!(read_key(&KEY.to_lowercase()).is_ok());
    let public = "age12jpmcujstmqlet760jvxqncu7jq7jd5zxgys5yj6l24ywuqvsg2qdjflfa";
    let mistyped = KEY.replace('Q', "P");
    for wrong in ["", "x", public, &KEY[..KEY.len() - 1], &mistyped] {
        let refused = read_key(wrong).err().unwrap();
        assert!(refused.contains("that age-keygen prints"), "{refused}");
    }
}
