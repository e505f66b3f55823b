//! Keeps the failure of a retry from denying its earlier attempt.
//!
//! A retry is checked and built from the present state, which may differ from the one that its
//! first attempt saw. After a new rulebook, an erasure or the removal of a space, it can therefore
//! be refused or get other bytes. If the caller heard "nothing was sent" or `conflict`, it would
//! take a new id and write twice.
//!
//! Invariants:
//! - A write with an id is refused only if none of its rounds can have taken effect. Enforced by
//!   `require_no_effect`.
//! - A write that was built from reads gets `conflict` only if it contradicts the first attempt,
//!   or if that has failed. Enforced by `explain_conflict`.

use consortium_api::ProblemCode;
use consortium_crypto::sha256;
use consortium_engine_client::unstable::{id_in_use, id_of_attempt};
use futures_util::FutureExt;
use futures_util::future::BoxFuture;

use super::{Checked, Entries, Error, StoredForm};
use crate::confidential::split;
use crate::{Client, ClientError, Keystore};

/// The most rounds of one write. Each lost round means that another write to the record succeeded.
pub(super) const ROUNDS_MAX: u32 = 32;

/// The status of a request that is well formed, but that the spaces or the rulebook do not allow.
const NOT_ALLOWED: u16 = 422;

/// Returns the id of a round, given the id of the write and the round's number.
type RoundId = fn(&str, u32) -> String;

/// The loops in which a write starts again under a derived id, from the outermost to the innermost.
const LOOPS: [RoundId; 3] = [id_of_set, id_of_plan, id_of_attempt];

/// What has become of an id and of all the ids that are derived from it.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Fate {
    Unused,
    Failed,
    MayHaveExecuted,
}

/// Returns the id of a round in which the client sets fields of a secret record.
pub(super) fn id_of_set(id: &str, round: u32) -> String {
    match round {
        1 => id.to_owned(),
        _ => format!("round {round} of {}", sha256(&[id.as_bytes()])),
    }
}

/// Returns the id of a round in which the client plans records with private or derived fields.
pub(super) fn id_of_plan(id: &str, round: u32) -> String {
    match round {
        1 => id.to_owned(),
        _ => format!("split {round} of {}", sha256(&[id.as_bytes()])),
    }
}

/// Returns `error`, unless it is the refusal of a write whose `id` may have taken effect.
pub(super) async fn unless_attempted(entries: &Entries, id: Option<&str>, error: Error) -> Error {
    let Some(id) = id else {
        return error;
    };

    match entries.writer().and_then(|writer| writer.keystore()) {
        Ok(keystore) => entries.explain_refusal((&keystore, id), error).await,
        Err(_) => error,
    }
}

/// Fails with the code `id_in_use` if a write with `id` may have taken effect. Call it before you
/// refuse a write for a reason of your own.
pub async fn require_no_effect(entries: &Entries, id: &str) -> Result<(), Error> {
    let keystore = entries.writer()?.keystore()?;
    entries.require_no_effect((&keystore, id)).await
}

impl Entries {
    /// Like [`unless_attempted`], for an id in a keystore of the caller's choice.
    pub(super) async fn explain_refusal(&self, named: (&Keystore, &str), error: Error) -> Error {
        if !is_refusal(&error) {
            return error;
        }
        self.require_no_effect(named).await.err().unwrap_or(error)
    }

    /// Decides between `conflict` and `id_in_use`, if the write `checked` has failed with `error`
    /// because its id has other bytes.
    pub(super) async fn explain_conflict(
        &self,
        checked: &Checked,
        named: (&Keystore, &str),
        error: ClientError,
    ) -> Error {
        // A plan also gives up if it cannot be built like the first attempt.
        let is_unlike_first = checked.needs_plan() && error.has_code(ProblemCode::IdInUse);
        if error != ClientError::Conflict && !is_unlike_first {
            return error.into();
        }

        match self.is_other_write(checked, named).await {
            Ok(true) => ClientError::Conflict.into(),
            Ok(false) => {
                let doubt = self.require_no_effect(named).await.err();
                doubt.unwrap_or(error.into())
            }
            Err(unanswered) => unanswered,
        }
    }

