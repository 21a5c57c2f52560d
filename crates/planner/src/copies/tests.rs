use super::*;

const OLD: ClusterId = ClusterId(0xa);
const NEW: ClusterId = ClusterId(0xb);

fn volume(pod: u16) -> CopyVolume {
    CopyVolume {
        pod: SlotName::of(pod),
        reservation: ReservationId(format!("r-{pod}")),
        host: Hostname(format!("host-{pod}")),
        is_retained: false,
    }
}

fn copy(location: Location, cluster: ClusterId, term: u64, index: u64) -> KnownCopy {
    KnownCopy {
        location,
        access: Access::Readable,
        cluster: Some(cluster),
        member: None,
        position: Some(LogPosition { term, index }),
        used_at_ms: None,
        member_count: None,
    }
}

fn in_place(pod: u16, cluster: ClusterId, term: u64, index: u64) -> KnownCopy {
    copy(Location::InPlace(volume(pod)), cluster, term, index)
}

fn backup(cluster: ClusterId, term: u64, index: u64) -> KnownCopy {
    copy(Location::Backup("b".into()), cluster, term, index)
}

fn used_at(ms: u64, copy: KnownCopy) -> KnownCopy {
    KnownCopy {
        used_at_ms: Some(ms),
        ..copy
    }
}

/// Asserts that the copies are ranked in the order of `newest_first`, whether they are passed in
/// that order or in reverse, and returns the ranking.
#[track_caller]
fn assert_ranking(newest_first: &[KnownCopy], history: &[ClusterId]) -> Ranking {
    let reversed = newest_first.iter().rev().cloned().collect();
    assert_eq!(Ranking::new(reversed, history).copies, newest_first);
    let ranking = Ranking::new(newest_first.to_vec(), history);
    assert_eq!(ranking.copies, newest_first);
    ranking
}

#[test]
fn within_a_cluster_the_last_entry_decides() {
    assert_ranking(
        &[
            in_place(2, OLD, 3, 10),
            in_place(0, OLD, 2, 30),
            in_place(1, OLD, 2, 20),
        ],
        &[OLD],
    );
    // A backup ranks first if it has a later term or a higher index. In a tie the volume ranks
    // first, since a reseed from it does not have to read a backup archive.
    assert_ranking(&[backup(OLD, 3, 10), in_place(0, OLD, 2, 30)], &[OLD]);
    assert_ranking(&[backup(OLD, 0, 31), in_place(0, OLD, 2, 30)], &[OLD]);
    assert_ranking(&[in_place(0, OLD, 2, 30), backup(OLD, 2, 30)], &[OLD]);
}

#[test]
fn between_clusters_positions_mean_nothing() {
    let (short, long) = (in_place(0, NEW, 2, 5), in_place(1, OLD, 9, 900));

    let late_clock = used_at(99, long.clone());
    let by_history = assert_ranking(&[short.clone(), late_clock.clone()], &[OLD, NEW]);
    assert!(!by_history.relies_on_host_clocks());

    let kept = copy(Location::SetAside(volume(0)), OLD, 9, 800);
    let by_kept_data =
        assert_ranking(&[used_at(1, short.clone()), late_clock, kept], &[]);
    assert!(!by_kept_data.relies_on_host_clocks());

    let by_clocks = assert_ranking(&[used_at(2, short), used_at(1, long.clone())], &[]);
    assert!(by_clocks.relies_on_host_clocks());

    assert_ranking(&[used_at(2, backup(NEW, 2, 5)), used_at(1, long)], &[]);
}

#[test]
fn a_copy_that_cannot_be_read_may_be_the_newest() {
    let readable = used_at(5, in_place(0, NEW, 2, 5));
    let unreachable = |cluster, used_at_ms| KnownCopy {
        access: Access::Unreachable,
        cluster,
        position: None,
        used_at_ms,
        ..in_place(1, NEW, 0, 0)
    };
    for (copy, may_be_newer) in [
        (unreachable(None, None), true),
        (unreachable(Some(NEW), None), true),
        (unreachable(Some(OLD), Some(9)), true),
        (unreachable(Some(OLD), Some(1)), false),
    ] {
        let ranking = Ranking::new(vec![copy.clone(), readable.clone()], &[]);
        assert_eq!(ranking.iter().count(), 2);
        assert_eq!(ranking.newest_readable(), Some(&readable));
        assert_eq!(
            ranking.may_be_newer(&copy, &readable),
            may_be_newer,
            "{copy:?}"
        );
    }
}
