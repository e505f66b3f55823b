//! Submits the operations that a member signs with its identity key, and decodes their results.
//!
//! Most of them open a ballot or vote on one. The functions take the directories of several
//! members, because one person runs all members of a test ledger and casts their votes in turn.

use std::path::{Path, PathBuf};

use bytes::Bytes;
use consortium_api::{Membership, Outcome, Submitted};
use consortium_blocks::Genesis;
use consortium_committee::Height;
use consortium_crypto::{Digest, Domain, SecretKey};
use consortium_datadir::keys::{self, KeyError};
use consortium_engine_client::ClientError;
use consortium_membership::register::{
    Act, Done, LimitRefusal, MOVED_BYTES_MAX, Motion, Operation, Refusal,
};

use crate::ledger::{Ledger, Notice, RequestError};
use crate::rights::{SwitchError, as_owner};

/// The result of an operation that the ledger has accepted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Decision {
    pub height: Height,
    pub done: Done,
}

/// The result of a request that is safe to repeat.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Change {
    Requested(Decision),
    /// The ledger already had the change at this height.
    InEffect {
        height: Height,
    },
}

/// The reason why an operation was not accepted.
#[derive(Debug, thiserror::Error)]
pub enum VoteError {
    #[error(transparent)]
    Request(#[from] RequestError),
    #[error(transparent)]
    Rights(#[from] SwitchError),
    /// The identity key of the member in `dir` cannot be read.
    #[error("{source}")]
    Identity { dir: PathBuf, source: KeyError },
    #[error("no member was found that could sign")]
    NoVoter,
    #[error("{refusal}")]
    Refused {
        operation: Box<Operation>,
        refusal: Refusal,
    },
    /// `detail` is a time or an address, depending on the refusal.
    #[error("{refusal}")]
    Limited {
        refusal: LimitRefusal,
        detail: String,
    },
    #[error("the ballot passed, but the application rejected its operation")]
    Rejected { outcome: Outcome },
    #[error("this program does not understand the result that the ledger returned")]
    Unreadable,
    #[error("this ledger uses format 1, which does not support {feature}")]
    FirstFormat { feature: String },
    #[error(
        "the operation in a ballot must have 1 to {MOVED_BYTES_MAX} bytes and must not start with \
         a zero byte"
    )]
    Unmovable,
}

/// The decoded result of one member's transaction. After a refusal, the next member is tried.
pub(crate) type Verdict = Result<Done, Refusal>;

/// Reads the identity key of the member in `dir`, with the rights of the directory's owner.
pub fn identity(dir: &Path) -> Result<SecretKey, VoteError> {
    as_owner(dir, || keys::identity(dir))?.map_err(|source| VoteError::Identity {
        dir: dir.into(),
        source,
    })
}

/// Fails if the ledger has format 1, which lacks `feature`.
pub fn check_format(ledger: &Ledger, feature: &str) -> Result<(), VoteError> {
    if ledger.genesis.as_ref().is_none_or(Genesis::knows_acts) {
        return Ok(());
    }
    let feature = feature.into();
    Err(VoteError::FirstFormat { feature })
}

/// Submits `operation` for each member in `dirs` in turn, until its ballot is decided.
pub async fn submit(
    ledger: &Ledger,
    dirs: &[PathBuf],
    operation: &Operation,
) -> Result<Decision, VoteError> {
    submit_as(ledger, dirs, operation, &operation.to_bytes(), verdict).await
}

/// Like [`submit`], for one key that need not be in a directory.
pub(crate) async fn submit_signed(
    ledger: &Ledger,
    secret: SecretKey,
    operation: &Operation,
) -> Result<Decision, VoteError> {
    let submitted = ledger.submit(secret, operation.to_bytes().into()).await?;
    let done = verdict(&submitted)?.map_err(|refusal| refused(operation, refusal))?;
    let height = submitted.height;
    Ok(Decision { height, done })
}

/// Votes for the motion `operation`, which is encoded as `bytes`. If the members in `dirs` have
/// already done so, it returns the state of the ballot.
pub async fn propose(
    ledger: &Ledger,
    dirs: &[PathBuf],
    operation: &Operation,
    bytes: &[u8],
) -> Result<Decision, VoteError> {
    let list = ledger.membership(false).await?;
    let id = if let Operation::Move(motion @ Motion::Exclude(_)) = operation {
        motion.ballot()
    } else {
        Digest::of(Domain::Operation, bytes)
    };

    if let Some(decision) = already_approved(&list, dirs, id) {
        return Ok(decision);
    }
    submit_as(ledger, dirs, operation, bytes, verdict).await
}

/// Returns the state of the open ballot `id`, if a further vote by the members in `dirs` would be
/// refused because they have all approved it.
fn already_approved(list: &Membership, dirs: &[PathBuf], id: Digest) -> Option<Decision> {
    let ballot = list.ballots.iter().find(|ballot| ballot.id == id)?;
    let has_voted =
        |dir: &PathBuf| keys::member(dir).is_ok_and(|voter| ballot.approvals.contains(&voter));
    let approvals = u32::try_from(ballot.approvals.len()).unwrap_or(u32::MAX);
    let needed = list.votes_needed;

    // A repeated vote closes a ballot that has enough approvals because members have left.
    if !dirs.iter().all(has_voted) || approvals >= needed {
        return None;
    }

    let done = Done::Open {
        ballot: id,
        approvals,
        needed,
    };
    let height = list.height;
    Some(Decision { height, done })
}

