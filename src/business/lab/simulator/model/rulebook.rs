//! The simulator's own idea of a rulebook, from which it writes the real file.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use super::{bills, invoices, partners, quotes};
use crate::plan::{Arguments, Company, Edit, Field, Flag, Readers, Space};

const EDITION: &str = "edition = 2\n";
/// A space with a private field, and an ordinary space without fields.
const UNSAFE_SPACES: &str = "\
[spaces.offers]
owner = 'alice'
writers = ['alice', 'bob']
fields.price = { type = 'text', readers = ['alice', 'bob'] }
[spaces.notes]
owner = 'alice'
";

const VISIT_SPACES: &str = "\
[spaces.sites]
owner = 'alice'
fields.name = 'text'
[spaces.visits]
owner = 'bob'
fields.site = { refers_to = 'sites' }
[spaces.wells]
owner = 'alice'
fields.name = 'text'
[spaces.samples]
owner = 'bob'
forgettable = true
fields.well = { refers_to = 'wells' }
";

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Rulebook {
    pub(crate) has_totals: bool,
    pub(crate) has_counts: bool,
    pub(crate) has_cells: bool,
    has_whole_fees: bool,
    pub(crate) has_quotes: bool,
    pub(crate) has_invoices: bool,
    pub(crate) has_partners: bool,
    pub(crate) has_visits: bool,
    pub(crate) spaces: BTreeMap<Space, Settings>,
    /// The private fields of `packs`.
    pub(super) private: BTreeMap<Field, Protection>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Settings {
    is_moved: bool,
    pub(super) keeps_one_version: bool,
}

/// The protection that a rulebook declares for the values of a field.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Protection {
    pub(super) audience: Audience,
    pub(super) is_erasable: bool,
    pub(crate) is_fixed: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Audience {
    Everybody,
    AliceAndBob,
    Parties(Readers),
}

/// The companies that a record or a write names.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Parties {
    pub(crate) seller: Option<Company>,
    pub(crate) holder: Option<Company>,
}

impl Protection {
    pub(crate) fn readers(self, parties: Parties) -> BTreeSet<Company> {
        let readers = match self.audience {
            Audience::Everybody => return BTreeSet::from_iter(Company::ALL.iter().copied()),
            Audience::AliceAndBob => [Some(Company::Alice), Some(Company::Bob)],
            Audience::Parties(Readers::Holder) => [parties.holder, None],
            Audience::Parties(Readers::Seller) => [parties.seller, None],
            Audience::Parties(Readers::Both) => [parties.seller, parties.holder],
            Audience::Parties(Readers::Audited) => [parties.holder, Some(Company::Dave)],
        };
        readers.into_iter().flatten().collect()
    }
}

impl Rulebook {
    pub(crate) fn apply(&mut self, arguments: &Arguments) {
        self.edit(arguments);
        self.has_totals |= arguments.flags.contains(&Flag::Totals);
        self.has_counts |= self.has_totals && arguments.flags.contains(&Flag::Counts);
        self.has_cells |= self.has_totals && arguments.flags.contains(&Flag::Cells);
        self.has_whole_fees |= self.has_totals && arguments.flags.contains(&Flag::WholeFees);
        self.has_quotes |= arguments.flags.contains(&Flag::Quotes);
        self.has_partners |= arguments.flags.contains(&Flag::Partners);
        self.has_invoices |= arguments.flags.contains(&Flag::Invoices);
        self.has_visits |= arguments.flags.contains(&Flag::Visits);
    }

    /// Returns the first rulebook of a plan. It has the space `stock` if `edits` add no other.
    pub(crate) fn first(edits: &[Arguments]) -> Self {
        let mut rulebook = Self::default();
        for edit in edits {
            rulebook.apply(edit);
        }
        if rulebook.spaces.is_empty() {
            rulebook.spaces.insert(Space::Stock, Settings::default());
        }
        rulebook
    }

    /// Returns the file as it would be in edition 1, which nobody may propose.
    pub(crate) fn text_without_edition(&self) -> String {
        self.to_string().replacen(EDITION, "", 1)
    }

    /// Returns a file that nobody may propose, because one of its spaces would publish any field.
    pub(crate) fn text_with_fieldless_space(&self) -> String {
        format!("{self}{UNSAFE_SPACES}")
    }

    fn edit(&mut self, arguments: &Arguments) {
        let Some(edit) = arguments.edit else {
            return;
        };
        let space = arguments.space.unwrap_or(Space::Packs);
        if edit == Edit::AddSpace {
            self.spaces.entry(space).or_default();
        }
        let is_last_space = self.spaces.len() == 1;
        let Some(settings) = self.spaces.get_mut(&space) else {
            return;
        };

        match edit {
            Edit::DropSpace if !is_last_space => drop(self.spaces.remove(&space)),
            Edit::AddSpace | Edit::DropSpace => {}
            Edit::MoveSpace => settings.is_moved = true,
            Edit::KeepOneVersion => settings.keeps_one_version = space == Space::Stock,
            Edit::Declare => {
                // An erasable field cannot be fixed.
                let is_erasable = arguments.flags.contains(&Flag::Erasable);
                let protection = Protection {
                    audience: Audience::Parties(arguments.readers.unwrap_or(Readers::Both)),
                    is_erasable,
                    is_fixed: arguments.flags.contains(&Flag::Fixed) && !is_erasable,
                };
                for field in &arguments.fields {
                    self.private.insert(*field, protection);
                }
            }
            Edit::Remove => self
                .private
                .retain(|field, _| !arguments.fields.contains(field)),
            Edit::Rename => {
                if let [old, new] = arguments.fields[..]
                    && let Some(protection) = self.private.remove(&old)
                {
                    self.private.insert(new, protection);
                }
            }
        }
    }

