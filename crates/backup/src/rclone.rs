//! A store behind the program `rclone`, for all that `object_store` does not know: WebDAV, SFTP and
//! many more. Each call runs `rclone` once.
//!
//! Only what backups need is there.

use std::fmt::{self, Debug, Display};
use std::io;
use std::process::Stdio;
use std::time::{Duration, UNIX_EPOCH};

use async_trait::async_trait;
use bytes::Bytes;
use futures_util::stream::{self, BoxStream};
use futures_util::{FutureExt, StreamExt, TryStreamExt};
use object_store::path::Path;
use object_store::{
    CopyOptions, Error, GetOptions, GetRange, GetResult, GetResultPayload, ListResult,
    MultipartUpload, ObjectMeta, ObjectStore, PutMultipartOptions, PutOptions,
    PutPayload, PutResult, Result, UploadPart,
};
use serde::Deserialize;
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::process::{Child, ChildStdin, Command};
use tokio::sync::{mpsc, oneshot};
use tokio::task::JoinHandle;
use tokio::time::timeout;

use crate::StoreError;
use crate::settings::Settings;

/// What the URL of such a store begins with. The rest has `rclone`'s own form: `remote:path`.
pub(crate) const SCHEME: &str = "rclone://";

/// The setting with the path of the program, if it is not in `PATH`.
const PROGRAM: &str = "RCLONE";

/// `rclone` ends with these codes where a folder or a file is missing.
const NOT_FOUND: [i32; 2] = [3, 4];

/// For the removal of what an aborted upload has written. The cancellation of a backup waits for it.
const CLEANUP_TIMEOUT: Duration = Duration::from_secs(10);

/// How much is read at a time.
const PIECE: usize = 64 << 10;

/// A folder of a remote.
#[derive(Clone)]
pub(crate) struct Rclone {
    folder: String,
    /// Variables such as `RCLONE_CONFIG_NAS_TYPE`.
    settings: Settings,
}

impl Display for Rclone {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{SCHEME}{}", self.folder)
    }
}

/// The settings have passwords.
impl Debug for Rclone {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        Display::fmt(self, f)
    }
}

fn failed(why: impl Into<Box<dyn std::error::Error + Send + Sync>>) -> Error {
    Error::Generic {
        store: "rclone",
        source: why.into(),
    }
}

fn not_started(why: io::Error) -> Error {
    match why.kind() {
        io::ErrorKind::NotFound => failed("the rclone binary is not installed"),
        _ => failed(why),
    }
}

fn not_implemented(operation: &str) -> Error {
    Error::NotImplemented {
        operation: operation.to_owned(),
        implementer: "rclone".to_owned(),
    }
}

