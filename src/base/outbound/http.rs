//! Sends HTTP/1.1 requests over a [`Connector`]. Redirects are not followed.

use std::error::Error;
use std::io::{self, IoSlice};
use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;

use hyper::body::{Body, Incoming};
use hyper::header::PROXY_AUTHORIZATION;
use hyper::rt::{Read, ReadBufCursor, Write};
use hyper::{Request, Response, Uri};
use hyper_util::client::legacy::{self, connect::Connected, connect::Connection};
use hyper_util::rt::{TokioExecutor, TokioIo, TokioTimer};
use tower_service::Service;

use crate::connector::Connector;
use crate::errors::root_cause;
use crate::proxy::is_https;

/// A pool of connections for requests with bodies of type `B`.
#[derive(Clone, Debug)]
pub struct Client<B> {
    pool: legacy::Client<Connector, B>,
    connector: Connector,
}

/// A request that got no response. The message omits the URL, which can have a secret.
#[derive(Debug, thiserror::Error)]
#[error("{} ({route})", root_cause(.inner))]
pub struct RequestError {
    /// The error of the HTTP library.
    pub inner: legacy::Error,
    /// The result of [`Connector::describe`].
    pub route: String,
}

impl<B> Client<B>
where
    B: Body<Data: Send, Error: Into<Box<dyn Error + Send + Sync>>> + Send + Unpin + 'static,
{
    /// Reuses a connection until it has been unused for `idle_max`.
    pub fn new(connector: Connector, idle_max: Duration) -> Self {
        let mut builder = legacy::Client::builder(TokioExecutor::new());
        builder
            .pool_timer(TokioTimer::new())
            .pool_idle_timeout(idle_max);
        if idle_max.is_zero() {
            builder.pool_max_idle_per_host(0);
        }

        let pool = builder.build(connector.clone());
        Self { pool, connector }
    }

    /// Sends `request`.
    ///
    /// # Errors
    ///
    /// Fails if no response arrives.
    pub async fn request(
        &self,
        mut request: Request<B>,
    ) -> Result<Response<Incoming>, RequestError> {
        let to = request.uri().clone();
        if !is_https(&to)
            && let Some(proxy) = self.connector.proxy(&to)
            && let Some(login) = proxy.basic_auth()
        {
            request
                .headers_mut()
                .insert(PROXY_AUTHORIZATION, login.clone());
        }

        let response = self.pool.request(request).await;
        response.map_err(|inner| RequestError {
            route: self.connector.describe(&to, &inner),
            inner,
        })
    }
}

impl Service<Uri> for Connector {
    type Response = Stream;
    type Error = io::Error;
    type Future = Pin<Box<dyn Future<Output = io::Result<Stream>> + Send>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, to: Uri) -> Self::Future {
        let connector = self.clone();
        Box::pin(async move {
            if !matches!(to.scheme_str(), Some("http" | "https")) {
                return Err(io::Error::other("the scheme must be https or http"));
            }

            let socket = connector.open(&to).await?;
            let io: Pin<Box<dyn Io>> = if is_https(&to) {
                Box::pin(TokioIo::new(connector.secure(&to, socket).await?))
            } else {
                Box::pin(TokioIo::new(socket))
            };
            let ends_at_proxy = !is_https(&to) && connector.proxy(&to).is_some();
            Ok(Stream { io, ends_at_proxy })
        })
    }
}

trait Io: Read + Write + Send {}
impl<T: Read + Write + Send> Io for T {}

/// A connection with or without TLS.
pub struct Stream {
    io: Pin<Box<dyn Io>>,
    ends_at_proxy: bool,
}

impl Connection for Stream {
    fn connected(&self) -> Connected {
        Connected::new().proxy(self.ends_at_proxy)
    }
}

type Polled<T> = Poll<io::Result<T>>;

impl Read for Stream {
    fn poll_read(mut self: Pin<&mut Self>, cx: &mut Context, buffer: ReadBufCursor) -> Polled<()> {
        self.io.as_mut().poll_read(cx, buffer)
    }
}

impl Write for Stream {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context, bytes: &[u8]) -> Polled<usize> {
        self.io.as_mut().poll_write(cx, bytes)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context,
        slices: &[IoSlice],
    ) -> Polled<usize> {
        self.io.as_mut().poll_write_vectored(cx, slices)
    }

    fn is_write_vectored(&self) -> bool {
        self.io.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context) -> Polled<()> {
        self.io.as_mut().poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context) -> Polled<()> {
        self.io.as_mut().poll_shutdown(cx)
    }
}
