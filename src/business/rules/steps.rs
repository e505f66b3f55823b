//! The budget that bounds the work of rules. The constants decide results, so they must not change.

use crate::rejection::Failure;

/// The steps that every operation has.
const PER_OPERATION: u64 = 10_000;
/// The steps that an operation has in addition for each of its bytes.
const PER_OPERATION_BYTE: u64 = 4;
/// The steps that each checked key adds, so that a batch of writes passes if each is ordinary.
const PER_WRITE: u64 = 1_000;
/// The steps that each checked key adds instead in the second revision, so that a rule can compare
/// all pairs of about a hundred elements.
const PER_WRITE_SECOND: u64 = 50_000;
/// The steps that each byte of a stored value adds in the second revision, so that a rule can read
/// the value and loop over it a few times.
const PER_STORED_BYTE: u64 = 4;
/// The most steps of one operation beyond one for each of its bytes, however many keys it changes.
/// The ledger gives each account this many in every block, so that any operation fits into a block.
pub const OPERATION_STEPS_MAX: u64 = 1 << 20;
/// The bytes that one step copies, compares or scans.
const BYTES_PER_STEP: usize = 32;
/// The cost of `get` and `after`, without reading the value as JSON.
pub(crate) const LOOKUP: u64 = 100;
/// The cost of `get` and `after` in the second revision, if the check has already read the key.
pub(crate) const REPEATED_LOOKUP: u64 = 4;
/// The cost of converting between a number and its text, and of other small allocations.
pub(crate) const CONVERSION: u64 = 4;
/// The cost of sorting one entry into a map.
pub(crate) const MAP_ENTRY: u64 = 2;

/// The work that the rules may still do for one operation. All its keys share one budget.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Steps {
    limit: u64,
    /// The size up to which the checked keys can raise `limit`.
    limit_max: u64,
    used: u64,
}

impl Steps {
    /// Returns the budget of an operation of this size.
    pub fn for_operation(operation_bytes: usize) -> Self {
        Self::up_to(operation_bytes, OPERATION_STEPS_MAX)
    }

    /// Returns the budget of an operation, with `steps_max` in place of [`OPERATION_STEPS_MAX`].
    pub fn up_to(operation_bytes: usize, steps_max: u64) -> Self {
        let for_bytes = PER_OPERATION_BYTE.saturating_mul(operation_bytes as u64);
        let limit_max = steps_max.saturating_add(operation_bytes as u64);
        Self {
            limit: for_bytes.saturating_add(PER_OPERATION).min(limit_max),
            limit_max,
            used: 0,
        }
    }

    /// Returns the steps that have been taken.
    pub fn used(&self) -> u64 {
        self.used
    }

    /// Returns the size of the budget, which grows with each checked key.
    pub fn limit(&self) -> u64 {
        self.limit
    }

    /// Adds the allowance for one key. It covers reading the old value, because a writer
    /// could otherwise store a value so long that no short operation can replace it.
    pub(crate) fn allow_write(&mut self, old_bytes: usize) {
        self.allow(PER_WRITE + old_bytes as u64);
    }

    /// Adds the allowance for one key from the second revision on.
    pub(crate) fn allow_second_write(&mut self, old_bytes: usize) {
        self.allow(PER_WRITE_SECOND);
        self.allow_reading(old_bytes);
    }

    /// Adds the allowance for a stored value that a rule of the second revision reads.
    pub(crate) fn allow_reading(&mut self, bytes: usize) {
        self.allow(PER_STORED_BYTE * bytes as u64);
    }

    fn allow(&mut self, steps: u64) {
        self.limit = self.limit.saturating_add(steps).min(self.limit_max);
    }

    pub(crate) fn spend(&mut self, steps: u64) -> Result<(), Failure> {
        if steps > self.limit - self.used {
            self.used = self.limit;
            return Err(Failure::OutOfSteps);
        }

        self.used += steps;
        Ok(())
    }

    pub(crate) fn spend_bytes(&mut self, bytes: usize) -> Result<(), Failure> {
        self.spend((bytes / BYTES_PER_STEP) as u64)
    }
}
