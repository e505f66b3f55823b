//! Steps of a hostile owner or former reader, and the oracle that the members protect the records.
//!
//! Each step skips the client's checks. A ledger that began with the previous format has these
//! protections only in part until its next rulebook, so it skips the steps.

use consortium_client::TrustRoot;
use consortium_client::application::records::{
    Entry, Operation, PARTS_FIELD, Query, Range, Transaction,
};
use serde_json::json;

use super::{Outcome, World};
use crate::Result;
use crate::findings::Symptom;
use crate::model::{Object, Origin};
use crate::plan::{Company, Kind, Step};

const PIECES: &str = "alice/_documents/packs/";
const SITE: &str = "sites/1";
const WELL: &str = "wells/1";
const VISIT: &str = "visits/1";

impl World {
    pub(super) async fn attack_record(&mut self, step: &Step) -> Result<Outcome> {
        if !self.has_protections {
            return Ok(Outcome::Skipped);
        }

        if step.kind == Kind::EraseDocument {
            self.erase_document(step).await
        } else if step.kind == Kind::DropParts {
            self.drop_parts(step).await
        } else if !self.model.rulebook.has_visits {
            Ok(Outcome::Skipped)
        } else if step.kind == Kind::Visit {
            self.change_visit().await
        } else {
            self.delete_site(step).await
        }
    }

    async fn erase_document(&mut self, step: &Step) -> Result<Outcome> {
        if !self.model.has_lasting_documents() {
            return Ok(Outcome::Skipped);
        }
        let Some(piece) = self
            .first_entry(Query::List(Range::of(PIECES), None))
            .await?
        else {
            return Ok(Outcome::Skipped);
        };

        let outcome = self
            .submit(step.company, Operation::Forget(piece.key))
            .await?;
        Ok(self.require_refusal(step, outcome, false))
    }

    /// Writes a pack without its parts, one of which has a value that is for other companies.
    async fn drop_parts(&mut self, step: &Step) -> Result<Outcome> {
        let mut keys = self.model.keys().into_iter();
        let Some(key) = keys.find(|key| self.model.has_value_of_others(key, step.company)) else {
            return Ok(Outcome::Skipped);
        };
        let entry = self
            .first_entry(Query::Get(key.clone().into(), None))
            .await?;
        let Some(value) = entry.and_then(|entry| entry.version?.value) else {
            return Ok(Outcome::Skipped);
        };

        let mut record: Object = serde_json::from_slice(&value)?;
        record.insert(PARTS_FIELD.into(), json!({}));
        let put = Transaction::default().put(key, serde_json::to_vec(&record)?);
        let outcome = self.submit(step.company, Operation::Transact(put)).await?;
        Ok(self.require_refusal(step, outcome, false))
    }

    /// Has bob delete his visit if there is one, and else write one that refers to alice's site.
    async fn change_visit(&self) -> Result<Outcome> {
        let change = if self.exists(VISIT).await? {
            Transaction::default().delete(VISIT)
        } else {
            self.write_place(SITE).await?;
            Transaction::default().put(VISIT, r#"{"site":"1"}"#)
        };
        self.submit(Company::Bob, Operation::Transact(change)).await
    }

    /// The deletion must succeed exactly if no visit refers to the site. That of a well must always
    /// fail, because the members cannot see which one a sample refers to.
    async fn delete_site(&mut self, step: &Step) -> Result<Outcome> {
        self.write_place(WELL).await?;
        let deletion = Operation::Transact(Transaction::default().delete(WELL));
        let outcome = self.submit(Company::Alice, deletion).await?;
        let is_deleted = !self.exists(WELL).await?;
        self.require_refusal(step, outcome, is_deleted);

        self.write_place(SITE).await?;
        let deletion = Operation::Transact(Transaction::default().delete(SITE));
        let outcome = self.submit(Company::Alice, deletion).await?;

        if self.exists(VISIT).await? {
            let is_deleted = !self.exists(SITE).await?;
            return Ok(self.require_refusal(step, outcome, is_deleted));
        }
        if outcome != Outcome::Done {
            let detail = format!("nothing refers to it, but its deletion gives {outcome:?}");
            self.model
                .report(Symptom::ValidRefused, SITE, &Origin::default(), &detail);
        }
        Ok(outcome)
    }

    async fn write_place(&self, key: &'static str) -> Result<()> {
        let put = Operation::Transact(Transaction::default().put(key, r#"{"name":"yard"}"#));
        let outcome = self.submit(Company::Alice, put).await?;
        if outcome != Outcome::Done {
            return Err(format!("writing {key} gives {outcome:?}").into());
        }
        Ok(())
    }

    async fn exists(&self, key: &str) -> Result<bool> {
        let newest = self.observer.newest(key).await?;
        Ok(newest.is_some_and(|newest| !newest.is_absent))
    }

    /// Returns `None` also if the keys are in a book that no member serves.
    async fn first_entry(&self, query: Query) -> Result<Option<Entry>> {
        let trust = TrustRoot::of(&self.ledger.genesis)?;
        let page = self.ledger.members()?.query(query, &trust).await.ok();
        Ok(page.and_then(|page| page.answer.entries.into_iter().next()))
    }
}
