//! The tokens and passwords that have been revoked, and that this scheduler must not use even if
//! its credential files still contain them.
//!
//! The check is made where a token is accepted and where the password is set, so reloading a file
//! cannot bypass it.

use std::collections::BTreeSet;
use std::num::NonZeroU32;
use std::sync::Arc;

use aws_lc_rs::pbkdf2::{self, PBKDF2_HMAC_SHA256};
use parking_lot::RwLock;
use sha2::{Digest, Sha256};

/// The number of PBKDF2 iterations for the digest of a password. Passwords are chosen by people, so
/// guessing them from a digest must be slow.
pub(crate) const PASSWORD_ITERATIONS: NonZeroU32 = NonZeroU32::new(50_000).unwrap();

/// The digests of revoked tokens and passwords. All of them are salted with `key`.
#[derive(Debug)]
pub(crate) struct RevokedDigests {
    pub(crate) salt: String,
    pub(crate) tokens: BTreeSet<String>,
    pub(crate) passwords: BTreeSet<String>,
}

impl RevokedDigests {
    pub(crate) fn has_token(&self, token: TokenId) -> bool {
        self.tokens.contains(&token.digest(&self.salt))
    }

    pub(crate) fn has_password(&self, password: &str) -> bool {
        !self.passwords.is_empty()
            && self.passwords.contains(&digest(
                password.as_bytes(),
                &self.salt,
                PASSWORD_ITERATIONS,
            ))
    }
}

/// The current [`RevokedDigests`]. The secret watcher writes them, and the API and the member client read them through
/// clones of this handle.
#[derive(Clone, Debug, Default)]
pub(crate) struct RevokedSecrets(Arc<RwLock<Option<RevokedDigests>>>);

impl RevokedSecrets {
    pub(crate) fn replace(&self, secrets: RevokedDigests) {
        *self.0.write() = Some(secrets);
    }

    pub(crate) fn has_token(&self, token: TokenId) -> bool {
        self.contains(|secrets| secrets.has_token(token))
    }

    /// Whether `password` has been revoked. `source` is the value of `etcd.root_password`. Only a
    /// password from a file is checked, since other sources cannot differ between the schedulers.
    pub(crate) fn has_password(&self, source: &str, password: &str) -> bool {
        source.starts_with('/') && self.contains(|secrets| secrets.has_password(password))
    }

    fn contains(&self, has: impl FnOnce(&RevokedDigests) -> bool) -> bool {
        let secrets = self.0.read();
        secrets.as_ref().is_some_and(has)
    }
}

/// Identifies a token by a hash of its scope and value. The formatting of its line in the token
/// file and the owner's name do not matter.
#[derive(Clone, Copy, Debug)]
pub(crate) struct TokenId([u8; 32]);

impl TokenId {
    pub(crate) fn of_line(line: &str) -> Self {
        let (scope, rest) = line.split_once(':').unwrap_or(("write", line));
        let token = rest.split_whitespace().next().unwrap_or_default();
        TokenId(Sha256::digest(format!("{scope}:{token}")).into())
    }

    pub(crate) fn digest(self, key: &str) -> String {
        digest(&self.0, key, NonZeroU32::MIN)
    }
}

pub(crate) fn digest(secret: &[u8], key: &str, iterations: NonZeroU32) -> String {
    let mut digest = [0; 8];
    pbkdf2::derive(
        PBKDF2_HMAC_SHA256,
        iterations,
        key.as_bytes(),
        secret,
        &mut digest,
    );
    hex::encode(digest)
}
