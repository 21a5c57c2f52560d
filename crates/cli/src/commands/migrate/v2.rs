//! Reads and copies the source cluster's v2 API keys, which etcd snapshots do not contain.

use std::collections::BTreeMap;
use std::time::Instant;

use etcd_admin::MemberClient;
use etcd_api::backups::V2Node;
use etcd_api::requests::restores::CreateV2Keys;
use etcd_keys::migration::Findings;
use serde::Deserialize;

use super::MigrateArgs;
use super::source::Source;
use crate::client::Client;
use crate::client::request::Request;
use crate::failure::Failure;

/// The most v2 keys that are copied in one batch. A batch is written as one transaction, so it must
/// stay within etcd's default limits.
const MAX_BATCH_KEYS: usize = 100;
const MAX_BATCH_BYTES: usize = 512 << 10;
const REQUEST_OVERHEAD_BYTES: usize = 128;

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct Node {
    key: String,
    value: Option<String>,
    ttl: Option<i64>,
    modified_index: u64,
    nodes: Vec<Node>,
}

#[derive(Deserialize)]
struct Tree {
    node: Node,
}

/// Where the source's v2 keys are copied to.
enum Destination {
    /// The source does not serve the v2 API, so there is nothing to copy.
    NotServed,
    Skipped,
    V2,
    V3Prefix(String),
}

/// The source's v2 keys, as they were read at one point in time.
pub(super) struct Keys {
    destination: Destination,
    /// All v2 keys and directories by path, so a directory sorts before its keys. Each node comes
    /// with the seconds until it or one of its parent directories expires.
    nodes: BTreeMap<String, (Node, Option<i64>)>,
    read_at: Instant,
}

impl Keys {
    pub(super) async fn read(
        source: &Source,
        args: &MigrateArgs,
    ) -> Result<Self, Failure> {
        let mut keys = Keys {
            destination: Destination::Skipped,
            nodes: BTreeMap::new(),
            read_at: Instant::now(),
        };
        if args.skip_v2 {
            return Ok(keys);
        }
        let Some(json) = source.v2_tree().await? else {
            if args.v2_prefix.is_some() {
                return Err(Failure::NotDone(format!(
                    "--v2-prefix is given, but {} serves no v2 API. Restart the source with --enable-v2, or leave out the flag",
                    source.url()
                )));
            }
            return Ok(Keys {
                destination: Destination::NotServed,
                ..keys
            });
        };
        let tree: Tree = serde_json::from_slice(&json).map_err(|error| {
            Failure::NotDone(format!("cannot parse the source's v2 keys: {error}"))
        })?;
        keys.destination = args.v2_prefix.as_deref().map_or(Destination::V2, |prefix| {
            Destination::V3Prefix(format!("{}/", prefix.trim_end_matches('/')))
        });
        keys.insert(tree.node.nodes, None);
        Ok(keys)
    }

    fn insert(&mut self, nodes: Vec<Node>, directory_ttl: Option<i64>) {
        for mut node in nodes {
            let lifetime = node.ttl.into_iter().chain(directory_ttl).min();
            self.insert(std::mem::take(&mut node.nodes), lifetime);
            self.nodes.insert(node.key.clone(), (node, lifetime));
        }
    }

    pub(super) fn count(&self) -> usize {
        self.nodes
            .values()
            .filter(|(node, _)| node.value.is_some())
            .count()
    }

    /// Returns a label for each v2 key, and a text that differs if its value or modification index
    /// differs.
    pub(super) fn fingerprints(self) -> impl Iterator<Item = (String, String)> {
        let nodes = self.nodes.into_iter();
        nodes.map(|(key, (node, _))| {
            (
                format!("{key} (v2)"),
                format!("{} {:?}", node.modified_index, node.value),
            )
        })
    }

    /// Returns each v2 key that will become a v3 key, with the number of bytes that it takes in a
    /// request.
    pub(super) fn v3_sizes(&self) -> impl Iterator<Item = (&str, u64)> {
        self.nodes.iter().filter_map(|(key, (node, _))| {
            let Destination::V3Prefix(prefix) = &self.destination else {
                return None;
            };
            // The key is counted twice, because the transaction contains it twice.
            let bytes = 2 * (prefix.len() + key.len())
                + node.value.as_ref()?.len()
                + REQUEST_OVERHEAD_BYTES;
            Some((key.as_str(), bytes as u64))
        })
    }

