//! Fuzzes the parser of a document's value, and the download that such a value directs.

use consortium_documents::{Document, Store};

use crate::budget::Budget;
use crate::{Run, Target};

/// The fuzz target that reads its input as a document, and also serves it as every piece.
pub const DOCUMENTS: Target = Target {
    name: "documents",
    budget: Budget::PARSER,
    seeds,
    body,
};

struct Forger<'a>(&'a [u8]);

impl Store for Forger<'_> {
    type Error = ();

    fn put(&mut self, _: &str, _: Vec<u8>) -> Result<(), ()> {
        Err(())
    }

    fn get(&mut self, name: &str, _: usize) -> Result<Option<Vec<u8>>, ()> {
        let is_plain = name.bytes().all(|it| it.is_ascii_hexdigit() || it == b'/');
        assert!(is_plain, "a value must not choose a path");
        Ok(Some(self.0.to_vec()))
    }
}

fn body(input: &[u8]) -> Run {
    let Some(document) = Document::from_json(input) else {
        return Run::accepted_if(false);
    };
    assert!(Document::from_json(&document.to_json()).as_ref() == Some(&document));
    let fetched = document.download(&mut Forger(input), std::io::sink());
    assert!(fetched.is_err() || document.size() == 0);
    Run::accepted_if(true)
}

fn seeds() -> Vec<Vec<u8>> {
    let (digest, id) = ("ab".repeat(32), "01".repeat(16));
    let start = format!(r#"{{"name":"a.pdf","size":3,"sha256":"{digest}""#);
    let stored = format!(r#"{start},"id":"{id}","secret":"{digest}"}}"#);
    vec![format!("{start}}}").into(), stored.into()]
}
