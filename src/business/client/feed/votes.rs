//! Recognises the votes that cannot change a value under a follower's prefix.
//!
//! An approval has only the id of its ballot, so the subject is remembered from the proposal. The
//! id is a digest of that subject, and thus never comes to mean anything else.
//!
//! Invariants:
//! - A ballot whose proposal was not seen, or is no longer remembered, counts as related. Tested by
//!   `only_a_ballot_that_is_known_to_change_nothing_under_the_prefix_is_unrelated`.

use std::collections::VecDeque;

use consortium_api::Event;
use consortium_application::kv;
use consortium_crypto::Digest;
use consortium_membership::register::{self, Act, Done, is_own};
use consortium_records::{Operation, is_for_fields};

use super::effects::Interest;

/// The number of ballots that are remembered, which is several times as many as can be open.
const BALLOTS_MAX: usize = 1024;

/// The newest ballots that are known to change no value under the prefix.
#[derive(Debug, Default)]
pub(super) struct UnrelatedBallots(VecDeque<Digest>);

impl UnrelatedBallots {
    /// Learns from a verified event, and returns whether it is a vote in an unrelated ballot.
    pub(super) fn observe(&mut self, event: &Event, interest: &Interest) -> bool {
        let Some(digits) = event.operation["bytes"].as_str() else {
            return false;
        };
        let Ok(operation) = const_hex::decode(digits) else {
            return false;
        };
        let Some(result) = event.result.encoding.read(&event.result.value) else {
            return false;
        };

        event.result.code == 0 && is_own(&operation) && self.learn(&operation, &result, interest)
    }

    fn learn(&mut self, operation: &[u8], result: &[u8], interest: &Interest) -> bool {
        if let Ok(register::Operation::Approve(id) | register::Operation::Reject(id)) =
            register::Operation::from_bytes(operation)
        {
            return self.0.contains(&id);
        }

        // If the application has run, the result is its own, and could look like any open ballot.
        let id = match (Act::from_bytes(operation), Done::from_bytes(result)) {
            (Ok(Act::MoveApplication(moved)), _) if may_change(&moved, interest) => None,
            (Ok(act @ Act::MoveApplication(_)), _) => act.ballot(),
            (_, Some(Done::Open { ballot, .. })) => Some(ballot),
            _ => None,
        };
        let Some(id) = id else {
            return false;
        };

        if !self.0.contains(&id) {
            self.0.push_front(id);
            self.0.truncate(BALLOTS_MAX);
        }
        true
    }
}

/// Returns whether the voted operation `moved` may change what the follower reads.
#[expect(
    clippy::wildcard_enum_match_arm,
    reason = "any other operation, such as the removal of an account, may change every key"
)]
fn may_change(moved: &[u8], interest: &Interest) -> bool {
    if let Ok(simple) = kv::Operation::from_bytes(moved) {
        return match simple {
            kv::Operation::Put { key, .. }
            | kv::Operation::CompareAndSet { key, .. }
            | kv::Operation::Delete { key } => interest.may_match(key),
            kv::Operation::Get { .. } | kv::Operation::Raw { .. } => false,
        };
    }

    let Ok(operation) = Operation::from_bytes(moved) else {
        return true;
    };
    match operation {
        Operation::Transact(transaction) => transaction
            .changed_keys()
            .any(|key| interest.may_match(key)),
        Operation::Update(_) => operation.keys().iter().any(|key| interest.may_match(key)),
        Operation::Forget(key) => interest.may_match(&key) || is_for_fields(&key),
        Operation::ClaimSpace(prefix, _)
        | Operation::ClearSpace(prefix)
        | Operation::RemoveSpace(prefix)
        | Operation::ChangeReaders(prefix, _) => {
            // A field space can have the private fields of any record.
            prefix.starts_with(&interest.prefix)
                || interest.prefix.starts_with(&prefix)
                || is_for_fields(&prefix)
        }
        Operation::CreateSpace(..)
        | Operation::CreateSpaceWith(_)
        | Operation::ChangeSpace(..)
        | Operation::SetRules { .. }
        | Operation::Close(_)
        | Operation::ConfirmClosing { .. }
        | Operation::AgreeToClosing(_)
        | Operation::AdvanceClosing { .. }
        | Operation::CancelClosing(_) => false,
        _ => true,
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use consortium_committee::MemberId;
    use consortium_membership::register::Motion;

    use super::*;

    fn open(ballot: Digest) -> Bytes {
        let open = Done::Open {
            ballot,
            approvals: 1,
            needed: 3,
        };
        open.to_bytes()
    }

    #[test]
    fn only_a_ballot_that_is_known_to_change_nothing_under_the_prefix_is_unrelated() {
        let interest = &Interest {
            prefix: "orders/".into(),
            reader: None,
        };
        let put = |key| kv::Operation::Put { key, value: b"1" }.to_bytes().unwrap();
        let records = |operation: Operation| operation.to_bytes().unwrap();
        let approve = |id| register::Operation::Approve(id).to_bytes();
        let mut ballots = UnrelatedBallots::default();

        for (moved, is_unrelated) in [
            (put(b"orders/17"), false),
            (put(b"invoices/17"), true),
            (records(Operation::ClearSpace("orders/a/".into())), false),
            (records(Operation::ClearSpace("o".into())), false),
            (records(Operation::ClearSpace("other/".into())), true),
            (records(Operation::RemoveAccount("bob".into())), false),
            (records(Operation::Close("orders/".into())), true),
            (records(Operation::AgreeToClosing("orders/".into())), true),
            (records(Operation::CancelClosing("orders/".into())), true),
            (vec![0xff], false),
        ] {
            let act = Act::MoveApplication(moved.into());
            let id = act.ballot().unwrap();
            assert!(!ballots.learn(&approve(id), &[0], interest), "{act:?}");

            let proposed = ballots.learn(&act.to_bytes(), &open(id), interest);
            let approved = ballots.learn(&approve(id), &[0], interest);
            assert_eq!([proposed, approved], [is_unrelated; 2], "{act:?}");
        }

        // A voted `get` can return a value that looks like an open ballot.
        let get = kv::Operation::Get { key: b"a" }.to_bytes().unwrap();
        let get = Act::MoveApplication(get.into()).to_bytes();
        ballots.learn(&get, &open(Digest::ZERO), interest);
        assert!(!ballots.learn(&approve(Digest::ZERO), &[0], interest));

        let motion = Motion::Weight(MemberId(Digest::ZERO), 2);
        let id = motion.ballot();
        let proposal = register::Operation::Move(motion).to_bytes();
        ballots.learn(&proposal, &open(id), interest);
        assert!(ballots.learn(&approve(id), &[0], interest));
    }
}
