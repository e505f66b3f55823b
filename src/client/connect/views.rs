//! Extends the client's verified history of committees (the view chain) when a member refers to a
//! newer committee.
//!
//! Each page of the chain is verified before the next one is requested, so the client downloads at
//! most one invalid page from a member that lies. No lock is held while a member is awaited, and a
//! request continues after the steps that other requests have added, so a slow member delays only
//! the requests that were sent to it.

use consortium_api::{Answers, Settled};
use consortium_blocks::{Step, ViewChain};
use consortium_committee::ViewId;
use consortium_crypto::Verifier;

use super::denial::is_denial;
use crate::error::malformed;
use crate::verify::known_views::Goal;
use crate::verify::trust_root::TrustRoot;
use crate::{AskError, Transport};

/// Extends `chain`, the verified history of committees, to the newest one that `member` can prove.
///
/// # Errors
///
/// Fails if a request fails or a committee change is invalid. `chain` keeps the changes that were
/// verified before the error.
pub async fn walk_views(
    chain: &mut ViewChain,
    transport: &dyn Transport,
    member: usize,
) -> Result<(), AskError> {
    loop {
        let steps = page(transport, member, chain.newest().view.id().next()).await?;
        if steps.is_empty() {
            return Ok(());
        }
        let walked = chain.walk(&steps, &Verifier::ed25519());
        walked.map_err(malformed)?;
    }
}

/// Returns the unverified steps from the view `from`, or none if `member` is in an earlier view.
async fn page(
    transport: &dyn Transport,
    member: usize,
    from: ViewId,
) -> Result<Vec<Step>, AskError> {
    let page = transport.views(member, from).await?;
    if page.views.is_empty() && page.newest >= from {
        return Err(no_proof(page.newest, from));
    }
    Ok(page.views.into_iter().map(|entry| entry.step).collect())
}

fn no_proof(claimed: ViewId, missing: ViewId) -> AskError {
    AskError::Malformed(format!(
        "the member claims to be in view {claimed} but provides no proof of view {missing}"
    ))
}

/// Adds the newer committees (views) that `member` can prove to `rules`. If an error occurs, the
/// committees verified so far are kept. Never returns [`AskError::Problem`].
pub(crate) async fn follow(
    rules: &TrustRoot,
    transport: &dyn Transport,
    member: usize,
) -> Result<(), AskError> {
    let followed = approach(rules, transport, member, Goal::NEWEST).await;
    followed.map(drop).map_err(as_failure)
}

/// Like [`follow`], but stops at `goal`, and fails if `member` cannot prove as much.
pub(crate) async fn reach(
    rules: &TrustRoot,
    transport: &dyn Transport,
    member: usize,
    goal: Goal,
) -> Result<(), AskError> {
    let missing = approach(rules, transport, member, goal).await;
    match missing.map_err(as_failure)? {
        Some(missing) => Err(no_proof(goal.view(), missing)),
        None => Ok(()),
    }
}

/// Converts the error of a request for steps, because the caller would mistake a `Problem` for a
/// rejection of its own request. A member that is only busy, or denies access, has not lied, so it
/// may be asked again.
fn as_failure(error: AskError) -> AskError {
    match error {
        AskError::Problem(problem) if problem.passes() || is_denial(&problem) => {
            AskError::Broken(problem.message)
        }
        AskError::Problem(problem) => AskError::Malformed(problem.message),
        AskError::Broken(_) | AskError::Silent | AskError::Malformed(_) => error,
    }
}

/// Adds the steps that `member` has towards `goal`, and returns the first view that is missing.
pub(crate) async fn approach(
    rules: &TrustRoot,
    transport: &dyn Transport,
    member: usize,
    goal: Goal,
) -> Result<Option<ViewId>, AskError> {
    while let Some(from) = rules.first_missing(goal) {
        let steps = page(transport, member, from).await?;
        if steps.is_empty() {
            return Ok(Some(from));
        }
        rules.add_steps(goal, from, &steps)?;
    }
    Ok(None)
}

/// Returns whether a member's response (`answers`) has a certificate or a reply from a newer
/// committee than the client has verified.
pub(crate) fn is_ahead(rules: &TrustRoot, answers: &Answers) -> bool {
    let settled = answers.transactions.iter().filter_map(|one| match one {
        Settled::Done(submitted) => Some(submitted),
        Settled::Refused(_) => None,
    });
    let mut replies = settled.clone().filter_map(|one| one.reply.as_ref());
    let certificates = settled.filter_map(|one| one.certificate.as_ref());
    let mut certificates = certificates.chain(&answers.certificate);

    certificates.any(|certificate| rules.is_behind(certificate.ballot.view))
        || replies.any(|reply| !rules.is_on_committee(&reply.member))
}
