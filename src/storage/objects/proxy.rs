//! Connects to a cloud store or webhook, through `HTTPS_PROXY` unless `NO_PROXY` exempts the host.
//!
//! Plain HTTP is never proxied, because an instance's own credentials service uses it.

use std::error::Error;
use std::sync::Arc;
use std::task::{Context, Poll};

use futures_util::future::BoxFuture;
use hyper::Uri;
use hyper_util::client::legacy::connect::HttpConnector;
use hyper_util::client::legacy::connect::proxy::Tunnel;
use hyper_util::client::proxy::matcher::Matcher;
use tower_service::Service;

use super::error_text;

/// Opens TCP connections, and tunnels those for `https` addresses through the proxy.
#[derive(Clone, Debug)]
pub struct Connector {
    sockets: HttpConnector,
    proxies: Arc<Matcher>,
}

impl Connector {
    /// Reads the proxy settings from the environment.
    pub fn new(sockets: HttpConnector) -> Self {
        let proxies = Arc::new(Matcher::from_env());
        Self { sockets, proxies }
    }
}

impl Service<Uri> for Connector {
    type Response = <HttpConnector as Service<Uri>>::Response;
    type Error = Box<dyn Error + Send + Sync>;
    type Future = BoxFuture<'static, Result<Self::Response, Self::Error>>;

    fn poll_ready(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), Self::Error>> {
        self.sockets.poll_ready(cx).map_err(Into::into)
    }

    fn call(&mut self, to: Uri) -> Self::Future {
        let proxy = self.proxies.intercept(&to);
        let mut sockets = self.sockets.clone();

        Box::pin(async move {
            let proxy = match proxy {
                Some(proxy) if to.scheme_str() == Some("https") => proxy,
                _ => return Ok(sockets.call(to).await?),
            };
            if proxy.uri().scheme_str() != Some("http") {
                return Err("HTTPS_PROXY must be an http:// address".into());
            }

            let mut tunnel = Tunnel::new(proxy.uri().clone(), sockets);
            if let Some(authorization) = proxy.basic_auth() {
                tunnel = tunnel.with_auth(authorization.clone());
            }

            tunnel.call(to).await.map_err(|error| {
                format!(
                    "the proxy {} in HTTPS_PROXY: {}",
                    proxy.uri(),
                    error_text(&error)
                )
                .into()
            })
        })
    }
}
