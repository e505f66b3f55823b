//! The HTTP client for cloud stores.
//!
//! `object_store` builds the requests and retries them. This layer rejects plain HTTP unless it is
//! allowed, and turns error responses into a [`StoreRefusal`] with advice. If the response to a
//! conditional write is lost, this layer asks `object_store` to retry. If the first attempt did
//! succeed, the retry will report a conflict. This layer therefore also flags the request, so that
//! the caller can read the object back and learn the real outcome.

use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use consortium_keyfiles::trust::EXTRA_ROOTS_VARIABLE;
use consortium_outbound::{Body, Client, Connector, Proxying, RequestError, cause};
use http_body_util::{BodyExt, Limited};
use hyper::StatusCode;
use hyper::header::RETRY_AFTER;
use object_store::client::{
    HttpClient, HttpConnector, HttpError, HttpErrorKind, HttpRequest, HttpResponse,
    HttpResponseBody, HttpService,
};
use object_store::{ClientConfigKey, ClientOptions};
use rustls::CertificateError;
use tokio::time::sleep;

use super::refusal::{Retry, StoreRefusal};
use super::signing::Signing;

/// How long an idle connection may be reused.
const IDLE_TIME_MAX: Duration = Duration::from_secs(90);
/// The time limit for the response to a request without a body, and for each further chunk of
/// it. If a body stalls, `object_store` requests the remainder.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(30);
/// The time limit for an upload, up to the start of its response.
const UPLOAD_TIMEOUT: Duration = Duration::from_secs(300);
/// The pause after a 429 or 503 response that has no `Retry-After` header.
const BUSY_PAUSE: Duration = Duration::from_secs(2);
/// The upper limit for a pause that `Retry-After` requests.
const BUSY_PAUSE_MAX: Duration = Duration::from_secs(10);
/// The maximum size of an error response that is read.
const REFUSAL_BYTES_MAX: usize = 64 << 10;

/// The kind of server to which a transport connects.
#[derive(Clone, Debug)]
pub(super) enum Peer {
    /// A credentials service, whose responses `object_store` interprets itself.
    Credentials,
    /// An object store.
    Store,
    /// An S3 store, whose requests are amended and signed again.
    S3(Arc<Signing>),
}

/// A flag on a write request. It is set if the outcome of the write is unknown, and tells the
/// sender to read the object back.
#[derive(Clone, Debug, Default)]
pub(super) struct Unanswered(Arc<AtomicBool>);

/// The factory that `object_store` uses to create HTTP clients.
#[derive(Debug)]
pub(super) struct Transport {
    /// The environment variable that allows plain HTTP, for use in error messages.
    permission: &'static str,
    peer: Peer,
    /// [`ANSWER_TIMEOUT`], except in tests.
    pub(super) answer_timeout: Duration,
}

#[derive(Debug)]
struct Service {
    reader: Client,
    /// The client for requests with a body, whose time limit must cover the upload.
    writer: Client,
    is_plain_allowed: bool,
    permission: &'static str,
    peer: Peer,
}

impl Unanswered {
    pub(super) fn is_set(&self) -> bool {
        self.0.load(Ordering::Relaxed)
    }

    fn set(&self) {
        self.0.store(true, Ordering::Relaxed);
    }
}

impl Transport {
    pub(super) fn new(permission: &'static str, peer: Peer) -> Self {
        Self {
            permission,
            peer,
            answer_timeout: ANSWER_TIMEOUT,
        }
    }
}

impl HttpConnector for Transport {
    fn connect(&self, options: &ClientOptions) -> object_store::Result<HttpClient> {
        let allowed = options.get_config_value(&ClientConfigKey::AllowHttp);
        let connector = Connector::system();
        let client = |limit| {
            let options = consortium_outbound::options(IDLE_TIME_MAX).read_timeout(limit);
            Client::new(connector.clone(), Proxying::Https, options)
        };

        Ok(HttpClient::new(Service {
            reader: client(self.answer_timeout),
            writer: client(UPLOAD_TIMEOUT),
            is_plain_allowed: allowed.as_deref() == Some("true"),
            permission: self.permission,
            peer: self.peer.clone(),
        }))
    }
}

impl HttpService for Service {
    fn call<'a, 'b>(
        &'a self,
        request: HttpRequest,
    ) -> Pin<Box<dyn Future<Output = Result<HttpResponse, HttpError>> + Send + 'b>>
    where
        'a: 'b,
        Self: 'b,
    {
        Box::pin(self.send_signed(request))
    }
}

