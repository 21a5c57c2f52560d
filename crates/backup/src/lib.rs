//! Backups in a store, such as a directory or an S3 bucket.
//!
//! | question | file |
//! |---|---|
//! | what can be restored, advised and deleted? | `catalog.rs` |
//! | what is in an archive? | `archive.rs` |
//! | how is a snapshot unpacked, also one of other tools? | `unpacking.rs` |
//! | what is known of a backup? | `manifest.rs` |
//! | where does it lie, and when does it exist? | `store.rs`, `writing.rs` |
//! | how do compressing, hashing and storing overlap? | `writing.rs`, `writing/stage.rs` |
//! | how is a store opened, and what is tried again? | `connecting.rs` |
//! | how is it sent over a slow line? | `sending.rs` |
//! | which settings does a store take? | `settings.rs` |
//! | which servers are trusted? | `ca_bundle.rs` |
//! | what does a store say when it fails? | `place.rs` |
//! | how are WebDAV and others reached? | `rclone.rs` |
//! | how is an earlier scheduler's sandbox read and copied? | `sandbox.rs`, `store/copying.rs` |
//! | where are pins? | `store/pins.rs` |
//! | how is it encrypted? | `encryption.rs` |
//! | is it worse than the one before? | `doubt.rs` |
//! | which backups are deleted? | `retention.rs` |
//! | where are the segments of a continuous backup? | `store/segments.rs` |
//! | what do they cover, and which are needed? | `timeline.rs` |
//! | which backup is newer? | `order.rs` |
//!
//! This crate knows neither Mesos nor etcd.

pub mod archive;
mod ca_bundle;
pub mod catalog;
pub mod checked_stream;
mod connecting;
pub mod doubt;
mod encryption;
mod gzip;
pub mod manifest;
pub mod order;
mod place;
mod rclone;
pub mod retention;
mod s3_checksum;
pub mod sandbox;
mod sending;
pub mod settings;
pub mod store;
pub mod timeline;
pub mod trusted_certificates;
pub mod unpacking;
mod utc;
mod writing;

pub use doubt::Doubt;
pub use encryption::generate_key;
pub use manifest::{Content, Manifest};
pub use retention::Keep;
pub use store::{ManifestCache, Store, StoreError};
pub use writing::Writing;
