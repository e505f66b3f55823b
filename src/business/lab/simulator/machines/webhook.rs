//! Receives the events of one company's delivery.

use std::collections::BTreeSet;
use std::io;
use std::sync::{Arc, Mutex, MutexGuard};

use axum::Router;
use axum::extract::State;
use axum::http::StatusCode;
use tokio::net::TcpListener;

use crate::markers::{self, Marker};

#[derive(Clone)]
pub(crate) struct Webhook {
    pub(crate) url: String,
    inbox: Arc<Mutex<Inbox>>,
}

#[derive(Default)]
pub(crate) struct Inbox {
    pub(crate) markers: BTreeSet<Marker>,
    pub(crate) is_down: bool,
}

impl Webhook {
    pub(crate) async fn start() -> io::Result<Self> {
        let listener = TcpListener::bind("127.0.0.1:0").await?;
        let webhook = Self {
            url: format!("http://{}/", listener.local_addr()?),
            inbox: Arc::default(),
        };

        let router = Router::new().fallback(receive).with_state(webhook.clone());
        tokio::spawn(axum::serve(listener, router).into_future());
        Ok(webhook)
    }

    pub(crate) fn inbox(&self) -> MutexGuard<'_, Inbox> {
        self.inbox.lock().expect("the webhook has not panicked")
    }
}

async fn receive(State(webhook): State<Webhook>, event: String) -> StatusCode {
    let mut inbox = webhook.inbox();
    if inbox.is_down {
        return StatusCode::SERVICE_UNAVAILABLE;
    }

    inbox.markers.extend(markers::find(event));
    StatusCode::OK
}
