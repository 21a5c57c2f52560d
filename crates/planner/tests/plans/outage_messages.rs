//! Tests of what `status` reports while the scheduler, the Mesos master or the hosts come back
//! after an outage.

use etcd_api::next_step::most_urgent;
use etcd_conditions::{Code, Verdict};
use etcd_planner::commands::validation::Command;
use etcd_planner::model::event::{TaskStatus, TaskVerdict};
use etcd_planner::model::observed::{TaskEnd, VolumeSeen};

use super::ticking::{ONE, Service, Sources, only_on, refuse_connections};
use super::*;

fn host_is_off(_: SlotName, sources: &mut Sources) {
    refuse_connections(sources);
    sources.executor_diagnostics = None;
}

fn set_all_tasks(service: &mut Service, verdict: TaskVerdict) {
    for pod in (0..3).map(SlotName::of) {
        let task_id = service.slot(pod).launch().unwrap().task_id.clone();
        service.apply(Event::TaskStatus(TaskStatus {
            task_id,
            agent_id: None,
            verdict,
            words: String::new(),
            report: None,
        }));
    }
}

/// The API shows the status of a freshly loaded model until the event loop has run its first
/// planner pass.
#[test]
fn a_new_scheduler_does_not_call_the_members_down() {
    let old = Service::healthy(3).model;
    let model = Model::new(old.target_id, old.target, old.state);
    let waiting = BTreeMap::new();
    let conditions = conditions_with(&model, &waiting, None);
    assert_eq!(
        Verdict::from_conditions(&conditions),
        Verdict::Changing,
        "{conditions:?}"
    );
}

#[test]
fn a_member_that_does_not_answer_quotes_the_probe() {
    let mut service = Service::healthy(3);
    let proxy = |sources: &mut Sources| {
        (sources.answer, sources.client_check) = (Some(Err("HTTP 503")), None);
        sources.serves_executor = Some(true);
    };
    service.run_for(40, only_on(ONE, proxy));
    service.assert_next_step(Code::Degraded, "HTTP 503");
}

#[test]
fn a_master_without_registered_agents_proves_no_lack_of_agents() {
    let mut service = Service::healthy(3);
    let mut warns_with = |agents: u16| {
        service.apply(Event::Agents((0..agents).map(lost_hosts::facts).collect()));
        service.run_for(1, |_, _| {});
        let mut conditions = service.conditions.iter();
        conditions.any(|condition| condition.code == Code::NoSpareAgent)
    };
    assert!(!warns_with(0));
    assert!(warns_with(2));
}

#[test]
fn no_host_is_to_be_given_up_while_recovery_is_paused() {
    let mut service = Service::healthy(3);
    set_all_tasks(&mut service, TaskVerdict::Alive(TaskState::Unreachable));
    let mut advises_after = |verb| {
        let part = PlanPart::plan(PlanName::Recovery);
        let command = Command::TellPlan { verb, part };
        let (event, _) = command.validate(&service.model, "alice".into()).unwrap();
        service.apply(event);
        service.run_for(40, host_is_off);
        let mut conditions = service.conditions.iter();
        conditions.any(|condition| condition.to_string().contains("agent gone"))
    };
    assert!(!advises_after(PlanVerb::Interrupt));
    assert!(advises_after(PlanVerb::Continue));
}

#[test]
fn hosts_that_return_with_empty_disks_get_one_explanation() {
    let mut service = Service::healthy(3);
    set_all_tasks(&mut service, TaskVerdict::Over(TaskEnd::Gone));
    let since = service.now;
    service.run_for(35, host_is_off);
    for volume in service.model.observed.volumes_seen.values_mut() {
        *volume = VolumeSeen {
            present: false,
            since,
            offers: 5,
            newest: service.now,
        };
    }
    service.run_for(1, host_is_off);
    assert!(service.faults().contains(&Code::DataMissing));

    let step = most_urgent(&service.conditions).unwrap().to_string();
    assert!(!step.contains("not running"), "{step}");
    assert_eq!(step.matches("--force-new-cluster").count(), 1, "{step}");
    for pod in 0..3 {
        assert!(step.contains(&format!("/v-{pod}")), "{step}");
        assert!(
            step.contains(&format!("etcd-{pod} (data missing)")),
            "{step}"
        );
    }
}

#[test]
fn one_empty_disk_is_no_reason_for_a_restore() {
    let mut service = Service::healthy(3);
    let (pod, since) = (SlotName::of(1), service.now);
    let one_host_off = |other, sources: &mut Sources| {
        if other == pod {
            host_is_off(other, sources);
        }
    };
    fail(&mut service.model, 1);
    service.run_for(35, one_host_off);
    let reservation = service
        .slot(pod)
        .placement()
        .unwrap()
        .reservation_id
        .clone();
    let volume = VolumeSeen {
        present: false,
        since,
        offers: 5,
        newest: service.now,
    };
    service
        .model
        .observed
        .volumes_seen
        .insert(reservation, volume);
    service.run_for(1, one_host_off);
    assert!(service.faults().contains(&Code::DataMissing));
    let status_text = format!("{:?}", service.conditions);
    assert!(
        !status_text.contains("--force-new-cluster"),
        "{status_text}"
    );
}
