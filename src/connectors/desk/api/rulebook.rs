//! The types that describe the spaces and their fields.

use schemars::JsonSchema;
use serde::Serialize;
use serde_with::skip_serializing_none;

/// The spaces that the caller may read.
#[skip_serializing_none]
#[derive(Serialize, JsonSchema)]
pub(crate) struct Rulebook {
    pub(crate) title: Option<String>,
    /// The values of a field of the type `member`.
    pub(crate) members: Vec<String>,
    pub(crate) spaces: Vec<Space>,
}

/// A space of the rulebook.
#[skip_serializing_none]
#[derive(Serialize, JsonSchema)]
pub(crate) struct Space {
    pub(crate) name: String,
    pub(crate) prefix: String,
    pub(crate) description: Option<String>,
    /// For example `{batch}/{serial}`. Without one, a form must ask for the key.
    pub(crate) key_template: Option<String>,
    pub(crate) key_fields: Vec<String>,
    pub(crate) mode: Mode,
    pub(crate) is_confidential: bool,
    /// If there are none, a record has `text` instead of `fields`.
    pub(crate) fields: Vec<Field>,
    pub(crate) rules: Vec<Rule>,
    /// Whether the caller may write and propose.
    pub(crate) may_write: bool,
    /// Whether the company is among the space's writers.
    pub(crate) is_writer: bool,
    pub(crate) may_approve: bool,
    /// How many different people may have to approve a change, which is 1 or 2.
    pub(crate) approvers: usize,
    /// Whether the space has further fields, which the caller may not see.
    pub(crate) has_hidden_fields: bool,
}

#[derive(Clone, Copy, PartialEq, Eq, Serialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum Mode {
    Changeable,
    AppendOnly,
    Once,
}

/// A typed field.
#[skip_serializing_none]
#[derive(Serialize, JsonSchema)]
pub(crate) struct Field {
    pub(crate) name: String,
    #[serde(rename = "type")]
    pub(crate) kind: FieldType,
    pub(crate) description: Option<String>,
    pub(crate) is_optional: bool,
    pub(crate) is_fixed: bool,
    /// The most decimal places.
    pub(crate) places: Option<u8>,
    pub(crate) choices: Option<Vec<String>>,
    /// The space whose key this field holds. The caller may lack the right to read it.
    pub(crate) refers_to: Option<String>,
    pub(crate) lines: Option<Vec<Field>>,
    /// The fields or companies that name the readers of a private field. It is empty for a public
    /// field.
    pub(crate) readers: Vec<String>,
    pub(crate) is_erasable: bool,
    /// How the field gets its value if a change leaves it out. Only a `computed` one cannot be
    /// given another value.
    pub(crate) derivation: Option<Derivation>,
    /// The default, if `derivation` is `constant`.
    pub(crate) default_value: Option<String>,
}

#[derive(Clone, Copy, PartialEq, Eq, Serialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Derivation {
    Computed,
    Constant,
    Today,
    Next,
}

#[derive(Clone, Copy, PartialEq, Eq, Serialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub(crate) enum FieldType {
    Text,
    Integer,
    Decimal,
    Boolean,
    Date,
    Time,
    Choice,
    Member,
    Reference,
    Document,
    Lines,
}

/// A written rule.
#[derive(Serialize, JsonSchema)]
pub(crate) struct Rule {
    pub(crate) message: String,
    pub(crate) expression: String,
}
