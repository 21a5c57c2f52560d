//! Which prefixes fill a database.

use std::cmp::Reverse;
use std::io;

use crate::report::{PrefixUsage, Usage};
use crate::{Database, text};

/// How many parts of a key make its prefix, unless an operator says otherwise.
pub const DEPTH: u8 = 2;
/// So many prefixes are named.
pub(crate) const NAMED: usize = 50;

/// The first of these that a key contains separates its parts.
const SEPARATORS: &[u8] = b"/:|._-";

/// A key up to its last separator, with at most `depth` parts after `from`. Without a separator, the key up to
/// its first digit.
fn prefix_of(key: &[u8], from: usize, depth: u8) -> &[u8] {
    // A separator at the beginning ends no part.
    let positions = || from + 1..key.len();
    let end = SEPARATORS.iter().find_map(|separator| {
        let found = positions().filter(|at| key[*at] == *separator);
        Some(found.take(depth.into()).last()? + 1)
    });
    let digit = || {
        (from..key.len())
            .find(|at| key[*at].is_ascii_digit())
            .filter(|at| *at > from)
    };
    &key[..end.or_else(digit).unwrap_or(key.len())]
}

impl PrefixUsage {
    /// Whether it names a prefix rather than a single key.
    pub fn is_group(&self) -> bool {
        self.keys > 1 || self.prefix.ends_with('/')
    }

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
        if sum.prefix.is_empty() || prefix.ends_with(b"/") {
            sum.prefix = text::written(&prefix);
        }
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
            Some((_, sum)) => {
                sum.add(&takes);
                sum.prefix.clear();
            }
            // It has the name of the key until a second one is added.
            None => open.push((
                own.to_vec(),
                PrefixUsage {
                    prefix: text::written(name),
                    ..takes
                },
            )),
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
