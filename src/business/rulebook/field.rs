//! The typed fields of a space's records.

use std::collections::{BTreeMap, BTreeSet};

pub(crate) use crate::kind::Kind;

/// A field of a record, which is a JSON object.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Field {
    /// The name. It consists of ASCII letters, digits and `_`, and begins with a letter.
    pub name: String,
    /// The type of the field's values.
    pub kind: Kind,
    /// The companies that it can name, if its type is [`Kind::Member`].
    pub companies: Companies,
    /// Whether the field may be absent or `null`.
    pub is_optional: bool,
    /// Whether the field cannot change once it has a value. The fields of the key are fixed.
    pub is_fixed: bool,
    /// What the field means, as one line of text.
    pub description: Option<String>,
    /// The name for people, if the rulebook states one.
    pub label: Option<String>,
    /// The labels of its choices, as far as the rulebook states them.
    pub choice_labels: BTreeMap<String, String>,
    /// The unit of a number. Three capital letters are a currency.
    pub unit: Option<String>,
    /// Whether a form offers several lines for this text.
    pub is_multiline: bool,
    /// The fields that name the companies which can read it, and further companies that always
    /// can. They are sorted. It is empty if the field is public.
    pub readers: Vec<String>,
    /// Whether a party can erase the values of this private field.
    pub is_erasable: bool,
    /// Whether the space's owner can erase the content of this public document.
    pub has_erasable_content: bool,
    /// The source of the field's value if its writer omits it.
    pub derivation: Option<Derivation>,
    /// Whether the rulebook states who reads it, so that this does not follow from its inputs.
    pub(crate) states_readers: bool,
}

/// The values of a field of the type `member`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Companies {
    /// The companies that the file names. See [`Rulebook::members`](crate::Rulebook::members).
    Named,
    /// The companies of one group.
    Group(BTreeSet<String>),
    /// Any member or partner of the ledger, even if it joins after the rulebook.
    Any,
}

impl Companies {
    /// Returns the names that are allowed in a file that has these `named` companies, or `None` if
    /// only the ledger knows them.
    pub fn list<'a>(&'a self, named: &'a BTreeSet<String>) -> Option<&'a BTreeSet<String>> {
        match self {
            Self::Named => Some(named),
            Self::Group(companies) => Some(companies),
            Self::Any => None,
        }
    }
}

/// The source of a value that a writer need not state.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Derivation {
    /// The field must have the value of this formula, which is as the author wrote it.
    Computed(String),
    /// The default is this JSON.
    Constant(String),
    /// The default is the date in the rulebook's time zone.
    Today,
    /// The default is one more than the highest number in any key that differs only in this field.
    Next,
}

impl Field {
    /// Returns a required public field.
    pub(crate) fn new(name: &str, kind: Kind) -> Self {
        Self {
            name: name.into(),
            kind,
            companies: Companies::Named,
            is_optional: false,
            is_fixed: false,
            description: None,
            label: None,
            choice_labels: BTreeMap::new(),
            unit: None,
            is_multiline: false,
            readers: Vec::new(),
            is_erasable: false,
            has_erasable_content: false,
            derivation: None,
            states_readers: false,
        }
    }

    /// Returns the label, or else the name as words, such as `Net due`.
    pub fn title(&self) -> String {
        title_of(&self.name, self.label.as_deref())
    }

    /// Returns the fields of each line, of which there are none unless the field has lines.
    pub fn columns(&self) -> &[Self] {
        let Kind::Lines(columns) = &self.kind else {
            return &[];
        };
        columns
    }

    /// Returns whether the field has a formula, so that a writer cannot choose its value.
    pub fn is_computed(&self) -> bool {
        matches!(self.derivation, Some(Derivation::Computed(_)))
    }

    /// Returns whether only the field's readers can see its values.
    pub fn is_private(&self) -> bool {
        !self.readers.is_empty()
    }
}

/// Returns `label`, or else makes one from `name`, which begins with an ASCII letter.
pub(crate) fn title_of(name: &str, label: Option<&str>) -> String {
    match label {
        Some(label) => label.into(),
        None => name[..1].to_uppercase() + &name[1..].replace('_', " "),
    }
}
