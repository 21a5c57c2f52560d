//! The public test vectors for readers of `age` files, <https://c2sp.org/CCTV/age>: their names and
//! results. The files are made here. Vectors for other kinds of keys and for files in text form are left
//! out.

use base64::Engine as _;
use base64::engine::general_purpose::{STANDARD as PADDED, STANDARD_NO_PAD as BASE64};

use super::tests::{KEY, OTHER_KEY, decrypt, read_key};
use super::*;

const CHOSEN: Chosen = Chosen {
    file_key: [1; 16],
    nonce: [2; 16],
    share: [3; 32],
};

/// What a Python program of our own has made of the same key, nonce and data. `age` reads it.
#[test]
fn one_file_is_the_same_byte_by_byte() {
    let expected = "\
age-encryption.org/v1
-> X25519 Xf7dO2vUf2+ijuFdlp1bsOpTd01Ii9r53xxuASSz7yI
nBTQlVKtxeAoJb5T2kAyKH5zV6YGWrPy0qjoSp9plu8
--- OCL4nlwzvsrTt+YF/SdRawK8E18h7s753zOUtBocF1Y
";
    let data = "AgICAgICAgICAgICAgICAsCaIf+hbjmK5GaMtBM9aWryINt6DXAWOz/M";
    let expected = [expected.as_bytes(), &PADDED.decode(data).unwrap()].concat();
    let mut encrypting = Encrypting::with(&read_key(KEY).unwrap(), &CHOSEN).unwrap();
    let mut file = encrypting.encrypt(b"a snapshot").unwrap();
    file.extend(encrypting.finish().unwrap());
    assert_eq!(file, expected);
}

/// What becomes of a vector.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Is {
    Read,
    NoMatch,
    Damaged,
}

async fn check(name: &str, header: &str, payload: &[u8], expected: Is) {
    let file = [header.as_bytes(), payload].concat();
    let found = match decrypt(&file, 1 << 20, KEY).await {
        Ok(_) => Is::Read,
        Err(why) if why.contains("for another key") => Is::NoMatch,
        Err(why) if why.contains("is damaged") => Is::Damaged,
        Err(why) => panic!("{name}: {why}"),
    };
    assert_eq!(found, expected, "{name}");
}

/// The nonce, and pieces of this length. The last one of a file is marked.
fn payload(pieces: &[(usize, bool)]) -> Vec<u8> {
    let mut encrypting = Pieces::new(&CHOSEN.file_key, &CHOSEN.nonce).unwrap();
    let mut payload = CHOSEN.nonce.to_vec();
    for (length, is_last) in pieces {
        let mut piece = vec![7; *length];
        encrypting.encrypt(&mut piece, *is_last).unwrap();
        payload.extend(piece);
    }
    payload
}

/// The two lines for the owner of a key.
fn lines_for(key: &str, chosen: &Chosen) -> [String; 2] {
    let header = age::header(&read_key(key).unwrap(), chosen).unwrap();
    let mut lines = header.lines().skip(1).map(str::to_owned);
    [lines.next().unwrap(), lines.next().unwrap()]
}

/// With a right signature.
fn signed(version: &str, lines: &[&str]) -> String {
    let signed = format!("{version}\n{}\n{END}", lines.join("\n"));
    let signature = age::signature(&CHOSEN.file_key, &signed).unwrap();
    format!("{signed} {signature}\n")
}

/// The same bytes, with a bit that belongs to none of them.
fn not_canonical(text: &str) -> String {
    let (begin, last) = text.split_at(text.len() - 1);
    let next = char::from(last.as_bytes()[0] + 1);
    let changed = format!("{begin}{next}");
    let encoded = changed.rsplit(' ').next().unwrap();
    assert!(BASE64.decode(encoded).is_err(), "{changed}");
    changed
}

