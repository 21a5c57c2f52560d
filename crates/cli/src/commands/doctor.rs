//! `doctor`: checks whether the service is ready for production, and prints each risk with a
//! command that fixes it.

use etcd_api::doctor::{DoctorReport, Severity};
use etcd_api::requests::service::GetDoctorReport;

use super::Context;
use crate::failure::Failure;
use crate::output::{Tone, one_line, wrap};

pub(crate) async fn run(
    request: &GetDoctorReport,
    context: &Context<'_>,
) -> Result<(), Failure> {
    let output = context.output;
    let mut report = context.client()?.call(request).await?;
    let local =
        DoctorReport::from_conditions(report.conditions.clone(), &context.invocation());
    for (finding, local) in report.findings.iter_mut().zip(local.findings) {
        // Prefer the locally built command, which invokes the CLI as the operator did. If the codes
        // differ, keep the scheduler's command, since only the scheduler knows the actions of a
        // later release.
        if finding.code == local.code {
            finding.command = local.command;
        }
    }
    let serious = report.serious_count();
    output.data(&report, |report| {
        let findings = report.faults_first().into_iter().map(|it| {
            let severity = match it.severity {
                Severity::Serious => output.paint.tone(Tone::Bad, "SERIOUS"),
                Severity::Warning => output.paint.tone(Tone::Busy, "WARNING"),
            };
            let columns = wrap::columns(&console::Term::stdout()).unwrap_or(usize::MAX);
            let command = wrap::wrap(
                &format!("         {}", one_line(&it.command)),
                columns,
                " \\",
            );
            format!("{severity}  {}\n{command}\n\n", one_line(&it.text))
        });
        format!(
            "{}Serious: {serious}. Warnings: {}.",
            findings.collect::<String>(),
            report.findings.len() - serious
        )
    })?;
    match serious {
        0 => Ok(()),
        _ => Err(Failure::NotHealthy),
    }
}
