//! The types that handlers return, each with its statuses and its content for `/openapi.json`.

use axum::Json;
use axum::http::StatusCode;
use axum::http::header::CONTENT_TYPE;
use axum::response::{IntoResponse, NoContent, Response};
use schemars::{JsonSchema, SchemaGenerator};
use serde_json::{Value, json};

use crate::api::Status;
use crate::problem::Problem;

pub(super) type Statuses = &'static [(u16, &'static str)];
pub(super) type Answer<T> = Result<Json<T>, Problem>;

/// A file that a browser saves and never shows.
pub(super) struct Attachment(pub(super) Response);

/// A redirect, which may set cookies.
pub(super) struct SeeOther(pub(super) Response);

pub(super) struct Metrics(pub(super) String);

pub(super) trait Described {
    const STATUSES: Statuses = &[(200, "Success")];

    /// Returns the media type with its schema, if there is a body.
    fn content(_: &mut SchemaGenerator) -> Option<Value> {
        None
    }
}

impl<T: Described> Described for Result<T, Problem> {
    const STATUSES: Statuses = T::STATUSES;

    fn content(generator: &mut SchemaGenerator) -> Option<Value> {
        T::content(generator)
    }
}

impl<Headers, T: Described> Described for (Headers, T) {
    const STATUSES: Statuses = T::STATUSES;

    fn content(generator: &mut SchemaGenerator) -> Option<Value> {
        T::content(generator)
    }
}

impl<T: JsonSchema> Described for Json<T> {
    fn content(generator: &mut SchemaGenerator) -> Option<Value> {
        Some(json!({"application/json": {"schema": generator.subschema_for::<T>()}}))
    }
}

impl Described for NoContent {
    const STATUSES: Statuses = &[(204, "Success")];
}

impl Described for SeeOther {
    const STATUSES: Statuses = &[(303, "Success")];
}

impl IntoResponse for SeeOther {
    fn into_response(self) -> Response {
        self.0
    }
}

impl Described for Attachment {
    fn content(_: &mut SchemaGenerator) -> Option<Value> {
        let schema = json!({"type": "string", "format": "binary"});
        Some(json!({"application/octet-stream": {"schema": schema}}))
    }
}

impl IntoResponse for Attachment {
    fn into_response(self) -> Response {
        self.0
    }
}

impl Described for Metrics {
    fn content(_: &mut SchemaGenerator) -> Option<Value> {
        Some(json!({"text/plain": {"schema": {"type": "string"}}}))
    }
}

impl IntoResponse for Metrics {
    fn into_response(self) -> Response {
        let headers = [(CONTENT_TYPE, "text/plain; version=0.0.4; charset=utf-8")];
        (headers, self.0).into_response()
    }
}

impl Described for Status {
    const STATUSES: Statuses = &[(200, "Success"), (503, "A check fails")];

    fn content(generator: &mut SchemaGenerator) -> Option<Value> {
        Json::<Self>::content(generator)
    }
}

impl IntoResponse for Status {
    fn into_response(self) -> Response {
        let code = if self.is_healthy {
            StatusCode::OK
        } else {
            StatusCode::SERVICE_UNAVAILABLE
        };
        (code, Json(self)).into_response()
    }
}
