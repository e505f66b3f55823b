//! The routes of lists, their workbooks, and the settings that people save for them.

use axum::Json;
use axum::body::Body;
use axum::http::{Method, Uri};
use axum::response::NoContent;
use consortium_rulebook::Month;
use consortium_sheets::{Locale, Zone};
use serde_json::{Value, json};

use super::app::{Parameters, read_json};
use super::call::Call;
use super::openapi::Route;
use super::parameters::{Parameter, SPACE, in_path, optional, required};
use super::replies::{Answer, Attachment};
use super::transfers::send_file;
use crate::access::rights::Right;
use crate::api;
use crate::listing::{ROWS_DEFAULT, Selection};
use crate::mirror::current::Current;
use crate::problem::{Code, Problem};
use crate::saved::Kind;

const FILTER: Parameter = optional(
    "filter",
    "`FIELD:OPERATOR:VALUE`, where the operator is `eq`, `ne`, `lt`, `le`, `gt`, `ge`, \
     `contains`, `starts`, `empty` or `present`. `contains` and `starts` ignore case. For a time, \
     a date means that whole day. The field `_key` is the key. All filters must hold.",
)
.of::<Vec<String>>();
const SEARCH: Parameter = optional(
    "search",
    "Words that must all occur in the key or the values, in any case.",
);
const ONLY: Parameter = optional(
    "only",
    "`open` leaves out the records that have been closed, or are being closed.",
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
const TIME_ZONE: Parameter = optional(
    "time_zone",
    "The zone in which times are searched, filtered by day and exported, such as \
     `Europe/Paris`. The default is UTC.",
);
const TOTALS: Parameter = optional(
    "totals",
    "`true` adds the rulebook's totals and formulas to the `fields` of each record. That is \
     implied if another parameter names one, which it can do as with a field.",
)
.of::<bool>();
const MONTH: Parameter = optional(
    "month",
    "A month such as `2027-12`. It adds the totals that are kept per month, as they are at its \
     end.",
);
const COLUMN: Parameter = optional(
    "column",
    "A field to export after the key, or `_time`. The default is all fields.",
)
.of::<Vec<String>>();
const KIND: Parameter = in_path(
    "kind",
    "`views` for the caller's own saved views, or `layouts` for the layouts of imports, which \
     all who may import into the space share.",
);
const NAME: Parameter = required("name", "At most 80 characters.");
const OF_LIST: &[Parameter] = &[
    SPACE, FILTER, SEARCH, ONLY, SORT, GROUP_BY, OFFSET, LIMIT, LOCALE, TIME_ZONE, TOTALS, MONTH,
];
const OF_WORKBOOK: &[Parameter] = &[
    SPACE, FILTER, SEARCH, ONLY, SORT, LOCALE, TIME_ZONE, TOTALS, MONTH, COLUMN,
];
const SAVED: &str = "/v1/spaces/{space}/saved/{kind}";

pub(super) fn routes() -> Vec<Route> {
    vec![
        Route::new(Method::GET, "/v1/spaces/{space}/records", records)
            .named("listRecords", "List, search and total records")
            .explained(
                "The list is current, or else the response is 503 `not_current`. If it may lack a \
                 record that the company could read, the response is 409 `incomplete`.",
            )
            .parameters(OF_LIST),
        Route::new(
            Method::GET,
            "/v1/spaces/{space}/partial-records",
            partial_records,
        )
        .named(
            "listPartialRecords",
            "List what the desk has, even if it is old or incomplete",
        )
        .parameters(OF_LIST),
        Route::new(Method::GET, "/v1/spaces/{space}/workbook", workbook)
            .named("exportRecords", "Download a list as an XLSX workbook")
            .explained(
                "It can have a million cells. Each field of lines gets a sheet of its own. If it \
                 would lack any value, the response is 409 `incomplete`.",
            )
            .parameters(OF_WORKBOOK),
        Route::new(
            Method::GET,
            "/v1/spaces/{space}/partial-workbook",
            partial_workbook,
        )
        .named(
            "exportPartialRecords",
            "Download a workbook whose first sheet says what it lacks",
        )
        .parameters(OF_WORKBOOK),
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

/// Tells the page how to show and read values. It answers with another locale, and without a zone,
/// if the desk does not know those of the browser.
pub(super) async fn notation(uri: Uri) -> Json<Value> {
    let parameters = Parameters::of(&uri);
    let locale: Option<Locale> = parameters.optional("locale").unwrap_or_default();
    let locale = locale.or_else(|| "en-001".parse().ok());
    let zone: Option<Zone> = parameters.optional("time_zone").unwrap_or_default();
    let conventions = locale.and_then(Locale::conventions);
    Json(json!({"locale": locale, "time_zone": zone, "conventions": conventions}))
}

fn selection(parameters: &Parameters) -> Result<Selection, Problem> {
    let only: Option<String> = parameters.optional("only")?;
    if only.as_ref().is_some_and(|only| only != "open") {
        return Err(Code::Invalid.because("the parameter 'only' must be 'open'"));
    }
    Ok(Selection {
        filters: parameters.all("filter"),
        search: parameters.optional("search")?.unwrap_or_default(),
        is_only_open: only.is_some(),
        sort: parameters.optional("sort")?.unwrap_or_default(),
        group_by: parameters.optional("group_by")?,
        locale: parameters.optional("locale")?,
        time_zone: parameters.optional("time_zone")?.unwrap_or_default(),
        offset: parameters.optional("offset")?.unwrap_or(0),
        limit: parameters.optional("limit")?.unwrap_or(ROWS_DEFAULT),
        figures: None,
    })
}

/// Returns what the request selects, once a `current` copy has finished loading its space, so that
/// no thread waits for that. If the desk cannot get the figures that the request asks for, they
/// have no values, and `current` gets the reason.
async fn prepare(
    call: &Call,
    current: &mut Result<Current, Problem>,
) -> Result<Selection, Problem> {
    let Call {
        desk,
        space,
        parameters,
        ..
    } = call;
    let mut selection = selection(parameters)?;
    if let Ok(now) = *current {
        desk.mirror.await_spaces(now, &[space]).await;
    }

    let month: Option<Month> = parameters.optional("month")?;
    let rulebook = desk.mirror.rulebook();
    let Some(declared) = rulebook.with_figures(space) else {
        if month.is_some() {
            return Err(Code::Invalid.because("only a list of records with totals takes a month"));
        }
        return Ok(selection);
    };

    let columns = parameters.all("column");
    let is_figure = |name: &str| declared.figure(name).is_some();
    let is_named = selection.names().any(is_figure) || columns.iter().any(|name| is_figure(name));
    if !is_named && month.is_none() && parameters.optional("totals")? != Some(true) {
        return Ok(selection);
    }

    call.caller.view(Right::Read, &rulebook, space)?;
    selection.figures = Some(desk.unknown_figures(month));
    if let Ok(now) = *current {
        match Box::pin(desk.list_figures(now, space, month)).await {
            Ok(figures) => selection.figures = Some(figures),
            Err(problem) => *current = Err(problem),
        }
    }
    Ok(selection)
}

async fn records(call: Call) -> Answer<api::Records> {
    let mut current = call.desk.current().await;
    let selection = prepare(&call, &mut current).await?;
    let list = call
        .desk
        .search(move |desk| desk.list(&call.caller, current?, &call.space, &selection));
    list.await.map(Json)
}

async fn partial_records(call: Call) -> Answer<api::PartialRecords> {
    let mut current = call.desk.current_soon().await;
    let selection = prepare(&call, &mut current).await?;
    let list = call
        .desk
        .search(move |desk| desk.partial_list(&call.caller, current, &call.space, &selection));
    list.await.map(Json)
}

async fn workbook(call: Call) -> Result<Attachment, Problem> {
    let current = call.desk.current().await;
    export(call, current, false).await
}

async fn partial_workbook(call: Call) -> Result<Attachment, Problem> {
    let current = call.desk.current_soon().await;
    export(call, current, true).await
}

async fn export(
    call: Call,
    mut current: Result<Current, Problem>,
    is_partial: bool,
) -> Result<Attachment, Problem> {
    let selection = prepare(&call, &mut current).await?;
    let end = if is_partial { "-partial" } else { "" };
    let name = format!("{}{end}.xlsx", call.space);

    let Call { caller, space, .. } = call.clone();
    let columns = call.parameters.all("column");
    let file = call.desk.search(move |desk| {
        desk.workbook(&caller, current, &space, selection, &columns, is_partial)
    });
    send_file(&call, &name, file).await
}

async fn saved(call: Call) -> Answer<api::SavedItems> {
    call.on_thread(async |call| {
        let saved = call.desk.saved(&call.caller, &call.space, kind(&call)?)?;
        saved.items().await
    })
    .await
}

async fn save(call: Call, body: Body) -> Result<NoContent, Problem> {
    let kind = kind(&call)?;
    call.desk.saved(&call.caller, &call.space, kind)?;
    let name = call.text("name")?;
    let api::SavedText { text } = read_json(body).await?;

    // The body can take long enough for the caller to lose their rights.
    call.desk.confirm(&call.caller)?;
    let saving = call.desk.on_thread(async move |desk| {
        desk.save_item(&call.caller, &call.space, kind, name, text)
            .await
    });
    saving.await?;
    Ok(NoContent)
}

async fn remove(call: Call) -> Result<NoContent, Problem> {
    let saved = call.desk.saved(&call.caller, &call.space, kind(&call)?)?;
    saved.remove(&call.text("name")?).await?;
    Ok(NoContent)
}

fn kind(call: &Call) -> Result<Kind, Problem> {
    match call.text("kind")?.as_str() {
        "views" => Ok(Kind::Views),
        "layouts" => Ok(Kind::Layouts),
        _ => Err(Code::NotFound.because("only 'views' and 'layouts' can be saved")),
    }
}
