//! Sends a write through one of the product's interfaces.

mod command;
mod scripts;
mod sql;

use std::slice;

use futures_util::future::try_join_all;
use serde_json::{Value, json};

use super::{Outcome, World};
use crate::Result;
use crate::findings::Fact;
use crate::model::{Object, Write};
use crate::plan::{Company, Field, Program, Slip, Step, Via};

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Mode {
    Write,
    DryRun,
    /// A proposal by a caller who may not approve it.
    Draft,
}

pub(super) struct Reply {
    pub(super) outcome: Outcome,
    pub(super) body: Value,
}

impl From<Outcome> for Reply {
    fn from(outcome: Outcome) -> Self {
        Self {
            outcome,
            body: Value::Null,
        }
    }
}

/// These methods return a write's parts as its author has typed them, which includes the slip.
impl Write {
    pub(super) fn rewrites_erased(&self) -> bool {
        self.origin.facts.contains(&Fact::Rewrite)
    }

    fn typed_prefix(&self) -> String {
        let prefix = &self.key[..self.key.len() - self.record.number.word().len()];
        let name = self.record.space.word();
        match self.slip {
            Some(Slip::ShortPrefix) => prefix.replace(name, &name[..2]),
            Some(Slip::CapitalPrefix) => prefix.to_uppercase(),
            Some(Slip::SpaceName) => format!("{name}/stray-"),
            Some(Slip::OtherSpace) => "stock/stray-".into(),
            Some(Slip::FieldName | Slip::KeyColumn) | None => prefix.into(),
        }
    }

    pub(super) fn typed_key(&self) -> String {
        format!("{}{}", self.typed_prefix(), self.record.number)
    }

    pub(super) fn typed_fields(&self) -> Object {
        let mut fields = Object::new();
        for (name, value) in &self.fields {
            let is_misspelt = self.slip == Some(Slip::FieldName) && name.parse::<Field>().is_ok();
            let name = if is_misspelt {
                format!("{name}s")
            } else {
                name.clone()
            };
            fields.insert(name, value.clone());
        }
        fields
    }

    pub(super) fn typed_json(&self) -> String {
        Value::Object(self.typed_fields()).to_string()
    }

    pub(super) fn expected(&self) -> Value {
        match self.expected_holder {
            Some(holder) => json!({"holder": holder.word()}),
            None => json!({}),
        }
    }

    /// Returns a put that requires `version`, in the JSON of the command line and of SQL.
    fn transaction(&self, version: u64) -> Value {
        json!({
            "if": [{"version": {"key": self.typed_key(), "version": version}}],
            "do": [{"put": {"key": self.typed_key(), "value": self.typed_json()}}],
        })
    }
}

/// Returns the program behind an interface, if one runs between the requests.
fn program_of(via: Via) -> Option<Program> {
    match via {
        Via::Library => Some(Program::Application),
        Via::Desk => Some(Program::Desk),
        Via::Sql => Some(Program::Apply),
        Via::Command | Via::Import | Via::Python | Via::JavaScript => None,
    }
}

impl World {
    /// Makes sure that the program behind `via` is running with the company's present key.
    pub(super) async fn prepare(&mut self, company: Company, via: Via) -> Result<()> {
        if let Some(program) = program_of(via)
            && !self.office(company).is_current(program)
        {
            self.start(company, program).await?;
        }
        Ok(())
    }

    pub(super) async fn send(&self, write: &Write, mode: Mode) -> Result<Reply> {
        let office = &self.offices[&write.company];
        match write.via {
            Via::Desk => office.desk().send(write, mode).await,
            Via::Command => command::submit(&self.ledger, write, mode).await,
            Via::Import => command::import(&self.ledger, write, mode).await,
            _ if mode == Mode::DryRun => Ok(Outcome::Skipped.into()),
            Via::Library => Ok(office.application().send(write).await?.into()),
            Via::Sql => Ok(sql::send(office.database(), write).await?.into()),
            Via::Python | Via::JavaScript => Ok(scripts::send(&self.ledger, &self.settings, write)
                .await?
                .into()),
        }
    }

    pub(super) async fn send_under_fault(
        &mut self,
        step: &Step,
        write: &mut Write,
        mode: Mode,
    ) -> Result<Reply> {
        let replies = self.send_all_under_fault(step, slice::from_mut(write), mode);
        Ok(replies.await?.remove(0))
    }

    /// Sends `writes` at the same time. They must have one company and one interface.
    pub(super) async fn send_all_under_fault(
        &mut self,
        step: &Step,
        writes: &mut [Write],
        mode: Mode,
    ) -> Result<Vec<Reply>> {
        let Write { company, via, .. } = writes[0];
        self.prepare(company, via).await?;
        for write in &*writes {
            self.model.sent(write);
        }

        let attempts = self.send_all(writes, mode);
        if let Some(replies) = self
            .ledger
            .proxy
            .disturb(step.arguments.fault, step.arguments.count, attempts)
            .await
        {
            return replies;
        }

        // A command has been killed together with the attempt.
        if let Some(program) = program_of(via) {
            self.office(company).stop(program);
        }
        self.observer.make_block().await?;
        for write in &mut *writes {
            write.origin.facts.insert(Fact::Interrupted);
            // It may have been killed between a rejected attempt and the next one.
            self.model.sent(write);
        }

        // An outbox would continue at its next start, in the middle of another step.
        if via == Via::Sql {
            self.prepare(company, via).await?;
            return self.send_all(writes, mode).await;
        }
        let killed = |_| Outcome::Uncertain("the program was killed".into()).into();
        Ok(writes.iter().map(killed).collect())
    }

    async fn send_all(&self, writes: &[Write], mode: Mode) -> Result<Vec<Reply>> {
        try_join_all(writes.iter().map(|write| self.send(write, mode))).await
    }
}
