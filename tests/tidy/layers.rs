//! Keeps `records`, the client and the command line in layers, and the name of `records` out of its
//! hosts.

use std::collections::{BTreeMap, BTreeSet};

use crate::source::{Source, module_of};
use crate::{SOURCES, at, check, fail, on_cycles, top_level_imports};

const RECORDS: &str = "src/business/records/";

/// The two clients and the crate that binds them. Each has a table of its layers in `lib.rs`.
const CLIENTS: [&str; 3] = [
    "src/client/",
    "src/business/client/",
    "src/business/bindings/core/",
];

/// The two crates of the command line.
const COMMAND_LINES: [&str; 2] = ["src/cli/", "src/business/cli/"];

/// The layer with the two trees, whose recursive types import each other.
const MERKLE: &str = "merkle";

/// The directories of `records`, from the lowest layer. Its lists of exports are above them all.
const LAYERS: [&str; 6] = [
    MERKLE, "encoding", "state", "queries", "features", "dispatch",
];

/// The directories of `cli`, from the lowest layer. Its other modules are above them all.
const CLI_LAYERS: [&str; 3] = ["shell", "shared", "commands"];

/// The crates that must ask the application what it offers.
pub(crate) const HOSTS: [&str; 4] = ["node", "datadir", "api", "offline"];

#[test]
fn the_files_of_records_import_in_one_direction() {
    assert!(SOURCES.iter().any(|s| s.path.starts_with(RECORDS)));
    fail(misplaced_imports(&SOURCES).into_iter());
}

#[test]
fn the_modules_of_the_client_import_only_from_earlier_layers() {
    for client in CLIENTS {
        fail(imports_against_table(client, &SOURCES).into_iter());
    }
}

#[test]
fn the_command_line_imports_downwards_and_no_command_imports_another() {
    let files = SOURCES.iter().filter(|s| s.home() == Some("cli"));
    let modules: BTreeSet<_> = files.filter_map(|s| module_of(&s.path).pop()).collect();
    for layer in CLI_LAYERS {
        assert!(modules.contains(layer), "cli has no module `{layer}`");
    }

    for directory in COMMAND_LINES {
        fail(misplaced_cli_imports(directory, &SOURCES).into_iter());
    }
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
    let layer = |module: &[String]| match module.first() {
        Some(name) if !["examples", "unstable", "words"].contains(&name.as_str()) => {
            LAYERS.iter().position(|layer| layer == name)
        }
        Some(_) | None => Some(LAYERS.len()),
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
            } else if from.first().is_none_or(|layer| layer != MERKLE) {
                imports.insert((from.join("::"), to.join("::")), place);
            }
        }
    }
    found.extend(on_cycles(imports));
    found
}

/// Reports the imports that the client's table does not allow. That includes any item which
/// `lib.rs` defines itself, because it could connect two layers in both directions.
fn imports_against_table(client: &str, sources: &[Source]) -> Vec<String> {
    let table = format!("{client}lib.rs");
    let root = sources.iter().find(|s| s.path == table);
    let lines = root.expect("the client has a root").text.lines();
    let layers: Vec<&str> = lines
        .filter_map(|line| line.strip_prefix("// | `")?.split('`').next())
        .collect();
    let layer = |module: &str| layers.iter().position(|layer| *layer == module);

    let mut found = Vec::new();
    for ((from, to), place) in top_level_imports(client, sources) {
        if layer(&to).is_none() || layer(&to) > layer(&from) {
            found.push(format!("{place}: {table} does not list {to} above {from}"));
        }
    }
    found
}

