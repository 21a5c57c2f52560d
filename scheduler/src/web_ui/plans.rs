//! Plans with their phases and steps.

use etcd_api::requests::Scope;
use etcd_conditions::{Code, Subject};
use etcd_planner::WaitingReason;
use etcd_planner::model::overrides::PlanName;
use etcd_planner::plans::{PhaseView, PlanView, Status, StepView};
use maud::{Html, html};

use super::actions::button;
use super::quantities::with_code;
use super::remedies::unlisted_reason;
use crate::state::published::Published;

/// Renders the active plans in full, followed by a collapsed list of the other plans.
pub(super) fn render(published: &Published, scope: Scope) -> Html {
    let (active, others): (Vec<_>, Vec<_>) = published
        .status
        .plans
        .iter()
        .partition(|plan| plan.is_active());
    html! {
        @for plan in &active { (render_plan(published, plan, scope)) }
        @if active.is_empty() {
            p.faint { "No plan has anything to do." }
        }
        @if !others.is_empty() {
            details {
                summary { "Other plans" }
                ul.steps {
                    @for plan in &others {
                        li { (status_badge(plan.outcome())) " " (plan.name) " " (reason(plan)) }
                    }
                }
            }
        }
    }
}

fn reason(plan: &PlanView) -> Html {
    html! {
        @if let Some(reason) = &plan.waiting { span.faint { (with_code(&reason.to_string())) } }
    }
}

/// Renders a waiting reason, unless the overview's list of conditions already shows it.
fn reason_unless_listed(
    published: &Published,
    subject: impl Into<Subject>,
    reason: Option<&WaitingReason>,
) -> Option<Html> {
    let (subject, reason) = (subject.into().to_string(), reason?);
    unlisted_reason(
        &published.status.conditions,
        &subject,
        reason.condition_code(),
        &reason.to_string(),
    )
}

fn render_plan(published: &Published, plan: &PlanView, scope: Scope) -> Html {
    let (done, total, unit) =
        crate::api::status::plan_summary(published, plan).progress();
    let subject = Subject::Plan(plan.name.to_owned());
    let is_failure_listed = plan.name == PlanName::Update.as_str()
        && published
            .status
            .conditions
            .iter()
            .any(|condition| condition.code == Code::UpdateFailed);
    let label = format!("Plan {}", plan.name);
    html! {
        section.plan aria-label=(label) {
            h3 { (plan.name) " " span.faint { (done) " of " (total) " " (unit) " complete" } }
            progress max=(total) value=(done) aria-label=(label) {}
            @if let Some(reason) = reason_unless_listed(published, subject.clone(), plan.waiting.as_ref()) { span.faint { (reason) } }
            @if is_failure_listed { p.trouble { "The update has failed." } }
            @else { @for error in &plan.errors { p.trouble { (error) } } }
            @for phase in &plan.phases { (render_phase(published, &subject, phase)) }
            @match waits_for_operator(plan) {
                true => (button(scope, "continue", plan.name, "Continue")),
                false => (button(scope, "interrupt", plan.name, "Pause")),
            }
        }
    }
}

/// Whether the plan, or one of its phases, is waiting for an operator to resume it.
fn waits_for_operator(plan: &PlanView) -> bool {
    let phases = plan
        .phases
        .iter()
        .filter_map(|phase| phase.waiting.as_ref());
    plan.outcome() == Status::Waiting
        || plan.waiting.iter().chain(phases).next().is_some()
}

fn render_phase(published: &Published, plan: &Subject, phase: &PhaseView) -> Html {
    html! {
        div.phase {
            @if phase.steps.len() > 1 { h4 { (phase.name) } }
            @if let Some(reason) = reason_unless_listed(published, plan.clone(), phase.waiting.as_ref()) { p { (reason) } }
            ol.steps { @for step in &phase.steps { (render_step(published, step)) } }
        }
    }
}

fn render_step(published: &Published, step: &StepView) -> Html {
    // The step statuses come from the DC/OS SDK, which has none for a step that is blocked by a
    // fault.
    let is_blocked = matches!(step.status, Status::Starting | Status::Started)
        && published.status.faults_of(step.pod).next().is_some();
    html! {
        li {
            @if is_blocked { span.mark.bad { "blocked" } } @else { (status_badge(step.status)) }
            " " (step.pod)
            @if let Some(reason) = reason_unless_listed(published, step.pod, step.waiting.as_ref()) { ": " (reason) }
        }
    }
}

/// Renders a status as a coloured label, whose text is clear without the colour.
fn status_badge(status: Status) -> Html {
    let css_class = match status {
        Status::Complete => "good",
        Status::Error | Status::Delayed => "bad",
        Status::Pending => "idle",
        _ => "busy",
    };
    let word = status.as_str().to_ascii_lowercase().replace('_', " ");
    html! { span class={ "mark " (css_class) } { (word) } }
}
