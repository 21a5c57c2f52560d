//! Decides what a prefix restore does with each key, and writes the keys.
//!
//! The restore keeps no list of the keys that it has written. The revisions in the cluster's
//! database show what each key was at the time of the preview, and whether it has changed since. A
//! key that has changed is never written, whoever changed it. So after any failure, the restore can
//! simply run again with a new snapshot.
//!
//! A compaction removes the tombstones of deleted keys. A key that a client deleted after the
//! preview would then look like a key that is still to be restored. [`Deletions`] records such
//! deletions before the compaction.

use std::io;

use serde::{Deserialize, Serialize};

use crate::growth::Growth;
use crate::report::{KeyRemark, NamedKeys, PrefixOrder, Tally};
use crate::{Database, Key, ReadFilter, Version, text};

/// The maximum number of writes in one transaction. etcd accepts at least 128, and small
/// transactions do not hold up other clients.
const MAX_WRITES_PER_TXN: usize = 100;
/// The maximum size of one transaction, unless a single key is larger.
pub const MAX_TXN_BYTES: u64 = 256 << 10;
/// The size limit for one list of key names in a tally. The lists of all reasons together must fit
/// into one entry of the state store.
const MAX_NAMED_LIST_BYTES: usize = 24_000;
/// The size limit for one list of key names in `Tally::listed`, as opposed to `Tally::named`.
const MAX_LISTED_LIST_BYTES: usize = 8_000;

impl PrefixOrder {
    /// Returns all prefixes to restore. The empty prefix stands for the whole keyspace.
    pub fn prefixes(&self) -> impl Iterator<Item = &String> {
        std::iter::once(&self.prefix).chain(&self.more_prefixes)
    }

    /// Returns the filter for the keys that this restore has to read.
    pub fn read_filter(&self, keeps_values: bool) -> ReadFilter {
        ReadFilter {
            more_prefixes: self
                .more_prefixes
                .iter()
                .map(|it| text::unescape(it))
                .collect(),
            ..ReadFilter::for_prefix_or_key(&self.prefix, None, keeps_values)
        }
    }
}

/// A put or a deletion, on condition that the key has not changed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Write {
    pub key: Vec<u8>,
    /// The `mod_revision` that the key must still have, or 0 if the key must not exist.
    pub mod_revision: i64,
    /// The value to put. `None` deletes the key.
    pub value: Option<Vec<u8>>,
    /// The ID of the lease to attach, or 0 for none.
    pub lease: i64,
}

/// A callback that applies all writes in one transaction. The inner error is the reason why the
/// transaction was refused.
pub type Transact<'a> = &'a mut dyn FnMut(&[Write]) -> io::Result<Result<(), KeyRemark>>;

/// How a key differs from the backup.
#[derive(Clone, Copy)]
struct RequiredChange {
    from: Option<Version>,
    to: Option<Version>,
    drops_lease: bool,
}

impl RequiredChange {
    /// Whether the change detaches the key from the lease that holds it in the cluster.
    fn takes_from_lease(&self) -> bool {
        let lease = |it: Option<Version>| it.map_or(0, |it| it.lease);
        ![0, lease(self.to)].contains(&lease(self.from))
    }

    fn bytes(&self) -> u64 {
        match (self.to, self.from) {
            (Some(put), _) => put.stored_bytes,
            (None, Some(deleted)) => deleted.stored_bytes - deleted.value_bytes,
            (None, None) => 0,
        }
    }
}

impl Tally {
    /// How many keys are written or deleted.
    pub fn writes(&self) -> u64 {
        self.added + self.overwritten + self.deleted
    }

    /// How many keys could not be restored because of a compaction or their size. Keys that were
    /// skipped because of a client's write or the operator's options do not count.
    pub fn missing(&self) -> u64 {
        let is_missing = |it: &&NamedKeys| {
            matches!(it.why, KeyRemark::Compacted | KeyRemark::TooLarge)
        };
        self.named
            .iter()
            .filter(is_missing)
            .map(|it| it.count)
            .sum()
    }