/// Waits for the end of `rclone`, and says why it failed.
async fn ended(child: &mut Child, path: &str) -> Result<()> {
    let mut said = String::new();
    if let Some(mut stderr) = child.stderr.take() {
        // What it says is only for people.
        let _ = stderr.read_to_string(&mut said).await;
    }
    let status = child.wait().await.map_err(failed)?;
    if status.success() {
        return Ok(());
    }
    let last = said.lines().rfind(|line| !line.trim().is_empty());
    let mut why = last.unwrap_or("rclone failed without output").to_owned();
    if why.contains("is it obscured") {
        let what =
            "rclone cannot read the password. Write what `rclone obscure` prints for it";
        why = what.to_owned();
    }
    match status.code().is_some_and(|code| NOT_FOUND.contains(&code)) {
        true => Err(Error::NotFound {
            path: path.to_owned(),
            source: why.into(),
        }),
        false => Err(failed(why)),
    }
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Listed {
    path: String,
    size: u64,
    mod_time: jiff::Timestamp,
}

impl Listed {
    fn meta(&self, location: Path) -> ObjectMeta {
        let since_1970 =
            Duration::try_from(self.mod_time.as_duration()).unwrap_or_default();
        ObjectMeta {
            location,
            last_modified: (UNIX_EPOCH + since_1970).into(),
            size: self.size,
            e_tag: None,
            version: None,
        }
    }
}

impl Rclone {
    /// For example `nas:backups`. Without a remote, `rclone` would write to our own disk.
    pub(crate) fn new(folder: &str, settings: Settings) -> Result<Self, StoreError> {
        let remote = folder.split_once(':').map(|(remote, _)| remote);
        if remote.is_none_or(|it| it.is_empty() || it.contains([',', '/'])) {
            let (remote, rest) = folder.split_once('/').unwrap_or((folder, ""));
            let proposal = match remote.contains([':', ',']) {
                true => "nas:FOLDER".to_owned(),
                false => format!("{remote}:{rest}"),
            };
            return Err(StoreError::Url(format!(
                "the URL must name a remote, for example {SCHEME}{proposal}. The settings of the \
                 remote belong to the credentials"
            )));
        }
        Ok(Rclone {
            folder: folder.trim_end_matches('/').to_owned(),
            settings,
        })
    }

    fn start(&self, arguments: &[&str], path: &Path) -> Result<(Child, String)> {
        let is_remote = self.folder.ends_with(':');
        let slash = if is_remote { "" } else { "/" };
        let place = format!("{}{slash}{path}", self.folder);
        let program = self.settings.iter().find(|(name, _)| name == PROGRAM);
        let program = program.map_or("rclone", |(_, path)| path.as_str());
        let child = Command::new(program)
            .args(arguments)
            // No `--quiet`: from 1.68 on, the final error is a notice, which that flag hides.
            .args(["--", &place])
            .envs(self.settings.iter().cloned())
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped())
            .kill_on_drop(true)
            .spawn();
        Ok((child.map_err(not_started)?, place))
    }

    /// What `rclone` prints.
    async fn ask(&self, arguments: &[&str], path: &Path) -> Result<Vec<u8>> {
        let (mut child, place) = self.start(arguments, path)?;
        let mut text = Vec::new();
        if let Some(mut stdout) = child.stdout.take() {
            stdout.read_to_end(&mut text).await.map_err(failed)?;
        }
        ended(&mut child, &place).await?;
        Ok(text)
    }

    /// The files below a folder, as `rclone` finds them. It prints each in a line of its own.
    fn found(&self, folder: &Path) -> Result<BoxStream<'static, Result<ObjectMeta>>> {
        let arguments = ["lsjson", "--recursive", "--files-only"];
        let (mut child, place) = self.start(&arguments, folder)?;
        let stdout = child.stdout.take().ok_or_else(|| failed("no pipe"))?;
        let begin = Some((BufReader::new(stdout).lines(), child));
        let lines = stream::try_unfold(begin, move |reading| {
            let place = place.clone();
            async move {
                let Some((mut lines, mut child)) = reading else {
                    return Ok(None);
                };
                if let Some(line) = lines.next_line().await.map_err(failed)? {
                    return Ok(Some((line, Some((lines, child)))));
                }
                match ended(&mut child, &place).await {
                    Ok(()) | Err(Error::NotFound { .. }) => Ok(None),
                    Err(why) => Err(why),
                }
            }
        });
        let folder = folder.clone();
        let files = lines.try_filter_map(move |line| {
            let file = line.trim_matches(['[', ']', ',', ' ']);
            let file = (!file.is_empty()).then(|| serde_json::from_str::<Listed>(file));
            let file = file.transpose().map_err(failed);
            let meta = file.map(|file| {
                let file = file?;
                let parts = Path::from(file.path.as_str());
                let location = folder.parts().chain(parts.parts()).collect();
                Some(file.meta(location))
            });
            std::future::ready(meta)
        });
        Ok(files.boxed())
    }

    /// From a listing of its folder, since `lsjson --stat` takes a missing file in a bucket for a directory.
    async fn metadata(&self, location: &Path) -> Result<ObjectMeta> {
        let folder = location.parent().unwrap_or_default();
        let files: Vec<ObjectMeta> = self.found(&folder)?.try_collect().await?;
        let file = files.into_iter().find(|file| file.location == *location);
        file.ok_or_else(|| Error::NotFound {
            path: location.to_string(),
            source: "no such file".into(),
        })
    }

    /// The folders two levels below `root`. Unlike a listing of files, this needs no request for each of them.
    pub(crate) async fn subfolders(&self, root: &Path) -> Result<Vec<Path>> {
        let arguments = ["lsf", "--recursive", "--dirs-only", "--max-depth=2"];
        let text = self.ask(&arguments, root).await?;
        let text = String::from_utf8_lossy(&text);
        let folders = text.lines().filter_map(|line| {
            let (parent, name) = line.trim_end_matches('/').split_once('/')?;
            Some(root.clone().join(parent).join(name))
        });
        Ok(folders.collect())
    }

    /// Fails unless the folder is empty.
    pub(crate) async fn remove_folder(&self, folder: &Path) -> Result<()> {
        self.ask(&["rmdir"], folder).await.map(drop)
    }

    async fn delete_file(&self, path: &Path) -> Result<()> {
        match self.ask(&["deletefile"], path).await {
            Ok(_) => Ok(()),
            Err(error @ Error::NotFound { .. }) => Err(error),
            // Before 1.62, the exit code does not tell a missing file from other failures.
            Err(error) => match self.metadata(path).await {
                Err(missing @ Error::NotFound { .. }) => Err(missing),
                _ => Err(error),
            },
        }
    }

    fn upload(&self, path: &Path, on_failure: OnFailure) -> Result<Upload> {
        let (mut child, place) = self.start(&["rcat"], path)?;
        let mut stdin = Some(child.stdin.take().ok_or_else(|| failed("no pipe"))?);
        let (pieces, coming) = mpsc::unbounded_channel::<Piece>();
        let (cancel, cancelled) = oneshot::channel();
        let (this, path) = (self.clone(), path.clone());
        let writing = tokio::spawn(async move {
            let result = tokio::select! {
                biased;
                _ = cancelled => Err(has_ended()),
                result = feed(&mut child, &mut stdin, coming, &place) => result,
            };
            if result.is_err() {
                // Its input is still open, since at the end of that it would store half a file.
                let _ = child.kill().await;
                if on_failure == OnFailure::Delete {
                    let _ = timeout(CLEANUP_TIMEOUT, this.delete_file(&path)).await;
                }
            }
            result
        });
        Ok(Upload {
            cancel: Some(cancel),
            pieces: Some(pieces),
            writing: Some(writing),
        })
    }
}

