//! Checks the disclosure of a confidential value, and says what it proves.

use consortium_api::Encoding;
use consortium_blocks::Genesis;
use consortium_cli::shared::verification::Report;
use consortium_cli::shared::verification::proof::{Proofs, ProvedValue};
use consortium_client::confidential::{Disclosed, DisclosureFile};
use consortium_client::{ClientError, ProofFile, Proved};
use consortium_records::Query;

use crate::shared::verification::record::WriteReport;
use crate::shared::verification::{ProofReport, RecordProofs, statement};

const CLAIMED_NAME: &str = " The name of the key is hidden from the ledger, so it is only the \
    signer's claim. Another record may claim the same name, even in a write-once space.";

/// Fills `report` from the disclosure `file`.
pub(super) fn fill(
    report: &mut Report,
    file: &ProofFile,
    genesis: &Genesis,
) -> Result<(), ClientError> {
    let rules = file.rules();
    let Disclosed {
        key,
        is_name_claimed,
        value,
        version,
        page,
        ..
    } = DisclosureFile::from_json(file.short_text())?.verify(rules)?;
    report.members = Some(page.proof.members_count(genesis));
    RecordProofs::fill(
        report,
        file,
        &page.proof,
        rules.check_proof(&page.proof)?,
        genesis,
    );

    // State the proved version as if its key and value had never been encrypted.
    let mut answer = page.answer.clone();
    for entry in &mut answer.entries {
        entry.key = key.clone();
        if let Some(version) = &mut entry.version {
            version.value = Some(value.clone());
        }
    }

    let query = Query::Provenance {
        key: key.clone(),
        version: Some(version.number),
    };
    let (sentence, table) = statement::page(&query, &answer, page.header());
    let caveat = if is_name_claimed { CLAIMED_NAME } else { "" };
    report.statement =
        Some(sentence + " The value is confidential, and a reader has disclosed it." + caveat);
    report.values = vec![ProvedValue::new(&key, &value, Some(version.number))];

    let (key, key_encoding) = Encoding::write(&key);
    let (value, encoding) = Encoding::write(&value);
    let facts = ProofReport::Disclosure {
        key,
        key_encoding,
        name_claimed: is_name_claimed,
        value,
        encoding,
        write: WriteReport::of(&version),
    };
    report.set_proof(&facts, Vec::new(), table);
    Ok(())
}