/// Reports the imports in `cli` that lead upwards, to another command, or around a cycle. An item
/// of `lib.rs` is above everything else, because that file dispatches to all commands.
fn misplaced_cli_imports(directory: &str, sources: &[Source]) -> Vec<String> {
    let files = sources.iter().filter(|s| s.path.starts_with(directory));
    let files: Vec<_> = files.map(|s| (module_of(&s.path), s)).collect();
    let is_module = |name: &String| files.iter().any(|(module, _)| module.first() == Some(name));

    // Returns the layer of a path below `cli`, and its module in that layer.
    let locate = |path: &[String]| match path.first() {
        Some(name) if is_module(name) => match CLI_LAYERS.iter().position(|layer| layer == name) {
            Some(layer) => (layer, path[..path.len().min(2)].join("::")),
            None => (CLI_LAYERS.len(), name.clone()),
        },
        _ => (CLI_LAYERS.len() + 1, "lib.rs".to_owned()),
    };

    let mut found = Vec::new();
    let mut imports = BTreeMap::new();
    for (module, s) in files.iter().filter(|(module, _)| !module.is_empty()) {
        let (own_layer, from) = locate(module);
        for path in s.crate_paths().iter().filter(|path| !s.is_test(path.line)) {
            let (layer, to) = locate(&path.names);
            if to == from {
                continue;
            }

            let place = format!("{}:{}", s.path, path.line);
            if layer > own_layer {
                found.push(format!("{place}: {to} is in a higher layer"));
            } else if layer == own_layer && module[0] == "commands" {
                found.push(format!("{place}: {to} is another command"));
            } else {
                imports.entry((from.clone(), to)).or_insert(place);
            }
        }
    }
    found.extend(on_cycles(imports));
    found
}

fn named_applications(s: &Source) -> Vec<String> {
    if !s.home().is_some_and(|home| HOSTS.contains(&home)) {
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
        ("state/a.rs", "use crate::encoding::c::C;", None),
        ("state/a.rs", "use super::b::B;", Some("on a cycle")),
        (
            "encoding/d.rs",
            "use super::super::state::b;",
            Some("higher layer"),
        ),
        ("state/a.rs", "use crate::C;", Some("higher layer")),
        ("stray.rs", "", Some("no layer")),
    ] {
        let files = [
            ("lib.rs", ""),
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
fn an_import_from_a_later_layer_or_from_the_root_is_found_in_the_client() {
    let root = "// | `read` | |\n// | `write` | |\npub use self::write::Client; struct Shared;";
    for (file, text, faults) in [
        ("write.rs", "use crate::read::Page;", 0),
        ("read.rs", "use crate::Client;", 1),
        ("write.rs", "use crate::Shared;", 1),
        ("stray.rs", "use crate::read::Page;", 1),
    ] {
        let sources = [
            Source::new("src/client/lib.rs", root),
            Source::new(&format!("src/client/{file}"), text),
        ];
        let found = imports_against_table("src/client/", &sources);
        assert_eq!(found.len(), faults, "{file} with {text}: {found:?}");
    }
}

#[test]
fn upward_imports_imports_of_commands_and_cycles_are_found_in_the_command_line() {
    for (file, path, expected) in [
        ("commands/a.rs", "crate::shell::b::B", None),
        ("commands/b/c.rs", "super::B", None),
        ("shell/c.rs", "consortium_engine_client::Client", None),
        ("args.rs", "super::commands::b::B", None),
        ("commands/a.rs", "super::b::B", Some("another command")),
        ("commands/a.rs", "crate::help", Some("higher layer")),
        ("shell/c.rs", "crate::commands::b", Some("higher")),
        ("args.rs", "super::run", Some("higher layer")),
        ("args.rs", "crate::help", Some("on a cycle")),
        ("shell/a.rs", "super::b::B", Some("on a cycle")),
    ] {
        let text = format!("use {path};");
        let files = [
            ("args.rs", ""),
            ("help.rs", "use super::args::Cli;"),
            ("commands/b/mod.rs", ""),
            ("shell/b.rs", "use crate::shell::a::A;"),
            (file, text.as_str()),
        ];
        let sources = files.map(|(file, text)| Source::new(&format!("src/cli/{file}"), text));

        let found = misplaced_cli_imports("src/cli/", &sources).join("\n");
        let is_expected = expected.map_or(found.is_empty(), |problem| found.contains(problem));
        assert!(is_expected, "{file} with {path}: {found}");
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
