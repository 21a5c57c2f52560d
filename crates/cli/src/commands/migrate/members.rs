//! Finds all voters of the source, and compares each with the one that gives the snapshot.

use std::collections::BTreeMap;

use etcd_admin::EtcdError;
use etcd_admin::member::{KvHash, Member};
use etcd_keys::migration::{MemberReading, MemberReport};

use super::MigrateArgs;
use super::source::Source;
use super::v2;
use crate::failure::Failure;
use crate::output::one_line;

/// A lease or v2 key that lives only between two readings looks like a difference.
const ATTEMPTS: usize = 3;

pub(super) struct Members {
    /// Gives the snapshot.
    pub(super) reference: Source,
    reference_id: u64,
    pub(super) cluster_id: u64,
    pub(super) version: String,
    /// The URLs of `--from` that have answered, by member ID.
    given: BTreeMap<u64, Source>,
    /// Names or IDs.
    skipped: Vec<String>,
}

fn label(member: &Member) -> String {
    if member.name.is_empty() {
        format!("{:x}", member.id)
    } else {
        one_line(&member.name)
    }
}

fn is_named(member: &Member, name: &str) -> bool {
    name == member.name || name == format!("{:x}", member.id)
}

impl Members {
    /// The reference is the first member of `--from` that answers and is not skipped.
    pub(super) async fn find(args: &MigrateArgs) -> Result<Self, Failure> {
        let skipped = args
            .skip_members
            .as_deref()
            .into_iter()
            .flat_map(|names| names.split(','));
        let skipped: Vec<String> = skipped.map(|name| name.trim().to_owned()).collect();
        let (mut answered, mut errors) = (Vec::new(), Vec::new());
        for source in Source::all(args)? {
            match async { Ok::<_, Failure>(source.connect().await?.status().await?) }
                .await
            {
                Ok(status) => answered.push((source, status)),
                Err(error) => errors.push(error),
            }
        }
        let Some((first, cluster)) = answered.first() else {
            return Err(errors
                .into_iter()
                .next()
                .unwrap_or(Failure::Usage("--from has no URL".to_owned())));
        };
        errors
            .iter()
            .for_each(|error| eprintln!("warning: {error}"));
        if answered
            .iter()
            .any(|(_, status)| status.cluster_id != cluster.cluster_id)
        {
            return Err(Failure::Usage(
                "--from names members of different clusters".to_owned(),
            ));
        }
        let list = first.connect().await?.members().await?;
        let mut skipped_ids = Vec::new();
        for name in &skipped {
            let member = list
                .iter()
                .find(|member| is_named(member, name))
                .ok_or_else(|| {
                    let names: Vec<_> = list.iter().map(label).collect();
                    Failure::Usage(format!(
                        "--skip-members: the source has no member {name}, but {}",
                        names.join(", ")
                    ))
                })?;
            skipped_ids.push(member.id);
        }
        let (reference, status) = answered
            .iter()
            .find(|(_, status)| !skipped_ids.contains(&status.member_id))
            .cloned()
            .ok_or_else(|| {
                Failure::Usage("--from must name a member that is not skipped".to_owned())
            })?;
        Ok(Members {
            reference,
            reference_id: status.member_id,
            cluster_id: status.cluster_id,
            version: status.version,
            given: answered
                .into_iter()
                .map(|(source, status)| (status.member_id, source))
                .collect(),
            skipped,
        })
    }

    /// Keys are not hashed again if they were equal at `equal_at`, and the source is still at that revision.
    pub(super) async fn compare(
        &self,
        args: &MigrateArgs,
        equal_at: Option<i64>,
    ) -> Result<MemberReport, Failure> {
        let mut voters = self.reference.connect().await?.members().await?;
        voters.retain(|member| !member.is_learner);
        voters.sort_by_key(label);
        let reference = voters.iter().find(|member| member.id == self.reference_id);
        let reference = reference.map_or_else(|| self.reference.url().to_owned(), label);
        let mut report = MemberReport::default();
        for member in &voters {
            if self.skipped.iter().any(|name| is_named(member, name)) {
                report.skipped.push(label(member));
            } else if member.id == self.reference_id {
                report.equal.push(label(member));
            } else {
                let result = Box::pin(self.compare_member(member, args, equal_at)).await;
                report.add(
                    &label(member),
                    &reference,
                    result.map_err(|error| error.to_string()),
                );
            }
        }
        Ok(report)
    }

