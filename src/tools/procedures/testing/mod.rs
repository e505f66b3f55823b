//! What the tests of all procedures share: real members, a driver that interrupts, and samples.

mod driver;
mod ledger;

use std::fmt::Debug;

use consortium_api::{MemberEntry, Membership};
use consortium_blocks::ViewRules;
use consortium_committee::{Height, MemberId};
use consortium_crypto::{Digest, SecretKey};
use consortium_membership::Status;

pub use self::driver::interrupted;
pub use self::ledger::TestLedger;

/// The application of the ledgers on which the engine's procedures are tested.
#[cfg(test)]
pub(crate) const APPLICATION: &str = consortium_application::kv::PLUGIN.name;

/// The height of every sample [`list`].
pub const HEIGHT: Height = Height(7);

pub fn id(number: u8) -> MemberId {
    MemberId(Digest([number; 32]))
}

pub fn key(number: u8) -> SecretKey {
    SecretKey::from_seed([number; 32])
}

/// Returns a list of seated members. Member N has the address `member-N.example:7100`.
pub fn list(numbers: &[u8]) -> Membership {
    let member = |number: &u8| MemberEntry {
        id: id(*number),
        name: format!("member-{number}"),
        status: Status::Seated.name().into(),
        weight: 1,
        tags: Vec::new(),
        addresses: vec![format!("member-{number}.example:7100")],
        seated: true,
        identity: key(*number).public(),
        consensus: None,
        admitted: Height(0),
        newcomer: false,
    };

    Membership {
        height: HEIGHT,
        view: 0,
        voters: 4,
        votes_needed: 3,
        changed: false,
        parameters: ViewRules::default(),
        clients_count: None,
        members: numbers.iter().map(member).collect(),
        ballots: Vec::new(),
        invited_partners: Vec::new(),
        history: Vec::new(),
    }
}

/// Compares two decisions by their debug output, because errors cannot be compared directly.
#[track_caller]
pub fn assert_decides<T: Debug>(found: T, want: T) {
    assert_eq!(format!("{found:?}"), format!("{want:?}"));
}
