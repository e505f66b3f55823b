//! The routes of lists, their workbooks, and the settings that people save for them.

use std::sync::Arc;

use axum::Json;
use axum::body::Body;
use axum::extract::{Path, State};
use axum::http::{Method, Uri};
use axum::response::NoContent;

use super::app::{App, JSON_BYTES_MAX, Parameters, parse, read_body};
use super::guard::Known;
use super::handlers::send_file;
use super::openapi::Route;
use super::parameters::{Parameter, SPACE, in_path, optional, required};
use super::replies::{Answer, Attachment};
use crate::api;
use crate::listing::{ROWS_DEFAULT, Selection};
use crate::problem::Problem;

const FILTER: Parameter = optional(
    "filter",
    "`FIELD:OPERATOR:VALUE`, where the operator is `eq`, `ne`, `lt`, `le`, `gt`, `ge`, \
     `contains`, `starts`, `empty` or `present`. `contains` and `starts` ignore case. For a time, \
     a date means that whole day in UTC. The field `_key` is the key. All filters must hold.",
)
.of::<Vec<String>>();
const SEARCH: Parameter = optional(
    "search",
    "Words that must all occur in the key or the values, in any case.",
);
const SORT: Parameter = optional(
    "sort",
    "A field, `_key` (the default) or `_time`. A leading `-` reverses the order.",
);
const GROUP_BY: Parameter = optional("group_by", "A field.");
const OFFSET: Parameter = optional(
    "offset",
    "How many rows to skip. Pages shift when records are added or deleted, so to read every \
     record, give no `sort` and no `locale`, and ask for the next page with \
     `filter=_key:gt:LAST_KEY` instead.",
)
.of::<u64>();
const LIMIT: Parameter = optional("limit", "At most 1,000. The default is 100.").of::<u64>();
const LOCALE: Parameter = optional(
    "locale",
    "The reader's language, such as `en-GB`. The order, the search, `contains` and `starts` then \
     use what a person sees: labels, local numbers and dates, and key 2 before key 10.",
);
const COLUMN: Parameter = optional(
    "column",
    "A field to export after the key. The default is all of them.",
)
.of::<Vec<String>>();
const KIND: Parameter = in_path(
    "kind",
    "`views` for the caller's own saved views, or `layouts` for the layouts of imports, which \
     all who may import into the space share.",
);
const NAME: Parameter = required("name", "At most 80 characters.");
const SAVED: &str = "/v1/spaces/{space}/saved/{kind}";

pub(super) fn routes() -> Vec<Route> {
    vec![
        Route::new(Method::GET, "/v1/spaces/{space}/records", records)
            .named("listRecords", "List, search and total records")
            .parameters(&[SPACE, FILTER, SEARCH, SORT, GROUP_BY, OFFSET, LIMIT, LOCALE]),
        Route::new(Method::GET, "/v1/spaces/{space}/workbook", workbook)
            .named("exportRecords", "Download a list as an XLSX workbook")
            .explained("It can have a million cells. Each field of lines gets a sheet of its own.")
            .parameters(&[SPACE, FILTER, SEARCH, SORT, LOCALE, COLUMN]),
        Route::new(Method::GET, SAVED, saved)
            .named("listSaved", "List saved views or layouts")
            .parameters(&[SPACE, KIND]),
        Route::new(Method::PUT, SAVED, save)
            .named("save", "Save a view or a layout under a name")
            .parameters(&[SPACE, KIND, NAME])
            .body::<Json<api::SavedText>>(),
        Route::new(Method::DELETE, SAVED, remove)
            .named("removeSaved", "Remove a saved view or layout")
            .parameters(&[SPACE, KIND, NAME]),
    ]
}

fn selection(parameters: &Parameters) -> Result<Selection, Problem> {
    Ok(Selection {
        filters: parameters.all("filter"),
        search: parameters.optional("search")?.unwrap_or_default(),
        sort: parameters.optional("sort")?.unwrap_or_default(),
        group_by: parameters.optional("group_by")?,
        locale: parameters.optional("locale")?,
        offset: parameters.optional("offset")?.unwrap_or(0),
        limit: parameters.optional("limit")?.unwrap_or(ROWS_DEFAULT),
    })
}

async fn records(
    State(app): State<Arc<App>>,
    Known(caller): Known,
    Path(space): Path<String>,
    uri: Uri,
) -> Answer<api::Records> {
    let known = [
        "filter", "search", "sort", "group_by", "offset", "limit", "locale",
    ];
    let selection = selection(&Parameters::only(&uri, &known)?)?;

    app.desk.mirror.include_own_writes_and_load(&space).await;
    let list = app
        .desk
        .search(move |desk| desk.list(&caller, &space, &selection));
    list.await.map(Json)
}

async fn workbook(
    State(app): State<Arc<App>>,
    Known(caller): Known,
    Path(space): Path<String>,
    uri: Uri,
) -> Result<Attachment, Problem> {
    let parameters = Parameters::only(&uri, &["filter", "search", "sort", "locale", "column"])?;
    let selection = selection(&parameters)?;
    let columns = parameters.all("column");

    app.desk.mirror.include_own_writes_and_load(&space).await;
    let name = format!("{space}.xlsx");
    let reader = caller.clone();
    let file = app
        .desk
        .search(move |desk| desk.workbook(&reader, &space, selection, &columns));
    send_file(&app, &caller, &name, file).await
}

async fn saved(
    State(app): State<Arc<App>>,
    Known(caller): Known,
    Path((space, kind)): Path<(String, String)>,
) -> Answer<api::SavedItems> {
    app.desk
        .saved(&caller, &space, kind.parse()?)?
        .items()
        .map(Json)
}

async fn save(
    State(app): State<Arc<App>>,
    Known(caller): Known,
    Path((space, kind)): Path<(String, String)>,
    uri: Uri,
    body: Body,
) -> Result<NoContent, Problem> {
    let saved = app.desk.saved(&caller, &space, kind.parse()?)?;
    let name = Parameters::only(&uri, &["name"])?.required("name")?;
    let api::SavedText { text } = parse(&read_body(body, JSON_BYTES_MAX).await?)?;

    // The body can take long enough for the caller to lose their rights.
    app.desk.confirm(&caller)?;
    saved.set(name, Some(text)).await?;
    Ok(NoContent)
}

async fn remove(
    State(app): State<Arc<App>>,
    Known(caller): Known,
    Path((space, kind)): Path<(String, String)>,
    uri: Uri,
) -> Result<NoContent, Problem> {
    let saved = app.desk.saved(&caller, &space, kind.parse()?)?;
    let name = Parameters::only(&uri, &["name"])?.required("name")?;
    saved.set(name, None).await?;
    Ok(NoContent)
}
