//! Gets certificates for etcd, and renews them. etcd reads the files at each handshake, so
//! new certificates need no restart.

use std::fs::{self, File};
use std::io::{self, Write};
use std::os::fd::{AsRawFd, OwnedFd};
use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use etcd_launch::certificates::{
    CERTIFICATE_DIRECTORY, CertificateRequest, Certificates, SchedulerMessage,
};
use etcd_launch::{ExecutorMessage, FORMAT, LaunchSpec, write_private};
use rcgen::{CertificateParams, KeyPair};
use rustix::fs::{MemfdFlags, memfd_create};
use tokio::sync::mpsc;
use tracing::{info, warn};

use crate::process::etcd_arguments::{CA_FILE, PEER_CA_FILE};

/// What may have signed the certificate that the member shows to clients.
pub(crate) const SERVER_CA_FILE: &str = "server-ca.crt";

/// The certificate for calls to etcd.
pub(crate) const CLIENT_FILE: &str = "client.crt";

/// The scheduler answers within milliseconds, unless it is away.
const ASK_AGAIN_AFTER: Duration =
    Duration::from_millis(if cfg!(test) { 50 } else { 5000 });

/// Clocks are set by small steps all the time.
const CLOCK_STEPS: Duration = Duration::from_secs(60);
const LOOK_AT_CLOCK_EVERY: Duration = Duration::from_secs(60);

/// A job that cleans the agent's work directory may delete the files.
const CHECK_FILES_EVERY: Duration =
    Duration::from_millis(if cfg!(test) { 20 } else { 2000 });

/// How long to wait before the clock is looked at again. `None` if certificates have to be renewed
/// now. They are not valid yet if a clock that was ahead has been corrected.
fn pause(made: SystemTime, renew_after: Duration, now: SystemTime) -> Option<Duration> {
    let age = match now.duration_since(made) {
        Ok(age) => age,
        Err(back) if back.duration() > CLOCK_STEPS => return None,
        Err(_) => Duration::ZERO,
    };
    let left = renew_after.checked_sub(age).filter(|it| !it.is_zero());
    left.map(|left| left.min(LOOK_AT_CLOCK_EVERY))
}

/// The key of a member, and where its certificates go.
pub(crate) struct Keeper {
    request: CertificateRequest,
    to_scheduler: mpsc::Sender<Vec<u8>>,
    from_scheduler: mpsc::Receiver<SchedulerMessage>,
    files: Files,
}

/// What the directory has to contain.
struct Files {
    directory: PathBuf,
    key_pem: String,
    /// The key is in memory as long as this is open.
    key_in_memory: Option<(OwnedFd, PathBuf)>,
    certificates: Option<Certificates>,
}

impl Files {
    /// Writes the files that differ from what they should be. Returns whether there were any.
    fn write(&self) -> io::Result<bool> {
        let differs = |path: &Path, text: &str| {
            !fs::read(path).is_ok_and(|found| found == text.as_bytes())
        };
        fs::create_dir_all(&self.directory)?;
        let mut has_written = false;
        for file in ["server.key", "peer.key"] {
            let path = self.directory.join(file);
            if !differs(&path, &self.key_pem) {
                continue;
            }
            has_written = true;
            match &self.key_in_memory {
                Some((_, memory)) => {
                    let _ = fs::remove_file(&path);
                    symlink(memory, path)?;
                }
                None => write_private(&path, self.key_pem.as_bytes())?,
            }
        }
        let Some(certificates) = &self.certificates else {
            return Ok(has_written);
        };
        let of_clients = &certificates.client_authority;
        let of_server = certificates.server_authority.as_ref();
        for (file, text) in [
            (CA_FILE, of_clients),
            (SERVER_CA_FILE, of_server.unwrap_or(of_clients)),
            (PEER_CA_FILE, &certificates.peer_authority),
            ("peer.crt", &certificates.peer),
            ("server.crt", &certificates.server),
            (CLIENT_FILE, &certificates.client),
        ] {
            let path = self.directory.join(file);
            if differs(&path, text) {
                has_written = true;
                write_private(&path, text.as_bytes())?;
            }
        }
        Ok(has_written)
    }

