//! The handlers of most routes. Each parses its request, and passes it to the desk.

use std::sync::Arc;
use std::time::Duration;

use axum::Json;
use axum::body::Body;
use axum::extract::{Path, State};
use axum::http::header::{CONTENT_SECURITY_POLICY, CONTENT_TYPE};
use axum::http::{HeaderMap, Uri};
use axum::response::{IntoResponse, Response};
use bytes::Bytes;
use consortium_business_procedures::import::Existing;
use consortium_client::Neighbours;
use consortium_crypto::{Digest, sha256};
use consortium_documents::Document;
use consortium_sheets::Layout;
use tokio::sync::OwnedSemaphorePermit;
use tokio::time::timeout;

use super::app::{App, JSON_BYTES_MAX, Parameters, attachment, parse, read_body};
use super::guard::{Known, text};
use super::replies::{Answer, Attachment, Metrics};
use crate::access::caller::Caller;
use crate::access::rights::Right;
use crate::actions::Call;
use crate::actions::premises::Premises;
use crate::api::{self, Decision, Write};
use crate::documents::DOCUMENT_BYTES_MAX;
use crate::import::{FILE_BYTES_MAX, Import};
use crate::page;
use crate::problem::{Code, Problem};
use crate::writes::journal::Ticket;

const TRANSFER_WAIT: Duration = Duration::from_secs(20);
/// One caller's share of the transfers, which leaves room for the others.
const CALLER_TRANSFERS_MAX: usize = 2;

type Shared = State<Arc<App>>;

/// A place among the caller's transfers, and among those of the whole desk.
struct Permit {
    _of_caller: OwnedSemaphorePermit,
    _of_desk: OwnedSemaphorePermit,
}

/// The bytes of a download, which count as a transfer until they have been sent.
struct Transfer {
    file: Vec<u8>,
    _permit: Permit,
}

impl AsRef<[u8]> for Transfer {
    fn as_ref(&self) -> &[u8] {
        &self.file
    }
}

pub(super) fn no_route() -> Problem {
    Code::NotFound.because("there is no such route. /openapi.json lists them")
}

pub(super) async fn entry_page() -> Response {
    let headers = [
        (CONTENT_TYPE, "text/html; charset=utf-8"),
        (CONTENT_SECURITY_POLICY, page::POLICY),
    ];
    (headers, page::ENTRY).into_response()
}

pub(super) async fn page_file(Path(name): Path<String>) -> Result<Response, Problem> {
    let file = page::file(&name).ok_or_else(no_route)?;
    Ok(([(CONTENT_TYPE, file.media_type)], file.text).into_response())
}

pub(super) async fn health(State(app): Shared) -> api::Status {
    let failures = app.health.failures(&app.desk);
    api::Status {
        company: app.desk.company.clone(),
        has_provider: app.provider.is_some(),
        is_healthy: failures.is_empty(),
        problems: failures.iter().map(|(name, _)| name.to_string()).collect(),
    }
}

pub(super) async fn metrics(State(app): Shared, _: Known) -> Metrics {
    Metrics(app.health.metrics(&app.desk))
}

pub(super) async fn rulebook(State(app): Shared, Known(caller): Known) -> Answer<api::Rulebook> {
    app.desk.current().await?;
    let described = app
        .desk
        .on_thread(async move |desk| desk.rulebook(&caller).await);
    described.await.map(Json)
}

pub(super) async fn genesis(State(app): Shared, _: Known) -> Result<Attachment, Problem> {
    let genesis = app.desk.ledger.need_genesis()?;
    Ok(attachment("genesis.json", genesis.to_json()))
}

pub(super) async fn record(
    State(app): Shared,
    Known(caller): Known,
    Path(space): Path<String>,
    uri: Uri,
) -> Answer<api::Record> {
    let key: String = Parameters::only(&uri, &["key"])?.required("key")?;
    app.desk.record(&caller, &space, &key).await.map(Json)
}

pub(super) async fn history(
    State(app): Shared,
    Known(caller): Known,
    Path(space): Path<String>,
    uri: Uri,
) -> Answer<api::History> {
    let parameters = Parameters::only(&uri, &["key", "from"])?;
    let key: String = parameters.required("key")?;
    let from = parameters.optional("from")?;
    app.desk
        .history(&caller, &space, &key, from)
        .await
        .map(Json)
}

