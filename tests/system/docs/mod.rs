//! Runs the commands that the pages show, and checks that what the pages refer to exists.
//!
//! In: README.md, the pages below `docs`, the notes beside the source, the built program.
//! Out: the command that failed, with what it said.
//! Elsewhere: rules for the source (`tidy.rs`), how a page is run (`docs/typing.rs`).
//!
//! What follows the opening fence of a block says what becomes of it:
//!
//! | fence | the test |
//! |---|---|
//! | `sh` | runs it: a page from top to bottom, in a folder of its own, until a command fails |
//! | `sh stays` | runs it beside what follows, as in another shell, once it is ready |
//! | `sh ignore-REASON` | only parses it: it needs `root`, an `account`, `machines` or `minutes` |
//! | `LANGUAGE FILE` | writes it to this file of the folder, for commands that follow |
//! | anything else | leaves it alone |
//!
//! `./test` runs some pages with fewer members than they show, and only parses the most expensive
//! ones. `./test --long` runs them all as they are written.
//!
//! Every verb and flag of `consortium` that a page names, in a block or in a sentence, exists.

use std::collections::BTreeSet;
use std::fmt::Write as _;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use consortium_testing::tiered;
use typing::{run, run_next_steps, run_page, text};

mod budgets;
mod typing;

const NAME: &str = "consortium";
const PROGRAM: &str = env!("CARGO_BIN_EXE_consortium");

/// Typed by the tests of `examples/counter`, whose program it is about.
const APPLICATION: &str = "docs/use/write-an-application.md";
/// Typed by the tests of `examples/accounts`.
const HANDLERS: &str = "docs/use/handlers.md";
/// Typed by the tests of `examples/engine`.
const ENGINE: &str = "docs/use/write-an-engine.md";

/// The pages whose subject is not the committee, with the number of members that they use.
const MEMBERS_USED: &[(&str, usize)] = &[
    ("docs/operate/archive.md", 1),
    ("docs/operate/checkpoints.md", 2),
    ("docs/operate/recover.md", 1),
    ("docs/reference/command-line.md", 1),
    ("docs/use/audiences.md", 2),
    ("docs/use/closing.md", 1),
    ("docs/use/deliver.md", 2),
    ("docs/use/http.md", 1),
    ("docs/use/postgres.md", 2),
    ("docs/use/proofs.md", 1),
    ("docs/use/python.md", 1),
    ("docs/use/write-a-client.md", 1),
];

/// The pages that are expensive to run, and whose features have system tests of their own.
const LONG_PAGES: &[&str] = &[
    "docs/application.md",
    "docs/operate/members.md",
    "docs/operate/quotas.md",
    "docs/use/confidential.md",
    "docs/use/desk.md",
    "docs/use/documents.md",
    "docs/use/partners.md",
    "docs/use/private-fields.md",
    "docs/use/sql.md",
];

/// Returns the page as the default run uses it, following [`LONG_PAGES`] and [`MEMBERS_USED`].
fn quick_version(path: &str, page: &str) -> String {
    if LONG_PAGES.contains(&path) {
        let page = page.replace("```sh stays\n", "```sh\n");
        return page.replace("```sh\n", "```sh ignore-minutes\n");
    }

    let Some(&(_, count)) = MEMBERS_USED.iter().find(|(listed, _)| *listed == path) else {
        return page.to_owned();
    };
    let names = ["alice", "bob", "carol", "dave"];
    let dev_with = |count: usize| {
        [
            format!("dev --members {count} "),
            format!("dev --names {} ", names[..count].join(",")),
        ]
    };
    let mut commands = dev_with(names.len()).into_iter().zip(dev_with(count));
    let found = commands.find(|(shown, _)| page.contains(shown));
    let (shown, smaller) = found.unwrap_or_else(|| panic!("{path} starts no four members"));
    page.replace(&shown, &smaller)
}

/// Declares a test for each page, and the list of all.
macro_rules! pages {
    ($($test:ident: $path:literal,)*) => {
        const PAGES: &[&str] = &["README.md", APPLICATION, HANDLERS, ENGINE, $($path),*];
        $(
            #[test]
            fn $test() {
                let text = read(Path::new($path));
                run_page($path, &tiered(quick_version($path, &text), text));
            }
        )*
    };
}

