//! Computes how much of a database each key prefix takes up.

use std::cmp::Reverse;
use std::io;

use crate::report::{PrefixUsage, Usage};
use crate::{Database, text};

/// The default number of key segments that make up a prefix.
pub const DEFAULT_DEPTH: u8 = 2;
/// How many of the largest prefixes are listed individually.
pub(crate) const MAX_LISTED_PREFIXES: usize = 50;

/// The characters that can separate the segments of a key. The first one in this list that the key
/// contains is used.
const SEPARATORS: &[u8] = b"/:|._-";

/// Returns the prefix under which a key is grouped: the key up to its last separator, but at most
/// `depth` segments after the offset `start`. A key without a separator is cut before its first
/// digit.
fn prefix_of(key: &[u8], start: usize, depth: u8) -> &[u8] {
    // A leading separator does not end a segment.
    let positions = || start + 1..key.len();
    let end = SEPARATORS.iter().find_map(|separator| {
        let found = positions().filter(|at| key[*at] == *separator);
        Some(found.take(depth.into()).last()? + 1)
    });
    let digit = || {
        (start..key.len())
            .find(|at| key[*at].is_ascii_digit())
            .filter(|at| *at > start)
    };
    &key[..end.or_else(digit).unwrap_or(key.len())]
}

impl PrefixUsage {
    /// Whether this row stands for a prefix rather than a single key.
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
    fn insert_ranked(&mut self, (prefix, mut sum): (Vec<u8>, PrefixUsage)) {
        self.total.add(&sum);
        if sum.prefix.is_empty() || prefix.ends_with(b"/") {
            sum.prefix = text::escape_bytes(&prefix);
        }
        let order = (Reverse(sum.all_bytes()), &sum.prefix);
        let index = self
            .prefixes
            .partition_point(|it| (Reverse(it.all_bytes()), &it.prefix) < order);
        self.prefixes.insert(index, sum);
        if self.prefixes.len() > MAX_LISTED_PREFIXES {
            self.others
                .get_or_insert_default()
                .add(&self.prefixes.remove(MAX_LISTED_PREFIXES));
        }
    }
}

/// Computes the usage by prefix of a database, which must have been read with this `prefix`.
///
/// # Errors
///
/// If a temporary file cannot be read.
pub fn by_prefix(database: &Database, prefix: &[u8], depth: u8) -> io::Result<Usage> {
    let mut usage = Usage {
        revision: database.revision,
        file_bytes: database.file_bytes,
        free_bytes: database.file_bytes.saturating_sub(database.live_bytes()),
        ..Usage::default()
    };
    usage.total.prefix = text::escape_bytes(prefix);
    // Keys are visited in order, so only the prefixes of the current key can still grow.
    let mut open_groups: Vec<(Vec<u8>, PrefixUsage)> = Vec::new();
    database.for_each_key(0, &mut |name, key| {
        open_groups
            .extract_if(.., |(it, _)| !name.starts_with(it))
            .for_each(|it| usage.insert_ranked(it));
        let group_prefix = prefix_of(name, prefix.len(), depth);
        let key_usage = PrefixUsage {
            keys: key.current.is_some().into(),
            bytes: key.current.map_or(0, |it| it.stored_bytes),
            old_bytes: key.old_bytes,
            ..PrefixUsage::default()
        };
        match open_groups.iter_mut().find(|(it, _)| it == group_prefix) {
            Some((_, sum)) => {
                sum.add(&key_usage);
                sum.prefix.clear();
            }
            // A group is named after its only key until a second key is added.
            None => open_groups.push((
                group_prefix.to_vec(),
                PrefixUsage {
                    prefix: text::escape_bytes(name),
                    ..key_usage
                },
            )),
        }
        Ok(())
    })?;
    open_groups
        .into_iter()
        .for_each(|it| usage.insert_ranked(it));
    let total_bytes = usage.total.all_bytes().max(1) as f64;
    for row in usage
        .prefixes
        .iter_mut()
        .chain(&mut usage.others)
        .chain([&mut usage.total])
    {
        row.share = row.all_bytes() as f64 / total_bytes;
    }
    Ok(usage)
}
