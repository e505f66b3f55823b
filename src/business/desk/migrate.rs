//! Converts the settings and the stored data of a desk that lack something which it needs today.
//!
//! A stored field whose default value is right needs no conversion, and has `#[serde(default)]`.

use std::collections::{BTreeMap, BTreeSet};

use consortium_crypto::Digest;
use serde::Deserialize;

use crate::access::caller::Identity;
use crate::access::files::{Files, LINKS, Membership};
use crate::agreements::case::Draft;
use crate::config::{Config, Grant, ProviderGroups, Registration};
use crate::problem::Problem;
use crate::saved::Item;
use crate::store::{Shelf, Store};

/// The groups in a generated `desk.toml` without `[provider_groups]`, and a comment above them.
const EXAMPLE_GROUPS: &str = r#"
    readers = { read = ["*"] }
    clerks = { write = ["*"] }
    approvers = { write = ["*"], approve = ["*"] }
    administrators = { read = ["*"], administer = true }
"#;
const EXAMPLE_COMMENT: &str = "# What the people in each group may do.";

/// Returns the mapping for the settings `text`, which lack `[provider_groups]`.
///
/// A group that the operator has written stands for the provider's group of the same name. An
/// example group does not, because nobody has chosen its name with the provider in mind.
pub(crate) fn implied_provider_groups(config: &Config, text: &str) -> ProviderGroups {
    let mut examples: BTreeMap<String, Grant> =
        toml::from_str(EXAMPLE_GROUPS).expect("the example groups should be valid");
    examples.retain(|name, grant| {
        config.groups.get(name) == Some(grant) && text.contains(&format!("[groups.{name}]"))
    });

    // An operator can arrive at one such section without having seen the example.
    if examples.len() == 1 && !text.contains(EXAMPLE_COMMENT) {
        examples.clear();
    }

    let own = config
        .groups
        .keys()
        .filter(|name| !examples.contains_key(*name));
    own.map(|name| (name.clone(), BTreeSet::from([name.clone()])))
        .collect()
}

/// A saved view or layout, which may have been stored as only its text.
#[derive(Deserialize)]
#[serde(untagged)]
pub(crate) enum SavedItem {
    Whole(Item),
    Text(String),
}

impl From<SavedItem> for Item {
    fn from(stored: SavedItem) -> Self {
        match stored {
            SavedItem::Whole(item) => item,
            SavedItem::Text(text) => Self {
                text,
                quotes: BTreeSet::new(),
            },
        }
    }
}

/// A person in a link, a session or an approval that has its own copy of their groups.
#[derive(Deserialize)]
struct CopiedPerson {
    #[serde(flatten)]
    identity: Identity,
    groups: Option<Vec<String>>,
}

#[derive(Deserialize)]
struct LinkOrSession {
    identity: CopiedPerson,
}

#[derive(Deserialize)]
struct Approvals {
    by: Vec<CopiedPerson>,
}

/// Gives a membership to each person who has only copies of their groups. The copies have no time,
/// so the person gets the groups that all of them agree on.
pub(crate) fn create_memberships(
    config: &Config,
    files: &Files,
    store: &Store,
) -> Result<(), Problem> {
    let mut copies = Vec::new();
    for (_, link) in files.all::<LinkOrSession>(LINKS)? {
        copies.push(link.identity);
    }
    for (_, session) in store.all::<LinkOrSession>(Shelf::Session)? {
        copies.push(session.identity);
    }
    for (_, approvals) in store.all::<Approvals>(Shelf::Approvals)? {
        copies.extend(approvals.by);
    }

    let mut memberships = BTreeMap::new();
    for CopiedPerson { identity, groups } in copies {
        let Some(groups) = groups else {
            continue;
        };
        let registration = match (identity.issuer(), &config.provider) {
            (Some(issuer), Some(provider)) => Some(Registration::new(issuer, &provider.client_id)),
            (Some(_), None) => continue,
            (None, _) => None,
        };

        let first = Membership {
            groups: groups.clone(),
            registration,
        };
        let membership = memberships.entry(identity.subject).or_insert(first);
        membership.groups.retain(|group| groups.contains(group));
    }

    for (subject, membership) in memberships {
        if files.membership(&subject)?.is_none() {
            files.save_membership(&subject, &membership)?;
        }
    }
    Ok(())
}

impl Draft {
    /// Returns the id for the ledger. A draft that was stored without one is sent with its own id.
    pub(crate) fn ledger_id(&self) -> Digest {
        self.ledger_id.unwrap_or(self.id)
    }
}
