//! A server in front of a member that can speak TLS, and that answers some requests itself.

use std::sync::{Arc, Mutex};

use axum::body::{Body, to_bytes};
use hyper::body::Incoming;
use hyper::http::request::Parts;
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper::{Request, Response};
use hyper_util::rt::TokioIo;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::server::WebPkiClientVerifier;
use rustls::{RootCertStore, ServerConfig, SupportedProtocolVersion};
use serde_json::json;
use tokio::io::{AsyncRead, AsyncWrite, AsyncWriteExt};
use tokio::net::TcpListener;
use tokio_rustls::TlsAcceptor;

use super::file;

/// Returns the front's own response to a request, or `None` to pass the request on. It may
/// change the request first.
type Rule = Box<dyn FnMut(&mut Parts) -> Option<Response<Body>> + Send>;

#[derive(Clone)]
pub(crate) struct Front {
    pub(crate) url: String,
    member: String,
    rule: Arc<Mutex<Rule>>,
}

impl Front {
    pub(crate) async fn start(member: &str, tls: Option<TlsAcceptor>) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("a free port");
        let port = listener.local_addr().expect("it is bound").port();
        let scheme = if tls.is_some() { "https" } else { "http" };
        let front = Self {
            url: format!("{scheme}://localhost:{port}"),
            member: member.to_owned(),
            rule: Arc::new(Mutex::new(Box::new(|_| None))),
        };
        let served = front.clone();
        tokio::spawn(async move {
            while let Ok((stream, _)) = listener.accept().await {
                let (front, tls) = (served.clone(), tls.clone());
                tokio::spawn(async move {
                    let Some(tls) = tls else {
                        return front.serve(stream).await;
                    };
                    match tls.accept(stream).into_fallible().await {
                        Ok(stream) => front.serve(stream).await,
                        // Closing with unread input would reset the connection and lose the alert.
                        Err((_, mut stream)) => {
                            stream.shutdown().await.ok();
                            let mut rest = tokio::io::sink();
                            tokio::io::copy(&mut stream, &mut rest).await.ok();
                        }
                    }
                });
            }
        });
        front
    }

    pub(crate) fn set(
        &self,
        rule: impl FnMut(&mut Parts) -> Option<Response<Body>> + Send + 'static,
    ) {
        *self.rule.lock().expect("no rule panics") = Box::new(rule);
    }

    async fn serve(self, stream: impl AsyncRead + AsyncWrite + Unpin) {
        let service = service_fn(|request| self.respond(request));
        let served = http1::Builder::new().serve_connection(TokioIo::new(stream), service);
        served.await.ok(); // A client may leave at any time.
    }

    async fn respond(&self, request: Request<Incoming>) -> Result<Response<Body>, axum::Error> {
        let (mut head, body) = request.into_parts();
        let body = to_bytes(Body::new(body), usize::MAX).await?;
        if let Some(response) = self.rule.lock().expect("no rule panics")(&mut head) {
            return Ok(response);
        }
        let passed =
            consortium_testing::http().request(head.method, format!("{}{}", self.member, head.uri));
        let answer = passed.headers(head.headers).body(body).send().await;
        let Ok(answer) = answer else {
            return Ok(page(502, ("server", "proxy")).expect("a response"));
        };
        let response = Response::builder().status(answer.status());
        let response = response.body(Body::from_stream(answer.bytes_stream()));
        response.map_err(axum::Error::new)
    }
}

/// Returns TLS settings with the certificate in the file `name`. If `wants_client` is set, clients
/// must present `client.pem`.
pub(super) fn tls(
    name: &str,
    version: &'static SupportedProtocolVersion,
    wants_client: bool,
) -> Option<TlsAcceptor> {
    let provider = Arc::new(consortium_tls::classical_provider());
    let certificate = |name| CertificateDer::from_pem_file(file(name)).expect("a certificate");
    let mut verifier = WebPkiClientVerifier::no_client_auth();
    if wants_client {
        let mut roots = RootCertStore::empty();
        roots.add(certificate("client.pem")).expect("a root");
        let builder = WebPkiClientVerifier::builder_with_provider(roots.into(), provider.clone());
        verifier = builder.build().expect("it has a root");
    }
    let key = PrivateKeyDer::from_pem_file(file("test.key")).expect("a key");
    let config = ServerConfig::builder_with_provider(provider)
        .with_protocol_versions(&[version])
        .expect("ring has both versions")
        .with_client_cert_verifier(verifier)
        .with_single_cert(vec![certificate(name)], key);
    Some(Arc::new(config.expect("the key is the certificate's")).into())
}

/// Returns an error response like a member's.
pub(super) fn problem(status: u16, code: &str, message: &str) -> Option<Response<Body>> {
    let body = json!({"status": status, "code": code, "message": message, "help": ""});
    let response = Response::builder().status(status);
    response.body(body.to_string().into()).ok()
}

/// Returns a response like a proxy's, with one header and no JSON.
pub(crate) fn page(status: u16, header: (&str, &str)) -> Option<Response<Body>> {
    let response = Response::builder().status(status);
    let response = response.header(header.0, header.1);
    response.body("<h1>no</h1>".into()).ok()
}