    fn restore(&self) {
        match self.write() {
            Ok(false) => {}
            Ok(true) => {
                warn!("certificate files were deleted or changed, and are written again")
            }
            Err(error) => warn!(%error, "cannot write the certificates"),
        }
    }
}

impl Keeper {
    /// Makes a new key: in memory, or in the sandbox if the agent does not allow that.
    ///
    /// # Errors
    ///
    /// When the key cannot be made or written.
    pub(crate) fn new(
        spec: &LaunchSpec,
        sandbox: &Path,
        to_scheduler: mpsc::Sender<Vec<u8>>,
        from_scheduler: mpsc::Receiver<SchedulerMessage>,
    ) -> anyhow::Result<Self> {
        let key = KeyPair::generate()?;
        let key_pem = key.serialize_pem();
        let files = Files {
            directory: sandbox.join(CERTIFICATE_DIRECTORY),
            key_in_memory: in_memory(key_pem.as_bytes()),
            key_pem,
            certificates: None,
        };
        files.write()?;
        let mut names = CertificateParams::new([spec.pod.task_name()])?;
        // The CA of DC/OS would copy a common name into the client port's certificate, which must have none.
        names.distinguished_name = rcgen::DistinguishedName::new();
        let request = CertificateRequest {
            format: FORMAT,
            pod: spec.pod,
            generation: spec.generation,
            now_ms: 0,
            signing_request: names.serialize_request(&key)?.pem()?,
        };
        Ok(Keeper {
            request,
            to_scheduler,
            from_scheduler,
            files,
        })
    }

    /// The request, with the present time.
    fn request(&self) -> Vec<u8> {
        let since_1970 = SystemTime::now()
            .duration_since(UNIX_EPOCH)
            .unwrap_or_default();
        let request = ExecutorMessage::Certificate(CertificateRequest {
            now_ms: u64::try_from(since_1970.as_millis()).unwrap_or_default(),
            ..self.request.clone()
        });
        // This is plain data, so creating the JSON cannot fail.
        serde_json::to_vec(&request).unwrap_or_default()
    }

    /// Asks until there are new certificates. Returns when they have to be renewed.
    pub(crate) async fn renew(&mut self) -> Duration {
        // A late answer to an earlier request is as old as that request.
        while self.from_scheduler.try_recv().is_ok() {}
        loop {
            // A full channel has this request already.
            let _ = self.to_scheduler.try_send(self.request());
            let answer = self.from_scheduler.recv();
            let answer = tokio::time::timeout(ASK_AGAIN_AFTER, answer).await;
            let Ok(Some(SchedulerMessage::Certificates(certificates))) = answer else {
                self.files.restore();
                continue;
            };
            let renew_after = Duration::from_secs(certificates.renew_after_s);
            self.files.certificates = Some(certificates);
            match self.files.write() {
                Ok(_) => {
                    info!("etcd has new certificates");
                    return renew_after;
                }
                Err(error) => {
                    warn!(%error, "cannot write the certificates");
                    tokio::time::sleep(ASK_AGAIN_AFTER).await;
                }
            }
        }
    }

    /// Renews the certificates in time, or when the scheduler says so, and never returns.
    pub(crate) async fn keep(mut self, mut renew_after: Duration) {
        loop {
            let is_told = async {
                let is_request =
                    |it: &_| matches!(it, SchedulerMessage::RenewCertificates);
                while !self
                    .from_scheduler
                    .recv()
                    .await
                    .as_ref()
                    .is_some_and(is_request)
                {}
            };
            let made = SystemTime::now();
            let is_time = async {
                while let Some(pause) = pause(made, renew_after, SystemTime::now()) {
                    tokio::time::sleep(pause.min(CHECK_FILES_EVERY)).await;
                    self.files.restore();
                }
            };
            tokio::select! {
                () = is_told => {}
                () = is_time => {}
            }
            renew_after = self.renew().await;
        }
    }
}

