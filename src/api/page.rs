//! The page that shows the ledger in a browser, and the genesis document that it checks against.
//!
//! In: a request. Out: files that are part of the program.

use axum::extract::State;
use axum::http::header::CONTENT_TYPE;
use axum::response::{IntoResponse, Response};

use super::extract::{Ask, Named};
use super::problem::{Problem, Refusal};
use super::reads::NoQuery;
use super::routes::Door;

pub(super) async fn index() -> Problem {
    Problem::unknown_path("/")
}

pub(super) async fn file(Named(name): Named<String>) -> Problem {
    Problem::unknown_path(&name)
}

pub(super) async fn genesis(
    State(door): State<Door>,
    Ask(NoQuery {}): Ask<NoQuery>,
) -> Result<Response, Problem> {
    let what = "the genesis document".into();
    let genesis = door.host.genesis().ok_or(Refusal::NotFound { what })?;
    Ok(([(CONTENT_TYPE, "application/json")], genesis.to_json()).into_response())
}
