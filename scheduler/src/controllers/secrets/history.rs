//! Records which secrets the active scheduler's credential files contain and have contained, to
//! detect outdated files on other hosts.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use super::digests::{
    Digests, ROOT_PASSWORD_OPTION, SecretDigest, TOKEN_FILE_OPTION, is_host_specific,
};

/// How many removed secrets are remembered for each option. The state store limits the size of an
/// entry.
const MAX_RETIRED_PER_OPTION: usize = 100;

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct History {
    /// The random key of the digests. It stays in the state store, and no digest is ever shown to
    /// users.
    pub(super) key: String,
    /// The scheduler process that wrote this history.
    pub(super) scheduler: String,
    /// The host whose credential files `current` describes.
    host: String,
    pub(super) current: Digests,
    /// The secrets that operators have removed from each option's file, oldest first.
    retired: BTreeMap<String, Vec<SecretDigest>>,
    /// The secrets in the operator's safe copy of the credential files, as far as they are known.
    kept: Option<Digests>,
    /// Maps the digest of each current or retired line of the token file to the digest of its token
    /// and scope. Empty in a history that release 1.4.0 stored.
    pub(super) token_ids: BTreeMap<String, String>,
}

/// The options whose retired secrets are rejected even if a file still contains them. A retired
/// secret of any other option may still be needed, for example to decrypt a backup.
pub(super) const REVOCABLE_OPTIONS: [&str; 2] = [TOKEN_FILE_OPTION, ROOT_PASSWORD_OPTION];

/// How a standby's credential files differ from those of the active scheduler.
#[derive(Debug, Default, PartialEq)]
pub(crate) struct Comparison {
    /// The differences because of which a takeover would lose a required secret or bring back a
    /// removed one.
    pub(crate) problems: Vec<String>,
    /// The options whose files differ in a harmless way, as during a rotation.
    pub(crate) differences: Vec<String>,
}

impl History {
    /// Returns the ID of a secret. Lines of the token file that have the same token and scope have
    /// the same ID. For any other secret, the ID is its digest.
    pub(super) fn id_of<'a>(&'a self, secret: &'a SecretDigest) -> &'a String {
        self.token_ids.get(&secret.digest).unwrap_or(&secret.digest)
    }

    pub(super) fn retired_ids(&self, option: &str) -> BTreeSet<String> {
        let current: BTreeSet<&String> = self
            .current
            .get(option)
            .into_iter()
            .flatten()
            .map(|secret| self.id_of(secret))
            .collect();
        let retired = self
            .retired
            .get(option)
            .into_iter()
            .flatten()
            .map(|secret| self.id_of(secret));
        retired
            .filter(|id| !current.contains(id))
            .cloned()
            .collect()
    }

    /// Returns the options whose `files` contain a retired secret or lack a required one, after a
    /// scheduler on `host` has taken over from another host. Returns none if the host is unchanged.
    pub(super) fn outdated_at_takeover(
        &self,
        host: &str,
        files: &Digests,
    ) -> Vec<String> {
        let is_outdated = |option: &str, local_secrets| {
            self.host != host
                && !is_host_specific(option)
                && self.takeover_problem(option, local_secrets).is_some()
        };
        files
            .iter()
            .filter(|(option, local_secrets)| is_outdated(option, local_secrets))
            .map(|(option, _)| option.clone())
            .collect()
    }

