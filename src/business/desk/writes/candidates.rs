//! Guesses whose signatures a rejected write lacks, so that a dry run can try them.
//!
//! A rule names a signer in its own text, or takes the name from a record. The name can be that of
//! a company, of a client, or a public key. Only a name can be a party to an agreement, so the
//! members are asked which clients and keys exist, and what they are called.

use std::collections::{BTreeMap, BTreeSet};

use consortium_client::Api;
use consortium_records::{PARTIES_MAX, Update, Who};
use consortium_rulebook::{Field, Kind, Space};
use consortium_sheets::Json;

use crate::desk::Desk;
use crate::problem::Problem;
use crate::spaces::{ActiveRulebook, whole_key};

/// The most clients and keys that are looked up. A record can have any number of texts with a `/`.
const LOOKUPS_MAX: usize = 32;

/// The possible signers that some changes mention, each list beginning with the likeliest.
#[derive(Default)]
struct Mentions {
    companies: Vec<String>,
    clients_and_keys: Vec<String>,
}

impl Mentions {
    fn add(&mut self, name: &str) {
        let list = match name.parse() {
            Ok(Who::Member(_)) => &mut self.companies,
            Ok(Who::Client(..) | Who::Key(_)) => &mut self.clients_and_keys,
            Ok(_) | Err(_) => return,
        };
        if list.len() < LOOKUPS_MAX && !list.iter().any(|known| known == name) {
            list.push(name.to_owned());
        }
    }

    /// Adds the companies in `record`, and the texts that could name a signer.
    fn add_record(&mut self, record: &Json, fields: &[Field], rulebook: &ActiveRulebook) {
        for (name, value) in record.fields() {
            let field = fields.iter().find(|field| field.name == **name);
            // The members would learn a private value from the lookup, or from the dry run.
            if field.map_or(!fields.is_empty(), Field::is_private) {
                continue;
            }

            let kind = field.map(|field| &field.kind);
            if let (Json::Array(lines), Some(Kind::Lines(columns))) = (value, kind) {
                for line in lines {
                    self.add_record(line, columns, rulebook);
                }
            } else if let Some(text) = value.text()
                && (kind == Some(&Kind::Member)
                    || !matches!(text.parse(), Ok(Who::Member(_)))
                    || rulebook.members().any(|member| member == text))
            {
                self.add(text);
            }
        }
    }
}

impl Desk {
    /// Returns the other signers that `terms` could need, as many as an agreement can have. Those
    /// that the records or their rules mention come before the other companies of the rulebook.
    pub(super) async fn candidates(
        &self,
        terms: &Update,
        rulebook: &ActiveRulebook,
    ) -> Result<BTreeSet<Who>, Problem> {
        let mentions = self.mentions(terms, rulebook);

        let mut names = mentions.companies;
        names.retain(|company| *company != self.company);
        if !mentions.clients_and_keys.is_empty() {
            let found = self.names_of(&mentions.clients_and_keys).await?;
            // A client also signs for its company, so it is the better guess if room is short.
            names.splice(0..0, found);
        }
        names.extend(
            rulebook
                .members()
                .filter(|name| **name != self.company)
                .cloned(),
        );

        let mut chosen = BTreeSet::new();
        for name in names.iter().filter(|name| **name != self.signer) {
            if chosen.len() < PARTIES_MAX {
                chosen.extend(name.parse::<Who>());
            }
        }
        Ok(chosen)
    }

    /// Returns the names of those `signers` that exist. The word of any member is enough, because a
    /// dry run follows.
    async fn names_of(&self, signers: &[String]) -> Result<Vec<String>, Problem> {
        let members = self.client.members()?;
        let ask = |api: Api, limit| async move { api.signers_named(signers, limit).await };
        let lists = members.ask_most(ask).await;

        let mut names = Vec::new();
        for signer in signers {
            for list in lists.iter().flatten() {
                let key = signer.parse().ok().or(list.key_of(signer));
                if let Some(entry) = key.and_then(|key| list.entry_of(&key))
                    && !names.contains(&entry.name)
                {
                    names.push(entry.name.clone());
                }
            }
        }
        Ok(names)
    }

    fn mentions(&self, terms: &Update, rulebook: &ActiveRulebook) -> Mentions {
        let mut spaces: BTreeMap<&str, &Space> = BTreeMap::new();
        let mut records = Vec::new();
        let mut keys = BTreeSet::new();
        for (key, value) in terms.outline().changes {
            let Some(space) = rulebook.space_of(&key) else {
                continue;
            };
            spaces.insert(&space.name, space);

            let new = value.as_deref().and_then(Json::parse);
            for record in new.into_iter().chain(self.known_record(&key)) {
                // A signer can be named in a record that this one refers to.
                for field in &space.fields {
                    if let Kind::Reference { space } = &field.kind
                        && let Some(named) = record.get(&field.name).and_then(Json::text)
                    {
                        keys.extend(rulebook.named(space).map(|space| whole_key(space, named)));
                    }
                }
                records.push((space, record));
            }
        }
        for key in &keys {
            records.extend(rulebook.space_of(key).zip(self.known_record(key)));
        }

        let mut mentions = Mentions::default();
        for space in spaces.values() {
            for (_, names) in space.rule_set.signers() {
                for name in names {
                    mentions.add(name);
                }
            }
        }
        for (space, record) in records.iter().filter(|(space, _)| space.is_enforced()) {
            mentions.add_record(record, &space.fields, rulebook);
        }

        let mut companies = mentions.companies.clone();
        companies.extend(rulebook.members().cloned());
        for suffix in spaces
            .values()
            .flat_map(|space| space.rule_set.client_suffixes())
        {
            for company in &companies {
                mentions.add(&format!("{company}{suffix}"));
            }
        }
        mentions
    }

    fn known_record(&self, key: &[u8]) -> Option<Json> {
        self.mirror.last_known_row(key)?.fields().cloned()
    }
}
