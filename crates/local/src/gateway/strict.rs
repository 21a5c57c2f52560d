//! The gateway's strict mode, which tests use.
//!
//! `make up` is more forgiving than DC/OS: it rejects invalid options early, updates routes
//! immediately, and keeps the scheduler's files. Each of these conveniences has hidden a bug, so
//! strict mode turns them off. `docs/development/testing.md` lists the differences.

use std::fs;
use std::io::ErrorKind;
use std::net::SocketAddr;
use std::time::Duration;

use anyhow::Result;
use serde::{Deserialize, Serialize};

use crate::error::OrCannot;
use crate::layout::Layout;

/// The minimum age of the emulated Admin Router's cached routes. They are used until they are twice
/// as old. On DC/OS, routes can be up to 25 s old.
pub(super) const ROUTE_REFRESH_DELAY: Duration = Duration::from_millis(1500);

/// The delay before a scheduler's first health check. Marathon's default is 15 s. As on DC/OS, a
/// route can exist before that check.
pub(super) const HEALTH_CHECK_DELAY: Duration = Duration::from_secs(6);

const SETTINGS_FILE: &str = "strict.json";

/// The settings of the gateway's strict mode.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(crate) struct StrictSettings {
    /// The ZooKeeper server that replaces `master.mesos:2181`.
    pub(crate) zookeeper: SocketAddr,
}

impl StrictSettings {
    /// Reads the strict mode settings from a cluster's directory. Returns `None` for an ordinary
    /// `make up`, which has none.
    pub(crate) fn read(layout: &Layout) -> Result<Option<Self>> {
        let file = layout.root().join(SETTINGS_FILE);
        match fs::read(&file) {
            Ok(text) => Ok(Some(serde_json::from_slice(&text)?)),
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
            Err(error) => Err(error).or_cannot("read", &file),
        }
    }

    /// Stores these settings, so that every gateway later started in this directory runs in strict
    /// mode.
    pub(crate) fn write(self, layout: &Layout) -> Result<()> {
        layout.write_private(
            &layout.root().join(SETTINGS_FILE),
            &serde_json::to_string(&self)?,
        )
    }
}
