//! Reads etcd's stored users and roles (etcd: `server/storage/schema/auth*.go`, `authpb`), and
//! finds the access that one database grants and another does not.

use std::collections::BTreeMap;
use std::{fmt, io};

use prost::Message;

use crate::pages::bulk::Writer;
use crate::text;

/// The bbolt buckets for the authentication settings (enabled flag and auth revision), the users,
/// and the roles.
pub(crate) const BUCKETS: [&[u8]; 3] = [b"auth", b"authUsers", b"authRoles"];

const ROOT: &[u8] = b"root";
const REVISION_KEY: &[u8] = b"authRevision";
const READ_WRITE: i32 = 2;

type Entries = BTreeMap<Vec<u8>, Vec<u8>>;

/// The users and roles of a database, as etcd has stored them. It contains password hashes, so it
/// deliberately does not implement `Debug`.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct AuthData {
    pub(crate) settings: Entries,
    pub(crate) users: Entries,
    pub(crate) roles: Entries,
}

#[derive(Message)]
pub(crate) struct StoredUser {
    /// Empty for a user without a password.
    #[prost(bytes, tag = 2)]
    password_hash: Vec<u8>,
    #[prost(string, repeated, tag = 3)]
    pub(crate) roles: Vec<String>,
}

#[derive(Message)]
struct StoredRole {
    #[prost(message, repeated, tag = 2)]
    permissions: Vec<StoredPermission>,
}

#[derive(Message)]
struct StoredPermission {
    /// 0 allows reads, 1 writes, and 2 both.
    #[prost(int32, tag = 1)]
    kind: i32,
    #[prost(bytes, tag = 2)]
    key: Vec<u8>,
    #[prost(bytes, tag = 3)]
    range_end: Vec<u8>,
}

impl StoredPermission {
    /// Returns the exclusive end of the permission's key range, or `None` if the range is
    /// unbounded.
    fn end(&self) -> Option<Vec<u8>> {
        match self.range_end.as_slice() {
            [] => Some([&self.key[..], &[0]].concat()),
            [0] => None,
            end => Some(end.to_vec()),
        }
    }

    fn covers(&self, other: &StoredPermission) -> bool {
        let reaches_end = match (self.end(), other.end()) {
            (None, _) => true,
            (Some(_), None) => false,
            (Some(own), Some(others)) => own >= others,
        };
        (self.kind == READ_WRITE || self.kind == other.kind)
            && self.key <= other.key
            && reaches_end
    }
}

/// The protobuf encoding in which [`AuthData`] is saved.
#[derive(Message)]
struct SavedAuthData {
    #[prost(message, repeated, tag = 1)]
    settings: Vec<SavedEntry>,
    #[prost(message, repeated, tag = 2)]
    users: Vec<SavedEntry>,
    #[prost(message, repeated, tag = 3)]
    roles: Vec<SavedEntry>,
}

#[derive(Message)]
struct SavedEntry {
    #[prost(bytes, tag = 1)]
    key: Vec<u8>,
    #[prost(bytes, tag = 2)]
    value: Vec<u8>,
}

/// Access that one database grants and another does not. It never contains key names, because API
/// clients with a `read:` token can see it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ExtraAccess {
    /// Authentication is disabled.
    Unauthenticated,
    /// A user that the other database lacks.
    User(String),
    /// This user has a different password in the other database.
    Password(String),
    /// A role that the user does not have in the other database.
    Role { user: String, role: String },
    /// This role has a permission that it lacks in the other database.
    Permission(String),
}

impl fmt::Display for ExtraAccess {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Unauthenticated => formatter.write_str(
                "full access for every client until authentication is enabled again",
            ),
            Self::User(user) => write!(formatter, "user {user}"),
            Self::Password(user) => write!(formatter, "another password of user {user}"),
            Self::Role { user, role } => write!(formatter, "role {role} for user {user}"),
            Self::Permission(role) => {
                write!(formatter, "more permissions of role {role}")
            }
        }
    }
}

impl AuthData {
    /// Whether authentication is enabled.
    #[must_use]
    pub fn is_enabled(&self) -> bool {
        let switch = self.settings.get(&b"authEnabled"[..]);
        switch.is_some_and(|value| value == &[1])
    }

    /// The auth revision, which each change of users or roles increments. 0 if none is stored.
    #[must_use]
    pub fn revision(&self) -> u64 {
        let stored = self.settings.get(REVISION_KEY);
        let bytes = stored.and_then(|value| value.first_chunk());
        bytes.map_or(0, |bytes| u64::from_be_bytes(*bytes))
    }

    /// Increments the auth revision, and raises it to `at_least` if it is still lower. etcd then
    /// rejects all JWTs that were issued at a lower revision (etcd: `authStore.isOpPermitted`).
    pub fn raise_revision(&mut self, at_least: u64) {
        let revision = at_least.max(self.revision().saturating_add(1));
        let value = revision.to_be_bytes().to_vec();
        self.settings.insert(REVISION_KEY.to_vec(), value);
    }

    /// The names of all users, sorted.
    #[must_use]
    pub fn user_names(&self) -> Vec<String> {
        self.users
            .keys()
            .map(|name| text::escape_bytes(name))
            .collect()
    }

    /// Whether there is no user but `root`.
    #[must_use]
    pub fn has_only_root(&self) -> bool {
        self.users.keys().all(|name| name == ROOT)
    }

    /// Whether there is a role other than `root`.
    #[must_use]
    pub fn has_client_roles(&self) -> bool {
        self.roles.keys().any(|name| name != ROOT)
    }

