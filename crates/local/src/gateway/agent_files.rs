//! Emulates the files API of the Mesos agent on which Marathon ran the schedulers. The gateway
//! serves it only in strict mode.
//!
//! It enforces the rules of Mesos 1.11 (`src/files/files.cpp`):
//!
//! * Only sandboxes are attached. A path outside them gives 404, before any permission is checked.
//! * A link that leads out of a sandbox, and the download of a directory, give 400.
//! * A listing covers one directory, and a download ignores ranges.

use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::{Component, Path, PathBuf};
use std::sync::Arc;

use axum::body::Body;
use axum::extract::{Query, State};
use axum::http::{StatusCode, header};
use axum::response::IntoResponse;
use axum::routing::get;
use axum::{Json, Router};
use futures_util::stream;
use serde::Deserialize;
use serde_json::{Value, json};
use tokio::io::AsyncReadExt;

use crate::layout::Layout;

/// While a file of this name exists in the cluster's directory, the agent's `access_sandboxes` ACL
/// denies everyone.
const DENIAL_FILE: &str = "deny-sandbox-access";

#[derive(Deserialize)]
struct FileQuery {
    path: PathBuf,
}

pub(super) fn router(layout: Arc<Layout>) -> Router {
    Router::new()
        .route("/files/browse", get(browse))
        .route("/files/download", get(download))
        .with_state(layout)
}

fn resolve_sandbox_path(layout: &Layout, path: &Path) -> Result<PathBuf, StatusCode> {
    // A sandbox is `services/NAME/runs/PORT`.
    let is_sandbox = |directory: &&Path| {
        let below = directory
            .strip_prefix(layout.service_directory(""))
            .map(Path::components);
        let parts: Vec<Component<'_>> = below.into_iter().flatten().collect();
        matches!(parts[..], [Component::Normal(_), runs, Component::Normal(_)] if runs.as_os_str() == "runs")
    };
    let sandbox = path
        .ancestors()
        .find(is_sandbox)
        .and_then(|sandbox| sandbox.canonicalize().ok());
    let sandbox = sandbox.ok_or(StatusCode::NOT_FOUND)?;
    if layout.root().join(DENIAL_FILE).exists() {
        return Err(StatusCode::FORBIDDEN);
    }
    let real = path.canonicalize().map_err(|_| StatusCode::NOT_FOUND)?;
    if !real.starts_with(sandbox) {
        return Err(StatusCode::BAD_REQUEST);
    }
    Ok(real)
}

async fn browse(
    State(layout): State<Arc<Layout>>,
    Query(query): Query<FileQuery>,
) -> Result<Json<Vec<Value>>, StatusCode> {
    let mut entries = Vec::new();
    for entry in fs::read_dir(resolve_sandbox_path(&layout, &query.path)?)
        .into_iter()
        .flatten()
        .flatten()
    {
        let Ok(metadata) = fs::metadata(entry.path()) else {
            continue;
        };
        entries.push(json!({
            "path": query.path.join(entry.file_name()),
            "mode": if metadata.is_dir() { "drwx------" } else { "-rw-r--r--" },
            "size": metadata.len(),
            "nlink": metadata.nlink(),
            "mtime": metadata.mtime() as f64,
            "uid": "root",
            "gid": "root",
        }));
    }
    Ok(Json(entries))
}

async fn download(
    State(layout): State<Arc<Layout>>,
    Query(query): Query<FileQuery>,
) -> Result<impl IntoResponse, StatusCode> {
    let file = tokio::fs::File::open(resolve_sandbox_path(&layout, &query.path)?).await;
    let file = file.map_err(|_| StatusCode::NOT_FOUND)?;
    let metadata = file.metadata().await.map_err(|_| StatusCode::NOT_FOUND)?;
    if metadata.is_dir() {
        return Err(StatusCode::BAD_REQUEST);
    }
    let content = stream::try_unfold(file, async |mut file| {
        let mut piece = Vec::with_capacity(256 << 10);
        let length = file.read_buf(&mut piece).await?;
        std::io::Result::Ok((length > 0).then_some((piece, file)))
    });
    Ok((
        [(header::CONTENT_LENGTH, metadata.len())],
        Body::from_stream(content),
    ))
}