#[tokio::test]
async fn headers() {
    let [share, body] = lines_for(KEY, &CHOSEN);
    let [other_share, other_body] = lines_for(OTHER_KEY, &CHOSEN);
    let (share, body) = (share.as_str(), body.as_str());
    let encoded = share.strip_prefix("-> X25519 ").unwrap();
    let with_share = |share: &[u8]| format!("-> X25519 {}", BASE64.encode(share));
    let raw_share = BASE64.decode(encoded).unwrap();
    let long_share = with_share(&[&raw_share[..], &[0]].concat());
    let short_share = with_share(&raw_share[..31]);
    // A point of small order: everybody gets the same key from it.
    let low_order = with_share(&[&[1][..], &[0; 31]].concat());
    let identity = with_share(&[0; 32]);
    let mut wrong_tag = BASE64.decode(body).unwrap();
    wrong_tag[31] ^= 0xff;
    let wrong_tag = BASE64.encode(wrong_tag);
    let long_key = BASE64.encode([9; 25 + TAG_BYTES]);
    let full = "A".repeat(64);
    let (half, long) = ("A".repeat(32), "A".repeat(68));
    let fifty = BASE64.encode([b'A'; 50]);
    let odd_end = not_canonical(&fifty[64..]);
    let padded = format!("{}=", &fifty[64..]);
    let with_return = format!("{half}\r{}", &half[1..]);
    let (odd_body, odd_share) = (not_canonical(body), not_canonical(share));
    let extra = format!("{share} 1234");
    let lowercase = share.replace("X25519", "x25519");
    let all: String = ('!'..='~').collect();
    let all = format!("-> {} {}", &all[..40], &all[40..]);

    // What stands after the lines for our key.
    let after: [(&str, &[&str], Is); 15] = [
        ("x25519", &[], Is::Read),
        ("x25519_grease", &["-> grease", ""], Is::Read),
        ("stanza_empty_body", &["-> empty", ""], Is::Read),
        (
            "stanza_empty_last_line",
            &["-> stanza", &full, &full, ""],
            Is::Read,
        ),
        ("stanza_valid_characters", &[&all, ""], Is::Read),
        ("stanza_bad_start", &["-- stanza", ""], Is::Damaged),
        (
            "stanza_base64_padding",
            &["-> stanza", &fifty[..64], &padded],
            Is::Damaged,
        ),
        (
            "stanza_empty_argument",
            &["-> stanza  argument", ""],
            Is::Damaged,
        ),
        (
            "stanza_invalid_character",
            &["-> stanza è", ""],
            Is::Damaged,
        ),
        ("stanza_long_line", &["-> stanza", &long, ""], Is::Damaged),
        ("stanza_missing_body", &["-> empty"], Is::Damaged),
        (
            "stanza_missing_final_line",
            &["-> stanza", &full],
            Is::Damaged,
        ),
        (
            "stanza_multiple_short_lines",
            &["-> stanza", &half, &half],
            Is::Damaged,
        ),
        ("stanza_no_arguments", &["-> ", ""], Is::Damaged),
        (
            "stanza_not_canonical",
            &["-> stanza", &fifty[..64], &odd_end],
            Is::Damaged,
        ),
    ];
    let payload = payload(&[(3, true)]);
    let version = "age-encryption.org/v1";
    for (name, lines, expected) in after {
        let header = signed(version, &[&[share, body], lines].concat());
        check(name, &header, &payload, expected).await;
    }
    let whole: [(&str, &[&str], Is); 14] = [
        (
            "stanza_spurious_cr",
            &[share, body, "-> stanza", &with_return],
            Is::Damaged,
        ),
        ("x25519_bad_tag", &[share, &wrong_tag], Is::NoMatch),
        ("x25519_extra_argument", &[&extra, body], Is::Damaged),
        ("x25519_identity", &[&identity, body], Is::Damaged),
        ("x25519_long_file_key", &[share, &long_key], Is::Damaged),
        ("x25519_long_share", &[&long_share, body], Is::Damaged),
        ("x25519_low_order", &[&low_order, body], Is::Damaged),
        ("x25519_lowercase", &[&lowercase, body], Is::NoMatch),
        (
            "x25519_multiple_recipients",
            &[&other_share, &other_body, share, body],
            Is::Read,
        ),
        ("x25519_no_match", &[&other_share, &other_body], Is::NoMatch),
        (
            "x25519_not_canonical_body",
            &[share, &odd_body],
            Is::Damaged,
        ),
        (
            "x25519_not_canonical_share",
            &[&odd_share, body],
            Is::Damaged,
        ),
        ("x25519_short_share", &[&short_share, body], Is::Damaged),
        (
            "scrypt_and_x25519",
            &["-> scrypt AA 10", body, share, body],
            Is::Damaged,
        ),
    ];
    for (name, lines, expected) in whole {
        check(name, &signed(version, lines), &payload, expected).await;
    }
    let lines = [share, body];
    let other_version = signed("age-encryption.org/v1234", &lines);
    check("version_unsupported", &other_version, &payload, Is::Damaged).await;
    check("empty", "", &[], Is::Damaged).await;

    let good = signed(version, &lines);
    let (signed, mac) = good.trim_end().rsplit_once(' ').unwrap();
    let other_mac = age::signature(&[0; 16], signed).unwrap();
    let ends = [
        ("hmac_bad", format!(" {other_mac}\n")),
        ("hmac_extra_space", format!("  {mac}\n")),
        ("hmac_garbage", format!(" {mac}AAA\n")),
        ("hmac_missing", "\n".to_owned()),
        ("hmac_no_space", format!("{mac}\n")),
        ("hmac_not_canonical", format!(" {}\n", not_canonical(mac))),
        ("hmac_trailing_space", format!(" {mac} \n")),
        ("hmac_truncated", format!(" {}\n", &mac[..4])),
    ];
    for (name, end) in ends {
        check(name, &format!("{signed}{end}"), &payload, Is::Damaged).await;
    }
    let with_returns = good.replace('\n', "\r\n");
    check("header_crlf", &with_returns, &payload, Is::Damaged).await;
}

