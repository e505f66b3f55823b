//! Keeps the agreements of one member in `ledger.agreements`, and their terms as rows in
//! `ledger.agreement_changes`.
//!
//! Events supply every step, and a reload lists the open agreements. That list can be ahead of the
//! events, so a step never changes an agreement that is already closed.
//!
//! The rows of a proposal can take far more space than the ledger charges for it. The ledger limits
//! only the open proposals, so the rows are deleted when one is rejected or expires. Large terms
//! get no rows while their company's other open proposals take too much.

use std::collections::BTreeSet;
use std::mem;

use bytes::Bytes;
use consortium_api::Event;
use consortium_client::entries::Entries;
use consortium_client::feed::Change;
use consortium_client::{AgreementEvent, AgreementStep, Page};
use consortium_crypto::{Digest, PublicKey};
use consortium_records::{Agreement, Condition, LIMIT_MAX, Query, Transaction, Update, Who};
use consortium_tables::Unopened;
use futures_util::future::try_join;
use tokio_postgres::Client;

use super::row::{NO_READER, as_text};
use super::terms::{self, HIDDEN, HiddenTerms, TERMS, execute_with_terms, to_json};
use super::{json, problem_of_read};
use crate::compare::State;
use crate::halt::plain;
use crate::statements::{Statements, Values};
use crate::{Halt, LedgerReader};

const FORGETTABLE: &str =
    "the agreement has a forgettable value, which only `consortium agreement show` displays";
const TOO_LARGE: &str = "the agreement sets more fields than the ledger can execute";
const NO_ROOM: &str = "the terms are not shown, because the proposer's company has too many large \
    proposals open: use `consortium agreement show`";
const DISCARDED: &str = "the terms were discarded, because the agreement did not execute";

/// A change of `ledger.agreements` that has not been written yet.
pub(super) enum Step {
    Proposed(Box<Proposed>),
    Answered {
        id: Digest,
        state: &'static str,
        waiting_for: Vec<String>,
    },
}

/// An open agreement.
pub(super) struct Proposed {
    id: Digest,
    proposer: String,
    parties: Vec<String>,
    waiting_for: Vec<String>,
    deadline_us: u64,
    title: Option<String>,
    /// The decrypted terms, or why they cannot be shown. An ordinary transaction has no sets.
    terms: Result<Update, String>,
    hidden: HiddenTerms,
    height: u64,
    time_us: u64,
}

impl Step {
    /// Returns the step that `event` takes, unless it is a proposal that does not concern `member`.
    pub(super) async fn of(
        entries: &Entries,
        member: Option<&str>,
        event: &Event,
        change: &Change,
    ) -> Result<Option<Self>, Halt> {
        let Some(member) = member else {
            return Ok(None);
        };
        let Some(found) = AgreementEvent::of(event) else {
            return Ok(None);
        };

        let id = found.id;
        let waiting_for = change.waiting_for.clone();
        let state = match found.step {
            AgreementStep::Proposed(proposal) => {
                let proposer = event.signer.clone().unwrap_or_default();
                let mut members = proposal.parties.iter().map(Who::member);
                if proposer.split('/').next() != Some(member)
                    && !members.any(|party| party == Some(member))
                {
                    return Ok(None);
                }

                let lifetime_us = u64::from(proposal.seconds) * 1_000_000;
                let title = title_of(&proposal.transaction);
                let signer = &event.client;
                let (terms, hidden) =
                    open(entries, proposal.transaction, proposal.update, signer).await?;
                return Ok(Some(Self::Proposed(Box::new(Proposed {
                    id,
                    proposer,
                    parties: waiting_for.clone(),
                    waiting_for,
                    deadline_us: change.time_us.saturating_add(lifetime_us),
                    title,
                    terms,
                    hidden,
                    height: change.height.0,
                    time_us: change.time_us,
                }))));
            }
            AgreementStep::Executed { .. } => "executed",
            AgreementStep::Rejected => "rejected",
            AgreementStep::Accepted { .. } | _ => "open",
        };

        Ok(Some(Self::Answered {
            id,
            state,
            waiting_for,
        }))
    }

    /// Returns roughly how much memory the step takes at most.
    pub(super) fn bytes(&self) -> usize {
        match self {
            Self::Proposed(proposed) => {
                (64 << 10) + proposed.terms.as_ref().map_or(0, terms::expanded_bytes)
            }
            Self::Answered { .. } => 1 << 10,
        }
    }

