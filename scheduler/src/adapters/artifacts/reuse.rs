//! Lets a launch hard-link the binaries from the sandbox of the task that has just stopped on the
//! same reservation, instead of fetching them.
//!
//! Fetching writes about 90 MB, at a time when the cluster cannot tolerate another failure. An
//! executor's offer of its binaries is used only once. If the binaries are wrong, that launch fails
//! its checksum test, and the next launch fetches them.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use etcd_launch::EtcdProgram;
use etcd_launch::reuse::{ID_VARIABLE, LINKED_VARIABLE, ReusableBinaries};
use etcd_planner::model::offer::ReservationId;
use parking_lot::{Mutex, MutexGuard};

use super::{EXECUTOR_FILE, Fetch};

/// How long an executor's offer of its binaries stays valid. This is short because an agent that is
/// low on disk space soon deletes the sandboxes of finished tasks.
const OFFER_TTL: Duration = Duration::from_secs(10);
/// How long an offer of binaries stays valid for a restore. A member whose data is lost is
/// relaunched within 5 minutes, and then renews its offer. Its executor makes an offer only if the
/// agent has enough space to keep the sandbox.
const RESTORE_OFFER_TTL: Duration = Duration::from_secs(6 * 60);

/// The exit code and the message of a launch command that finds the binaries to be reused deleted.
pub(crate) const SANDBOX_DELETED: (i32, &str) = (
    73,
    "the agent deleted the previous sandbox before its binaries were reused, as it does when its disk is nearly full. \
     The next launch fetches them",
);

/// The kind of launch that may reuse the binaries which an executor has offered.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum LaunchKind {
    Any,
    /// A launch that restores or reseeds the cluster, while all members are down.
    Restore,
}

#[derive(Debug)]
struct Offer {
    binaries: ReusableBinaries,
    usable_by: LaunchKind,
    expires_at: Instant,
}

type Offers = BTreeMap<ReservationId, Offer>;

#[derive(Debug, Default)]
pub(crate) struct ReusableBinaryOffers(Mutex<Offers>);

