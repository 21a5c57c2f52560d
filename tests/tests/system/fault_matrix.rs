//! Injects one fault per test, and checks the verdict of `status` against an observer that writes
//! to each etcd member directly.
//!
//! `ETCD_MATRIX_SEED` selects when each fault is injected, and whether `service.replace_after` is
//! enabled. Three consecutive seeds cover all injection times, and six cover each of them with and
//! without that option.

/// Defines one test per fault. Each test calls the function `run` of the module that uses the
/// macro.
macro_rules! matrix {
    ($($name:ident: $fault:ident,)+) => { $(
        #[tokio::test]
        async fn $name() {
            Box::pin(run(Fault::$fault)).await;
        }
    )+ };
}

mod faults;
pub(crate) mod hosts;
mod intermittent;
mod permanent;
mod policy;

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use etcd_api::status::ServiceStatus;
use etcd_conditions::{Code, Condition, Verdict};
use etcd_tests::scheduler::PATIENCE;

use self::faults::Fault;
use self::hosts::Site;
use self::policy::{DECISION_TIMEOUT, MemberWatch};

/// The time after the injection by which the verdict must reflect the fault.
const REPORT_TIMEOUT: Duration = Duration::from_secs(20);
/// The time after the injection by which the status must recommend a next step.
const ADVICE_TIMEOUT: Duration = Duration::from_secs(45);

const SAMPLE_INTERVAL: Duration = Duration::from_secs(2);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum InjectionTime {
    AtRest,
    AfterRollingRestart,
    DuringReplacement,
}

/// A service status, with the agents whose etcd accepted a write just before and just after the
/// status was read.
struct Sample {
    status: ServiceStatus,
    writable_before: BTreeSet<usize>,
    writable_after: BTreeSet<usize>,
}

impl Sample {
    fn faults(&self) -> Vec<Condition> {
        let conditions = &self.status.conditions;
        conditions
            .iter()
            .filter(|condition| condition.is_fault())
            .cloned()
            .collect()
    }

    fn describe(&self) -> String {
        let faults: Vec<String> = self
            .faults()
            .iter()
            .map(|fault| format!("{} of {}: {fault}", fault.code, fault.subject))
            .collect();
        format!(
            "{:?}, writes on agents {:?}, {faults:#?}",
            self.status.verdict, self.writable_after
        )
    }

    /// Asserts that the verdict agrees with the observer's writes. The status and the writes are
    /// not simultaneous, so only results that hold both before and after the status count.
    fn check(&self, victims: &[usize]) {
        let takes_writes = |agent| {
            self.writable_before.contains(agent) || self.writable_after.contains(agent)
        };
        let verdict = self.status.verdict;
        if self.writable_before.is_empty() && self.writable_after.is_empty() {
            assert_eq!(verdict, Verdict::Down, "missed outage: {}", self.describe());
        }
        if !self.writable_before.is_disjoint(&self.writable_after) {
            assert_ne!(verdict, Verdict::Down, "false outage: {}", self.describe());
        }
        if !victims.iter().all(takes_writes) {
            assert!(
                verdict > Verdict::Changing,
                "missed member: {}",
                self.describe()
            );
        }
    }
}

async fn sample(site: &Site, previous: Option<Sample>) -> Sample {
    let status = match site.service.status().await {
        Ok(status) => status,
        // Retry once: while a slow command blocks this thread, the scheduler may close the test's
        // idle HTTP connection unnoticed.
        Err(_) => site.service.status().await.unwrap(),
    };
    let (after, ()) = tokio::join!(
        site.agents_accepting_writes(),
        tokio::time::sleep(SAMPLE_INTERVAL)
    );
    Sample {
        status,
        writable_before: previous
            .map_or_else(|| after.clone(), |previous| previous.writable_after),
        writable_after: after,
    }
}

async fn run(fault: Fault) {
    let seed: usize =
        std::env::var("ETCD_MATRIX_SEED").map_or(1, |seed| seed.parse().unwrap());
    let injection_times = fault.injection_times();
    let variant = seed + fault as usize;
    let injection_time = injection_times[variant % injection_times.len()];
    let has_replace_after = fault.always_has_replace_after()
        || (variant / injection_times.len()).is_multiple_of(2);
    println!(
        "{fault:?}, {injection_time:?}, replace_after: {has_replace_after}, seed {seed}"
    );
    let mut site = Site::deploy_with_replace_after(fault, has_replace_after).await;
    advance_to(&mut site, injection_time).await;

    let mut watch = MemberWatch::start(&site, fault, injection_time).await;
    let victims = fault.inject(&mut site).await;
    let injected_at = Instant::now();
    let mut last = sample(&site, None).await;
    loop {
        fault.sustain(&mut site);
        let elapsed = injected_at.elapsed();
        last = sample(&site, Some(last)).await;
        watch.observe(&site, &last);
        if elapsed >= REPORT_TIMEOUT {
            last.check(&victims);
        }
        if elapsed >= ADVICE_TIMEOUT {
            break;
        }
    }
    assert_advised(&site, fault, &last);

    if has_replace_after {
        while !watch.has_seen_replacement() && injected_at.elapsed() < DECISION_TIMEOUT {
            fault.sustain(&mut site);
            last = sample(&site, Some(last)).await;
            watch.observe(&site, &last);
            assert!(
                !fault.only_breaks_connections()
                    || last.status.verdict > Verdict::Changing,
                "the fault is no longer reported: {}",
                last.describe()
            );
        }
        println!("{}", site.shell.run("dcos-etcd status; dcos-etcd events"));
        watch.assert_decided(&site, &last);
    }

    if watch.has_seen_replacement() {
        fault.repair_host(&mut site);
    } else {
        fault.repair(&mut site).await;
    }
    wait_until_fault_clears(&site, fault, last).await;
}