    fn add_remark(&mut self, key: &[u8], why: KeyRemark) {
        use KeyRemark::{Changed, Compacted, LeaseDropped, LeaseEnded, TooLarge};
        let (lists, limit) = match why {
            Changed | LeaseEnded | LeaseDropped | Compacted | TooLarge => {
                (&mut self.named, MAX_NAMED_LIST_BYTES)
            }
            _ => (&mut self.listed, MAX_LISTED_LIST_BYTES),
        };
        let index = lists
            .iter()
            .position(|it| it.why == why)
            .unwrap_or_else(|| {
                lists.push(NamedKeys {
                    why,
                    count: 0,
                    keys: Vec::new(),
                });
                lists.len() - 1
            });
        let list = &mut lists[index];
        if list.count == list.keys.len() as u64 {
            list.keys.push(text::escape_bytes(key));
            // In JSON, each name takes three more bytes: two quotes and a comma.
            if list.keys.iter().map(|it| it.len() + 3).sum::<usize>() > limit {
                list.keys.pop();
            }
        }
        list.count += 1;
    }

    fn count_change(&mut self, key: &[u8], change: &RequiredChange) {
        let (count, remark) = match (change.from, change.to) {
            (_, None) => (&mut self.deleted, KeyRemark::Deleted),
            (None, _) => (&mut self.added, KeyRemark::Added),
            _ => (&mut self.overwritten, KeyRemark::Overwritten),
        };
        *count += 1;
        self.add_remark(key, remark);
        if change.takes_from_lease() {
            self.add_remark(key, KeyRemark::TakenFromLease);
        }
        if change.drops_lease {
            self.add_remark(key, KeyRemark::LeaseDropped);
        } else if change.to.is_some_and(|it| it.lease != 0) {
            self.add_remark(key, KeyRemark::Leased);
        }
    }
}

/// The keys that were deleted between the preview and a later revision, recorded before a
/// compaction removes their tombstones. Keys are identified by position, not by name.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Deletions {
    /// All deletions up to this revision are included.
    revision: i64,
    /// The first and last position of each run of deleted keys, among the backup's sorted keys with the prefixes.
    runs: Vec<(u64, u64)>,
    /// How many deleted keys are not in the backup. They are counted only if the restore has
    /// `delete_new` set.
    new_keys: u64,
}

impl Deletions {
    fn contains(&self, position: u64) -> bool {
        let index = self.runs.partition_point(|(_, last)| *last < position);
        let run = self.runs.get(index);
        run.is_some_and(|(first, _)| *first <= position)
    }

    /// Adds a position, which must be higher than all earlier ones.
    fn push(&mut self, position: u64) {
        match self.runs.last_mut() {
            Some((_, last)) if *last + 1 == position => *last = position,
            _ => self.runs.push((position, position)),
        }
    }
}

/// One key, with its state in both the backup and the cluster.
#[derive(Clone, Copy)]
struct ComparedKey<'a> {
    name: &'a [u8],
    /// How many keys of the backup sort before this key.
    position: u64,
    in_backup: Option<Version>,
    in_cluster: Key,
}

/// One pass over the keys of a prefix.
pub struct Restore<'a> {
    /// The parameters of the restore, as the operator confirmed them.
    pub order: &'a PrefixOrder,
    pub backup: &'a Database,
    /// A snapshot of the cluster, at the revision of the preview or later.
    pub cluster: &'a Database,
    /// The last result of [`Self::record_deletions`] for this restore, if there is one.
    pub deletions: Option<&'a Deletions>,
}

