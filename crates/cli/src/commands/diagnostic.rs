//! `diagnostic`: the answers of the API that a `read:` token may see, in one archive.

use std::io::Write;

use etcd_api::requests::configurations::GetOptions;
use etcd_api::requests::{ApiRequest, Method, Scope, catalog};
use serde_json::Value;
use zip::ZipWriter;
use zip::write::SimpleFileOptions;

use crate::arguments::flags::OutputFile;
use crate::client::Client;
use crate::client::request::Request;
use crate::commands::snapshot::{Part, cannot_write};
use crate::failure::Failure;
use crate::output::Output;

/// The only answer that has more for a `write:` token than for a `read:` token.
const OPTIONS_PATH: &str = GetOptions::ROUTE.path;

/// Asks for everything, and saves the answers. An answer that is an error is saved, too.
pub(crate) async fn save(
    client: &Client,
    to: &OutputFile,
    output: &Output,
) -> Result<(), Failure> {
    let cannot = |why| cannot_write(&to.file, why);
    let mut part = Part::of(to)?;
    let mut archive = ZipWriter::new(&mut part.file);
    let options = SimpleFileOptions::default();
    let mut count = 0;
    for path in paths() {
        let parts: Vec<&str> = path.trim_start_matches('/').split('/').collect();
        let text = match client.ask(&Request::get(&parts)).await {
            Ok(answer) => without_secrets(path, &answer.body),
            Err(why @ Failure::NotReached { .. }) => return Err(why),
            Err(why) => why.to_string(),
        };
        let name = format!("etcd-diagnostic/{}.txt", parts.join("-"));
        let begun = archive.start_file(name, options);
        begun.map_err(|why| cannot(why.into()))?;
        archive.write_all(text.as_bytes()).map_err(cannot)?;
        count += 1;
    }
    let ended = archive.finish();
    ended.map_err(|why| cannot(why.into()))?;
    let file = part.put_in_place()?;
    output.print(&format!("{count} answers are in {file}."))
}

/// What readers may ask for without naming anything. The page only shows the same answers.
fn paths() -> impl Iterator<Item = &'static str> {
    let routes = catalog::all()
        .iter()
        .map(|request| request.route)
        .filter(|route| {
            let is_read = route.method == Method::Get && route.scope <= Scope::Read;
            is_read
                && route.path.starts_with("/v")
                && !route.path.contains('{')
                && route.path != "/v1/openapi.json"
        });
    routes.map(|route| route.path)
}

/// An answer as a `read:` token would get it.
fn without_secrets(path: &str, text: &str) -> String {
    let Ok(mut answer) = serde_json::from_str::<Value>(text) else {
        return text.to_owned();
    };
    if path == OPTIONS_PATH {
        for field in ["given", "options"] {
            answer
                .get_mut(field)
                .into_iter()
                .for_each(etcd_config::redact_document);
        }
    }
    format!("{answer:#}")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn secrets_are_left_out() {
        let answer = |key: &str, query: &str| {
            let etcd = serde_json::json!({
                "tls_ca_key": key, "quota": 5, "root_password": null, "uri": format!("http://x/etcd?{query}"),
            });
            serde_json::json!({"given": {"etcd": etcd}, "options": {"etcd": etcd}, "target_id": "a"})
        };
        let saved =
            without_secrets(OPTIONS_PATH, &answer("http://x/key", "sig=1").to_string());
        assert_eq!(saved, format!("{:#}", answer("<hidden>", "<hidden>")));
        assert!(paths().any(|path| path == OPTIONS_PATH));
        assert_eq!(without_secrets("/v1/metrics", "plain text"), "plain text");
    }

    #[test]
    fn nothing_that_only_writers_see_or_that_changes_something() {
        let paths: Vec<&str> = paths().collect();
        assert!(paths.contains(&"/v1/status") && paths.contains(&"/v1/backups"));
        assert!(
            !paths.contains(&"/v1/snapshot") && !paths.contains(&"/v1/tls/authorities")
        );
        assert!(!paths.contains(&"/v1/usage"), "it has key names");
        // This one has no end.
        assert!(!paths.contains(&"/page/news"));
    }
}
