//! Proposes and reads agreements, for the `agreement` and `file` commands.

pub(crate) mod show;

use std::collections::BTreeSet;

use bytes::Bytes;
use consortium_api::Submitted;
use consortium_cli::shared::signers::note_unknown_signers;
use consortium_cli::shell::failure::{ErrorName, Failure};
use consortium_cli::shell::next_step::{for_partner, next, on_ledger};
use consortium_cli::shell::options::{Common, Signing};
use consortium_cli::shell::output::{Output, say};
use consortium_client::entries::{Entries, Error};
use consortium_client::unstable::rejection_of;
use consortium_client::{Client, PageContents};
use consortium_crypto::Digest;
use consortium_records::{Agreement, AgreementState, Code, Operation, Query, Who, is_for_fields};
use serde_json::json;

use crate::shared::field_sets::UPDATE_LIMITS;
use crate::shared::private_fields::Remarks;
use crate::shared::reads::reader::Reader;
use crate::shared::rejection::{encode_within, judge};
use crate::shared::writer::Writer;

/// Returns the agreement `id`, decrypted if `signing` names a key.
pub(crate) async fn read(
    common: &Common,
    id: Digest,
    signing: &Signing,
) -> Result<Agreement, Failure> {
    let reader = Reader::find(common, false).await?;
    let (page, agreement) = fetch(&reader, id).await?;
    if signing.name().is_none() {
        return Ok(agreement);
    }

    let writer = writer_of(common, &reader, signing).await?;
    writer.explain(opened(&writer, &page, &agreement).await)
}

/// The advice for a proposal that cannot be encoded.
pub(crate) const PROPOSAL_LIMITS: &str =
    "an agreement can have 8 parties, and a transaction of 64 KiB and 256 keys";

pub(crate) fn encode(operation: &Operation) -> Result<Bytes, Failure> {
    match operation.update() {
        Some(_) => encode_within(operation, UPDATE_LIMITS),
        None => encode_within(operation, PROPOSAL_LIMITS),
    }
}

pub(crate) async fn writer_of(
    common: &Common,
    reader: &Reader,
    signing: &Signing,
) -> Result<Writer, Failure> {
    Writer::connect(&reader.targets, signing.or_member(common, None)?, signing).await
}

pub(crate) async fn fetch(
    reader: &Reader,
    id: Digest,
) -> Result<(PageContents, Agreement), Failure> {
    take(reader.contents(Query::AgreementTerms(id)).await?, id)
}

/// Separates the agreement `id` from the `page` that was read for it.
pub(crate) fn take(
    mut page: PageContents,
    id: Digest,
) -> Result<(PageContents, Agreement), Failure> {
    let Some(agreement) = page.answer.agreements.pop() else {
        return Err(Failure::refused(
            ErrorName::NoAgreement,
            format!("no agreement has the id {id}"),
            next![
                "list the open ones with ",
                on_ledger("agreement list MEMBER"),
                ". A closed agreement is retained for 30 days, and then needs --archive",
                ". A credential for a prefix sees an agreement only if it covers all of its keys",
            ],
        ));
    };
    Ok((page, agreement))
}

/// Returns the `agreement` from `page` with its confidential keys and values decrypted. Fails if
/// any value does not open for the key of `writer`.
pub(crate) async fn opened(
    writer: &Writer,
    page: &PageContents,
    agreement: &Agreement,
) -> Result<Agreement, Error> {
    let entries = &writer.entries;
    entries.include(page.height);
    let opened = entries.open_agreement(agreement).await?;
    note_hidden(entries, agreement, true).await;
    Ok(opened)
}

/// Returns whether the open `agreement` has its own copy of an erased value, and says so if it has.
pub(crate) async fn has_erased_copy(entries: &Entries, agreement: &Agreement) -> bool {
    if agreement.state != AgreementState::Open {
        return false;
    }

    let checked = Box::pin(entries.refuse_erased_terms(agreement)).await;
    let Err(Error::Record { message, .. }) = checked else {
        return false;
    };
    say(format!(
        "note: the terms are not decrypted, because {message}"
    ));
    true
}

/// Returns `agreement` with the public fields of its records in place of their stored form, for a
/// user who has named no reader. If it has other confidential values, it stays as it is.
pub(crate) async fn with_public_records(entries: &Entries, agreement: Agreement) -> Agreement {
    let mut changes = agreement.ordinary_terms().changes.iter();
    if !changes.any(|(key, _)| is_for_fields(key)) {
        return agreement;
    }

    note_hidden(entries, &agreement, false).await;
    entries
        .open_agreement(&agreement)
        .await
        .unwrap_or(agreement)
}