impl Restore<'_> {
    /// Whether a compaction may have removed the tombstone of a deletion that is not recorded.
    fn has_hidden_deletions(&self) -> bool {
        let recorded = self.deletions.map_or(0, |it| it.revision);
        self.cluster.compacted > recorded.max(self.order.revision)
    }

    /// Returns the tally that a pass starts with. It counts the recorded deletions of keys that are
    /// not in the backup, which [`Self::for_each_key`] skips.
    fn initial_tally(&self) -> Tally {
        Tally {
            deleted: self.deletions.map_or(0, |it| it.new_keys),
            ..Tally::default()
        }
    }

    /// Visits the keys of both databases in order. A recorded deletion counts as a change after the preview.
    fn for_each_key(
        &self,
        visit: &mut dyn FnMut(ComparedKey<'_>) -> io::Result<()>,
    ) -> io::Result<()> {
        let mut next_position = 0;
        let preview = self.order.revision;
        self.backup
            .zip_keys(self.cluster, preview, &mut |name, (saved, mut key)| {
                let position = next_position;
                next_position += u64::from(saved.is_some());
                if let Some(recorded) = self.deletions
                    && key.current.is_none()
                    && key.last_changed_revision <= recorded.revision
                {
                    if saved.is_none() {
                        return Ok(());
                    }
                    if recorded.contains(position) {
                        key.last_changed_revision = recorded.revision;
                    }
                }
                visit(ComparedKey {
                    name,
                    position,
                    in_backup: saved,
                    in_cluster: key,
                })
            })
    }

    /// Returns all deletions since the preview. Once they are stored, the cluster may be compacted
    /// up to the revision of this snapshot. Returns `None` if an earlier compaction has already
    /// hidden some deletions.
    ///
    /// # Errors
    ///
    /// If a temporary file cannot be read.
    pub fn record_deletions(&self) -> io::Result<Option<Deletions>> {
        if self.has_hidden_deletions() {
            return Ok(None);
        }
        let mut deletions = Deletions {
            revision: self.cluster.revision,
            runs: Vec::new(),
            new_keys: self.initial_tally().deleted,
        };
        self.for_each_key(&mut |compared| {
            let key = compared.in_cluster;
            if key.current.is_some() || key.last_changed_revision <= self.order.revision {
                return Ok(());
            }
            if compared.in_backup.is_some() {
                deletions.push(compared.position);
            } else if self.order.delete_new && key.at_revision.is_some() {
                deletions.new_keys += 1;
            }
            Ok(())
        })?;
        Ok(Some(deletions))
    }

    /// Returns the change that has to be written for a key. If the key needs no write or is
    /// skipped, counts it in `tally` and returns `None`.
    fn required_change(
        &self,
        compared: ComparedKey<'_>,
        tally: &mut Tally,
    ) -> Option<RequiredChange> {
        let ComparedKey {
            name,
            in_backup: saved,
            in_cluster: key,
            ..
        } = compared;
        let order = self.order;
        if saved.is_none() && !order.delete_new {
            tally.kept += u64::from(key.current.is_some());
            return None;
        }
        let has_lease_expired = saved.is_some_and(|it| {
            it.lease != 0 && self.cluster.lease_ttl(it.lease).is_none()
        });
        let matches_backup = |it: Option<Version>| match (saved, it) {
            // If the backup's lease has expired, only the value is compared: the key's owner may
            // have attached a new lease, which must stay.
            (Some(saved), Some(it)) => {
                saved.has_same_value(&it)
                    && (has_lease_expired || saved.lease == it.lease)
            }
            (saved, it) => saved == it,
        };
        let mut change = RequiredChange {
            from: key.at_revision,
            to: saved,
            drops_lease: has_lease_expired,
        };
        if matches_backup(key.current) && matches_backup(key.at_revision) {
            tally.same += u64::from(saved.is_some());
        } else if matches_backup(key.current) {
            // An earlier pass has already written this key.
            change.drops_lease &= key.current.is_some_and(|it| it.lease == 0);
            // A compaction removes the overwritten version, but `create_revision` still shows that
            // the key existed at the preview.
            let existing = key
                .current
                .filter(|it| it.create_revision <= order.revision);
            change.from = key
                .at_revision
                .or(existing.map(|it| Version { lease: 0, ..it }));
            tally.count_change(name, &change);
        } else if key.last_changed_revision > order.revision {
            tally.add_remark(name, KeyRemark::Changed);
        } else if change.takes_from_lease() && !order.overwrite_leased {
            tally.add_remark(name, KeyRemark::HeldByOtherLease);
        } else if order.only_missing && key.current.is_some() {
            tally.add_remark(name, KeyRemark::Exists);
        } else if has_lease_expired && !order.drop_ended_leases {
            tally.add_remark(name, KeyRemark::LeaseEnded);
        } else if !order.with_leased && saved.is_some_and(|it| it.lease != 0) {
            // The key may be a lock that its owner has released. If it were restored, the owner
            // would keep the lease alive and never release the lock again.
            tally.add_remark(name, KeyRemark::LeaseSkipped);
        } else if key.current.is_none() && self.has_hidden_deletions() {
            tally.add_remark(name, KeyRemark::Compacted);
        } else {
            return Some(change);
        }
        None
    }

    /// The first prefix that matches no key, in the backup or in the cluster.
    ///
    /// # Errors
    ///
    /// If a temporary file cannot be read.
    pub fn unmatched_prefix(&self) -> io::Result<Option<&String>> {
        let mut unmatched: Vec<_> = self
            .order
            .prefixes()
            .map(|it| (it, text::unescape(it)))
            .collect();
        self.backup
            .zip_keys(self.cluster, 0, &mut |name, (saved, key)| {
                if saved.or(key.current).is_some() {
                    unmatched.retain(|(_, prefix)| !name.starts_with(prefix));
                }
                Ok(())
            })?;
        Ok(unmatched.first().map(|(prefix, _)| *prefix))
    }

    /// Returns the tally that the finished restore would have, and by how many bytes the remaining
    /// writes would grow the database. Writes nothing.
    ///
    /// # Errors
    ///
    /// If a temporary file cannot be read.
    pub fn preview(&self) -> io::Result<(Tally, u64)> {
        let (mut tally, mut growth) = (self.initial_tally(), Growth::default());
        self.for_each_key(&mut |compared| {
            if let Some(change) = self.required_change(compared, &mut tally) {
                tally.count_change(compared.name, &change);
                growth.append(change.bytes());
            }
            Ok(())
        })?;
        Ok((tally, growth.bytes()))
    }

    /// Writes the keys, and calls `progress` after each batch. The backup must have been read with
    /// its values.
    ///
    /// # Errors
    ///
    /// Any I/O error of `transact`. A retry needs a new snapshot of the cluster.
    pub fn write_to_cluster(
        &self,
        transact: Transact<'_>,
        progress: &mut dyn FnMut(&Tally),
    ) -> io::Result<Tally> {
        let (mut tally, mut batch, mut bytes) = (self.initial_tally(), Vec::new(), 0);
        self.for_each_key(&mut |compared| {
            let Some(change) = self.required_change(compared, &mut tally) else {
                return Ok(());
            };
            bytes += change.bytes();
            if batch.len() == MAX_WRITES_PER_TXN || bytes > MAX_TXN_BYTES {
                self.write(&mut std::mem::take(&mut batch), transact, &mut tally)?;
                progress(&tally);
                bytes = change.bytes();
            }
            batch.push((compared.name.to_vec(), change));
            Ok(())
        })?;
        self.write(&mut batch, transact, &mut tally)?;
        Ok(tally)
    }

    /// Writes a batch in one transaction. If etcd refuses it, bisects the batch until the offending
    /// keys are isolated.
    fn write(
        &self,
        batch: &mut [(Vec<u8>, RequiredChange)],
        transact: Transact<'_>,
        tally: &mut Tally,
    ) -> io::Result<()> {
        if batch.is_empty() {
            return Ok(());
        }
        let value = |it| {
            self.backup
                .value(&it)?
                .ok_or_else(|| io::Error::other("the values were not read"))
        };
        let writes = batch.iter().map(|(key, change)| {
            Ok(Write {
                key: key.clone(),
                mod_revision: change.from.map_or(0, |it| it.mod_revision),
                value: change.to.map(value).transpose()?,
                lease: match change.to {
                    Some(version) if !change.drops_lease => version.lease,
                    _ => 0,
                },
            })
        });
        let written = transact(&writes.collect::<io::Result<Vec<_>>>()?)?;
        match (written, &mut *batch) {
            (Ok(()), all) => all.iter().for_each(|(key, it)| tally.count_change(key, it)),
            (Err(KeyRemark::LeaseEnded), [(_, change)])
                if self.order.drop_ended_leases && !change.drops_lease =>
            {
                change.drops_lease = true;
                self.write(batch, transact, tally)?;
            }
            (Err(why), [(key, _)]) => tally.add_remark(key, why),
            (Err(_), all) => {
                let (first, second) = all.split_at_mut(all.len() / 2);
                self.write(first, transact, tally)?;
                self.write(second, transact, tally)?;
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn neighbouring_deletions_share_a_run() {
        let deleted = [0, 1, 2, 5, 7, 8];
        let mut deletions = Deletions::default();
        for position in deleted {
            deletions.push(position);
        }
        assert_eq!(deletions.runs, [(0, 2), (5, 5), (7, 8)]);
        let found: Vec<u64> = (0..12).filter(|it| deletions.contains(*it)).collect();
        assert_eq!(found, deleted);
    }
}
