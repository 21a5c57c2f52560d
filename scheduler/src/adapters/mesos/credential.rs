//! Reads and reloads the credential file that `scheduler.mesos_credential` names.

use std::path::Path;
use std::sync::Arc;

use etcd_config::load::json_text;
use etcd_config::text_file;
use mesos_v1::Credential;

use crate::adapters::credential_file::{Changes, CredentialFile};
use crate::adapters::secrets::Unusable;

/// The Mesos credential, together with the file from which it is reloaded
/// (`scheduler.mesos_credential`).
#[derive(Clone)]
pub(crate) struct MesosCredentialFile {
    /// The Mesos clients hold clones of this value, which all see a new secret when the file
    /// changes.
    pub(crate) credential: Credential,
    pub(crate) file: Arc<CredentialFile<Vec<Credential>>>,
}

/// Reports whether the Mesos credential file is usable, without giving access to its secrets.
#[derive(Clone)]
pub(crate) struct MesosCredentialStatus(Arc<CredentialFile<Vec<Credential>>>);

impl MesosCredentialStatus {
    pub(crate) fn failure(&self) -> Option<String> {
        self.0.failure()
    }
}

impl MesosCredentialFile {
    pub(crate) fn open(path: &Path, principal: String) -> Result<Self, Unusable> {
        let initial = read(path, &principal)?;
        let credential = Credential::new(String::new());
        credential.replace_with(&initial);
        let owned = path.to_owned();
        let reload = move || read(&owned, &principal).map_err(|error| error.to_string());
        Ok(MesosCredentialFile {
            credential,
            file: CredentialFile::new(vec![path.to_owned()], initial, reload),
        })
    }

    pub(crate) fn status(&self) -> MesosCredentialStatus {
        MesosCredentialStatus(Arc::clone(&self.file))
    }

    /// Updates the credential whenever the file changes. Never returns.
    pub(crate) async fn follow_file(self) {
        let mut changes = Changes::subscribe();
        loop {
            self.credential.replace_with(&self.file.current());
            changes.next().await;
        }
    }
}

/// Reads the credential file. It is parsed as a single credential, or, if that fails, as one
/// credential per line.
pub(crate) fn read(path: &Path, principal: &str) -> Result<Vec<Credential>, Unusable> {
    let unusable = |why| Unusable::new("scheduler.mesos_credential", path.display(), why);
    let text = text_file::read(path).map_err(|why| unusable(why.to_string()))?;
    let lines = text.lines().filter(|line| !line.trim().is_empty());
    let parsed = match parse(&text) {
        Ok(pair) => Ok(vec![pair]),
        Err(why) => lines
            .map(parse)
            .collect::<Result<Vec<_>, _>>()
            .map_err(|_| why),
    };
    let pairs = parsed.map_err(|why| {
        unusable(format!(
            "{why}. Write {{\"principal\": \"...\", \"secret\": \"...\"}}"
        ))
    })?;
    // Mesos refuses a framework whose principal differs from the principal of its credential.
    if let Some([found, _]) = pairs.iter().find(|[found, _]| found != principal) {
        return Err(unusable(format!(
            "it is for {found}. Set service.principal = {found}"
        )));
    }
    Ok(pairs
        .iter()
        .map(|[principal, secret]| Credential::basic(principal, secret))
        .collect())
}

/// Parses a principal and a secret, given as JSON or separated by whitespace. Mesos itself accepts
/// both forms.
fn parse(text: &str) -> Result<[String; 2], String> {
    if text.trim_start().starts_with(['{', '[']) {
        return json_text::string_fields(text, ["principal", "secret"]);
    }
    let words: Vec<&str> = text.split_whitespace().collect();
    match words[..] {
        [principal, secret] => Ok([principal.to_owned(), secret.to_owned()]),
        [_] => Err("the secret is missing".to_owned()),
        _ => Err("it is no JSON".to_owned()),
    }
}
