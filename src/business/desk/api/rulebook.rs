//! The types that describe the spaces and their fields.

use std::collections::BTreeMap;

use schemars::JsonSchema;
use serde::Serialize;
use serde_with::skip_serializing_none;

use super::Fields;

/// The spaces that the caller may read.
#[skip_serializing_none]
#[derive(Serialize, JsonSchema)]
pub(crate) struct Rulebook {
    pub(crate) title: Option<String>,
    /// The values of a field of the type `member`.
    pub(crate) members: Vec<String>,
    /// Whether such a field also takes a company that joins the ledger later.
    pub(crate) has_partners: bool,
    /// The names by which people know those companies, as far as the rulebook states them.
    pub(crate) labels: BTreeMap<String, String>,
    pub(crate) time_zone: Option<String>,
    /// Whether the caller's proofs have the private fields and the signers.
    pub(crate) has_full_proofs: bool,
    pub(crate) spaces: Vec<Space>,
}

/// A space of the rulebook.
#[skip_serializing_none]
#[derive(Serialize, JsonSchema)]
pub(crate) struct Space {
    pub(crate) name: String,
    pub(crate) prefix: String,
    pub(crate) label: Option<String>,
    /// The fields that a list shows, if the rulebook chooses them.
    pub(crate) columns: Vec<String>,
    /// The fields that a list adds up.
    pub(crate) sums: Vec<String>,
    /// The field whose figure stands for a record.
    pub(crate) amount: Option<String>,
    pub(crate) totals: Vec<SpaceTotal>,
    pub(crate) related: Vec<Relation>,
    pub(crate) actions: Vec<SpaceAction>,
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
    /// The right that the caller or the company lacks in order to write.
    pub(crate) write_obstacle: Option<String>,
    pub(crate) may_approve: bool,
    /// Whether an erasure removes the whole record.
    pub(crate) is_forgettable: bool,
    /// Otherwise, the fields whose values or documents it removes.
    pub(crate) erasable_fields: Vec<String>,
    /// The right that the caller or the company lacks in order to erase.
    pub(crate) erase_obstacle: Option<String>,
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
    pub(crate) label: Option<String>,
    pub(crate) choice_labels: Option<BTreeMap<String, String>>,
    /// Three capital letters are a currency.
    pub(crate) unit: Option<String>,
    pub(crate) is_multiline: bool,
    pub(crate) description: Option<String>,
    pub(crate) is_optional: bool,
    pub(crate) is_fixed: bool,
    /// The most decimal places.
    pub(crate) places: Option<u8>,
    /// The values of a choice, or the companies of the group that is the field's type.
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

/// A total or a formula over totals, or one of its cells, such as `balance.eur`. Each record of the
/// space has it, and a list can show it as a column.
#[skip_serializing_none]
#[derive(Serialize, JsonSchema)]
pub(crate) struct SpaceTotal {
    pub(crate) name: String,
    pub(crate) label: Option<String>,
    pub(crate) unit: Option<String>,
    /// It is missing if a formula can give any number of decimal places.
    pub(crate) places: Option<u8>,
    /// The space whose records it adds up, unless it is a formula.
    pub(crate) source: Option<String>,
    pub(crate) formula: Option<String>,
    /// Whether a list can show it as it is at the end of a `month`.
    pub(crate) has_months: bool,
}

/// A field that refers to the records of a space. List its own with `filter=FIELD:eq:KEY`.
#[derive(Serialize, JsonSchema)]
pub(crate) struct Relation {
    pub(crate) space: String,
    pub(crate) field: String,
}

/// A prepared write that is offered on the records of a space.
#[skip_serializing_none]
#[derive(Serialize, JsonSchema)]
pub(crate) struct SpaceAction {
    pub(crate) name: String,
    pub(crate) label: String,
    /// The space that it writes, whose fields the other properties name.
    pub(crate) space: String,
    pub(crate) is_creation: bool,
    pub(crate) asks: Vec<String>,
    pub(crate) sets: Fields,
    /// The field of a new record that gets the key of the action's record.
    pub(crate) reference: Option<String>,
    pub(crate) is_task: bool,
}

/// A written rule.
#[derive(Serialize, JsonSchema)]
pub(crate) struct Rule {
    pub(crate) message: String,
    pub(crate) expression: String,
}
