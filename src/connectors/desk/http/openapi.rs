//! Generates the OpenAPI description. The responses of a route follow from the type that its
//! handler returns, and `schemars` derives the schemas from the types in `api`.

use std::sync::Arc;

use axum::handler::Handler;
use axum::http::Method;
use axum::routing::{MethodRouter, on};
use axum::{Json, Router};
use schemars::r#gen::SchemaSettings;
use schemars::schema::{InstanceType, Schema, SchemaObject};
use schemars::visit::{Visitor, visit_schema_object};
use schemars::{JsonSchema, Map, SchemaGenerator};
use serde_json::{Value, json};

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
impl_returns!(A, B, C, D);
impl_returns!(A, B, C, D, E);
impl_returns!(A, B, C, D, E, F);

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
        router.route(self.path, self.handler)
    }

    fn describe(&self, generator: &mut SchemaGenerator) -> Value {
        let mut operation = self.operation.clone();

        let mut parameters = Vec::new();
        for parameter in self.parameters {
            let mut schema = (parameter.schema)(generator);
            Simplifier::default().visit_schema(&mut schema);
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
    let settings = SchemaSettings::openapi3().with(|settings| settings.option_nullable = false);
    let mut generator = settings.into_generator();

    let mut paths = json!({});
    for route in routes {
        paths[route.path][route.method.as_str().to_lowercase()] = route.describe(&mut generator);
    }
    let problem = Json::<Problem>::content(&mut generator);

    let is_inlined = |(name, schema): &(String, Schema)| {
        let is_enum = matches!(schema, Schema::Object(object) if object.enum_values.is_some());
        is_enum && *name != AgreementState::schema_name()
    };
    let (inlined, mut schemas) = generator
        .take_definitions()
        .into_iter()
        .partition(is_inlined);
    let mut simplifier = Simplifier { inlined };
    for schema in schemas.values_mut() {
        simplifier.visit_schema(schema);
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
    inlined: Map<String, Schema>,
}

impl Visitor for Simplifier {
    fn visit_schema_object(&mut self, schema: &mut SchemaObject) {
        if let Some(reference) = &schema.reference
            && let Some((_, name)) = reference.rsplit_once('/')
            && let Some(Schema::Object(inlined)) = self.inlined.get(name)
        {
            *schema = SchemaObject {
                metadata: schema.metadata.take(),
                ..inlined.clone()
            };
        }

        if schema.instance_type == Some(InstanceType::Integer.into()) {
            schema.format = Some("int64".into());
            schema.number = None;
        }
        if let Some(array) = &mut schema.array {
            array.unique_items = None;
        }
        if let Some(object) = &mut schema.object
            && !object.properties.is_empty()
        {
            object.additional_properties = None;
        }
        visit_schema_object(self, schema);
    }
}