async fn advance_to(site: &mut Site, injection_time: InjectionTime) {
    match injection_time {
        InjectionTime::AtRest => {}
        InjectionTime::AfterRollingRestart => {
            site.shell.run("dcos-etcd plan start rolling-restart && dcos-etcd plan watch rolling-restart");
            // During the restart, the scheduler has closed the test's idle HTTP connection, so use
            // a call that retries.
            site.service.wait_until_healthy().await.unwrap();
        }
        InjectionTime::DuringReplacement => {
            site.shell.run("dcos-etcd pod replace etcd-2 --elsewhere");
            let has_begun = |status: &ServiceStatus| status.pods.len() > 3;
            site.service
                .wait_for("the replacement begins", has_begun)
                .await
                .unwrap();
        }
    }
}

fn assert_advised(site: &Site, fault: Fault, last: &Sample) {
    println!("{}", site.shell.run("dcos-etcd status"));
    if fault.is_repaired_automatically() {
        let events = site.shell.run("dcos-etcd events");
        assert!(events.contains(fault.expected_report()), "{events}");
    } else {
        assert!(
            last.status.next_step().is_some(),
            "no next step: {}",
            last.describe()
        );
        assert!(
            last.describe().contains(fault.expected_report()),
            "{}",
            last.describe()
        );
    }

    if fault == Fault::KeyDoesNotMatch {
        let status = site.shell.run("dcos-etcd status");
        assert!(!status.contains("no quorum"), "{status}");
        let refusal = site.shell.run("! dcos-etcd pod restart etcd-1 2>&1");
        assert!(refusal.contains("could not start again"), "{refusal}");
    }
}

async fn wait_until_fault_clears(site: &Site, fault: Fault, mut last: Sample) {
    let (repaired_at, mut serving_since) = (Instant::now(), None);
    loop {
        last = sample(site, Some(last)).await;
        let are_all_back = last.writable_after.len() >= 3;
        if are_all_back
            && last.faults().iter().all(|fault| {
                [Code::RepeatedCrashes, Code::Flapping].contains(&fault.code)
            })
        {
            break;
        }
        serving_since = are_all_back.then(|| serving_since.unwrap_or_else(Instant::now));
        let is_late =
            serving_since.is_some_and(|since| since.elapsed() > fault.clear_timeout());
        assert!(
            !is_late && repaired_at.elapsed() < PATIENCE,
            "not gone: {}",
            last.describe()
        );
    }
}

matrix! {
    peer_traffic_stops: PeerTrafficStops,
    a_rack_is_lost_with_the_master: RackIsLost,
    a_peer_port_is_closed: PeerPortIsClosed,
    a_disk_hangs: DiskHangs,
    a_member_keeps_crashing: CrashLoop,
    the_learner_of_the_last_voter_crashes: LearnerCrashes,
    the_ca_expires: CaExpires,
    authentication_is_disabled: AuthIsDisabled,
    the_database_cannot_be_opened: DatabaseBelongsToRoot,
    a_snapshot_never_arrives: SnapshotNeverArrives,
    the_schedulers_clock_is_ahead: ClockIsAhead,
    a_member_is_suspended: MemberIsSuspended,
    all_members_are_suspended: AllAreSuspended,
    an_executor_is_suspended: ExecutorIsSuspended,
    the_master_is_suspended: MasterIsSuspended,
    the_scheduler_is_cut_off: SchedulerIsCutOff,
    a_client_port_takes_no_new_connections: ClientPortRejects,
    a_peer_url_is_changed: PeerUrlIsChanged,
    the_password_of_root_is_changed: RootPasswordIsChanged,
    the_database_is_full: DatabaseIsFull,
    an_agent_is_suspended: AgentIsSuspended,
    a_renewed_key_does_not_match: KeyDoesNotMatch,
    a_renewed_certificate_names_another_host: CertificateOfAnotherHost,
    a_host_is_frozen: HostIsFrozen,
    an_agent_port_is_closed: AgentPortIsClosed,
    a_connection_is_led_to_another_member: ConnectionIsMisled,
}
