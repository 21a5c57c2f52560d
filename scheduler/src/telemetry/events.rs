//! What happened: a bounded list for `/v1/events`, and those who follow it.
//!
//! The event loop writes through a [`Journal`]; everyone else reads the
//! [`EventLog`]. A writer never waits for a reader: each reader has a place in
//! the one list, and who is overtaken by its end is told so.
//!
//! The list goes on where the scheduler before has ended: see [`super::past`].
//!
//! What is an event is decided in `narrator`, by comparing two pictures of the
//! service. Between two pictures lies one turn of the loop, so of a task that
//! changes twice within milliseconds, the second change is told.

pub(crate) mod faults;
mod logging;
mod narrator;
#[cfg(test)]
mod narrator_tests;
mod requests;
pub(crate) use requests::has_requested_work;
pub(crate) mod sentences;

use std::collections::{BTreeSet, VecDeque};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use etcd_api::events::{Event, What};
use etcd_launch::SlotName;
use etcd_planner::model::offer::ReservationId;
use etcd_planner::{Effect, PersistedState, ReleaseReason, Timestamp};
use narrator::Narrator;
use requests::OpenRequests;
use sentences::Detail;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, watch};

use crate::state::commands::{Actor, Taken};
use crate::state::published::Published;

/// Days of a quiet service, an hour of a restless one. With [`LONGEST_TEXT`] it
/// also bounds the memory: about 0.4 MB as a rule, 3 MB at worst.
pub(crate) const EVENTS_KEPT: usize = 1000;

/// Mesos passes on messages of any length, and the rest of a long one stands in
/// the scheduler's log. Bytes.
const LONGEST_TEXT: usize = 1024;

/// Connections that stay open: a few people and dashboards. The API as a whole
/// takes 256 connections, which followers must not use up.
const FOLLOWERS: usize = 32;

/// Events that a follower takes at once, so that one far behind does not copy
/// the whole list.
const BATCH: usize = 100;

/// Milliseconds to sequence numbers: as long as there are fewer than a thousand
/// events in a millisecond, those of a later life of the scheduler are higher.
/// Numbers stay below 2^53 (until the year 2255), so every JSON reader can hold
/// them.
const SEQUENCES_A_MILLISECOND: u64 = 1000;

/// The events of a turn have the time of its start, and so precede the requests that it has answered. An
/// event that goes back further follows a change of the clock. Milliseconds.
const LONGEST_TURN_MS: u64 = 10_000;

/// The newest events.
#[derive(Debug)]
pub(crate) struct EventLog {
    kept: Mutex<Kept>,
    newest: watch::Sender<u64>,
    followers: Arc<Semaphore>,
}

#[derive(Debug)]
struct Kept {
    /// Their sequences rise.
    events: VecDeque<Arc<Event>>,
    next: u64,
    /// From this sequence on, none was lost with a scheduler that was killed.
    whole_from: u64,
}

/// Something that happened, before it has a number.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct NewEvent {
    /// The pod, if it is about one.
    pub(crate) pod: Option<SlotName>,
    /// What.
    pub(crate) what: What,
    /// What only the sentence tells.
    pub(crate) detail: Option<Detail>,
    /// Why, as far as known.
    pub(crate) why: Option<String>,
    /// Who asked for it, as far as known.
    pub(crate) asked_by: Option<Actor>,
    /// The sequence of the request that has led to it.
    pub(crate) follows: Option<u64>,
}

/// Events from some place in the list on.
#[derive(Debug)]
pub(crate) struct Page {
    /// Oldest first.
    pub(crate) events: Vec<Arc<Event>>,
    /// The oldest that is kept.
    pub(crate) oldest: Option<u64>,
    /// The newest that is kept.
    pub(crate) newest: Option<u64>,
    /// Whether events between the asked place and `events` are gone.
    pub(crate) missed: bool,
}

impl EventLog {
    /// The list of a scheduler that starts now.
    #[cfg(test)]
    pub(crate) fn starting(version: &str, now: Timestamp) -> Self {
        EventLog::continuing(Vec::new(), None, version, now)
    }