    /// Writes the step, and returns whether it has changed a row.
    pub(super) async fn write(self, client: &Client) -> Result<bool, Halt> {
        match self {
            Self::Proposed(proposed) => proposed.write(client).await,
            Self::Answered {
                id,
                state,
                waiting_for,
            } => {
                let update = "UPDATE consortium.agreements SET state = $2, waiting_for = $3
                    WHERE id = $1 AND state = 'open'";
                let id = id.to_string();
                let has_changed = client.run(update, &[&id, &state, &waiting_for]).await? > 0;

                if has_changed && matches!(state, "rejected" | "expired") {
                    discard_terms(client, &[id.as_str()]).await?;
                }
                Ok(has_changed)
            }
        }
    }
}

impl Proposed {
    /// Describes an `agreement` that has its update, as [`look_up`] returns it.
    pub(super) async fn of(entries: &Entries, agreement: Agreement) -> Result<Self, Halt> {
        let waiting_for = agreement.missing().map(Who::to_string).collect();
        let proposer = agreement.proposer;
        let parties = agreement.parties.iter();
        let title = title_of(&agreement.transaction);
        let signer = &proposer.client;
        let (terms, hidden) =
            open(entries, agreement.transaction, agreement.update, signer).await?;
        Ok(Self {
            id: agreement.id,
            proposer: proposer.signer.unwrap_or_default(),
            parties: parties.map(|party| party.who.to_string()).collect(),
            waiting_for,
            deadline_us: agreement.deadline_us,
            title,
            terms,
            hidden,
            height: proposer.height,
            time_us: proposer.time_us,
        })
    }

    /// Drops the conditions on the versions of the keys that the terms change. Clients add one for
    /// every such key, and it can only make the agreement fail, so no query has to allow for it.
    fn drop_own_versions(&mut self) {
        let Ok(terms) = &mut self.terms else {
            return;
        };

        let changes = terms.outline().changes;
        let changed = BTreeSet::from_iter(changes.into_iter().map(|(key, _)| key));
        terms.transaction.conditions.retain(|(key, condition)| {
            !matches!(condition, Condition::Version(_)) || !changed.contains(key)
        });
    }

    async fn write(mut self, client: &Client) -> Result<bool, Halt> {
        self.drop_own_versions();
        let id = self.id.to_string();
        let has_room = match &self.terms {
            Ok(shown) => terms::has_room(client, &id, &self.proposer, shown).await?,
            Err(_) => true,
        };
        if !has_room {
            self.terms = Err(NO_ROOM.into());
        }

        let insert = "INSERT INTO consortium.agreements AS a VALUES ($1, 'open', $2, $3, $4,
                timestamptz 'epoch' + interval '1 microsecond' * $5, $6::jsonb, $7, $8::jsonb, $9,
                $10, $11, timestamptz 'epoch' + interval '1 microsecond' * $12, $13)
            ON CONFLICT (id) DO UPDATE SET (waiting_for, transaction, key, value, raw, problem)
                = ($4, $6::jsonb, $7, $8::jsonb, $9, $10) WHERE a.state = 'open'";
        if !self.execute(client, insert).await? {
            return Ok(false);
        }

