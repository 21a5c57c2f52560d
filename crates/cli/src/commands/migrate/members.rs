//! Finds all voters of the source cluster, and compares the data of each with that of the reference
//! member, from which the snapshot is taken.

use std::collections::BTreeMap;

use etcd_admin::EtcdError;
use etcd_admin::member::{KvHash, Member};
use etcd_keys::migration::{MemberReading, MemberReport};

use super::MigrateArgs;
use super::source::Source;
use super::v2;
use crate::failure::Failure;
use crate::output::one_line;

/// How often a member is compared before a difference is reported. A short-lived lease or v2 key
/// that exists only between two reads looks like a difference.
const COMPARISON_ATTEMPTS: usize = 3;

pub(super) struct Members {
    /// The member from which the snapshot is taken, and with which the other members are compared.
    pub(super) reference: Source,
    reference_id: u64,
    pub(super) cluster_id: u64,
    pub(super) version: String,
    /// The URLs from `--from` that responded, by member ID.
    given_urls: BTreeMap<u64, Source>,
    /// The member names or IDs from `--skip-members`.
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
    /// Connects to the URLs in `--from`, and chooses as the reference member the first one that
    /// responds and is not skipped.
    pub(super) async fn find(args: &MigrateArgs) -> Result<Self, Failure> {
        let skipped = args
            .skip_members
            .as_deref()
            .into_iter()
            .flat_map(|names| names.split(','));
        let skipped: Vec<String> = skipped.map(|name| name.trim().to_owned()).collect();
        let (mut responsive, mut errors) = (Vec::new(), Vec::new());
        for source in Source::from_args(args)? {
            match async { Ok::<_, Failure>(source.connect().await?.status().await?) }
                .await
            {
                Ok(status) => responsive.push((source, status)),
                Err(error) => errors.push(error),
            }
        }
        let Some((first, cluster)) = responsive.first() else {
            return Err(errors
                .into_iter()
                .next()
                .unwrap_or(Failure::Usage("--from has no URL".to_owned())));
        };
        errors
            .iter()
            .for_each(|error| eprintln!("warning: {error}"));
        if responsive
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
        let (reference, status) = responsive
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
            given_urls: responsive
                .into_iter()
                .map(|(source, status)| (status.member_id, source))
                .collect(),
            skipped,
        })
    }

    /// Compares every voter that is not skipped with the reference member.
    ///
    /// `equal_revision` is a revision at which an earlier comparison found equal keys. If the
    /// source is still at that revision, the keys are not hashed again.
    pub(super) async fn compare(
        &self,
        args: &MigrateArgs,
        equal_revision: Option<i64>,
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
                let result =
                    Box::pin(self.compare_member(member, args, equal_revision)).await;
                report.add(
                    &label(member),
                    &reference,
                    result.map_err(|error| error.to_string()),
                );
            }
        }
        Ok(report)
    }

    /// Returns the first URL at which `member` itself responds. Its URL from `--from` is tried
    /// before its advertised client URLs.
    async fn find_url(&self, member: &Member) -> Result<Source, Failure> {
        // If the reference member uses TLS, skip http URLs, so that credentials are never sent in
        // plain text.
        let is_secure = self.reference.url().starts_with("https:");
        let advertised = member
            .client_urls
            .iter()
            .filter(|url| !is_secure || url.starts_with("https:"));
        let advertised = advertised.map(|url| self.reference.with_url(url.clone()));
        let mut error = Failure::NotDone("it advertises no usable client URL".to_owned());
        for source in self
            .given_urls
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
        equal_revision: Option<i64>,
    ) -> Result<Vec<String>, Failure> {
        let other = self.find_url(member).await?;
        let (mut differences, mut last_key_comparison) =
            (Vec::new(), equal_revision.map(|revision| (revision, true)));
        for _ in 0..COMPARISON_ATTEMPTS {
            let before = read_member(&self.reference, args).await?;
            let reading = read_member(&other, args).await?;
            let after = read_member(&self.reference, args).await?;
            differences = reading.differences(&before, &after, true);
            if differences.is_empty() {
                let has_same_keys = match last_key_comparison {
                    Some((revision, result)) if revision == before.revision => result,
                    _ => {
                        Box::pin(have_same_keys(
                            [&self.reference, &other],
                            before.revision,
                        ))
                        .await?
                    }
                };
                last_key_comparison = Some((before.revision, has_same_keys));
                differences = reading.differences(&before, &after, has_same_keys);
            }
            if differences.is_empty() {
                break;
            }
        }
        Ok(differences)
    }
}

async fn read_member(
    source: &Source,
    args: &MigrateArgs,
) -> Result<MemberReading, Failure> {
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
        // Before 3.5, etcd refuses to hash at the revision of the last compaction, even if that is
        // the newest revision. Revision 0 selects the newest.
        Err(EtcdError::Compacted) => member.hash_kv(0).await?,
        hash => hash?,
    })
}

/// Returns whether two members have the same keys at `revision`. etcd's hashes can also differ
/// during a compaction and between etcd versions, so a mismatch is confirmed by comparing
/// snapshots.
async fn have_same_keys(
    [one, other]: [&Source; 2],
    revision: i64,
) -> Result<bool, Failure> {
    let hashes = tokio::try_join!(hash(one, revision), hash(other, revision))?;
    if hashes.0 == hashes.1 {
        return Ok(true);
    }
    let (one, other) = (one.read_database().await?, other.read_database().await?);
    let revision = revision.max(one.compacted).max(other.compacted);
    let digest = one.digest(revision)?;
    Ok(digest.is_some() && digest == other.digest(revision)?)
}
