//! Tests the release guard with all combinations of its inputs.

use etcd_launch::volume_jobs::KeptData;
use etcd_launch::{LogPosition, MemberId, SupersededIdentity};

use super::*;
use crate::model::backup_proof::{BackupChecks, PROOF_LIFETIME, Storage};
use crate::model::offer::ReservationId;
use crate::model::state::{Failures, Origin, Placement, Upload, VolumeFault};
use crate::model::time::Timestamp;

const POD: PodIndex = PodIndex(1);
const FORMER_MEMBER: SupersededIdentity = SupersededIdentity {
    cluster_id: ClusterId(1),
    member_id: MemberId(1),
};
const RESEEDED_CLUSTER: ClusterId = ClusterId(2);
const BACKUP_ID: &str = "backup";

fn copies() -> Vec<DataCopy> {
    let custodies = [
        Custody::Unsaved,
        Custody::Saving(Upload {
            secret: String::new(),
            since: Timestamp(0),
        }),
        Custody::Saved(VolumeBackup {
            id: BACKUP_ID.to_owned(),
            is_database_only: false,
        }),
        Custody::Superseded(Successor::Backup(BACKUP_ID.to_owned())),
        Custody::Superseded(Successor::Cluster(RESEEDED_CLUSTER)),
        Custody::Superseded(Successor::Voters),
        Custody::Discarded,
    ];
    let found = Some(KeptData {
        owner: FORMER_MEMBER,
        log_end: LogPosition { term: 2, index: 9 },
        lacks_wal: false,
    });
    let copy = |custody| DataCopy {
        cluster_id: FORMER_MEMBER.cluster_id,
        found,
        custody,
        origin: Origin::default(),
    };
    custodies.map(copy).into()
}

/// Returns one volume for each kind of owner.
fn volume_per_owner() -> Vec<Volume> {
    let left_volume = Volume::left_by(POD, Placement::sample("r"), Timestamp(0), "")
        .used_by(FORMER_MEMBER);
    let mut volumes = vec![
        Volume::new(POD, Placement::sample("r")),
        left_volume.clone(),
        left_volume.clone().retained_for_operator(),
    ];
    for volume in [left_volume.clone(), left_volume.unused()] {
        for decision in [
            None,
            Some(ReleaseDecision::DeleteIfSaved),
            Some(ReleaseDecision::Discard),
        ] {
            volumes.push_mut(volume.clone()).disown(decision);
        }
    }
    volumes
}

/// Returns a volume for each combination of owner, listing, fault and up to two data copies.
fn volumes() -> Vec<Volume> {
    let listings = [
        Listing::Known,
        Listing::Unread,
        Listing::Requested,
        Listing::Listed(Failures::default()),
        Listing::Failed(String::new()),
    ];
    let mut copy_lists = vec![Vec::new()];
    for (position, first) in copies().into_iter().enumerate() {
        copy_lists.push(vec![first.clone()]);
        copy_lists.extend(
            copies()
                .into_iter()
                .skip(position)
                .map(|second| vec![first.clone(), second]),
        );
    }
    let mut volumes = Vec::new();
    for mut volume in volume_per_owner() {
        for listing in &listings {
            for fault in [
                None,
                Some(VolumeFault::Missing),
                Some(VolumeFault::Unwritable),
            ] {
                for list in &copy_lists {
                    volume.edit_contents().listing = listing.clone();
                    volume.edit_contents().copies.clone_from(list);
                    *volume.edit_fault() = fault;
                    volumes.push(volume.clone());
                }
            }
        }
    }
    volumes
}

/// What is known about the backup at the time of a deletion.
#[derive(Clone, Debug)]
struct Catalog {
    known_backups: KnownBackups,
    now: Timestamp,
    proves_backup_exists: bool,
}

impl Catalog {
    fn backups(&self) -> Backups<'_> {
        Backups {
            known_backups: &self.known_backups,
            now: self.now,
            spare: None,
        }
    }
}

fn catalogs() -> Vec<Catalog> {
    let checks = |check| BackupChecks::from([(BACKUP_ID.to_owned(), check)]);
    let listed = |volume: &str, check| {
        KnownBackups::with_valid_proof(&[ReservationId(volume.to_owned())], checks(check))
    };
    let restorable = || BackupCheck::Restorable(Storage::Durable);
    let listed_at = Timestamp(2);

    let mut cached = listed("r", restorable());
    cached.record_checks(checks(restorable()));
    let mut offered_later = listed("r", restorable());
    for request in offered_later.requests.values_mut() {
        request.since = listed_at;
    }
    let mut uploaded = listed("r", BackupCheck::Deleted);
    uploaded.record_upload(BACKUP_ID);
    let expiry = listed_at.plus(PROOF_LIFETIME);
    let rows = [
        (listed("r", restorable()), Timestamp(expiry.0 - 1), true),
        (listed("r", restorable()), expiry, false),
        (listed("another volume", restorable()), listed_at, false),
        (offered_later, listed_at, false),
        (cached, listed_at, false),
        (uploaded, listed_at, false),
        (
            listed("r", BackupCheck::Unconfirmed(String::new())),
            listed_at,
            false,
        ),
        (
            listed("r", BackupCheck::Lost(String::new())),
            listed_at,
            false,
        ),
        (KnownBackups::default(), listed_at, false),
    ];
    rows.map(|(known, now, is_proof)| Catalog {
        known_backups: known,
        now,
        proves_backup_exists: is_proof,
    })
    .into()
}