/// A file in memory that ends with this process, and its name for others of the same user.
fn in_memory(text: &[u8]) -> Option<(OwnedFd, PathBuf)> {
    let memory = memfd_create("etcd-key", MemfdFlags::CLOEXEC).ok()?;
    let mut file = File::from(memory);
    file.write_all(text).ok()?;
    let path = format!("/proc/{}/fd/{}", std::process::id(), file.as_raw_fd());
    let reads = fs::read(&path).is_ok_and(|read| read == text);
    reads.then(|| (file.into(), path.into()))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::process::etcd_arguments::tests::spec;

    #[test]
    fn certificates_are_renewed_in_time_and_when_the_clock_goes_back() {
        let (day, minute) = (Duration::from_secs(86_400), Duration::from_secs(60));
        let made = UNIX_EPOCH + 100 * day;
        for (now, expected) in [
            (made, Some(minute)),
            (made + 59 * day - minute / 2, Some(minute / 2)),
            (made + 59 * day, None),
            (made - minute, Some(minute)),
            (made - 2 * minute, None),
        ] {
            assert_eq!(pause(made, 59 * day, now), expected, "{now:?}");
        }
    }

    #[tokio::test]
    async fn certificates_are_asked_for_again_and_renewed() {
        let sandbox = tempfile::tempdir().unwrap();
        let (to_scheduler, mut requests) = mpsc::channel(1);
        let (sender, answers) = mpsc::channel(1);
        let mut keeper =
            Keeper::new(&spec(), sandbox.path(), to_scheduler, answers).unwrap();
        let certificates = |number: u32| {
            SchedulerMessage::Certificates(Certificates {
                format: FORMAT,
                server: format!("server {number}"),
                client: String::new(),
                client_authority: String::new(),
                server_authority: None,
                peer: String::new(),
                peer_authority: String::new(),
                renew_after_s: 1,
            })
        };
        let directory = sandbox.path().join(CERTIFICATE_DIRECTORY);
        let read = |file: &str| fs::read_to_string(directory.join(file)).unwrap();
        let scheduler = async {
            requests.recv().await.unwrap();
            requests.recv().await.expect("it asks again");
            sender.send(certificates(1)).await.unwrap();
        };
        let (after, ()) = tokio::join!(keeper.renew(), scheduler);
        let (key, started) = (read("server.key"), tokio::time::Instant::now());
        let file = directory.join("server.key");
        assert!(fs::read_link(file).is_ok(), "the key is on a disk");
        assert_eq!(read("server.crt"), "server 1");
        sender.send(certificates(0)).await.unwrap();
        let renewed = async {
            fs::remove_file(directory.join("server.crt")).unwrap();
            requests.recv().await.unwrap();
            assert!(started.elapsed() >= after);
            assert_eq!(read("server.crt"), "server 1", "a late answer counts");
            sender.send(certificates(2)).await.unwrap();
            while read("server.crt") != "server 2" {
                tokio::time::sleep(Duration::from_millis(1)).await;
                assert!(started.elapsed() < 2 * after);
            }
            let told = tokio::time::Instant::now();
            sender
                .send(SchedulerMessage::RenewCertificates)
                .await
                .unwrap();
            requests.recv().await.unwrap();
            assert!(told.elapsed() < after, "it waits although it was told");
            assert_eq!(read("server.key"), key);

            // Also while the scheduler does not answer.
            fs::remove_dir_all(&directory).unwrap();
            while !directory.join(CLIENT_FILE).exists() {
                tokio::time::sleep(Duration::from_millis(1)).await;
                assert!(told.elapsed() < 10 * after, "the files stay lost");
            }
            assert_eq!(
                (read("server.key"), read("server.crt")),
                (key.clone(), "server 2".into())
            );
        };
        tokio::select! {
            () = keeper.keep(after) => unreachable!(),
            () = renewed => {}
        }
    }
}
