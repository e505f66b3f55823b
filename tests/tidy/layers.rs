//! Keeps the files of `records` in layers, and keeps its name out of the code that hosts it.

use std::collections::BTreeMap;

use crate::source::{Source, module_of};
use crate::{SOURCES, at, check, fail, on_cycles};

const RECORDS: &str = "src/apps/application/records/";

/// The directories of `records`, from the lowest layer. Its `mod.rs` is above them all.
const LAYERS: [&str; 5] = ["encoding", "state", "queries", "features", "dispatch"];

/// The crates that must ask the application what it offers.
const HOSTS: [&str; 4] = ["node", "datadir", "api", "offline"];

#[test]
fn the_files_of_records_import_in_one_direction() {
    assert!(SOURCES.iter().any(|s| s.path.starts_with(RECORDS)));
    fail(misplaced_imports(&SOURCES).into_iter());
}

#[test]
fn a_member_does_not_recognise_an_application_by_its_name() {
    check(named_applications);
}

/// Reports the files outside the layers, imports from a higher layer, and cycles between files.
fn misplaced_imports(sources: &[Source]) -> Vec<String> {
    let files = sources
        .iter()
        .filter(|s| s.path.starts_with(RECORDS) && !s.is_test(1));
    let files: BTreeMap<_, _> = files.map(|s| (module_of(&s.path), s)).collect();
    let layer = |module: &[String]| match module.get(1) {
        Some(name) => LAYERS.iter().position(|layer| layer == name),
        None => Some(LAYERS.len()),
    };
    let (mut found, mut imports) = (Vec::new(), BTreeMap::new());
    for (from, s) in &files {
        if layer(from).is_none() {
            found.push(format!("{}:1: the file is in no layer", s.path));
        }
        for path in s.crate_paths().iter().filter(|it| !s.is_test(it.line)) {
            // Modules sort after their parents, so the last match is the file that the path names.
            let to = files.keys().rfind(|it| path.names.starts_with(it));
            let Some(to) = to.filter(|to| *to != from) else {
                continue;
            };
            let place = format!("{}:{}", s.path, path.line);
            if layer(to) > layer(from) {
                found.push(format!("{place}: {} is in a higher layer", to.join("::")));
            } else {
                imports.insert((from.join("::"), to.join("::")), place);
            }
        }
    }
    found.extend(on_cycles(imports));
    found
}

fn named_applications(s: &Source) -> Vec<String> {
    if !s.home().is_some_and(|home| HOSTS.contains(&home)) || s.path.ends_with("/compat.rs") {
        return Vec::new();
    }
    let names: [&[&str]; 5] = [
        &["records", "::", "PLUGIN"],
        &["kv", "::", "PLUGIN"],
        &["Records", "::", "new"],
        &["application_name", "(", ")", "=", "="],
        &["application_name", "(", ")", "!", "="],
    ];
    let lines = names.map(|name| s.sequences_outside_tests(name)).concat();
    at(s, lines, "names an application; use Application::offers")
}

#[test]
fn upward_imports_cycles_and_stray_files_are_found() {
    for (file, text, expected) in [
        ("state/a.rs", "use crate::records::encoding::c::C;", None),
        ("state/a.rs", "use super::b::B;", Some("on a cycle")),
        (
            "encoding/d.rs",
            "use super::super::state::b;",
            Some("higher layer"),
        ),
        ("state/a.rs", "use crate::records::C;", Some("higher layer")),
        ("stray.rs", "", Some("no layer")),
    ] {
        let files = [
            ("mod.rs", ""),
            ("encoding/c.rs", ""),
            ("state/mod.rs", ""),
            ("state/b.rs", "use super::a::A;"),
            (file, text),
        ];
        let sources = files.map(|(file, text)| Source::new(&format!("{RECORDS}{file}"), text));
        let found = misplaced_imports(&sources).join("\n");
        let is_expected = expected.map_or(found.is_empty(), |it| found.contains(it));
        assert!(is_expected, "{file} with {text}: {found}");
    }
}

#[test]
fn a_comparison_with_the_name_of_records_is_found_only_in_its_hosts() {
    for text in [
        "name == records::PLUGIN.name",
        "it.application_name() != \"records\"",
    ] {
        let count = |path| named_applications(&Source::new(path, text)).len();
        assert_eq!(["src/member/node/a.rs", "src/cli/a.rs"].map(count), [1, 0]);
    }
}