    pub(crate) fn prefix(&self, space: Space) -> Option<String> {
        let owner = if space == Space::Claims {
            "_private/alice/"
        } else {
            ""
        };
        let moved = if self.spaces.get(&space)?.is_moved {
            "moved-"
        } else {
            ""
        };
        Some(format!("{owner}{moved}{space}/"))
    }

    pub(crate) fn prefixes(&self) -> BTreeMap<Space, String> {
        let spaces = self.spaces.keys();
        spaces
            .filter_map(|space| Some((*space, self.prefix(*space)?)))
            .collect()
    }

    pub(crate) fn fields(&self, space: Space) -> Vec<Field> {
        let mut fields = vec![Field::Note];
        match space {
            Space::Packs => fields.extend(self.private.keys()),
            Space::People | Space::Claims => fields.push(Field::Contact),
            Space::Stock => {}
        }
        fields
    }

    pub(crate) fn has_no_private_fields(&self, space: Space) -> bool {
        self.fields(space) == [Field::Note]
    }

    /// Returns `None` if the rulebook does not declare the field.
    pub(crate) fn protection(&self, space: Space, field: Field) -> Option<Protection> {
        if !self.spaces.contains_key(&space) || !self.fields(space).contains(&field) {
            return None;
        }
        if space == Space::Packs && field != Field::Note {
            return self.private.get(&field).copied();
        }

        Some(Protection {
            audience: if space == Space::Claims {
                Audience::AliceAndBob
            } else {
                Audience::Everybody
            },
            is_erasable: matches!(space, Space::People | Space::Claims),
            is_fixed: false,
        })
    }

    fn write_field(&self, f: &mut fmt::Formatter<'_>, space: Space, field: Field) -> fmt::Result {
        let kind = if field == Field::Scan {
            "document"
        } else {
            "text"
        };
        write!(f, "fields.{field} = {{ type = {kind:?}, optional = true")?;

        if let Some(protection) = self.protection(space, field)
            && let Audience::Parties(readers) = protection.audience
        {
            write!(
                f,
                ", readers = {:?}",
                Vec::from_iter(readers.word().split('+'))
            )?;
            write!(
                f,
                ", erasable = {}, fixed = {}",
                protection.is_erasable, protection.is_fixed
            )?;
        }
        writeln!(f, " }}")
    }
}

/// Prints the rulebook's file.
impl fmt::Display for Rulebook {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(EDITION)?;
        if self.has_partners {
            f.write_str(partners::TOP)?;
            f.write_str(partners::SPACE)?;
        }
        for (&space, settings) in &self.spaces {
            writeln!(f, "[spaces.{space}]")?;
            writeln!(f, "owner = 'alice'")?;
            writeln!(f, "prefix = {:?}", self.prefix(space).unwrap_or_default())?;

            if space == Space::Claims {
                writeln!(f, "writers = ['alice', 'bob']")?;
                writeln!(f, "readers = ['alice/app', 'bob', 'bob/app']")?;
            } else {
                writeln!(f, "writers = ['alice', 'bob', 'carol', 'dave']")?;
            }
            if matches!(space, Space::People | Space::Claims) {
                writeln!(f, "forgettable = true")?;
            }
            if settings.keeps_one_version {
                writeln!(f, "keep_versions = 1")?;
            }
            if space == Space::Packs {
                writeln!(f, "deletable = true")?;
                writeln!(f, "fields.seller = {{ type = 'member', fixed = true }}")?;
                writeln!(f, "fields.holder = 'member'")?;
            }

            for field in self.fields(space) {
                self.write_field(f, space, field)?;
            }
        }

        if self.has_quotes {
            f.write_str(quotes::SPACE)?;
        }
        if self.has_visits {
            f.write_str(VISIT_SPACES)?;
        }
        if self.has_invoices {
            f.write_str(invoices::SPACES)?;
        }
        if self.has_totals {
            f.write_str(bills::FEE_SPACE)?;
            let places = u8::from(!self.has_whole_fees);
            writeln!(
                f,
                "fields.amount = {{ type = 'decimal', places = {places} }}"
            )?;
            f.write_str(bills::SPACES)?;
        }
        if self.has_counts {
            f.write_str(bills::COUNT)?;
        }
        if self.has_cells {
            f.write_str(super::cells::TOTAL)?;
        }
        Ok(())
    }
}