/// Returns every combination of backup catalog and cluster state that a deletion may meet.
fn situations() -> Vec<(Catalog, Voters)> {
    let mut cluster_states = vec![ClusterState::NeverFormed, ClusterState::Unknown];
    for cluster in [RESEEDED_CLUSTER, ClusterId(3)] {
        cluster_states.extend([
            ClusterState::WithoutQuorum(cluster),
            ClusterState::Serving(cluster),
        ]);
    }
    let mut situations = Vec::new();
    for catalog in catalogs() {
        for &cluster_state in &cluster_states {
            for with_lost_member in [BTreeSet::new(), [POD].into()] {
                for unsaved in [vec![], vec![FORMER_MEMBER.cluster_id]] {
                    let with_lost_member = with_lost_member.clone();
                    situations.push((
                        catalog.clone(),
                        Voters {
                            cluster_state,
                            pods_with_lost_member: with_lost_member,
                            unsaved_cluster_ids: unsaved,
                        },
                    ));
                }
            }
        }
    }
    situations
}

fn voters_have_former_writes(voters: &Voters) -> bool {
    voters.cluster_state == ClusterState::NeverFormed
        || matches!(voters.cluster_state, ClusterState::Serving(_))
            && voters.unsaved_cluster_ids.is_empty()
}

/// The expected answer to whether a copy may be deleted. It lists the cases that prove the copy
/// redundant, and in any other case the guard has to keep the copy.
fn is_redundant(copy: &DataCopy, catalog: &Catalog, voters: &Voters) -> bool {
    let is_in_backup = copy.backup_id().is_some() && catalog.proves_backup_exists;
    let is_in_cluster = copy.custody
        == Custody::Superseded(Successor::Cluster(RESEEDED_CLUSTER))
        && voters.cluster_state == ClusterState::Serving(RESEEDED_CLUSTER);
    let is_with_voters = copy.custody == Custody::Superseded(Successor::Voters)
        && voters_have_former_writes(voters);
    is_in_backup || is_in_cluster || is_with_voters || copy.custody == Custody::Discarded
}

#[test]
fn a_copy_goes_only_with_a_proof_that_holds_now() {
    let volume = Volume::new(POD, Placement::sample("r"));
    for (catalog, voters) in situations() {
        for copy in copies() {
            let is_permitted =
                permit(Subject::Copy(&volume, &copy), &catalog.backups(), &voters)
                    .is_ok();
            assert_eq!(
                is_permitted,
                is_redundant(&copy, &catalog, &voters),
                "{copy:?} {catalog:?} {voters:?}"
            );
        }
    }
}

#[test]
fn a_volume_goes_only_if_nobody_claims_it_and_all_its_data_is_spare() {
    let (situations, mut permit_count) = (situations(), 0);
    for volume in volumes() {
        let (listing, copies) = (&volume.contents().listing, &volume.contents().copies);
        let is_listed = matches!(listing, Listing::Listed(_));
        let has_unsaved_copy = copies.iter().any(DataCopy::is_unsaved);
        for (catalog, voters) in &situations {
            let is_awaited = *listing == Listing::Requested
                || has_unsaved_copy
                    && (is_listed || !voters.unsaved_cluster_ids.is_empty());
            let is_unclaimed = volume.is_unowned()
                && voters.pods_with_lost_member.is_empty()
                && !is_awaited;
            let are_copies_redundant = copies
                .iter()
                .all(|copy| is_redundant(copy, catalog, voters));
            let is_data_redundant = match volume.owner() {
                Owner::Nobody(_, Some(ReleaseDecision::Discard)) => true,
                Owner::Nobody(_, Some(ReleaseDecision::DeleteIfSaved)) => {
                    is_listed && are_copies_redundant
                }
                Owner::Nobody(departure, None) => {
                    (is_listed || *listing == Listing::Known)
                        && are_copies_redundant
                        && (!departure.had_voter || voters_have_former_writes(voters))
                }
                Owner::Slot | Owner::Pod(..) => false,
            };
            let permitted = [Subject::Reservation(&volume), Subject::Volume(&volume)]
                .map(|subject| permit(subject, &catalog.backups(), voters).is_ok());
            let expected = [
                is_unclaimed,
                is_unclaimed && is_data_redundant && !volume.is_unwritable(),
            ];
            assert_eq!(permitted, expected, "{volume:?} {catalog:?} {voters:?}");
            permit_count += usize::from(permitted[1]);
        }
    }
    assert!(permit_count > 0);
}