        let delete = "DELETE FROM consortium.agreement_changes WHERE agreement = $1";
        client.run(delete, &[&id]).await?;
        if let Ok(terms) = &self.terms {
            let insert = format!("INSERT INTO consortium.agreement_changes {TERMS}");
            execute_with_terms(client, &insert, &id, terms, &self.hidden).await?;
        }
        Ok(true)
    }

    /// Leaves the terms out of [`Proposed::is_altered`] if the tables may rightly show other
    /// private fields. That is so if they were read with another key, or before a grant or a
    /// closing.
    pub(super) async fn ignore_other_view(
        &mut self,
        client: &Client,
        is_same_reader: bool,
    ) -> Result<(), Halt> {
        let ask = "SELECT problem FROM consortium.agreement_changes
            WHERE agreement = $1 AND problem IS NOT NULL";
        let id = self.id.to_string();
        let rows = client.rows(ask, &[&id]).await?;

        let shown = rows.iter().map(|row| row.get(0));
        let mut problems = shown.chain(self.hidden.problems());
        if problems.any(|problem| HiddenTerms::can_change(problem, is_same_reader)) {
            self.terms = Err("the private fields are not compared".into());
        }
        Ok(())
    }

    /// Returns whether the tables show another proposal under this id. Terms are compared only if
    /// we can read them and the tables claim to show them.
    pub(super) async fn is_altered(&mut self, client: &Client) -> Result<bool, Halt> {
        // The rows that an earlier release has written have all conditions.
        if !self.differs(client).await? {
            return Ok(false);
        }
        self.drop_own_versions();
        self.differs(client).await
    }

    async fn differs(&self, client: &Client) -> Result<bool, Halt> {
        let altered = "SELECT FROM consortium.agreements WHERE id = $1 AND (proposer <> $2
            OR title IS DISTINCT FROM $13 OR NOT (parties @> $3 AND parties <@ $3)
            OR deadline <> timestamptz 'epoch' + interval '1 microsecond' * $5
            OR $10 IS NULL AND (problem IS NULL OR num_nonnulls(transaction, key, value, raw) > 0)
                AND (transaction, key, value, raw)
                    IS DISTINCT FROM ($6::jsonb, $7, $8::jsonb, $9))";
        if self.execute(client, altered).await? {
            return Ok(true);
        }
        let Ok(terms) = &self.terms else {
            return Ok(false);
        };

        // An agreement that was closed before this table was created has no rows in it.
        let altered = format!(
            "WITH wanted AS ({TERMS}),
                shown AS (SELECT * FROM consortium.agreement_changes WHERE agreement = $1)
            SELECT FROM consortium.agreements WHERE id = $1
                AND (state = 'open' AND problem IS NULL OR EXISTS (TABLE shown))
                AND (EXISTS (TABLE wanted EXCEPT TABLE shown)
                    OR EXISTS (TABLE shown EXCEPT TABLE wanted))"
        );
        execute_with_terms(client, &altered, &self.id.to_string(), terms, &self.hidden).await
    }

    /// Runs `statement` with all columns of the agreement except its state as parameters, and
    /// returns whether it has found or changed a row.
    async fn execute(&self, client: &Client, statement: &str) -> Result<bool, Halt> {
        let terms = self.terms.as_ref();
        let single = terms
            .ok()
            .and_then(|terms| match &terms.transaction.changes[..] {
                [(key, Some(value))]
                    if terms.transaction.conditions.is_empty() && terms.sets.is_empty() =>
                {
                    Some((as_text(key)?, &value[..]))
                }
                _ => None,
            });
        let id = self.id.to_string();
        let (key, raw) = single.unzip();
        let transaction = terms.ok().map(to_json);
        let problem = terms.err();
        let value = raw.and_then(|raw| json::check(raw).ok());

        let values: Values<'_> = &[
            &id,
            &self.proposer,
            &self.parties,
            &self.waiting_for,
            &self.deadline_us,
            &transaction,
            &key,
            &value,
            &raw,
            &problem,
            &self.height,
            &self.time_us,
            &self.title,
        ];
        Ok(client.run(statement, values).await? > 0)
    }
}

/// Returns a page with the agreement `id` and its whole terms, from the height `floor` on.
pub(super) async fn look_up(ledger: &LedgerReader, id: Digest, floor: u64) -> Result<Page, Halt> {
    ledger
        .page(&Query::AgreementTerms(id), State::Since(floor))
        .await
}

pub(super) fn open_agreements_of(member: &str) -> Query {
    Query::Agreements {
        member: member.into(),
        from: Bytes::new(),
        limit: LIMIT_MAX,
    }
}

/// Returns the title of `terms` as PostgreSQL can store it.
fn title_of(terms: &Transaction) -> Option<String> {
    terms.title().map(|title| title.replace('\0', "\u{fffd}"))
}