/// What becomes of the file of an upload that fails or is aborted. On SFTP, FTP, SMB and local disks, `rcat` writes under
/// the final name.
#[derive(Clone, Copy, PartialEq)]
enum OnFailure {
    Delete,
    /// For a file that is overwritten, such as a manifest: its earlier version may still be intact.
    Keep,
}

/// Writes all pieces to `rcat`, closes its input, and waits for its end.
async fn feed(
    child: &mut Child,
    stdin: &mut Option<ChildStdin>,
    mut pieces: mpsc::UnboundedReceiver<Piece>,
    place: &str,
) -> Result<()> {
    let input = stdin.as_mut().ok_or_else(has_ended)?;
    while let Some((piece, written)) = pieces.recv().await {
        for bytes in piece {
            if input.write_all(&bytes).await.is_err() {
                // The end says why.
                let why = ended(child, place).await.err();
                let _ = written.send(Err(why.unwrap_or_else(has_ended)));
                return Err(has_ended());
            }
        }
        // Nobody waits for it if the upload was given up.
        let _ = written.send(Ok(()));
    }
    *stdin = None;
    ended(child, place).await
}

fn has_ended() -> Error {
    failed("rclone has exited")
}

/// A part of a file, and who waits until it is written.
type Piece = (PutPayload, oneshot::Sender<Result<()>>);

/// A file that is being written.
#[derive(Debug)]
struct Upload {
    /// Dropping it aborts the upload. It must be dropped before `pieces`, whose end completes the file.
    cancel: Option<oneshot::Sender<()>>,
    pieces: Option<mpsc::UnboundedSender<Piece>>,
    writing: Option<JoinHandle<Result<()>>>,
}