    /// Returns the access that these users and roles grant and `current` does not.
    ///
    /// Password hashes are salted, so a password that was set again to the same value counts as
    /// different.
    ///
    /// # Errors
    ///
    /// If a user or a role cannot be decoded.
    pub fn access_beyond(
        &self,
        current: &AuthData,
        compares_root_password: bool,
    ) -> io::Result<Vec<ExtraAccess>> {
        let mut extra = Vec::new();
        if !self.is_enabled() {
            extra.push(ExtraAccess::Unauthenticated);
        }
        for (key, value) in &self.users {
            let name = text::escape_bytes(key);
            let Some(in_current) = current.users.get(key) else {
                extra.push(ExtraAccess::User(name));
                continue;
            };
            let (user, in_current) = (
                StoredUser::decode(&value[..])?,
                StoredUser::decode(&in_current[..])?,
            );
            let has_other_password = !user.password_hash.is_empty()
                && user.password_hash != in_current.password_hash;
            if has_other_password && (compares_root_password || key != ROOT) {
                extra.push(ExtraAccess::Password(name.clone()));
            }
            for role in user
                .roles
                .iter()
                .filter(|role| !in_current.roles.contains(role))
            {
                extra.push(ExtraAccess::Role {
                    user: name.clone(),
                    role: text::escape_bytes(role.as_bytes()),
                });
            }
        }
        for (key, value) in &self.roles {
            let in_current = current.roles.get(key).map_or(&[][..], Vec::as_slice);
            let (role, in_current) = (
                StoredRole::decode(&value[..])?,
                StoredRole::decode(in_current)?,
            );
            let is_granted = |permission| {
                in_current
                    .permissions
                    .iter()
                    .any(|it| it.covers(permission))
            };
            if !role.permissions.iter().all(is_granted) {
                extra.push(ExtraAccess::Permission(text::escape_bytes(key)));
            }
        }
        Ok(extra)
    }

    /// Encodes the users and roles for [`Self::from_bytes`]. The result contains the password
    /// hashes.
    #[must_use]
    pub fn to_bytes(&self) -> Vec<u8> {
        let saved = |entries: &Entries| {
            let entries = entries.clone().into_iter();
            entries
                .map(|(key, value)| SavedEntry { key, value })
                .collect()
        };
        SavedAuthData {
            settings: saved(&self.settings),
            users: saved(&self.users),
            roles: saved(&self.roles),
        }
        .encode_to_vec()
    }

    /// Reads what [`Self::to_bytes`] has written.
    ///
    /// # Errors
    ///
    /// If the bytes are damaged.
    pub fn from_bytes(bytes: &[u8]) -> io::Result<Self> {
        let saved = SavedAuthData::decode(bytes)?;
        let entries = |saved: Vec<SavedEntry>| {
            saved.into_iter().map(|it| (it.key, it.value)).collect()
        };
        Ok(AuthData {
            settings: entries(saved.settings),
            users: entries(saved.users),
            roles: entries(saved.roles),
        })
    }

    /// Writes the settings, users and roles to a new database, as the three [`BUCKETS`].
    pub(crate) fn write(&self, writer: &mut Writer) -> io::Result<()> {
        let buckets = [&self.settings, &self.users, &self.roles];
        for (name, entries) in BUCKETS.into_iter().zip(buckets) {
            for (key, value) in entries {
                writer.put(key, value)?;
            }
            writer.end_bucket(name)?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_permission_covers_those_within_its_range_and_kind() {
        let permission = |(kind, key, range_end): (i32, &str, &str)| StoredPermission {
            kind,
            key: key.into(),
            range_end: range_end.into(),
        };
        for (granted, requested, expected) in [
            ((0, "/a/", "/a0"), (0, "/a/", "/a0"), true),
            ((2, "/a/", "/a0"), (1, "/a/b/", "/a/b0"), true),
            ((2, "/a/", "/a0"), (2, "/a/b", ""), true),
            ((2, "/a/", "\0"), (2, "/b/", "\0"), true),
            ((0, "/a", ""), (0, "/a", ""), true),
            ((0, "/a/", "/a0"), (2, "/a/", "/a0"), false),
            ((1, "/a/", "/a0"), (0, "/a/", "/a0"), false),
            ((2, "/a/", "/a0"), (2, "/a0", ""), false),
            ((2, "/a/", "/a0"), (2, "/a/", "\0"), false),
            ((2, "/a/b/", "/a0"), (2, "/a/", "/a0"), false),
            ((2, "/a", ""), (2, "/a", "/b"), false),
        ] {
            let covers = permission(granted).covers(&permission(requested));
            assert_eq!(covers, expected, "{granted:?} {requested:?}");
        }
    }

    #[test]
    fn the_auth_revision_only_rises() {
        let mut users = AuthData::default();
        for (at_least, expected) in [(100, 100), (7, 101), (101, 102)] {
            users.raise_revision(at_least);
            assert_eq!(users.revision(), expected);
        }
    }

    /// After an upgrade, a scheduler may have to read the auth data that the previous release has
    /// saved.
    #[test]
    fn the_saved_form_is_stable() {
        let saved = b"\x0a\x10\x0a\x0bauthEnabled\x12\x01\x01\x12\x09\x0a\x04root\x12\x01u\x1a\x08\x0a\x03app\x12\x01r";
        let read = AuthData::from_bytes(saved).unwrap();
        assert!(read.is_enabled() && read.has_only_root());
        assert_eq!(read.roles[&b"app"[..]], b"r");
        assert_eq!(read.to_bytes(), saved);
    }
}
