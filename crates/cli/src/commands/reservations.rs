//! `debug reservations`: lists the service's Mesos reservations, and finds and releases unused
//! ones. An unused reservation is "in doubt" if some service may still need it.

use clap::Args;
use etcd_api::debug::UnusedReservation;
use etcd_api::requests::debug::{
    FreeReservation, ListReservations, ListUnusedReservations,
};

use crate::client::Client;
use crate::client::request::Request;
use crate::failure::Failure;
use crate::output::table::{self, Cell};
use crate::output::terminal::confirm;
use crate::output::utc;
use crate::output::{Output, Paint, laid_out};

const UNUSED_HEADING: &str = "No service uses these reservations:";

const IN_DOUBT_HEADING: &str =
    "A service may need these reservations, though no task uses them now:";

const IN_DOUBT_ADVICE: &str = "They are of another service, or Mesos does not list their framework as removed. A service that \
     is shut down has its only data there. If their service is permanently gone, name each reservation or framework: \
     debug reservations --release ID...";

#[derive(Debug, Args)]
pub(crate) struct ReservationsArgs {
    #[command(flatten)]
    request: ListReservations,
    /// Free the reservations that an earlier service of this name has left. This deletes their volumes.
    #[arg(long)]
    release: bool,
    /// Free only these. An ID is that of a reservation, or of the framework that made it. Needed for reservations of
    /// another service, and for those whose framework Mesos does not list as removed.
    #[arg(value_name = "ID", requires = "release")]
    ids: Vec<String>,
    /// Do not ask for confirmation.
    #[arg(long, short, requires = "release")]
    yes: bool,
    /// Show what would be done, and change nothing.
    #[arg(long, requires = "release")]
    dry_run: bool,
}

/// Lists the reservations, or with `--release` releases the unused ones.
pub(crate) async fn run(
    client: &Client,
    args: &ReservationsArgs,
    output: &Output,
) -> Result<(), Failure> {
    let list_unused = ListUnusedReservations { in_doubt: true };
    if args.release {
        let found = client.call(&list_unused).await?;
        return release(client, found, args, output).await;
    }
    output.print(&laid_out(&client.ask(&Request::of(&args.request)).await?))?;
    // Unused reservations are reported on stderr, so that stdout stays compatible with scripts that
    // parse it.
    match client.call(&list_unused).await {
        Ok(found) => {
            let (in_doubt, unused) = partition_in_doubt(found);
            if !unused.is_empty() {
                let table = format_table(&unused, utc::now());
                eprintln!(
                    "{UNUSED_HEADING}\n{table}To free them: debug reservations --release"
                );
            }
            print_in_doubt(&in_doubt);
        }
        Err(why) => eprintln!("Cannot look for reservations that no service uses: {why}"),
    }
    Ok(())
}

/// Splits unused reservations into those that a service may still need (first) and the rest
/// (second).
fn partition_in_doubt(
    reservations: Vec<UnusedReservation>,
) -> (Vec<UnusedReservation>, Vec<UnusedReservation>) {
    reservations.into_iter().partition(|it| it.in_doubt)
}

fn print_in_doubt(in_doubt: &[UnusedReservation]) {
    if !in_doubt.is_empty() {
        eprintln!(
            "{IN_DOUBT_HEADING}\n{}{IN_DOUBT_ADVICE}",
            format_table_with_ids(in_doubt, utc::now())
        );
    }
}

async fn release(
    client: &Client,
    reservations: Vec<UnusedReservation>,
    args: &ReservationsArgs,
    output: &Output,
) -> Result<(), Failure> {
    let chosen = match args.ids.is_empty() {
        true => {
            let (in_doubt, unused) = partition_in_doubt(reservations);
            print_in_doubt(&in_doubt);
            if unused.is_empty() && !in_doubt.is_empty() {
                return output.print("Nothing was freed.");
            }
            unused
        }
        false => select_by_ids(
            reservations,
            &args.ids.iter().map(String::as_str).collect::<Vec<_>>(),
        )?,
    };
    if chosen.is_empty() {
        return output
            .print("There is nothing to free. A service uses each reservation.");
    }
    let table = format_table(&chosen, utc::now());
    let heading = match chosen.iter().any(|it| it.in_doubt) {
        true => IN_DOUBT_HEADING,
        false => UNUSED_HEADING,
    };
    if args.dry_run {
        let preview = super::accepted::dry_run_text(
            "These reservations would be freed, and their volumes deleted.",
        );
        return output.print(&format!("{heading}\n{table}{preview}"));
    }
    if !args.yes {
        let consequences = format!("{heading}\n{table}Their volumes are deleted.");
        confirm(&consequences, "Free them?")?;
    }
    for reservation in &chosen {
        let request = FreeReservation {
            id: reservation.id.clone(),
            in_doubt: reservation.in_doubt,
        };
        client.ask(&Request::of(&request)).await?;
    }
    output.print(&format!("{table}These reservations are free now."))
}

