//! A closing in which each writer takes one step, and the oracle that the jobs do the rest.

use std::time::Duration;

use consortium::application::records::{FieldSpace, LIMIT_MAX, Phase, Query, Range};
use consortium_client::TrustRoot;

use super::{Outcome, World};
use crate::Result;
use crate::findings::Symptom;
use crate::model::Origin;
use crate::plan::{Company, Program, Step};

const POLL_PAUSE: Duration = Duration::from_secs(3);
/// The jobs get two minutes, in which they can repeat a failed copy several times.
const POLLS_MAX: usize = 40;

impl World {
    pub(super) async fn close_with_jobs(&mut self, step: &Step, prefix: &str) -> Result<Outcome> {
        let mut awaited = Vec::new();
        for company in step.companies() {
            if company != step.company && !awaited.contains(&company.to_string().into()) {
                continue;
            }

            let line = format!("space close {prefix} --as {company}");
            let output = self.ledger.run_procedure(step, company, &line).await?;
            if output.code != 0 {
                return Ok(Outcome::from(&output));
            }
            awaited = output.json()["awaited"]
                .as_array()
                .cloned()
                .unwrap_or_default();
        }

        for &company in Company::ALL {
            if !self.office(company).is_current(Program::Archive) {
                self.start(company, Program::Archive).await?;
            }
        }
        for _ in 0..POLLS_MAX {
            tokio::time::sleep(POLL_PAUSE).await;
            if self.is_all_closed(prefix).await? {
                return Ok(Outcome::Done);
            }
        }

        let detail = "all writers have consented, but the jobs do not finish the closing";
        self.model
            .report(Symptom::SilentStall, prefix, &Origin::default(), detail);
        Ok(Outcome::Done)
    }

    /// Returns the prefixes of the closings that have begun under `prefix`.
    pub(super) async fn closings_under(&self, prefix: &'static str) -> Result<Vec<String>> {
        let trust = TrustRoot::of(&self.ledger.genesis)?;
        let query = Query::Closings(Range::of(prefix));
        let page = self.ledger.members()?.query(query, &trust).await?;

        let closings = page.answer.closings.iter();
        Ok(closings
            .map(|closing| String::from_utf8_lossy(&closing.prefix).into())
            .collect())
    }

    /// Returns whether the records, their documents and their lasting private fields are closed.
    async fn is_all_closed(&self, prefix: &str) -> Result<bool> {
        let members = self.ledger.members()?;
        let trust = TrustRoot::of(&self.ledger.genesis)?;
        let ask = async |query: Query| members.query(query.limited(LIMIT_MAX), &trust).await;

        // The prefix `a/1/x` can also cover the data of the record `a/1`, which must then stay.
        let above = prefix.rsplit_once('/').map(|(above, _)| above);
        let is_nested = above.is_some_and(|above| self.model.records.contains_key(above));

        let mut prefixes = vec![prefix.as_bytes().to_vec()];
        let book = self.observer.stored.rulebook().await?;
        if let Some(space) = book
            .as_ref()
            .and_then(|book| book.space_of(prefix.as_bytes()))
            && !is_nested
        {
            let name = &prefix[space.prefix.len()..];
            prefixes.extend(
                space
                    .documents_prefix()
                    .map(|start| (start + name).into_bytes()),
            );
            for other in ask(Query::Spaces(Range::of(""))).await?.answer.spaces {
                let fields = FieldSpace::of(&other.prefix);
                if space.has_private_fields()
                    && fields.is_some_and(|(fields, _)| !fields.is_erasable)
                {
                    prefixes.push([&other.prefix, prefix.as_bytes()].concat());
                }
            }
        }

        for prefix in prefixes {
            let range = Range::of(prefix);
            let is_closed = match ask(Query::Closings(range.clone()))
                .await?
                .answer
                .closings
                .pop()
            {
                Some(closing) => closing.phase == Phase::Closed,
                None => ask(Query::List(range, None))
                    .await
                    .is_ok_and(|page| page.answer.entries.is_empty()),
            };
            if !is_closed {
                return Ok(false);
            }
        }
        Ok(true)
    }
}
