//! Lists all spaces and open agreements of a local state, without proofs.
//!
//! `restore` uses these lists to find out what depends on the names and keys of a ledger.

use consortium_application::Reader;

use super::wanted::{read_rows, rows_of_kind};
use crate::encoding::agreement::{Agreement, AgreementState};
use crate::encoding::paid::Paid;
use crate::encoding::reader_rows::ConfidentialSpace;
use crate::encoding::rows::{self, AGREEMENT, CONFIDENTIAL, SPACE};
use crate::encoding::rule_rows::RuleVersion;
use crate::encoding::space::Space;

/// Iterates over all spaces.
pub fn spaces(state: &dyn Reader) -> impl Iterator<Item = Space> {
    rows_of_kind(state, SPACE).filter_map(|(row, body)| Space::from_body(&row[1..], &body).ok())
}

/// Returns the current business rules of the space with this `prefix`.
pub fn rules(state: &dyn Reader, prefix: &[u8]) -> Option<RuleVersion> {
    let start = rows::rule_sets(prefix);
    let (row, body) = read_rows(state, &start, start.len(), 1).pop()?;
    RuleVersion::read(&row, &Paid::read(&row, &body).ok()?.content).ok()
}

/// Iterates over the confidential spaces, including those that have been removed.
pub fn confidential_spaces(state: &dyn Reader) -> impl Iterator<Item = ConfidentialSpace> {
    paid(state, CONFIDENTIAL)
        .filter_map(|paid| ConfidentialSpace::read(&paid.row, &paid.content).ok())
}

/// Iterates over the agreements that are still open.
pub fn open_agreements(state: &dyn Reader) -> impl Iterator<Item = Agreement> {
    let all =
        paid(state, AGREEMENT).filter_map(|paid| Agreement::read(&paid.row, &paid.content).ok());
    let open = all.filter(|agreement| agreement.state == AgreementState::Open);
    open.map(|agreement| with_update(state, agreement))
}

/// Returns `agreement` with the update that `state` has for it, if any.
pub fn with_update(state: &dyn Reader, mut agreement: Agreement) -> Agreement {
    if let Some(row) = agreement.update_row()
        && let Some((_, body)) = read_rows(state, &row, row.len(), 1).pop()
    {
        let read = agreement.read_update(&body);
        read.expect("a stored update must decode");
    }
    agreement
}

fn paid(state: &dyn Reader, kind: u8) -> impl Iterator<Item = Paid> {
    rows_of_kind(state, kind).filter_map(|(row, body)| Paid::read(&row, &body).ok())
}