/// Says which private fields in the terms of `agreement` the reader of `entries` cannot see.
pub(crate) async fn note_hidden(entries: &Entries, agreement: &Agreement, has_reader: bool) {
    let hidden = entries.hidden_in(agreement).await.unwrap_or_default();

    let mut notes = BTreeSet::new();
    for record in hidden.chunk_by(|one, next| one.0 == next.0) {
        let fields = Vec::from_iter(record.iter().map(|(_, field)| field.clone()));
        notes.extend(Remarks::of_hidden(&fields, has_reader).notes());
    }
    notes.into_iter().for_each(say);
}

/// Returns the result of a successful operation, or else explains its rejection.
pub(crate) async fn result_of(
    client: &Client,
    operation: &[u8],
    submitted: &Submitted,
) -> Result<String, Failure> {
    let Some(result) = &submitted.result else {
        return Ok(String::new());
    };
    let Err(failure) = judge(client, operation, submitted).await else {
        return Ok(result.value.clone());
    };

    let show = |id| on_ledger(format!("agreement show {id}"));
    let is_about_signer =
        result.code == Code::Denied as u16 && rejection_of(result, &[]).space.is_none();
    // The advice is the same for both kinds of acceptance.
    let mut decoded = Operation::from_bytes(operation);
    if let Ok(Operation::AcceptUpdate(id, update)) = decoded {
        decoded = Ok(Operation::Accept(id, update.transaction));
    }

    let next = match decoded {
        Ok(Operation::Propose(_)) if is_about_signer => {
            "sign with --as MEMBER, or with --key NAME for a named client".into()
        }
        Ok(Operation::Accept(id, _)) if is_about_signer => next![
            "if you proposed the agreement, you have already accepted it. Otherwise \
             sign with --as MEMBER or --key NAME as one of the parties in ",
            show(id),
        ],
        Ok(Operation::Reject(id)) if is_about_signer => next![
            "sign with --as MEMBER or --key NAME as one of the parties in ",
            show(id),
        ],
        Ok(Operation::Accept(..)) if result.code == Code::StaleEpoch as u16 => {
            "ask for a new agreement. If the space is blocked, its owner must first run \
             `consortium client accept` or `consortium space repair`. If the ledger was restored, \
             each company must run `consortium client restore` before it is proposed again"
                .into()
        }
        Ok(Operation::Accept(id, _)) if result.code != Code::Agreement as u16 => next![
            "the agreement is still open. Accept it again once the cause is fixed, or end it with ",
            on_ledger(format!("agreement reject {id}")),
            " and ask for a new agreement",
        ],
        Ok(Operation::Accept(id, _) | Operation::Reject(id)) => {
            next!["see its state with ", show(id)]
        }
        Ok(_) | Err(_) => return Err(failure),
    };

    Err(Failure::refused(*failure.name, failure.what, next))
}

/// Fails if the proposal `operation` has a value for a space that is only forgettable.
pub(crate) async fn refuse_forgettable(client: &Client, operation: &Bytes) -> Result<(), Failure> {
    // Private fields are taken out later, when the proposal is submitted through the entries.
    let client = client.splitting_records();
    if !client.inspect(operation).await?.is_empty() {
        return Err(Failure::refused(
            ErrorName::Unsupported,
            "an agreement cannot write to a forgettable space, so nothing was sent",
            "write the value with 'submit', and agree on a key that refers to it",
        ));
    }
    Ok(())
}

/// Prints the id of a submitted proposal, or explains its rejection.
pub(crate) async fn announce(
    common: &Common,
    client: &Client,
    with: &[Who],
    operation: &[u8],
    submitted: &Submitted,
) -> Result<(), Failure> {
    let id = result_of(client, operation, submitted).await?;

    let mut names = Vec::from_iter(with.iter().map(Who::to_string));
    let mut seen = BTreeSet::new();
    names.retain(|name| seen.insert(name.clone()));

    let document = json!({"id": id, "height": submitted.height});
    Output::new(common).document(&document, |_| id.clone())?;

    let command = next![for_partner(format!("agreement accept {id}"))].with_options(common);
    let condition = match &names[..] {
        [name] => format!("{name} accepts"),
        _ => format!("all of {} accept", names.join(", ")),
    };
    say(format!(
        "note: nothing is written until {condition} with {command}"
    ));
    Ok(())
}

/// Returns the writer of a proposal, after a note on each party in `with` that does not exist.
pub(crate) async fn proposer(
    common: &Common,
    with: &[Who],
    signing: &Signing,
) -> Result<Writer, Failure> {
    let reader = Reader::find(common, false).await?;
    // The query gives a clear error if the ledger does not run the `records` application.
    if let Err(failure) = reader.first(Query::Agreement(Digest::ZERO)).await
        && !failure.is_proof_withheld
    {
        return Err(failure);
    }

    let names = Vec::from_iter(with.iter().map(Who::to_string));
    note_unknown_signers(&reader.targets, &names).await;
    writer_of(common, &reader, signing).await
}
