//! Lists all spaces and open agreements of a local state, without proofs.
//!
//! `restore` uses these lists to find out what depends on the names and keys of a ledger.

use bytes::Bytes;

use super::wanted::{PAGE_ROWS, read_rows};
use crate::Reader;
use crate::records::encoding::agreement::{Agreement, AgreementState};
use crate::records::encoding::paid::Paid;
use crate::records::encoding::reader_rows::ConfidentialSpace;
use crate::records::encoding::rows::{AGREEMENT, CONFIDENTIAL, SPACE};
use crate::records::encoding::space::Space;

/// Iterates over all spaces.
pub fn spaces(state: &dyn Reader) -> impl Iterator<Item = Space> {
    rows(state, SPACE).filter_map(|(row, body)| Space::from_body(&row[1..], &body).ok())
}

/// Iterates over the confidential spaces, including those that have been removed.
pub fn confidential_spaces(state: &dyn Reader) -> impl Iterator<Item = ConfidentialSpace> {
    paid(state, CONFIDENTIAL).filter_map(|it| ConfidentialSpace::read(&it.row, &it.content).ok())
}

/// Iterates over the agreements that are still open.
pub fn open_agreements(state: &dyn Reader) -> impl Iterator<Item = Agreement> {
    let all = paid(state, AGREEMENT).filter_map(|it| Agreement::read(&it.row, &it.content).ok());
    all.filter(|agreement| agreement.state == AgreementState::Open)
}

fn paid(state: &dyn Reader, kind: u8) -> impl Iterator<Item = Paid> {
    rows(state, kind).filter_map(|(row, body)| Paid::read(&row, &body).ok())
}

fn rows(state: &dyn Reader, kind: u8) -> impl Iterator<Item = (Bytes, Bytes)> {
    let mut from = vec![kind];
    let pages = std::iter::from_fn(move || {
        let page = read_rows(state, &from, 1, PAGE_ROWS);
        from = [&page.last()?.0[..], &[0]].concat();
        Some(page)
    });
    pages.flatten()
}
