//! `reseed`: bootstraps a new cluster from the data of one pod.

use clap::Args;
use etcd_api::backups::RESTORE_IMPACT;
use etcd_api::requests::plan_starts::Reseed;
use etcd_api::{Message, ServiceStatus};
use etcd_conditions::Candidate;
use serde::Serialize;

use super::{Context, operations};
use crate::arguments::flags::{Wait, Yes};
use crate::client::request::{Request, status_request};
use crate::failure::Failure;
use crate::output::terminal::confirm;
use crate::output::{Paint, candidates};

#[derive(Debug, Args)]
pub(crate) struct ReseedArgs {
    #[command(flatten)]
    request: Reseed,
    #[command(flatten)]
    yes: Yes,
    #[command(flatten)]
    wait: Wait,
}

/// The JSON output of `reseed --dry-run --json`.
#[derive(Serialize)]
struct Preview<'a> {
    message: String,
    candidates: &'a [Candidate],
}

pub(crate) async fn run(args: &ReseedArgs, context: &Context<'_>) -> Result<(), Failure> {
    let (client, output) = (context.client()?, context.output);
    let pod = &args.request.pod;
    let status: ServiceStatus = client.read(&status_request()).await?;
    let conditions = &status.conditions;
    let copies = candidates::from_conditions(conditions);
    let newer_warning = newer_data_warning(copies, pod);

    let mut consequences = String::new();
    if !copies.is_empty() {
        consequences = format!("{}\n", candidates::format_table(copies, Paint::Plain));
    }
    consequences.extend(newer_warning.iter().map(|warning| format!("{warning}\n")));
    if let Some(waiting) = &status.waiting {
        consequences += &format!("Status: {}\n", waiting.text);
    }
    consequences += &format!(
        "A new cluster is bootstrapped from the data of {pod}. Writes that only the other members have are \
         permanently lost. If one of them can come back, bring it back instead.\n{RESTORE_IMPACT}"
    );

    if args.request.dry_run {
        // Print the ranked data copies before the scheduler validates the request, because the
        // operator needs them most when the request is refused.
        let preview = Preview {
            message: consequences,
            candidates: copies,
        };
        output.dry_run(&preview, |preview| preview.message.clone())?;
        let checked: Message = client.read(&Request::start(&args.request)).await?;
        eprintln!("{}", checked.message);
        return Ok(());
    }
    if !args.yes.is_set {
        confirm(&consequences, &format!("Reseed from {pod}?"))?;
    } else if let Some(warning) = newer_warning {
        eprintln!("warning: {warning}");
    }
    let answer = client.ask(&Request::start(&args.request)).await?;
    output.data(&answer.parse::<Message>()?, |_| {
        let hint = if args.wait.is_set {
            ""
        } else {
            " See the progress with `plan watch restore`."
        };
        format!("The restore has started.{hint}")
    })?;
    operations::wait_if_requested(args.wait, &answer, "restore", context).await
}

/// Returns a warning if another readable copy of the data is newer than the newest one of `pod`.
/// `copies` are sorted newest first.
fn newer_data_warning(copies: &[Candidate], pod: &str) -> Option<String> {
    let mut readable = copies.iter().filter(|copy| copy.obstacle.is_none());
    let best = readable.clone().next()?;
    let own = readable.find(|copy| copy.pod.is_some_and(|own| own.to_string() == pod))?;
    let rank = |copy: &Candidate| (copy.cluster_id.clone(), copy.term, copy.index);
    let is_known = best.index.is_some() || best.cluster_id != own.cluster_id;
    (is_known && rank(best) != rank(own))
        .then(|| format!("{} HAS NEWER DATA THAN {pod}.", best.name))
}

#[cfg(test)]
mod tests {
    use etcd_conditions::Pod;

    use super::*;

    fn copy(name: &str, cluster: &str, index: u64) -> Candidate {
        let mut copy = Candidate::default();
        name.clone_into(&mut copy.name);
        copy.pod = Pod::try_from(name.to_owned()).ok();
        copy.cluster_id = Some(cluster.to_owned());
        (copy.term, copy.index) = (Some(2), Some(index));
        copy
    }

    #[test]
    fn a_choice_that_is_not_the_newest_gets_a_warning() {
        let mut unreachable = copy("etcd-2", "b", 0);
        unreachable.obstacle = Some("unreachable".to_owned());
        let copies = [
            unreachable,
            copy("etcd-3", "b", 12),
            copy("etcd-4", "b", 12),
            copy("etcd-0", "b", 9),
            copy("etcd-1", "a", 12),
        ];
        for pod in ["etcd-3", "etcd-4"] {
            assert_eq!(newer_data_warning(&copies, pod), None);
        }
        for pod in ["etcd-0", "etcd-1"] {
            let expected = format!("etcd-3 HAS NEWER DATA THAN {pod}.");
            assert_eq!(newer_data_warning(&copies, pod), Some(expected));
        }
    }
}
