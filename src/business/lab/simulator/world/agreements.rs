//! Proposes agreements and drafts, and answers them in later steps.

use serde_json::json;

use super::writers::{Mode, Reply};
use super::{Outcome, World};
use crate::Result;
use crate::findings::{Fact, Symptom};
use crate::model::{Operation, Place, Write};
use crate::plan::{Company, Flag, Kind, Step, Via};

/// An agreement or a draft that nobody has ended yet.
pub(super) struct Proposal {
    pub(super) write: Write,
    id: String,
    is_draft: bool,
    /// A draft becomes a proposal only when it is approved, with the versions that it has then.
    was_draft: bool,
}

impl Proposal {
    fn awaits(&self, step: &Step) -> bool {
        let is_proposer = self.write.company == step.company;
        let may_answer = if matches!(step.kind, Kind::Accept | Kind::Reject) {
            self.write.partner == Some(step.company) && !self.is_draft
        } else {
            is_proposer && (self.is_draft || step.kind == Kind::Withdraw)
        };
        may_answer && self.write.record == step.record()
    }
}

impl World {
    pub(super) async fn propose(&mut self, step: &Step) -> Result<Outcome> {
        let operation = if step.has(Flag::Whole) {
            Operation::Put
        } else {
            Operation::Set
        };
        let write = self.write_with_values(step, operation);
        let Some((mut write, partner)) = write.zip(step.arguments.with) else {
            return Ok(Outcome::Skipped);
        };
        write.partner = Some(partner);

        let is_draft = step.kind == Kind::Draft && write.via == Via::Desk;
        let mode = if is_draft { Mode::Draft } else { Mode::Write };
        let reply = self.send_under_fault(step, &mut write, mode).await?;
        if self.must_succeed(step, &write) {
            self.require_success(step, &write, &reply.outcome);
        }
        self.require_no_effect(&write).await?;

        // A desk follows the ledger, so it may have made the draft with the previous rulebook.
        if is_draft {
            self.model.backdate_past_rulebook_change(&mut write.origin);
        }

        if let Some(id) = reply.body["id"].as_str() {
            self.proposals.push(Proposal {
                write,
                id: id.into(),
                is_draft,
                was_draft: is_draft,
            });
        }
        Ok(reply.outcome)
    }

    async fn require_no_effect(&mut self, write: &Write) -> Result<()> {
        if self.observe(write).await? > 0 {
            let detail = "a proposal has executed without its acceptance";
            self.model
                .report(Symptom::WrongAnswer, &write.key, &write.origin, detail);
        }
        Ok(())
    }

    pub(super) async fn answer(&mut self, step: &Step) -> Result<Outcome> {
        let Some(index) = self
            .proposals
            .iter()
            .rposition(|proposal| proposal.awaits(step))
        else {
            return Ok(Outcome::Skipped);
        };
        let Proposal {
            write,
            id,
            is_draft,
            was_draft,
        } = self.proposals.remove(index);
        let events = self.model.events_since(&write.key, &write.origin);
        let is_undisturbed = events.is_empty();

        // A draft is encrypted for the readers that the rulebook has when it is approved.
        if step.kind == Kind::ApproveDraft {
            self.model.sent(&write);
        }
        let agrees = matches!(step.kind, Kind::Accept | Kind::ApproveDraft);
        let verb = if agrees { "accept" } else { "reject" };

        // A desk can withdraw only what its own key has proposed.
        let is_proposer = step.company == write.company;
        let via = if is_proposer {
            write.via
        } else {
            self.interface(step, write.operation)
        };
        let reply = if via == Via::Desk {
            self.answer_at_desk(step.company, &id, verb).await?
        } else {
            let output = self
                .ledger
                .run_as(step.company, &format!("agreement {verb} {id}"))
                .await?;
            Outcome::from(&output).into()
        };

        if step.kind == Kind::Accept {
            let executions = self.observe(&write).await?;
            self.check_once(&write, &reply.outcome, executions);
            if executions > 0 && !was_draft && events.contains(&Fact::Overwritten) {
                let detail = "an agreement has overwritten a later write";
                self.model
                    .report(Symptom::LostUpdate, &write.key, &write.origin, detail);
            }
        } else {
            self.require_no_effect(&write).await?;
        }

        let breaks_rule =
            step.kind == Kind::Accept && self.model.changes_unseen_fixed_value(&write);
        if is_undisturbed && write.slip.is_none() && !breaks_rule && reply.outcome != Outcome::Done
        {
            let detail = format!(
                "{} cannot {verb} unchanged terms: {:?}",
                step.company, reply.outcome
            );
            self.model
                .report(Symptom::Stuck, &write.key, &write.origin, &detail);
        }

        if reply.outcome != Outcome::Done {
            self.proposals.insert(
                index,
                Proposal {
                    write,
                    id,
                    is_draft,
                    was_draft,
                },
            );
        } else if step.kind == Kind::ApproveDraft {
            let id = reply.body["id"]
                .as_str()
                .ok_or("an approval has no id")?
                .into();
            self.proposals.push(Proposal {
                write,
                id,
                is_draft: false,
                was_draft,
            });
        }
        Ok(reply.outcome)
    }

    pub(super) async fn answer_at_desk(
        &mut self,
        company: Company,
        id: &str,
        verb: &str,
    ) -> Result<Reply> {
        let reply = self.read_and_answer(company, id, verb).await?;
        if reply.body["code"] != "changed" {
            return Ok(reply);
        }

        // A desk that learns of a new rulebook or record between the two requests would show other
        // terms, so it asks the person to read them again.
        self.read_and_answer(company, id, verb).await
    }

    async fn read_and_answer(&mut self, company: Company, id: &str, verb: &str) -> Result<Reply> {
        self.prepare(company, Via::Desk).await?;
        let desk = self.offices[&company].desk();

        let shown = desk.get(&format!("/v1/agreements/{id}")).await?;
        if shown.outcome != Outcome::Done {
            return Ok(shown);
        }
        self.model.search(
            Place::Answer(company),
            "an agreement at the desk",
            shown.body.to_string(),
        );

        let body = json!({"digest": shown.body["digest"]});
        desk.post(&format!("/v1/agreements/{id}/{verb}"), body)
            .await
    }
}
