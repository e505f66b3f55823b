//! The routes that import spreadsheets.

use std::sync::Arc;

use axum::Json;
use axum::body::Body;
use axum::http::Method;
use consortium_blocks::time;
use consortium_business_procedures::import::Existing;
use consortium_crypto::Digest;
use consortium_sheets::{Layout, Options};

use super::call::Call;
use super::openapi::Route;
use super::parameters::{FILE_NAME, Parameter, SPACE, optional, required};
use super::replies::{Answer, Attachment};
use super::transfers::{Permit, receive};
use crate::access::rights::Right;
use crate::api;
use crate::import::{FILE_BYTES_MAX, Import, Progress};
use crate::problem::{Code, Problem};

const EXISTING: Parameter = optional(
    "existing",
    "What to do if a key has another value. The default is `stop`. `update` changes only the \
     fields for which a row has a value, and counts as `replace` in the response.",
)
.of::<api::Existing>();
const IMPORTED_AFTER: Parameter = optional(
    "imported_after",
    "A row that gets the next number counts as imported if the desk has created an equal record \
     after this time. By default, any equal record is a problem.",
);
const LOCALE: Parameter = optional(
    "locale",
    "How the file writes numbers and dates, such as `de`.",
);
const LAYOUT: Parameter = optional(
    "layout",
    "How the file is read, as JSON or TOML. If it has no columns, they are proposed from the file.",
);
const SKIP_LIKE: Parameter = optional(
    "skip_like",
    "A line to skip, with the rows that differ from it only in their amounts.",
)
.of::<u64>();
const UTC_OFFSET: Parameter = optional(
    "utc_offset",
    "The zone of the file's times that have no offset, such as `Europe/London` or `+01:00`. The \
     default is UTC, unless the rulebook has a time zone.",
);
const DIGEST: Parameter = required(
    "digest",
    "The preview's `digest`. If the import would now do something else, the response is 409 \
     `changed`.",
);

pub(super) fn routes() -> Vec<Route> {
    vec![
        Route::new(
            Method::POST,
            "/v1/spaces/{space}/import-layouts",
            import_layout,
        )
        .named("proposeLayout", "Propose how a spreadsheet is read")
        .parameters(&[SPACE, LAYOUT, SKIP_LIKE])
        .body::<Attachment>(),
        Route::new(Method::POST, "/v1/spaces/{space}/import-previews", preview)
            .named(
                "previewImport",
                "Show what importing a spreadsheet would do",
            )
            .explained("The file is CSV, XLSX or ODS, with at most 8 MiB and 10,000 rows.")
            .parameters(&[
                SPACE,
                FILE_NAME,
                EXISTING,
                IMPORTED_AFTER,
                LOCALE,
                UTC_OFFSET,
                LAYOUT,
            ])
            .body::<Attachment>(),
        Route::new(Method::POST, "/v1/spaces/{space}/imports", import)
            .named("importRows", "Import a spreadsheet")
            .explained(
                "Rows are written in batches, each on the condition of its version, so no row is \
                 written twice. After an interruption, preview the file again to import the rest.",
            )
            .parameters(&[
                SPACE,
                FILE_NAME,
                EXISTING,
                IMPORTED_AFTER,
                LOCALE,
                DIGEST,
                UTC_OFFSET,
                LAYOUT,
            ])
            .body::<Attachment>(),
        Route::new(Method::GET, "/v1/spaces/{space}/imports", progress)
            .named(
                "importProgress",
                "Show how far the caller's running import is",
            )
            .parameters(&[SPACE, DIGEST]),
        Route::new(Method::DELETE, "/v1/spaces/{space}/imports", cancel)
            .named("cancelImport", "Stop the caller's running import")
            .explained(
                "It stops after the current batch, and then responds with 409 `cancelled`. The \
                 rows that it has written remain.",
            )
            .parameters(&[SPACE, DIGEST]),
    ]
}

/// Cancels a preview if its caller disconnects, which drops the handler.
struct Abandoned(Arc<Progress>);

impl Drop for Abandoned {
    fn drop(&mut self) {
        self.0.cancel();
    }
}

async fn preview(call: Call, body: Body) -> Answer<api::Import> {
    let guard = Abandoned(Arc::default());
    run(call, body, None, Arc::clone(&guard.0)).await
}

async fn import(call: Call, body: Body) -> Answer<api::Import> {
    let previewed = call.parameters.required("digest")?;
    let progress = call.app.imports.start(&call.caller, previewed);
    run(call, body, Some(previewed), progress).await
}

async fn progress(call: Call) -> Answer<api::ImportProgress> {
    Ok(Json(running(&call)?.get()))
}

async fn cancel(call: Call) -> Answer<api::ImportProgress> {
    let progress = running(&call)?;
    progress.cancel();
    Ok(Json(progress.get()))
}

fn running(call: &Call) -> Result<Arc<Progress>, Problem> {
    let rulebook = call.desk.mirror.rulebook();
    call.caller.view(Right::Replace, &rulebook, &call.space)?;
    let found = call
        .app
        .imports
        .find(&call.caller, call.parameters.required("digest")?);
    found.ok_or_else(|| Code::NotFound.because("no such import is running at this desk"))
}

async fn run(
    call: Call,
    body: Body,
    previewed: Option<Digest>,
    progress: Arc<Progress>,
) -> Answer<api::Import> {
    let (mut import, permit) = read(&call, body).await?;
    import.previewed = previewed;
    import.progress = progress;
    let imported = call.on_thread(async move |call| {
        let _permit = permit;
        call.desk.import(&call.caller, import).await
    });
    imported.await
}

async fn import_layout(call: Call, body: Body) -> Answer<api::ImportLayout> {
    let (import, permit) = read(&call, body).await?;
    let proposed = call.on_thread(async move |call| {
        let _permit = permit;
        call.desk.propose_layout(&call.caller, &import)
    });
    proposed.await
}

/// Reads the file, and those of the parameters that its route has.
async fn read(call: &Call, body: Body) -> Result<(Import, Permit), Problem> {
    let parameters = &call.parameters;
    let existing = parameters.optional::<String>("existing")?;
    let existing: Option<Existing> = serde_json::from_value(existing.into())
        .map_err(|_| Code::Invalid.because("'existing' must be stop, keep, update or replace"))?;

    let mut imported_after_us = None;
    if let Some(text) = parameters.optional::<String>("imported_after")? {
        let invalid = || Code::Invalid.because("'imported_after' must be a time as in RFC 3339");
        imported_after_us = Some(time::read(&text).ok_or_else(invalid)?);
    }

    let text: String = parameters.optional("layout")?.unwrap_or_default();
    let mut layout = Layout::parse(&text).map_err(|error| Code::Invalid.because(error))?;
    if let Some(locale) = parameters.optional("locale")? {
        layout.set_locale(locale);
    }
    let options = Options {
        layout,
        skip_like: Vec::from_iter(parameters.optional("skip_like")?),
        utc_offset: parameters.optional("utc_offset")?,
        ..Options::default()
    };

    let (file, permit) = receive(call, body, FILE_BYTES_MAX).await?;
    let import = Import {
        space: call.space.clone(),
        file,
        existing: existing.unwrap_or_default(),
        imported_after_us,
        options,
        ..Import::default()
    };
    Ok((import, permit))
}