    /// The same after the events of the scheduler before. `whole_from` is none if it was killed, and
    /// may have told more.
    pub(super) fn continuing(
        told: Vec<Event>,
        whole_from: Option<u64>,
        version: &str,
        now: Timestamp,
    ) -> Self {
        // Its host may have had another clock.
        let after_last = told
            .last()
            .map_or(0, |event| event.sequence.saturating_add(1));
        let first = now.0.saturating_mul(SEQUENCES_A_MILLISECOND);
        let first = first.max(after_last);
        let has_crashed = whole_from.is_none() && !told.is_empty();
        let log = EventLog {
            kept: Mutex::new(Kept {
                events: told.into_iter().map(Arc::new).collect(),
                next: first,
                whole_from: whole_from.unwrap_or(first),
            }),
            newest: watch::Sender::new(first),
            followers: Arc::new(Semaphore::new(FOLLOWERS)),
        };
        let what = What::SchedulerStarted {
            version: version.to_owned(),
        };
        let why =
            has_crashed.then_some("the previous scheduler did not shut down cleanly");
        log.add(vec![NewEvent::of_service(what).because(why)], now);
        log
    }

    /// Numbers and keeps what happened, and wakes those who follow.
    pub(crate) fn add(&self, told: Vec<NewEvent>, at: Timestamp) {
        if !told.is_empty() {
            self.number(told, at);
        }
    }

    /// The same. Returns the sequence of the newest event.
    fn number(&self, told: Vec<NewEvent>, at: Timestamp) -> u64 {
        let mut kept = self.kept();
        let at = match kept.events.back() {
            Some(last) if last.at_ms.abs_diff(at.0) <= LONGEST_TURN_MS => {
                Timestamp(last.at_ms.max(at.0))
            }
            _ => at,
        };
        for told in told {
            if kept.knows(&told) {
                continue;
            }
            let event = told.into_event(kept.next, at);
            logging::log_event(&event);
            kept.next += 1;
            while kept.events.len() >= EVENTS_KEPT {
                kept.events.pop_front();
            }
            kept.events.push_back(Arc::new(event));
        }
        self.newest.send_replace(kept.next);
        kept.next - 1
    }

    /// Records a change of options, if there is one.
    pub(crate) fn note_options(
        &self,
        changes: &[etcd_config::Change],
        by: Option<Actor>,
        now: Timestamp,
    ) {
        if !changes.is_empty() {
            self.add(vec![NewEvent::of_options("", changes).by(by)], now);
        }
    }

    /// Records and logs the defaults of this release that take effect with this start, if there are any.
    pub(crate) fn note_new_defaults(
        &self,
        changes: &[etcd_config::Change],
        now: Timestamp,
    ) {
        for change in changes {
            tracing::info!(%change, "a new default applies");
        }
        if !changes.is_empty() {
            let event = NewEvent::of_options("new defaults of this release: ", changes);
            self.add(vec![event], now);
        }
    }

    /// The events after a sequence, or all without one; at most `limit`.
    pub(crate) fn after(&self, after: Option<u64>, limit: usize) -> Page {
        let kept = self.kept();
        let oldest = kept.events.front().map(|event| event.sequence);
        let newest = kept.events.back().map(|event| event.sequence);
        // Whoever is ahead of us was told by another life of the scheduler,
        // before the clock was set back: nothing is known of what they know.
        let known = after.filter(|after| *after < kept.next);
        let skipped = known.map_or(0, |known| {
            kept.events.partition_point(|event| event.sequence <= known)
        });
        let rest = kept.events.iter().skip(skipped);
        let events: Vec<Arc<Event>> = rest.take(limit).cloned().collect();
        let missed = after.is_some_and(|after| kept.lacks_after(after, events.last()));
        Page {
            events,
            oldest,
            newest,
            missed,
        }
    }

    /// All that is kept, and from which sequence on none was lost.
    pub(super) fn all(&self) -> (Vec<Event>, u64) {
        let kept = self.kept();
        let events = kept.events.iter().map(|event| Event::clone(event));
        (events.collect(), kept.whole_from)
    }

    /// Changes with each event.
    pub(super) fn news(&self) -> watch::Receiver<u64> {
        self.newest.subscribe()
    }

    /// A place from which to follow, from after a sequence on or from the oldest
    /// event. None if there are too many followers.
    pub(crate) fn follow(self: &Arc<Self>, after: Option<u64>) -> Option<Follower> {
        let place = Arc::clone(&self.followers).try_acquire_owned().ok()?;
        Some(Follower {
            log: Arc::clone(self),
            newest: self.newest.subscribe(),
            after,
            _place: place,
        })
    }