/// Decrypts what `proposer` has sealed, or says why that is impossible. If there is an `update`,
/// `transaction` is only its placeholder.
async fn open(
    entries: &Entries,
    transaction: Transaction,
    update: Option<Update>,
    proposer: &PublicKey,
) -> Result<(Result<Update, String>, HiddenTerms), Halt> {
    let mut terms = update.unwrap_or_else(|| Update::from(transaction));
    if terms::expanded_bytes(&terms) > terms::EXPANDED_BYTES_MAX {
        return Ok((Err(TOO_LARGE.into()), HiddenTerms::default()));
    }

    let sealed = mem::take(&mut terms.transaction).without_title();
    let sealed = sealed.without_people();
    let opened = try_join(
        entries.open_transaction(&sealed, proposer),
        entries.hidden_in_terms(&sealed, proposer),
    );
    let error = match Box::pin(opened).await {
        Ok((opened, hidden)) => {
            return Ok((Ok(Update::new(opened, terms.sets)), HiddenTerms::of(hidden)));
        }
        Err(error) => error,
    };

    let why = match Unopened::of(error) {
        Ok(Unopened::Withheld) => FORGETTABLE.into(),
        Ok(Unopened::NoReader) => NO_READER.into(),
        Ok(why) => plain(&why.to_string()),
        Err(error) => problem_of_read(error)?,
    };
    Ok((Err(why), HiddenTerms::default()))
}

/// Deletes the rows of agreements that will never execute.
///
/// The JSON form goes too if it has a set, whose keys the ledger stores in a much shorter form, or
/// hidden fields, because a check learns only from the rows that it must not compare those.
async fn discard_terms(client: &Client, ids: &[&str]) -> Result<(), Halt> {
    let discard = "WITH deleted AS (
            DELETE FROM consortium.agreement_changes WHERE agreement = ANY($1)
            RETURNING agreement, operation, problem)
        UPDATE consortium.agreements
        SET (transaction, key, value, raw, problem) = (NULL, NULL, NULL, NULL, $2)
        WHERE id IN (SELECT agreement FROM deleted d
            WHERE d.operation = 'set' OR starts_with(d.problem, $3))";
    client.run(discard, &[&ids, &DISCARDED, &HIDDEN]).await?;
    Ok(())
}

/// Closes the agreements whose deadline the events have passed, so that their rows are freed and a
/// reload need not look each of them up. A partner can let any number expire.
pub(super) async fn expire(client: &Client, time_us: u64) -> Result<(), Halt> {
    let update = "UPDATE consortium.agreements SET state = 'expired' WHERE state = 'open'
        AND deadline <= timestamptz 'epoch' + interval '1 microsecond' * $1 RETURNING id";
    let rows = client.rows(update, &[&time_us]).await?;
    if rows.is_empty() {
        return Ok(());
    }

    let ids: Vec<&str> = rows.iter().map(|row| row.get(0)).collect();
    discard_terms(client, &ids).await
}

/// Lists the open agreements of `member` from the height `floor` on, and looks up what has become
/// of the others that the table shows as open.
pub(super) async fn reload(
    ledger: &LedgerReader,
    client: &Client,
    member: &str,
    floor: u64,
) -> Result<(), Halt> {
    let mut listed = Vec::new();
    let mut next = Some(open_agreements_of(member));
    while let Some(query) = next {
        let answer = ledger.page(&query, State::Since(floor)).await?.answer;
        next = query.after(&answer);
        for mut agreement in answer.agreements {
            if agreement.lacks_update() {
                let mut page = look_up(ledger, agreement.id, floor).await?;
                let Some(whole) = page.answer.agreements.pop() else {
                    continue;
                };
                agreement.update = whole.update;
            }

            // The row may have been edited, or closed by a step that a restore has undone.
            let id = agreement.id.to_string();
            let delete = "DELETE FROM consortium.agreements WHERE id = $1";
            client.run(delete, &[&id]).await?;
            listed.push(id);

            let proposed = Proposed::of(&ledger.entries, agreement).await?;
            proposed.write(client).await?;
        }
    }

    let ask = "SELECT id FROM consortium.agreements
        WHERE state = 'open' AND id NOT IN (SELECT unnest($1))";
    for row in client.rows(ask, &[&listed]).await? {
        let Ok(id) = row.get::<_, &str>(0).parse() else {
            continue;
        };

        let page = ledger
            .page(&Query::Agreement(id), State::Since(floor))
            .await?;
        let found = page.answer.agreements.first();
        let state = found.map_or("removed", |agreement| agreement.state.name());
        let waiting_for = match found {
            Some(agreement) if state == "open" => agreement.missing().map(Who::to_string).collect(),
            _ => Vec::new(),
        };

        let step = Step::Answered {
            id,
            state,
            waiting_for,
        };
        step.write(client).await?;
    }
    Ok(())
}
