//! Makes a request with an idempotency key take effect at most once.
//!
//! The ledger decides that: a request's id there depends only on its caller and its key, so every
//! attempt at every desk of the company has the same one. The journal adds what the ledger lacks.
//! It keeps the desk's own results, and knows which attempts an older format may have forgotten.
//!
//! A request's note becomes durable together with its signed transaction, and its outcome before
//! the response. `log` lets all writes of a batch share these two syncs.
//!
//! Invariants:
//! - A refusal reaches the caller only if it is the ledger's verdict on the id, or if every attempt
//!   that is known to have used the id has failed. Enforced by `Failure` and `unless_attempted`.

use std::time::Duration;

use bytes::Bytes;
use consortium_crypto::{Digest, sha256};
use consortium_machine::business_mutants::Bug;
use consortium_records::Condition;
use consortium_sheets::Json;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::access::caller::Caller;
use crate::desk::Desk;
use crate::problem::{Code, Problem};
use crate::store::{Found, Key, Shelf, key_of, now_s};

const RETENTION: Duration = Duration::from_secs(7 * 86_400);
/// Every format remembers a transaction's id for 24 hours. The rest is a margin for the clocks.
const LEDGER_MEMORY_S: u64 = 23 * 3600;
const KEY_BYTES_MAX: usize = 128;

/// Identifies a request and its contents.
#[derive(Clone, Copy)]
pub(crate) struct Ticket {
    pub(crate) id: Digest,
    pub(crate) request: Digest,
    pub(crate) ledger_id: Digest,
}

/// The record of a request's earlier attempts.
#[derive(Clone, Copy)]
pub(crate) struct Attempt {
    /// The idempotency id for the ledger.
    pub(crate) id: Digest,
    pub(crate) begun_s: u64,
}

/// The reason why an attempt has not succeeded.
pub(crate) enum Failure {
    /// The ledger has answered for the id, which settles all attempts.
    Verdict(Problem),
    /// This says nothing about other attempts. It may even be the result of one that succeeded.
    Local(Problem),
}

#[derive(Serialize, Deserialize)]
struct Note {
    /// The ledger to which the request went. A restore founds another, which may lack its effect.
    chain: Digest,
    request: Digest,
    begun_s: u64,
    outcome: Option<Result<Value, Problem>>,
    /// Whether the outcome is a [`Failure::Verdict`].
    #[serde(default)]
    is_verdict: bool,
    /// Whether the request was sent with [`Ticket::ledger_id`]. If not, it cannot be repeated.
    #[serde(default)]
    has_ledger_id: bool,
}

impl Ticket {
    /// Each caller has keys of its own, so nobody can read or block another's outcome.
    pub(crate) fn new(
        caller: &Caller,
        key: &str,
        route: &str,
        body: &[u8],
    ) -> Result<Self, Problem> {
        let is_visible = key.bytes().all(|byte| byte.is_ascii_graphic());
        if !(1..=KEY_BYTES_MAX).contains(&key.len()) || !is_visible {
            return Err(Code::Invalid.because(format!(
                "the header Idempotency-Key must have 1 to {KEY_BYTES_MAX} visible ASCII characters"
            )));
        }

        // A program that keeps its requests in a `jsonb` column repeats them in another order.
        let sorted = Json::parse(body).map(|json| json.into_sorted().to_string());
        let body = sorted.as_ref().map_or(body, String::as_bytes);

        let subject = caller.identity.subject.as_bytes();
        let id = sha256(&[b"key\0", key.as_bytes(), b"\0", subject]);
        Ok(Self {
            id,
            ledger_id: id,
            request: sha256(&[route.as_bytes(), b"\0", body]),
        })
    }

    fn note_key(&self) -> Key {
        key_of(Shelf::Journal, &self.id)
    }

    pub(crate) fn draft_id(&self) -> Digest {
        sha256(&[self.id.as_bytes(), self.request.as_bytes()])
    }
}

impl Failure {
    pub(crate) fn problem(&self) -> &Problem {
        let (Self::Verdict(problem) | Self::Local(problem)) = self;
        problem
    }

