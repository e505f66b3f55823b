//! Decides what a retry gets, from facts that have been gathered before. It makes no request.
//!
//! Invariants:
//! - A retry keeps its own error only if no attempt with its id can have taken effect, and is
//!   called a conflict only if it is provably another write. Tested by
//!   `a_write_that_may_have_executed_is_never_denied`.

use consortium_api::{Problem, ProblemCode};

use crate::ClientError;

/// The status of a request that is well formed, but that the ledger's present state does not allow.
const NOT_ALLOWED: u16 = 422;

/// What has become of the earlier attempts with an id.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fate {
    /// There are none.
    Unused,
    /// The ledger knows of none, but the id is so old that it may have forgotten one.
    Forgotten,
    /// One has been signed and saved. The ledger does not know it, but it may still be on its way.
    Saved,
    /// The ledger has rejected the last one.
    Failed,
    /// One has succeeded, or its result is unknown.
    Executed,
}

/// How a retry compares with the last attempt that had its id.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Likeness {
    /// They are the same write, although their bytes may differ.
    Same,
    /// They are provably different writes.
    Different,
    /// Too little is left of the attempt, or of the state from which it was built.
    Unknown,
}

/// The answer to a retry.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Verdict {
    /// No attempt has had an effect, so the retry succeeds or fails like a new write.
    AsNew,
    /// It gets the result of the attempt.
    Repeat,
    /// The saved attempt is sent again.
    Resend,
    /// It fails with this error.
    Refuse(ClientError),
}

/// Returns what a retry gets.
pub fn decide(fate: Fate, likeness: Likeness) -> Verdict {
    match (fate, likeness) {
        (Fate::Unused, _) => Verdict::AsNew,
        (Fate::Forgotten, _) => Verdict::Refuse(crate::too_late()),
        (Fate::Failed | Fate::Executed, Likeness::Same) => Verdict::Repeat,
        (Fate::Saved, Likeness::Same) => Verdict::Resend,
        (Fate::Failed, Likeness::Different | Likeness::Unknown) => Verdict::AsNew,
        (Fate::Saved | Fate::Executed, Likeness::Different) => {
            Verdict::Refuse(ClientError::Conflict)
        }
        (Fate::Saved | Fate::Executed, Likeness::Unknown) => Verdict::Refuse(in_doubt()),
    }
}

/// Returns the error for a write that may be the one that has executed with its id.
pub fn in_doubt() -> ClientError {
    let message = "a write with this id has already executed, and the client cannot tell whether \
                   it was this one, so nothing more was written";
    let help = "Do not repeat the write with a new id, or it may take effect twice. Check the \
                history of its keys, and write only what is missing.";
    let problem = Problem::new(409, ProblemCode::IdInUse, message, help);
    ClientError::Refused { problem }
}

/// Returns whether `error` says that a write has executed which may be the retry's first attempt.
pub(in crate::write) fn is_taken(error: &ClientError) -> bool {
    error.has_code(ProblemCode::IdInUse)
}

/// Returns whether the ledger's present state has caused `error`, so that an earlier attempt may
/// have succeeded. An operation that is invalid now has always been.
pub fn depends_on_state(error: &ClientError) -> bool {
    let ClientError::Refused { problem } = error else {
        return false;
    };
    error.is_closed_key() || problem.status == NOT_ALLOWED && problem.code != ProblemCode::Invalid
}

impl ClientError {
    /// Returns whether a write with this id may have executed, and repeating it will not tell. The
    /// code is `id_in_use` or `expired`. Check the history of its keys before you take a new id.
    pub fn is_in_doubt(&self) -> bool {
        is_taken(self) || self.has_code(ProblemCode::Expired)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_write_that_may_have_executed_is_never_denied() {
        use Verdict::{AsNew, Refuse, Repeat, Resend};

        let conflict = || Refuse(ClientError::Conflict);
        let doubt = || Refuse(in_doubt());
        let late = || Refuse(crate::too_late());
        for (fate, expected) in [
            (Fate::Unused, [AsNew, AsNew, AsNew]),
            (Fate::Forgotten, [late(), late(), late()]),
            (Fate::Saved, [Resend, conflict(), doubt()]),
            (Fate::Failed, [Repeat, AsNew, AsNew]),
            (Fate::Executed, [Repeat, conflict(), doubt()]),
        ] {
            let all = [Likeness::Same, Likeness::Different, Likeness::Unknown];
            let verdicts = all.map(|likeness| decide(fate, likeness));
            assert_eq!(verdicts, expected, "{fate:?}");
        }

        assert!(in_doubt().is_in_doubt());
        assert!(crate::too_late().is_in_doubt());
        assert!(!ClientError::Conflict.is_in_doubt());
    }
}
