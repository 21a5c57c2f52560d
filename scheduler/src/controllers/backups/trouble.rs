//! What is wrong with the backups: for `status`, the metrics and the events.

use std::collections::BTreeSet;

use etcd_api::What;
use etcd_backup::{Manifest, order};

use super::newest_usual;
use super::verifying::cannot_be_restored;
use super::{Backups, is_bad, is_usual};
use crate::adapters::members::breaker::Suspended;
use crate::state::clock;
use crate::told::events::NewEvent;

/// Tells apart a backup that is late from one that waited for its second.
const LATE_AFTER_MS: u64 = 10 * 60 * 1000;
/// After this time, an earlier store is no news.
const NEWS_FOR_MS: u64 = 30 * 24 * 3600 * 1000;

/// Something that is wrong, in words for operators.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum Trouble {
    #[error("The last backup failed: {0}")]
    Failed(String),
    #[error("The scheduler cannot read the backups: {0}")]
    Unreadable(String),
    #[error("{0}")]
    NotVerified(String),
    #[error("A backup was due {0} minutes ago, and there is none since")]
    Late(u64),
    #[error(
        "Backup {id} is from the future: a clock was ahead. Another backup has its data, too. If the \
         clock of the scheduler's host is right now, type `backup delete {id}`"
    )]
    Ahead { id: String, count: usize },
    #[error("Old backups cannot be deleted ({count}): {why}")]
    NotDeleted { count: usize, why: String },
    #[error(
        "Backup {id} may lack data: {why}. Older backups are kept. If data was lost, type `restore \
         {better}`. If not, type `backup delete {better}`{caution}"
    )]
    Worse {
        id: String,
        better: String,
        caution: &'static str,
        why: String,
    },
    #[error(
        "backup.store was changed. Older backups ({count}) are still in {url}. `backup list` shows \
         them"
    )]
    StoreChanged { url: String, count: usize },
    #[error("backup.store was changed. The backups in {url} cannot be read: {why}")]
    EarlierUnreadable { url: String, why: String },
    #[error("The continuous backup lacks the last {seconds} s of writes: {why}")]
    Behind { seconds: u64, why: String },
    #[error("The continuous backup failed its verification: {0}")]
    MomentNotVerified(String),
    #[error(transparent)]
    Suspended(Suspended),
}

impl Trouble {
    /// For programs.
    fn code(&self) -> &'static str {
        match self {
            Trouble::Failed(_) => "failed",
            Trouble::Unreadable(_) => "unreadable",
            Trouble::NotVerified(_) => "not_verified",
            Trouble::Late(_) => "late",
            Trouble::Ahead { .. } => "ahead",
            Trouble::NotDeleted { .. } => "not_deleted",
            Trouble::Worse { .. } => "worse",
            Trouble::StoreChanged { .. } => "store_changed",
            Trouble::EarlierUnreadable { .. } => "earlier_unreadable",
            Trouble::Behind { .. } => "continuous_behind",
            Trouble::MomentNotVerified(_) => "continuous_not_verified",
            Trouble::Suspended(_) => "requests_suspended",
        }
    }

    /// How many backups it is about.
    fn count(&self) -> usize {
        match self {
            Trouble::Ahead { count, .. }
            | Trouble::NotDeleted { count, .. }
            | Trouble::StoreChanged { count, .. } => *count,
            _ => 1,
        }
    }

    /// Whether events of their own tell it.
    fn has_event(&self) -> bool {
        matches!(self, Trouble::Failed(_) | Trouble::NotVerified(_))
    }
}

/// A backup from the future, once another one has its data, too. It is in nobody's way now, but will be
/// the newest when its time comes.
fn ahead(known: &[Manifest], now: u64) -> Option<Trouble> {
    let own = known.iter();
    let own = own.filter(|it| it.earlier_store.is_none() && is_usual(it));
    let (ahead, rest): (Vec<_>, Vec<_>) =
        own.partition(|it| order::is_ahead(it.begun_at_ms, now));
    let has_data_of = |it: &Manifest, late: &Manifest| {
        !is_bad(it) && it.cluster_id == late.cluster_id && it.revision >= late.revision
    };
    let is_covered = |late: &&&Manifest| rest.iter().any(|it| has_data_of(it, late));
    let covered: Vec<_> = ahead.iter().filter(is_covered).collect();
    Some(Trouble::Ahead {
        id: covered.first()?.id.clone(),
        count: covered.len(),
    })
}

