//! An HTTP proxy that makes a real member dishonest.

use std::sync::{Arc, Mutex};

use axum::Router;
use axum::body::Body;
use axum::extract::State;
use axum::http::{StatusCode, Uri};
use futures_util::TryStreamExt;
use serde_json::Value;
use tokio::net::TcpListener;
use tokio::runtime::Runtime;

/// Changes a JSON response, or one event of a stream, given the path and query of the request.
type Rewrite = Box<dyn FnMut(&str, &mut Value) + Send>;

pub(crate) struct Liar {
    pub(crate) url: String,
    shared: Arc<Shared>,
    _runtime: Runtime,
}

struct Shared {
    member: String,
    client: reqwest::Client,
    rewrite: Mutex<Rewrite>,
}

impl Liar {
    /// Starts a proxy for the member at the URL `member`. At first it changes nothing.
    pub(crate) fn new(member: &str) -> Self {
        let runtime = Runtime::new().expect("a runtime");
        let listener = runtime.block_on(TcpListener::bind("127.0.0.1:0"));
        let listener = listener.expect("a free port");
        let url = format!("http://{}", listener.local_addr().expect("an address"));
        let client = consortium_testing::http_builder().build();
        let shared = Arc::new(Shared {
            member: member.into(),
            client: client.expect("a client"),
            rewrite: Mutex::new(Box::new(|_, _| {})),
        });
        let router = Router::new().fallback(forward);
        let router = router.with_state(Arc::clone(&shared));
        runtime.spawn(async { axum::serve(listener, router).await });
        Self {
            url,
            shared,
            _runtime: runtime,
        }
    }

    pub(crate) fn rewrite(&self, rewrite: impl FnMut(&str, &mut Value) + Send + 'static) {
        *self.shared.rewrite.lock().expect("no panic") = Box::new(rewrite);
    }
}

impl Shared {
    fn rewritten(&self, path: &str, text: &str) -> String {
        let Ok(mut json) = serde_json::from_str(text) else {
            return text.into();
        };
        self.rewrite.lock().expect("no panic")(path, &mut json);
        json.to_string()
    }
}

async fn forward(State(shared): State<Arc<Shared>>, uri: Uri) -> (StatusCode, Body) {
    let path = uri.to_string();
    let request = shared.client.get(format!("{}{path}", shared.member));
    let Ok(response) = request.send().await else {
        return (StatusCode::BAD_GATEWAY, Body::empty());
    };
    let status = response.status();
    if !path.starts_with("/v1/events") {
        let text = response.text().await.unwrap_or_default();
        return (status, shared.rewritten(&path, &text).into());
    }
    let mut pending = String::new();
    let lines = response.bytes_stream().map_ok(move |piece| {
        pending += &String::from_utf8_lossy(&piece);
        let end = pending.rfind('\n').map_or(0, |at| at + 1);
        let whole: String = pending.drain(..end).collect();
        let line = |line: &str| match line.strip_prefix("data: ") {
            Some(event) => format!("data: {}\n", shared.rewritten(&path, event)),
            None => format!("{line}\n"),
        };
        whole.lines().map(line).collect::<String>()
    });
    (status, Body::from_stream(lines))
}
