//! An HTTP proxy in front of a real member, which records all traffic and can make the member lie.

use std::sync::{Arc, Mutex, MutexGuard};

use axum::Router;
use axum::body::{Body, Bytes};
use axum::extract::State;
use axum::http::header::CONTENT_TYPE;
use axum::http::{HeaderMap, Method, StatusCode, Uri};
use futures_util::TryStreamExt;
use tokio::net::TcpListener;
use tokio::runtime::Runtime;

/// Changes the text of a response, given the path and query of its request.
type Rewrite = Box<dyn FnMut(&str, String) -> String + Send>;

pub(super) struct Front {
    pub(super) url: String,
    shared: Arc<Shared>,
    runtime: Runtime,
}

struct Shared {
    member: String,
    client: reqwest::Client,
    seen: Mutex<Seen>,
}

#[derive(Default)]
struct Seen {
    traffic: Vec<u8>,
    /// The bodies of the submissions.
    submitted: Vec<Bytes>,
    rewrite: Option<Rewrite>,
}

impl Front {
    /// Starts a proxy for the member at the URL `member`. At first it changes nothing.
    pub(super) fn new(member: &str) -> Self {
        let runtime = Runtime::new().expect("a runtime");
        let listener = runtime.block_on(TcpListener::bind("127.0.0.1:0"));
        let listener = listener.expect("a free port");
        let url = format!("http://{}", listener.local_addr().expect("an address"));
        let client = consortium_testing::http_builder().build();
        let shared = Arc::new(Shared {
            member: member.into(),
            client: client.expect("a client"),
            seen: Mutex::default(),
        });
        let router = Router::new().fallback(forward).with_state(shared.clone());
        runtime.spawn(async { axum::serve(listener, router).await });
        Self {
            url,
            shared,
            runtime,
        }
    }

    /// Requests `path`, so that its response is recorded.
    pub(super) fn get(&self, path: &str) {
        let request = self.shared.client.get(format!("{}{path}", self.url));
        let body = self
            .runtime
            .block_on(async { request.send().await?.bytes().await });
        body.expect("a response");
    }

    /// Returns the paths and bodies of all requests and responses so far.
    pub(super) fn traffic(&self) -> Vec<u8> {
        self.shared.seen().traffic.clone()
    }

    /// Returns the bodies of the submissions since the last call, without repetitions.
    pub(super) fn submitted(&self) -> Vec<Bytes> {
        let mut bodies = std::mem::take(&mut self.shared.seen().submitted);
        bodies.dedup();
        bodies
    }

    pub(super) fn rewrite(&self, rewrite: impl FnMut(&str, String) -> String + Send + 'static) {
        self.shared.seen().rewrite = Some(Box::new(rewrite));
    }
}

impl Shared {
    fn seen(&self) -> MutexGuard<'_, Seen> {
        self.seen.lock().expect("no panic")
    }
}

async fn forward(
    State(shared): State<Arc<Shared>>,
    method: Method,
    uri: Uri,
    headers: HeaderMap,
    body: Bytes,
) -> (StatusCode, Body) {
    let path = uri.to_string();
    shared
        .seen()
        .traffic
        .extend([path.as_bytes(), &body].concat());
    if method == Method::POST {
        shared.seen().submitted.push(body.clone());
    }
    let mut request = shared
        .client
        .request(method, format!("{}{path}", shared.member));
    if let Some(media) = headers.get(CONTENT_TYPE) {
        request = request.header(CONTENT_TYPE, media);
    }
    let Ok(response) = request.body(body).send().await else {
        return (StatusCode::BAD_GATEWAY, Body::empty());
    };
    let status = response.status();
    if path.starts_with("/v1/events") {
        let record = move |piece: &Bytes| shared.seen().traffic.extend_from_slice(piece);
        return (
            status,
            Body::from_stream(response.bytes_stream().inspect_ok(record)),
        );
    }
    let body = response.bytes().await.unwrap_or_default();
    let mut seen = shared.seen();
    seen.traffic.extend_from_slice(&body);
    match (&mut seen.rewrite, str::from_utf8(&body)) {
        (Some(rewrite), Ok(text)) => (status, rewrite(&path, text.to_owned()).into()),
        _ => (status, body.into()),
    }
}