    /// A place from which to follow new events only, for an open page. Pages can also look by
    /// themselves, so half of the places are kept for other clients.
    pub(crate) fn follow_if_quiet(self: &Arc<Self>) -> Option<Follower> {
        let is_quiet = self.followers.available_permits() > FOLLOWERS / 2;
        let newest = self.kept().events.back().map(|event| event.sequence);
        is_quiet.then(|| self.follow(newest)).flatten()
    }

    fn kept(&self) -> MutexGuard<'_, Kept> {
        // Nothing here can be left half done that would matter.
        self.kept.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Kept {
    /// Whether events are gone between this sequence and the last event that follows it on a page.
    fn lacks_after(&self, after: u64, last: Option<&Arc<Event>>) -> bool {
        let next = after.saturating_add(1);
        let is_kept = self
            .events
            .binary_search_by_key(&after, |event| event.sequence);
        let is_oldest = self.events.front().is_some_and(|it| it.sequence == next);
        let passes_loss = last.is_some_and(|last| last.sequence >= self.whole_from);
        (is_kept.is_err() && !is_oldest) || (next < self.whole_from && passes_loss)
    }

    /// Whether an event only repeats what was told. A scheduler that has just started sees
    /// everything for the first time.
    fn knows(&self, told: &NewEvent) -> bool {
        let pod = told.pod.map(|pod| pod.to_string());
        let of_pod = self.events.iter().rev().filter(|event| event.pod == pod);
        let mut earlier = of_pod.map(|event| &event.what);
        match &told.what {
            What::WaitingChanged { .. } => earlier.next() == Some(&told.what),
            What::TaskStatus {
                task_id: task,
                state: newest,
                reported: report,
            } => {
                let is_known = earlier.find_map(|it| match it {
                    What::TaskStatus {
                        task_id,
                        state,
                        reported,
                    } => {
                        // Mesos repeats statuses without the report.
                        let says_more = report.is_some() && report != reported;
                        Some(task_id == task && state == newest && !says_more)
                    }
                    _ => None,
                });
                is_known == Some(true)
            }
            What::LeaderMoved { from: None, to } => {
                let leader = earlier.find_map(|it| match it {
                    What::LeaderMoved { to, .. } => Some(to),
                    _ => None,
                });
                leader == Some(to)
            }
            _ => false,
        }
    }
}

/// Somebody who wants to be told. It holds a place in the list and no events,
/// so it costs the same however slow it is.
#[derive(Debug)]
pub(crate) struct Follower {
    log: Arc<EventLog>,
    newest: watch::Receiver<u64>,
    after: Option<u64>,
    _place: OwnedSemaphorePermit,
}

impl Follower {
    /// Up to which sequence it has been told.
    pub(crate) fn newest_sequence(&self) -> Option<u64> {
        self.after
    }

    /// The next events. Waits until there are some.
    pub(crate) async fn next(&mut self) -> Page {
        loop {
            self.newest.borrow_and_update();
            let mut page = self.log.after(self.after, BATCH);
            // A gap is reported before its page, so the page has to begin there.
            let whole_from = self.log.kept().whole_from;
            let before_gap = page
                .events
                .partition_point(|event| event.sequence < whole_from);
            if page.missed && before_gap > 0 {
                page = self.log.after(self.after, before_gap);
            }
            if let Some(last) = page.events.last() {
                self.after = Some(last.sequence);
                return page;
            }
            if self.newest.changed().await.is_err() {
                // We hold the log ourselves, so its sender lives.
                std::future::pending::<()>().await;
            }
        }
    }
}

/// The event loop's end: it tells what happened and who asked.
#[derive(Debug)]
pub(crate) struct Journal {
    log: Arc<EventLog>,
    narrator: Narrator,
    requests: OpenRequests,
    /// The reservations whose destruction has had its event. Mesos may refuse it many times.
    destroyed: BTreeSet<ReservationId>,
}

impl Journal {
    /// Writes to this log, whose newest event is the start of the scheduler.
    pub(crate) fn new(log: Arc<EventLog>) -> Self {
        // A start asks for its options. On DC/OS, each update comes so.
        let mut requests = OpenRequests::default();
        if let Some(start) = log.after(None, 0).newest {
            requests.begin(start, None);
        }
        Journal {
            log,
            narrator: Narrator::default(),
            requests,
            destroyed: BTreeSet::new(),
        }
    }