    /// Use this if another attempt of the request can have signed other terms. The client sees only
    /// the terms, so its conflict does not prove that the key belongs to another request.
    pub(crate) fn doubting_conflict(self) -> Self {
        if self.problem().code == Code::KeyReused {
            return outcome_unknown().into();
        }
        self
    }
}

impl From<Problem> for Failure {
    fn from(problem: Problem) -> Self {
        Self::Local(problem)
    }
}

impl From<Failure> for Problem {
    fn from(failure: Failure) -> Self {
        let (Failure::Verdict(problem) | Failure::Local(problem)) = failure;
        problem
    }
}

impl Desk {
    /// Returns the saved outcome of the request, or else runs `work` and saves its outcome.
    pub(crate) async fn once<T, F>(
        &self,
        ticket: Ticket,
        work: impl FnOnce(Attempt) -> F,
    ) -> Result<T, Failure>
    where
        T: Serialize + DeserializeOwned,
        F: Future<Output = Result<T, Failure>>,
    {
        let _turn = self.lock(ticket.id).await;
        let found = self.note_of(ticket)?;
        let is_repeated = found.is_some();
        let mut note = found.unwrap_or_else(|| Note {
            chain: self.chain,
            request: ticket.request,
            begun_s: now_s(),
            outcome: None,
            is_verdict: false,
            has_ledger_id: true,
        });
        if note.outcome.is_some() {
            return self.replay(ticket, note).await;
        }
        if !is_repeated {
            // The note matters once a transaction is signed, and saving that syncs the note too.
            let item = self.log.item(ticket.note_key(), &note, RETENTION);
            self.log.defer(item)?;
        }

        let id = if Bug::IdFromClock.is_planted() {
            sha256(&[ticket.ledger_id.as_bytes(), &note.begun_s.to_be_bytes()])
        } else {
            ticket.ledger_id
        };
        let attempt = Attempt {
            id,
            begun_s: note.begun_s,
        };
        let outcome = match Box::pin(work(attempt)).await {
            // The same request can give other terms, for example under a later rulebook.
            Err(failure @ Failure::Verdict(_)) if is_repeated => Err(failure.doubting_conflict()),
            Err(Failure::Local(problem)) => Err(self.unless_attempted(id, problem).await.into()),
            outcome => outcome,
        };

        note.is_verdict = matches!(outcome, Err(Failure::Verdict(_)));
        note.outcome = Some(match outcome.as_ref().map_err(Failure::problem) {
            Ok(result) => Ok(serde_json::to_value(result).map_err(Problem::internal)?),
            Err(problem) if problem.code.is_inconclusive() => return outcome,
            // The key belongs to a request at another desk, which may yet be repeated here, or the
            // request may succeed once the ledger is upgraded.
            Err(problem) if matches!(problem.code, Code::KeyReused | Code::NeedsUpgrade) => {
                self.log.save(vec![(ticket.note_key(), None)]).await?;
                return outcome;
            }
            Err(problem) => {
                // The value can be private, and must not outlast an erasure here.
                let mut saved = problem.clone();
                saved.place.computed_value = None;
                Err(saved)
            }
        });
        let item = self.log.item(ticket.note_key(), &note, RETENTION);
        self.log.save_with_others(item).await?;

        if outcome.is_ok() {
            self.discard_signed(id);
        }
        outcome
    }

    /// Returns the outcome of an earlier attempt, if one has finished.
    pub(crate) async fn saved_outcome<T: DeserializeOwned>(
        &self,
        ticket: Ticket,
    ) -> Result<Option<T>, Problem> {
        match self.note_of(ticket)? {
            Some(note) if note.outcome.is_some() => Ok(Some(self.replay(ticket, note).await?)),
            Some(_) | None => Ok(None),
        }
    }

    /// Answers a request that is not allowed now. An earlier attempt may have been, if the records,
    /// the rulebook or the caller's rights have changed since.
    pub(crate) async fn refuse<T: DeserializeOwned>(
        &self,
        ticket: Ticket,
        problem: Problem,
    ) -> Result<T, Problem> {
        if problem.code.is_inconclusive() {
            return Err(problem);
        }

        let _turn = self.lock(ticket.id).await;
        match self.note_of(ticket)? {
            Some(note) => Ok(self.replay(ticket, note).await?),
            None => Err(self.unless_attempted(ticket.ledger_id, problem).await),
        }
    }

