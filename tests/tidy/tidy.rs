//! Checks the rules about this repository's text that the compiler and Clippy cannot check.
//!
//! Each rule reads the Rust files as tokens, so comments and strings never break a rule about code,
//! and reports `file:line: problem`. `examples.rs` shows that each rule finds what it should.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::LazyLock;

use source::{FAMILIES, Source, module_of};

mod examples;
mod floors;
mod layers;
mod simulators;
mod source;
mod style;
mod text_files;

/// The crates that must be deterministic, because the simulator replays them from a seed. Cargo
/// controls their dependencies, but not what they use from the standard library.
const DETERMINISTIC: &[&str] = &[
    "machine",
    "lanes",
    "crypto",
    "committee",
    "blocks",
    "fsm",
    "consensus",
    "membership",
    "overlays",
    "checkpoint",
    "bootstrap",
    "consortium",
    "host",
    "confidential",
    "rules",
    "rulebook",
];

/// The crates whose top-level modules may not import each other in a cycle.
const ACYCLIC: [&str; 6] = [
    "src/business/client/",
    "src/business/procedures/",
    "src/client/",
    "src/member/datadir/",
    "src/member/node/",
    "src/tools/procedures/",
];

const COLUMNS_MAX: usize = 100;

/// Clocks and system randomness, which deterministic crates may not use even in their tests.
const IMPURE: &[&str] = &[
    "Instant",
    "SystemTime",
    "UNIX_EPOCH",
    "thread_rng",
    "ThreadRng",
    "OsRng",
    "SysRng",
    "getrandom",
    "from_os_rng",
    "from_entropy",
    "rand::rng",
    "rand::random",
    "rand::make_rng",
];

/// I/O, locks and unordered maps, which deterministic crates may use only in their tests.
const IMPURE_OUTSIDE_TESTS: &[&str] = &[
    "std::net",
    "std::fs",
    "consortium_util::fs",
    "consortium_util::text_file",
    "std::thread",
    "std::process",
    "std::env",
    "Mutex",
    "RwLock",
    "HashMap",
    "HashSet",
    "RandomState",
];

/// The exceptions, each with its file, the name that it may use, and the reason.
const IMPURE_ALLOWED: &[(&str, &str, &str)] = &[
    (
        "src/consortium/lookup.rs",
        "HashMap",
        "it offers no iteration",
    ),
    (
        "src/base/machine/business_mutants.rs",
        "std::env",
        "it selects a planted bug outside the deterministic crates",
    ),
    (
        "src/business/rulebook/examples/typed_writes.rs",
        "Instant",
        "it is a benchmark, and no part of the library",
    ),
];

/// The only file that calls bincode.
const CODEC: &str = "src/blocks/codec.rs";

/// The only file that signs votes.
const VOTER: &str = "src/committee/voter.rs";

/// The file with `until`, which pauses between polls for all tests.
const UNTIL: &str = "tests/testing/lib.rs";

/// Tests that may sleep, because they pause tokio's clock.
const VIRTUAL_CLOCKS: &[&str] = &["src/client/tests/mod.rs", "src/client/read/tail/tests.rs"];

