//! Bookkeepers that fill and close one prefix after another, in runs that use `records`.
//!
//! The first founder owns the space. Any machine writes to it, also under prefixes that are already
//! closed, and confirms the closings that it sees. Some only agree, and some share a location.
//! From format 5, they also agree to the owner's requests, and the owner sometimes cancels.

use bytes::Bytes;
use consortium_application::Application;
use consortium_records::closed::Source;
use consortium_records::{self as records, Keep, Operation, Phase, Query, Range, Rules, Who};
use consortium_sim::Rng;

use super::spaces::bytes_of;

const SPACE: &str = "books/";
/// How many of a thousand turns of the clients are also a turn of a bookkeeper.
const TURNS_PER_MILLE: u64 = 400;
/// The number of keys under one prefix. Their names have two different lengths.
const KEYS: u64 = 16;
/// How many of a thousand turns of the owner cancel what is waiting. Most closings must still end.
const CANCELS_PER_MILLE: u64 = 80;

/// The bookkeepers' state.
pub(crate) struct Bookkeepers {
    rng: Rng,
    /// The number of the prefix that is being filled.
    period: u64,
    /// Whether a machine has seen a request, which shows that the ledger has format 5.
    can_cancel: bool,
}

impl Bookkeepers {
    pub(crate) fn new(rng: Rng) -> Self {
        Self {
            rng,
            period: 0,
            can_cancel: false,
        }
    }

    /// Sometimes returns the index of one of the `machines`, and an operation for it to submit.
    pub(crate) fn act(&mut self, machines: &[Option<&dyn Application>]) -> Option<(usize, Bytes)> {
        if !self.rng.per_mille(TURNS_PER_MILLE) {
            return None;
        }

        let index = self.rng.index(machines.len());
        let source = Source::of(&*machines[index]?.reader())?;
        let operation = self.operation(index, &source)?;
        Some((index, bytes_of(&operation)))
    }

    /// Returns the next operation of the machine `index`, whose state is `source`.
    fn operation(&mut self, index: usize, source: &Source) -> Option<Operation> {
        let spaces = source.answer(&Query::Spaces(Range::of(SPACE)), &|_| None);
        if spaces.ok()?.spaces.is_empty() {
            let rules = Rules {
                writers: [Who::Everybody].into(),
                keep: Keep {
                    versions: 3,
                    seconds: 60,
                },
                ..Rules::default()
            };
            return (index == 0).then(|| Operation::CreateSpace(SPACE.into(), rules));
        }

        if source.closing_of(&prefix(self.period)).is_some() {
            self.period += 1;
        }

        let unfinished = source.unfinished();
        let waiting = unfinished
            .iter()
            .find(|closing| closing.phase == Phase::Copying);
        let request = source.requests().pop();
        self.can_cancel |= request.is_some();

        let requested = request.as_ref().map(|request| &request.prefix);
        if let Some(prefix) = requested.or(waiting.map(|closing| &closing.prefix))
            && index == 0
            && self.can_cancel
            && self.rng.per_mille(CANCELS_PER_MILLE)
        {
            return Some(Operation::CancelClosing(prefix.clone()));
        }

        // From format 7, a write ends the request, which most of them must survive.
        if let Some(request) = &request
            && self.rng.per_mille(if request.contents().is_some() {
                980
            } else {
                700
            })
        {
            let prefix = request.prefix.clone();
            let consent = request.contents();
            if consent.is_none() {
                return Some(Operation::AgreeToClosing(prefix));
            }
            return Some(Operation::AdvanceClosing { prefix, consent });
        }

        if let Some(closing) = waiting
            && self.rng.per_mille(700)
        {
            let place = [None, Some(0), Some(index), Some(index)][self.rng.index(4)];
            return Some(Operation::ConfirmClosing {
                prefix: closing.prefix.clone(),
                content: closing.content?,
                location: place.map(|place| format!("bucket-{place}")),
            });
        }

        if index == 0 && unfinished.is_empty() && self.rng.per_mille(400) {
            return Some(Operation::Close(prefix(self.period)));
        }

        let is_late = self.rng.per_mille(150);
        let prefix = prefix(self.period.saturating_sub(is_late.into()));
        let mut transaction = records::Transaction::default();
        let first = self.rng.below(KEYS);
        for number in first..first + 4 {
            let key = [&prefix[..], (number % KEYS).to_string().as_bytes()].concat();
            let value = vec![self.rng.next_u64() as u8; self.rng.index(600)];
            transaction = transaction.put(key, value);
        }
        Some(Operation::Transact(transaction))
    }
}

fn prefix(period: u64) -> Bytes {
    format!("{SPACE}{period}/").into()
}
