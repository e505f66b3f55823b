//! Reads and proves single records, and shows them in the form of the API.

use std::collections::BTreeMap;
use std::slice::from_mut;

use consortium_blocks::proof::Proof;
use consortium_blocks::time;
use consortium_client::entries::{Breach, Entry, Hidden, HiddenField, QueryOptions};
use consortium_client::unstable::erasure_condition;
use consortium_client::{Neighbours, closing_query};
use consortium_records::{Condition, Query};
use consortium_rulebook::Space;
use consortium_sheets::Json;

use crate::access::caller::Caller;
use crate::access::rights::Right;
use crate::access::view::{View, Visible};
use crate::api::{self, HiddenReason};
use crate::config::ALL_SPACES;
use crate::desk::Desk;
use crate::erasure::has_erasable_values;
use crate::mirror::row::{Row, dispute_of};
use crate::problem::{Code, Problem};
use crate::spaces::{ActiveRulebook, text_of, whole_key};

const HISTORY_VERSIONS_MAX: u16 = 100;

impl Desk {
    pub(crate) async fn record(
        &self,
        caller: &Caller,
        space: &str,
        key: &str,
    ) -> Result<api::Record, Problem> {
        let rulebook = self.current_rulebook().await?;
        let view = caller.view(Right::Read, &rulebook, space)?;
        let key = whole_key(view.space(), key);

        // The count is read first, so that it never covers an erasure of the values that are shown.
        let mut erasures = None;
        let space = view.space();
        if has_erasable_values(space)
            && let (_, Condition::Version(count @ 1..)) =
                Box::pin(erasure_condition(&self.entries, &key))
                    .await
                    .map_err(Problem::of_read)?
        {
            erasures = Some(count);
        }

        let entry = self.read_current(&key).await?;
        let version = entry.version;
        let dispute = dispute_of(&entry, space);
        let row = Row::of(entry, space);
        let mut record = self.show_row(view.of(&row));
        if view.shows_breaches() {
            record.dispute = dispute.map(|breach| self.show_dispute(&breach, view.of(&row)));
        }
        record.version = version;
        record.erasures = erasures;
        Box::pin(self.mark_erased_documents(from_mut(&mut record), space)).await;
        if record.state == api::RecordState::Present && !space.totals.is_empty() {
            record.totals = Some(Box::pin(self.totals_of(&key, space, caller, &rulebook)).await?);
        }
        if !space.actions.is_empty() {
            record.actions =
                Some(Box::pin(self.open_actions(caller, &row, space, &rulebook)).await?);
        }
        Ok(record)
    }

    /// Returns the totals of the record `key` whose inputs are all visible to `caller`.
    async fn totals_of(
        &self,
        key: &[u8],
        space: &Space,
        caller: &Caller,
        rulebook: &ActiveRulebook,
    ) -> Result<Vec<api::Total>, Problem> {
        let mut shown = Vec::new();
        for (name, value) in self.entries.totals(key).await? {
            let figure = space.figure(&name);
            if figure.is_some_and(|figure| caller.sees_figure(rulebook, space, figure)) {
                shown.push(api::Total { name, value });
            }
        }
        Ok(shown)
    }

    pub(crate) async fn read_current(&self, key: &[u8]) -> Result<Entry, Problem> {
        self.entries.read(key).await.map_err(Problem::of_read)
    }

    pub(crate) async fn history(
        &self,
        caller: &Caller,
        space: &str,
        key: &str,
        from: Option<u64>,
    ) -> Result<api::History, Problem> {
        let rulebook = self.current_rulebook().await?;
        let view = caller.view(Right::Read, &rulebook, space)?;

        let key = whole_key(view.space(), key);
        let mut all = self.versions(&key, from, HISTORY_VERSIONS_MAX + 1).await?;
        let more = all.split_off(all.len().min(HISTORY_VERSIONS_MAX.into()));
        let is_closed = match all.first() {
            Some(entry) => Box::pin(self.is_closed(entry)).await,
            None => false,
        };

        let mut versions =
            Vec::from_iter(all.into_iter().map(|entry| self.show_entry(entry, &view)));
        Box::pin(self.mark_erased_documents(&mut versions, view.space())).await;
        Ok(api::History {
            versions,
            next: more.first().and_then(|entry| entry.version),
            is_closed: is_closed.then_some(true),
        })
    }

    /// Returns whether a closing has frozen the key of `entry`. A ledger that cannot be asked about
    /// closings counts as having none.
    async fn is_closed(&self, entry: &Entry) -> bool {
        // The members must not learn a hidden name, so they are asked about the stored key.
        let key = &entry.stored_key;
        let Some(query) = closing_query(&Query::Get(key.clone(), None)) else {
            return false;
        };
        let Ok(page) = self.client.query(query).await else {
            return false;
        };

        let mut closings = page.answer.closings.iter();
        closings.any(|closing| key.starts_with(&closing.prefix))
    }