    fn takeover_problem(
        &self,
        option: &str,
        local_secrets: &BTreeSet<SecretDigest>,
    ) -> Option<&'static str> {
        let mut missing = self.current.get(option)?.difference(local_secrets);
        if self.has_retired(option, local_secrets) {
            Some("has a secret that was removed on the active scheduler's host")
        } else {
            missing
                .any(|secret| secret.is_required)
                .then_some("lacks a secret that the active scheduler uses")
        }
    }

    fn has_retired(&self, option: &str, secrets: &BTreeSet<SecretDigest>) -> bool {
        self.retired
            .get(option)
            .into_iter()
            .flatten()
            .any(|secret| secrets.contains(secret))
    }

    /// Records the `new_digests` of the files on `host`. Returns each option whose file has
    /// changed, with a description of the change.
    pub(super) fn update(
        &mut self,
        host: &str,
        new_digests: Digests,
    ) -> Vec<(String, String)> {
        let is_takeover = std::mem::replace(&mut self.host, host.to_owned()) != host;
        let mut changes = Vec::new();
        for (option, secrets) in new_digests {
            let Some(old) = self.current.insert(option.clone(), secrets.clone()) else {
                continue;
            };
            if old == secrets {
                continue;
            }
            if is_takeover && is_host_specific(&option) {
                if let Some(safe_copy) = &mut self.kept
                    && let Some(copied_secrets) = safe_copy.get_mut(&option)
                    && *copied_secrets == old
                {
                    *copied_secrets = secrets;
                }
                continue;
            }
            let mut description = format!(
                "{} added, {} removed",
                secrets.difference(&old).count(),
                old.difference(&secrets).count()
            );
            if self.has_retired(&option, &secrets) {
                description += "; an earlier secret is in use again";
            }
            let retired = self.retired.entry(option.clone()).or_default();
            retired.retain(|secret| !secrets.contains(secret));
            if is_takeover {
                description += "; the scheduler that took over has another file";
            }
            if !is_takeover || REVOCABLE_OPTIONS.contains(&option.as_str()) {
                retired.extend(old.difference(&secrets).cloned());
                retired.drain(..retired.len().saturating_sub(MAX_RETIRED_PER_OPTION));
            }
            changes.push((option, description));
        }
        let lines = self
            .current
            .get(TOKEN_FILE_OPTION)
            .into_iter()
            .flatten()
            .chain(self.retired.get(TOKEN_FILE_OPTION).into_iter().flatten());
        let remembered_digests: BTreeSet<&String> =
            lines.map(|line| &line.digest).collect();
        self.token_ids
            .retain(|line, _| remembered_digests.contains(line));
        if self.kept.is_none() {
            self.mark_safe_copy_current();
        }
        changes
    }

    pub(super) fn mark_safe_copy_current(&mut self) {
        self.kept = Some(self.current.clone());
    }

    /// Returns the options whose credential files differ from the operator's safe copy.
    pub(super) fn changed_since_safe_copy(&self) -> Vec<&str> {
        let changed = self.current.iter().filter(|(option, secrets)| {
            self.kept
                .as_ref()
                .is_some_and(|kept| kept.get(*option) != Some(secrets))
        });
        changed.map(|(option, _)| option.as_str()).collect()
    }

    pub(super) fn compare(&self, standby: &Digests) -> Comparison {
        let mut comparison = Comparison::default();
        for (option, local_secrets) in standby
            .iter()
            .filter(|(option, _)| !is_host_specific(option))
        {
            if let Some(problem) = self.takeover_problem(option, local_secrets) {
                comparison.problems.push(format!("its {option} {problem}"));
            } else if self
                .current
                .get(option)
                .is_some_and(|active| active != local_secrets)
            {
                comparison.differences.push(option.clone());
            }
        }
        comparison
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::controllers::secrets::digests;

    fn file_digests(option: &str, text: &str) -> Digests {
        let mut snapshot = digests::DigestSnapshot::default();
        snapshot.add_file(option, text.as_bytes(), "key");
        snapshot.digests
    }

    #[test]
    fn a_standby_is_ready_if_a_takeover_locks_out_and_brings_back_nothing() {
        // `expected` is the number of problems and the number of harmless differences.
        for (option, active, standby, expected) in [
            (
                TOKEN_FILE_OPTION,
                &["a\nb"][..],
                "\u{feff}b\r\n# note\r\na",
                (0, 0),
            ),
            (TOKEN_FILE_OPTION, &["a"], "a\nb", (0, 1)),
            (TOKEN_FILE_OPTION, &["a\nb"], "a", (1, 0)),
            (TOKEN_FILE_OPTION, &["a\nb", "b"], "a\nb", (1, 0)),
            (TOKEN_FILE_OPTION, &["a\nb", "b", "a\nb"], "a\nb", (0, 0)),
            (digests::ROOT_PASSWORD_OPTION, &["#a"], "#b", (1, 0)),
            ("scheduler.ca_key_file", &["a\nb"], "a", (0, 1)),
            ("scheduler.tls_key", &["a"], "b", (0, 0)),
            ("backup.credentials", &["AWS_ID=a"], "AWS_ID=b", (0, 1)),
            (
                "backup.credentials",
                &["AWS_ID=a\nAGE_SECRET_KEY=k"],
                "AWS_ID=a",
                (1, 0),
            ),
            ("scheduler.a_future_option", &["a"], "b", (1, 0)),
        ] {
            let mut history = History::default();
            let events: usize = active
                .iter()
                .map(|text| history.update("host", file_digests(option, text)).len())
                .sum();
            assert_eq!(events, active.len() - 1);
            let found = history.compare(&file_digests(option, standby));
            assert_eq!(
                (found.problems.len(), found.differences.len()),
                expected,
                "{option} {active:?} {standby:?}"
            );
        }
    }

    #[test]
    fn the_kept_copy_is_outdated_until_it_is_renewed_or_the_change_is_undone() {
        let mut history = History::default();
        for (text, is_outdated) in [("a", false), ("b", true), ("a", false), ("c", true)]
        {
            history.update("host", file_digests(TOKEN_FILE_OPTION, text));
            assert_eq!(
                history.changed_since_safe_copy() == [TOKEN_FILE_OPTION],
                is_outdated,
                "{text}"
            );
        }
        history.update("host", file_digests("scheduler.tls_key", "a"));
        history.mark_safe_copy_current();
        assert_eq!(
            history.update("other host", file_digests("scheduler.tls_key", "b")),
            []
        );
        assert!(history.changed_since_safe_copy().is_empty());
    }

    #[test]
    fn the_quick_digest_of_a_password_is_replaced_by_a_slow_one() {
        const OPTION: &str = "scheduler.mesos_credential";
        let files = serde_json::json!({OPTION: [{"digest": "ffab61b68fa3be93", "is_required": false}]});
        let sample = serde_json::json!({"key": "key", "current": files, "kept": files, "retired": files});
        let state = crate::release_1_7_0::State::new();
        let store = state.open();
        let entry = serde_json::json!({"format": 1, "value": sample});
        store.put_sample(super::super::ENTRY_KEY, &entry.to_string());
        store.upgrade().unwrap();
        let history = crate::adapters::store::Entry::<History>::read(
            &store,
            super::super::ENTRY_KEY,
        )
        .unwrap();
        assert_eq!(history.current, file_digests(OPTION, "secret"));
        let json = serde_json::to_string(&history).unwrap();
        assert!(!json.contains("ffab61b68fa3be93"));
    }

    #[test]
    fn format_1_is_read() {
        let sample = r#"{"key": "key", "scheduler": "s", "host": "h", "kept": {}, "retired": {"o": []},
            "current": {"o": [{"digest": "ffab61b68fa3be93", "is_required": true}]}}"#;
        let history: History = serde_json::from_str(sample).unwrap();
        assert_eq!(history.current, file_digests("o", "secret"));
        assert_eq!(history.changed_since_safe_copy(), ["o"]);
    }
}
