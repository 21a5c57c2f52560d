//! Reads the file of `scheduler.zookeeper_credentials`, and keeps the ACLs in ZooKeeper in sync
//! with it.
//!
//! The active scheduler grants access to each `user:password` line in its file. It removes the
//! other passwords of its current and former users from the ACLs only once every standby has one of
//! those lines.

use std::collections::BTreeSet;
use std::path::Path;
use std::sync::Arc;

use aws_lc_rs::digest::{SHA1_FOR_LEGACY_USE_ONLY, digest};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use etcd_config::text_file;
use etcd_planner::status::facts::CredentialProblem;
use mesos_v1::Election;
use parking_lot::Mutex;
use tracing::{info, warn};
use zookeeper_client::{Acl, AuthId, Client, Error, Permission};

use super::election::Lock;
use super::standbys::{self, StandbyReport};
use super::{
    REFUSES, StoreError, Table, Trouble, ZooKeeper, ZooKeeperPlace, acl, connect_as,
    within,
};
use crate::adapters::credential_file::{self, CredentialFile, Fingerprint};

const CREDENTIALS_OPTION: &str = "scheduler.zookeeper_credentials";

/// One line of the credentials file: `user:password`.
pub(super) type CredentialLine = String;

pub(super) struct Credentials {
    file: Arc<CredentialFile<Vec<CredentialLine>>>,
    seen_lines: Mutex<BTreeSet<CredentialLine>>,
    /// The lines with which each session (by ID) has already authenticated. No line is sent twice,
    /// because the ZooKeeper client remembers every login and repeats all of them when it
    /// reconnects.
    logins: tokio::sync::Mutex<BTreeSet<(i64, CredentialLine)>>,
}

impl Credentials {
    pub(super) fn open(path: &Path) -> Result<Self, StoreError> {
        let owned = path.to_owned();
        let reload = move || {
            read(&owned).map_err(|error| match &error {
                StoreError::System { source, .. } => {
                    format!("{error} ({CREDENTIALS_OPTION}): {source}")
                }
                _ => error.to_string(),
            })
        };
        let lines = read(path)?;
        Ok(Credentials {
            seen_lines: Mutex::new(lines.iter().cloned().collect()),
            logins: tokio::sync::Mutex::default(),
            file: CredentialFile::new(vec![path.to_owned()], lines, reload),
        })
    }

    /// Returns every line that the credentials have had since this scheduler started.
    pub(super) fn all_seen_lines(&self) -> Vec<CredentialLine> {
        let mut seen = self.seen_lines.lock();
        seen.extend(self.file.current().iter().cloned());
        seen.iter().cloned().collect()
    }
}

pub(super) fn read(path: &Path) -> Result<Vec<CredentialLine>, StoreError> {
    let text = text_file::read(path)
        .map_err(StoreError::system("read ZooKeeper's credentials in", path))?;
    parse(&text).map_err(|why| StoreError::Credentials {
        path: path.to_owned(),
        why,
    })
}

fn parse(text: &str) -> Result<Vec<CredentialLine>, &'static str> {
    text.lines()
        .map(str::trim)
        .filter(|line| !line.is_empty() && !line.starts_with('#'))
        .map(|line| match line.split_once(':') {
            None | Some((_, "")) => Err("the password is missing"),
            Some(("", _)) => Err("the user is missing"),
            Some(_) => Ok(line.to_owned()),
        })
        .collect()
}

impl ZooKeeperPlace {
    /// Sets the credentials from `text`, the content of a URL or a secret. Unlike credentials from
    /// a file, they are never reloaded.
    pub(crate) fn with_fetched_credentials(
        mut self,
        text: &str,
    ) -> Result<Self, StoreError> {
        let unusable = |why: &str| StoreError::CredentialsNotFetched {
            why: format!("{why}. Write USER:PASSWORD"),
        };
        let lines = parse(text).map_err(unusable)?;
        if lines.is_empty() {
            return Err(unusable("it is empty"));
        }
        let fetched = lines.clone();
        self.credentials = Some(Arc::new(Credentials {
            seen_lines: Mutex::new(lines.iter().cloned().collect()),
            logins: tokio::sync::Mutex::default(),
            file: CredentialFile::new(Vec::new(), lines, move || Ok(fetched.clone())),
        }));
        Ok(self)
    }

    fn lines(&self) -> Arc<Vec<CredentialLine>> {
        self.credentials
            .as_ref()
            .map(|credentials| credentials.file.current())
            .unwrap_or_default()
    }

    pub(crate) fn fingerprints(&self) -> Vec<Fingerprint> {
        self.lines()
            .iter()
            .map(|line| Fingerprint::of(line.as_bytes()))
            .collect()
    }

