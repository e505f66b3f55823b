//! A Byzantine member that lies about the latest time for which it would vote.
//!
//! A limit that is too high helps a proposal from a fast clock to its quorum, and one that is too
//! low withholds the member from every quorum. It tells each member something else, changes its
//! mind with every vote, and asks questions that nobody needs to ask.

use consortium_committee::MemberId;
use consortium_replica::{Message, TimeLimit};

use super::toolbox::{Misbehaviour, Toolbox, say, vote_of};
use crate::actors::member::Leaving;

/// The probability, in thousandths, that a vote comes with a limit that nobody has asked for.
const UNASKED_PER_MILLE: u64 = 200;
/// The probability, in thousandths, that a limit asks for a response. Each response can cause
/// another limit, so this must stay well below one.
const QUESTIONS_PER_MILLE: u64 = 250;
/// How far a plausible lie is from the truth at most, which is twice a correct member's margin.
const ERROR_US_MAX: u64 = 20 * 60 * 1_000_000;

/// Replaces each of its time limits with a false one.
#[derive(Default)]
pub(super) struct TimeLiar {
    /// The last limit that its replica wanted to send.
    truth_us: u64,
}

impl TimeLiar {
    fn lie(&self, tools: &mut Toolbox<'_>) -> Message {
        let error_us = tools.rng.within(1, ERROR_US_MAX);
        let lies = [
            0,
            u64::MAX,
            self.truth_us.saturating_sub(error_us),
            self.truth_us.saturating_add(error_us),
        ];
        Message::TimeLimit(TimeLimit {
            latest_us: lies[tools.rng.index(lies.len())],
            is_question: tools.rng.per_mille(QUESTIONS_PER_MILLE),
        })
    }
}

impl Misbehaviour for TimeLiar {
    fn twist(&mut self, tools: &mut Toolbox<'_>, to: MemberId, message: &Message) -> Vec<Leaving> {
        if let Message::TimeLimit(limit) = message {
            self.truth_us = limit.latest_us;
            return vec![say(to, self.lie(tools))];
        }

        // Members of an older release cannot decode a limit, so it waits until there has been one.
        let mut said = vec![say(to, message.clone())];
        if self.truth_us > 0 && vote_of(message).is_some() && tools.rng.per_mille(UNASKED_PER_MILLE)
        {
            said.insert(0, say(to, self.lie(tools)));
        }
        said
    }
}
