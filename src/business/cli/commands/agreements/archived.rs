//! Implements `agreement show --archive`.
//!
//! The ledger drops an agreement 30 days after it closes. If the archive's newest state lacks the
//! agreement, its blocks are therefore executed from the start until the agreement has closed.

use consortium_business_procedures::terms;
use consortium_cli::shared::reads::archive::Archive;
use consortium_cli::shell::failure::{ErrorName, Failure};
use consortium_cli::shell::options::Common;
use consortium_cli::shell::output::Output;
use consortium_crypto::Digest;
use consortium_records::{Agreement, AgreementState, Query};

use super::ShowArgs;
use crate::shared::agreements::{note_hidden, show, with_public_records};
use crate::shared::entry_advice;
use crate::shared::reads::source::{ReadSource, peek};

pub(super) async fn run(common: &Common, url: &str, args: &ShowArgs) -> Result<(), Failure> {
    let mut source = ReadSource::of_archive(common, url, Archive::at_end(common, url)?)?;
    // An archive is read by this program, so every query is known.
    let query = Query::AgreementTerms(args.agreement);
    let mut page = source.first(query.clone()).await?;
    let (mut agreement, time_us) = if let Some(agreement) = page.answer.agreements.pop() {
        (agreement, page.time_us)
    } else {
        drop(source);
        let mut archive = Archive::open(common, url)?;
        let found = search(&mut archive, args.agreement)?;
        source = ReadSource::of_archive(common, url, archive)?;
        found
    };

    if let Some(path) = &args.proof {
        let page = source.first(query).await?;
        if page.answer.agreements.is_empty() {
            return Err(Failure::refused(
                ErrorName::NoProof,
                "the archive has no certificate from the time when the ledger held this agreement",
                "omit --proof, or prove its transactions with `consortium tail --proof`",
            ));
        }
        source
            .write_proof(Some(path), &page.proof, args.neighbours)
            .await?;
    }

    if let Some(name) = args.signing.name() {
        let entries = source.entries().read_as(args.signing.secret(common)?);
        let opened = entries.open_agreement(&agreement).await;
        let opened = opened.map_err(|error| entry_advice::of_entries(error, None, Some(name)))?;
        note_hidden(&entries, &agreement, true).await;
        agreement = opened;
    } else if !Output::new(common).is_json() {
        agreement = with_public_records(&source.entries(), agreement).await;
    }

    let document = show::document(&agreement, time_us);
    let groups = terms::groups(&agreement);
    Output::new(common).document(&document, |_| show::details(&agreement, &groups, time_us))
}

/// Returns the last state of an agreement and the time at which it had that state. Leaves `archive`
/// at the next certificate.
fn search(archive: &mut Archive, id: Digest) -> Result<(Agreement, u64), Failure> {
    let is_closed = |(agreement, time_us): &(Agreement, u64)| {
        agreement.state_at(*time_us) != AgreementState::Open
    };
    let mut found: Option<(Agreement, u64)> = None;
    let mut height = archive.header().height;
    // Whether the agreement was last seen open before a gap.
    let mut is_uncertain = false;

    while !(found.as_ref().is_some_and(is_closed) && archive.is_certified()) && archive.advance()? {
        let header = archive.header();
        let is_after_gap = height.next() != header.height;
        height = header.height;
        if is_after_gap {
            is_uncertain = found.as_ref().is_some_and(|last| !is_closed(last));
        }

        if let Some(mut answer) = peek(archive, &Query::AgreementTerms(id))? {
            is_uncertain &= answer.agreements.is_empty();
            let newest = answer
                .agreements
                .pop()
                .or(found.map(|(earlier, _)| earlier));
            found = newest.map(|agreement| (agreement, header.timestamp_us));
        }
    }
    archive.hide_progress();

    if is_uncertain {
        return Err(Failure::refused(
            ErrorName::Incomplete,
            format!("the archive lacks the blocks in which the agreement {id} has ended"),
            "use an archive without that gap",
        ));
    }
    found.ok_or_else(|| {
        Failure::refused(
            ErrorName::NoAgreement,
            format!("no agreement in the archive has the id {id}"),
            "check the id, and compare the archive's height with that of `consortium status`",
        )
    })
}
