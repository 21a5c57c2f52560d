//! The scheduler's listening sockets: the API for operators, and the port from which agents fetch
//! binaries.

use std::net::SocketAddr;
use std::sync::Arc;

use etcd_config::Options;
use tokio::net::TcpListener;
use tokio::sync::watch;

use super::{StartError, stopped};
use crate::api::state_copies::StateControllers;
use crate::controllers::certificates::api_tls::Tls;
use crate::http::{self, ApiState};

/// The scheduler's listening sockets, with their URLs.
pub(super) struct Listeners {
    api: TcpListener,
    pub(super) tls: Option<Arc<Tls>>,
    /// The plain HTTP listener from which agents fetch binaries. `None` if the API has no TLS, in
    /// which case agents use the API's listener.
    binaries_listener: Option<TcpListener>,
    /// The base URL from which agents fetch binaries.
    base_url: String,
    /// The URL of the API and the web UI.
    pub(super) web_url: String,
}

impl Listeners {
    pub(super) async fn open(
        options: &Options,
        tls: Option<Arc<Tls>>,
    ) -> Result<Self, StartError> {
        let scheduler = &options.scheduler;
        let (api, address) = listen(scheduler.listen).await?;
        let Some(tls) = tls else {
            let base_url = scheduler.advertised_url(address);
            return Ok(Listeners {
                api,
                tls: None,
                binaries_listener: None,
                web_url: base_url.clone(),
                base_url,
            });
        };
        let configured = scheduler.programs_listen.as_ref();
        let configured = configured.and_then(|address| address.parse().ok());
        let any_port = SocketAddr::new(address.ip(), 0);
        let (binaries_listener, binaries_address) =
            listen(configured.unwrap_or(any_port)).await?;
        let base_url = scheduler.advertised_url(binaries_address);
        Ok(Listeners {
            api,
            tls: Some(tls),
            binaries_listener: Some(binaries_listener),
            web_url: https_url(&base_url, address.port()),
            base_url,
        })
    }

    /// Serves `router` instead of the API at the API's address, until the future is dropped.
    pub(super) async fn serve_router(self, router: axum::Router) {
        // Close the port for binaries, so that agents do not hang on a port that nobody serves.
        drop(self.binaries_listener);
        http::server::serve(self.api, router, self.tls, std::future::pending()).await;
    }

    /// Returns the scheduler's URL for agents, including the public key with which snapshots are
    /// requested.
    pub(super) fn url_for_agents(&self, api: &ApiState) -> String {
        api.artifacts.key.add_to(&self.base_url)
    }

    /// Serves the API and the binaries until `shutdown` is signalled.
    pub(super) async fn serve(
        self,
        api: ApiState,
        state_controllers: StateControllers,
        shutdown: watch::Receiver<bool>,
    ) -> Result<(), StartError> {
        let address = api.options.scheduler.listen;
        let router = http::router(api.clone()).layer(axum::Extension(state_controllers));
        let server = http::serve_api(
            self.api,
            Arc::clone(&api.access),
            router,
            self.tls,
            stopped(shutdown),
        );
        let served = match self.binaries_listener {
            Some(listener) => tokio::select! {
                served = server => served,
                () = http::serve_programs(listener, api) => unreachable!("it serves until it is dropped"),
            },
            None => server.await,
        };
        served.map_err(|source| StartError::Listen { address, source })
    }
}

pub(super) fn load_api_tls(options: &Options) -> Result<Option<Tls>, StartError> {
    let scheduler = &options.scheduler;
    let (Some(certificate), Some(key)) = (&scheduler.tls_certificate, &scheduler.tls_key)
    else {
        return Ok(None);
    };
    Ok(Some(Tls::new(
        certificate,
        key,
        scheduler.client_ca.as_deref(),
    )?))
}

/// Returns an HTTPS URL with the host of `url` and the given port.
fn https_url(url: &str, port: u16) -> String {
    let host = reqwest::Url::parse(url).ok();
    let host = host.as_ref().and_then(reqwest::Url::host_str);
    format!("https://{}:{port}", host.unwrap_or_default())
}

async fn listen(address: SocketAddr) -> Result<(TcpListener, SocketAddr), StartError> {
    let listen_error = |source| StartError::Listen { address, source };
    let listener = TcpListener::bind(address).await.map_err(listen_error)?;
    let bound = listener.local_addr().map_err(listen_error)?;
    Ok((listener, bound))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Mesos and DC/OS link to the web UI at `web_url`, so its scheme must match the API's.
    #[tokio::test]
    async fn the_page_has_tls_if_the_api_has() {
        let directory = tempfile::tempdir().unwrap();
        let self_signed =
            rcgen::generate_simple_self_signed(["localhost".to_owned()]).unwrap();
        let mut options = Options::default();
        let scheduler = &mut options.scheduler;
        scheduler.listen = "127.0.0.1:0".parse().unwrap();
        let listeners =
            Listeners::open(&options, load_api_tls(&options).unwrap().map(Arc::new))
                .await
                .unwrap();
        assert_eq!(listeners.web_url, listeners.base_url);
        assert!(
            listeners.web_url.starts_with("http://"),
            "{}",
            listeners.web_url
        );

        let files = [
            self_signed.cert.pem(),
            self_signed.signing_key.serialize_pem(),
        ];
        let [certificate, key] =
            ["certificate", "key"].map(|it| directory.path().join(it));
        for (file, text) in [&certificate, &key].into_iter().zip(files) {
            std::fs::write(file, text).unwrap();
        }
        options.scheduler.tls_certificate = Some(certificate);
        options.scheduler.tls_key = Some(key);
        let listeners =
            Listeners::open(&options, load_api_tls(&options).unwrap().map(Arc::new))
                .await
                .unwrap();
        let port = listeners.api.local_addr().unwrap().port();
        assert_eq!(listeners.web_url, format!("https://127.0.0.1:{port}"));
        assert!(
            listeners.base_url.starts_with("http://"),
            "{}",
            listeners.base_url
        );
    }
}