    /// Returns why the v2 keys cannot be copied to this service, or `None` if they can.
    pub(super) async fn obstacle(
        &self,
        source: &MemberClient,
        service_has_v2: bool,
    ) -> Result<Option<String>, Failure> {
        Ok(match &self.destination {
            _ if self.nodes.is_empty() => None,
            Destination::V2 if !service_has_v2 => Some("The source has v2 keys. Add --v2-prefix or --skip-v2, or with etcd 3.5 set etcd.enable_v2".to_owned()),
            Destination::V3Prefix(prefix) if source.has_key_with_prefix(prefix).await? => Some(format!("The source has v3 keys below {prefix}. Choose another --v2-prefix")),
            _ => None,
        })
    }

    fn remaining_ttl(&self, ttl: Option<i64>) -> Option<i64> {
        Some(ttl? - self.read_at.elapsed().as_secs().cast_signed())
    }

    pub(super) async fn copy(&self, client: &Client) -> Result<(), Failure> {
        let prefix = match &self.destination {
            Destination::V3Prefix(prefix) => Some(prefix),
            _ => None,
        };
        let mut nodes = self
            .nodes
            .values()
            .filter(|(_, lifetime)| {
                self.remaining_ttl(*lifetime)
                    .is_none_or(|seconds| seconds > 0)
            })
            .peekable();
        while nodes.peek().is_some() {
            let mut batch = Vec::new();
            let mut bytes = 0;
            while let Some((node, lifetime)) = nodes.next_if(|(node, _)| {
                bytes += node.key.len() + node.value.as_ref().map_or(0, String::len);
                batch.is_empty()
                    || batch.len() < MAX_BATCH_KEYS && bytes <= MAX_BATCH_BYTES
            }) {
                let ttl = self.remaining_ttl(if prefix.is_some() {
                    *lifetime
                } else {
                    node.ttl
                });
                batch.push(V2Node {
                    key: node.key.clone(),
                    value: node.value.clone(),
                    ttl: ttl.map(|seconds| seconds.max(1)),
                });
            }
            client
                .ask(
                    &Request::of(&CreateV2Keys {
                        prefix: prefix.map(ToString::to_string),
                    })
                    .with_body(serde_json::json!(batch)),
                )
                .await?;
        }
        Ok(())
    }

    /// Adds to `findings` each v2 key that was written or deleted between this read of the source
    /// and the `later` one.
    pub(super) fn add_changes(&self, later: &Keys, findings: &mut Findings) {
        let written = later.nodes.iter().filter(|(key, (node, _))| {
            self.nodes
                .get(*key)
                .is_none_or(|(before, _)| before.modified_index != node.modified_index)
        });
        // etcd rounds TTLs up, so a missing key that had one second left may have expired and does
        // not count as deleted.
        let deleted = self.nodes.iter().filter(|(key, (_, lifetime))| {
            !later.nodes.contains_key(*key)
                && self
                    .remaining_ttl(*lifetime)
                    .is_none_or(|seconds| seconds > 1)
        });
        written
            .chain(deleted)
            .for_each(|(key, _)| findings.add(format!("{key} (v2)")));
    }

    pub(super) fn describe(&self, service_has_v2: bool) -> String {
        let destination = match &self.destination {
            Destination::NotServed => return "none are served. Before 3.6, etcd may keep some until it runs with --enable-v2".to_owned(),
            Destination::Skipped => return "skipped".to_owned(),
            Destination::V2 if service_has_v2 => "to the v2 API".to_owned(),
            Destination::V2 => "and this service has no v2 API".to_owned(),
            Destination::V3Prefix(prefix) => format!("to v3 keys below {prefix}, without empty directories"),
        };
        format!(
            "{}, {destination}. Hidden keys (_NAME) cannot be listed, and are not copied",
            self.count()
        )
    }
}
