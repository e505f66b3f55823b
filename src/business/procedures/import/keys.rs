//! Refuses rows whose keys would publish a private field.
//!
//! Keys are public, and the members see them in every request. A wrong `--key-column` would reveal
//! a private field of a whole file, and nothing could undo that.

use bytes::Bytes;
use consortium_records::{OpenRulebook, Query, RULEBOOK_PROPOSALS, Range};
use consortium_rulebook::{Rulebook, Space};
use consortium_sheets::means;

use super::{Error, Judge};

impl Judge {
    /// Returns the rulebooks that are waiting for approvals, as far as we may read them.
    async fn proposed_rulebooks(&self) -> Result<Vec<Rulebook>, Error> {
        let mut rulebooks = Vec::new();
        let mut next = Some(Query::List(Range::of(RULEBOOK_PROPOSALS), None));
        while let Some(query) = next {
            let page = match self.client.query_contents(query.clone()).await {
                Ok(page) => page,
                Err(error) if error.is_access_denied() => break,
                Err(error) => return Err(error.into()),
            };

            for version in page.answer.versions() {
                if let Ok(Some(open)) = OpenRulebook::from_version(version)
                    && open.deadline_us > page.time_us
                    && let Ok(rulebook) = Rulebook::parse(&open.proposal.text)
                {
                    rulebooks.push(rulebook);
                }
            }
            next = query.after(&page.answer);
        }
        Ok(rulebooks)
    }
}

/// The key columns that are private fields, each with the prefix of its space.
pub struct PrivateColumns {
    /// Those of any rulebook so far. The one in effect may have neither the field nor the space.
    declared: Vec<(Bytes, String)>,
    /// Those of the open proposals.
    proposed: Vec<(Bytes, String)>,
}

impl PrivateColumns {
    /// Finds the key columns that are private fields, were ones until they were removed, or are
    /// ones in an open proposal.
    pub async fn among(key_columns: &[String], judge: &Judge) -> Result<Self, Error> {
        let is_key = |field: &str| key_columns.iter().any(|column| means(column, field));

        let mut declared = Vec::new();
        if judge.rulebook.is_some() {
            declared.extend(judge.entries.fields_ever_private().await?);
            declared.retain(|(_, field)| is_key(field));
        }

        let mut proposed = Vec::new();
        let rulebooks = judge.proposed_rulebooks().await?;
        for space in rulebooks.iter().flat_map(Rulebook::spaces) {
            for field in &space.fields {
                if field.is_private() && is_key(&field.name) {
                    proposed.push((space.prefix.clone(), field.name.clone()));
                }
            }
        }
        Ok(Self { declared, proposed })
    }

    /// Fails if a column is private under a prefix of `key`. An earlier rulebook does not count if
    /// the key's `own` space now declares the column as an ordinary field.
    pub fn refuse(&self, key: &[u8], own: Option<&Space>) -> Result<(), Error> {
        let is_ordinary = |name: &str| {
            let field = own.and_then(|space| space.field(name));
            field.is_some_and(|field| !field.is_private())
        };
        let declared = self.declared.iter().filter(|(_, name)| !is_ordinary(name));
        for (prefix, name) in declared.chain(&self.proposed) {
            if key.starts_with(prefix) {
                let field = name.clone();
                return Err(Error::PrivateKey { field });
            }
        }
        Ok(())
    }
}
