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
    let mut known = None::<(String, String)>;
    let mut is_pending = false;
    let mut reader = AuthReader::default();
    let mut changes = credential_file::Changes::subscribe();
    while !facts.is_closed() {
        let now = published.borrow().clone();
        let source = if now.state.is_authentication_enabled() {
            now.target.root_password.as_deref()
        } else {
            None
        };
        let known_of = |it: &str| known.as_ref().is_some_and(|(source, _)| source == it);
        let mut has_changed = false;
        if let Some(source) = source
            && (source.starts_with('/') || !known_of(source))
            && let Ok(password) = secrets.root_password_to_set(Some(source)).await
        {
            let read = password.map(|password| (source.to_owned(), password));
            if read != known {
                has_changed = known.is_some();
                is_pending = true;
                known = read;
            }
        }
        // The first read of the password is not a change that an operator has requested, so setting
        // it waits until all etcd versions are safe for a password change.
        if is_pending && (has_changed || !is_password_change_unsafe(&now)) {
            is_pending = false;
            // This fails only if the event loop has ended.
            let _ = facts.send_event(Event::RootPasswordRead).await;
        }
        let at = clock::monotonic_time();
        let password = known.as_ref().filter(|(known, _)| source == Some(known));
        if let Some(state) = reader
            .read(
                &client,
                &now,
                password.map(|(_, password)| password.as_str()),
            )
            .await
        {
            client.report(at, Observation::Authentication(state)).await;
        }
        changes.next_or_retry().await;
    }
}