    /// Returns the result of checks that only predict a rejection. They do not count if the request
    /// has been signed, because its own effect can fail them, and the ledger has the real answer.
    pub(crate) async fn heed(
        &self,
        checked: Result<(), Problem>,
        attempt: Attempt,
    ) -> Result<(), Problem> {
        if let Err(problem) = &checked
            && !problem.code.is_inconclusive()
            && self.is_signed(attempt.id).await?
        {
            return Ok(());
        }
        checked
    }

    /// Returns the note of an earlier attempt. Fails if the ledger may not recognise it.
    fn note_of(&self, ticket: Ticket) -> Result<Option<Note>, Problem> {
        let note: Note = match self.log.find(&ticket.note_key())? {
            Found::Nothing => return Ok(None),
            Found::Unreadable => return Err(of_former_key()),
            Found::Value(note) => note,
        };
        if note.request != ticket.request {
            // The write that the ledger has may be this request, if another desk has signed it.
            let is_unknown =
                matches!(&note.outcome, Some(Err(problem)) if problem.code == Code::OutcomeUnknown);
            return Err(if is_unknown {
                outcome_unknown()
            } else {
                key_reused()
            });
        }
        if note.chain != self.chain {
            return Err(of_other_ledger());
        }

        // If the attempt seems to lie ahead, the clock was wrong, and its age is unknown.
        let is_remembered = note.has_ledger_id && now_s().abs_diff(note.begun_s) <= LEDGER_MEMORY_S;
        if note.outcome.is_none() && !is_remembered {
            return Err(outcome_unknown());
        }
        Ok(Some(note))
    }

    async fn replay<T: DeserializeOwned>(&self, ticket: Ticket, note: Note) -> Result<T, Failure> {
        match note.outcome {
            None => Err(outcome_unknown().into()),
            Some(Ok(result)) => Ok(serde_json::from_value(result).map_err(Problem::internal)?),
            Some(Err(problem)) if note.is_verdict => Err(Failure::Verdict(problem)),
            // Another desk may have signed the request since this one refused it.
            Some(Err(problem)) => {
                let problem = self.unless_attempted(ticket.ledger_id, problem).await;
                Err(problem.into())
            }
        }
    }

    /// Returns the desk's own refusal, unless an attempt with `id` may have taken effect.
    pub(crate) async fn unless_attempted(&self, id: Digest, problem: Problem) -> Problem {
        if problem.code.is_inconclusive() || problem.code == Code::OutcomeUnknown {
            return problem;
        }
        match Box::pin(self.entries.require_no_effect(&id.to_string())).await {
            Ok(()) => problem,
            Err(error) if error.is_in_doubt() => outcome_unknown(),
            Err(error) => Problem::unavailable(error),
        }
    }

    /// Returns the conditions of the transaction with `id`, if a desk of the company has signed it.
    pub(crate) async fn signed_conditions(
        &self,
        id: Digest,
    ) -> Result<Option<Vec<(Bytes, Condition)>>, Problem> {
        let found = Box::pin(self.entries.signed_conditions(&id.to_string())).await;
        found.map_err(Problem::unavailable)
    }

    pub(crate) async fn is_signed(&self, id: Digest) -> Result<bool, Problem> {
        Ok(self.signed_conditions(id).await?.is_some())
    }
}

pub(crate) fn key_reused() -> Problem {
    Code::KeyReused
        .because("another request has used this idempotency key, so nothing more was written")
}

pub(crate) fn outcome_unknown() -> Problem {
    Code::OutcomeUnknown.because(
        "an earlier attempt, at this desk or another one, may have taken effect. Check the records \
         and the inbox before you try again",
    )
}

fn of_former_key() -> Problem {
    Code::OutcomeUnknown.because(
        "this request was made before the desk's key was replaced, so its result is no longer \
         known. Check the records and the inbox before you try again",
    )
}

fn of_other_ledger() -> Problem {
    Code::OutcomeUnknown.because(
        "this request was made before the ledger was restored, which may have lost its effect. \
         Check the records and the inbox, and if it is missing, send it with a new idempotency key",
    )
}
