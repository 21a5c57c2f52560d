//! Launches the task that verifies a backup. It has resources of its own, which are not reserved,
//! and no member depends on it. It ends by itself.

use std::collections::BTreeSet;

use crate::members::launching;
use crate::model::effect::{Effect, EffectKind};
use crate::model::observed::{Observed, Verification};
use crate::model::offer::{AgentId, Bundle, Megabytes, Offer, TaskId};
use crate::model::target::Target;
use crate::placement::placing;
use crate::reconcile::draft::Draft;

/// The archive, its snapshot and the restored data are on the disk at the same time.
const COPIES: u64 = 3;

/// Launches it where an agent has room. Members come first.
pub(crate) fn launch(draft: &mut Draft<'_>) {
    let Some(verification) = waiting(draft) else {
        return;
    };
    let pods = draft.slot_names();
    let is_looking = |index| {
        placing::wants_place(draft, index) || launching::is_to_be_launched(draft, index)
    };
    if !draft.state.is_stopped() && pods.into_iter().any(is_looking) {
        return;
    }
    let (task, executor) = needs(&draft.model.target, verification);
    let needed = task.with(&executor);
    let offers = draft.untaken_offers().into_iter();
    let with_room = offers.filter(|it| it.base.is_empty() && it.free.covers(&needed));
    // It writes the whole database, and members on the same disk would notice that.
    let others = draft.state.slots().values();
    let others = others.filter_map(|slot| Some(&slot.placement()?.agent_id));
    let others: BTreeSet<&AgentId> = others.collect();
    let best = |offer: &&Offer| (!others.contains(&offer.agent_id), offer.free.mem);
    if let Some(offer) = with_room.max_by_key(best) {
        draft.effects.push(Effect::VerifyBackup {
            offer_id: offer.id.clone(),
            agent_id: offer.agent_id.clone(),
            role: offer.role.clone(),
            verification: Box::new(verification.clone()),
            task,
            executor,
            programs: Box::new(draft.model.target.program.clone()),
        });
    }
}

/// Whether offers are needed for it.
pub(crate) fn wants_offers(draft: &Draft<'_>) -> bool {
    let is_launching = |effect: &Effect| effect.kind() == EffectKind::VerifyBackup;
    waiting(draft).is_some() && !draft.effects.iter().any(is_launching)
}

fn waiting<'m>(draft: &Draft<'m>) -> Option<&'m Verification> {
    let verification = draft.model.observed.verification.as_ref();
    verification.filter(|it| it.launched_on.is_none())
}

/// Its task is killed like any other that nobody needs.
pub(crate) fn give_up(observed: &mut Observed, task_id: &TaskId) {
    let verification = observed.verification.take_if(|it| it.task_id == *task_id);
    if let Some(agent_id) = verification.and_then(|it| it.launched_on) {
        observed.stray_tasks.insert(task_id.clone(), agent_id);
    }
}

/// What its task and its executor need: as much as a member with the same data.
pub fn needs(target: &Target, verification: &Verification) -> (Bundle, Bundle) {
    let needs = &target.needs;
    let task = Bundle {
        cpus: needs.cpus,
        mem: needs.mem,
        ..Bundle::default()
    };
    let disk = COPIES * verification.database.0 + needs.executor_disk.0;
    let executor = Bundle {
        cpus: needs.executor_cpus,
        mem: needs.executor_mem,
        disk: Megabytes(disk),
        ..Bundle::default()
    };
    (task, executor)
}
