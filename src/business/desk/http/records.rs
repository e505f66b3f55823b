//! The routes that read the rulebook, single records and the feed.

use std::time::Duration;

use axum::Json;
use axum::http::Method;
use consortium_client::Neighbours;
use consortium_documents::Document;

use super::app::attachment;
use super::call::Call;
use super::openapi::Route;
use super::parameters::{KEY, Parameter, SPACE, optional, required};
use super::replies::{Answer, Attachment};
use super::transfers::send_file;
use crate::api;
use crate::problem::Problem;

const FROM: Parameter = optional("from", "The newest version to list.").of::<u64>();
const WITH_NEIGHBOURS: Parameter = optional(
    "with_neighbours",
    "Accepts a proof that also shows other records, as it does before the ledger has format 7.",
)
.of::<bool>();
const SHA256: Parameter = required(
    "sha256",
    "The document's digest, which selects it among the record's fields and lines.",
);
const DOCUMENT_NAME: Parameter = optional(
    "name",
    "The document's name, which selects one of several identical files.",
);
const VERSION: Parameter = optional("version", "A past version of the record.").of::<u64>();
const AFTER: Parameter = optional(
    "after",
    "A cursor. Without one, the response is empty and has the present cursor.",
);
const ONLY_SPACE: Parameter = optional("space", "Only this space.");
const WAIT_S: Parameter = optional(
    "wait_s",
    "How long to wait for a change. The default is 0, and the most is 30.",
)
.of::<u64>();

pub(super) fn routes() -> Vec<Route> {
    vec![
        Route::new(Method::GET, "/v1/rulebook", rulebook).named(
            "getRulebook",
            "Get the spaces, their fields and the caller's rights",
        ),
        Route::new(Method::GET, "/v1/spaces/{space}/record", record)
            .named("getRecord", "Read the current version of a record")
            .explained("A missing record has the state `absent`.")
            .parameters(&[SPACE, KEY]),
        Route::new(Method::GET, "/v1/spaces/{space}/history", history)
            .named("getHistory", "List up to 100 versions of a record")
            .parameters(&[SPACE, KEY, FROM]),
        Route::new(Method::GET, "/v1/spaces/{space}/proof", proof)
            .named(
                "getProof",
                "Download a record's proof for `consortium verify`",
            )
            .explained(
                "The file contains the plain value. A proof can also name other keys, so a caller \
                 who may not read `*` gets a proof of only the public value, or none if that is \
                 missing, confidential or forgettable. A proof that could reveal a hidden field \
                 is refused.",
            )
            .parameters(&[SPACE, KEY, WITH_NEIGHBOURS]),
        Route::new(Method::GET, "/v1/genesis", genesis).named(
            "getGenesis",
            "Download the genesis file, against which proofs verify",
        ),
        Route::new(Method::GET, "/v1/spaces/{space}/document", document)
            .named("getDocument", "Download a record's document")
            .explained("The response is always an attachment that a browser cannot run.")
            .parameters(&[SPACE, KEY, SHA256, DOCUMENT_NAME, VERSION]),
        Route::new(Method::GET, "/v1/changes", changes)
            .named(
                "getChanges",
                "Wait for changes in the spaces that the caller may read",
            )
            .parameters(&[AFTER, ONLY_SPACE, WAIT_S]),
    ]
}

async fn rulebook(call: Call) -> Answer<api::Rulebook> {
    call.desk.current().await?;
    call.on_thread(async |call| call.desk.rulebook(&call.caller).await)
        .await
}

async fn genesis(call: Call) -> Result<Attachment, Problem> {
    let genesis = call.desk.ledger.need_genesis()?;
    Ok(attachment("genesis.json", genesis.to_json()))
}

async fn record(call: Call) -> Answer<api::Record> {
    let key = call.text("key")?;
    let record = call.desk.record(&call.caller, &call.space, &key);
    record.await.map(Json)
}

async fn history(call: Call) -> Answer<api::History> {
    let key = call.text("key")?;
    let from = call.parameters.optional("from")?;
    let history = call.desk.history(&call.caller, &call.space, &key, from);
    history.await.map(Json)
}

async fn proof(call: Call) -> Result<Attachment, Problem> {
    let key = call.text("key")?;
    let neighbours = match call.parameters.optional("with_neighbours")? {
        Some(true) => Neighbours::Accepted,
        Some(false) | None => Neighbours::Refused,
    };

    let name = format!("{}-{key}.proof", call.space);
    let file = call.desk.on_thread(async move |desk| {
        desk.proof(&call.caller, &call.space, &key, neighbours)
            .await
    });
    Ok(attachment(&name, file.await.map_err(Problem::of_read)?))
}

async fn document(call: Call) -> Result<Attachment, Problem> {
    let key = call.text("key")?;
    let sha256 = call.text("sha256")?;
    let name = call.parameters.optional("name")?;
    let version = call.parameters.optional("version")?;

    let found = call
        .desk
        .stored_document(&call.caller, &call.space, &key, &sha256, name, version);
    download(&call, found.await?).await
}

pub(super) async fn download(call: &Call, document: Document) -> Result<Attachment, Problem> {
    let name = document.name().to_owned();
    let file = call
        .desk
        .on_thread(async move |desk| desk.download(&document).await);
    send_file(call, &name, file).await
}

async fn changes(call: Call) -> Answer<api::Changes> {
    let after: Option<String> = call.parameters.optional("after")?;
    let space: Option<String> = call.parameters.optional("space")?;
    let wait = Duration::from_secs(call.parameters.optional("wait_s")?.unwrap_or(0));

    let changes = call
        .desk
        .changes(&call.caller, after.as_deref(), space.as_deref(), wait);
    changes.await.map(Json)
}