/// The other files that sign, and what they sign. None may name a ballot or the tag of a vote.
const SIGNERS: &[(&str, &str)] = &[
    ("src/base/crypto/keys.rs", "the schemes themselves"),
    (
        "src/base/crypto/threshold/pairing.rs",
        "the scheme of shares",
    ),
    (
        "src/committee/view.rs",
        "proofs that a consensus key is held",
    ),
    (
        "src/business/confidential/mac.rs",
        "HMAC, which ring calls signing",
    ),
    ("src/blocks/transaction.rs", "groups of a client"),
    ("src/blocks/shared_signature.rs", "batches of a client"),
    ("src/member/node/http/signed_reply.rs", "replies to clients"),
    ("src/member/node/current/mod.rs", "attestations of reads"),
    ("src/api/jobs.rs", "a job's reports to its own member"),
    ("src/api/statements/jws.rs", "statements about API access"),
    ("src/api/server/access/keys.rs", "greetings to clients"),
    ("src/tools/procedures/scopes.rs", "grants of scopes"),
    (
        "src/business/client/confidential/signatures.rs",
        "reading keys and lists of readers",
    ),
    ("src/client/connect/discovery/mod.rs", "short-lived tokens"),
    (
        "src/client/connect/discovery/session.rs",
        "the tokens of sessions",
    ),
    (
        "src/member/node/directory/statement_set.rs",
        "a member's own statements",
    ),
    (
        "src/lab/sim/actors/readers/values.rs",
        "attestations of simulated members",
    ),
    (
        "src/lab/sim/actors/clients.rs",
        "groups of clients that do wrong",
    ),
    (
        "src/membership/register/act.rs",
        "a client's request for its name",
    ),
    (
        "src/membership/register/upgrade.rs",
        "a member's consent to an upgrade, by the identity key",
    ),
    ("src/membership/shared/proposal.rs", "edits of a list"),
    (
        "src/consensus/quorum_broadcast/mod.rs",
        "READY of that engine, by the identity key",
    ),
    (
        "src/consensus/honeybadger/keys.rs",
        "receipts for rows of that engine's keys",
    ),
    (
        "src/consensus/honeybadger/backing.rs",
        "items that the host submitted to that engine",
    ),
    (
        "src/member/net/tls.rs",
        "certificates of transport connections",
    ),
    (
        "src/overlays/envelope.rs",
        "messages of overlays, by the identity key",
    ),
];

/// The files that may mark a value as verified, because they have verified or signed it, or read it
/// back from the member's own log.
const VOUCHERS: &[&str] = &[
    "src/blocks/proof.rs",
    "src/blocks/transaction.rs",
    "src/committee/ballot.rs",
    "src/committee/certificate.rs",
    "src/committee/voter.rs",
    "src/consortium/message.rs",
    "src/consortium/pool/duplicates.rs",
    "src/consortium/pool/open_batch.rs",
    "src/consortium/replica/blocks.rs",
    "src/consortium/replica/catchup.rs",
    "src/consortium/replica/gate.rs",
    "src/consortium/replica/mod.rs",
    "src/consortium/replica/overlay.rs",
    "src/consortium/replica/views.rs",
    "src/fsm/normal.rs",
    "src/fsm/repair.rs",
    "src/member/host/recovery/replay.rs",
    "src/member/node/intake/verifier.rs",
];

/// Tags of votes, which only the voter signs.
const VOTE_TAGS: &[&str] = &[
    "Propose",
    "Write",
    "Accept",
    "Persist",
    "StopData",
    "Checkpoint",
];

// ---------------------------------------------------------------------------------------------
// The rules

#[test]
fn top_level_modules_do_not_import_each_other_in_a_cycle() {
    for directory in ACYCLIC {
        assert!(root().join(directory).is_dir(), "{directory}");
        fail(import_cycle(directory, &SOURCES).into_iter());
    }
}

/// A rule that selects files by path would otherwise check nothing after they have moved.
#[test]
fn every_listed_file_and_crate_exists() {
    let files = [CODEC, VOTER, UNTIL]
        .iter()
        .chain(VIRTUAL_CLOCKS)
        .chain(VOUCHERS)
        .chain(SIGNERS.iter().map(|(path, _)| path))
        .chain(IMPURE_ALLOWED.iter().map(|(path, ..)| path));
    let missing_files = files.filter(|path| !root().join(path).is_file());

    let homes: BTreeSet<&str> = SOURCES.iter().filter_map(Source::home).collect();
    let crates = DETERMINISTIC.iter().chain(&layers::HOSTS);
    let missing_crates = crates.filter(|home| !homes.contains(**home));

    let missing = missing_files.chain(missing_crates);
    fail(missing.map(|name| format!("tests/tidy lists `{name}`, which does not exist")));
}

