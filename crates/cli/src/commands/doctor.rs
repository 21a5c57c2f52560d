//! `doctor`: the production check.

use etcd_api::asks::Given;
use etcd_api::doctor::{DoctorReport, Severity};

use crate::arguments::Common;
use crate::client::Client;
use crate::client::request::Request;
use crate::failure::Failure;
use crate::output::{Output, Tone, one_line, wrap};

/// `typed` is how this CLI was called.
pub(crate) async fn run(
    client: &Client,
    given: &Given,
    typed: &str,
    common: &Common,
    output: &Output,
) -> Result<(), Failure> {
    let mut report: DoctorReport = client.read(&Request::of(given)).await?;
    let name = common
        .name
        .as_ref()
        .map(|name| format!(" --name={name}"))
        .unwrap_or_default();
    let local = DoctorReport::of(report.conditions.clone(), &format!("{typed}{name}"));
    for (finding, local) in report.findings.iter_mut().zip(local.findings) {
        // Only the scheduler knows the actions of a later release.
        if finding.code == local.code {
            finding.command = local.command;
        }
    }
    let serious = report.serious();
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
