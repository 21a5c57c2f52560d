//! Exposes the backups in the Mesos sandbox of an earlier scheduler as a read-only store. The
//! scheduler supplies the function that downloads the files.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use std::{fmt, io};

use async_trait::async_trait;
use bytes::Bytes;
use futures_util::stream::{self, BoxStream};
use futures_util::{StreamExt, TryStreamExt};
use object_store::path::Path;
use object_store::{
    CopyOptions, Error, GetOptions, GetResult, GetResultPayload, ListResult,
    MultipartUpload, ObjectMeta, ObjectStore, PutMultipartOptions, PutOptions,
    PutPayload, PutResult, Result,
};
use tokio::time::Instant;

use crate::store::MANIFEST;

/// The URL scheme of a store in an earlier scheduler's sandbox. The agent's host name and the
/// directory follow it.
pub const SANDBOX_SCHEME: &str = "sandbox://";

/// A function that streams the content of a file, given its path relative to the store's directory.
pub type Download =
    Arc<dyn Fn(&str) -> BoxStream<'static, io::Result<Bytes>> + Send + Sync>;

/// The backup files in the sandbox of an earlier scheduler. They do not change, because that
/// scheduler has exited.
#[derive(Clone)]
pub struct SandboxFiles {
    sizes: Arc<BTreeMap<Path, u64>>,
    download: Download,
}

impl SandboxFiles {
    /// `sizes` lists each file with its path relative to the store's directory, and its size in
    /// bytes.
    pub fn new(
        sizes: impl IntoIterator<Item = (String, u64)>,
        download: Download,
    ) -> Self {
        // Skip unfinished uploads. On a disk, `object_store` gives them a suffix with `#`, and
        // omits them from its own listings.
        let finished = sizes.into_iter().filter(|(path, _)| !path.contains('#'));
        let sizes =
            finished.filter_map(|(path, size)| Some((Path::parse(path).ok()?, size)));
        SandboxFiles {
            sizes: Arc::new(sizes.collect()),
            download,
        }
    }

    /// Hides each backup whose manifest cannot be downloaded, because one such manifest would fail
    /// the listing of all backups. Returns the paths of those manifests with their errors. Once
    /// `time_limit` has elapsed, the remaining manifests are not checked.
    pub async fn remove_unreadable_backups(
        &mut self,
        time_limit: Duration,
    ) -> Vec<(String, io::Error)> {
        let started = Instant::now();
        let mut unreadable = Vec::new();
        for path in Arc::clone(&self.sizes).keys() {
            if path.filename() != Some(MANIFEST) || started.elapsed() > time_limit {
                continue;
            }
            let download = (self.download)(path.as_ref());
            if let Err(error) = download.try_for_each(async |_| Ok(())).await {
                self.remove_backup(path.as_ref().rsplit('/').nth(1).unwrap_or_default());
                unreadable.push((path.to_string(), error));
            }
        }
        unreadable
    }

    /// Hides the files of a backup.
    pub fn remove_backup(&mut self, id: &str) {
        Arc::make_mut(&mut self.sizes)
            .retain(|path, _| path.as_ref().rsplit('/').nth(1) != Some(id));
    }
}

fn metadata(path: &Path, size: u64) -> ObjectMeta {
    ObjectMeta {
        location: path.clone(),
        last_modified: Default::default(),
        size,
        e_tag: None,
        version: None,
    }
}

/// Wraps an error as a generic store error. It must never be `NotFound`, which would mark the
/// backup as damaged: Mesos may have garbage-collected the sandbox after the backup was fetched.
fn store_error(source: impl Into<Box<dyn std::error::Error + Send + Sync>>) -> Error {
    Error::Generic {
        store: "sandbox",
        source: source.into(),
    }
}

fn read_only_error() -> Error {
    store_error(
        "the backup is still in an earlier scheduler's sandbox, which cannot be changed",
    )
}

impl fmt::Debug for SandboxFiles {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, formatter)
    }
}

impl fmt::Display for SandboxFiles {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "a sandbox with {} files", self.sizes.len())
    }
}

#[async_trait]
impl ObjectStore for SandboxFiles {
    async fn get_opts(&self, path: &Path, options: GetOptions) -> Result<GetResult> {
        let Some(&size) = self.sizes.get(path) else {
            return Err(Error::NotFound {
                path: path.to_string(),
                source: "it is not listed".into(),
            });
        };
        if options.range.is_some() {
            return Err(store_error("agents send only whole files"));
        }
        let content = if options.head {
            stream::empty().boxed()
        } else {
            (self.download)(path.as_ref()).map_err(store_error).boxed()
        };
        Ok(GetResult {
            payload: GetResultPayload::Stream(content),
            meta: metadata(path, size),
            range: 0..size,
            attributes: Default::default(),
            extensions: Default::default(),
        })
    }

    fn list(&self, prefix: Option<&Path>) -> BoxStream<'static, Result<ObjectMeta>> {
        let below = self
            .sizes
            .iter()
            .filter(|(path, _)| prefix.is_none_or(|prefix| path.prefix_matches(prefix)));
        let files: Vec<_> = below
            .map(|(path, size)| Ok(metadata(path, *size)))
            .collect();
        stream::iter(files).boxed()
    }

    async fn list_with_delimiter(&self, _: Option<&Path>) -> Result<ListResult> {
        Err(store_error("only whole listings are supported"))
    }

    async fn put_opts(
        &self,
        _: &Path,
        _: PutPayload,
        _: PutOptions,
    ) -> Result<PutResult> {
        Err(read_only_error())
    }

    async fn put_multipart_opts(
        &self,
        _: &Path,
        _: PutMultipartOptions,
    ) -> Result<Box<dyn MultipartUpload>> {
        Err(read_only_error())
    }

    fn delete_stream(
        &self,
        paths: BoxStream<'static, Result<Path>>,
    ) -> BoxStream<'static, Result<Path>> {
        paths.map(|_| Err(read_only_error())).boxed()
    }

    async fn copy_opts(&self, _: &Path, _: &Path, _: CopyOptions) -> Result<()> {
        Err(read_only_error())
    }
}