#[test]
fn deterministic_crates_use_no_clock_disk_socket_lock_or_system_randomness() {
    check(purity);
}

#[test]
fn every_file_opens_with_a_module_comment() {
    check(head);
}

#[test]
fn nothing_is_left_to_do() {
    check(leftovers);
}

#[test]
fn nothing_unwraps_outside_tests() {
    check(unwraps);
}

#[test]
fn no_line_is_wider_than_100_columns() {
    check(columns);
}

#[test]
fn tests_sleep_only_between_the_polls_of_until() {
    check(sleeps);
}

#[test]
fn only_the_codec_calls_bincode() {
    check(bincode);
}

#[test]
fn all_tls_prefers_the_hybrid_key_exchange() {
    check(tls_providers);
}

#[test]
fn only_the_voter_signs_votes() {
    check(signing);
}

#[test]
fn the_simulated_scheme_stays_in_the_simulator() {
    check(simulated);
}

#[test]
fn only_the_listed_files_mark_values_as_verified() {
    check(vouching);
}

#[test]
fn every_folder_that_the_architecture_names_exists() {
    let text = fs::read_to_string(root().join("ARCHITECTURE.md")).expect("it is there");
    let mut parents = vec![root().to_owned(), root().join("src")];
    parents.extend(FAMILIES.map(|family| root().join("src").join(family)));
    let exists = |folder: &str| parents.iter().any(|parent| parent.join(folder).is_dir());
    let missing = folders_named(&text)
        .into_iter()
        .filter(|(_, folder)| !exists(folder));
    fail(missing.map(|(line, folder)| format!("ARCHITECTURE.md:{line}: no folder `{folder}`")));
}

#[test]
fn nothing_names_a_workplace_or_a_registry_host() {
    let found = repository_files().into_iter().flat_map(|path| {
        let text = fs::read_to_string(root().join(&path)).unwrap_or_default(); // binary: no text
        foreign(&path, &text)
    });
    fail(found);
}

/// Returns the imports that lie on or between cycles among the top-level modules of a crate.
fn import_cycle(directory: &str, sources: &[Source]) -> Vec<String> {
    on_cycles(top_level_imports(directory, sources))
}

/// Maps each pair of a top-level module and one that it imports to the first such import. A name
/// that `lib.rs` has taken from a module counts as that module.
fn top_level_imports(directory: &str, sources: &[Source]) -> BTreeMap<(String, String), String> {
    let mut roots = Vec::new();
    let mut files = Vec::new();
    for s in sources.iter().filter(|s| s.path.starts_with(directory)) {
        match module_of(&s.path).into_iter().next() {
            Some(module) => files.push((module, s)),
            None => roots.push(s),
        }
    }

    let mut origins = BTreeMap::new();
    for path in roots.iter().flat_map(|s| s.crate_paths()) {
        if let [module, .., name] = &path.names[..]
            && !files.iter().any(|(other, _)| other == name)
        {
            origins.insert(name.clone(), module.clone());
        }
    }

    // What `lib.rs` takes from another crate belongs to no module.
    let foreign = roots.iter().flat_map(|s| s.outside_paths());
    let foreign = foreign.filter(|path| path.names.join("::").starts_with("consortium_"));
    let mut foreign: BTreeSet<_> = foreign.filter_map(|mut path| path.names.pop()).collect();
    foreign.retain(|name| !files.iter().any(|(module, _)| module == name));

    let mut imports = BTreeMap::new();
    for (from, s) in &files {
        for path in s.crate_paths() {
            let Some(name) = path.names.first() else {
                continue;
            };
            let to = origins.get(name).unwrap_or(name);
            if to != from && !foreign.contains(to) && !s.is_test(path.line) {
                let place = format!("{}:{}", s.path, path.line);
                imports.entry((from.clone(), to.clone())).or_insert(place);
            }
        }
    }
    imports
}

