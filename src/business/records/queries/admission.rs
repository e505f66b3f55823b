//! Finds the values that could publish a secret, so that a member can keep them out of its pool.
//! Nothing here affects a result.

use consortium_blocks::{Feature, LedgerRules, Parameters};

use super::slips::exposes_private_field;
use super::values::find_in_values;
use crate::encoding::declarations::{Admission, DECLARATIONS, Placement, Undeclared};
use crate::encoding::rows::{self, ENTRY, Head};
use crate::state::spaces::Spaces;
use crate::state::trees::State;

/// The facts outside the application's state on which the check of a submission depends.
#[derive(Clone, Copy, Debug)]
pub struct Intake {
    rules: LedgerRules,
    is_scratch_pad: bool,
    now_us: u64,
}

impl Intake {
    /// Describes a ledger that was founded with `parameters`, and has `rules` at the time `now_us`.
    pub fn new(parameters: &Parameters, rules: LedgerRules, now_us: u64) -> Self {
        Self {
            rules,
            is_scratch_pad: parameters.is_scratch_pad(),
            now_us,
        }
    }

    fn needs_space(&self, spaces: &Spaces) -> bool {
        spaces.are_required(self.rules, self.is_scratch_pad)
    }
}

/// Returns what writers may send in `state`.
pub(crate) fn read(state: &State, spaces: &Spaces) -> Admission {
    let mut admission = Admission::default();
    if spaces.declarations.is_some() {
        admission.in_effect.clone_from(&spaces.declarations);
        return admission;
    }

    let start = rows::row(ENTRY, DECLARATIONS.as_bytes());
    state.tree.scan(&start, |row, body| {
        let head = Head::from_body(&body).expect("a stored entry must decode");
        if let Some(value) = head.version.value {
            let added = admission.add(&row[1..], &value);
            added.expect("stored declarations must decode");
        }
        true
    });
    admission
}

/// Returns whether [`undeclared`] can refuse anything.
pub(crate) fn limits_values(admission: &Admission, spaces: &Spaces, intake: &Intake) -> bool {
    !admission.is_open() || spaces.have_private_fields() || intake.needs_space(spaces)
}

/// Returns why `operation` must not be ordered, if it has a value that is not declared.
pub(crate) fn undeclared(
    admission: &Admission,
    spaces: &Spaces,
    operation: &[u8],
    intake: &Intake,
) -> Option<Undeclared> {
    let has_first_edition = spaces.declarations.is_none() && spaces.have_private_fields();
    if has_first_edition && exposes_private_field(spaces, operation) {
        return Some(Undeclared::PrivateField);
    }

    let prefix_of = |key: &[u8]| {
        let space = spaces.of(key).map(|space| &space.prefix);
        space.or_else(|| admission.prefix_of(key))
    };
    find_in_values(operation, prefix_of, |key, value| {
        let placement = match spaces.of(key) {
            Some(_) => Placement::InSpace,
            None if intake.needs_space(spaces) => Placement::Outside,
            None => Placement::OnScratchPad,
        };

        match admission.check(key, value, placement, intake.now_us) {
            // A company that upgrades its member must not stop its partners' writes.
            Err(Undeclared::NoFields) if !intake.rules.has(Feature::GovernedSpaces) => None,
            checked => checked.err(),
        }
    })
}
