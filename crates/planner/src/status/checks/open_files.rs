//! Checks for members that run out of file descriptors. The symptoms resemble those of a network
//! fault.

use std::time::Duration;

use etcd_conditions::{Action, Code, Condition, Remedy};
use etcd_launch::{OpenFiles, SlotName};

use crate::health::links;
use crate::model::Model;
use crate::model::assessment::Assessment;

/// The percentage of the open-file limit from which `status` warns. etcd itself warns at the same
/// percentage.
const WARNING_PERCENT: u64 = 80;

/// The percentage of the open-file limit from which the descriptors count as exhausted. It is below
/// 100 because the count varies a little at the limit, as connections close.
const EXHAUSTED_PERCENT: u64 = 95;

/// How long a reported count of open files stays valid. The old count of a member whose executor
/// has stopped reporting explains nothing.
const OPEN_FILE_COUNT_TTL: Duration = Duration::from_secs(60);

/// `strerror(EMFILE)`, as Go writes it.
const EMFILE_MESSAGE: &str = "too many open files";

/// Warns about members that are close to their open-file limit, at which they would accept no more
/// clients.
pub(super) fn warnings(model: &Model) -> impl Iterator<Item = Condition> {
    model.pods().filter_map(|pod| {
        let OpenFiles { used, limit } = open_files(model, pod, WARNING_PERCENT)?;
        let cause = format!(
            "The etcd of {pod} has {used} files and connections open, and may have {limit}. At the \
             limit it accepts no more clients"
        );
        let remedy = Remedy::manual("Raise LimitNOFILE of the Mesos agent, and restart the pod");
        Some(Condition::new(Code::ManyOpenFiles, pod, cause).with_remedies([remedy]))
    })
}

/// If a lack of file descriptors explains `fault`, returns new remedies for it, which advise
/// raising the limit instead of checking the network.
pub(crate) fn remedies(model: &Assessment<'_>, fault: &Condition) -> Option<Vec<Remedy>> {
    let has_generic_remedies =
        fault.code == Code::Degraded || fault.remedies.iter().any(blames_network);
    if !has_generic_remedies || !fault.is_fault() {
        return None;
    }
    let pod = exhausted_member(model, fault)?;
    let raise_limit = Remedy::manual(format!(
        "{pod} has reached its limit of open files. Raise LimitNOFILE of its Mesos agent, and restart the pod"
    ));
    let others = fault
        .remedies
        .iter()
        .filter(|remedy| !blames_network(remedy));
    Some([raise_limit].into_iter().chain(others.cloned()).collect())
}

/// The member whose lack of file descriptors causes this fault.
fn exhausted_member(model: &Assessment<'_>, fault: &Condition) -> Option<SlotName> {
    let pod = fault.pod()?;
    let mentions_emfile = fault.cause.contains(EMFILE_MESSAGE);
    if is_exhausted(model, pod) {
        return Some(pod);
    }
    if fault.code != Code::PeerLinkDown {
        return mentions_emfile.then_some(pod);
    }
    // The error of a failed peer link comes from the log of the connecting member, so that member
    // is the suspect.
    let source = links::failed_links(model).find(|link| link.to == pod)?.from;
    (mentions_emfile || is_exhausted(model, source)).then_some(source)
}

fn is_exhausted(model: &Model, pod: SlotName) -> bool {
    let report = model.seen(pod).disk_space_report;
    let is_current =
        report.is_some_and(|report| model.clock.since(report.at) < OPEN_FILE_COUNT_TTL);
    is_current
        && !model.is_unreachable(pod)
        && open_files(model, pod, EXHAUSTED_PERCENT).is_some()
}

/// Returns the member's open-file count and limit, if it uses at least `percent` of the limit.
fn open_files(model: &Model, pod: SlotName, percent: u64) -> Option<OpenFiles> {
    let files = model.seen(pod).disk_space_report?.etcd?.open_files?;
    (files.used * 100 >= files.limit * percent).then_some(files)
}

fn blames_network(remedy: &Remedy) -> bool {
    let mut actions = remedy.actions.iter();
    actions.any(|action| {
        matches!(action, Action::CheckNetwork | Action::OpenPeerPort { .. })
    })
}