    pub(crate) fn credentials_failure(&self) -> Option<String> {
        self.credentials.as_ref()?.file.failure()
    }
}

/// Whether a scheduler that starts with the current credentials file could read the state.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum StateAccess {
    NoState,
    Granted,
    Refused,
}

/// Authenticates a session with each line of the credentials file that it has not used yet.
/// ZooKeeper cannot remove a login from a session.
pub(super) async fn authenticate(
    client: &Client,
    location: &ZooKeeperPlace,
) -> Result<(), Error> {
    let Some(credentials) = &location.credentials else {
        return Ok(());
    };
    for line in location.lines().iter() {
        let login = (client.session_id().0, line.clone());
        if !credentials.logins.lock().await.contains(&login) {
            within(client.auth("digest", line.as_bytes())).await?;
            credentials.logins.lock().await.insert(login);
        }
    }
    Ok(())
}

impl ZooKeeper {
    /// Tests in a new session whether the current credentials file gives access to the state. Also
    /// authenticates the existing session with any new lines of the file.
    pub(crate) fn state_access(&self) -> Result<StateAccess, StoreError> {
        let (client, location, records) = (
            self.client(),
            self.place.clone(),
            self.table(Table::Records),
        );
        let access = self.ask(async move {
            authenticate(&client, &location).await?;
            match connect_as(&location, &location.lines())
                .await?
                .list_children(&records)
                .await
            {
                Ok(names) if !names.is_empty() => Ok(StateAccess::Granted),
                Ok(_) | Err(Error::NoNode) => Ok(StateAccess::NoState),
                Err(Error::NoAuth) => Ok(StateAccess::Refused),
                Err(error) => Err(error),
            }
        });
        access.map_err(|error| Trouble::from(error).at(&self.place))
    }

    /// Returns the ACL entries, as `scheme:name`, that give users other than the scheduler's own
    /// access to the state.
    pub(crate) fn other_users(&self) -> BTreeSet<String> {
        self.lock()
            .map(|lock| lock.0.lock().other_users.clone())
            .unwrap_or_default()
    }

    pub(crate) fn credentials_problem(&self) -> Option<CredentialProblem> {
        let credentials = self.place.credentials.as_ref()?;
        if let Some(failure) = credentials.file.failure() {
            return Some(CredentialProblem::Unusable(failure));
        }
        let fingerprints = self.place.fingerprints();
        let mut standbys = self.standby_reports()?;
        // A standby that is still starting, or is older than 1.3.0, reports no secrets.
        // Ignore it unless the file has several lines.
        standbys.retain(|standby| fingerprints.len() > 1 || !standby.secrets.is_empty());
        StandbyReport::missing_secret_problem(
            &standbys,
            fingerprints.last()?,
            CREDENTIALS_OPTION,
        )
    }
}

/// Updates the ACLs in ZooKeeper whenever the credentials file changes, and records which other
/// users have access. Runs while the store is open.
pub(super) async fn sync_acls(location: ZooKeeperPlace, lock: Arc<Lock>) {
    let mut synced_lines = Arc::<Vec<CredentialLine>>::default();
    let mut changes = credential_file::Changes::subscribe();
    loop {
        let lines = location.lines();
        if lines != synced_lines && lock.is_leader() {
            match update_acls(&lock.client(), &location, &lines).await {
                Ok(true) => synced_lines = lines,
                Ok(false) => {}
                Err(Error::NoAuth) => {
                    warn!("cannot update the ACLs in ZooKeeper: {REFUSES}")
                }
                Err(error) => warn!(%error, "cannot update the ACLs in ZooKeeper"),
            }
        }
        if !synced_lines.is_empty()
            && let Ok(users) = within(other_users(&lock.client(), &location)).await
        {
            lock.0.lock().other_users = users;
        }
        changes.next_or_retry().await;
    }
}

/// Returns the user name in a `user:password` line, or in the `user:hash` ID of an ACL entry.
fn user_of(line: &str) -> &str {
    line.split_once(':').map_or(line, |(user, _)| user)
}

/// Returns every user name that the credentials file has or has had. The names are stored as the
/// data of the lock's parent node, since another scheduler may have to finish a password rotation.
async fn own_users(
    client: &Client,
    location: &ZooKeeperPlace,
) -> Result<BTreeSet<String>, Error> {
    let path = format!("{}/lock", location.path);
    let (data, _) = client.get_data(&path).await?;
    let stored: BTreeSet<String> = serde_json::from_slice(&data).unwrap_or_default();
    let mut users = stored.clone();
    users.extend(location.lines().iter().map(|line| user_of(line).to_owned()));
    if users != stored {
        client
            .set_data(&path, &serde_json::to_vec(&users).unwrap_or_default(), None)
            .await?;
    }
    Ok(users)
}