/// Reports the `imports` that lie on or between cycles. Each pair of modules maps to its place.
fn on_cycles(mut imports: BTreeMap<(String, String), String>) -> Vec<String> {
    // An import of a module that imports nothing, or by one that nothing imports, is on no cycle.
    loop {
        let (importers, imported): (BTreeSet<_>, BTreeSet<_>) = imports.keys().cloned().unzip();
        let before = imports.len();
        imports.retain(|(from, to), _| importers.contains(to) && imported.contains(from));
        if imports.len() == before {
            break;
        }
    }
    let line = |((from, to), place)| format!("{place}: {from} imports {to}, which is on a cycle");
    imports.into_iter().map(line).collect()
}

fn purity(s: &Source) -> Vec<String> {
    if !s.home().is_some_and(|home| DETERMINISTIC.contains(&home)) {
        return Vec::new();
    }
    let mut found = BTreeSet::new();
    for path in s.outside_paths() {
        let whole = path.names.join("::");
        let banned = |word: &&&str| {
            whole == **word
                || whole.starts_with(&format!("{word}::"))
                || path.names.iter().any(|name| name == **word)
        };
        let outside = IMPURE_OUTSIDE_TESTS
            .iter()
            .filter(|_| !s.is_test(path.line));
        for word in IMPURE.iter().chain(outside).filter(banned) {
            found.insert((path.line, *word));
        }
    }
    let is_allowed = |word: &str| {
        let allowed = |(path, name, _): &(&str, &str, &str)| s.path == *path && word == *name;
        IMPURE_ALLOWED.iter().any(allowed)
    };
    found.retain(|(_, word)| !is_allowed(word));
    let line = |(line, word)| format!("{}:{line}: `{word}` in a deterministic crate", s.path);
    found.into_iter().map(line).collect()
}

fn head(s: &Source) -> Vec<String> {
    complain(
        !s.text.starts_with("//! "),
        &s.path,
        1,
        "no module comment (`//! ...`) on line 1",
    )
}

fn leftovers(s: &Source) -> Vec<String> {
    let marks = [concat!("TO", "DO"), concat!("FIX", "ME")];
    let macros = ["dbg", "todo", "unimplemented"];
    let mut found = Vec::new();
    for (i, line) in s.text.lines().enumerate() {
        let mark = marks.iter().find(|mark| line.contains(**mark));
        found.extend(mark.map(|mark| format!("{}:{}: {mark}", s.path, i + 1)));
    }
    for pair in s.tokens.windows(2) {
        if macros.contains(&pair[0].text.as_str()) && pair[1].text == "!" {
            found.push(format!("{}:{}: {}!", s.path, pair[0].line, pair[0].text));
        }
    }
    found
}

fn unwraps(s: &Source) -> Vec<String> {
    let lines = s.sequences_outside_tests(&[".", "unwrap", "(", ")"]);
    at(s, lines, "unwrap(); state the invariant with expect")
}

fn columns(s: &Source) -> Vec<String> {
    let lines = s
        .text
        .lines()
        .enumerate()
        .map(|(i, line)| (i + 1, line.chars().count()));
    let wide = lines.filter(|(_, width)| *width > COLUMNS_MAX);
    wide.map(|(line, width)| format!("{}:{line}: {width} columns", s.path))
        .collect()
}

fn sleeps(s: &Source) -> Vec<String> {
    if VIRTUAL_CLOCKS.contains(&s.path.as_str()) && s.text.contains("start_paused = true") {
        return Vec::new();
    }
    if s.path == UNTIL {
        return Vec::new();
    }
    let waits = ["sleep", "sleep_ms", "sleep_until", "park_timeout"];
    let mut found = Vec::new();
    for (i, token) in s.tokens.iter().enumerate() {
        // A method is virtual time (`world.sleep(..)`), a definition is ours.
        let ours = i > 0 && [".", "fn"].contains(&s.tokens[i - 1].text.as_str());
        if waits.contains(&token.text.as_str()) && !ours && s.is_test(token.line) {
            found.push(format!(
                "{}:{}: sleeps; wait for an event, or poll with `until`",
                s.path, token.line
            ));
        }
    }
    found
}

