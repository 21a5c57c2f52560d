//! Tests that a migration's verification finds random differences among three source members and
//! the migrated copy. `PROPTEST_RNG_SEED` sets the seed.

use std::collections::BTreeMap;

use fastrand::Rng;
use prost::Message;

use super::*;
use crate::pages::sample::with_leaves;
use crate::reading::StoredKey;
use crate::report::User;
use crate::{ReadFilter, Scratch};

const COPY_INDEX: usize = 3;

#[derive(Clone, Debug, Default, PartialEq)]
struct MemberData {
    /// The value and lease of each put, by revision. The name of each key is its revision number.
    keys: BTreeMap<i64, (u8, i64)>,
    leases: BTreeMap<i64, i64>,
    users: BTreeMap<String, String>,
    v2_keys: BTreeMap<String, String>,
    is_unreadable: bool,
}

impl MemberData {
    fn random(rng: &mut Rng) -> Self {
        let random_entries = |rng: &mut Rng| {
            (0..rng.u8(1..4))
                .map(|number| (format!("n{number}"), "a".to_owned()))
                .collect()
        };
        MemberData {
            keys: (2..rng.i64(4..12))
                .map(|revision| (revision, (rng.u8(..), rng.i64(0..3))))
                .collect(),
            leases: [(1, 60), (2, 60), (3, 60)].into(),
            users: random_entries(rng),
            v2_keys: random_entries(rng),
            is_unreadable: false,
        }
    }

    /// Makes one random change, and returns its kind.
    ///
    /// The copy never gets changed v2 keys or becomes unreadable: its v2 keys are checked when they
    /// are written, and an unreadable copy fails the whole command.
    fn change(&mut self, rng: &mut Rng, is_copy: bool) -> &'static str {
        let revision = *rng.choice(self.keys.keys()).unwrap();
        let kind = rng.u8(..if is_copy { 8 } else { 11 });
        match kind {
            0 => self.keys.get_mut(&revision).unwrap().0 ^= 1,
            1 => drop(self.keys.remove(&revision)),
            2 => drop(self.keys.insert(20, (0, 0))),
            3 | 4 => {
                // A member never loses a lease on its own, so it gets an extra lease instead.
                let lease = if is_copy { rng.i64(1..4) } else { 4 };
                if self.leases.remove(&lease).is_none() {
                    self.leases.insert(lease, 60);
                }
                self.keys.retain(|_, (_, attached)| *attached != lease);
                self.keys.entry(revision).or_default();
            }
            5 => drop(self.users.pop_first()),
            6 => drop(self.users.insert("n0".into(), "b".into())),
            7 => drop(self.users.insert("new".into(), "a".into())),
            8 => drop(self.v2_keys.pop_first()),
            9 => drop(self.v2_keys.insert("n0".into(), "b".into())),
            _ => self.is_unreadable = true,
        }
        [
            "key",
            "key",
            "key",
            "lease",
            "lease",
            "user",
            "user",
            "user",
            "v2",
            "v2",
            "unreadable",
        ][usize::from(kind)]
    }

    fn database(&self) -> Database {
        let leaves = self.keys.iter().map(|(&revision, &(value, lease))| {
            let stored = StoredKey {
                key: revision.to_string().into(),
                mod_revision: revision,
                version: 1,
                value: vec![value],
                lease,
                ..StoredKey::default()
            };
            (
                [&revision.to_be_bytes()[..], b"_", &[0; 8]].concat(),
                stored.encode_to_vec(),
            )
        });
        let file = with_leaves(&leaves.collect::<Vec<_>>());
        let scratch = Scratch {
            directory: std::env::temp_dir(),
            min_free_bytes: 0,
        };
        let users = self.users.iter().map(|(name, role)| User {
            name: name.clone(),
            roles: vec![role.clone()],
        });
        Database {
            leases: self.leases.clone().into_iter().collect(),
            users: users.collect(),
            ..Database::read(&mut &file[..], &ReadFilter::default(), &scratch).unwrap()
        }
    }

    fn reading(&self) -> MemberReading {
        let leases = self
            .leases
            .keys()
            .map(|id| (format!("lease {id}"), String::new()));
        let v2_keys = self
            .v2_keys
            .iter()
            .map(|(key, value)| (format!("{key} (v2)"), value.clone()));
        MemberReading {
            revision: *self.keys.keys().last().unwrap(),
            entries: leases.chain(v2_keys).chain(self.users.clone()).collect(),
        }
    }
}

#[test]
fn the_result_is_equal_exactly_if_nothing_differs() {
    let seed = std::env::var("PROPTEST_RNG_SEED").map_or(1, |seed| seed.parse().unwrap());
    let mut rng = Rng::with_seed(seed);
    let mut kinds = BTreeSet::new();
    for _ in 0..400 {
        let mut datasets = vec![MemberData::random(&mut rng); COPY_INDEX + 1];
        let revision = datasets[0].reading().revision;
        // Member 0 is the reference member, from which the snapshot was taken.
        for index in (1..=COPY_INDEX)
            .filter(|_| rng.u8(..4) == 0)
            .collect::<Vec<_>>()
        {
            kinds.insert(datasets[index].change(&mut rng, index == COPY_INDEX));
        }
        let (source, reference) = (datasets[0].database(), datasets[0].reading());
        let mut members = MemberReport::default();
        for member in &datasets[1..COPY_INDEX] {
            let has_same_keys = member.database().digest(revision).unwrap()
                == source.digest(revision).unwrap();
            let differences =
                member
                    .reading()
                    .differences(&reference, &reference, has_same_keys);
            members.add(
                "other",
                "first",
                if member.is_unreadable {
                    Err("down".into())
                } else {
                    Ok(differences)
                },
            );
        }
        let comparison =
            compare(&datasets[COPY_INDEX].database(), &source, revision).unwrap();
        assert_eq!(
            comparison.is_equal(&members),
            datasets.iter().all(|data| *data == datasets[0]),
            "seed {seed}: {datasets:#?} {comparison:?} {members:?}"
        );
    }
    assert_eq!(kinds.len(), 5, "{kinds:?}");
}

#[test]
fn writes_between_the_readings_are_no_difference() {
    let reading = |revision, value: &str| MemberReading {
        revision,
        entries: [("user a".to_owned(), value.to_owned())].into(),
    };
    let (before, after) = (reading(5, "old"), reading(9, "new"));
    assert_eq!(
        reading(7, "between").differences(&before, &after, true),
        [""; 0]
    );
    assert_eq!(
        reading(23, "new").differences(&before, &after, true),
        ["revision 23 instead of 9"]
    );
}
