//! Decides what a retry means, for every write of the business ledger.
//!
//! A write is built from the present state, which may differ from the one that its first attempt
//! saw. After its own effect, a new rulebook, an erasure, a new key or a restore, a retry can
//! therefore be refused or get other bytes. If its caller heard "nothing was sent" or `conflict`,
//! it would take a new id and write twice.
//!
//! The path of a write knows nothing of this. It builds every write as a new one, which is safe
//! because the ledger executes an id once, and hands each failure to this module. That finds the
//! last of the write's `rounds`, builds the request like it in order to `compare` the two, and lets
//! the engine's `decide` choose the answer from those two facts. `proposals` derives the
//! conditions and the id of a proposal from its intent.
//!
//! Invariants:
//! - A write with an id is refused only if none of its rounds can have taken effect, and gets
//!   `conflict` only if it provably is another write or if that has failed. Enforced by `resolve`.

mod compare;
mod contradiction;
mod errors;
mod proposals;
pub(crate) mod rounds;
mod salted;
mod sealed;
mod sets;
mod unsaved;

use bytes::Bytes;
use consortium_api::{Submitted, Wait};
use consortium_committee::Height;
use consortium_engine_client::unstable::{
    Attempt, Fate, Likeness, Recalled, Trace, Verdict, decide, in_doubt,
};
use consortium_records::{Condition, Query};

use self::compare::{Comparison, Rebuilt};
use self::errors::may_hide_attempt;
pub(super) use self::proposals::is_proposal;
pub(crate) use self::rounds::{Loss, ROUNDS_MAX, Round};
use super::writer::changed_keys;
use super::{Entries, Error};
use crate::confidential::split;
use crate::{Client, ClientError, Keystore};

/// The next step of the path for a write.
#[expect(clippy::large_enum_variant, reason = "it is never stored")]
pub(crate) enum Next {
    /// The write ends with this result and these changed keys.
    Answer(Result<(Submitted, Vec<Bytes>), Error>),
    /// The write is built from the present state, and signed with the id of this round.
    Build(Round),
}

impl Entries {
    /// Returns whether a write with this id has been signed here. It makes no request.
    pub(crate) fn is_saved(&self, (keystore, id): (&Keystore, &str)) -> bool {
        let Ok(writer) = self.writer() else {
            return false;
        };

        // A keystore that cannot be read fails the write when that is saved.
        let client = &writer.client;
        let kept = keystore.kept(client.trust().chain(), &client.public(), id);
        matches!(kept, Ok(Some(_)))
    }

    /// Decides how the plain operation `request` begins, if its id [is saved](Self::is_saved).
    #[crate::compiled_once]
    pub(crate) async fn before_attempt(&self, request: &Bytes, named: (&Keystore, &str)) -> Next {
        match self.resume(request, named).await {
            Ok(next) => next.unwrap_or(Next::Build(Round::FIRST)),
            Err(error) => Next::Answer(Err(error)),
        }
    }

    /// Decides what follows if `round` of the plain operation `request` has failed with `error`.
    #[crate::compiled_once]
    pub(crate) async fn after_failure(
        &self,
        request: &Bytes,
        named: (&Keystore, &str),
        round: Round,
        error: Error,
    ) -> Next {
        if !may_hide_attempt(&error) {
            return Next::Answer(Err(error));
        }

        let taken = error.is_conflict().then_some(round);
        match self.resolve(request, named, taken).await {
            // The write has lost the round before, and this one has failed for a reason of its own.
            Ok(Some(Next::Build(next))) if next <= round => Next::Answer(Err(error)),
            Ok(Some(next)) => next,
            Ok(None) => Next::Answer(Err(error)),
            Err(error) => Next::Answer(Err(error)),
        }
    }

    /// Fails if a write with `id` may have taken effect. Call it before you refuse a write for a
    /// reason of your own.
    ///
    /// # Errors
    /// Fails with an error that [is in doubt](Error::is_in_doubt), or if the members do not answer.
    pub async fn require_no_effect(&self, id: &str) -> Result<(), Error> {
        let keystore = self.writer()?.keystore()?;
        let (_, trace) = self.last_round((&keystore, id)).await?;

        match decide(trace.fate(), Likeness::Unknown) {
            Verdict::AsNew => Ok(()),
            Verdict::Refuse(error) => Err(error.into()),
            Verdict::Repeat | Verdict::Resend => Err(in_doubt().into()),
        }
    }

