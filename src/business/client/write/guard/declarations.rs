//! Refuses a value whose key lies in no space, or that the rulebook does not declare.
//!
//! The declarations are read beside the spaces, and then kept for a second. That cannot publish a
//! secret: they list only what was public a moment ago, a refusal is checked against new ones, and
//! members repeat the check with their own.

use std::time::SystemTime;

use consortium_api::{Problem, ProblemCode};
use consortium_records::unstable::{Admission, DERIVED_MARK, Placement};
use consortium_records::{PARTS_FIELD, Undeclared};
use tokio::time::Instant;

use super::source::MemberAnswers;
use super::{Check, SPACES_AGE, quoted};
use crate::{AskError, printable};

/// The declarations as a client has last read them.
#[derive(Default)]
pub(super) struct Declared {
    pub(super) admission: Admission,
    /// When the read began and ended.
    read: Option<(Instant, Instant)>,
    /// Whether the token may not read them, so that only the members can check its writes.
    is_withheld: bool,
}

impl Declared {
    pub(super) fn is_recent(&self) -> bool {
        self.is_withheld || self.read.is_some_and(|(_, end)| end.elapsed() < SPACES_AGE)
    }

    /// Returns whether a rulebook may have taken effect between the read and `check`.
    pub(super) fn predates(&self, check: &Check) -> bool {
        self.read.is_some_and(|(start, _)| start < check.asked_at)
    }

    /// Reads the declarations from `source`.
    pub(super) async fn read(&mut self, mut source: MemberAnswers) -> Result<(), AskError> {
        let start = Instant::now();
        match Box::pin(source.admission()).await {
            Ok(admission) => self.admission = admission,
            Err(error) if error.is_beyond_scopes() => {
                self.is_withheld = true;
            }
            Err(error) => return Err(error),
        }
        self.read = Some((start, Instant::now()));
        Ok(())
    }
}

pub(super) fn has_private_fields(admission: &Admission, key: &[u8]) -> bool {
    declares(admission, key, PARTS_FIELD)
}

/// Returns whether the caller of `check` fills in fields of the record `key`.
pub(super) fn will_be_completed(admission: &Admission, key: &[u8], check: &Check) -> bool {
    check.will_be_split && declares(admission, key, DERIVED_MARK)
}

fn declares(admission: &Admission, key: &[u8], name: &str) -> bool {
    let fields = admission.in_effect().and_then(|all| all.fields_of(key));
    fields.is_some_and(|fields| fields.iter().any(|field| field == name))
}

/// Fails unless the plain `value` may be signed for `key`, which has this `placement`.
pub(super) fn check(
    admission: &Admission,
    key: &[u8],
    value: &[u8],
    placement: Placement,
) -> Result<(), AskError> {
    let clock = SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default();
    let now_us = u64::try_from(clock.as_micros()).unwrap_or(u64::MAX);
    match admission.check(key, value, placement, now_us) {
        Ok(()) => Ok(()),
        Err(reason) => {
            let message = format!(
                "{} cannot be written because {reason}, so nothing was sent",
                quoted(key)
            );
            let mut problem = Problem::new(422, ProblemCode::Undeclared, message, "");
            problem.help = printable(&help(admission, key, &reason)).into();
            Err(AskError::Problem(problem))
        }
    }
}

fn help(admission: &Admission, key: &[u8], reason: &Undeclared) -> String {
    let Some(declared) = admission.in_effect() else {
        if matches!(reason, Undeclared::Proposed { .. }) {
            return "wait for the last approval, which `consortium rulebook show` tells you".into();
        }
        return "correct the key, or create its space with `consortium space create`. If the \
                prefix already has records, see docs/operate/upgrade.md#records-outside-spaces"
            .into();
    };

    match reason {
        Undeclared::PrivateField => "write whole records through Client::entries".into(),
        Undeclared::Field => {
            let mut fields = declared.fields_of(key).unwrap_or_default().to_vec();
            fields.retain(|name| name != DERIVED_MARK);
            let fields = fields.join(", ");
            format!("correct the key, or use only the fields {fields}, with their types")
        }
        Undeclared::NoFields => "correct the key, or declare the fields of its space".into(),
        Undeclared::Space | Undeclared::Proposed { .. } | _ => {
            let prefixes = Vec::from_iter(declared.prefixes().map(|prefix| quoted(prefix)));
            let prefixes = prefixes.join(", ");
            format!("add its space to the rulebook, or begin the key with one of {prefixes}")
        }
    }
}
