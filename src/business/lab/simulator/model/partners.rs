//! The companies without a member, and the receipts that they sign.

use crate::plan::Company;

/// Two partners are enough for one to be a stranger to the other's receipt.
pub(crate) const NAMES: [&str; 2] = ["erin", "fred"];

/// The settings at the top of a rulebook that has receipts.
pub(super) const TOP: &str = "\
partners = true
groups.founders = ['alice', 'bob', 'carol', 'dave']
";

pub(super) const SPACE: &str = "\
[spaces.receipts]
owner = 'alice'
writers = ['sender', 'carrier']
fields.sender = { type = 'founders', fixed = true }
fields.carrier = { type = 'member', fixed = true }
fields.received = 'boolean'
fields.rate = { type = 'integer', readers = ['sender', 'carrier'] }
rules.'the carrier signs' = '!received || signed(carrier)'
";

#[derive(Clone, Debug)]
pub(crate) struct Partner {
    pub(crate) name: &'static str,
    /// The directory with its present key.
    pub(crate) dir: String,
    pub(crate) sponsor: Company,
    pub(crate) is_suspended: bool,
}
