//! The strict mode of the gateway, in which tests run it.
//!
//! `make up` is friendlier than DC/OS: it refuses wrong options early, routes at once, and keeps
//! the scheduler's files. Each of those kindnesses has hidden a fault, so tests switch them off.
//! `docs/development/testing.md` lists the differences.

use std::fs;
use std::io::ErrorKind;
use std::net::SocketAddr;
use std::time::Duration;

use anyhow::Result;
use serde::{Deserialize, Serialize};

use crate::error::OrCannot;
use crate::layout::Layout;

/// How old Admin Router's routes are at least. They get twice as old; on DC/OS, 25 s.
pub(super) const ROUTE_AGE: Duration = Duration::from_millis(1500);

/// Marathon's default is 15 s. As on DC/OS, a route can be there before the first health check.
pub(super) const HEALTH_CHECK_DELAY: Duration = Duration::from_secs(6);

const FILE: &str = "strict.json";

/// What the strict mode needs beyond `make up`.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(crate) struct Strict {
    /// The server that takes the place of `master.mesos:2181`.
    pub(crate) zookeeper: SocketAddr,
}

impl Strict {
    /// Returns `None` for the directory of an ordinary `make up`.
    pub(crate) fn read(layout: &Layout) -> Result<Option<Self>> {
        let file = layout.root().join(FILE);
        match fs::read(&file) {
            Ok(text) => Ok(Some(serde_json::from_slice(&text)?)),
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
            Err(error) => Err(error).or_cannot("read", &file),
        }
    }

    /// Makes every later gateway in this directory strict.
    pub(crate) fn write(self, layout: &Layout) -> Result<()> {
        layout.write_private(&layout.root().join(FILE), &serde_json::to_string(&self)?)
    }
}
