//! Accepts connections, with TLS if the settings ask for it.

mod agreements;
mod app;
mod call;
mod guard;
mod imports;
mod lists;
mod openapi;
mod parameters;
mod records;
mod replies;
mod routes;
mod sign_in;
mod sign_out;
mod transfers;
mod writes;

use std::panic::resume_unwind;
use std::sync::Arc;
use std::time::Duration;

use axum::Router;
use consortium_api::WriteTimeout;
use consortium_api::access::Tls;
use consortium_keyfiles::pem;
use hyper::server::conn::http1;
use hyper_util::rt::{TokioIo, TokioTimer};
use hyper_util::service::TowerToHyperService;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{Notify, Semaphore, watch};
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

use self::app::App;
pub use self::routes::openapi;
use crate::access::provider::Provider;
use crate::config::TlsFiles;
use crate::desk::{Desk, Setup, StartError};
use crate::health::Health;
use crate::mail;

/// Further connections wait in the kernel's queue. This leaves room below the usual limit of 1,024
/// open files.
const CONNECTIONS_MAX: usize = 768;
/// How long a connection may wait for a request, and a response for its reader.
const IDLE_TIME_MAX: Duration = Duration::from_secs(75);
const HANDSHAKE_TIME_MAX: Duration = Duration::from_secs(10);
const HEADER_BYTES_MAX: usize = 64 << 10;
/// The most files that are in memory at once, each of up to 64 MiB.
const TRANSFERS_MAX: usize = 4;
/// How often the certificate is read again, and the provider is checked.
const UPKEEP_INTERVAL: Duration = Duration::from_secs(60);
/// A failed sign-in or a logout brings the next check forward. Strangers can cause these, so only
/// this far.
const UPKEEP_INTERVAL_MIN: Duration = Duration::from_secs(5);
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);

/// A desk that has its port, and is ready to serve.
pub struct Server {
    app: Arc<App>,
    listener: TcpListener,
    tls: watch::Sender<Option<Arc<Tls>>>,
}

impl Server {
    /// Opens the desk's files, reads the rulebook and binds the port.
    ///
    /// # Errors
    ///
    /// Fails if any of that does, or if the key is not a named client.
    pub async fn bind(setup: Setup) -> Result<Self, StartError> {
        let dir = setup.dir.clone();
        let tls = setup.config.tls.as_ref().map(read_tls).transpose()?;
        let desk = Desk::open(setup).await?;

        let wanted = desk.config.listen;
        let failed = |error| StartError::Listen(wanted, error);
        let listener = TcpListener::bind(wanted).await.map_err(failed)?;
        let origin = desk
            .config
            .origin_at(listener.local_addr().map_err(failed)?);
        let saved = desk.files.save_address(&origin);
        saved.map_err(|error| StartError::file(&dir, error))?;

        let callback = format!("{origin}{}", sign_in::CALLBACK);
        let provider = desk.config.provider.clone();
        let provider = provider.map(|config| Provider::new(config, callback, &desk.files));
        let app = App {
            provider: provider
                .transpose()
                .map_err(|error| StartError::file(&dir, error))?,
            desk: Arc::new(desk),
            health: Health::new(),
            origin,
            provider_news: Notify::new(),
            transfers: Arc::new(Semaphore::new(TRANSFERS_MAX)),
            imports: Default::default(),
        };
        Ok(Self {
            app: Arc::new(app),
            listener,
            tls: watch::Sender::new(tls),
        })
    }

    /// Returns the address at which people reach the desk.
    pub fn url(&self) -> &str {
        &self.app.origin
    }

    /// Returns the name of the desk's key, such as `hospital/desk`.
    pub fn signer(&self) -> &str {
        &self.app.desk.signer
    }

