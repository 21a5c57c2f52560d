//! Downgrades by one minor version, which etcd supports from 3.6 on.
//!
//! The scheduler asks the cluster to downgrade. The cluster works as the minor version
//! before from that moment on. Each member converts its data and reports when that is
//! done. Only when all members are ready does the first one get the older etcd, which
//! could not start on newer data. When the last member has the older etcd, etcd itself
//! ends the downgrade.
//!
//! A downgrade that is no longer wanted is cancelled. Otherwise etcd would work as the
//! older version for ever, although all members have the newer one.

use etcd_launch::SlotName;

use crate::health::quorum;
use crate::health::readings::Readings;
use crate::model::Model;
use crate::model::effect::Effect;
use crate::model::programs::EtcdVersion;
use crate::model::retries::Call;
use crate::model::time::Timestamp;
use crate::reconcile::draft::Draft;
use crate::waiting::Cause;

/// Asks etcd to downgrade, and returns what members still have to do for it.
pub(crate) fn prepare(draft: &mut Draft<'_>, to: EtcdVersion) -> Option<Cause> {
    let model = draft.model;
    let mut is_enabled = false;
    let mut behind = None;
    for voter in quorum::voters(&draft.state) {
        let Some(answer) = answer_to_last_question(model, voter) else {
            return Some(Cause::StorageVersionUnknown { voter });
        };
        is_enabled |= goes_back_to(answer, to);
        if !is_ready(answer, to) {
            behind.get_or_insert(voter);
        }
    }
    if !is_enabled {
        return Some(ask(draft, Effect::EnableDowngrade { to }));
    }
    Some(Cause::DataNotConverted { pod: behind?, to })
}

/// Why a member cannot start with an older etcd that other members have already.
pub(crate) fn not_ready(
    model: &Model,
    index: SlotName,
    to: EtcdVersion,
) -> Option<Cause> {
    let answer = model.readings(index)?;
    let data = answer.storage_version()?;
    let is_newer = (data.major, data.minor) > (to.major, to.minor);
    is_newer.then_some(Cause::DataIsNewer {
        pod: index,
        data,
        to,
    })
}

/// Cancels a downgrade to a version that is no longer wanted, once no member is launched
/// with that version any more. Such a member would find that the cluster no longer works
/// as its version. The newer etcd works in a cluster that works as the older version.
pub(crate) fn cancel_if_unwanted(draft: &mut Draft<'_>) {
    let wanted = draft.model.target.program.version;
    let (Some(wanted), Some(to)) = (wanted, downgrade_target(draft)) else {
        return;
    };
    let is_given = draft.state.launch_configs().any(|launch_config| {
        let given = launch_config.program.version;
        given.is_none_or(|given| given.has_same_minor(to))
    });
    if !to.has_same_minor(wanted) && !is_given {
        ask(draft, Effect::CancelDowngrade);
    }
}

/// The version that the cluster is being downgraded to.
fn downgrade_target(draft: &Draft<'_>) -> Option<EtcdVersion> {
    if !draft.state.cluster().is_formed() {
        return None;
    }
    let voters = quorum::voters(&draft.state).into_iter();
    let mut answers = voters.filter_map(|it| answer_to_last_question(draft.model, it));
    answers.find_map(|answer| answer.downgrade_target())
}

/// Sends a request to etcd, unless one is in flight or was just refused. Returns which of
/// these it is.
fn ask(draft: &mut Draft<'_>, question: Effect) -> Cause {
    let is_asked = draft.model.is_in_flight(|effect| {
        matches!(
            effect,
            Effect::EnableDowngrade { .. } | Effect::CancelDowngrade
        )
    });
    if is_asked {
        return Cause::AskingEtcd(question.to_string());
    }
    if let Some(why) = draft.backs_off(Call::Downgrade) {
        return Cause::EtcdRequestFailed {
            request: question.to_string(),
            why: why.to_owned(),
        };
    }
    let said = Cause::AskingEtcd(question.to_string());
    draft.effects.push(question);
    said
}

/// A member's answer from after the last request to etcd.
fn answer_to_last_question(model: &Model, index: SlotName) -> Option<Readings<'_>> {
    let asked: Option<Timestamp> = model.observed.membership_asked;
    let readings = model.readings(index)?;
    asked
        .is_none_or(|asked| readings.at > asked)
        .then_some(readings)
}

fn goes_back_to(answer: Readings<'_>, to: EtcdVersion) -> bool {
    let on_its_way = answer.downgrade_target();
    on_its_way.is_some_and(|on_its_way| on_its_way.has_same_minor(to))
}

fn is_ready(answer: Readings<'_>, to: EtcdVersion) -> bool {
    let data = answer.storage_version();
    data.is_some_and(|data| data.has_same_minor(to))
}
