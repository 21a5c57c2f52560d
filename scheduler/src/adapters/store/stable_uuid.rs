//! UUIDs that are made from names instead of chance, so that what an operator
//! noted down still names the same thing after the scheduler restarted.

use sha2::{Digest, Sha256};

/// The UUID of a list of names. Names are kept apart by a byte that no name
/// holds, so that `["ab", "c"]` and `["a", "bc"]` differ.
pub(crate) fn from_names(names: &[&str]) -> String {
    let mut hash = Sha256::new();
    for name in names {
        hash.update(name.as_bytes());
        hash.update([0]);
    }
    from_digest(&hash.finalize().into())
}

/// The first half of a SHA-256 in the form of a UUID: version 8 (made by the
/// application's own rule), variant 1.
pub(crate) fn from_digest(digest: &[u8; 32]) -> String {
    let mut bytes = [0; 16];
    bytes.copy_from_slice(&digest[..16]);
    uuid::Builder::from_custom_bytes(bytes)
        .into_uuid()
        .to_string()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn stable_and_distinct() {
        // Frozen: operators' notes and scripts hold such ids.
        assert_eq!(
            from_names(&["etcd", "deploy", "agents"]),
            "01f317d1-aa4d-8231-88f9-61ce0ff52d4f"
        );
        assert_ne!(from_names(&["ab", "c"]), from_names(&["a", "bc"]));
    }
}
