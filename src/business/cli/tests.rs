//! Tests of the complete grammar, with the commands of the engine and of the business ledger.

use std::any::TypeId;
use std::collections::{BTreeMap, BTreeSet};
use std::ffi::OsString;
use std::fs;
use std::path::PathBuf;

use clap::{Arg, Command};
use consortium_cli::args::{self, Cli};
use consortium_cli::shell::failure::{ErrorName, Exit};
use consortium_cli::shell::output_files::is_output;
use consortium_datadir::config::{Config, VARIABLE_PREFIX};
use consortium_records::{Code, Who};

use crate::shared::Business;

fn command() -> Command {
    args::command::<Business>()
}

fn parse(words: impl IntoIterator<Item = OsString>) -> Result<Cli<Business>, clap::Error> {
    args::parse(words)
}

fn parsed(line: &str) -> Cli<Business> {
    let words = std::iter::once("consortium").chain(line.split(' '));
    parse(words.map(Into::into)).expect(line)
}

/// Returns the help or the error that the arguments in `line` produce.
fn said(line: &str) -> String {
    let words = std::iter::once("consortium").chain(line.split_whitespace());
    parse(words.map(Into::into)).err().expect(line).to_string()
}

#[test]
fn every_command_has_an_example() {
    for command in command().get_subcommands() {
        let name = command.get_name();
        assert!(command.get_after_help().is_some(), "{name} has no example");
    }
}

#[test]
fn the_grammar_is_sound() {
    command().debug_assert();
}

#[test]
fn a_rejection_by_records_is_named_after_its_code() {
    assert_eq!(
        ErrorName::of_result(Code::Denied as u16).to_string(),
        "denied"
    );
}

#[test]
fn only_a_listing_ends_when_its_output_is_closed() {
    for (line, is_listing) in [
        ("list", true),
        ("history k", true),
        ("tail --follow", true),
        ("event list --follow", true),
        ("history --prefix p/ --proof h.proof", false),
        ("event send deploy", false),
        ("get k", false),
        ("submit -", false),
        ("archive copy --follow", false),
    ] {
        assert_eq!(parsed(line).is_listing(), is_listing, "{line}");
    }
}

#[test]
fn the_help_fits_on_one_screen_and_names_the_complete_help() {
    for line in ["", "-h", "--help", "help"] {
        let help = said(line);
        assert!(help.lines().count() <= 24, "{help}");
        assert!(help.lines().all(|row| row.len() <= 100), "{help}");
        assert!(help.contains("`consortium help --all`"), "{help}");
        assert!(help.contains("\n  get, list, history, tail  "), "{help}");
        for rare in ["simulate", "overlays", "rejoin", "--client-cert"] {
            assert!(!help.contains(rare), "{rare}: {help}");
        }
    }
}

#[test]
fn all_changes_only_a_request_for_help() {
    assert_eq!(said("--help --all"), said("help --all"));
    assert_eq!(said("get --help --all"), said("get --help"));
    let error = said("get key --all");
    assert!(error.contains("unexpected argument '--all'"), "{error}");
}

#[test]
fn the_complete_help_lists_every_command_once_and_starts_with_dev() {
    let help = said("help --all");
    assert!(help.contains("--client-cert"), "{help}");
    assert!(help.contains("\n\nGetting started:\n  dev  "), "{help}");
    for subcommand in command().get_subcommands() {
        let start = format!("  {}  ", subcommand.get_name());
        let lines: Vec<_> = help
            .lines()
            .filter(|line| line.starts_with(&start))
            .collect();
        assert!(
            matches!(lines[..], [line] if line.len() <= 100),
            "{start}: {lines:?}"
        );
    }
}

#[test]
fn the_short_screens_show_only_commands_that_have_a_heading() {
    let help = crate::args::HELP;
    let listed = Vec::from_iter(help.groups.iter().flat_map(|(_, names)| *names));
    for name in help.tasks.iter().flat_map(|(names, _)| *names) {
        assert!(listed.contains(&name), "{name}");
    }

    assert!(!said("space --help").contains("\n  repair "));
    assert!(said("help space --all").contains("\n  repair "));
}