pages! {
    contents: "docs/SUMMARY.md",
    concepts: "docs/concepts.md",
    example: "docs/example.md",
    tutorial: "docs/tutorial.md",
    application: "docs/application.md",
    threat_model: "docs/threat-model.md",
    use_embed: "docs/use/embed.md",
    use_simulate: "docs/use/simulate.md",
    use_http: "docs/use/http.md",
    use_records: "docs/use/records.md",
    use_rulebook: "docs/use/rulebook.md",
    use_spaces: "docs/use/spaces.md",
    use_rules: "docs/use/rules.md",
    use_computed: "docs/use/computed.md",
    use_actions: "docs/use/actions.md",
    use_partners: "docs/use/partners.md",
    use_safeguards: "docs/use/safeguards.md",
    use_agreements: "docs/use/agreements.md",
    use_postgres: "docs/use/postgres.md",
    use_sql: "docs/use/sql.md",
    use_postgres_clusters: "docs/use/postgres-clusters.md",
    use_audiences: "docs/use/audiences.md",
    use_migrations: "docs/use/migrations.md",
    use_proofs: "docs/use/proofs.md",
    use_documents: "docs/use/documents.md",
    reference_documents: "docs/reference/documents.md",
    use_import: "docs/use/import.md",
    use_export: "docs/use/export.md",
    use_confidential: "docs/use/confidential.md",
    use_private_fields: "docs/use/private-fields.md",
    reference_private_fields: "docs/reference/private-fields.md",
    use_forgetting: "docs/use/forgetting.md",
    use_closing: "docs/use/closing.md",
    use_clients: "docs/use/clients.md",
    use_client: "docs/use/write-a-client.md",
    use_entries: "docs/use/entries.md",
    use_python: "docs/use/python.md",
    use_javascript: "docs/use/javascript.md",
    use_changes: "docs/use/changes.md",
    use_deliver: "docs/use/deliver.md",
    use_page: "docs/use/page.md",
    use_desk: "docs/use/desk.md",
    operate_desk: "docs/operate/desk.md",
    use_desk_page: "docs/use/desk-page.md",
    use_engines: "docs/use/choose-an-engine.md",
    operate_install: "docs/operate/install.md",
    operate_kubernetes: "docs/operate/kubernetes.md",
    operate_production: "docs/operate/production.md",
    operate_procedures: "docs/operate/procedures.md",
    operate_configure: "docs/operate/configure.md",
    operate_access: "docs/operate/access.md",
    operate_members: "docs/operate/members.md",
    operate_sql: "docs/operate/sql.md",
    operate_limits: "docs/operate/limits.md",
    operate_quotas: "docs/operate/quotas.md",
    operate_overlay: "docs/operate/overlay.md",
    operate_checkpoints: "docs/operate/checkpoints.md",
    operate_archive: "docs/operate/archive.md",
    operate_books: "docs/operate/books.md",
    operate_time_stamps: "docs/operate/time-stamps.md",
    operate_backup: "docs/operate/backup.md",
    operate_recover: "docs/operate/recover.md",
    operate_monitor: "docs/operate/monitor.md",
    operate_alerts: "docs/operate/alerts.md",
    operate_upgrade: "docs/operate/upgrade.md",
    operate_keys: "docs/operate/keys-and-ports.md",
    reference_command_line: "docs/reference/command-line.md",
    reference_formats: "docs/reference/formats.md",
    reference_ledger_operations: "docs/reference/ledger-operations.md",
    reference_archive: "docs/reference/archive.md",
    reference_records: "docs/reference/records.md",
    reference_records_state: "docs/reference/records-state.md",
    reference_records_queries: "docs/reference/records-queries.md",
    reference_closing: "docs/reference/closing.md",
    reference_rulebook: "docs/reference/rulebook.md",
    reference_rules: "docs/reference/rules.md",
    reference_confidential: "docs/reference/confidential.md",
    reference_key_access: "docs/reference/key-access.md",
    reference_tables: "docs/reference/tables.md",
    reference_glossary: "docs/reference/glossary.md",
    internals_protocol: "docs/internals/protocol.md",
    internals_figures: "docs/internals/figures.md",
    internals_decisions: "docs/internals/decisions.md",
    notes_application: "src/business/records/README.md",
    notes_records_formats: "src/business/records/FORMATS.md",
    notes_committee: "src/committee/README.md",
    notes_engines: "src/consensus/README.md",
    notes_honeybadger: "src/consensus/honeybadger/README.md",
    notes_gate: "src/consortium/gate/README.md",
    notes_fsm: "src/fsm/README.md",
    notes_overlays: "src/overlays/README.md",
    notes_plumtree: "src/overlays/plumtree/README.md",
    notes_sampling: "src/overlays/sampling/README.md",
    notes_swim: "src/overlays/swim/README.md",
    notes_node: "src/member/node/README.md",
    notes_bindings: "src/business/bindings/core/README.md",
    notes_postgres: "src/business/postgres/README.md",
    notes_simulator: "src/lab/sim/README.md",
    notes_business: "src/business/lab/simulator/README.md",
    notes_fuzzing: "fuzz/README.md",
    notes_campaigns: "examples/campaign/README.md",
    notes_formats: "src/consortium/FORMATS.md",
}

/// Runs the README's tour with the continuation that the checks of a release use.
#[test]
fn readme() {
    let pages = ["README.md", "deploy/checks/tour-postgres.md"].map(|path| read(Path::new(path)));
    run_page("README.md", &pages.concat());
}