    /// Returns the conditions with which a write or a proposal was first signed with `id`, or
    /// `None` if none was. They are empty if that transaction can no longer be found.
    ///
    /// # Errors
    /// Fails if the members do not answer.
    pub async fn signed_conditions(
        &self,
        id: &str,
    ) -> Result<Option<Vec<(Bytes, Condition)>>, Error> {
        let writer = self.writer()?;
        let keystore = writer.keystore()?;
        self.await_current_state().await?;

        let trace = writer.client.shared.trace(&keystore, id, Vec::new());
        Ok(match trace.await? {
            Trace::Unused => None,
            Trace::Forgotten | Trace::Taken { .. } => Some(Vec::new()),
            Trace::Found(attempt) => {
                let transaction = split(&attempt.operation).map(|(_, transaction)| transaction);
                Some(transaction.unwrap_or_default().conditions)
            }
        })
    }

    /// Returns the result of the plain operation `request` if it provably is the write that has
    /// succeeded with `id`, whatever was filled in then. It executes nothing.
    ///
    /// # Errors
    /// Fails if the members do not answer.
    #[crate::compiled_once]
    pub async fn earlier_result(
        &self,
        request: &Bytes,
        id: &str,
    ) -> Result<Option<Submitted>, Error> {
        let keystore = self.writer()?.keystore()?;
        let (round, trace) = self.last_round((&keystore, id)).await?;
        if trace.fate() != Fate::Executed {
            return Ok(None);
        }

        let compared = self.compare(request, (&keystore, id), round, trace).await?;
        let (Likeness::Same, Trace::Found(attempt)) = (compared.likeness, compared.trace) else {
            return Ok(None);
        };
        Ok(attempt.outcome.and_then(Result::ok))
    }

    /// Returns whether a write with this `id` may have been signed.
    ///
    /// # Errors
    /// Fails if the members do not answer.
    pub async fn is_retry(&self, id: &str) -> Result<bool, Error> {
        Ok(self.signed_conditions(id).await?.is_some())
    }

    async fn resume(
        &self,
        request: &Bytes,
        named: (&Keystore, &str),
    ) -> Result<Option<Next>, Error> {
        let (keystore, id) = named;
        let shared = &self.writer()?.client.shared;

        // The members recognise the same bytes without any help.
        let saved = shared.saved_operation(keystore, shared.rules.chain(), id)?;
        if saved.is_none_or(|saved| saved == request) {
            return Ok(None);
        }
        self.resolve(request, named, None).await
    }

    /// Returns `None` if no earlier attempt has any bearing on `request`. If the members have
    /// reported a conflict, `taken` is its round.
    #[crate::compiled_once]
    async fn resolve(
        &self,
        request: &Bytes,
        named: (&Keystore, &str),
        taken: Option<Round>,
    ) -> Result<Option<Next>, Error> {
        let (round, trace) = self.last_round(named).await?;

        // Another machine may be making the same write, of which the members show nothing yet.
        if taken.is_some_and(|taken| round < taken || trace.fate() == Fate::Unused) {
            return Err(in_doubt().into());
        }

        let Comparison {
            trace,
            likeness,
            rebuilt,
        } = self.compare(request, named, round, trace).await?;

        let client = &self.writer()?.client;
        let round_id = round.id(named.1);
        let verdict = decide(trace.fate(), likeness);
        let (outcome, attempt) = match (verdict, trace, &rebuilt) {
            (Verdict::AsNew, ..) => return Ok(None),
            (Verdict::Refuse(error), ..) => return Err(error.into()),
            (Verdict::Repeat, Trace::Found(attempt), _) => {
                (first_result(client, &round_id, &attempt).await, attempt)
            }
            (Verdict::Resend, Trace::Found(_), Some(rebuilt)) if rebuilt.has_erasable_values => {
                let written = self.write_unsaved(request, named, round).await;
                return Ok(Some(Next::Answer(written)));
            }
            (Verdict::Resend, Trace::Found(attempt), Some(_)) => (
                resend(client, (named.0, &round_id), &attempt).await,
                attempt,
            ),
            // The present spaces and rulebook do not allow the saved bytes to be sent.
            (Verdict::Repeat | Verdict::Resend, ..) => return Err(in_doubt().into()),
        };

        let submitted = outcome?;
        let Some(rebuilt) = rebuilt else {
            self.include(submitted.height);
            let keys = changed_keys(&attempt.operation);
            return Ok(Some(Next::Answer(Ok((submitted, keys)))));
        };
        self.conclude(round, rebuilt, submitted).await.map(Some)
    }

