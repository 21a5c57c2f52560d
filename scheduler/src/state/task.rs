//! Tasks that belong to a request, a connection, a stream or an effect, and so need no supervisor.

use tokio::task::JoinHandle;

/// Spawns a task whose end nobody has to notice. Controllers use the supervisor instead.
///
/// Clippy has a single lint for all banned methods. A module that allowed the lint in order to call
/// `tokio::spawn` could also call the banned method that deletes a backup without a permit. So this
/// function is the only place that allows it for spawning.
#[expect(clippy::disallowed_methods, reason = "its callers own their tasks")]
pub(crate) fn spawn_detached<F>(task: F) -> JoinHandle<F::Output>
where
    F: Future<Output: Send> + Send + 'static,
{
    tokio::spawn(task)
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::path::{Path, PathBuf};

    fn source_files(path: PathBuf) -> Vec<PathBuf> {
        match fs::read_dir(&path) {
            Ok(entries) => entries
                .flat_map(|entry| source_files(entry.unwrap().path()))
                .collect(),
            Err(_) => vec![path],
        }
    }

    /// Returns a file's path once for each occurrence of `text` in it, for all of the scheduler's
    /// source files except this one.
    fn occurrences(text: &str) -> Vec<String> {
        let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("src");
        let mut found = Vec::new();
        for file in source_files(root.clone()) {
            let path = file.strip_prefix(&root).unwrap().display().to_string();
            let source = fs::read(&file).unwrap();
            if path != "state/task.rs" {
                let source = String::from_utf8_lossy(&source);
                found.extend(source.matches(text).map(|_| path.clone()));
            }
        }
        found.sort();
        found
    }

    #[test]
    fn only_the_translation_of_a_proof_and_tests_waive_the_banned_methods() {
        assert_eq!(
            occurrences("disallowed_methods"),
            ["controllers/backups/proofs.rs", "lib.rs"]
        );
    }

    #[test]
    fn long_lived_work_is_not_detached() {
        let mut callers = occurrences("spawn_detached");
        callers.retain(|path| {
            // `state/facts.rs` is allowed because its task ends as soon as the queue has accepted
            // the fact.
            let owners = ["adapters/", "api/", "cycle/", "http/", "state/facts.rs"];
            !owners.iter().any(|owner| path.starts_with(owner))
        });
        assert_eq!(callers, [""; 0]);
    }
}