/// Returns the reservations whose own ID or framework ID is in `ids`. Fails if an ID matches no
/// reservation.
fn select_by_ids(
    reservations: Vec<UnusedReservation>,
    ids: &[&str],
) -> Result<Vec<UnusedReservation>, Failure> {
    let has_id = |it: &UnusedReservation, id: &str| {
        it.id == *id || it.framework_id.as_deref() == Some(id)
    };
    if let Some(unknown) = ids
        .iter()
        .find(|id| !reservations.iter().any(|it| has_id(it, id)))
    {
        return Err(Failure::Usage(format!(
            "nothing is freed: {unknown} names no reservation that could be freed. \
             `debug reservations` lists them"
        )));
    }
    let chosen = reservations.into_iter();
    let chosen = chosen.filter(|it| ids.iter().any(|id| has_id(it, id)));
    Ok(chosen.collect())
}

const COLUMN_HEADINGS: [&str; 5] = ["AGENT", "ROLE", "MADE FOR", "VOLUME", "AGE"];

fn cells(reservation: &UnusedReservation, now_ms: u64) -> [Cell; 5] {
    let age = reservation
        .made_at_ms
        .map(|at| etcd_api::summary::format_duration(now_ms.saturating_sub(at)));
    [
        Cell::plain(reservation.host.clone()),
        Cell::plain(reservation.role.clone()),
        Cell::plain(format!("{} {}", reservation.service, reservation.pod)),
        Cell::plain(format!("{} MB", reservation.volume_mb)),
        Cell::maybe(age.as_deref()),
    ]
}

fn format_table(reservations: &[UnusedReservation], now_ms: u64) -> String {
    table::drawn(
        COLUMN_HEADINGS,
        reservations.iter().map(|it| cells(it, now_ms)),
        Paint::Plain,
    )
}

/// Formats reservations as a table that includes the reservation and framework IDs, which an
/// operator passes to `--release`.
fn format_table_with_ids(reservations: &[UnusedReservation], now_ms: u64) -> String {
    let [agent, role, made_for, volume, age] = COLUMN_HEADINGS;
    let heads = [
        agent,
        role,
        made_for,
        volume,
        age,
        "RESERVATION",
        "FRAMEWORK",
    ];
    let rows = reservations.iter().map(|it| {
        let [agent, role, made_for, volume, age] = cells(it, now_ms);
        let id = Cell::plain(it.id.clone());
        let framework = Cell::maybe(it.framework_id.as_deref());
        [agent, role, made_for, volume, age, id, framework]
    });
    table::drawn(heads, rows, Paint::Plain)
}

#[cfg(test)]
mod tests {
    use super::*;

    const HOUR: u64 = 3_600_000;
    const NOW: u64 = 1_766_000_000_000;

    fn reservation(id: &str, host: &str, made_at_ms: Option<u64>) -> UnusedReservation {
        UnusedReservation {
            id: id.into(),
            host: host.into(),
            role: "etcd-role".into(),
            service: "etcd".into(),
            pod: "etcd-1".into(),
            volume_mb: 5120,
            made_at_ms,
            framework_id: Some(format!("of-{id}")),
            in_doubt: true,
        }
    }

    #[test]
    fn a_table_of_reservations() {
        let found = [
            reservation("r1", "10.0.0.2", Some(NOW - 60_000)),
            reservation("r2", "10.0.0.3", Some(NOW - 30 * HOUR)),
            reservation("r3", "10.0.0.4", Some(NOW - 50 * HOUR)),
            reservation("r4", "10.0.0.5", None),
        ];
        assert_eq!(
            format_table(&found, NOW),
            "\
AGENT     ROLE       MADE FOR     VOLUME   AGE
10.0.0.2  etcd-role  etcd etcd-1  5120 MB  60 s
10.0.0.3  etcd-role  etcd etcd-1  5120 MB  30 h
10.0.0.4  etcd-role  etcd etcd-1  5120 MB  2 days
10.0.0.5  etcd-role  etcd etcd-1  5120 MB  -
"
        );
        assert_eq!(
            format_table_with_ids(&found[3..], NOW),
            "\
AGENT     ROLE       MADE FOR     VOLUME   AGE  RESERVATION  FRAMEWORK
10.0.0.5  etcd-role  etcd etcd-1  5120 MB  -    r4           of-r4
"
        );
    }

    #[test]
    fn what_an_operator_names() {
        let chosen = |ids: &[&str]| -> Result<String, String> {
            let found = ["r1", "r2", "r3"].map(|id| reservation(id, "10.0.0.2", None));
            let chosen =
                select_by_ids(found.to_vec(), ids).map_err(|why| why.to_string())?;
            let ids: Vec<String> = chosen.into_iter().map(|it| it.id).collect();
            Ok(ids.join(" "))
        };
        assert_eq!(chosen(&["r3", "of-r1"]).unwrap(), "r1 r3");
        let why = chosen(&["r3", "r9"]).unwrap_err();
        assert!(why.contains("r9 names no reservation"), "{why}");
    }
}
