//! Extends the client's verified history of committees (the view chain) when a member refers to a
//! newer committee.
//!
//! Each page of the chain is verified before the next one is requested, so the client downloads at
//! most one invalid page from a member that lies.

use consortium_api::{ProvedAnswers, Settled};
use consortium_blocks::{Step, ViewChain};
use consortium_crypto::Verifier;

use super::denial::is_denial;
use super::error::malformed;
use super::rules::TrustRoot;
use super::{AskError, Transport};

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
        let next = chain.newest().view.id().next();
        let page = transport.views(member, next).await?;
        let steps: Vec<Step> = page.views.into_iter().map(|entry| entry.step).collect();
        if steps.is_empty() {
            return if page.newest < next {
                Ok(())
            } else {
                Err(AskError::Malformed(format!(
                    "the member claims to be in view {} but provides no proof of view {next}",
                    page.newest
                )))
            };
        }
        let walked = chain.walk(&steps, &Verifier::ed25519());
        walked.map_err(malformed)?;
    }
}

/// Adds the newer committees (views) that `member` can prove to `rules`. If an error occurs, the
/// committees verified so far are kept. Never returns [`AskError::Problem`].
pub(super) async fn follow(
    rules: &TrustRoot,
    transport: &dyn Transport,
    member: usize,
) -> Result<(), AskError> {
    let Some(mut chain) = rules.proved() else {
        return Ok(());
    };
    let walked = walk_views(&mut chain, transport, member).await;
    rules.learn(chain);
    // The caller would mistake a `Problem` for a rejection of its submission. A member that is only
    // busy, or denies access, has not lied, so it may be asked again.
    walked.map_err(|error| match error {
        AskError::Problem(problem) if problem.passes() || is_denial(&problem) => {
            AskError::Broken(problem.message)
        }
        AskError::Problem(problem) => AskError::Malformed(problem.message),
        AskError::Broken(_) | AskError::Silent | AskError::Malformed(_) => error,
    })
}

/// Returns whether a member's response (`answers`) has a certificate or a reply from a newer
/// committee than the client has verified.
pub(super) fn is_ahead(rules: &TrustRoot, answers: &ProvedAnswers) -> bool {
    let settled = answers.transactions.iter().filter_map(|one| match one {
        Settled::Done(submitted) => Some(submitted),
        Settled::Refused(_) => None,
    });
    let mut replies = settled.clone().filter_map(|one| one.reply.as_ref());
    let certificates = settled.filter_map(|one| one.certificate.as_ref());
    let mut certificates = certificates.chain(&answers.certificate);
    certificates.any(|it| rules.is_behind(it.ballot.view))
        || replies.any(|reply| !rules.is_on_committee(&reply.member))
}