    /// Takes in what differs between the pictures before and after a turn.
    pub(crate) fn note_turn(&mut self, before: &Published, after: &Published) {
        let mut told = self.narrator.tell(before, after);
        self.requests.assign(&mut told, after);
        self.log.add(told, after.at);
        logging::log_paused_plans(&before.status.conditions, &after.status.conditions);
    }

    /// Takes in that somebody asked for something, and what was answered. Returns the sequence of
    /// that event.
    pub(crate) fn note_request(
        &mut self,
        by: &Actor,
        request: &str,
        pod: Option<SlotName>,
        answer: &Taken,
        at: Timestamp,
    ) -> u64 {
        let told = NewEvent {
            pod,
            what: What::OperatorRequest {
                request: request.to_owned(),
                taken: answer.is_ok(),
            },
            detail: None,
            why: answer.as_ref().err().map(ToString::to_string),
            asked_by: Some(by.clone()),
            follows: None,
        };
        self.log.number(vec![told], at)
    }

    /// Records the destruction of a volume, with its ground.
    pub(crate) fn note_effect(
        &mut self,
        effect: &Effect,
        state: &PersistedState,
        now: Timestamp,
    ) {
        if let Effect::Disarm { .. } = effect {
            let code = etcd_conditions::Code::Alarm.to_string();
            let event = NewEvent::of_service(What::FaultEnded { code });
            self.log.add(
                vec![event.because(Some(format!("the scheduler asks etcd to {effect}")))],
                now,
            );
        }
        if let Effect::Release {
            pod,
            placement,
            has_volume: true,
            ..
        } = effect
            && self.destroyed.insert(placement.reservation_id.clone())
        {
            let what = What::PlacementLost {
                agent_id: placement.agent_id.0.clone(),
                host: placement.hostname.0.clone(),
            };
            let why = state.volume(&placement.reservation_id).map(|volume| {
                let ground = ReleaseReason::of(state, volume);
                format!(
                    "volume {} is destroyed, since {ground}",
                    placement.volume_id
                )
            });
            self.log
                .add(vec![NewEvent::of_pod(*pod, what).because(why)], now);
        }
    }

    /// Records that an executor restarts its etcd by itself.
    pub(crate) fn note_restart(&self, pod: SlotName, why: &str, now: Timestamp) {
        let mut event =
            NewEvent::of_service(What::EtcdRestarted).because(Some(why.to_owned()));
        event.pod = Some(pod);
        self.log.add(vec![event], now);
    }

    /// Takes in that the request with this sequence is carried out from now on.
    pub(crate) fn note_begun(&mut self, request: u64, pod: Option<SlotName>, by: Actor) {
        if let Some(pod) = pod {
            self.narrator.note_asker(pod, by);
        }
        self.requests.begin(request, pod);
    }
}

impl NewEvent {
    pub(crate) fn of_service(what: What) -> Self {
        NewEvent {
            pod: None,
            what,
            detail: None,
            why: None,
            asked_by: None,
            follows: None,
        }
    }

    fn of_options(prefix: &str, changes: &[etcd_config::Change]) -> Self {
        let options = changes.iter().map(|it| it.option.to_owned()).collect();
        let values: Vec<_> = changes
            .iter()
            .map(etcd_config::Change::redacted)
            .map(|it| format!("{}: {} -> {}", it.option, it.from, it.to))
            .collect();
        NewEvent::of_service(What::OptionsChanged { options })
            .because(Some(format!("{prefix}{}", values.join(", "))))
    }

    fn of_pod(pod: SlotName, what: What) -> Self {
        NewEvent {
            pod: Some(pod),
            ..NewEvent::of_service(what)
        }
    }

    pub(crate) fn because(mut self, why: Option<impl Into<String>>) -> Self {
        self.why = why.map(Into::into);
        self
    }

    fn by(mut self, asked_by: Option<Actor>) -> Self {
        self.asked_by = asked_by;
        self
    }

