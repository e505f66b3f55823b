//! A faulty member, played by a proxy that keeps some submissions to itself and lies about them.

use std::sync::{Arc, Mutex, MutexGuard};

use axum::Router;
use axum::body::{Body, Bytes};
use axum::extract::State;
use axum::http::header::CONTENT_TYPE;
use axum::http::{HeaderMap, Method, StatusCode, Uri};
use consortium::api::ProblemCode;
use consortium_api::Problem;
use tokio::net::TcpListener;
use tokio::runtime::Runtime;

pub(super) struct Withholder {
    pub(super) url: String,
    shared: Arc<Shared>,
    runtime: Runtime,
}

struct Shared {
    member: String,
    client: reqwest::Client,
    lies: Mutex<Lies>,
}

#[derive(Default)]
struct Lies {
    /// A submission that contains the text is kept, and answered with the problem.
    rule: Option<(&'static str, Problem)>,
    kept: Vec<Bytes>,
}

impl Withholder {
    pub(super) fn new(member: &str) -> Self {
        let runtime = Runtime::new().expect("a runtime");
        let listener = runtime.block_on(TcpListener::bind("127.0.0.1:0"));
        let listener = listener.expect("a free port");
        let url = format!("http://{}", listener.local_addr().expect("an address"));
        let client = consortium_testing::http_builder().build();
        let shared = Arc::new(Shared {
            member: member.into(),
            client: client.expect("a client"),
            lies: Mutex::default(),
        });
        let router = Router::new().fallback(forward).with_state(shared.clone());
        runtime.spawn(async { axum::serve(listener, router).await });
        Self {
            url,
            shared,
            runtime,
        }
    }

    /// Keeps the submissions that contain `text`, and claims that they fail with `code`.
    pub(super) fn withhold(&self, text: &'static str, status: u16, code: ProblemCode) {
        let problem = Problem::new(status, code, "the member lies", "ignore it");
        *self.shared.lies() = Lies {
            rule: Some((text, problem)),
            kept: Vec::new(),
        };
    }

    /// Waits until a submission has been kept, and returns it.
    pub(super) fn kept(&self) -> Bytes {
        consortium_testing::until("a submission", || self.shared.lies().kept.pop())
    }

    /// Passes a kept submission on to the real member, and returns its response.
    pub(super) fn release(&self, body: &Bytes) -> String {
        let url = format!("{}/v1/transactions?wait=durable", self.shared.member);
        let request = self.shared.client.post(url).body(body.clone());
        let request = request.header(CONTENT_TYPE, "application/octet-stream");
        let response = async { request.send().await?.text().await };
        self.runtime.block_on(response).expect("a response")
    }
}

impl Shared {
    fn lies(&self) -> MutexGuard<'_, Lies> {
        self.lies.lock().expect("no panic")
    }
}

async fn forward(
    State(shared): State<Arc<Shared>>,
    method: Method,
    uri: Uri,
    headers: HeaderMap,
    body: Bytes,
) -> (StatusCode, Body) {
    let rule = shared.lies().rule.clone();
    if let Some((text, problem)) = rule
        && body.windows(text.len()).any(|it| it == text.as_bytes())
    {
        shared.lies().kept.push(body);
        let status = StatusCode::from_u16(problem.status).expect("a status");
        return (status, serde_json::json!(problem).to_string().into());
    }
    let url = format!("{}{uri}", shared.member);
    let mut request = shared.client.request(method, url).body(body);
    if let Some(media) = headers.get(CONTENT_TYPE) {
        request = request.header(CONTENT_TYPE, media);
    }
    match request.send().await {
        Ok(response) => (
            response.status(),
            Body::from_stream(response.bytes_stream()),
        ),
        Err(_) => (StatusCode::BAD_GATEWAY, Body::empty()),
    }
}
