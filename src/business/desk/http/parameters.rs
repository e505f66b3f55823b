//! Describes the parameters in the paths, queries and headers of requests.

use schemars::{JsonSchema, Schema, SchemaGenerator};

use crate::api::Existing;

pub(super) const NEXT: Parameter = optional(
    "next",
    "The fragment, without `#`, to which the browser returns.",
);
pub(super) const SESSION: Parameter = in_path("id", "The session's id.");
pub(super) const SPACE: Parameter = in_path("space", "The space's name.");
pub(super) const ACTION: Parameter = in_path("action", "The action's name.");
pub(super) const KEY: Parameter = required("key", "The key without the space's prefix.");
pub(super) const FROM: Parameter = optional("from", "The newest version to list.").of::<u64>();
pub(super) const WITH_NEIGHBOURS: Parameter = optional(
    "with_neighbours",
    "Accepts a proof that also shows other records, as it does before the ledger has format 7.",
)
.of::<bool>();
pub(super) const SHA256: Parameter = required(
    "sha256",
    "The document's digest, which selects it among the record's fields and lines.",
);
pub(super) const DOCUMENT_NAME: Parameter = optional(
    "name",
    "The document's name, which selects one of several identical files.",
);
pub(super) const VERSION: Parameter =
    optional("version", "A past version of the record.").of::<u64>();
pub(super) const FILE_NAME: Parameter = required("name", "The file's name.");
pub(super) const FUTURE_KEY: Parameter = optional(
    "key",
    "The key of the record that will get the document. It lets the document be erased or closed \
     with that record.",
);
pub(super) const EXISTING: Parameter = optional(
    "existing",
    "What to do if a key has another value. The default is `stop`. `update` changes only the \
     fields for which a row has a value, and counts as `replace` in the response.",
)
.of::<Existing>();
pub(super) const LOCALE: Parameter = optional(
    "locale",
    "How the file writes numbers and dates, such as `de`.",
);
pub(super) const LAYOUT: Parameter = optional(
    "layout",
    "How the file is read, as JSON or TOML. If it has no columns, they are proposed from the file.",
);
pub(super) const SKIP_LIKE: Parameter = optional(
    "skip_like",
    "A line to skip, with the rows that differ from it only in their amounts.",
)
.of::<u64>();
pub(super) const UTC_OFFSET: Parameter = optional(
    "utc_offset",
    "The offset of the file's times that have none, such as `+01:00`. The default is UTC, unless \
     the rulebook has a time zone.",
);
pub(super) const OFFSET_CHANGES: Parameter = optional(
    "offset_changes",
    "The local times from which other offsets apply, with the earliest first, such as \
     `202603290300+02:00_202610250300+01:00`.",
);
pub(super) const DIGEST: Parameter = required(
    "digest",
    "The preview's `digest`. If the import would now do something else, the response is 409 \
     `changed`.",
);
pub(super) const IDEMPOTENCY_KEY: Parameter = header(
    "Idempotency-Key",
    "1 to 128 visible ASCII characters that the caller chooses, and never uses for another \
     request. The same request with the same key never writes twice, at any desk of the \
     company. For seven days it returns the first result. Another request with that key \
     gets 409 `key_reused`.",
);
pub(super) const AGREEMENT: Parameter = in_path("id", "The agreement's id.");
pub(super) const CLOSING: Parameter = in_path("id", "The closing's id in the inbox.");
pub(super) const INDEX: Parameter = in_path("index", "The document's number.").of::<u64>();
pub(super) const AFTER: Parameter = optional(
    "after",
    "A cursor. Without one, the response is empty and has the present cursor.",
);
pub(super) const ONLY_SPACE: Parameter = optional("space", "Only this space.");
pub(super) const WAIT_S: Parameter = optional(
    "wait_s",
    "How long to wait for a change. The default is 0, and the most is 30.",
)
.of::<u64>();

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
