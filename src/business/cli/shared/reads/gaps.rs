//! Makes a command fail if its answer lacks a value, unless the user has asked for less.

use std::collections::BTreeSet;

use consortium_cli::shared::reads::partial::Partial;
use consortium_cli::shell::failure::Failure;
use consortium_cli::shell::output::Output;
use consortium_cli::shell::terminal;
use consortium_client::entries::{Content, Entry, Hidden, StoredForm, Unreadable};
use consortium_records::{Answer, Query, references_in};

use crate::shared::text::joined;

/// The reason why an answer lacks a value.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Gap {
    Closed,
    Erased,
    NotParty,
    Private,
    Withheld,
    Unavailable,
    NotRetained,
    Breach,
    Truncated,
}

impl Gap {
    /// Returns why `entry` lacks its value or one of its fields. `has_reader` says whether the user
    /// has named a key to read with.
    pub(crate) fn of(entry: &Entry, has_reader: bool) -> Option<Self> {
        match &entry.content {
            Content::Absent => None,
            Content::Value(_) => {
                let fields = entry.hidden_fields.iter();
                fields
                    .map(|field| Self::of_field(field.reason, has_reader))
                    .max()
            }
            Content::Forgotten => Some(Self::Erased),
            Content::Closed => Some(Self::Closed),
            Content::Withheld => Some(Self::Withheld),
            Content::Unreadable(Unreadable::Unavailable) => Some(Self::Unavailable),
            Content::Unreadable(Unreadable::NotRetained) => Some(Self::NotRetained),
            Content::Unreadable(Unreadable::Breach) => Some(Self::Breach),
            Content::Unreadable(_) | _ => Some(Self::Private),
        }
    }

    pub(crate) fn of_field(reason: Hidden, has_reader: bool) -> Self {
        match reason {
            // Without a reader, nothing shows whether the user's company is a party.
            Hidden::NotParty if has_reader => Self::NotParty,
            Hidden::NotParty | Hidden::NoKey => Self::Private,
            Hidden::Forgotten => Self::Erased,
            Hidden::Withheld => Self::Withheld,
            Hidden::Unavailable => Self::Unavailable,
            Hidden::Unreadable | _ => Self::Breach,
        }
    }

    pub(crate) fn words(self) -> &'static str {
        match self {
            Self::Closed => "closed",
            Self::Erased => "erased",
            Self::NotParty => "private to other companies",
            Self::Private => "private",
            Self::Withheld => "erasable and not fetched",
            Self::Unavailable => "not available",
            Self::NotRetained => "no longer retained",
            Self::Breach => "in breach or not checked",
            Self::Truncated => "too long for a cell",
        }
    }

    fn advice(self) -> &'static str {
        match self {
            Self::Closed => "Read closed keys with --archive URL. ",
            Self::Private => "Name a reader with --as MEMBER or --key NAME. ",
            Self::Withheld => "Fetch erasable values with --reveal. ",
            Self::Truncated => "Get long values with -o json. ",
            Self::Erased
            | Self::NotParty
            | Self::Unavailable
            | Self::NotRetained
            | Self::Breach => "",
        }
    }
}

/// The values that are missing from a listing.
#[derive(Debug, Default)]
pub(crate) struct Gaps {
    reasons: BTreeSet<Gap>,
    first_key: Option<String>,
}

impl Gaps {
    pub(crate) fn add(&mut self, key: &[u8], gap: Gap) {
        self.reasons.insert(gap);
        self.first_key.get_or_insert_with(|| terminal::bytes(key));
    }

    /// Adds what `entry` lacks, which is in the answer to `query`.
    pub(crate) fn add_entry(&mut self, query: &Query, entry: &Entry, has_reader: bool) {
        match Gap::of(entry, has_reader) {
            // A history promises only the retained versions.
            Some(Gap::NotRetained) if is_history(query) => {}
            Some(gap) => self.add(&entry.key, gap),
            None => {}
        }
    }

    /// Adds what `answer` lacks, whose values are as the ledger stores them.
    pub(crate) fn add_stored(&mut self, query: &Query, answer: &Answer) {
        for entry in &answer.entries {
            let key = &entry.key;
            let Some(version) = &entry.version else {
                if !is_history(query) {
                    self.add(key, Gap::NotRetained);
                }
                continue;
            };

            let value = version.value.as_deref().unwrap_or_default();
            if version.is_forgotten {
                self.add(key, Gap::Erased);
            } else if StoredForm::of(key, value) == StoredForm::Digest {
                self.add(key, Gap::Withheld);
            } else if references_in(value).is_some() {
                self.add(key, Gap::Private);
            }
        }
    }

    pub(crate) fn merge(&mut self, other: Self) {
        self.reasons.extend(other.reasons);
        self.first_key = other.first_key.or(self.first_key.take());
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.reasons.is_empty()
    }

    /// Fails if anything is missing, unless the user accepts a `partial` answer.
    pub(crate) fn verdict(&self, partial: Partial) -> Result<(), Failure> {
        let Some(key) = &self.first_key else {
            return Ok(());
        };

        let reasons = joined(self.reasons.iter().map(|gap| gap.words()), ", or ");
        let advice = String::from_iter(self.reasons.iter().map(|gap| gap.advice()));
        let what =
            format!("the output lacks values that are {reasons}, the first of them at {key}");
        partial.require(what, &advice)
    }
}

fn is_history(query: &Query) -> bool {
    matches!(query, Query::History { .. } | Query::Histories { .. })
}

/// Returns whether a program or a spreadsheet reads `output`, and so cannot notice a gap.
pub(crate) fn is_export(output: Output) -> bool {
    output.is_csv() || output.is_json()
}
