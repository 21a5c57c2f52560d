//! Tests that the API, `doctor`, the metrics, the events and the web UI all report the same
//! conditions.

use etcd_api::doctor::DoctorReport;
use etcd_api::{ServiceStatus, What};
use etcd_conditions::{Code, Condition, Severity, Verdict};
use etcd_launch::SlotName;
use etcd_planner::Model;
use etcd_planner::status::{SchedulerFacts, StatusReport};

use super::Service;
use crate::samples;
use crate::telemetry::events::faults::Faults;

/// Replaces the planner's `status` with one that has a condition for every code. Each condition has
/// its own subject, so that none counts as the symptom of another.
fn status_with_every_code(model: &Model, facts: &SchedulerFacts) -> StatusReport {
    let codes = Code::ALL.iter().zip(10..);
    let conditions = Vec::from_iter(codes.map(|(code, pod)| {
        Condition::new(*code, SlotName::of(pod), format!("cause of {code}."))
    }));
    StatusReport {
        verdict: Verdict::from_conditions(&conditions),
        conditions,
        ..etcd_planner::status::status(model, facts)
    }
}

#[tokio::test]
async fn every_interface_gives_each_code_the_same_severity() {
    let mut published = samples::published(&samples::healthy_model());
    published.status = status_with_every_code(&published.model, &published.facts);
    let events = Faults::default().update(&published);
    let mut service = Service::showing(published.clone());
    service.state.compute_status = status_with_every_code;
    let status: ServiceStatus =
        serde_json::from_value(service.get("/v1/status").await.json()).unwrap();
    let doctor: DoctorReport =
        serde_json::from_value(service.get("/v1/doctor").await.json()).unwrap();
    let (metrics, web_ui_html) = (
        service.get("/v1/metrics/prometheus").await.body,
        service.get("/page/").await.body,
    );
    assert_eq!(status.verdict, Verdict::Down);
    for condition in &published.status.conditions {
        let Condition {
            code,
            severity,
            cause,
            subject,
            ..
        } = condition;
        let name = severity.name();
        assert!(status.conditions.contains(condition), "{code}");
        assert!(
            metrics.contains(&format!("reason=\"{code}\",severity=\"{name}\"")),
            "{code}"
        );

        let finding = doctor
            .findings
            .iter()
            .find(|finding| finding.text.contains(cause));
        let found = finding
            .map(|finding| (finding.code.as_str(), serde_json::json!(finding.severity)));
        assert_eq!(
            found,
            (*severity > Severity::Info)
                .then(|| (code.finding_name(), serde_json::json!(name))),
            "{code}"
        );

        let began = What::FaultBegan {
            code: code.to_string(),
            severity: *severity,
        };
        assert_eq!(
            events.iter().any(|event| event.what == began),
            condition.is_fault(),
            "{code}"
        );
        let severity_badge = format!(">{name}</span> {subject}: ");
        assert_eq!(
            web_ui_html.contains(&severity_badge),
            condition.is_fault(),
            "{code}"
        );
    }
}

#[tokio::test]
async fn health_and_events_have_the_faults_that_the_planner_does_not_know() {
    let mut published = samples::published(&samples::healthy_model());
    published.taken -= std::time::Duration::from_secs(31);
    assert!(!published.status.conditions.iter().any(Condition::is_fault));
    let service = Service::showing(published);

    let health = service.get("/v1/health?verbose").await;
    assert_ne!(health.json()["value"], 200);
    assert!(health.body.contains("event loop hangs"), "{}", health.body);

    crate::api::fault_events::log_fault_changes(&service.state, &mut Faults::default());
    let began = What::FaultBegan {
        code: Code::SchedulerStalled.to_string(),
        severity: Severity::Serious,
    };
    let events = service.state.events.after(None, 10).events;
    assert!(events.iter().any(|event| event.what == began));
}
