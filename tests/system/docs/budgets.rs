//! Keeps the manual short enough to finish. What does not fit belongs in the handbook.

use std::path::Path;

use super::read;

const WORDS_MAX: usize = 40_000;
const TERMS_MAX: usize = 40;

/// Counts as `wc -w` does, so examples and tables count too.
#[test]
fn the_manual_stays_within_its_words() {
    let contents = read(Path::new("docs/SUMMARY.md"));
    let (_, rest) = contents.split_once("\n# Manual\n").expect("a manual");
    let (manual, _) = rest.split_once("\n# Handbook\n").expect("a handbook");

    let mut pages = Vec::new();
    for link in manual.split("](").skip(1) {
        let (path, _) = link.split_once(')').expect("the end of the link");
        let page = read(&Path::new("docs").join(path));
        pages.push((page.split_whitespace().count(), path));
    }

    let total: usize = pages.iter().map(|(words, _)| words).sum();
    assert!(
        (1..=WORDS_MAX).contains(&total),
        "the manual has {total} words, and may have {WORDS_MAX}: {pages:?}"
    );
}

#[test]
fn the_glossary_stays_within_its_terms() {
    let glossary = read(Path::new("docs/reference/glossary.md"));
    let terms = glossary.matches("\n- ").count();
    assert!(
        (1..=TERMS_MAX).contains(&terms),
        "the glossary lists {terms} terms, and may list {TERMS_MAX}"
    );
}
