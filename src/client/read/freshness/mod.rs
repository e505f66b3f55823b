//! Reads the newest state from several members, and fails unless it is current.
//!
//! A proof shows that a value was once in the ledger, but not that it is current, because a member
//! that lags or lies can prove an old state. Each read therefore has a nonce, and is current once a
//! quorum of the committee has attested it (see [`Attestations`]).
//!
//! `round` decides whom to ask and what the responses amount to, and this module sends the
//! requests. The guarantees are in `docs/use/clients.md`.
//!
//! Invariants:
//! - An answer that is not current is returned only if its request names the past. Enforced by
//!   `read`, through which every verified read of the state goes.

mod freshest;
mod round;

use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, SystemTime};

use consortium_api::ProblemCode;
use consortium_blocks::Header;
use consortium_blocks::proof::Proof;
use consortium_committee::Height;
use consortium_crypto::Digest;
use futures_util::TryFutureExt;
use tokio::sync::watch;
use tokio::time::{Instant, sleep};

use self::freshest::{Freshest, Need};
use self::round::{Reply, Round, Verdict};
use super::prover::Request;
use crate::connect::challenge::{Attested, Challenge};
use crate::connect::gather::{Response, gather};
use crate::connect::hedge::Hedge;
use crate::error::not_current;
use crate::keystore::random_bytes;
pub use crate::verify::attestations::Attestations;
use crate::{AskError, TrustRoot};

/// For how long a read that lacks a quorum is repeated. That outlasts a restart of a member or a
/// change of the committee, and still tells the caller soon that the ledger has stopped.
const CONFIRMED_WITHIN: Duration = Duration::from_secs(3);
const RETRY_PAUSE: Duration = Duration::from_millis(250);

/// An answer whose proof has been verified.
pub trait Proved {
    /// Returns that proof.
    fn proof(&self) -> &Proof;

    /// Returns whether the answer is about a moment that its state already includes, so that no
    /// later write can change it.
    fn is_about_past(&self) -> bool {
        false
    }

    /// Returns the certified header of the state that was read.
    fn header(&self) -> &Header {
        self.proof().header()
    }
}

/// The parameters of one read: which members to ask, the timeout, and what the client already
/// knows.
#[derive(Clone, Copy)]
pub(crate) struct Read<'a> {
    pub(crate) hedge: &'a Hedge,
    pub(crate) limit: Duration,
    pub(crate) rules: &'a TrustRoot,
    pub(crate) state: State,
}

/// The state that a read asks for.
#[derive(Clone, Copy, Debug)]
pub enum State {
    /// The newest state. The field is the greatest height that the client has seen so far.
    Newest(Height),
    /// The state at a height that the request specifies. Freshness does not matter then, so any
    /// answer with a valid proof will do.
    Pinned,
}

/// Requests a proof from several members by calling `prove`, and returns the newest verified
/// answer. Fails with `not_current` if no quorum confirms that answer. While the members are not
/// ready, as just after their start, the read is repeated until its limit.
///
/// If no member gives a valid proof, returns the members' errors. Invalid proofs are listed first,
/// and rejections next. Denials of access are merged into the first error.
pub(crate) async fn read<T: Proved, F>(
    mut options: Read<'_>,
    prove: impl Fn(Request) -> F,
) -> Result<T, Vec<AskError>>
where
    F: Future<Output = Result<Attested<T>, AskError>>,
{
    let Read {
        hedge,
        limit,
        rules,
        state,
    } = options;
    let State::Newest(known) = state else {
        let plain = |member, limit| prove(Request::plain(member, limit));
        let first = first_proof(hedge, limit, rules.faults(), plain).await;
        return first.map(|found| found.answer).map_err(|error| vec![error]);
    };

    let start = Instant::now();
    let mut patience = CONFIRMED_WITHIN;
    let mut earlier_error = None;
    loop {
        let nonce = random_bytes().map_err(|error| vec![AskError::Broken(error.to_string())])?;
        let mut round = Round::new(rules, Digest(nonce), hedge.count(), known);
        collect(options, Digest(nonce), &mut round, &prove).await;

        let error = match round.finish() {
            Ok(Verdict::Current(answer)) => return Ok(answer),
            Ok(Verdict::Unconfirmed(answer)) if answer.is_about_past() => return Ok(answer),
            Ok(Verdict::Unconfirmed(answer)) => describe_unconfirmed(answer.header()),
            Err(mut errors) if errors[0].has_code(ProblemCode::NotReady) => {
                patience = start.elapsed() + CONFIRMED_WITHIN;
                errors.swap_remove(0)
            }
            // A repetition may have had too little time, which must not hide the cause.
            Err(errors) => match earlier_error {
                Some(error) if errors[0] == AskError::Silent => return Err(vec![error]),
                Some(_) | None => return Err(errors),
            },
        };

        let spent = start.elapsed() + RETRY_PAUSE;
        if spent >= limit.min(patience) {
            return Err(vec![error]);
        }
        sleep(RETRY_PAUSE).await;
        options.limit = limit - spent;
        earlier_error = Some(error);
    }
}

