//! Decides which API tokens and root passwords stay revoked while one scheduler is active.
//!
//! A secret that was removed before this scheduler took over stays revoked, even if this host's
//! file still contains it. It becomes valid again only when the scheduler has seen the file without
//! the secret, and later with it.

use std::collections::{BTreeMap, BTreeSet};

use super::digests::{DigestSnapshot, Digests, ROOT_PASSWORD_OPTION, TOKEN_FILE_OPTION};
use super::history::{History, REVOCABLE_OPTIONS};
use crate::adapters::retired_secrets::RevokedDigests;

/// In what way a credential file of the active scheduler is outdated.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum OutdatedKind {
    /// The file contains some revoked secrets, which are ignored.
    SomeRetired,
    /// Every secret in the file is revoked.
    AllRetired,
    /// The file differs from the previous scheduler's file, but is used as it is.
    Unfiltered,
}

pub(super) struct Revocations {
    pub(super) history: History,
    /// The outdated files, by the name of their option.
    pub(super) outdated: BTreeMap<String, OutdatedKind>,
    /// The IDs of the revoked secrets, by the name of their option.
    revoked: BTreeMap<&'static str, BTreeSet<String>>,
    /// The revoked IDs that this scheduler has seen missing from their file. Such a secret becomes
    /// valid again if it returns to the file.
    seen_absent: BTreeSet<String>,
    /// The digests of the files at the previous read.
    previous_digests: Digests,
}

impl Revocations {
    pub(super) fn new(mut history: History, files: &DigestSnapshot) -> Self {
        history.token_ids.extend(files.token_ids.clone());
        Revocations {
            revoked: REVOCABLE_OPTIONS
                .map(|option| (option, history.retired_ids(option)))
                .into(),
            history,
            outdated: BTreeMap::new(),
            seen_absent: BTreeSet::new(),
            previous_digests: Digests::new(),
        }
    }

    pub(super) fn retired_secrets(&self) -> RevokedDigests {
        RevokedDigests {
            salt: self.history.key.clone(),
            tokens: self.revoked[TOKEN_FILE_OPTION].clone(),
            passwords: self.revoked[ROOT_PASSWORD_OPTION].clone(),
        }
    }

    /// Applies a new snapshot of the credential files on `host`. Returns each option whose secrets
    /// have changed, with a description of the change.
    pub(super) fn update(
        &mut self,
        host: &str,
        files: &DigestSnapshot,
    ) -> Vec<(String, String)> {
        self.history.token_ids.extend(files.token_ids.clone());
        self.outdated.retain(|option, _| {
            self.previous_digests.get(option) == files.digests.get(option)
        });
        for option in self.history.outdated_at_takeover(host, &files.digests) {
            self.outdated.insert(option, OutdatedKind::Unfiltered);
        }
        let mut in_force = files.digests.clone();
        for option in REVOCABLE_OPTIONS {
            self.remove_revoked(option, &mut in_force);
        }
        self.previous_digests.extend(files.digests.clone());
        self.history.update(host, in_force)
    }