    /// The first URL at which this very member answers.
    async fn reach(&self, member: &Member) -> Result<Source, Failure> {
        // Credentials must not go over a connection without TLS.
        let is_secure = self.reference.url().starts_with("https:");
        let advertised = member
            .client_urls
            .iter()
            .filter(|url| !is_secure || url.starts_with("https:"));
        let advertised = advertised.map(|url| self.reference.at(url.clone()));
        let mut error = Failure::NotDone("it advertises no usable client URL".to_owned());
        for source in self
            .given
            .get(&member.id)
            .cloned()
            .into_iter()
            .chain(advertised)
        {
            error = match async { Ok(source.connect().await?.status().await?) }.await {
                Ok(status) if status.member_id == member.id => return Ok(source),
                Ok(_) => Failure::NotDone(format!(
                    "another member answers at {}",
                    source.url()
                )),
                Err(error) => error,
            };
        }
        Err(error)
    }

    async fn compare_member(
        &self,
        member: &Member,
        args: &MigrateArgs,
        equal_at: Option<i64>,
    ) -> Result<Vec<String>, Failure> {
        let other = self.reach(member).await?;
        let (mut differences, mut compared) =
            (Vec::new(), equal_at.map(|revision| (revision, true)));
        for _ in 0..ATTEMPTS {
            let before = read(&self.reference, args).await?;
            let reading = read(&other, args).await?;
            let after = read(&self.reference, args).await?;
            differences = reading.differences(&before, &after, true);
            if differences.is_empty() {
                let has_same_keys = match compared {
                    Some((revision, result)) if revision == before.revision => result,
                    _ => {
                        Box::pin(have_same_keys(
                            [&self.reference, &other],
                            before.revision,
                        ))
                        .await?
                    }
                };
                compared = Some((before.revision, has_same_keys));
                differences = reading.differences(&before, &after, has_same_keys);
            }
            if differences.is_empty() {
                break;
            }
        }
        Ok(differences)
    }
}

async fn read(source: &Source, args: &MigrateArgs) -> Result<MemberReading, Failure> {
    let member = source.connect().await?;
    let revision = member.linearizable_read().await?;
    let mut entries: BTreeMap<_, _> = member.grants().await?.into_iter().collect();
    let leases = member.lease_ids().await?.into_iter();
    entries.extend(leases.map(|id| (format!("lease {id:x}"), String::new())));
    entries.extend(v2::Keys::read(source, args).await?.fingerprints());
    Ok(MemberReading { revision, entries })
}

async fn hash(source: &Source, revision: i64) -> Result<KvHash, Failure> {
    let member = source.connect().await?;
    Ok(match member.hash_kv(revision).await {
        // Before 3.5, etcd refuses the revision of the last compaction even if it is the newest.
        Err(EtcdError::Compacted) => member.hash_kv(0).await?,
        hash => hash?,
    })
}

/// Hashes also differ during a compaction and between versions of etcd, so snapshots confirm a difference.
async fn have_same_keys(
    [one, other]: [&Source; 2],
    revision: i64,
) -> Result<bool, Failure> {
    let hashes = tokio::try_join!(hash(one, revision), hash(other, revision))?;
    if hashes.0 == hashes.1 {
        return Ok(true);
    }
    let (one, other) = (one.read().await?, other.read().await?);
    let revision = revision.max(one.compacted).max(other.compacted);
    let digest = one.digest(revision)?;
    Ok(digest.is_some() && digest == other.digest(revision)?)
}