pub(super) async fn proof(
    State(app): Shared,
    Known(caller): Known,
    Path(space): Path<String>,
    uri: Uri,
) -> Result<Attachment, Problem> {
    let parameters = Parameters::only(&uri, &["key", "with_neighbours"])?;
    let key: String = parameters.required("key")?;
    let neighbours = match parameters.optional("with_neighbours")? {
        Some(true) => Neighbours::Accepted,
        Some(false) | None => Neighbours::Refused,
    };

    let name = format!("{space}-{key}.proof");
    let file = app
        .desk
        .on_thread(async move |desk| desk.proof(&caller, &space, &key, neighbours).await);
    Ok(attachment(&name, file.await.map_err(Problem::of_read)?))
}

pub(super) async fn document(
    State(app): Shared,
    Known(caller): Known,
    Path(space): Path<String>,
    uri: Uri,
) -> Result<Attachment, Problem> {
    let parameters = Parameters::only(&uri, &["key", "sha256", "name", "version"])?;
    let key: String = parameters.required("key")?;
    let sha256: String = parameters.required("sha256")?;
    let name: Option<String> = parameters.optional("name")?;
    let version = parameters.optional("version")?;

    let found = app
        .desk
        .stored_document(&caller, &space, &key, &sha256, name.as_deref(), version);
    download(&app, &caller, found.await?).await
}

pub(super) async fn proposed_document(
    State(app): Shared,
    Known(caller): Known,
    Path((id, index)): Path<(String, String)>,
) -> Result<Attachment, Problem> {
    let id = agreement_id(&id)?;
    let index = index.parse().map_err(|_| no_route())?;
    let reader = caller.clone();
    let found = app
        .desk
        .on_thread(async move |desk| desk.proposed_document(&reader, id, index).await);
    download(&app, &caller, found.await?).await
}

async fn download(app: &App, caller: &Caller, document: Document) -> Result<Attachment, Problem> {
    let name = document.name().to_owned();
    let file = app
        .desk
        .on_thread(async move |desk| desk.download(&document).await);
    send_file(app, caller, &name, file).await
}

/// Waits for a place among the transfers, and only then produces the `file`.
pub(super) async fn send_file(
    app: &App,
    caller: &Caller,
    name: &str,
    file: impl Future<Output = Result<Vec<u8>, Problem>>,
) -> Result<Attachment, Problem> {
    let _permit = begin_transfer(app, caller).await?;
    let file = file.await?;
    Ok(attachment(
        name,
        Bytes::from_owner(Transfer { file, _permit }),
    ))
}

pub(super) async fn upload(
    State(app): Shared,
    Known(caller): Known,
    Path(space): Path<String>,
    uri: Uri,
    headers: HeaderMap,
    body: Body,
) -> Answer<api::Document> {
    let parameters = Parameters::only(&uri, &["name", "key"])?;
    let name: String = parameters.required("name")?;
    let key: Option<String> = parameters.optional("key")?;

    let (file, permit) = receive(&app, &caller, &space, &headers, body, DOCUMENT_BYTES_MAX).await?;
    let uploaded = app.desk.on_thread(async move |desk| {
        let _permit = permit;
        desk.upload(&caller, &space, key.as_deref(), &name, &file)
            .await
    });
    uploaded.await.map(Json)
}

pub(super) async fn import(
    State(app): Shared,
    Known(caller): Known,
    Path(space): Path<String>,
    uri: Uri,
    headers: HeaderMap,
    body: Body,
) -> Answer<api::Import> {
    let known = [
        "name",
        "existing",
        "locale",
        "utc_offset",
        "offset_changes",
        "layout",
        "digest",
    ];
    let parameters = Parameters::only(&uri, &known)?;
    let existing = parameters.optional::<String>("existing")?;
    let existing = match serde_json::from_value(existing.into()) {
        Ok(None | Some(api::Existing::Stop)) => Existing::Stop,
        Ok(Some(api::Existing::Keep)) => Existing::Keep,
        Ok(Some(api::Existing::Replace)) => Existing::Replace,
        Ok(Some(api::Existing::Update)) => Existing::Update,
        Err(_) => {
            return Err(Code::Invalid.because("'existing' must be stop, keep, update or replace"));
        }
    };
    let mut previewed = None;
    if uri.path().ends_with("/imports") {
        previewed = Some(parameters.required("digest")?);
    }

    let layout = layout(&parameters)?;
    let utc_offset = parameters.optional("utc_offset")?;
    let offset_changes = parameters.optional("offset_changes")?.unwrap_or_default();
    let (file, permit) = receive(&app, &caller, &space, &headers, body, FILE_BYTES_MAX).await?;
    let import = Import {
        space,
        file,
        existing,
        layout,
        skip_like: Vec::new(),
        utc_offset,
        offset_changes,
        previewed,
    };
    let imported = app.desk.on_thread(async move |desk| {
        let _permit = permit;
        desk.import(&caller, import).await
    });
    imported.await.map(Json)
}

