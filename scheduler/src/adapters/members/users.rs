//! Lists etcd's users, and watches the password of `root`. Operators change the password by storing
//! a new one at the configured location.

use etcd_planner::Event;
use etcd_planner::model::observation::Observation;

use super::auth_state::AuthReader;
use super::client::{Client, is_password_change_unsafe};
use super::snapshots;
use crate::adapters::credential_file;
use crate::adapters::secrets::SecretReader;
use crate::state::clock;
use crate::state::facts::FactSender;
use crate::state::published::{Published, PublishedReceiver};

impl Client {
    /// Returns all users except `root`, each with whether any of its roles grants a permission.
    /// Returns `None` if no member is healthy or the request fails.
    pub(crate) async fn users(
        &self,
        published: &Published,
    ) -> Option<Vec<(String, bool)>> {
        let member = snapshots::watchable(published).into_iter().next()?;
        self.connect(&member.url).await.ok()?.users().await.ok()
    }
}

/// Notifies the event loop of each new `root` password, and reports etcd's actual authentication
/// state, until the event loop ends.
///
/// A password file is read repeatedly, but any other source only once, because it may count or
/// limit requests. A revoked password is neither set nor compared with etcd's.
pub(crate) async fn watch_password(
    client: Client,
    secrets: SecretReader,
    published: PublishedReceiver,
    facts: FactSender,
) {
    let mut last_read = None::<(String, String)>;
    let mut is_pending = false;
    let mut reader = AuthReader::default();
    let mut changes = credential_file::Changes::subscribe();
    while !facts.is_closed() {
        let current = published.borrow().clone();
        let source = if current.state.is_authentication_enabled() {
            current.target.root_password.as_deref()
        } else {
            None
        };
        let is_read_from =
            |it: &str| last_read.as_ref().is_some_and(|(source, _)| source == it);
        let mut has_changed = false;
        if let Some(source) = source
            && (source.starts_with('/') || !is_read_from(source))
            && let Ok(password) = secrets.root_password_to_set(Some(source)).await
        {
            let read = password.map(|password| (source.to_owned(), password));
            if read != last_read {
                has_changed = last_read.is_some();
                is_pending = true;
                last_read = read;
            }
        }
        // The first read of the password is not a change that an operator has requested, so setting
        // it waits until all etcd versions are safe for a password change.
        if is_pending && (has_changed || !is_password_change_unsafe(&current)) {
            is_pending = false;
            // This fails only if the event loop has ended.
            let _ = facts.send_event(Event::RootPasswordRead).await;
        }
        let at = clock::monotonic_time();
        let password = last_read
            .as_ref()
            .filter(|(read_from, _)| source == Some(read_from));
        if let Some(state) = reader
            .read(
                &client,
                &current,
                password.map(|(_, password)| password.as_str()),
            )
            .await
        {
            client.report(at, Observation::Authentication(state)).await;
        }
        changes.next_or_retry().await;
    }
}
