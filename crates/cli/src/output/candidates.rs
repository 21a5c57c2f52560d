//! Formats the table of the data copies from which a cluster can be recovered during an outage.

use etcd_conditions::{Candidate, Condition};

use super::table::{self, Cell};
use super::{Paint, one_line};

/// Returns the data copies, newest first, from the first condition that lists any.
pub(crate) fn from_conditions(conditions: &[Condition]) -> &[Candidate] {
    let mut lists = conditions.iter().map(|condition| &condition.candidates);
    lists
        .find(|list| !list.is_empty())
        .map_or(&[], Vec::as_slice)
}

/// Whether any data copy comes with a recovery command, which means that the operator has to choose
/// a copy.
pub(crate) fn have_commands(candidates: &[Candidate]) -> bool {
    candidates
        .iter()
        .any(|candidate| candidate.action.is_some())
}

pub(crate) fn format_table(candidates: &[Candidate], paint: Paint) -> String {
    let rows = candidates
        .iter()
        .map(|candidate| candidate.cells().map(|cell| Cell::plain(one_line(&cell))));
    if have_commands(candidates) {
        return table::drawn(Candidate::HEADINGS, rows, paint);
    }
    let [data, cluster, last_entry, _] = Candidate::HEADINGS;
    let rows = rows.map(|[data, cluster, last_entry, _]| [data, cluster, last_entry]);
    table::drawn([data, cluster, last_entry], rows, paint)
}