pub(super) async fn import_layout(
    State(app): Shared,
    Known(caller): Known,
    Path(space): Path<String>,
    uri: Uri,
    headers: HeaderMap,
    body: Body,
) -> Answer<api::ImportLayout> {
    let parameters = Parameters::only(&uri, &["layout", "skip_like"])?;
    let layout = layout(&parameters)?;
    let skip_like = Vec::from_iter(parameters.optional::<u64>("skip_like")?);
    let (file, permit) = receive(&app, &caller, &space, &headers, body, FILE_BYTES_MAX).await?;
    let import = Import {
        space,
        file,
        layout,
        skip_like,
        ..Import::default()
    };
    let proposed = app.desk.on_thread(async move |desk| {
        let _permit = permit;
        desk.propose_layout(&caller, &import)
    });
    proposed.await.map(Json)
}

fn layout(parameters: &Parameters) -> Result<Layout, Problem> {
    let text: String = parameters.optional("layout")?.unwrap_or_default();
    let mut layout = Layout::parse(&text).map_err(|error| Code::Invalid.because(error))?;
    if let Some(locale) = parameters.optional("locale")? {
        layout.set_locale(locale);
    }
    Ok(layout)
}

/// Reads a file for `space`. A caller who may not write there takes no memory.
async fn receive(
    app: &App,
    caller: &Caller,
    space: &str,
    headers: &HeaderMap,
    body: Body,
    bytes_max: usize,
) -> Result<(Bytes, Permit), Problem> {
    let book = app.desk.book_with(space).await?;
    caller.view(Right::Write, &book, space)?;

    // The envelope of a form would be taken for a part of the file.
    let media_type = text(headers, "content-type").unwrap_or_default();
    if media_type
        .to_ascii_lowercase()
        .starts_with("multipart/form-data")
    {
        return Err(Code::MediaType.because(
            "the body must be the file itself and not a form, so send it as \
             application/octet-stream, for example with `curl --data-binary @FILE`",
        ));
    }

    // The compressed bytes would be stored, with another digest than the file has.
    let encoding = text(headers, "content-encoding").unwrap_or_default();
    if !encoding.is_empty() && !encoding.eq_ignore_ascii_case("identity") {
        return Err(Code::MediaType.because(
            "the desk does not decompress a body, so send the file without Content-Encoding",
        ));
    }

    let permit = begin_transfer(app, caller).await?;
    Ok((read_body(body, bytes_max).await?, permit))
}

async fn begin_transfer(app: &App, caller: &Caller) -> Result<Permit, Problem> {
    let id = sha256(&[b"transfer\0", caller.identity.subject.as_bytes()]);
    let wait = async {
        Some(Permit {
            _of_caller: app.desk.share(id, CALLER_TRANSFERS_MAX).await,
            _of_desk: Arc::clone(&app.transfers).acquire_owned().await.ok()?,
        })
    };

    let permit = timeout(TRANSFER_WAIT, wait).await.ok().flatten();
    permit.ok_or_else(|| Code::Busy.because("too many files are being transferred"))
}

pub(super) async fn dry_run(
    State(app): Shared,
    Known(caller): Known,
    body: Body,
) -> Answer<api::Trial> {
    let request: Write = parse(&read_body(body, JSON_BYTES_MAX).await?)?;
    app.desk.dry_run(&caller, &request.changes).await.map(Json)
}

pub(super) async fn write(
    State(app): Shared,
    Known(caller): Known,
    headers: HeaderMap,
    body: Body,
) -> Answer<api::Written> {
    let body = read_body(body, JSON_BYTES_MAX).await?;
    let ticket = ticket(&caller, &headers, "write", &body)?;
    let request: Write = parse(&body)?;

    let desk = Arc::clone(&app.desk);
    let write = Box::pin(async move {
        let premises = Premises::default();
        desk.write(&caller, ticket, &request.changes, premises)
            .await
    });
    app.desk.spawn_write(write).await.map(Json)
}

