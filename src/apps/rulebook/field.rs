//! The typed fields of a space's records.

pub(crate) use crate::kind::Kind;

/// A field of a record, which is a JSON object.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Field {
    /// The name. It consists of ASCII letters, digits and `_`, and begins with a letter.
    pub name: String,
    /// The type of the field's values.
    pub kind: Kind,
    /// Whether the field may be absent or `null`.
    pub is_optional: bool,
    /// Whether the field cannot change once it has a value. The fields of the key are fixed.
    pub is_fixed: bool,
    /// What the field means, as one line of text.
    pub description: Option<String>,
    /// The fields that name the companies which can read it, and further companies that always
    /// can. They are sorted. It is empty if the field is public.
    pub readers: Vec<String>,
    /// Whether a party can erase the values of this private field.
    pub is_erasable: bool,
}

impl Field {
    /// Returns whether only the field's readers can see its values.
    pub fn is_private(&self) -> bool {
        !self.readers.is_empty()
    }
}