#[test]
fn every_page_is_tested() {
    let outside = ["README.md", "fuzz/README.md", "examples/campaign/README.md"];
    let mut there = BTreeSet::from(outside.map(PathBuf::from));
    files(Path::new("docs"), "md", &mut there);
    files(Path::new("src"), "md", &mut there);
    there.retain(|page| !page.iter().any(|part| part == "tests"));
    let listed: BTreeSet<PathBuf> = PAGES.iter().map(PathBuf::from).collect();
    assert_eq!(there, listed, "pages that are there, and those listed here");
}

#[test]
fn what_dev_says_to_type_next_works() {
    let said = run_next_steps("kv");
    assert!(said.contains("{\"put\":"), "{said}");
}

#[test]
fn links_lead_somewhere() {
    let mut wrong = String::new();
    for page in PAGES.iter().chain(&["ARCHITECTURE.md", "CHANGELOG.md"]) {
        let text = read(Path::new(page));
        for link in text.split("](").skip(1) {
            let link = link.split(')').next().unwrap_or_default();
            if link.contains("://") || link.contains(char::is_whitespace) {
                continue;
            }
            let (path, anchor) = link.split_once('#').unwrap_or((link, ""));
            let folder = Path::new(page).parent().expect("a page is a file");
            let to = if path.is_empty() {
                PathBuf::from(page)
            } else {
                folder.join(path)
            };
            let is_there = root().join(&to).exists();
            if !is_there || !anchor.is_empty() && !anchors(&read(&to)).contains(anchor) {
                writeln!(wrong, "{page}: {link}").expect("text");
            }
        }
    }
    assert!(wrong.is_empty(), "these links lead nowhere:\n{wrong}");
}

#[test]
fn pages_that_the_source_names_are_there() {
    let mut sources = BTreeSet::new();
    for folder in ["src", "tests", "examples"] {
        files(Path::new(folder), "rs", &mut sources);
    }
    let mut wrong = String::new();
    for source in sources {
        for rest in read(&source).split("docs/").skip(1) {
            let is_name = |c: char| c.is_ascii_alphanumeric() || "-/.".contains(c);
            let name = rest.split(|c| !is_name(c)).next().unwrap_or_default();
            let name = name.split_inclusive(".md").next().unwrap_or_default();
            let page = root().join("docs").join(name);
            if name.ends_with(".md") && !page.exists() {
                writeln!(wrong, "{}: docs/{name}", source.display()).expect("text");
            }
        }
    }
    assert!(wrong.is_empty(), "these pages are not there:\n{wrong}");
}

#[test]
fn every_setting_has_its_place() {
    let page = read(Path::new("docs/operate/configure.md"));
    let printed = text(run(Command::new(PROGRAM).args(["config", "print"])));
    let keys = printed.lines().filter(|line| !line.starts_with('#'));
    let keys = keys.filter_map(|line| line.split([' ', ']']).next());
    let keys = keys.map(|key| key.trim_start_matches('['));
    let missing: Vec<&str> = keys
        .filter(|key| !key.is_empty() && !page.contains(&format!("`{key}`")))
        .collect();
    assert_eq!(missing, [""; 0], "settings that configure.md lacks");
}

#[test]
fn every_metric_has_its_place() {
    let page = root().join("docs/operate/monitor.md");
    let script = format!(
        "```sh stays\nconsortium dev --dir ledger\n```\n```sh\n\
         curl -s \"$(grep -om1 'http://[0-9.:]*' ledger/cluster.json)/metrics\" >metrics\n\
         for name in $(sed -n 's/^# HELP \\([a-z_]*\\) .*/\\1/p' metrics); do\n\
         grep -q \"`$name\" '{}' || {{ echo \"monitor.md lacks $name\" >&2; exit 1; }}\n\
         done\n```\n",
        page.display()
    )
    .replace("\"`$name", "\"\\`$name");
    run_page("metrics", &script);
}

/// What headings are called in links, as forges make it of them.
fn anchors(page: &str) -> BTreeSet<String> {
    let outside = page.split("```").step_by(2).collect::<String>();
    let headings = outside.lines().filter(|line| line.starts_with('#'));
    let anchor = |heading: &str| {
        let text = heading.trim_start_matches('#').trim().to_lowercase();
        let kept = text
            .chars()
            .filter(|c| c.is_alphanumeric() || " -_".contains(*c));
        kept.collect::<String>().replace(' ', "-")
    };
    headings.map(anchor).collect()
}

/// Adds the files below `folder` that end with `extension`.
fn files(folder: &Path, extension: &str, to: &mut BTreeSet<PathBuf>) {
    for entry in fs::read_dir(root().join(folder)).expect("a folder") {
        let path = folder.join(entry.expect("an entry").file_name());
        if root().join(&path).is_dir() {
            files(&path, extension, to);
        } else if path.extension().is_some_and(|there| there == extension) {
            to.insert(path);
        }
    }
}

fn root() -> &'static Path {
    Path::new(env!("CARGO_MANIFEST_DIR"))
}

fn read(path: &Path) -> String {
    let text = fs::read_to_string(root().join(path));
    text.unwrap_or_else(|error| panic!("{}: {error}", path.display()))
}