    /// Continues a write whose `round` has executed with the result in `submitted`.
    async fn conclude(
        &self,
        round: Round,
        rebuilt: Rebuilt,
        submitted: Submitted,
    ) -> Result<Next, Error> {
        self.include(submitted.height);
        if let Some(next) = rebuilt.loss(&submitted).and_then(|loss| round.after(loss)) {
            self.writer()?.expire_epochs();
            return Ok(Next::Build(next));
        }

        let submitted = self.as_for_plain_keys(&rebuilt, submitted).await?;
        Ok(Next::Answer(Ok((submitted, rebuilt.keys))))
    }

    /// Follows the rounds of a write, and returns the last one that has been used.
    #[crate::compiled_once]
    async fn last_round(&self, (keystore, id): (&Keystore, &str)) -> Result<(Round, Trace), Error> {
        let shared = &self.writer()?.client.shared;
        self.await_current_state().await?;

        let mut round = Round::FIRST;
        let mut trace = shared.trace(keystore, id, Vec::new()).await?;
        'rounds: while may_have_successor(&trace) {
            for next in Loss::ALL.into_iter().filter_map(|loss| round.after(loss)) {
                let found = shared.trace(keystore, &next.id(id), Vec::new()).await?;
                if found.fate() != Fate::Unused {
                    (round, trace) = (next, found);
                    continue 'rounds;
                }
            }
            break;
        }
        Ok((round, trace))
    }

    /// Waits for a current read, so that members that lag cannot deny a write that has executed.
    /// Returns a height that the ledger has reached.
    async fn await_current_state(&self) -> Result<Height, Error> {
        let writer = self.writer()?;
        let known = writer.client.shared.known_height();
        if !writer.has_spaces() {
            return Ok(known);
        }

        let read = writer.client.query(Query::rulebook());
        match Box::pin(read).await {
            Ok(page) => Ok(page.height),
            Err(
                error @ (ClientError::NotCurrent { .. }
                | ClientError::TimedOut { .. }
                | ClientError::Unreachable { .. }),
            ) => Err(error.into()),
            // The credentials need not allow this read.
            Err(_) => Ok(known),
        }
    }
}

/// Returns the result of an `attempt` that has executed with `id`.
async fn first_result(
    client: &Client,
    id: &str,
    attempt: &Attempt,
) -> Result<Submitted, ClientError> {
    let outcome = attempt.outcome.clone();
    let outcome = outcome.expect("an attempt that has executed must have an outcome");
    if attempt.signer != client.public() || outcome.is_err() {
        return outcome;
    }

    // A proof lacks some details of the first response, such as the place in the block.
    let operation = attempt.operation.clone();
    match client.shared.probe(&attempt.signer, id, operation).await {
        Ok(Recalled::Same(repeated)) if repeated.is_ok() => *repeated,
        Ok(_) | Err(_) => outcome,
    }
}

/// Sends the saved bytes of `attempt` again, whose request has just passed the checks.
async fn resend(
    client: &Client,
    (keystore, id): (&Keystore, &str),
    attempt: &Attempt,
) -> Result<Submitted, ClientError> {
    let client = client.without_lookups();
    let sent = client.submit_named(keystore, id, attempt.operation.clone(), Wait::Durable);
    match Box::pin(sent).await {
        // Another machine's attempt has executed meanwhile, which the next retry can compare.
        Err(ClientError::Conflict) => Err(in_doubt()),
        outcome => outcome,
    }
}

/// Returns whether the round with this `trace` may have been rejected.
fn may_have_successor(trace: &Trace) -> bool {
    trace.fate() == Fate::Failed || matches!(trace, Trace::Taken { .. })
}
