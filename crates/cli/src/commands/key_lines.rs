//! Reads the scheduler's responses about keys, which are streamed as one JSON object (`KeyLine`)
//! per line.

use etcd_api::keys::KeyLine;

use crate::client::Client;
use crate::client::request::Request;
use crate::failure::Failure;
use crate::output::one_line;
use crate::output::terminal::show_progress_line;

/// Sends the request and passes each data line of the streamed response to `on_line`. Until the
/// first data line arrives, the scheduler's progress messages are shown on the terminal.
pub(crate) async fn for_each_line(
    client: &Client,
    request: &Request,
    on_line: &mut dyn FnMut(KeyLine) -> Result<(), Failure>,
) -> Result<(), Failure> {
    let mut download = client.download(request).await?;
    let url = download.url();
    let not_understood = |why: String| Failure::NotUnderstood {
        url: url.clone(),
        why,
    };
    let (mut text, mut has_received_data) = (Vec::new(), false);
    let result = async {
        while let Some(piece) = download.piece().await? {
            for part in piece.as_ref().split_inclusive(|byte| *byte == b'\n') {
                text.extend_from_slice(part);
                if !text.ends_with(b"\n") {
                    break;
                }
                let line = serde_json::from_slice(&std::mem::take(&mut text));
                match line.map_err(|why| not_understood(why.to_string()))? {
                    KeyLine::Waiting(_) if has_received_data => {}
                    KeyLine::Waiting(doing) => show_progress_line(&one_line(&doing)),
                    KeyLine::Failed(why) => return Err(Failure::NotDone(one_line(&why))),
                    KeyLine::End {} => return Ok(()),
                    line => {
                        if !std::mem::replace(&mut has_received_data, true) {
                            show_progress_line("");
                        }
                        on_line(line)?;
                    }
                }
            }
        }
        Err(not_understood("it is truncated".to_owned()))
    };
    let result = result.await;
    if !has_received_data {
        show_progress_line("");
    }
    result
}

/// Sends a request whose streamed response has a single line of interest, and returns the value
/// that `pick` extracts from that line.
pub(crate) async fn pick_line<T>(
    client: &Client,
    request: &Request,
    pick: impl Fn(KeyLine) -> Option<T>,
) -> Result<T, Failure> {
    let mut found = None;
    let mut on_line = |line| {
        found = pick(line).or(found.take());
        Ok(())
    };
    for_each_line(client, request, &mut on_line).await?;
    found.ok_or_else(|| Failure::NotUnderstood {
        url: request.to_string(),
        why: "it is empty".to_owned(),
    })
}
