//! A running member as programs in other languages, browsers and proxies meet it.
//!
//! Source: `docs/use/http.md`; `src/api/openapi.json`.
//! In: requests, words. Out: answers. Holds: what the document says is what is answered; what
//! stands between a client and its member changes no answer.
//! Elsewhere: the HTTP server without a member (`api::tests`).

use crate::support::{Dev, Place, Running, code, err, signal, two_or_more};
use serde_json::Value;

mod document;
mod events;
mod front;
mod reader;

fn runtime() -> tokio::runtime::Runtime {
    let runtime = tokio::runtime::Builder::new_multi_thread()
        .worker_threads(1)
        .enable_all()
        .build();
    runtime.expect("a runtime")
}