fn bincode(s: &Source) -> Vec<String> {
    let calls = if s.path == CODEC {
        Vec::new()
    } else {
        s.sequences(&["bincode", "::"])
    };
    at(s, calls, "bincode; only src/blocks/codec.rs calls it")
}

fn tls_providers(s: &Source) -> Vec<String> {
    if s.home() == Some("tls") {
        return Vec::new();
    }

    let mut calls = s.sequences_outside_tests(&["default_provider"]);
    calls.extend(s.sequences_outside_tests(&["classical_provider"]));
    for config in ["ClientConfig", "ServerConfig"] {
        calls.extend(s.sequences_outside_tests(&[config, "::", "builder"]));
    }
    at(s, calls, "a TLS provider; use consortium_tls::provider")
}

fn signing(s: &Source) -> Vec<String> {
    let mut signs = s.sequences_outside_tests(&[".", "sign", "("]);
    signs.extend(s.sequences_outside_tests(&["SecretKey", "::", "sign"]));
    if signs.is_empty() || s.path == VOTER {
        return Vec::new();
    }
    if !SIGNERS.iter().any(|(path, _)| s.path == *path) {
        return at(s, signs, "signs, and is not in SIGNERS of tests/tidy");
    }
    let tag = |name: &&str| s.sequences_outside_tests(&["Tag", "::", name]);
    let mut votes: Vec<_> = VOTE_TAGS.iter().flat_map(tag).collect();
    votes.extend(s.sequences_outside_tests(&["Ballot"]));
    let what = "names a vote in a file that signs; only the voter signs votes";
    at(s, votes, what)
}

fn simulated(s: &Source) -> Vec<String> {
    if matches!(s.home(), Some("crypto" | "sim" | "experiments")) {
        return Vec::new();
    }
    let uses = ["simulated_key", "simulated_verifier"].map(|f| s.sequences_outside_tests(&[f]));
    at(
        s,
        uses.concat(),
        "the simulated scheme outside the simulator",
    )
}

fn vouching(s: &Source) -> Vec<String> {
    if matches!(s.home(), Some("crypto" | "sim")) || VOUCHERS.contains(&s.path.as_str()) {
        return Vec::new();
    }
    let what = "creates a Verified value, and is not in VOUCHERS of tests/tidy";
    at(s, s.sequences_outside_tests(&["vouch"]), what)
}

/// Folders in back-quotes, with their lines: `` `src/fsm/` ``, `` `fsm/` ``.
fn folders_named(text: &str) -> Vec<(usize, String)> {
    let plain = |c: char| c.is_ascii_alphanumeric() || "_-./".contains(c);
    let mut found = Vec::new();
    for (i, line) in text.lines().enumerate() {
        for quoted in line.split('`').skip(1).step_by(2) {
            if quoted.ends_with('/') && quoted.chars().all(plain) {
                found.push((i + 1, quoted.trim_end_matches('/').to_owned()));
            }
        }
    }
    found
}

