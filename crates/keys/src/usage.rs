//! Which prefixes fill a database.

use std::cmp::Reverse;
use std::io;

use crate::report::{PrefixUsage, Usage};
use crate::{Database, text};

/// How many parts of a key make its prefix, unless an operator says otherwise.
pub const DEPTH: u8 = 2;
/// So many prefixes are named.
pub(crate) const NAMED: usize = 50;

/// A key up to its last slash, with at most `depth` parts after `from`. Without a slash, the key itself.
fn prefix_of(key: &[u8], from: usize, depth: u8) -> &[u8] {
    // A slash at the beginning ends no part.
    let slashes = (from + 1..key.len()).filter(|at| key[*at] == b'/');
    slashes
        .take(depth.into())
        .last()
        .map_or(key, |at| &key[..=at])
}

impl PrefixUsage {
    /// The bytes of all revisions.
    pub fn all_bytes(&self) -> u64 {
        self.bytes + self.old_bytes
    }

    fn add(&mut self, other: &PrefixUsage) {
        self.keys += other.keys;
        self.bytes += other.bytes;
        self.old_bytes += other.old_bytes;
    }
}

impl Usage {
    fn rank(&mut self, (prefix, mut sum): (Vec<u8>, PrefixUsage)) {
        self.total.add(&sum);
        sum.prefix = text::written(&prefix);
        let order = (Reverse(sum.all_bytes()), &sum.prefix);
        let place = self
            .prefixes
            .partition_point(|it| (Reverse(it.all_bytes()), &it.prefix) < order);
        self.prefixes.insert(place, sum);
        if self.prefixes.len() > NAMED {
            self.others
                .get_or_insert_default()
                .add(&self.prefixes.remove(NAMED));
        }
    }
}

/// Sums up a database that was read with this prefix.
///
/// # Errors
///
/// If a temporary file cannot be read.
pub fn of(database: &Database, prefix: &[u8], depth: u8) -> io::Result<Usage> {
    let mut usage = Usage {
        revision: database.revision,
        file_bytes: database.file_bytes,
        free_bytes: database.file_bytes.saturating_sub(database.live_bytes()),
        ..Usage::default()
    };
    usage.total.prefix = text::written(prefix);
    // Keys come in order, so only prefixes of the present key can still grow.
    let mut open: Vec<(Vec<u8>, PrefixUsage)> = Vec::new();
    database.keys(0, &mut |name, key| {
        open.extract_if(.., |(it, _)| !name.starts_with(it))
            .for_each(|it| usage.rank(it));
        let own = prefix_of(name, prefix.len(), depth);
        let takes = PrefixUsage {
            keys: key.now.is_some().into(),
            bytes: key.now.map_or(0, |it| it.stored_bytes),
            old_bytes: key.old_bytes,
            ..PrefixUsage::default()
        };
        match open.iter_mut().find(|(it, _)| it == own) {
            Some((_, sum)) => sum.add(&takes),
            None => open.push((own.to_vec(), takes)),
        }
        Ok(())
    })?;
    open.into_iter().for_each(|it| usage.rank(it));
    let all = usage.total.all_bytes().max(1) as f64;
    for row in usage
        .prefixes
        .iter_mut()
        .chain(&mut usage.others)
        .chain([&mut usage.total])
    {
        row.share = row.all_bytes() as f64 / all;
    }
    Ok(usage)
}
