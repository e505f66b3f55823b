//! Sends requests with reqwest and our TLS settings. It follows no redirect and repeats no request.

use std::error::Error;
use std::sync::Arc;
use std::time::Duration;
use std::{fmt, io};

use hyper::{Request, Response, Uri};
use reqwest::{Body, ClientBuilder, redirect, retry};
use rustls::ClientConfig;

use crate::connector::{CONNECT_TIMEOUT, Connector, DIRECT, firewall_advice};
use crate::errors::{cause, causes, root_cause};
use crate::proxy::{Proxy, Proxying};

/// A pool of connections.
#[derive(Clone)]
pub struct Client {
    pool: reqwest::Client,
    proxying: Proxying,
    /// An invalid proxy fails only the requests that might need it.
    proxy: Arc<Result<Option<Proxy>, String>>,
    connector: Connector,
}

/// A request that got no response. The message omits the URL, which can have a secret.
#[derive(Debug, thiserror::Error)]
#[error("{} ({route})", root_cause(&**.inner))]
pub struct RequestError {
    /// The error of the HTTP library, or the reason why it was not called.
    pub inner: Box<dyn Error + Send + Sync>,
    /// Whether no connection was established, so that the server has not seen the request.
    pub is_connect: bool,
    /// Names the proxy and the TLS settings that were used.
    pub route: String,
}

/// Returns the options for a client that reuses a connection until it has been unused for
/// `idle_max`. The caller may change the time limits.
pub fn options(idle_max: Duration) -> ClientBuilder {
    let options = ClientBuilder::new().connect_timeout(CONNECT_TIMEOUT);
    if idle_max.is_zero() {
        return options.pool_max_idle_per_host(0);
    }
    options.pool_idle_timeout(idle_max)
}

impl Client {
    /// Creates a client with the given [`options`].
    pub fn new(connector: Connector, proxying: Proxying, options: ClientBuilder) -> Self {
        let variable = |name: &str| Some(std::env::var_os(name)?.to_string_lossy().into_owned());
        let proxy = Proxy::read(proxying, variable);

        let mut builder = options
            .tls_backend_preconfigured(ClientConfig::clone(&connector.tls))
            .redirect(redirect::Policy::none())
            .retry(retry::never())
            .no_proxy();
        if let Ok(Some(proxy)) = &proxy {
            builder = builder.proxy(proxy.setting.clone());
        }

        Self {
            pool: builder
                .build()
                .expect("the proxy and the TLS settings should be valid"),
            proxying,
            proxy: Arc::new(proxy),
            connector,
        }
    }

    /// Sends `request`.
    ///
    /// # Errors
    ///
    /// Fails if no response arrives.
    pub async fn request(
        &self,
        request: Request<impl Into<Body>>,
    ) -> Result<Response<Body>, RequestError> {
        let to = request.uri().clone();
        if let Err(reason) = &*self.proxy
            && self.proxying.covers(&to)
        {
            return Err(RequestError {
                inner: reason.as_str().into(),
                is_connect: true,
                route: "nothing was sent".to_owned(),
            });
        }

        let failed = |error| self.failed(&to, error);
        let request = reqwest::Request::try_from(request).map_err(failed)?;
        Ok(self.pool.execute(request).await.map_err(failed)?.into())
    }

    /// Says whether `to` is reached through a proxy, whose password is left out.
    pub fn route(&self, to: &Uri) -> String {
        if let Ok(Some(proxy)) = &*self.proxy
            && self.proxying.covers(to)
            && let Some(used) = proxy.matcher.intercept(to)
        {
            return format!("through the proxy {}", used.uri());
        }
        DIRECT.to_owned()
    }

    fn failed(&self, to: &Uri, error: reqwest::Error) -> RequestError {
        let mut route = self.route(to) + &self.connector.tls_advice(&error);
        if to.scheme_str() == Some("https") && error.is_connect() && got_no_response(&error) {
            route += &firewall_advice();
        }

        RequestError {
            is_connect: error.is_connect() || error.is_builder(),
            inner: error.without_url().into(),
            route,
        }
    }
}

impl fmt::Debug for Client {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        // The proxy's address may contain a password.
        f.debug_struct("Client").finish_non_exhaustive()
    }
}

fn got_no_response(error: &reqwest::Error) -> bool {
    let closed = [io::ErrorKind::UnexpectedEof, io::ErrorKind::ConnectionReset];
    let mut failures = causes(error).filter_map(cause::<io::Error>);
    error.is_timeout() || failures.any(|failure| closed.contains(&failure.kind()))
}