impl ReusableBinaryOffers {
    fn unexpired_offers(&self, now: Instant) -> MutexGuard<'_, Offers> {
        let mut offers = self.0.lock();
        offers.retain(|_, offer| now < offer.expires_at);
        offers
    }

    pub(crate) fn offer(
        &self,
        reservation: ReservationId,
        binaries: ReusableBinaries,
        usable_by: LaunchKind,
        now: Instant,
    ) {
        let lifetime = match usable_by {
            LaunchKind::Any => OFFER_TTL,
            LaunchKind::Restore => RESTORE_OFFER_TTL,
        };
        let offer = Offer {
            binaries,
            usable_by,
            expires_at: now + lifetime,
        };
        self.unexpired_offers(now).insert(reservation, offer);
    }

    /// Returns the shell commands with which the launch command begins. If the previous task's
    /// binaries can be reused, the commands link them, and `fetch` and `etcd` are updated so that
    /// the binaries are verified but not fetched.
    pub(crate) fn launch_command_prefix(
        &self,
        reservation: &ReservationId,
        fetch: &mut Fetch,
        etcd: &mut EtcdProgram,
        launch: LaunchKind,
        now: Instant,
    ) -> String {
        let id = hex::encode(super::digest(&format!("{:?}", (&fetch.checks, &etcd))));
        let export = format!("export {ID_VARIABLE}={id}; ");
        let Some(offer) = self.unexpired_offers(now).remove(reservation) else {
            return export;
        };
        let suits_launch = [LaunchKind::Any, launch].contains(&offer.usable_by);
        let has_same_binaries = offer.binaries.id == id;
        if !suits_launch || !has_same_binaries {
            return export;
        }
        let offer = offer.binaries;
        let mut names = Vec::from_iter(etcd.checksums.keys().cloned());
        if names.is_empty() {
            // The binaries came from an archive. Use the checksums that the previous executor
            // computed from the files of that verified archive.
            names.push(etcd.directory.clone());
            etcd.checksums = offer.checksums;
        }
        names.push(EXECUTOR_FILE.to_owned());
        fetch.uris.clear();
        fetch.checks.retain(|(file, _)| file == EXECUTOR_FILE);
        let quote = |name| {
            format!(
                "'{}' ",
                format!("{}/{name}", offer.sandbox).replace('\'', r"'\''")
            )
        };
        let paths: String = names.iter().map(quote).collect();
        let (code, message) = SANDBOX_DELETED;
        // Fall back to copying, because XFS project quotas and bind mounts allow no hard links
        // between sandboxes.
        format!(
            "{export}export {LINKED_VARIABLE}=1; cp -Rl -- {paths}. 2>/dev/null || cp -R -- {paths}. || \
             ls -d -- {paths}>/dev/null || {{ echo '{message}' >&2; exit {code}; }}; "
        )
    }
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::os::unix::fs::MetadataExt;

    use etcd_launch::Sha256;

    use super::LaunchKind::{Any, Restore};
    use super::*;
    use crate::adapters::artifacts::FetchUri;

    fn fake_checksum(digit: &str) -> Sha256 {
        serde_json::from_value(digit.repeat(64).into()).unwrap()
    }

    #[test]
    fn a_fresh_offer_of_the_same_binaries_is_used_once() {
        let root = tempfile::tempdir().unwrap();
        let old = root.path().join("it's old");
        fs::create_dir_all(old.join("v3")).unwrap();
        for file in [EXECUTOR_FILE, "v3/etcd"] {
            fs::write(old.join(file), "").unwrap();
        }
        let (reusable, reservation, now) = (
            ReusableBinaryOffers::default(),
            ReservationId("r".into()),
            Instant::now(),
        );
        let launch = |archive, kind, seconds| {
            let checks = vec![
                (EXECUTOR_FILE.to_owned(), fake_checksum("1")),
                ("v3.tgz".to_owned(), fake_checksum(archive)),
            ];
            let mut fetch = Fetch {
                uris: vec![FetchUri::snapshot("v3.tgz")],
                checks,
            };
            let mut etcd = EtcdProgram {
                directory: "v3".into(),
                checksums: BTreeMap::new(),
            };
            let command = reusable.launch_command_prefix(
                &reservation,
                &mut fetch,
                &mut etcd,
                kind,
                now + Duration::from_secs(seconds),
            );
            let shell = std::process::Command::new("sh")
                .args(["-c", &format!("{command}printf ${ID_VARIABLE}")])
                .current_dir(&root)
                .output();
            (
                String::from_utf8(shell.unwrap().stdout).unwrap(),
                fetch,
                etcd,
            )
        };
        let mut offer = ReusableBinaries::default();
        (offer.id, offer.sandbox) = (launch("2", Any, 0).0, old.display().to_string());
        offer.checksums.insert("etcd".into(), fake_checksum("3"));
        for (archive, usable_by, kind, seconds, is_linked) in [
            ("9", Any, Any, 0, false),
            ("2", Any, Any, 10, false),
            ("2", Any, Restore, 10, false),
            ("2", Restore, Any, 0, false),
            ("2", Restore, Restore, 360, false),
            ("2", Any, Any, 9, true),
            ("2", Any, Restore, 9, true),
            ("2", Restore, Restore, 359, true),
        ] {
            reusable.offer(reservation.clone(), offer.clone(), usable_by, now);
            let (_, fetch, etcd) = launch(archive, kind, seconds);
            assert_eq!(
                (fetch.uris.is_empty(), etcd.checksums == offer.checksums),
                (is_linked, is_linked)
            );
            assert_eq!(fetch.checks[0].0, EXECUTOR_FILE);
            assert_eq!(
                fs::metadata(old.join("v3/etcd")).unwrap().nlink() == 2,
                is_linked
            );
            assert!(!launch("2", Restore, seconds).1.uris.is_empty());
            if is_linked {
                fs::remove_dir_all(root.path().join("v3")).unwrap();
                fs::remove_file(root.path().join(EXECUTOR_FILE)).unwrap();
            }
        }
    }
}
