//! Lets a proof file carry a value of which the ledger holds only a digest: a forgettable value, or
//! a large shared row.
//!
//! The attachment is the second line of the file, so the rest stays an ordinary proof that is read
//! as a stream. `docs/reference/documents.md` specifies it.

use std::io::{self, BufRead, Read};

use bytes::Bytes;
use consortium_api::Encoding;
use consortium_blocks::proof::Proof;
use consortium_cli::shared::error_probability;
use consortium_cli::shared::verification::proof::DISTRUST;
use consortium_cli::shared::verification::{Found, Report};
use consortium_cli::shell::failure::Failure;
use consortium_cli::shell::target::Targets;
use consortium_client::Neighbours;
use consortium_client::entries::StoredForm;
use consortium_records::{TABLES, stand_in};
use consortium_tables::{LargeRow, ROW_BYTES_MAX};

const OPENING: &str = "{\n";
const FIELD: &str = "  \"attachment\": \"";
const END: &str = "\",\n";

/// Returns the text of the file for `proof`.
pub(crate) async fn proof_text(
    proof: &Proof,
    neighbours: Neighbours,
    targets: &Targets,
) -> Result<String, Failure> {
    let mut proof = proof.clone();
    targets.complete(&mut proof).await?;
    error_probability::proof_text(&proof, neighbours, targets.genesis.as_ref())
}

/// Adds `attachment` to the text of a proof file or a disclosure.
pub(crate) fn attach(text: &str, attachment: &[u8]) -> String {
    let rest = text
        .strip_prefix(OPENING)
        .expect("a proof is an indented object");
    [OPENING, FIELD, &hex::encode(attachment), END, rest].concat()
}

/// Reads the start of a file into `start`, without its attachment, which it returns. A malformed
/// attachment stays in `start`, and so makes the proof invalid.
pub(crate) fn detach(file: &mut impl BufRead, start: &mut Vec<u8>) -> io::Result<Option<Vec<u8>>> {
    let marker = [OPENING, FIELD].concat();
    file.by_ref().take(marker.len() as u64).read_to_end(start)?;
    if *start != marker.as_bytes() {
        return Ok(None);
    }

    let most = (2 * ROW_BYTES_MAX + END.len()) as u64;
    file.by_ref().take(most).read_until(b'\n', start)?;
    let digits = start[marker.len()..].strip_suffix(END.as_bytes());
    let digits = digits.filter(|digits| !digits.iter().any(u8::is_ascii_uppercase));
    let attachment = digits.and_then(|digits| hex::decode(digits).ok());
    if attachment.is_some() {
        start.truncate(OPENING.len());
    }
    Ok(attachment)
}

/// Returns what `attachment` says that the value `held` of `key` stands for, and what that is.
fn open(key: &[u8], held: &[u8], attachment: &[u8]) -> Option<(Bytes, &'static str)> {
    if StoredForm::of(key, held) == StoredForm::Digest {
        let (salt, value) = attachment.split_first_chunk()?;
        let is_true = stand_in(key, salt, value) == held;
        return is_true.then(|| (Bytes::copy_from_slice(value), "forgettable value"));
    }

    let is_shared = String::from_utf8_lossy(key).contains(TABLES);
    // JSON parsers differ in what they tolerate, so all verifiers accept only one spelling.
    let head = LargeRow::of(held).filter(|head| is_shared && head.to_json() == held)?;

    // The digest does not depend on where the pieces were cut.
    let mut pieces = vec![&[][..]; head.pieces as usize];
    *pieces.first_mut()? = attachment;
    Some((head.join(&pieces).ok()?.into(), "large row"))
}

/// Replaces the one value that a valid proof shows with what the attachment proves it to be.
pub(crate) fn open_attachment(report: &mut Report, file: String, attachment: &[u8]) {
    if let [proved] = &mut report.values[..]
        && let Some((value, kind)) = open(&proved.key, &proved.value, attachment)
    {
        let statement = report.statement.get_or_insert_default();
        *statement += &format!(" That value stands for the {kind} in the line 'disclosed'.");
        let (text, encoding) = Encoding::write(&value);
        report.disclosed = Some(text);
        report.disclosed_encoding = Some(encoding);
        proved.value = value;
        return;
    }

    report.reject(Found {
        file,
        height: None,
        what: "the attachment does not match the digest that the proof shows".into(),
        next: DISTRUST.into(),
    });
}