/// Returns the error for a read whose newest proved state, at `header`, no quorum has confirmed.
fn describe_unconfirmed(header: &Header) -> AskError {
    let now = SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default();
    let age = now.saturating_sub(Duration::from_micros(header.timestamp_us));
    not_current(format!(
        "no quorum has confirmed that the answer is current; the newest proved state is block {}, \
         made {} s ago",
        header.height,
        age.as_secs()
    ))
}

/// Returns the first answer that `prove` verifies. A withheld proof is reported as such only if
/// f + 1 members (or all) refuse it, because faulty members alone must not decide that.
pub(crate) async fn first_proof<T, F>(
    hedge: &Hedge,
    limit: Duration,
    faults: usize,
    prove: impl Fn(usize, Duration) -> F,
) -> Result<T, AskError>
where
    F: Future<Output = Result<T, AskError>>,
{
    let withholders = &AtomicUsize::new(0);
    let counted = |member, limit| {
        prove(member, limit).inspect_err(move |error| {
            let withholds = error.is_proof_withheld() || error.is_access_denied();
            withholders.fetch_add(withholds.into(), Ordering::Relaxed);
        })
    };
    let proved = hedge.first(limit, counted).await;

    let are_few = withholders.load(Ordering::Relaxed) < hedge.count().min(faults + 1);
    match proved {
        Err(error) if error.is_proof_withheld() && are_few => {
            Err(AskError::Broken(error.to_string()))
        }
        proved => Ok(proved?.1),
    }
}

/// Sends the requests of `round` until it has enough responses. If a member fails or does not
/// respond, another member is asked instead.
async fn collect<T: Proved, F>(
    options: Read<'_>,
    nonce: Digest,
    round: &mut Round<'_, T>,
    prove: impl Fn(Request) -> F,
) where
    F: Future<Output = Result<Attested<T>, AskError>>,
{
    let hedge = options.hedge;
    let is_direct = round.is_direct();
    let mut plan = hedge.plan(round.requests_wanted(), options.limit);
    let hedge_at = Instant::now() + plan.hedge_delay;

    // After all members, one more turn goes to a member that has answered, and asks it to relay.
    // The earlier requests stay in flight meanwhile, because a slow member may still answer.
    let last_turn = hedge.count();
    if is_direct {
        plan.order.push_back(last_turn);
    }
    let relayer = &watch::Sender::new(None);

    let prove = &prove;
    let question = |turn: usize, limit| async move {
        let mut member = turn;
        if turn == last_turn {
            let mut chosen = relayer.subscribe();
            let found = chosen.wait_for(Option::is_some).await.ok();
            member = found.and_then(|found| *found).ok_or(AskError::Silent)?;
        }

        let asks_relay = !is_direct || turn == last_turn || Instant::now() >= hedge_at;
        let challenge = Challenge { nonce, asks_relay };
        let request = Request {
            member,
            limit,
            // Without a genesis file, there is no committee against which attestations could count.
            challenge: options.rules.is_checked().then_some(challenge),
        };
        let attested = prove(request).await?;
        Ok(Reply {
            member,
            has_relayed: asks_relay,
            attested,
        })
    };

    let rule = |response: Response<Reply<T>>| {
        if response.member == last_turn {
            round.on_second_response(response.result);
        } else {
            if response.result.is_ok() {
                hedge.measured(response.took);
            }
            if !round.on_response(response.result) {
                hedge.ask_last(response.member);
            }
        }

        relayer.send_replace(round.relayer());
        round.next(response.took)
    };

    let pending = gather(plan, question, rule).await;
    if let Some(slowest) = pending.into_iter().find(|turn| *turn != last_turn) {
        hedge.ask_last(slowest);
        round.on_silence();
    }
}

#[cfg(test)]
mod tests;