pub(super) async fn propose(
    State(app): Shared,
    Known(caller): Known,
    headers: HeaderMap,
    body: Body,
) -> Answer<api::Decided> {
    let body = read_body(body, JSON_BYTES_MAX).await?;
    let ticket = ticket(&caller, &headers, "propose", &body)?;
    let request = parse(&body)?;
    let proposed = app.desk.on_thread(async move |desk| {
        let premises = Premises::default();
        desk.propose(&caller, ticket, request, premises).await
    });
    proposed.await.map(Json)
}

pub(super) async fn try_action(
    State(app): Shared,
    Known(caller): Known,
    Path((space, name)): Path<(String, String)>,
    body: Body,
) -> Answer<api::Trial> {
    let request = parse(&read_body(body, JSON_BYTES_MAX).await?)?;
    let call = Call {
        space,
        name,
        request,
    };
    let tried = app
        .desk
        .on_thread(async move |desk| desk.try_action(&caller, &call).await);
    tried.await.map(Json)
}

pub(super) async fn perform(
    State(app): Shared,
    Known(caller): Known,
    Path((space, name)): Path<(String, String)>,
    headers: HeaderMap,
    body: Body,
) -> Answer<api::Performed> {
    let body = read_body(body, JSON_BYTES_MAX).await?;
    let ticket = ticket(&caller, &headers, &format!("action {space} {name}"), &body)?;
    let call = Call {
        space,
        name,
        request: parse(&body)?,
    };

    let outcome = app
        .desk
        .on_thread(async move |desk| desk.perform(&caller, ticket, &call).await);
    Ok(Json(outcome.await?.into()))
}

fn ticket(
    caller: &Caller,
    headers: &HeaderMap,
    route: &str,
    body: &[u8],
) -> Result<Ticket, Problem> {
    // A caller who sends a condition must not believe that it was checked.
    for name in ["if-match", "if-none-match", "if-unmodified-since"] {
        if headers.contains_key(name) {
            return Err(Code::Invalid.because(format!(
                "the header {name} is not supported, so give each change a 'version' instead"
            )));
        }
    }

    let key = text(headers, "idempotency-key").unwrap_or_default();
    Ticket::new(caller, key, route, body)
}

pub(super) async fn inbox(State(app): Shared, Known(caller): Known) -> Answer<api::Inbox> {
    let current = app.desk.current().await?;
    let inbox = app
        .desk
        .on_thread(async move |desk| desk.inbox(&caller, current).await);
    inbox.await.map(Json)
}

pub(super) async fn agreement(
    State(app): Shared,
    Known(caller): Known,
    Path(id): Path<String>,
) -> Answer<api::Agreement> {
    let id = agreement_id(&id)?;
    let shown = app
        .desk
        .on_thread(async move |desk| desk.agreement(&caller, id).await);
    shown.await.map(Json)
}

pub(super) async fn accept(
    State(app): Shared,
    Known(caller): Known,
    Path(id): Path<String>,
    body: Body,
) -> Answer<api::Decided> {
    let id = agreement_id(&id)?;
    let Decision { digest } = parse(&read_body(body, JSON_BYTES_MAX).await?)?;
    let decided = app
        .desk
        .on_thread(async move |desk| desk.accept(&caller, id, digest).await);
    decided.await.map(Json)
}

pub(super) async fn reject(
    State(app): Shared,
    Known(caller): Known,
    Path(id): Path<String>,
    body: Body,
) -> Answer<api::Decided> {
    let id = agreement_id(&id)?;
    let Decision { digest } = parse(&read_body(body, JSON_BYTES_MAX).await?)?;
    let decided = app
        .desk
        .on_thread(async move |desk| desk.reject(&caller, id, digest).await);
    decided.await.map(Json)
}

fn agreement_id(text: &str) -> Result<Digest, Problem> {
    let parsed = text.parse();
    parsed.map_err(|_| Code::NotFound.because("an agreement's id has 64 hex digits"))
}

pub(super) async fn changes(
    State(app): Shared,
    Known(caller): Known,
    uri: Uri,
) -> Answer<api::Changes> {
    let parameters = Parameters::only(&uri, &["after", "space", "wait_s"])?;
    let after: Option<String> = parameters.optional("after")?;
    let space: Option<String> = parameters.optional("space")?;
    let wait = Duration::from_secs(parameters.optional("wait_s")?.unwrap_or(0));

    let changes = app
        .desk
        .changes(&caller, after.as_deref(), space.as_deref(), wait);
    changes.await.map(Json)
}