    fn remove_revoked(&mut self, option: &'static str, files: &mut Digests) {
        self.outdated.remove(option);
        let (Some(secrets), Some(revoked)) =
            (files.get_mut(option), self.revoked.get_mut(option))
        else {
            return;
        };
        let ids: BTreeSet<String> = secrets
            .iter()
            .map(|secret| self.history.id_of(secret).clone())
            .collect();
        revoked.retain(|id| !(ids.contains(id) && self.seen_absent.contains(id)));
        // An empty file does not prove that a secret was removed, because the file may be in the
        // middle of being rewritten with the same content.
        if !ids.is_empty() {
            self.seen_absent.extend(revoked.difference(&ids).cloned());
        }
        if revoked.is_disjoint(&ids) {
            return;
        }
        secrets.retain(|secret| !revoked.contains(self.history.id_of(secret)));
        let kind = if secrets.is_empty() {
            OutdatedKind::AllRetired
        } else {
            OutdatedKind::SomeRetired
        };
        self.outdated.insert(option.to_owned(), kind);
        // Keeps the current secrets that this outdated file has never contained. They were not
        // removed from it, so they must not be recorded as retired.
        let previous = self.previous_digests.get(option);
        let current = self.history.current.get(option).into_iter().flatten();
        secrets.extend(
            current
                .filter(|secret| {
                    previous.is_none_or(|previous| !previous.contains(secret))
                })
                .cloned(),
        );
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::adapters::retired_secrets::TokenId;

    /// Returns the revocations after a sequence of `steps`, each of which is the active host and
    /// the content of its file. A change of the host simulates a takeover.
    fn revocations_after(option: &str, steps: &[(&str, &str)]) -> Revocations {
        let mut active = (
            None,
            Revocations::new(History::default(), &DigestSnapshot::default()),
        );
        for (host, content) in steps {
            let mut files = DigestSnapshot::default();
            files.add_file(option, content.as_bytes(), "");
            if active.0 != Some(host) {
                let stored = serde_json::to_string(&active.1.history).unwrap();
                active = (
                    Some(host),
                    Revocations::new(serde_json::from_str(&stored).unwrap(), &files),
                );
            }
            active.1.update(host, &files);
        }
        active.1
    }

    #[test]
    fn a_secret_returns_only_if_the_active_scheduler_sees_it_come_back() {
        for (option, old, new) in [
            (TOKEN_FILE_OPTION, "read:old", "read:new"),
            (TOKEN_FILE_OPTION, "operate:old", "operate:new"),
            (TOKEN_FILE_OPTION, "write:old", "write:new"),
            (ROOT_PASSWORD_OPTION, "old", "new"),
        ] {
            for (steps, expected) in [
                (&[("a", old), ("a", new), ("b", old)][..], [true, false]),
                (
                    &[("a", old), ("a", new), ("b", old), ("b", ""), ("b", old)],
                    [true, false],
                ),
                (
                    &[("a", old), ("a", new), ("b", old), ("a", new), ("b", old)],
                    [true, false],
                ),
                (&[("a", old), ("b", new), ("a", old)], [true, false]),
                (&[("a", old), ("a", new), ("a", old)], [false, false]),
                (
                    &[("a", old), ("b", new), ("a", old), ("a", new), ("a", old)],
                    [false, false],
                ),
                (
                    &[("a", old), ("b", new), ("a", new), ("a", old), ("b", new)],
                    [false, true],
                ),
            ] {
                let retired = revocations_after(option, steps).retired_secrets();
                let found = [old, new].map(|secret| {
                    retired.has_token(TokenId::of_line(secret))
                        || retired.has_password(secret)
                });
                assert_eq!(found, expected, "{steps:?}");
            }
        }
    }

    #[test]
    fn an_outdated_file_is_reported_until_it_is_corrected() {
        const BACKUP_CREDENTIALS: &str = "backup.credentials";
        for (option, steps, expected) in [
            (
                TOKEN_FILE_OPTION,
                &[("a", "t alice"), ("a", "t bob"), ("b", "t alice")][..],
                None,
            ),
            (
                TOKEN_FILE_OPTION,
                &[("a", "t alice"), ("a", "u"), ("b", "write:t bob")],
                Some(OutdatedKind::AllRetired),
            ),
            (
                TOKEN_FILE_OPTION,
                &[("a", "t\nu"), ("a", "read:t\nu"), ("b", "t\nu")],
                Some(OutdatedKind::SomeRetired),
            ),
            (
                TOKEN_FILE_OPTION,
                &[("a", "t\nu"), ("a", "u"), ("b", "t\nu"), ("b", "u")],
                None,
            ),
            (
                TOKEN_FILE_OPTION,
                &[
                    ("a", "t\nu"),
                    ("a", "u"),
                    ("b", "t\nu"),
                    ("b", "t"),
                    ("a", "u"),
                ],
                Some(OutdatedKind::AllRetired),
            ),
            (
                BACKUP_CREDENTIALS,
                &[("a", "AGE_SECRET_KEY=k"), ("b", "AGE_SECRET_KEY=j")],
                Some(OutdatedKind::Unfiltered),
            ),
            (
                BACKUP_CREDENTIALS,
                &[
                    ("a", "AGE_SECRET_KEY=k"),
                    ("b", "AGE_SECRET_KEY=j"),
                    ("b", "AGE_SECRET_KEY=k"),
                ],
                None,
            ),
        ] {
            assert_eq!(
                revocations_after(option, steps)
                    .outdated
                    .get(option)
                    .copied(),
                expected,
                "{steps:?}"
            );
        }
    }
}
