//! Alarms and errors that members report, as sentences for operators.

use etcd_planner::model::alarm::Alarm;

/// One reported error, with member ids as `etcdctl` prints them.
pub(crate) fn in_words(error: &str) -> String {
    Alarm::parse(error).map_or_else(
        || error.trim().to_owned(),
        |alarm| format!("{} of member {}", alarm.kind.as_str(), alarm.member_id),
    )
}

#[cfg(test)]
mod tests {
    use super::*;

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
}
