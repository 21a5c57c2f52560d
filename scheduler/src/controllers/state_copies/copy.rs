//! The file format of the state copies in the backup store, and the rules for which copy to restore
//! and which copies to delete.

use aws_lc_rs::error::Unspecified;
use etcd_api::sealed::{self, KeptAuthorities};
use etcd_backup::store::StateCopyId;
use etcd_planner::model::state::Authority;
use serde::{Deserialize, Serialize};

use crate::controllers::certificates::Key;

const FORMAT: u32 = 1;

/// The part of the scheduler's state that exists only in the state store. It contains private keys,
/// so it does not implement `Debug`.
#[derive(Clone, PartialEq, Serialize, Deserialize)]
pub(crate) struct SavedState {
    /// The value of `scheduler.masters`. It identifies the installation, because a Mesos cluster
    /// runs only one installation of a service at a time.
    pub(crate) masters: Vec<String>,
    pub(crate) is_uninstalled: bool,
    /// The service options that operators have set, in the format of an options file.
    pub(crate) options: serde_json::Value,
    pub(crate) authority: Authority,
    pub(crate) cas: KeptAuthorities,
}

#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct StateCopy {
    /// The ID is encrypted together with the state, so that an older copy cannot be passed off as a
    /// newer one.
    pub(crate) id: StateCopyId,
    pub(crate) state: SavedState,
}

/// An encrypted state copy, as it is stored as a file in the backup store.
#[derive(Default, Serialize, Deserialize)]
pub(super) struct EncryptedCopy {
    format: u32,
    /// The copy, encrypted once with each key.
    ciphertexts: Vec<String>,
}

impl EncryptedCopy {
    pub(super) fn new(copy: &StateCopy, keys: &[Key]) -> Result<Self, Unspecified> {
        let ciphertexts = keys
            .iter()
            .map(|key| sealed::encrypt(copy, key))
            .collect::<Result<_, _>>()?;
        Ok(EncryptedCopy {
            format: FORMAT,
            ciphertexts,
        })
    }

    /// Returns the decrypted copy, or `None` if the file was encrypted with another key, has
    /// another ID or format, or was tampered with.
    pub(super) fn decrypt(&self, id: &StateCopyId, key: &Key) -> Option<StateCopy> {
        let copy: StateCopy = self
            .ciphertexts
            .iter()
            .find_map(|text| sealed::decrypt(text, key))?;
        (self.format == FORMAT && copy.id == *id).then_some(copy)
    }

    /// Whether this file contains `state`, encrypted with exactly these `keys`.
    pub(super) fn is_current(
        &self,
        id: &StateCopyId,
        state: &SavedState,
        keys: &[Key],
    ) -> bool {
        self.ciphertexts.len() == keys.len()
            && keys.iter().all(|key| {
                self.decrypt(id, key)
                    .is_some_and(|copy| copy.state == *state)
            })
    }
}

/// Chooses the copy to restore among `candidates`, the newest copy of each installation. Prefers
/// the newest copy from the same Mesos `masters`, and otherwise takes the only candidate. Returns
/// `None` if the operator has to choose.
pub(super) fn choose_copy_to_restore<'a>(
    candidates: &'a [StateCopy],
    masters: &[String],
) -> Option<&'a StateCopy> {
    let from_same_masters = candidates
        .iter()
        .filter(|copy| copy.state.masters == masters);
    if let Some(newest) = from_same_masters.max_by_key(|copy| copy.id.number) {
        return Some(newest);
    }
    match candidates {
        [only] => Some(only),
        _ => None,
    }
}

/// Returns the copies that no backup needs: those of the installation's `own_copies` (oldest first)
/// that a newer copy had replaced before the oldest backup began.
pub(super) fn expired_copies(
    own_copies: &[StateCopyId],
    oldest_backup_ms: u64,
) -> &[StateCopyId] {
    &own_copies[..own_copies
        .partition_point(|id| id.number <= oldest_backup_ms)
        .saturating_sub(1)]
}

#[cfg(test)]
mod tests {
    use super::*;

    fn copy(number: u64, masters: &str) -> StateCopy {
        StateCopy {
            id: StateCopyId {
                installation: "a".into(),
                number,
            },
            state: SavedState {
                masters: vec![masters.into()],
                is_uninstalled: false,
                options: serde_json::json!({"node": {"count": 5}}),
                authority: Authority::default(),
                cas: KeptAuthorities::new(),
            },
        }
    }

    #[test]
    fn a_copy_needs_one_of_its_keys_and_its_own_name() {
        let (saved, keys) = (copy(1, "mesos"), ["a", "b", "c"].map(Key::from));
        let file = EncryptedCopy::new(&saved, &keys[..2]).unwrap();
        assert_eq!(
            keys.each_ref()
                .map(|key| file.decrypt(&saved.id, key).is_some()),
            [true, true, false]
        );
        assert!(file.decrypt(&copy(2, "mesos").id, &keys[0]).is_none());
        assert_eq!(
            [1, 2, 3].map(|count| file.is_current(
                &saved.id,
                &saved.state,
                &keys[..count]
            )),
            [false, true, false]
        );
        assert!(!file.is_current(&saved.id, &copy(1, "other").state, &keys[..2]));
    }

    #[test]
    fn format_1_is_read() {
        let file: EncryptedCopy = serde_json::from_str(include_str!(
            "../../../tests/samples/state_copy_1.json"
        ))
        .unwrap();
        let expected = copy(1, "mesos");
        assert!(file.is_current(&expected.id, &expected.state, &[Key::from("a")]));
    }

    #[test]
    fn a_drill_is_not_taken_for_the_lost_installation() {
        let all = [
            copy(1, "production"),
            copy(2, "production"),
            copy(3, "drill"),
        ];
        let chosen = |candidates: &[StateCopy], masters: &str| {
            choose_copy_to_restore(candidates, &[masters.into()])
                .map(|copy| copy.id.number)
        };
        assert_eq!(chosen(&all, "production"), Some(2));
        assert_eq!(chosen(&all, "new"), None);
        assert_eq!(chosen(&all[..1], "new"), Some(1));
    }

    #[test]
    fn a_copy_stays_as_long_as_a_backup_of_its_time() {
        let own_copies = [10, 20, 30].map(|number| copy(number, "").id);
        assert_eq!(
            [0, 19, 20, 99].map(|oldest| expired_copies(&own_copies, oldest).len()),
            [0, 0, 1, 2]
        );
    }
}
