//! Alarms and errors that members report, as sentences for operators.

use std::collections::BTreeSet;

use etcd_launch::MemberId;
use etcd_planner::model::alarm::{Alarm, AlarmKind};

use super::status::pod_of;
use crate::state::published::Published;

/// Snapshots of earlier releases can have an alarm for this member, which does not exist: a restore shut out clients
/// with it. The ID is the word "restore".
const HOLDS_WRITES: MemberId = MemberId(0x0072_6573_746f_7265);

/// One reported error, with member ids as `etcdctl` prints them.
pub(crate) fn in_words(error: &str) -> String {
    Alarm::parse(error).map_or_else(
        || error.trim().to_owned(),
        |alarm| format!("{} of member {}", alarm.kind.as_str(), alarm.member_id),
    )
}

/// All reported errors. Every member reports the same alarms, so each is shown once.
pub(crate) fn warnings(published: &Published) -> Vec<String> {
    let mut alarms = BTreeSet::new();
    let mut others = Vec::new();
    for (pod, probe) in &published.probes {
        for error in probe.answer.iter().flat_map(|answer| &answer.errors) {
            match Alarm::parse(error) {
                Some(alarm) => {
                    alarms.insert(alarm);
                }
                None => others.push(format!("{pod}: {}", error.trim())),
            }
        }
    }
    let alarms = alarms.iter().map(|alarm| warning(published, alarm));
    alarms.chain(others).collect()
}

fn warning(published: &Published, alarm: &Alarm) -> String {
    let Alarm { kind, member_id } = alarm;
    let pod = pod_of(published, *member_id).map(|pod| pod.to_string());
    let pod = pod.unwrap_or_else(|| "not a member of this service".to_owned());
    let advice = match kind {
        AlarmKind::NoSpace => {
            ": the database is full, so etcd refuses writes. Free space with \
             `defragment --free-space`."
        }
        _ if *member_id == HOLDS_WRITES => {
            ": a restore by release 1.0.0 has blocked writes. The scheduler clears the alarm."
        }
        _ => "",
    };
    let kind = kind.as_str();
    format!("alarm {kind} of member {member_id} ({pod}){advice}")
}

#[cfg(test)]
mod tests {
    use etcd_launch::SlotName;

    use super::*;
    use crate::samples;

    #[test]
    fn complaints_in_words() {
        #[track_caller]
        fn check(error: &str, expected: &str) {
            assert_eq!(in_words(error), expected, "{error:?}");
        }
        check("memberID:177 alarm:NOSPACE ", "NOSPACE of member b1");
        check("memberID:0 alarm:CORRUPT ", "CORRUPT of member 0");
        check("etcdserver: no leader", "etcdserver: no leader");
        check("memberID:x alarm:NOSPACE ", "memberID:x alarm:NOSPACE");
    }

    #[test]
    fn an_alarm_is_told_once() {
        let mut model = samples::healthy_model();
        for probe in model.observed.probes_mut() {
            let answer = probe.answer.as_mut().unwrap();
            answer.errors = vec!["memberID:177 alarm:NOSPACE ".into()];
        }
        let silent = model
            .seen_mut(SlotName::of(2))
            .and_then(|it| it.probe_mut())
            .unwrap();
        silent.answer.as_mut().unwrap().errors = vec!["etcdserver: no leader".into()];
        let warnings = warnings(&samples::published(&model));
        let [alarm, leaderless] = warnings.as_slice() else {
            panic!("{warnings:?}");
        };
        let begin = "alarm NOSPACE of member b1 (etcd-1): the database is full, so ";
        assert!(alarm.starts_with(begin), "{alarm}");
        assert_eq!(leaderless, "etcd-2: etcdserver: no leader");
    }
}