#[test]
fn an_option_without_effect_gets_a_note() {
    for (line, want) in [
        ("start --dir a --api http://b", &["--api"][..]),
        ("--api http://b start --dir a", &["--api"]),
        ("init --members 4 --dir a --out b", &["--out"]),
        ("init --founder a --out b", &[]),
        ("get k --dir a --api http://b", &["--dir"]),
        ("key rotate --dir a --name b", &["--name"]),
        ("submit --proof p --wait ordered put a b", &["--wait"]),
        ("submit --proof p --wait durable put a b", &[]),
        ("space remove a --vote --key b", &["--key"]),
        ("space create a --writers b --key b", &[]),
        (
            "verify --views --proof p --archive a",
            &["--proof", "--archive"],
        ),
        #[cfg(feature = "lab")]
        ("simulate --twins --members 7", &["--members"]),
        #[cfg(feature = "lab")]
        ("simulate --twins", &[]),
    ] {
        let notes = parsed(line).notes;
        let named: Vec<_> = notes
            .iter()
            .flat_map(|note| note.split(' ').nth(1))
            .collect();
        assert_eq!(named, want, "{line}");
    }
}

/// The options that name a directory, or a file that is never overwritten.
const NO_OUTPUTS: &str = "baseline ca client-cert client-key credentials desk-dir dir etcd \
        evidence file founder genesis headers-file pictures predecessor predecessor-dir program \
        rules secret-file timestamp-ca token-file value-file keys-file layout";

/// Adds the options of `command` that take a path and are in neither list to `unknown`.
fn collect_paths(top: &str, command: &Command, unknown: &mut Vec<String>) {
    let is_path = |arg: &&clap::Arg| arg.get_value_parser().type_id() == TypeId::of::<PathBuf>();
    let options = command.get_arguments().filter(is_path);
    for option in options.filter_map(clap::Arg::get_long) {
        if !is_output(top, option) && !NO_OUTPUTS.split(' ').any(|known| known == option) {
            unknown.push(format!("{top} --{option}"));
        }
    }

    for inner in command.get_subcommands() {
        collect_paths(top, inner, unknown);
    }
}

#[test]
fn every_path_is_known_as_an_input_or_an_output() {
    let mut others = Vec::new();
    for top in command().get_subcommands() {
        collect_paths(top.get_name(), top, &mut others);
    }

    others.sort();
    let advice = "add a new option to `is_output` or to `NO_OUTPUTS`";
    let exceptions = ["init --out", "restore --out", "verify --proof"];
    assert_eq!(others, exceptions, "{advice}");
}

