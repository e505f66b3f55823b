//! Keeps every text file that a person supplies going through `consortium_util::text_file`.
//!
//! A rule cannot tell who wrote a file. It therefore reports every other way to read one, and a
//! list says which sources may do that, and why.

use crate::source::Source;
use crate::{SOURCES, at, check, fail};

/// The starts of the paths of the sources that may read files directly, by the reason.
const DIRECT_READERS: &[(&str, &[&str])] = &[
    (
        "the reader itself, and sources that open a file before they pass it to the reader",
        &[
            "src/base/util/",
            "src/base/keyfiles/pem.rs",
            "src/cli/shared/evidence.rs",
            "src/client/connect/credentials/mod.rs",
            "src/member/datadir/keys/mod.rs",
            "src/member/node/access/tokens.rs",
        ],
    ),
    (
        "files that only the program or the operating system writes",
        &[
            "src/business/client/confidential/memory.rs",
            "src/business/client/entries/records/saved_sums.rs",
            "src/client/keystore/",
            "src/tools/procedures/client_changes.rs",
            "src/business/procedures/rulebook/approved.rs",
            "src/client/verify/view_file.rs",
            "src/business/deliver/store.rs",
            "src/business/desk/access/files.rs",
            "src/business/desk/mirror/resume.rs",
            "src/business/lab/",
            "src/lab/",
            "src/business/books/locations.rs",
            "src/member/datadir/config/memory.rs",
            "src/member/datadir/contacts.rs",
            "src/member/datadir/forgettable/",
            "src/member/datadir/predecessor_state/",
            "src/member/datadir/store/",
            "src/member/node/clock/trusted_time.rs",
            "src/member/node/directory/state.rs",
            "src/member/node/http/problems/resources.rs",
            "src/member/node/http/process_metrics.rs",
            "src/member/node/jobs/",
            "src/member/node/overlay/files.rs",
            "src/member/node/status/usage_history.rs",
            "src/member/offline/verify/",
            "src/storage/medium.rs",
            "src/storage/objects/folder.rs",
            "src/storage/sealed.rs",
            "src/storage/store.rs",
            "src/storage/tables/",
            "src/tools/admin/cluster.rs",
            "src/tools/admin/ports.rs",
            "src/tools/admin/processes.rs",
            "src/business/procedures/keeping/records.rs",
            "src/business/procedures/repair/owed.rs",
            "src/tools/procedures/replace/plan.rs",
            "src/tools/procedures/restore/mod.rs",
        ],
    ),
    (
        "values, documents and proofs, whose exact bytes matter",
        &[
            "src/cli/commands/submit/mod.rs",
            "src/cli/commands/verify/",
            "src/cli/shared/verification/proof.rs",
            "src/member/datadir/member_dir/mod.rs",
            "src/business/procedures/documents/store.rs",
        ],
    ),
    (
        "spreadsheets, which can exceed the memory and have legacy encodings",
        &["src/business/cli/commands/import/", "src/business/sheets/"],
    ),
];

#[test]
fn files_from_people_are_read_by_one_function() {
    check(direct_reads);
}

#[test]
fn every_listed_reader_of_files_exists() {
    let exists = |start: &str| SOURCES.iter().any(|s| s.path.starts_with(start));
    let missing = direct_readers().filter(|start| !exists(start));
    fail(missing.map(|start| format!("DIRECT_READERS lists `{start}`, which does not exist")));
}

#[test]
fn a_direct_read_is_found_unless_its_file_is_listed() {
    let breaks = |path, text| !direct_reads(&Source::new(path, text)).is_empty();
    for text in [
        "let text = std::fs::read_to_string(path)?;",
        "use std::fs::{read, write};",
        "let texts = paths.map(fs::read);",
        "let file = File::open(path)?;",
        "let file = OpenOptions::new().read(true).open(path)?;",
        "input.read_to_string(&mut text)?;",
    ] {
        assert!(breaks("src/cli/new.rs", text), "{text}");
        assert!(!breaks("src/lab/new.rs", text), "{text}");
        assert!(!breaks("src/cli/tests.rs", text), "{text}");
    }
    assert!(!breaks("src/cli/new.rs", "text_file::read(path, MAX)?;"));
}

fn direct_readers() -> impl Iterator<Item = &'static str> {
    let starts = DIRECT_READERS.iter().flat_map(|(_, starts)| *starts);
    starts.copied()
}

fn direct_reads(s: &Source) -> Vec<String> {
    if !s.path.starts_with("src/") || direct_readers().any(|start| s.path.starts_with(start)) {
        return Vec::new();
    }

    let calls: [&[&str]; 5] = [
        &["fs", "::", "read"],
        &["File", "::", "open"],
        &[".", "read", "(", "true"],
        &["read_to_string"],
        &["from_pem_file"],
    ];
    let mut lines = calls.map(|call| s.sequences_outside_tests(call)).concat();

    let mut imports = s.outside_paths();
    imports.retain(|path| path.names == ["std", "fs", "read"] && !s.is_test(path.line));
    lines.extend(imports.iter().map(|path| path.line));
    lines.sort_unstable();
    lines.dedup();

    let what = "reads a file directly; use consortium_util::text_file if a person can supply it, \
                and otherwise list this source in DIRECT_READERS of tests/tidy";
    at(s, lines, what)
}