impl Service {
    async fn send_signed(&self, request: HttpRequest) -> Result<HttpResponse, HttpError> {
        let Peer::S3(signing) = &self.peer else {
            return self.send(request).await;
        };

        let answer = self.send(signing.prepare(request.clone()).await?).await;
        if let Err(error) = &answer
            && let Some(refusal) = cause::<StoreRefusal>(error)
            && let Some(region) = &refusal.region
            && signing.set_region(region)
        {
            return self.send(signing.prepare(request).await?).await;
        }

        answer
    }

    async fn send(&self, request: HttpRequest) -> Result<HttpResponse, HttpError> {
        if !self.is_plain_allowed && request.uri().scheme_str() == Some("http") {
            let what = "connections without TLS are not allowed by default";
            return Err(refused(StoreRefusal::permanent(
                what,
                format!("set {}=true, or give an https:// endpoint", self.permission),
            )));
        }

        let unanswered = request.extensions().get::<Unanswered>().cloned();
        let client = match request.body().content_length() {
            0 => &self.reader,
            _ => &self.writer,
        };
        let answered = client.request(request.map(Body::wrap)).await;
        let answered = answered.map_err(|error| self.classify_error(error));

        let (mut head, body) = match (answered, unanswered) {
            (Ok(answer), unanswered) => {
                if answer.status().is_server_error()
                    && let Some(unanswered) = unanswered
                {
                    unanswered.set();
                }
                answer.into_parts()
            }
            (Err(error), Some(unanswered)) if error.kind() == HttpErrorKind::Interrupted => {
                unanswered.set();
                // This error kind makes `object_store` retry. That is safe because a conditional
                // write takes effect at most once.
                return Err(HttpError::new(HttpErrorKind::Request, error));
            }
            (Err(error), _) => return Err(error),
        };

        let broken = |error| HttpError::new(HttpErrorKind::Interrupted, error);
        let body = HttpResponseBody::new(body.map_err(broken));
        let translates_errors = !matches!(self.peer, Peer::Credentials);
        if head.status.is_success() || !translates_errors {
            return Ok(HttpResponse::from_parts(head, body));
        }

        // S3 responds in this way to a request for a version that a deletion has replaced.
        if head.status == StatusCode::METHOD_NOT_ALLOWED
            && head.headers.contains_key("x-amz-delete-marker")
        {
            head.status = StatusCode::NOT_FOUND;
        }

        let text = Limited::new(body, REFUSAL_BYTES_MAX).collect().await;
        let text = text.map(|text| text.to_bytes()).unwrap_or_default();
        if let Some(refusal) = StoreRefusal::read(head.status, &head.headers, &text) {
            return Err(refused(refusal));
        }

        let busy = [
            StatusCode::SERVICE_UNAVAILABLE,
            StatusCode::TOO_MANY_REQUESTS,
        ];
        if busy.contains(&head.status) {
            let wanted = head.headers.get(RETRY_AFTER);
            let wanted = wanted.and_then(|wanted| wanted.to_str().ok()?.parse().ok());
            let pause = wanted.map_or(BUSY_PAUSE, Duration::from_secs);
            sleep(pause.min(BUSY_PAUSE_MAX)).await;
        }

        Ok(HttpResponse::from_parts(head, text.into()))
    }

    /// Classifies a connection error, which determines whether the request is retried.
    fn classify_error(&self, error: RequestError) -> HttpError {
        let Some(tls) = cause::<rustls::Error>(&*error.inner) else {
            let kind = if error.is_connect {
                HttpErrorKind::Connect
            } else {
                HttpErrorKind::Interrupted
            };
            return HttpError::new(kind, error);
        };

        // An immediate retry would not fix a TLS error.
        let next = if matches!(tls, rustls::Error::InvalidCertificate(_)) {
            format!(
                "the store's certificate must be valid today and match the endpoint's host name; \
                 if a private CA issued it, name the CA's certificate in {EXTRA_ROOTS_VARIABLE}"
            )
        } else {
            format!(
                "the endpoint must support TLS 1.2 or 1.3; to use an http:// endpoint, set {}=true",
                self.permission
            )
        };
        let what = format!("TLS: {error}");
        let mut refusal = StoreRefusal::permanent(what, next);

        // The clock may not have been set yet after a boot.
        let is_early = matches!(
            tls,
            rustls::Error::InvalidCertificate(
                CertificateError::NotValidYet | CertificateError::NotValidYetContext { .. }
            )
        );
        if is_early {
            refusal.retry = Retry::Later;
        }

        refused(refusal)
    }
}

fn refused(refusal: StoreRefusal) -> HttpError {
    let kind = match refusal.retry {
        Retry::Now => HttpErrorKind::Request,
        Retry::Later | Retry::Never => HttpErrorKind::Unknown,
    };
    HttpError::new(kind, refusal)
}