    /// Returns whether it is certain that `checked` is not the write that first had its id.
    #[crate::compiled_once]
    async fn is_other_write(
        &self,
        checked: &Checked,
        named: (&Keystore, &str),
    ) -> Result<bool, Error> {
        // A retry states a higher count after another erasure, which a new id would undo.
        if self.rewrites_erased {
            return Ok(false);
        }

        // Salting and sealing have compared their values with those of the first attempt.
        let has_secrets =
            !checked.forgettable_spaces().is_empty() || !checked.confidential_keys().is_empty();
        if has_secrets && !checked.needs_plan() {
            return Ok(true);
        }

        let client = &self.writer()?.client;
        let found = match client.first_attempt(named, Vec::new()).await {
            // A former key has used the id, but its operation is gone.
            Err(error) if error.has_code(ProblemCode::IdInUse) => None,
            found => found?,
        };
        let Some(first) = found else {
            return Ok(!checked.needs_plan());
        };
        if !checked.needs_plan() && !may_be_built_from(&first.operation, checked.operation()) {
            return Ok(true);
        }
        self.contradicts(checked.operation(), &first.operation)
            .await
    }

    #[cfg(not(feature = "confidential"))]
    async fn contradicts(&self, _: &[u8], _: &[u8]) -> Result<bool, Error> {
        Ok(false)
    }

    /// Fails with the code `id_in_use` if a round of the write may have taken effect.
    #[crate::compiled_once]
    async fn require_no_effect(&self, named: (&Keystore, &str)) -> Result<(), Error> {
        match fate_of(&self.writer()?.client, named, &LOOPS).await? {
            Fate::Unused | Fate::Failed => Ok(()),
            Fate::MayHaveExecuted => Err(id_in_use().into()),
        }
    }
}

/// Returns whether `error` says that the present state of the ledger does not allow the write.
pub(super) fn is_refusal(error: &Error) -> bool {
    match error {
        // An operation that is invalid now has always been.
        Error::Client(error @ ClientError::Refused { problem }) => {
            error.is_closed_key()
                || problem.status == NOT_ALLOWED && problem.code != ProblemCode::Invalid
        }

        Error::Confidential(_)
        | Error::NoBook
        | Error::NoValue { .. }
        | Error::NeverWritten { .. }
        | Error::NothingToErase { .. }
        | Error::Erased { .. }
        | Error::Fields { .. }
        | Error::Record { .. }
        | Error::WrongValue { .. } => true,

        Error::Rejected { .. }
        | Error::Client(_)
        | Error::Read(_)
        | Error::Neighbours(_)
        | Error::Archive(_)
        | Error::Json { .. }
        | Error::NeedsGenesis
        | Error::Unsupported { .. }
        | Error::Invalid { .. } => false,
    }
}

/// Returns whether a client may have made `signed` of the plain operation `requested` under other
/// spaces or another rulebook. It then has conditions or protected values that the request lacks.
fn may_be_built_from(signed: &[u8], requested: &[u8]) -> bool {
    let (Some((_, signed)), Some((_, requested))) = (split(signed), split(requested)) else {
        return false;
    };

    let has_protected_value = signed.changes.iter().any(|(key, value)| {
        StoredForm::of(key, value.as_deref().unwrap_or_default()) != StoredForm::Plain
    });
    has_protected_value || signed.conditions.len() > requested.conditions.len()
}

/// Follows the rounds of the nested `loops` that begin with `id`. A round starts only after the
/// previous one has failed, so the first unused id ends its loop.
fn fate_of<'a>(
    client: &'a Client,
    (keystore, id): (&'a Keystore, &'a str),
    loops: &'a [RoundId],
) -> BoxFuture<'a, Result<Fate, ClientError>> {
    let search = async move {
        let Some((id_of_round, inner_loops)) = loops.split_first() else {
            return fate_of_round(client, keystore, id).await;
        };

        let mut fate = Fate::Unused;
        for round in 1..=ROUNDS_MAX {
            let round_id = id_of_round(id, round);
            match fate_of(client, (keystore, &round_id), inner_loops).await? {
                Fate::Unused => break,
                Fate::Failed => fate = Fate::Failed,
                Fate::MayHaveExecuted => return Ok(Fate::MayHaveExecuted),
            }
        }
        Ok(fate)
    };
    search.boxed()
}

async fn fate_of_round(
    client: &Client,
    keystore: &Keystore,
    id: &str,
) -> Result<Fate, ClientError> {
    let first = client.first_attempt((keystore, id), Vec::new()).await?;
    Ok(match first {
        Some(attempt) if attempt.has_failed() => Fate::Failed,
        Some(_) => Fate::MayHaveExecuted,
        // The ledger remembers an id for longer than the members keep its block.
        None if client.is_id_used(id).await? => Fate::MayHaveExecuted,
        None => Fate::Unused,
    })
}
