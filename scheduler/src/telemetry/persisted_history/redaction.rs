//! Removes secrets from the events that a release before 2.0.0 has stored.
//!
//! Those releases wrote the values of all options into the texts of events. The texts cannot be
//! parsed reliably, so this module removes more than just the secrets.

use etcd_api::events::{Event, What};
use etcd_config::{HIDDEN, find_option, replace_urls};

pub(super) fn redact_event(event: &mut Event) {
    if let What::OptionsChanged { options } = &event.what
        && options
            .iter()
            .any(|option| find_option(option).is_none_or(|row| row.leads_to_secret))
    {
        event.why = None;
    }
    // Other events can quote option values too, such as those about a refused start or a failed
    // fetch.
    event.text = hide_file_urls(&event.text);
    event.why = event.why.as_deref().map(hide_file_urls);
}

/// Hides the URLs that have a path or a query. Member URLs have neither, so they stay.
fn hide_file_urls(text: &str) -> String {
    replace_urls(text, |url| {
        let after_scheme = url.split_once("://").map_or(url, |(_, rest)| rest);
        if after_scheme.contains(['/', '?']) {
            HIDDEN.to_owned()
        } else {
            url.to_owned()
        }
    })
}
