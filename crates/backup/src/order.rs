//! Which backup is newer? The clock of a host may have been wrong when one was taken.

use crate::Manifest;

/// Clocks differ by less.
const AHEAD_MS: u64 = 10 * 60 * 1000;

/// Whether this time has not come yet, so that the clock was ahead.
#[must_use]
pub fn is_ahead(at_ms: u64, now_ms: u64) -> bool {
    at_ms > now_ms.saturating_add(AHEAD_MS)
}

/// Puts the oldest backup first. The time of a backup from the future says nothing, but its revision
/// does: it comes before all others that have this revision, too.
pub fn sort(manifests: &mut Vec<Manifest>, now_ms: u64) {
    manifests.sort_by(|one, other| one.id.cmp(&other.id));
    let is_ahead = |it: &mut Manifest| is_ahead(it.begun_at_ms, now_ms);
    let mut ahead: Vec<Manifest> = manifests.extract_if(.., is_ahead).collect();
    ahead.sort_by_key(|it| it.revision);
    let mut rest = std::mem::take(manifests).into_iter().peekable();
    for late in ahead {
        while let Some(next) = rest.next_if(|it| it.revision < late.revision) {
            manifests.push(next);
        }
        manifests.push(late);
    }
    manifests.extend(rest);
}

#[cfg(test)]
mod tests {
    use super::*;

    const NOW: u64 = 1_797_558_000_000;

    #[track_caller]
    fn check(backups: &[(i64, i64)], expected: &[i64]) {
        let backups = backups.iter().map(|(minutes, revision)| {
            let begun_at_ms = NOW.saturating_add_signed(minutes * 60_000);
            Manifest {
                id: crate::store::id(begun_at_ms),
                begun_at_ms,
                revision: *revision,
                ..Manifest::default()
            }
        });
        let mut backups: Vec<Manifest> = backups.collect();
        sort(&mut backups, NOW);
        let sorted: Vec<i64> = backups.iter().map(|it| it.revision).collect();
        assert_eq!(sorted, expected);
    }

    #[test]
    fn a_backup_from_the_future_is_not_the_newest() {
        let ten_years = 10 * 365 * 24 * 60;
        check(&[(-2, 5), (-1, 7), (ten_years, 6)], &[5, 6, 7]);
        // If no other has its data, it is.
        check(&[(-2, 5), (-1, 7), (ten_years, 8)], &[5, 7, 8]);
        // Our own clock is behind.
        check(&[(20, 9), (30, 10), (-9, 3)], &[3, 9, 10]);
        // Clocks differ a little.
        check(&[(-1, 7), (9, 6)], &[7, 6]);
        check(&[], &[]);
    }
}