#[test]
fn an_output_overwrites_nothing_that_the_command_uses() {
    let dir = tempfile::tempdir().expect("a directory");
    for (name, text) in [
        ("member.toml", "genesis = \"trusted\""),
        ("trusted", ""),
        ("identity.key", ""),
        ("operator.token", ""),
        ("list", r#"{"members": [{"token_file": "bob.token"}]}"#),
        ("old.proof", ""),
    ] {
        fs::write(dir.path().join(name), text).expect("written");
    }

    // `@` stands for the directory.
    let check = |line: &str| {
        let words = std::iter::once("consortium").chain(line.split(' '));
        let words = words.map(|word| word.replace('@', &dir.path().to_string_lossy()).into());
        let cli = parse(words).expect(line);
        cli.files.check(&cli.common)
    };

    for (line, victim) in [
        ("file get k --store s --out @/a --proof @/./a", "--out"),
        ("submit put k --value-file @/a --proof @/a", "--value-file"),
        ("--genesis @/a list --proof @/a", "--genesis"),
        ("disclose k --token-file @/a --proof @/a", "--token-file"),
        ("token sign --ca @/a --save-certificate @/a", "--ca"),
        ("get k --dir @ --proof @/trusted", "the ledger's file"),
        ("get k --dir @ --proof @/identity.key", "the ledger's file"),
        ("get k --dir @ --proof @/operator.token", "the ledger's"),
        ("get k --credentials @/list --proof @/bob.token", "the cred"),
        #[cfg(feature = "lab")]
        ("lab engines --csv @/a --svg @/a", "--csv"),
    ] {
        let failure = check(line).expect_err(line);
        assert_eq!(failure.exit, Exit::Usage, "{line}");
        let said = format!("would overwrite {victim}");
        assert!(failure.what.contains(&said), "{line}: {failure}");
    }

    let hyphen = check("file get k --out -").expect_err("a hyphen is no file");
    assert!(hyphen.what.contains("standard output"), "{hyphen}");

    for line in [
        "get k --dir @ --proof @/old.proof",
        "get k --dir @ --proof /dev/stdout",
        "submit put k --value-file - --proof ./-",
        "submit put k --value-file /dev/null --proof /dev/null",
        "verify --genesis @/a --proof @/a",
        "init --founder @/a --out @/new --genesis @/new",
    ] {
        check(line).expect(line);
    }
}

/// The options that mean the same in all commands and settings, although their help differs.
const SAME_MEANING: &str = "address application archive as at certified checkpoint-blocks \
        committee-engine dry-run everyone-below evidence field file follow founder genesis \
        group-engine hex id key locale members name observers one-in out overlay party pin \
        prefix proof read-archive rotation-blocks rows seconds seed store vote wait with";

/// Adds the help text of every option in `command` to the meanings of its variable.
fn collect_meanings(command: &Command, meanings: &mut BTreeMap<String, BTreeSet<String>>) {
    for arg in command.get_arguments().filter(|arg| !arg.is_positional()) {
        if arg.get_long() == Some("rewrite-erased") {
            assert_eq!(arg.get_env(), None);
            continue;
        }
        let name = arg.get_env().expect("every option has a variable");
        let texts = meanings.entry(name.to_string_lossy().into()).or_default();
        texts.insert(arg.get_help().unwrap_or_default().to_string());
    }
    for inner in command.get_subcommands() {
        collect_meanings(inner, meanings);
    }
}

#[test]
fn unrelated_options_and_settings_never_share_a_variable() {
    let variable =
        |name: &str| format!("{VARIABLE_PREFIX}{}", name.to_uppercase().replace('-', "_"));
    let settings = serde_json::to_value(Config::default()).expect("JSON");
    let settings = settings.as_object().expect("an object").keys();
    let others = settings
        .map(String::as_str)
        .chain(["home", "token", "keys_of_group"]);
    let others = others.map(|name| (variable(name), [format!("the setting {name}")].into()));
    let mut meanings = others.collect();
    collect_meanings(&command(), &mut meanings);
    let related: Vec<String> = SAME_MEANING.split(' ').map(variable).collect();
    meanings.retain(|name, texts| texts.len() > 1 && !related.contains(name));
    assert!(
        meanings.is_empty(),
        "add these options to `is_ambiguous` or to `SAME_MEANING`: {meanings:#?}"
    );
}

/// Returns the items that `option` reads from `text`, or `None` if it rejects them.
fn items(option: &Arg, text: &str) -> Option<String> {
    let list = Arg::new("list").value_delimiter(',');
    let command = Command::new("").arg(list.value_parser(option.get_value_parser().clone()));
    let found = command.try_get_matches_from(["", text]).ok()?;
    let texts = found.try_get_many::<String>("list");
    let names = found.try_get_many::<Who>("list");
    let pairs = found.try_get_many::<(String, String)>("list");
    let items = (
        texts.ok().flatten().map(Vec::from_iter),
        names.ok().flatten().map(Vec::from_iter),
        pairs.ok().flatten().map(Vec::from_iter),
    );
    Some(format!("{items:?}"))
}

#[test]
fn every_list_of_names_accepts_a_space_after_the_comma() {
    let mut commands = vec![command()];
    while let Some(command) = commands.pop() {
        commands.extend(command.get_subcommands().cloned());
        let options = command.get_arguments();
        for option in options.filter(|option| option.get_value_delimiter().is_some()) {
            for tight in ["alice,bob", "alice=a,bob=b"] {
                let spaced = items(option, &tight.replace(',', ", "));
                let id = option.get_id();
                assert_eq!(spaced, items(option, tight), "{command} {id}");
            }
        }
    }
}
