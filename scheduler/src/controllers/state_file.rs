//! Notices a state file that was deleted under the scheduler.
//!
//! The scheduler does not write it again by itself. The directory may be a disk that was unmounted, or a second scheduler
//! may have started there, since the lock file is gone too.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use etcd_conditions::{Code, Condition, Remedy};
use tokio::task::spawn_blocking;
use tracing::error;

use super::context::Context;
use crate::adapters::store::Store;

const CHECK_INTERVAL: Duration = Duration::from_secs(5);

/// Runs for as long as the scheduler does.
pub(crate) async fn watch(context: Arc<Context>, store: Arc<Store>) {
    loop {
        tokio::time::sleep(CHECK_INTERVAL).await;
        let store = Arc::clone(&store);
        let Ok(mut fault) = spawn_blocking(move || check(&store)).await else {
            return;
        };
        // An uninstall on DC/OS deletes the file.
        if context.published.borrow().record.uninstall.is_some() {
            fault = None;
        }
        context.findings.send_modify(|findings| {
            if let (Some(fault), None) = (&fault, &findings.state_file) {
                error!("{fault}");
            }
            findings.state_file = fault;
        });
    }
}

/// It blocks.
pub(crate) fn check(store: &Store) -> Option<Condition> {
    let (path, descriptor) = store.unlinked_file()?;
    let path = std::path::absolute(path).unwrap_or_else(|_| path.to_owned());
    let directory = path.parent().unwrap_or(Path::new("/")).display();
    let (file, pid) = (path.display(), std::process::id());
    let cause = format!(
        "The state file {file} was deleted or replaced. Only this scheduler's process still has the state, with the CAs"
    );
    // A stopped process leaves the file as a crash would, which the store is made for.
    let copy_back = format!(
        "Do not restart the scheduler yet. On its host and as its user, copy the open file back with \
         `mkdir -p -m 700 {directory} && kill -STOP {pid} && cp /proc/{pid}/fd/{descriptor} {file} && kill -KILL {pid}`, and start it again"
    );
    let remedies = [
        Remedy::manual(copy_back),
        Remedy::manual(
            "If the CA encryption key was in that directory too, put your copy back before the start",
        ),
    ];
    Some(Condition::of_service(Code::StateDeleted, cause).with(remedies))
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;
    use crate::adapters::store::STORE_FILE;
    use crate::samples;

    #[test]
    fn a_deleted_or_replaced_file_is_a_fault_and_can_be_copied_back() {
        let root = tempfile::tempdir().unwrap();
        let directory = root.path().join("state");
        let store = Store::open(&directory).unwrap();
        assert_eq!(check(&store), None);

        fs::remove_dir_all(&directory).unwrap();
        store.save(&samples::healthy_model().record, 0).unwrap();
        assert_eq!(check(&store).unwrap().code, Code::StateDeleted);

        let (_, descriptor) = store.unlinked_file().unwrap();
        fs::create_dir(&directory).unwrap();
        fs::copy(
            format!("/proc/self/fd/{descriptor}"),
            directory.join(STORE_FILE),
        )
        .unwrap();
        assert!(check(&store).is_some(), "later writes would miss the copy");
        assert_eq!(
            Store::open(&directory).unwrap().load().unwrap(),
            store.load().unwrap()
        );
    }
}