/// Returns the result of a `vote`. A vote that was refused because others made the change first,
/// which `is_in_effect` recognises, counts as a success.
pub async fn unless_overtaken(
    ledger: &Ledger,
    vote: Result<Decision, VoteError>,
    is_in_effect: impl Fn(&Membership) -> bool,
) -> Result<Change, VoteError> {
    let is_refused = matches!(
        vote,
        Err(VoteError::Refused { .. }
            | VoteError::Limited { .. }
            | VoteError::Request(RequestError::Client(
                ClientError::Refused { .. } | ClientError::Unreachable { .. }
            )))
    );

    if is_refused
        && let Ok(list) = ledger.membership(false).await
        && is_in_effect(&list)
    {
        let height = list.height;
        return Ok(Change::InEffect { height });
    }
    vote.map(Change::Requested)
}

/// Returns the proposal to execute the application's `operation` by a vote.
pub fn application_motion(ledger: &Ledger, operation: Bytes) -> Result<Act, VoteError> {
    check_format(ledger, "ballots on application operations")?;

    let act = Act::MoveApplication(operation);
    if Act::from_bytes(&act.to_bytes()).is_err() {
        return Err(VoteError::Unmovable);
    }
    Ok(act)
}

/// Opens the ballot of `act`, such as an [`application_motion`], and votes like [`submit`].
pub async fn move_act(ledger: &Ledger, dirs: &[PathBuf], act: &Act) -> Result<Decision, VoteError> {
    let id = act.ballot().ok_or(VoteError::Unmovable)?;
    vote_on_application(ledger, dirs, &act.to_bytes(), id).await
}

/// Like [`move_act`], but returns the state of the ballot if the members in `dirs` have already
/// approved it, so that a procedure can be repeated.
pub async fn propose_act(
    ledger: &Ledger,
    dirs: &[PathBuf],
    act: &Act,
) -> Result<Decision, VoteError> {
    let id = act.ballot().ok_or(VoteError::Unmovable)?;
    let list = ledger.membership(false).await?;
    if let Some(decision) = already_approved(&list, dirs, id) {
        return Ok(decision);
    }
    move_act(ledger, dirs, act).await
}

/// Approves the open ballot `id` on an operation of the application.
pub async fn approve_application(
    ledger: &Ledger,
    dirs: &[PathBuf],
    id: Digest,
) -> Result<Decision, VoteError> {
    vote_on_application(ledger, dirs, &Operation::Approve(id).to_bytes(), id).await
}

/// The operation executes with the deciding vote, so that vote returns the application's result
/// instead of the state of the ballot. The application can still reject the operation.
async fn vote_on_application(
    ledger: &Ledger,
    dirs: &[PathBuf],
    bytes: &[u8],
    id: Digest,
) -> Result<Decision, VoteError> {
    let decode = |submitted: &Submitted| {
        let outcome = submitted.result.as_ref().ok_or(VoteError::Unreadable)?;
        if let Some(refusal) = Refusal::of(outcome.code) {
            return Ok(Err(refusal));
        }
        if outcome.code != 0 {
            let outcome = outcome.clone();
            return Err(VoteError::Rejected { outcome });
        }

        let is_open = |done: &Done| matches!(done, Done::Open { ballot, .. } if *ballot == id);
        let value = outcome.encoding.read(&outcome.value).unwrap_or_default();
        let open = Done::from_bytes(&value).filter(is_open);
        Ok(Ok(open.unwrap_or(Done::Effective)))
    };

    submit_as(ledger, dirs, &Operation::Approve(id), bytes, decode).await
}

/// Like [`submit`], but sends `bytes`, which must have the same effect as `operation`, and parses
/// each result with `decode`.
pub(crate) async fn submit_as(
    ledger: &Ledger,
    dirs: &[PathBuf],
    operation: &Operation,
    bytes: &[u8],
    decode: impl Fn(&Submitted) -> Result<Verdict, VoteError>,
) -> Result<Decision, VoteError> {
    let mut decision = None;
    let mut error = VoteError::NoVoter;
    for dir in dirs {
        let submitted = ledger.submit(identity(dir)?, Bytes::copy_from_slice(bytes));
        let submitted = submitted.await?;
        let height = submitted.height;

        match decode(&submitted)? {
            Ok(done @ Done::Open { .. }) => decision = Some(Decision { height, done }),
            Ok(done) => return Ok(Decision { height, done }),
            // Continue with the other members, because this one may have voted already or may not
            // be entitled to vote.
            Err(refusal) => {
                if dirs.len() > 1 {
                    let dir = dir.clone();
                    ledger.notify(Notice::VoteRefused { dir, refusal });
                }
                error = refused(operation, refusal);
            }
        }
    }

    decision.ok_or(error)
}

fn refused(operation: &Operation, refusal: Refusal) -> VoteError {
    let operation = Box::new(operation.clone());
    VoteError::Refused { operation, refusal }
}

/// Decodes the result of a membership operation.
fn verdict(submitted: &Submitted) -> Result<Verdict, VoteError> {
    let result = submitted.result.as_ref().ok_or(VoteError::Unreadable)?;
    if let Some(refusal) = LimitRefusal::of(result.code) {
        let detail = result.value.clone();
        return Err(VoteError::Limited { refusal, detail });
    }

    if result.code != 0 {
        let refusal = Refusal::of(result.code).ok_or(VoteError::Unreadable)?;
        return Ok(Err(refusal));
    }

    let bytes = result.encoding.read(&result.value);
    let done = bytes.and_then(|bytes| Done::from_bytes(&bytes));
    done.map(Ok).ok_or(VoteError::Unreadable)
}
