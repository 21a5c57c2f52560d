//! The copies of the data that are left in an outage, as a table.

use etcd_conditions::{Candidate, Condition};

use super::table::{self, Cell};
use super::{Paint, one_line};

/// The copies that a list of conditions names, the newest first.
pub(crate) fn of(conditions: &[Condition]) -> &[Candidate] {
    let mut lists = conditions.iter().map(|condition| &condition.candidates);
    lists
        .find(|list| !list.is_empty())
        .map_or(&[], Vec::as_slice)
}

/// Whether the operator has to choose among them.
pub(crate) fn have_commands(candidates: &[Candidate]) -> bool {
    candidates
        .iter()
        .any(|candidate| candidate.action.is_some())
}

pub(crate) fn drawn(candidates: &[Candidate], paint: Paint) -> String {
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
