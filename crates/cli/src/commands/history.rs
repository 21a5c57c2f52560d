//! `backup history`: lists when keys were put or deleted, according to the continuous backup.

use std::io::{self, Write};

use etcd_api::keys::{KeyChange, KeyLine};
use etcd_api::requests::keys::GetKeyHistory;

use crate::client::Client;
use crate::client::request::Request;
use crate::commands::key_lines;
use crate::failure::Failure;
use crate::output::{Output, Paint, Tone, one_line, utc};

pub(crate) async fn show(
    client: &Client,
    request: &GetKeyHistory,
    output: &Output,
) -> Result<(), Failure> {
    let (mut out, mut count) = (io::stdout(), 0);
    key_lines::for_each_line(client, &Request::of(request), &mut |line| {
        count += u64::from(matches!(line, KeyLine::History(_)));
        Ok(match line {
            line if output.json => writeln!(out, "{}", serde_json::json!(line)),
            KeyLine::History(change) => writeln!(out, "{}", row(&change, output.paint)),
            KeyLine::Gap(gap) => {
                writeln!(out, "{}.", output.paint.tone(Tone::Bad, &one_line(&gap)))
            }
            _ => Ok(()),
        }?)
    })
    .await?;
    match count {
        _ if output.json => {}
        0 => eprintln!("The continuous backup has no such change."),
        _ if count == request.limit => {
            eprintln!("These are the newest {count} changes. Raise --limit for more.");
        }
        _ => {}
    }
    Ok(())
}

fn row(change: &KeyChange, paint: Paint) -> String {
    let time = match change.after_ms {
        Some(after) => format!("{}..{}", utc::text(after), utc::text(change.at_ms)),
        None => utc::text(change.at_ms),
    };
    let verb = match change.version {
        0 => paint.tone(Tone::Bad, "deleted"),
        1 => paint.tone(Tone::Good, "added  "),
        _ => paint.tone(Tone::Busy, "changed"),
    };
    let value = change.value.iter().map(|it| format!("\n    {it}"));
    let (revision, key, value) =
        (change.revision, &change.key, value.collect::<String>());
    format!("{time}  revision {revision}  {verb}  {key}{value}")
}
