//! `/v1/endpoints`: where clients reach the cluster.

use std::collections::BTreeMap;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// `GET /v1/endpoints/api`. Answered with 404 until the cluster has formed, so
/// that nobody writes to a cluster whose bootstrap may still be abandoned.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Endpoint {
    /// `host:port` of every voter, in the order of the pods.
    pub address: Vec<String>,
    /// The same by the names that DC/OS' DNS gives to tasks.
    pub dns: Vec<String>,
    /// The same by the names that Mesos-DNS gives to tasks. They stay when members move.
    #[serde(default)]
    pub mesos_dns: Vec<String>,
    /// One name for all of them, by DC/OS' layer-4 load balancer.
    pub vip: String,
}

/// A member for Prometheus, in the form of its `http_sd_configs`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct ScrapeTarget {
    /// `host:port` of the member.
    pub targets: Vec<String>,
    /// The pod and its service, and how to ask: `__scheme__`.
    pub labels: BTreeMap<String, String>,
}