/// What is wrong with the newest backup, or else with the one that was verified last, while it exists.
fn not_verified(known: &[Manifest], last: Option<(String, String)>) -> Option<Trouble> {
    let newest = newest_usual(known);
    let of_newest = newest.and_then(|it| {
        Some((
            it.id.clone(),
            cannot_be_restored(it.verified.as_ref()?.error.as_ref()?),
        ))
    });
    let (id, what) =
        of_newest.or(last.filter(|(id, _)| known.iter().any(|it| it.id == *id)))?;
    Some(Trouble::NotVerified(
        match newest.is_some_and(|it| it.id == id) {
            true => format!("The last backup {what}"),
            false => format!("Backup {id} {what}"),
        },
    ))
}

impl Backups {
    fn troubles(&self) -> Vec<Trouble> {
        let failed = self.attempt().and_then(|it| it.error);
        let due = self.due(self.newest());
        let (known, continuous) = (self.lineage(), self.continuous_troubles());
        let state = self.state();
        let now = clock::now().0;
        let due = due.filter(|_| state.is_read);
        let late = due.map_or(0, |due| now.saturating_sub(due));
        let late = (late > LATE_AFTER_MS).then_some(Trouble::Late(late / 60_000));
        let not_deleted = state.not_deleted.first().map(|why| Trouble::NotDeleted {
            count: state.not_deleted.len(),
            why: why.clone(),
        });
        let mut own = known.iter().filter(|it| it.earlier_store.is_none());
        let newest = own.rfind(|it| is_usual(it) && !is_bad(it));
        let worse = newest.and_then(|it| {
            let doubt = it.doubt.clone()?;
let is_foreign = |it: &Manifest| it.id == doubt.better && !self.owns(&it.cluster_id);
Some(Trouble::Worse {
caution: match known.iter().any(is_foreign) {
true => ", unless it belongs to another installation. In that case, give this one its own backup.store",
false => "",
},
                id: it.id.clone(),
                better: doubt.better,
                why: doubt.why,
            })
        });
        let urls: BTreeSet<_> = state
            .known
            .iter()
            .filter_map(|it| it.earlier_store.as_ref())
            .collect();
        let changed = urls.into_iter().filter_map(|url| {
            let of_it = || {
                let known = state.known.iter();
                known.filter(|it| it.earlier_store.as_ref() == Some(url))
            };
            let newest = of_it().map(|it| it.begun_at_ms).max()?;
            (newest.saturating_add(NEWS_FOR_MS) > now).then(|| Trouble::StoreChanged {
                url: url.clone(),
                count: of_it().count(),
            })
        });
        let unread = state
            .unread
            .iter()
            .map(|(url, why)| Trouble::EarlierUnreadable {
                url: url.clone(),
                why: why.clone(),
            });
        let told = failed.map(Trouble::Failed).into_iter();
        told.chain(state.unknown.clone().map(Trouble::Unreadable))
            .chain(not_verified(&known, state.not_verified.clone()))
            .chain(late)
            .chain(continuous)
            .chain(
                self.readers
                    .breaker
                    .suspensions()
                    .into_iter()
                    .map(Trouble::Suspended),
            )
            .chain(worse)
            .chain(ahead(&known, now))
            .chain(not_deleted)
            .chain(changed)
            .chain(unread)
            .collect()
    }

    /// Why there is no recent backup, if the store or the schedule fails.
    pub(crate) fn failure(&self) -> Option<String> {
        let mut troubles = self.troubles().into_iter();
        troubles
            .find(|it| {
                matches!(
                    it,
                    Trouble::Failed(_)
                        | Trouble::Unreadable(_)
                        | Trouble::Late(_)
                        | Trouble::Suspended(_)
                        | Trouble::Behind { .. }
                        | Trouble::MomentNotVerified(_)
                )
            })
            .map(|it| it.to_string())
    }

    /// What operators should know.
    pub fn warnings(&self) -> Vec<String> {
        self.troubles().iter().map(ToString::to_string).collect()
    }

    /// Tells the metrics what is wrong, and the events what is newly wrong.
    pub(super) fn tell_troubles(&self) {
        self.metrics.note_backup(self.newest().unwrap_or_default());
        let troubles = self.troubles();
        let counts = troubles.iter().map(|it| (it.code(), it.count()));
        self.metrics.note_backup_troubles(counts);
        let codes = troubles.iter().map(Trouble::code).collect();
        let told = std::mem::replace(&mut self.state().told, codes);
        let is_new = |it: &&Trouble| !it.has_event() && !told.contains(it.code());
        let events = troubles.iter().filter(is_new).map(|it| {
            let code = it.code().to_owned();
            let what = What::BackupTrouble { code };
            NewEvent::of_service(what).because(Some(it.to_string()))
        });
        self.events.add(events.collect(), clock::now());
    }
}
