//! Compares the members of a source with each other, while clients may write. Members of etcd 3.3 can
//! diverge and stay healthy (etcd issue 11651).

use std::collections::{BTreeMap, BTreeSet};

use serde::Serialize;

use crate::text;

const NAMED: usize = 5;

/// A member's state once it has applied every acknowledged write.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct MemberReading {
    /// Its newest revision.
    pub revision: i64,
    /// A fingerprint of each user, role, lease and v2 key, by name.
    pub entries: BTreeMap<String, String>,
}

impl MemberReading {
    /// How this member differs from the reference member, which was read `before` and `after` it. What
    /// clients have changed between those two does not count.
    #[must_use]
    pub fn differences(
        &self,
        before: &Self,
        after: &Self,
        has_same_keys: bool,
    ) -> Vec<String> {
        let mut found = Vec::new();
        if !(before.revision..=after.revision).contains(&self.revision) {
            found.push(format!(
                "revision {} instead of {}",
                self.revision, after.revision
            ));
        } else if !has_same_keys {
            found.push(format!("the keys at revision {}", before.revision));
        }
        let names: BTreeSet<_> =
            before.entries.keys().chain(self.entries.keys()).collect();
        let differing = names.into_iter().filter(|name| {
            let reference = before.entries.get(*name);
            reference == after.entries.get(*name) && reference != self.entries.get(*name)
        });
        found.extend(
            differing
                .take(NAMED)
                .map(|name| text::written(name.as_bytes())),
        );
        found
    }
}

/// The result for all voters of the source.
#[derive(Debug, Default, Serialize)]
pub struct MemberReport {
    /// The reference member, and those that are equal to it.
    pub equal: Vec<String>,
    /// Those that the operator has excluded.
    pub skipped: Vec<String>,
    /// A sentence for each of the others.
    pub problems: Vec<String>,
}

impl MemberReport {
    /// Takes a member's differences from the reference member, or why they are unknown.
    pub fn add(
        &mut self,
        name: &str,
        reference: &str,
        result: Result<Vec<String>, String>,
    ) {
        match result {
            Ok(differences) if differences.is_empty() => self.equal.push(name.to_owned()),
            Ok(differences) => self.problems.push(format!(
                "Member {name} differs from {reference}: {}",
                differences.join(", ")
            )),
            Err(why) => self
                .problems
                .push(format!("Member {name} was not compared: {why}")),
        }
    }
}
