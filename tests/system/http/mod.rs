//! A running member as programs in other languages, browsers and proxies meet it.
//!
//! Source: `docs/use/http.md`; `src/api/openapi.json`.
//! In: requests, words. Out: answers. Holds: what the document says is what is answered; what
//! stands between a client and its member changes no answer.
//! Elsewhere: the HTTP server without a member (`api::tests`).

use std::fs;

use crate::support::{Dev, Place, Running, code, err, signal, two_or_more};
use serde_json::Value;

mod document;
mod events;
mod front;
mod reader;

/// Where the members of the `dev` in `ledger` serve clients.
fn doors(place: &Place) -> Vec<String> {
    let text = fs::read_to_string(place.path("ledger/cluster.json")).expect("is there");
    let cluster: Value = serde_json::from_str(&text).expect("JSON");
    let members = cluster["members"].as_array().expect("a list").iter();
    let doors = members.map(|member| member["api"].as_str().expect("an address").to_owned());
    doors.collect()
}

fn runtime() -> tokio::runtime::Runtime {
    let runtime = tokio::runtime::Builder::new_multi_thread()
        .worker_threads(1)
        .enable_all()
        .build();
    runtime.expect("a runtime")
}