    /// Returns the version `number` of `key`, if the members have it.
    pub(crate) async fn version(&self, key: &[u8], number: u64) -> Result<Option<Entry>, Problem> {
        let found = self.versions(key, Some(number), 1).await?.pop();
        Ok(found.filter(|entry| entry.version == Some(number)))
    }

    /// Returns at most `limit` versions of `key`, from the number `from` downwards.
    pub(crate) async fn versions(
        &self,
        key: &[u8],
        from: Option<u64>,
        limit: u16,
    ) -> Result<Vec<Entry>, Problem> {
        let key = key.to_vec().into();
        let query = Query::History { key, from, limit };
        let listing = self.entries.query(query, QueryOptions::default()).await;
        let mut listing = listing.map_err(Problem::of_read)?;

        let mut versions = Vec::new();
        while versions.len() < limit.into()
            && let Some(entry) = listing.next().await.map_err(Problem::of_read)?
        {
            versions.push(entry);
        }
        Ok(versions)
    }

    /// Returns the text of a file for `consortium verify`. Only a caller who may read all spaces
    /// can accept `neighbours`.
    pub(crate) async fn proof(
        &self,
        caller: &Caller,
        space: &str,
        key: &str,
        neighbours: Neighbours,
    ) -> Result<String, Problem> {
        let rulebook = self.current_rulebook().await?;
        let space = caller.view(Right::Prove, &rulebook, space)?.space();
        let key = whole_key(space, key);

        if caller.may(Right::Prove, &rulebook, ALL_SPACES) {
            let entries = self.entries.with_neighbours(neighbours);
            return Ok(entries.prove(&key).await?.file);
        }

        // The full proof can name other keys, and have the records that the rules have read. The
        // proof of the stored value has no other record.
        let refusal = Code::Forbidden.because(
            "this record's proof can also reveal other records, so ask a colleague who may read \
             all spaces ('*')",
        );
        if !space.is_enforced() {
            return Err(refusal);
        }

        // The proof of a missing or closed key names the keys next to it.
        let found = self.client.get(&key).await?;
        let is_of_value = matches!(&found.proof, Proof::State(state) if state.key == key);
        let has_neighbours = Neighbours::Refused.check(&found.proof).is_err();
        if found.value.is_none() || !is_of_value || has_neighbours {
            return Err(refusal);
        }
        let mut proof = found.proof;
        self.ledger.complete(&mut proof).await?;
        Ok(proof.to_json())
    }

    fn show_entry(&self, entry: Entry, view: &View<'_>) -> api::Record {
        let version = entry.version;
        let row = Row::of(entry, view.space());
        api::Record {
            version,
            ..self.show_row(view.of(&row))
        }
    }

    pub(crate) fn show_row(&self, row: Visible<'_>) -> api::Record {
        let signers = row
            .signers()
            .map(|(name, person)| self.show_signer(name, person));
        api::Record {
            key: text_of(row.key()),
            state: row.state(),
            fields: row.object().and_then(|object| object.to_fields()),
            text: row.text().map(|text| text_of(text)),
            version: None,
            height: row.height(),
            time: row.time_us().map(time::write),
            signers: signers.collect(),
            hidden_fields: row.unreadable_fields().map(show_hidden).collect(),
            breach: row.breach().map(str::to_owned),
            dispute: None,
            erasures: None,
            erased_documents: None,
            totals: None,
            actions: None,
        }
    }

    fn show_dispute(&self, breach: &Breach, row: Visible<'_>) -> api::Dispute {
        // A breach names only the keys, but the row knows the people if it is the same write.
        let mut people = BTreeMap::new();
        if breach.time_us == row.time_us() {
            people.extend(row.signers());
        }
        let signers = breach.signers.iter().map(|name| {
            let person = people.get(name.as_str()).copied().flatten();
            self.show_signer(name, person)
        });

        let record = breach.disputed.as_deref().and_then(Json::parse_object);
        api::Dispute {
            version: breach.version,
            signers: signers.collect(),
            time: breach.time_us.map(time::write),
            is_unchecked: breach.is_unchecked,
            fields: record.and_then(|record| record.to_fields()),
        }
    }

    pub(crate) fn show_signer(&self, name: &str, person: Option<&str>) -> api::Signer {
        // Any other key could state one of our pseudonyms, and would get that person's name shown.
        let own = if name == self.signer { person } else { None };
        api::Signer {
            name: name.to_owned(),
            person: person.map(str::to_owned),
            person_name: own.and_then(|person| self.files.resolve(person)),
        }
    }
}

pub(crate) fn show_hidden(field: &HiddenField) -> api::HiddenField {
    let reason = match field.reason {
        Hidden::NotParty => HiddenReason::NotParty,
        Hidden::NoKey => HiddenReason::NoKey,
        Hidden::Forgotten => HiddenReason::Forgotten,
        Hidden::Withheld => HiddenReason::Withheld,
        Hidden::Unavailable => HiddenReason::Unavailable,
        Hidden::Unreadable | _ => HiddenReason::Unreadable,
    };
    api::HiddenField {
        name: field.name.clone(),
        reason,
    }
}
