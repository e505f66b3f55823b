//! Helpers for the tests of procedures, which create spaces on the engine's test ledger.

mod owner;
mod signers;
pub(crate) mod spaces;

// The members of these tests need the services of `records`.
use consortium_business_member as _;
pub(crate) use consortium_procedures::testing::*;

pub(crate) use self::owner::{FORGETTABLE, Owner, PLAIN, SPACES, client_of, execute};
pub(crate) use self::signers::Local;

/// The application of the test ledgers.
pub(crate) const APPLICATION: &str = consortium_records::PLUGIN.name;