    /// Serves until the future is dropped, which is as safe as a crash.
    pub async fn run(&self) -> ! {
        let desk = Arc::clone(&self.app.desk);
        let mut follower = JoinSet::new();
        follower.spawn(async move { desk.mirror.keep_current(&desk).await });
        let desk = Arc::clone(&self.app.desk);
        follower.spawn(async move { desk.mirror.keep_checking(&desk.client).await });

        tokio::select! {
            never = self.accept() => never,
            never = self.app.health.keep_probing(&self.app.desk) => never,
            never = self.app.health.keep_reviewing(&self.app.desk) => never,
            never = self.app.desk.log.keep_moving() => never,
            never = self.app.desk.keep_confirming_writes() => never,
            never = self.app.desk.keep_purging_drafts() => never,
            never = self.app.desk.keep_erasing() => never,
            never = self.app.desk.keep_settling_drafts() => never,
            never = mail::keep_sending(&self.app.desk, &self.app.health, self.url()) => never,
            never = self.keep_up() => never,
            Some(Err(error)) = follower.join_next() => resume_unwind(error.into_panic()),
        }
    }

    pub(crate) fn desk(&self) -> &Desk {
        &self.app.desk
    }

    async fn accept(&self) -> ! {
        let router = routes::router(Arc::clone(&self.app));
        let mut open = JoinSet::new();
        loop {
            while open.try_join_next().is_some() {}
            if open.len() >= CONNECTIONS_MAX {
                open.join_next().await;
            }

            match self.listener.accept().await {
                Ok((socket, _)) => {
                    open.spawn(connection(
                        socket,
                        self.tls.borrow().clone(),
                        router.clone(),
                    ));
                }
                Err(error) => {
                    tracing::warn!(%error, "cannot accept a connection");
                    sleep(ACCEPT_PAUSE).await;
                }
            }
        }
    }

    async fn keep_up(&self) -> ! {
        let app = &self.app;
        loop {
            match app.desk.config.tls.as_ref().map(read_tls) {
                Some(Ok(tls)) => drop(self.tls.send_replace(Some(tls))),
                Some(Err(error)) => tracing::warn!(%error, "cannot renew the certificate"),
                None => {}
            }
            let renewal = self
                .tls
                .borrow()
                .as_ref()
                .map(|tls| tls.info().renewal_time());
            app.health.readings().certificate_renewal = renewal;

            if let Some(provider) = &app.provider {
                let outcome = provider.check().await;
                if let Err(reason) = &outcome {
                    tracing::warn!(reason, "the provider is unavailable");
                }
                app.health.readings().is_provider_down = outcome.is_err();
            }

            sleep(UPKEEP_INTERVAL_MIN).await;
            let rest = UPKEEP_INTERVAL - UPKEEP_INTERVAL_MIN;
            timeout(rest, app.provider_news.notified()).await.ok();
        }
    }
}

fn read_tls(files: &TlsFiles) -> Result<Arc<Tls>, StartError> {
    let read = |path| pem::read_file(path).map_err(|error| StartError::file(path, error));
    let tls = Tls::from_pem(&read(&files.certificate)?, &read(&files.key)?, None);
    let tls = tls.map_err(|error| StartError::file(&files.certificate, error))?;
    Ok(Arc::new(tls))
}

async fn connection(socket: TcpStream, tls: Option<Arc<Tls>>, router: Router) {
    socket.set_nodelay(true).ok();
    let socket = WriteTimeout::new(socket, IDLE_TIME_MAX);
    let Some(tls) = tls else {
        return serve(socket, router).await;
    };

    if let Ok(Ok(stream)) = timeout(HANDSHAKE_TIME_MAX, tls.acceptor().accept(socket)).await {
        serve(stream, router).await;
    }
}

async fn serve(stream: impl AsyncRead + AsyncWrite + Unpin, router: Router) {
    let served = http1::Builder::new()
        .timer(TokioTimer::new())
        .header_read_timeout(IDLE_TIME_MAX)
        .max_header_size(HEADER_BYTES_MAX)
        .serve_connection(TokioIo::new(stream), TowerToHyperService::new(router))
        .await;
    if let Err(error) = served {
        tracing::debug!(%error, "a connection has ended");
    }
}