#[tokio::test]
async fn payloads() {
    const FULL: usize = PIECE_BYTES;
    let [share, body] = lines_for(KEY, &CHOSEN);
    let header = signed("age-encryption.org/v1", &[&share, &body]);
    let many = |count: usize, last: usize| {
        let mut pieces = vec![(FULL, false); count];
        pieces.push((last, true));
        pieces
    };
    let good = [
        ("stream_257_chunks", many(256, 1)),
        ("stream_257_chunks_full", many(256, FULL)),
        ("stream_258_chunks", many(257, 1)),
        ("stream_empty_payload", many(0, 0)),
        ("stream_last_chunk_full", many(0, FULL)),
        ("stream_last_chunk_full_second", many(1, FULL)),
        ("stream_three_chunks", many(2, FULL)),
        ("stream_two_chunks", many(1, FULL)),
    ];
    for (name, pieces) in good {
        check(name, &header, &payload(&pieces), Is::Read).await;
    }
    let (full, last) = ((FULL, false), (FULL, true));
    /// The bytes of each piece, and whether it says that it is the last one.
    type Pieces<'a> = &'a [(usize, bool)];
    let bad: [(&str, Pieces<'_>, usize); 14] = [
        ("stream_last_chunk_empty", &[full, (0, true)], 0),
        ("stream_no_chunks", &[], 0),
        ("stream_no_final", &[(1, false)], 0),
        ("stream_no_final_full", &[full], 0),
        ("stream_no_final_two_chunks", &[full, (1, false)], 0),
        ("stream_no_final_two_chunks_full", &[full, full], 0),
        ("stream_short_chunk", &[], 12),
        ("stream_short_second_chunk", &[full], 12),
        ("stream_trailing_garbage_long", &[last], 20),
        ("stream_trailing_garbage_short", &[last], 12),
        ("stream_two_final_chunks", &[last, (1, true)], 0),
        ("stream_two_final_chunks_full", &[last, last], 0),
        (
            "stream_two_final_chunks_second",
            &[full, last, (1, true)],
            0,
        ),
        ("stream_two_final_chunks_short", &[(1, true), (1, true)], 0),
    ];
    for (name, pieces, garbage) in bad {
        let payload = [payload(pieces), vec![5; garbage]].concat();
        check(name, &header, &payload, Is::Damaged).await;
    }
    let tags = [
        ("stream_bad_tag", many(0, 3)),
        ("stream_bad_tag_second_chunk", many(1, 1)),
        ("stream_bad_tag_second_chunk_full", many(1, FULL)),
    ];
    for (name, pieces) in tags {
        let mut payload = payload(&pieces);
        *payload.last_mut().unwrap() ^= 0x20;
        check(name, &header, &payload, Is::Damaged).await;
    }
    let short = payload(&[(3, true)]);
    let cut = [
        ("stream_missing_tag", short.len() - TAG_BYTES),
        ("stream_no_nonce", 0),
        ("stream_short_nonce", 12),
    ];
    for (name, length) in cut {
        check(name, &header, &short[..length], Is::Damaged).await;
    }
}
