//! Chooses among responses that come without a proof, by comparing what several members return.
//!
//! A response is accepted if f + 1 members give it. If several members were asked, at least two
//! must agree, even if f is 0. Members execute a block at slightly different times, so they can
//! disagree briefly. The request is therefore repeated for a moment if no response is accepted, or
//! if some member has a newer one.

use std::cmp::Reverse;
use std::time::Duration;

use tokio::time::{Instant, sleep};

use super::super::failure::Failure;
use super::super::output::say;
use super::super::target::Targets;
use crate::client::{Api, AskError};
use crate::committee::{Height, Sizes};

/// For how long, and at what interval, the members are asked again.
const AGREED_WITHIN: Duration = Duration::from_secs(1);
const RETRY: Duration = Duration::from_millis(50);

/// Sends the request `ask`, and returns the newest response on which enough members agree. If there
/// is no such response, prints a note and returns an unconfirmed response.
pub(crate) async fn agreed<T>(
    targets: &Targets,
    ask: impl AsyncFn(Api, Duration) -> Result<T, AskError> + Copy,
    height: impl Fn(&T) -> Height,
    is_same: impl Fn(&T, &T) -> bool,
) -> Result<T, Failure> {
    let listed = targets.members.len().max(1);
    let founders = targets
        .genesis
        .as_ref()
        .map_or(0, |genesis| genesis.founders.len());
    let faults = Sizes::of(listed.max(founders)).f.max(1).min(listed - 1);

    let deadline = Instant::now() + AGREED_WITHIN;
    let mut first_newest = None;
    loop {
        let mut answers = targets.responses(targets.every(ask).await)?;
        answers.sort_by_key(|answer| Reverse(height(answer)));
        let newest = *first_newest.get_or_insert(height(&answers[0]));

        // Accept a response only if f other members returned the same content at the same or a
        // greater height. A lying member therefore cannot make its response win by reporting a
        // greater height.
        let is_backed = |at: &usize| {
            let newer = answers[..*at].iter();
            newer
                .filter(|answer| is_same(answer, &answers[*at]))
                .count()
                >= faults
        };
        let is_late = Instant::now() >= deadline;
        if let Some(at) = (0..answers.len()).find(is_backed) {
            if is_late || height(&answers[at]) >= newest || is_same(&answers[0], &answers[at]) {
                return Ok(answers.swap_remove(at));
            }
        } else if is_late {
            say("note: this answer is unverified: it has no proof, and too few members confirm it");
            let at = Sizes::of(listed).f.min(answers.len() - 1);
            return Ok(answers.swap_remove(at));
        }

        sleep(RETRY).await;
    }
}
