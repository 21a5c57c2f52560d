//! An etcd that only this executor can reach. It looks into data, or finishes it.

use std::net::TcpListener;
use std::path::Path;
use std::time::Duration;

use anyhow::anyhow;

use super::error::JobError;
use crate::process::etcd_process::{EtcdEnd, EtcdProcess};
use crate::process::notify_socket::NotifySocket;

const LOOK_AGAIN: Duration = Duration::from_millis(100);
const READY_WITHIN: Duration = Duration::from_secs(1800);
const ANSWERS_WITHIN: Duration = Duration::from_secs(10);
/// etcd notifies as soon as it serves. A program that wraps it may never do so.
const NOTIFIES_WITHIN: Duration = Duration::from_secs(10);

/// Another process can take a free port before etcd binds it.
const PORT_ATTEMPTS: u32 = 3;
/// How Go words `EADDRINUSE`. etcd binds its ports before it opens its data.
const PORT_IN_USE: &str = "address already in use";

/// An etcd on loopback ports. It is the only member of its cluster.
pub(crate) struct LoneEtcd {
    pub(crate) process: EtcdProcess,
    pub(crate) url: String,
    notify_socket: Option<NotifySocket>,
}

impl LoneEtcd {
    /// Starts etcd on data that is there, and returns it with its newest revision once it has applied its WAL up to
    /// the index `end`. The arguments say where the data is, and whose.
    ///
    /// Must be awaited on the main thread, see [`crate::etcd_process`].
    pub(crate) async fn start(
        programs: &Path,
        arguments: &[String],
        sandbox: &Path,
        end: u64,
    ) -> Result<(Self, i64), JobError> {
        let mut attempt = 1;
        loop {
            let mut etcd = Self::spawn(programs, arguments.to_vec(), sandbox)?;
            match etcd.ready(end).await {
                Err(error) if attempt < PORT_ATTEMPTS && is_port_taken(&error) => {
                    attempt += 1
                }
                ready => return Ok((etcd, ready?)),
            }
        }
    }

    fn spawn(
        programs: &Path,
        mut arguments: Vec<String>,
        sandbox: &Path,
    ) -> std::io::Result<Self> {
        let port = TcpListener::bind("127.0.0.1:0")?.local_addr()?.port();
        let url = format!("http://127.0.0.1:{port}");
        arguments.extend([
            format!("--listen-client-urls={url}"),
            format!("--advertise-client-urls={url}"),
            "--listen-peer-urls=http://127.0.0.1:0".to_owned(),
        ]);
        let notify_socket = NotifySocket::bind(port)
            .inspect_err(|error| tracing::warn!(%error, "cannot bind the socket for etcd's readiness notification"))
            .ok();
        let program = programs.join("etcd");
        let process = EtcdProcess::start_notifying(
            &program,
            &arguments,
            sandbox,
            notify_socket.as_ref(),
        )?;
        Ok(LoneEtcd {
            process,
            url,
            notify_socket,
        })
    }

    /// Sends SIGTERM once etcd handles it, so that it commits its database, and waits for its end.
    /// Without a notification, etcd gets [`NOTIFIES_WITHIN`] to install its handler.
    pub(crate) async fn stop(&mut self) -> EtcdEnd {
        match &self.notify_socket {
            Some(socket) => {
                if let Err(error) = socket.wait_until_ready(NOTIFIES_WITHIN).await {
                    tracing::warn!(%error, "the temporary etcd sent no readiness notification; stopping it anyway");
                }
            }
            None => tokio::time::sleep(NOTIFIES_WITHIN).await,
        }
        self.process.terminate();
        self.process.ended().await
    }

    /// Waits until etcd has applied its whole log, which ends at this index or later, and returns the
    /// newest revision. A large log takes its time.
    async fn ready(&mut self, end: u64) -> Result<i64, JobError> {
        let url = format!("{}/metrics", self.url);
        let client = etcd_resolver::http_client().timeout(ANSWERS_WITHIN);
        // It listens on loopback, without TLS. The agent may have a proxy, or no authorities.
        let client = client.no_proxy().tls_certs_only([]).build();
        let client = client.map_err(anyhow::Error::from)?;
        let revision = Box::pin(async {
            loop {
                if let Ok(answer) = client.get(&url).send().await
                    && let Ok(metrics) = answer.text().await
                    && let Some(revision) = revision_at_end(&metrics, end)
                {
                    return revision;
                }
                tokio::time::sleep(LOOK_AGAIN).await;
            }
        });
        tokio::select! {
            revision = revision => Ok(revision),
            () = tokio::time::sleep(READY_WITHIN) => {
                Err(anyhow!("etcd was not ready within {READY_WITHIN:?}").into())
            }
            end = self.process.ended() => {
                Err(JobError::Exited("etcd", end.exit, self.process.cause.clone().into()))
            }
        }
    }
}

fn is_port_taken(error: &JobError) -> bool {
    matches!(error, JobError::Exited(.., cause) if cause.quote().contains(PORT_IN_USE))
}

/// The newest revision, if everything is applied. etcd's metrics need no password, whoever its users
/// are. A request for the status does.
fn revision_at_end(metrics: &str, end: u64) -> Option<i64> {
    let value = |name: &str| {
        let mut lines = metrics.lines();
        let value = lines.find_map(|line| line.strip_prefix(name)?.strip_prefix(' '));
        value?.parse::<f64>().ok()
    };
    let leads = value("etcd_server_has_leader")? > 0.0;
    let applied = value("etcd_server_proposals_applied_total")?;
    let committed = value("etcd_server_proposals_committed_total")?;
    let revision = value("etcd_debugging_mvcc_current_revision")?;
    #[expect(
        clippy::cast_precision_loss,
        clippy::cast_possible_truncation,
        reason = "no cluster comes near to 2^53"
    )]
    (leads && applied >= committed.max(end as f64)).then_some(revision as i64)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::log::entry::Entry;

    #[test]
    fn only_a_taken_port_is_retried() {
        for (error, is_retried) in [
            (
                "listen tcp 127.0.0.1:36857: bind: address already in use",
                true,
            ),
            ("invalid database", false),
        ] {
            let line = format!(
                r#"{{"level":"fatal","msg":"discovery failed","error":"{error}"}}"#
            );
            let exit =
                JobError::Exited("etcd", String::new(), Entry::parse(&line).into());
            assert_eq!(is_port_taken(&exit), is_retried, "{error}");
        }
    }

    #[test]
    fn the_whole_log_is_applied() {
        let metrics = |leads: u8, applied: u64, committed: u64| {
            format!(
                "# HELP etcd_server_has_leader Whether or not a leader exists.\n\
                 etcd_server_has_leader {leads}\n\
                 etcd_server_proposals_applied_total {applied}\n\
                 etcd_server_proposals_committed_total {committed}\n\
                 etcd_debugging_mvcc_current_revision 1.000000007e+09\n"
            )
        };
        assert_eq!(revision_at_end(&metrics(1, 9, 9), 9), Some(1_000_000_007));
        assert_eq!(revision_at_end(&metrics(0, 9, 9), 9), None);
        assert_eq!(revision_at_end(&metrics(1, 8, 9), 0), None);
        assert_eq!(revision_at_end(&metrics(1, 8, 8), 9), None);
        assert_eq!(revision_at_end("", 0), None);
    }
}