async fn other_users(
    client: &Client,
    location: &ZooKeeperPlace,
) -> Result<BTreeSet<String>, Error> {
    let own = own_users(client, location).await?;
    let records = format!("{}/{}", location.path, Table::Records.name());
    let mut others = BTreeSet::new();
    for path in [
        &location.path,
        &records,
        &format!("{records}/{}", super::super::STATE_KEY),
    ] {
        for entry in acl::read_acl(client, path).await? {
            others.extend(match (entry.scheme(), user_of(entry.id())) {
                ("world", _) => None,
                ("digest", user) => {
                    (!own.contains(user)).then(|| format!("digest:{user}"))
                }
                (scheme, _) => Some(format!("{scheme}:{}", entry.id())),
            });
        }
    }
    Ok(others)
}

/// Makes one pass over the store's nodes to bring their ACLs in line with the credentials `lines`.
/// Returns whether no further pass is needed. A node that is created during a pass is handled by
/// the next pass.
async fn update_acls(
    client: &Client,
    location: &ZooKeeperPlace,
    lines: &[CredentialLine],
) -> Result<bool, Error> {
    authenticate(client, location).await?;
    let desired_entries: Vec<Acl> =
        lines.iter().map(|line| full_access_entry(line)).collect();
    let users = within(own_users(client, location)).await?;
    let is_own_password_entry = |entry: &Acl| {
        entry.scheme() == "digest"
            && entry.permission() == Permission::ALL
            && users.contains(user_of(entry.id()))
    };
    let (mut is_settled, mut outdated) = (true, Vec::new());
    for path in acl::own_paths(client, location).await? {
        let mut entries = match within(acl::read_acl(client, &path)).await {
            Err(Error::NoNode) => continue,
            entries => entries?,
        };
        // Skip a node that `acl::restrict` could not restrict to the scheduler's users. `doctor`
        // reports it.
        if !entries.iter().any(is_own_password_entry) {
            continue;
        }
        let missing: Vec<Acl> = desired_entries
            .iter()
            .filter(|entry| !entries.contains(entry))
            .cloned()
            .collect();
        if !missing.is_empty() {
            entries.extend(missing);
            set_acl(client, &path, &entries).await?;
            is_settled = false;
        }
        if entries
            .iter()
            .any(|entry| is_own_password_entry(entry) && !desired_entries.contains(entry))
        {
            outdated.push((path, entries));
        }
    }
    if outdated.is_empty() {
        return Ok(is_settled);
    }
    let fingerprints = location.fingerprints();
    let has_a_line = |standby: &StandbyReport| {
        standby
            .secrets
            .iter()
            .any(|secret| fingerprints.contains(secret))
    };
    if !within(standbys::list(client, &location.path))
        .await?
        .iter()
        .all(has_a_line)
    {
        return Ok(false);
    }
    // Use a new session that has only the current lines, and let the server derive the ACL entries
    // from it. This locks nobody out even if the server uses another digest algorithm.
    let session = connect_as(location, lines).await?;
    let mut is_other_digest = false;
    for (path, mut entries) in outdated {
        entries.retain(|entry| !is_own_password_entry(entry));
        entries.push(Acl::new(Permission::ALL, AuthId::authed()));
        set_acl(&session, &path, &entries).await?;
        is_other_digest |= within(acl::read_acl(&session, &path))
            .await
            .is_ok_and(|entries| !entries.contains(&desired_entries[0]));
    }
    info!("ZooKeeper now refuses the passwords that {CREDENTIALS_OPTION} no longer has");
    Ok(is_other_digest)
}

async fn set_acl(client: &Client, path: &str, entries: &[Acl]) -> Result<(), Error> {
    match within(client.set_acl(path, entries, None)).await {
        Ok(_) | Err(Error::NoNode) => Ok(()),
        Err(error) => Err(error),
    }
}

/// Returns the ACL entry that gives all permissions to a `user:password` line. The hash is computed
/// as ZooKeeper's `DigestAuthenticationProvider` does by default.
fn full_access_entry(line: &str) -> Acl {
    let user = user_of(line);
    let hash = BASE64.encode(digest(&SHA1_FOR_LEGACY_USE_ONLY, line.as_bytes()));
    Acl::new(
        Permission::ALL,
        AuthId::new("digest", &format!("{user}:{hash}")),
    )
}
