//! Describes the parameters in the paths, queries and headers of requests.

use schemars::{JsonSchema, Schema, SchemaGenerator};

pub(super) const SPACE: Parameter = in_path("space", "The space's name.");
pub(super) const KEY: Parameter = required("key", "The key without the space's prefix.");
pub(super) const FILE_NAME: Parameter = required("name", "The file's name.");
pub(super) const IDEMPOTENCY_KEY: Parameter = header(
    "Idempotency-Key",
    "1 to 128 visible ASCII characters that the caller chooses, and never uses for another \
     request. The same request with the same key never writes twice, at any desk of the \
     company. For seven days it returns the first result. Another request with that key \
     gets 409 `key_reused`.",
);

#[derive(Clone, Copy)]
pub(super) struct Parameter {
    pub(super) name: &'static str,
    pub(super) description: &'static str,
    pub(super) location: &'static str,
    pub(super) is_required: bool,
    pub(super) schema: fn(&mut SchemaGenerator) -> Schema,
}

impl Parameter {
    pub(super) const fn of<T: JsonSchema>(mut self) -> Self {
        self.schema = T::json_schema;
        self
    }
}

pub(super) const fn required(name: &'static str, description: &'static str) -> Parameter {
    Parameter {
        name,
        description,
        location: "query",
        is_required: true,
        schema: String::json_schema,
    }
}

pub(super) const fn optional(name: &'static str, description: &'static str) -> Parameter {
    Parameter {
        is_required: false,
        ..required(name, description)
    }
}

pub(super) const fn in_path(name: &'static str, description: &'static str) -> Parameter {
    Parameter {
        location: "path",
        ..required(name, description)
    }
}

const fn header(name: &'static str, description: &'static str) -> Parameter {
    Parameter {
        location: "header",
        ..required(name, description)
    }
}
