//! Finds the values that a rulebook of edition 2 does not declare, so that a member can keep them
//! out of its pool. Nothing here affects a result.

use super::values::find_in_values;
use crate::records::encoding::declarations::{Admission, DECLARATIONS, Undeclared};
use crate::records::encoding::rows::{self, ENTRY, Head};
use crate::records::state::draft::State;
use crate::records::state::spaces::Spaces;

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

/// Returns why `operation` must not be ordered, if it has a value that is not declared.
pub(crate) fn undeclared(
    admission: &Admission,
    spaces: &Spaces,
    operation: &[u8],
    now_us: u64,
) -> Option<Undeclared> {
    find_in_values(
        operation,
        |key| admission.prefix_of(key),
        |key, value| {
            let has_space = spaces.of(key).is_some();
            admission.check(key, value, has_space, now_us).err()
        },
    )
}
