//! Compares the members of a migration's source cluster with each other, while clients may be
//! writing. Members of etcd 3.3 can diverge and still report as healthy (etcd issue 11651).

use std::collections::{BTreeMap, BTreeSet};

use serde::Serialize;

use crate::text;

const MAX_LISTED_DIFFERENCES: usize = 5;

/// A member's state once it has applied every acknowledged write.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct MemberReading {
    /// The member's newest revision.
    pub revision: i64,
    /// A fingerprint of each user, role, lease and v2 key, by name.
    pub entries: BTreeMap<String, String>,
}

impl MemberReading {
    /// Describes how this member differs from the reference member, which was read once `before`
    /// and once `after` this member. Whatever clients changed between those two readings is not a
    /// difference.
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
                .take(MAX_LISTED_DIFFERENCES)
                .map(|name| text::escape_bytes(name.as_bytes())),
        );
        found
    }
}

/// The result of comparing all voters of the source cluster with the reference member.
#[derive(Debug, Default, Serialize)]
pub struct MemberReport {
    /// The names of the reference member and of the members that are equal to it.
    pub equal: Vec<String>,
    /// The names of the members that the operator excluded from the comparison.
    pub skipped: Vec<String>,
    /// One message for each member that differs or could not be compared.
    pub problems: Vec<String>,
}

impl MemberReport {
    /// Records a member's differences from the reference member, or the error that prevented the
    /// comparison.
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
