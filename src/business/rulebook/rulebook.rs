//! A parsed rulebook and its limits.

use std::collections::{BTreeMap, BTreeSet};

use consortium_blocks::is_signer_name;
use consortium_records::unstable::DERIVED_MARK;
use consortium_records::{Declarations, DeclaredFields, PARTS_FIELD, Who};

use crate::SpaceTotal;
use crate::error::Error;
use crate::field::{Field, Kind};
use crate::private::PrivateRule;
use crate::read::{self, Values};
use crate::space::Space;
use crate::zones::NamedZone;

/// The maximum size of a rulebook's text.
pub const TEXT_BYTES_MAX: usize = 64 << 10;
/// The most spaces that a rulebook can declare.
pub const SPACES_MAX: usize = 64;
/// The maximum size of the stored rules of all spaces together.
pub const COMPILED_BYTES_MAX: usize = 60 << 10;

/// A name among the declared fields of a space whose private rules read a total. It tells the
/// clients that cannot check such rules not to write there.
const TOTALS_MARK: &str = "_totals";

/// The fields of the object that describes a file.
const DOCUMENT_FIELDS: [&str; 6] = ["name", "size", "sha256", "id", "secret", "at"];

/// The set of guarantees that a rulebook asks for with its setting `edition`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
#[non_exhaustive]
pub enum Edition {
    /// A text without the setting. It can be read from a ledger, but it cannot be proposed.
    #[default]
    First,
    /// Undeclared values are refused, and erasures are final.
    Second,
}

/// A consortium's spaces, with their compiled rules and their test cases.
#[derive(Clone, Debug)]
pub struct Rulebook {
    pub(crate) edition: Edition,
    pub(crate) title: Option<String>,
    pub(crate) time_zone: Option<String>,
    pub(crate) named_zone: Option<NamedZone>,
    pub(crate) members: BTreeSet<String>,
    pub(crate) has_partners: bool,
    pub(crate) labels: BTreeMap<String, String>,
    pub(crate) spaces: Vec<Space>,
    /// The entries that exist in all test cases.
    pub(crate) case_state: Values,
}

impl Rulebook {
    /// Reads and compiles the text of a rulebook. A byte order mark and the kind of line ending
    /// make no difference. Pass a file through [`pinned`](crate::pinned), unless it is stored.
    ///
    /// # Errors
    ///
    /// Returns the first [`Error`] that it finds. Call [`Rulebook::check`] for the remaining ones.
    pub fn parse(text: &str) -> Result<Self, Error> {
        read::rulebook(text)
    }

    /// Returns the edition.
    pub fn edition(&self) -> Edition {
        self.edition
    }

    /// Returns what members and clients check each value against, from edition 2. A proposal
    /// needs [`Rulebook::declarations_for`].
    pub fn declarations(&self) -> Option<Declarations> {
        if self.edition == Edition::First {
            return None;
        }

        let mut declared = Vec::new();
        for space in &self.spaces {
            let mut fields = public_fields(&space.fields);
            if space.has_derived_fields() {
                fields.add(DERIVED_MARK, DeclaredFields::default());
            }
            if space.private_rules.iter().any(PrivateRule::reads_total) {
                fields.add(TOTALS_MARK, DeclaredFields::default());
            }
            if space.has_private_fields() {
                fields.add(PARTS_FIELD, DeclaredFields::default());
            }
            declared.push((space.prefix.clone(), fields));

            if let Some(prefix) = space.documents_prefix() {
                declared.push((prefix.into(), DeclaredFields::default()));
            }
        }

        let totals = self.spaces.iter().flat_map(|space| &space.kept_totals);
        Some(Declarations::new(declared).with_totals(totals.cloned().collect()))
    }

    /// Returns the title, which is one line of text.
    pub fn title(&self) -> Option<&str> {
        self.title.as_deref()
    }

    /// Returns the time zone of the dates, as the file names it. The default is UTC.
    pub fn time_zone(&self) -> Option<&str> {
        self.time_zone.as_deref()
    }

    /// Returns the time zone with its rule, if the file gives a name and not the rule itself.
    pub fn named_zone(&self) -> Option<&NamedZone> {
        self.named_zone.as_ref()
    }

    /// Returns the companies that the file names as an owner, writer or reader, in `members` or in
    /// a group.
    pub fn members(&self) -> &BTreeSet<String> {
        &self.members
    }

    /// Returns the companies that the rules name as signers, directly or by one of their clients.
    pub fn signing_companies(&self) -> BTreeSet<String> {
        let rules = self
            .spaces()
            .iter()
            .flat_map(|space| space.whole_rules.signers());
        let signers = rules.flat_map(|(_, names)| names);
        let company = |signer: &str| Some(signer.parse::<Who>().ok()?.member()?.to_owned());
        signers.filter_map(company).collect()
    }

    /// Returns whether a field of the type `member` can name any company of the ledger, and not
    /// only [`Rulebook::members`].
    pub fn has_partners(&self) -> bool {
        self.has_partners
    }

    /// Returns whether `field`, whose type is `member`, can name `company` if the ledger has it.
    pub fn can_name(&self, field: &Field, company: &str) -> bool {
        match field.companies.list(&self.members) {
            Some(companies) => companies.contains(company),
            None => is_signer_name(company),
        }
    }

    /// Returns the names by which people know the companies, as far as the file states them.
    pub fn labels(&self) -> &BTreeMap<String, String> {
        &self.labels
    }

    /// Returns the spaces in the order of the file.
    pub fn spaces(&self) -> &[Space] {
        &self.spaces
    }

    /// Returns the space with a `name` that the reader has checked.
    pub(crate) fn space(&self, name: &str) -> &Space {
        let found = self.spaces.iter().find(|space| space.name == name);
        found.expect("the name must be that of a space")
    }

    /// Returns the totals of all spaces.
    pub fn totals(&self) -> impl Iterator<Item = &SpaceTotal> {
        self.spaces().iter().flat_map(|space| &space.totals)
    }

    /// Returns the space whose prefix `key` begins with.
    pub fn space_of(&self, key: &[u8]) -> Option<&Space> {
        let mut spaces = self.spaces.iter();
        spaces.find(|space| key.starts_with(&space.prefix))
    }
}

fn public_fields(fields: &[Field]) -> DeclaredFields {
    let mut declared = DeclaredFields::default();
    for field in fields.iter().filter(|field| !field.is_private()) {
        let inner = if let Kind::Lines(columns) = &field.kind {
            public_fields(columns)
        } else if field.kind == Kind::Document {
            Vec::from(DOCUMENT_FIELDS.map(str::to_owned)).into()
        } else {
            DeclaredFields::default()
        };
        declared.add(&field.name, inner);
    }
    declared
}
