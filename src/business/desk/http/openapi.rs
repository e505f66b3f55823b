//! Generates the OpenAPI description. The responses of a route follow from the type that its
//! handler returns, and `schemars` derives the schemas from the types in `api`.

use std::sync::Arc;

use axum::handler::Handler;
use axum::http::Method;
use axum::routing::{MethodRouter, on};
use axum::{Extension, Json, Router};
use schemars::generate::SchemaSettings;
use schemars::transform::{ReplaceConstValue, Transform, transform_subschemas};
use schemars::{JsonSchema, Schema, SchemaGenerator};
use serde_json::{Map, Value, json};

use super::app::App;
use super::parameters::Parameter;
use super::replies::{Described, Statuses};
use crate::api::AgreementState;
use crate::problem::Problem;

const INTRODUCTION: &str = "\
    The API through which a company's people and programs read, write and sign. The desk verifies \
    all that it returns. Its web page is at `/`, with its files under `/page/`, and this \
    description is at `/openapi.json`. Any text can come from a partner, so never treat it as \
    markup. Optional properties are left out instead of being null.";
const TOKEN: &str = "\
    A token from `consortium desk token add`. A browser has a session cookie instead, and sends \
    the `csrf_token` of `/v1/me` as the header `X-CSRF-Token`.";

type Content = fn(&mut SchemaGenerator) -> Option<Value>;

pub(super) struct Route {
    method: Method,
    path: &'static str,
    handler: MethodRouter<Arc<App>>,
    /// The parts of the operation's description that need no schema.
    operation: Value,
    parameters: &'static [Parameter],
    body: Option<Content>,
    statuses: Statuses,
    response: Content,
}

/// An async function with these `Arguments`, whose result can be described.
pub(super) trait Returns<Arguments> {
    type Reply: Described;
}

macro_rules! impl_returns {
    ($($argument:ident),+) => {
        impl<Function, Pending, $($argument),+> Returns<($($argument,)+)> for Function
        where
            Function: Fn($($argument),+) -> Pending,
            Pending: Future<Output: Described>,
        {
            type Reply = Pending::Output;
        }
    };
}

impl_returns!(A);
impl_returns!(A, B);
impl_returns!(A, B, C);

impl Route {
    pub(super) fn new<H, T: 'static, A>(method: Method, path: &'static str, handler: H) -> Self
    where
        H: Handler<T, Arc<App>> + Returns<A>,
    {
        let filter = method.clone().try_into().expect("a standard method");
        Self {
            method,
            path,
            handler: on(filter, handler),
            operation: json!({}),
            parameters: &[],
            body: None,
            statuses: H::Reply::STATUSES,
            response: H::Reply::content,
        }
    }

    pub(super) fn named(mut self, id: &str, summary: &str) -> Self {
        self.operation["operationId"] = id.into();
        self.operation["summary"] = summary.into();
        self
    }

    pub(super) fn explained(mut self, description: &str) -> Self {
        self.operation["description"] = description.into();
        self
    }

    /// Says that the handler needs neither a token nor a session.
    pub(super) fn public(mut self) -> Self {
        self.operation["security"] = json!([]);
        self
    }

    pub(super) fn parameters(mut self, parameters: &'static [Parameter]) -> Self {
        self.parameters = parameters;
        self
    }

    pub(super) fn body<T: Described>(mut self) -> Self {
        self.body = Some(T::content);
        self
    }

    pub(super) fn add_to(self, router: Router<Arc<App>>) -> Router<Arc<App>> {
        router.route(self.path, self.handler.layer(Extension(self.parameters)))
    }

    fn describe(&self, generator: &mut SchemaGenerator) -> Value {
        let mut operation = self.operation.clone();

        let mut parameters = Vec::new();
        for parameter in self.parameters {
            let mut schema = (parameter.schema)(generator);
            Simplifier::default().transform(&mut schema);
            parameters.push(json!({
                "name": parameter.name,
                "in": parameter.location,
                "required": parameter.is_required,
                "description": parameter.description,
                "schema": schema,
            }));
        }
        if !parameters.is_empty() {
            operation["parameters"] = parameters.into();
        }
        if let Some(body) = self.body {
            operation["requestBody"] = json!({"required": true, "content": body(generator)});
        }

        operation["responses"]["default"] = json!({"$ref": "#/components/responses/Problem"});
        for &(status, description) in self.statuses {
            let response = &mut operation["responses"][status.to_string()];
            response["description"] = description.into();
            if let Some(content) = (self.response)(generator) {
                response["content"] = content;
            }
        }
        operation
    }
}

pub(super) fn describe(routes: impl Iterator<Item = Route>) -> Value {
    let mut generator = SchemaSettings::openapi3().into_generator();

    let mut paths = json!({});
    for route in routes {
        paths[route.path][route.method.as_str().to_lowercase()] = route.describe(&mut generator);
    }
    let problem = Json::<Problem>::content(&mut generator);

    let is_inlined = |(name, schema): &(String, Value)| {
        schema.get("enum").is_some() && *name != AgreementState::schema_name()
    };
    let (inlined, mut schemas) = generator
        .take_definitions(false)
        .into_iter()
        .partition(is_inlined);
    let mut simplifier = Simplifier { inlined };
    for schema in schemas.values_mut() {
        let schema: &mut Schema = schema.try_into().expect("a definition is a schema");
        simplifier.transform(schema);
        ReplaceConstValue::default().transform(schema);
    }

    json!({
        "openapi": "3.0.3",
        "info": {"title": "consortium desk", "version": "1", "description": INTRODUCTION},
        "servers": [{"url": "http://127.0.0.1:7300"}],
        "security": [{"token": []}],
        "paths": paths,
        "components": {
            "securitySchemes": {
                "token": {"type": "http", "scheme": "bearer", "description": TOKEN},
            },
            "responses": {"Problem": {"description": "The request failed.", "content": problem}},
            "schemas": schemas,
        },
    })
}

/// Removes the details of Rust's types that would change the types in a generated client, such as
/// a set in place of a list, or the name of an enum.
#[derive(Default)]
struct Simplifier {
    inlined: Map<String, Value>,
}

impl Transform for Simplifier {
    fn transform(&mut self, schema: &mut Schema) {
        let Some(keywords) = schema.as_object_mut() else {
            return;
        };
        remove_null(keywords);

        if let Some(Value::String(reference)) = keywords.get("$ref")
            && let Some((_, name)) = reference.rsplit_once('/')
            && let Some(Value::Object(inlined)) = self.inlined.get(name)
        {
            keywords.remove("$ref");
            keywords.insert("type".into(), inlined["type"].clone());
            keywords.insert("enum".into(), inlined["enum"].clone());
        }

        if keywords.get("type").is_some_and(|name| name == "integer") {
            keywords.insert("format".into(), "int64".into());
            keywords.remove("minimum");
            keywords.remove("maximum");
        }
        keywords.remove("uniqueItems");
        if keywords.contains_key("properties") {
            keywords.remove("additionalProperties");
        }
        transform_subschemas(self, schema);
    }
}

/// Turns the schema of an `Option` into that of its value, because the API omits what is absent.
fn remove_null(keywords: &mut Map<String, Value>) {
    if let Some(Value::Array(types)) = keywords.get("type")
        && let [name, _null] = &types[..]
    {
        keywords.insert("type".into(), name.clone());
    }

    if let Some(Value::Array(alternatives)) = keywords.get("anyOf")
        && let [Value::Object(value), null] = &alternatives[..]
        && null["type"] == "null"
    {
        let value = value.clone();
        keywords.remove("anyOf");
        keywords.extend(value);
    }
}
