//! Shows operators the [ranking](crate::copies) of the data copies that a recovery could use: one
//! row for each relevant copy, with the command that recovers from it.

use std::collections::BTreeSet;

use etcd_conditions::{Action, Candidate, Condition, Pod};

use super::remedies::recovery;
use crate::changes::agents;
use crate::changes::lifecycle::choice;
use crate::changes::lifecycle::selection::SelectionUncertainty;
use crate::copies::{self, Access, KnownCopy, Location, Ranking};
use crate::model::Model;
use crate::model::state::Lifecycle;

/// Adds the ranked data copies to the condition of an outage.
///
/// The rows have commands only if the operator has to choose a copy. While the members can simply
/// come back, a command beside each copy would invite a recovery that loses writes.
pub(crate) fn attach(model: &Model, mut outage: Condition) -> Condition {
    let ranking = copies::rank(model);
    let mut actions = outage.remedies.iter().flat_map(|remedy| &remedy.actions);
    let is_recovery_advised = actions.any(|action| {
        matches!(
            action,
            Action::Reseed { .. } | Action::Restore { .. } | Action::SaveVolume { .. }
        )
    });
    let must_operator_choose = is_recovery_advised
        || match model.state.lifecycle() {
            Lifecycle::AwaitingSource(_) => true,
            Lifecycle::Adopting => {
                let doubt =
                    choice::choose(model, &model.state, &ranking).adoption_uncertainty;
                doubt.is_some_and(|doubt| doubt != SelectionUncertainty::NoReadableVolume)
            }
            _ => false,
        };
    for copy in copies_to_show(&ranking) {
        let mut row = candidate_row(copy);
        if must_operator_choose {
            row.action = recovery_action(model, &ranking, copy);
        }
        outage.candidates.push(row);
    }
    outage
}

/// Selects and orders the copies to show. Copies whose cluster is unknown come first, since they
/// may be the newest. They are followed by all copies of the newest readable cluster and of any
/// later cluster, and by the best copy of each earlier cluster. Copies of unknown clusters that
/// nobody has tried to read come last.
fn copies_to_show(ranking: &Ranking) -> Vec<&KnownCopy> {
    let newest_cluster = ranking.newest_readable().and_then(|copy| copy.cluster);
    let (mut unknown_cluster_copies, mut known_cluster_copies) = (Vec::new(), Vec::new());
    let mut earlier_clusters = BTreeSet::new();
    for copy in ranking.iter().filter(|copy| !copy.is_empty()) {
        let Some(cluster) = copy.cluster else {
            unknown_cluster_copies.push(copy);
            continue;
        };
        let is_earlier = newest_cluster
            .is_some_and(|newest_cluster| ranking.is_later(newest_cluster, cluster));
        let is_best_of_earlier_cluster = is_earlier
            && earlier_clusters.len() < MAX_EARLIER_CLUSTERS
            && earlier_clusters.insert(cluster);
        if !is_earlier || is_best_of_earlier_cluster {
            known_cluster_copies.push(copy);
        }
    }
    let (unread_copies, mut rows): (Vec<_>, Vec<_>) = unknown_cluster_copies
        .into_iter()
        .partition(|copy| copy.access == Access::NotRead);
    rows.extend(known_cluster_copies.into_iter().chain(unread_copies));
    rows
}

/// How many earlier clusters are shown. The backup store may have many, and `backup list` shows
/// them all.
const MAX_EARLIER_CLUSTERS: usize = 3;

fn candidate_row(copy: &KnownCopy) -> Candidate {
    let name = match &copy.location {
        Location::Backup(id) => format!("backup {id}"),
        Location::SetAside(volume) => {
            format!("{} on {}, set aside", volume.pod, volume.host)
        }
        Location::InPlace(volume) if volume.is_retained => {
            format!("{} on {}, retained", volume.pod, volume.host)
        }
        Location::InPlace(volume) => format!("{} on {}", volume.pod, volume.host),
    };
    let obstacle = match &copy.access {
        Access::Readable => None,
        Access::NotRead if copy.position.is_some() => None,
        Access::NotRead => Some("not read".to_owned()),
        Access::Reading => Some("being read".to_owned()),
        Access::Unreachable => Some("unreachable".to_owned()),
        Access::Gone => Some("host gone".to_owned()),
        Access::Unreadable(why) => Some(why.clone()),
    };
    Candidate {
        name,
        pod: copy.volume().map(|volume| Pod(volume.pod)),
        cluster_id: copy.cluster.map(|cluster| cluster.to_string()),
        term: copy.position.map(|position| position.term),
        index: copy.position.map(|position| position.index),
        obstacle,
        ..Candidate::default()
    }
}

fn recovery_action(model: &Model, ranking: &Ranking, copy: &KnownCopy) -> Option<Action> {
    match (&copy.access, copy.volume()) {
        (Access::Readable, _) => recovery::command(model, ranking, copy).ok(),
        (Access::Unreachable, Some(volume)) => {
            agents::validate_agent_gone(model, &volume.host).ok()?;
            let host = volume.host.0.clone();
            Some(Action::AgentGone { host })
        }
        _ => None,
    }
}
