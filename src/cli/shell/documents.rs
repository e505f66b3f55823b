//! Recognizes the kind of a file that failed to parse, in case the user mixed up two files.

use std::fmt;

use serde_json::Value;

/// The kinds of file that users pass to commands.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Document {
    Empty,
    Genesis,
    Founder,
    Proof,
    Cluster,
    Report,
}

/// For each kind of file, a top-level JSON field that identifies it. If a file has several of these
/// fields, the first one in this list decides.
const MARKS: [(&str, Document); 5] = [
    ("founders", Document::Genesis),
    ("identity", Document::Founder),
    ("proof", Document::Proof),
    ("genesis", Document::Cluster),
    ("members", Document::Report),
];

impl fmt::Display for Document {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Empty => "an empty file",
            Self::Genesis => "a genesis file",
            Self::Founder => "a founder's public file",
            Self::Proof => "a proof file",
            Self::Cluster => "the cluster.json of a test ledger",
            Self::Report => "the output of 'faults' or 'status'",
        })
    }
}

/// Returns the kind of file whose contents are `text`, or `None` if the kind is not recognized.
pub(crate) fn kind_of(text: &str) -> Option<Document> {
    if text.trim().is_empty() {
        return Some(Document::Empty);
    }

    let document: Value = serde_json::from_str(text).ok()?;
    let found = MARKS
        .iter()
        .find(|(field, _)| document.get(field).is_some());
    found.map(|(_, kind)| *kind)
}

/// Explains why `text` is not a file of the kind `wanted`. If it is recognized as another kind of
/// file, the explanation names that kind. Otherwise it is the parser's error, `reason`.
pub(crate) fn explain(wanted: Document, text: &str, reason: impl fmt::Display) -> String {
    match kind_of(text).filter(|kind| *kind != wanted) {
        Some(Document::Empty) => "it is empty".into(),
        Some(kind) => format!("this is {kind}, not {wanted}"),
        None => reason.to_string(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_file_of_another_kind_is_named() {
        let golden = |name: &str| {
            let folder = concat!(env!("CARGO_MANIFEST_DIR"), "/../../tests/golden/");
            std::fs::read_to_string(format!("{folder}{name}")).expect("is there")
        };
        let (genesis, proof) = (golden("genesis.json"), golden("state.proof.json"));
        for (wanted, text, want) in [
            (
                Document::Genesis,
                &proof[..],
                "this is a proof file, not a genesis file",
            ),
            (Document::Proof, " \r\n", "it is empty"),
            (Document::Genesis, &genesis, "the parser's reason"),
            (Document::Proof, "{\"proof", "the parser's reason"),
        ] {
            assert_eq!(explain(wanted, text, "the parser's reason"), want);
        }
    }
}
