//! The password of etcd's user `root`. Operators change it by another text at the same place.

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
    /// All users but `root`, each with whether it may do anything. `None` if no healthy member tells.
    pub(crate) async fn users(
        &self,
        published: &Published,
    ) -> Option<Vec<(String, bool)>> {
        let member = snapshots::watchable(published).into_iter().next()?;
        self.connect(&member.url).await.ok()?.users().await.ok()
    }
}

/// Tells the event loop of each new password until the loop ends. Other places than files are
/// read once: they may count requests. Also reads back what etcd has. A retired password is neither set nor compared.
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
        let place = now.target.root_password.as_deref();
        let place = place.filter(|_| now.state.is_authentication_enabled());
        let known_of = |it: &str| known.as_ref().is_some_and(|(place, _)| place == it);
        let mut has_changed = false;
        if let Some(place) = place.filter(|it| it.starts_with('/') || !known_of(it))
            && let Ok(password) = secrets.root_password_to_set(Some(place)).await
        {
            let read = password.map(|password| (place.to_owned(), password));
            if read != known {
                has_changed = known.is_some();
                is_pending = true;
                known = read;
            }
        }
        // Nobody has asked for a change when the password is first read, so that waits for a safe etcd version.
        if is_pending && (has_changed || !is_password_change_unsafe(&now)) {
            is_pending = false;
            // Fails only when the event loop is gone.
            let _ = facts.send_event(Event::RootPasswordRead).await;
        }
        let at = clock::monotonic_time();
        let password = known.as_ref().filter(|(known, _)| place == Some(known));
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