#[async_trait]
impl MultipartUpload for Upload {
    fn put_part(&mut self, data: PutPayload) -> UploadPart {
        let (written, waits) = oneshot::channel();
        let sent = self
            .pieces
            .as_ref()
            .map(|pieces| pieces.send((data, written)));
        async move {
            match sent {
                Some(Ok(())) => waits.await.map_err(|_| has_ended())?,
                _ => Err(has_ended()),
            }
        }
        .boxed()
    }

    async fn complete(&mut self) -> Result<PutResult> {
        self.pieces = None;
        let writing = self.writing.take().ok_or_else(has_ended)?;
        writing.await.map_err(failed)??;
        Ok(done())
    }

    /// Kills `rclone`, and deletes what it has written.
    async fn abort(&mut self) -> Result<()> {
        self.cancel = None;
        if let Some(writing) = self.writing.take() {
            let _ = writing.await;
        }
        Ok(())
    }
}

fn done() -> PutResult {
    PutResult {
        e_tag: None,
        version: None,
        extensions: Default::default(),
    }
}

#[async_trait]
impl ObjectStore for Rclone {
    async fn put_opts(
        &self,
        location: &Path,
        payload: PutPayload,
        _: PutOptions,
    ) -> Result<PutResult> {
        let mut upload = self.upload(location, OnFailure::Keep)?;
        upload.put_part(payload).await?;
        upload.complete().await
    }

    async fn put_multipart_opts(
        &self,
        location: &Path,
        _: PutMultipartOptions,
    ) -> Result<Box<dyn MultipartUpload>> {
        Ok(Box::new(self.upload(location, OnFailure::Delete)?))
    }

    async fn get_opts(&self, location: &Path, options: GetOptions) -> Result<GetResult> {
        if options.head {
            return Ok(GetResult {
                payload: GetResultPayload::Stream(stream::empty().boxed()),
                range: 0..0,
                meta: self.metadata(location).await?,
                attributes: Default::default(),
                extensions: Default::default(),
            });
        }
        let from = match options.range {
            None => 0,
            Some(GetRange::Offset(from)) => from,
            Some(_) => return Err(not_implemented("the middle of a file")),
        };
        let offset = format!("--offset={from}");
        let (mut child, place) = self.start(&["cat", &offset], location)?;
        let stdout = child.stdout.take().ok_or_else(|| failed("no pipe"))?;
        let pieces = stream::try_unfold(Some((stdout, child)), move |reading| {
            let place = place.clone();
            async move {
                let Some((mut stdout, mut child)) = reading else {
                    return Ok(None);
                };
                let mut piece = vec![0; PIECE];
                let length = stdout.read(&mut piece).await.map_err(failed)?;
                piece.truncate(length);
                if length > 0 {
                    return Ok(Some((Bytes::from(piece), Some((stdout, child)))));
                }
                ended(&mut child, &place).await?;
                Ok(Some((Bytes::new(), None)))
            }
        });
        // Nobody here needs to know more. To ask for it would cost a second process.
        let meta = ObjectMeta {
            location: location.clone(),
            last_modified: Default::default(),
            size: from,
            e_tag: None,
            version: None,
        };
        Ok(GetResult {
            payload: GetResultPayload::Stream(pieces.boxed()),
            range: from..from,
            meta,
            attributes: Default::default(),
            extensions: Default::default(),
        })
    }

    fn delete_stream(
        &self,
        locations: BoxStream<'static, Result<Path>>,
    ) -> BoxStream<'static, Result<Path>> {
        let this = self.clone();
        let delete = move |path: Path| {
            let this = this.clone();
            async move {
                this.delete_file(&path).await?;
                Ok(path)
            }
        };
        locations.and_then(delete).boxed()
    }

    fn list(&self, prefix: Option<&Path>) -> BoxStream<'static, Result<ObjectMeta>> {
        match self.found(&prefix.cloned().unwrap_or_default()) {
            Ok(files) => files,
            Err(why) => stream::iter([Err(why)]).boxed(),
        }
    }

    async fn list_with_delimiter(&self, _: Option<&Path>) -> Result<ListResult> {
        Err(not_implemented("one folder"))
    }

    async fn copy_opts(&self, _: &Path, _: &Path, _: CopyOptions) -> Result<()> {
        Err(not_implemented("copies"))
    }
}