/// Lines that would tie the repository to the place where it was written.
fn foreign(path: &str, text: &str) -> Vec<String> {
    // In pieces, so that this file does not name them. The lock file names the public index: there
    // only another source is foreign.
    let index = concat!("registry+https://github.com/rust-lang/crates", ".io-index");
    let words = [
        concat!("/wo", "rk/"),
        concat!("crates", ".io"),
        concat!("arti", "factory"),
        concat!("jfr", "og"),
        concat!("npm", "js.org"),
        concat!("py", "pi.org"),
        concat!("proxy.go", "lang.org"),
    ];
    let mut found = Vec::new();
    for (i, line) in text.lines().enumerate() {
        let lock = path.ends_with("Cargo.lock");
        let line = if lock {
            line.replace(index, "")
        } else {
            line.to_owned()
        };
        let word = words.iter().find(|word| line.contains(**word));
        found.extend(word.map(|word| format!("{path}:{}: names `{word}`", i + 1)));
        if lock && line.contains("registry+") {
            found.push(format!(
                "{path}:{}: a source that is not the public index",
                i + 1
            ));
        }
    }
    // Registries, proxies and linkers differ between machines. Variables for build scripts do not,
    // and neither does the choice of a dependency's backend.
    let sets_only_variables = || {
        let lines = text.lines().map(str::trim);
        let mut lines = lines.filter(|line| !line.is_empty() && !line.starts_with('#'));
        let is_backend = |line: &str| line.starts_with(r#"rustflags = ["--cfg", 'curve25519"#);
        let is_first_env = lines.next() == Some("[env]");
        let mut rest = lines.skip_while(|line| !line.starts_with('['));
        is_first_env
            && rest
                .next()
                .is_none_or(|table| table.starts_with("[target."))
            && rest.all(is_backend)
    };
    if path.starts_with(".cargo/config") && !sets_only_variables() {
        found.push(format!(
            "{path}:1: Cargo's configuration belongs to the machine, except for the table [env]"
        ));
    }
    found
}

// ---------------------------------------------------------------------------------------------
// Files

fn root() -> &'static Path {
    let package = Path::new(env!("CARGO_MANIFEST_DIR"));
    package
        .ancestors()
        .nth(2)
        .expect("this package is in tests/tidy")
}

static SOURCES: LazyLock<Vec<Source>> = LazyLock::new(read_sources);

fn read_sources() -> Vec<Source> {
    let mut files = Vec::new();
    for folder in ["src", "tests", "examples"] {
        walk(&root().join(folder), &mut files);
    }
    let rust = files.into_iter().filter(|path| path.ends_with(".rs"));
    let read = |path: String| {
        let text = fs::read_to_string(root().join(&path)).expect("Rust files are readable text");
        Source::new(&path, &text)
    };
    rust.map(read).collect()
}

/// Returns the files that Git tracks or, without Git, every file outside the build directories.
fn repository_files() -> Vec<String> {
    let git = Command::new("git")
        .arg("ls-files")
        .current_dir(root())
        .output();
    let listed = git
        .ok()
        .filter(|out| out.status.success())
        .map(|out| out.stdout);
    if let Some(listed) = listed.filter(|listed| !listed.is_empty()) {
        return String::from_utf8_lossy(&listed)
            .lines()
            .map(str::to_owned)
            .collect();
    }
    let mut files = Vec::new();
    walk(root(), &mut files);
    files
}

/// Adds every file below `folder`, relative to the root and sorted; a missing folder has none.
fn walk(folder: &Path, files: &mut Vec<String>) {
    let Ok(entries) = fs::read_dir(folder) else {
        return;
    };
    let mut paths: Vec<PathBuf> = entries.flatten().map(|entry| entry.path()).collect();
    paths.sort();
    for path in paths {
        let inner = path.strip_prefix(root()).expect("walks start at the root");
        let name = inner.to_string_lossy().replace('\\', "/");
        if path.is_dir() && !["target", ".git", "dev"].contains(&name.as_str()) {
            walk(&path, files);
        } else if path.is_file() {
            files.push(name);
        }
    }
}

fn check(rule: impl Fn(&Source) -> Vec<String>) {
    assert!(!SOURCES.is_empty(), "there are files to check");
    fail(SOURCES.iter().flat_map(rule));
}

fn fail(found: impl Iterator<Item = String>) {
    let found: Vec<_> = found.collect();
    assert!(
        found.is_empty(),
        "{} found:\n{}",
        found.len(),
        found.join("\n")
    );
}

fn complain(wrong: bool, path: &str, line: usize, what: &str) -> Vec<String> {
    let line = || format!("{path}:{line}: {what}");
    wrong.then(line).into_iter().collect()
}

fn at(s: &Source, lines: Vec<usize>, what: &str) -> Vec<String> {
    let line = |line| format!("{}:{line}: {what}", s.path);
    lines.into_iter().map(line).collect()
}