    fn into_event(self, sequence: u64, at: Timestamp) -> Event {
        Event {
            sequence,
            at_ms: at.0,
            pod: self.pod.map(|pod| pod.to_string()),
            text: shortened(sentences::sentence(self.pod, &self.what, self.detail)),
            what: self.what,
            why: self.why.map(shortened),
            asked_by: self.asked_by.map(|by| by.to_string()),
            follows: self.follows,
        }
    }
}

fn shortened(mut text: String) -> String {
    if text.len() > LONGEST_TEXT {
        text.truncate(text.floor_char_boundary(LONGEST_TEXT));
        text.push_str(" ...");
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    const START: Timestamp = Timestamp(1_763_700_000_000);
    const FIRST: u64 = 1_763_700_000_000_000;

    fn log_of(events: usize) -> Arc<EventLog> {
        let log = Arc::new(EventLog::starting("0.1.0", START));
        add(&log, events - 1);
        log
    }

    fn add(log: &EventLog, events: usize) {
        for _ in 0..events {
            log.add(vec![NewEvent::of_service(What::SubscriptionLost)], START);
        }
    }

    fn sequences(page: &Page) -> Vec<u64> {
        page.events
            .iter()
            .map(|event| event.sequence - FIRST)
            .collect()
    }

    #[test]
    fn places_in_the_list() {
        #[track_caller]
        fn check(kept: usize, after: Option<u64>, expected: &[u64], missed: bool) {
            let page = log_of(kept).after(after, 3);
            assert_eq!(sequences(&page), expected, "{kept} {after:?}");
            assert_eq!(page.missed, missed, "{kept} {after:?}");
        }
        check(1, None, &[0], false);
        check(5, None, &[0, 1, 2], false);
        check(5, Some(FIRST), &[1, 2, 3], false);
        check(5, Some(FIRST + 3), &[4], false);
        check(5, Some(FIRST + 4), &[], false);
        check(5, Some(FIRST - 1), &[0, 1, 2], false);
        // Of an earlier life, and of a later one by another clock.
        check(5, Some(FIRST - 2), &[0, 1, 2], true);
        check(5, Some(0), &[0, 1, 2], true);
        check(5, Some(FIRST + 5), &[0, 1, 2], true);
        check(5, Some(u64::MAX), &[0, 1, 2], true);
        // Seven were pushed out.
        check(EVENTS_KEPT + 7, None, &[7, 8, 9], false);
        check(EVENTS_KEPT + 7, Some(FIRST + 6), &[7, 8, 9], false);
        check(EVENTS_KEPT + 7, Some(FIRST + 5), &[7, 8, 9], true);
    }

    /// A scheduler that runs for a while, and the next one a second later.
    fn restarted(has_ended: bool) -> EventLog {
        let (told, whole_from) = log_of(5).all();
        let later = START.plus(std::time::Duration::from_secs(1));
        EventLog::continuing(told, has_ended.then_some(whole_from), "0.1.0", later)
    }

    #[test]
    fn places_in_the_list_after_a_restart() {
        const NEXT: u64 = 1_000_000;
        #[track_caller]
        fn check(has_ended: bool, after: u64, limit: usize, told: &[u64], missed: bool) {
            let page = restarted(has_ended).after(Some(FIRST + after), limit);
            assert_eq!(sequences(&page), told, "{after}");
            assert_eq!(page.missed, missed, "{after}");
        }
        check(true, 2, 9, &[3, 4, NEXT], false);
        check(true, 4, 9, &[NEXT], false);
        check(true, NEXT, 9, &[], false);
        // Nobody knows what a killed scheduler has told after the last look.
        check(false, 2, 9, &[3, 4, NEXT], true);
        check(false, 2, 2, &[3, 4], false);
        check(false, 4, 9, &[NEXT], true);
        check(false, 7, 9, &[NEXT], true);
        check(false, NEXT, 9, &[], false);
    }

    #[tokio::test]
    async fn a_follower_learns_of_a_crash_at_its_place() {
        let mut follower = Arc::new(restarted(false)).follow(Some(FIRST + 2)).unwrap();
        let page = follower.next().await;
        assert_eq!((sequences(&page), page.missed), (vec![3, 4], false));
        let page = follower.next().await;
        assert!(page.missed && page.events[0].why.is_some(), "{page:?}");
    }

    #[test]
    fn no_event_is_older_than_its_request_unless_the_clock_was_set_back() {
        let log = log_of(1);
        for (earlier_ms, expected) in [(20, START.0), (60_000, START.0 - 60_000)] {
            let event = NewEvent::of_service(What::SubscriptionLost);
            log.add(vec![event], Timestamp(START.0 - earlier_ms));
            assert_eq!(log.all().0.last().unwrap().at_ms, expected);
        }
    }

    #[test]
    fn numbers_rise_when_the_clock_was_set_back() {
        let (told, whole_from) = log_of(5).all();
        let early = Timestamp(START.0 - 1000);
        let log = EventLog::continuing(told, Some(whole_from), "0.1.0", early);
        assert_eq!(sequences(&log.after(None, 9)), [0, 1, 2, 3, 4, 5]);
    }

    #[test]
    fn what_a_new_scheduler_sees_again_is_no_event() {
        let pod = SlotName::of(1);
        let status = |state: &str, reported: Option<&str>| {
            let what = What::TaskStatus {
                task_id: "t".into(),
                state: state.into(),
                reported: reported.map(str::to_owned),
            };
            NewEvent::of_pod(pod, what)
        };
        let leader = |from: Option<&str>, to: &str| {
            let from = from.map(str::to_owned);
            let to = to.to_owned();
            NewEvent::of_service(What::LeaderMoved { from, to })
        };
        let ready = || NewEvent::of_pod(pod, What::WaitingChanged { code: None });
        let log = log_of(1);
        let count = |told: NewEvent| {
            log.add(vec![told], START);
            log.after(None, EVENTS_KEPT).events.len()
        };
        assert_eq!(count(status("TASK_RUNNING", Some("answers"))), 2);
        assert_eq!(count(ready()), 3);
        assert_eq!(count(leader(None, "etcd-0")), 4);
        assert_eq!(count(status("TASK_RUNNING", None)), 4);
        assert_eq!(count(ready()), 4);
        assert_eq!(count(leader(None, "etcd-0")), 4);
        assert_eq!(count(leader(None, "etcd-1")), 5);
        assert_eq!(count(leader(Some("etcd-1"), "etcd-0")), 6);
        assert_eq!(count(status("TASK_LOST", None)), 7);
        assert_eq!(count(status("TASK_RUNNING", None)), 8);
        assert_eq!(count(status("TASK_RUNNING", Some("paused"))), 9);
        assert_eq!(count(ready()), 10);
    }

    #[test]
    fn the_list_is_bounded_and_so_are_texts() {
        let log = log_of(3 * EVENTS_KEPT);
        let page = log.after(None, usize::MAX);
        assert_eq!(page.events.len(), EVENTS_KEPT);
        assert_eq!(page.newest, page.oldest.map(|oldest| oldest + 999));
        let told =
            NewEvent::of_service(What::SubscriptionLost).because(Some("ü".repeat(5000)));
        let why = told.into_event(1, START).why.unwrap();
        assert_eq!(why.len(), LONGEST_TEXT + 4);
    }

    #[tokio::test]
    async fn a_slow_follower_is_told_that_it_missed_events() {
        let log = log_of(2);
        let mut follower = log.follow(Some(FIRST)).unwrap();
        assert_eq!(sequences(&follower.next().await), [1]);
        add(&log, 2 * EVENTS_KEPT);
        let page = follower.next().await;
        assert!(page.missed);
        assert_eq!(sequences(&page)[0], EVENTS_KEPT as u64 + 2);
        let mut told = page.events.len();
        while follower.newest_sequence() != page.newest {
            let page = follower.next().await;
            assert!(!page.missed);
            told += page.events.len();
        }
        assert_eq!(told, EVENTS_KEPT);
    }

    #[tokio::test]
    async fn followers_wait_and_are_bounded() {
        let log = log_of(1);
        let mut followers: Vec<Follower> = (0..FOLLOWERS)
            .map(|_| log.follow(Some(FIRST)).unwrap())
            .collect();
        assert!(log.follow(None).is_none());
        let mut follower = followers.pop().unwrap();
        let waiting = tokio::spawn(async move { follower.next().await });
        tokio::task::yield_now().await;
        assert!(!waiting.is_finished());
        add(&log, 1);
        assert_eq!(sequences(&waiting.await.unwrap()), [1]);
        // Its place is free again.
        assert!(log.follow(None).is_some());
    }
}
