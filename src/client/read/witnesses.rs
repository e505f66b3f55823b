//! Asks other members to confirm what no proof covers.
//!
//! Members serve blocks as JSON, which includes every field of the block's events. The client
//! compares the same block from f + 1 members to confirm the names of signers.

use std::borrow::Cow;
use std::collections::BTreeSet;
use std::time::Duration;

use consortium_api::{Block, Event};

use crate::connect::gather::{Next, Patience, Plan, Response, gather};
use crate::error::malformed;
use crate::{Api, AskError};

/// The pause before a member that lags is asked again.
const RETRY: Duration = Duration::from_millis(20);
/// The maximum total size of a block's JSON pages, in bytes, not counting the first page. A limit
/// is needed because a faulty member could send pages forever. The limit is twice the size of the
/// largest block with the default parameters.
const LATER_PAGES_BYTES_MAX: usize = 512 << 20;

/// Whether one member confirms the data that another member sent.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Vote {
    Agrees,
    Contradicts,
    /// The member has not reached that height yet, and is asked again.
    Lags,
    /// The member cannot be reached, or has pruned the block.
    Abstains,
}

impl Vote {
    /// Converts a member's response to a request for a block into that member's vote.
    pub(crate) fn on<T>(answer: Result<T, AskError>, agrees: impl FnOnce(T) -> bool) -> Self {
        match answer.map(agrees) {
            Ok(true) => Self::Agrees,
            Ok(false) => Self::Contradicts,
            Err(AskError::Problem(problem)) if problem.status == 404 => Self::Lags,
            Err(_) => Self::Abstains,
        }
    }
}

/// The votes that a [`poll`] received.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Tally {
    pub(crate) agree: usize,
    pub(crate) contradict: usize,
    pub(crate) lag: usize,
}

/// Asks each member for its vote by calling the closure `vote`. Returns when `needed` members have
/// agreed, all have voted, or the timeout `patience` has passed.
pub(crate) async fn poll<F: Future<Output = Vote>>(
    members: Vec<usize>,
    needed: usize,
    patience: Duration,
    vote: impl Fn(usize) -> F,
) -> Tally {
    let mut tally = Tally::default();
    let mut lagging = BTreeSet::new();
    if needed == 0 {
        return tally;
    }

    // Ask up to `2 * needed + 1` members at once, so that f silent members do not delay the result.
    let in_flight = 2 * needed + 1;
    let plan = Plan {
        in_flight,
        retry_pause: Some(RETRY),
        ..Plan::all(members, patience)
    };

    let vote = &vote;
    let question = |member, _| async move {
        // A failure gives a member that lags another turn.
        let cast = vote(member).await;
        if cast == Vote::Lags {
            return Err(AskError::Silent);
        }
        Ok(cast)
    };

    let rule = |response: Response<Vote>| {
        lagging.remove(&response.member);
        match response.result.unwrap_or(Vote::Lags) {
            Vote::Agrees => tally.agree += 1,
            Vote::Contradicts => tally.contradict += 1,
            Vote::Lags => lagging.extend([response.member]),
            Vote::Abstains => {}
        }
        if tally.agree >= needed {
            return Next::Done;
        }
        Next::Ask(in_flight, Patience::Full)
    };

    gather(plan, question, rule).await;
    tally.lag = lagging.len();
    tally
}

impl Api {
    /// Fetches all pages of the block at `height`. `limit` applies to each page.
    pub async fn whole_block(&self, height: u64, limit: Duration) -> Result<Block, AskError> {
        let mut block = self.block(height, 0, limit).await?;
        if block.header.height.0 != height || block.digest != block.header.digest() {
            let reason = format!(
                "the member returned a header with the wrong height or digest for block \
                 {height}"
            );
            return Err(AskError::Malformed(reason));
        }

        let mut later_bytes = 0;
        loop {
            let have = u32::try_from(block.transactions.len()).unwrap_or(u32::MAX);
            if have >= block.transactions_count {
                return Ok(block);
            }

            let page = self.block(height, have, limit).await?;
            if page.transactions.is_empty() {
                return Err(malformed("a page of the block's transactions is empty"));
            }
            later_bytes += serde_json::to_vec(&page.transactions).map_or(0, |json| json.len());
            if later_bytes > LATER_PAGES_BYTES_MAX {
                let reason = format!("block {height} exceeds {LATER_PAGES_BYTES_MAX} bytes");
                return Err(AskError::Malformed(reason));
            }
            block.transactions.extend(page.transactions);
        }
    }
}

/// Returns the events of a whole block. A transaction that occurs twice in a block executes only
/// once, so it yields one event.
pub(crate) fn events_of(block: &Block) -> Vec<Event> {
    let header = &block.header;
    let mut seen = BTreeSet::new();
    let mut events = Vec::new();
    for transaction in &block.transactions {
        if let Some(result) = &transaction.result
            && seen.insert((transaction.client, transaction.sequence))
        {
            let event = Event {
                sequence: 0,
                height: header.height,
                index: u32::try_from(events.len()).unwrap_or(u32::MAX),
                client: transaction.client,
                client_sequence: transaction.sequence,
                operation: transaction.operation.clone(),
                result: result.clone(),
                time: None,
                signer: transaction.signer.clone(),
                subject: None,
            };
            events.push(event.described(header.timestamp_us, &[]));
        }
    }

    let first = header.receipts.size.saturating_sub(events.len() as u64);
    for event in &mut events {
        event.sequence = first + u64::from(event.index);
    }
    events
}

/// Returns whether `block` contains all the claimed events, with the same signer and time.
pub(crate) fn contains(block: &Block, claims: &[Cow<Event>]) -> bool {
    let events = events_of(block);
    claims.iter().all(|claim| {
        events.get(claim.index as usize).is_some_and(|theirs| {
            // A block shows no subjects, and a claim need not state a time.
            let expected = Event {
                time: claim.time.as_ref().and(theirs.time.clone()),
                subject: claim.subject.clone(),
                ..theirs.clone()
            };
            expected == **claim
        })
    })
}
