//! The production check on the overview, which lists the findings of `dcos-etcd doctor`.

use etcd_api::doctor::{DoctorReport, Severity};
use maud::{Html, html};

use super::quantities::{copyable, with_code};

pub(super) fn render(report: &DoctorReport) -> Html {
    let (serious, total) = (report.serious_count(), report.findings.len());
    html! {
        details #doctor {
            summary.mark.busy[serious > 0].idle[serious == 0] {
                span.opens {} "Production check: "
                @if total == 0 { "passed" } @else { (serious) " serious, " (total - serious) @if total - serious == 1 { " warning" } @else { " warnings" } }
            }
            ul.findings.panel {
                @if report.findings.is_empty() { li { "No findings." } }
                @for finding in report.faults_first() {
                    li {
                        @match finding.severity {
                            Severity::Serious => span.mark.serious { "serious" },
                            Severity::Warning => span.mark.busy { "warning" },
                        }
                        " " (with_code(&finding.text)) (copyable(&finding.command))
                    }
                }
            }
        }
    }
}
