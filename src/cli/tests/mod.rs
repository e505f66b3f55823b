//! The grammar, operations and exit codes, as tables.

mod evidence;
mod views;

use std::collections::BTreeSet;
use std::ffi::OsString;
use std::fs;

use consortium_admin::ports;
use consortium_application::kv::Operation;
use consortium_blocks::Parameters;
use consortium_engine_client::ClientError;

use crate::args::{self, Cli, Command};
use crate::commands::submit::line::operation_of_line;
use crate::engine::Command::{Get, Submit};
use crate::engine::Engine;
use crate::shared::founders;
use crate::shared::operations::operation_of;
use crate::shell::failure::{Exit, Failure};
use crate::shell::options::{Format, WaitFor};
use crate::shell::output::{pairs, table};

fn words(line: &str) -> Vec<OsString> {
    let words = std::iter::once("consortium").chain(line.split(' '));
    words.map(OsString::from).collect()
}

pub(crate) fn command() -> clap::Command {
    args::command::<Engine>()
}

pub(crate) fn parse(words: impl IntoIterator<Item = OsString>) -> Result<Cli<Engine>, clap::Error> {
    args::parse(words)
}

fn parsed(line: &str) -> Cli<Engine> {
    match parse(words(line)) {
        Ok(cli) => cli,
        Err(error) => panic!("{line}: {error}"),
    }
}

#[test]
fn the_grammar_is_sound() {
    command().debug_assert();
}

#[test]
fn options_may_come_before_or_after_arguments() {
    for line in [
        "-o json --api http://a get key",
        "get key -o json --api http://a",
        "get -o json key --api http://a",
        "--api http://a get -o json key",
    ] {
        let cli = parsed(line);
        assert_eq!(cli.common.output, Format::Json, "{line}");
        assert_eq!(cli.common.api, ["http://a"], "{line}");
        let Command::Own(Get(args)) = cli.command else {
            panic!("{line} is a get");
        };
        assert_eq!(args.key, "key", "{line}");
    }
    for line in [
        "submit --wait ordered put a b",
        "submit put a b --wait ordered",
    ] {
        let Command::Own(Submit(args)) = parsed(line).command else {
            panic!("{line} is a submit");
        };
        assert_eq!(args.wait, WaitFor::Ordered, "{line}");
        assert_eq!(args.words, ["put", "a", "b"], "{line}");
    }
}

#[test]
fn api_takes_several_addresses_but_no_other_argument() {
    for line in [
        "status --api http://a http://b",
        "status --api http://a,http://b",
        "--api http://a --api http://b status",
        "--api http://a http://b status",
    ] {
        assert_eq!(parsed(line).common.api, ["http://a", "http://b"], "{line}");
    }
    let cli = parsed("submit --api http://a put key http://value");
    assert_eq!(cli.common.api, ["http://a"]);
}

#[test]
fn invalid_arguments_are_usage_errors() {
    for line in [
        "nothing",
        "get",
        "block high",
        "dev --members 0",
        "submit --wait soon put a b",
        "bench --rate 5 --clients 5",
        "init --members 4 --founder a.json",
        "config",
        "init --members 4 --clients open",
        "init --members 4 --format 6",
        "dev --clients members",
    ] {
        let error = parse(words(line)).err().expect(line);
        assert!(error.use_stderr(), "{line}");
        assert_eq!(error.exit_code(), 2, "{line}");
    }
    assert!(!parse(words("--help")).err().expect("help").use_stderr());
}

#[cfg(not(feature = "simulator"))]
#[test]
fn a_command_that_was_not_built_names_its_feature() {
    let error = parse(words("simulate --seeds 3"))
        .err()
        .expect("it was not built");
    assert!(
        error
            .to_string()
            .contains("without the feature 'simulator'")
    );
}

#[test]
fn commands_accept_the_documented_options() {
    assert!(matches!(
        parsed("dev --members 7 --dir d --application kv --seconds 5 --tables redb").command,
        Command::Dev(args) if args.members == Some(7) && args.seconds == Some(5.0)
    ));
    #[cfg(feature = "lab")]
    assert!(matches!(
        parsed("bench --size 512 --mode R --batch-signature 1 --rate 100 --seconds 2").command,
        Command::Bench(args) if args.batch_signature == 1 && args.rate == Some(100.0)
    ));
    #[cfg(feature = "lab")]
    assert!(matches!(
        parsed("simulate --seeds 10 --first 3 --members 4 --steps 9 --faults x=1 --shrink").command,
        Command::Simulate(args) if args.seeds == Some(10) && args.shrink
    ));
    assert!(matches!(
        parsed("submit -").command,
        Command::Own(Submit(args)) if args.words == ["-"]
    ));
}

fn strings(words: &[&str]) -> Vec<String> {
    words.iter().map(|word| (*word).to_owned()).collect()
}

#[test]
fn operations_are_parsed_from_arguments_and_lines() {
    let put = Operation::Put {
        key: b"k",
        value: b"v w",
    };
    let put = put.to_bytes().expect("in bounds");
    assert_eq!(
        operation_of(&strings(&["put", "k", "v w"]), None, false, false).expect("a put"),
        put
    );
    let json = r#"{"put": {"key": "k", "value": "v w"}}"#;
    for line in ["put k v w", "put k v w\r", json] {
        let operation = operation_of_line(line, "kv").expect(line);
        assert_eq!(operation, Some(put.clone().into()), "{line}");
    }
    let absent = Operation::CompareAndSet {
        key: b"k",
        old: None,
        new: b"v",
    };
    let absent = absent.to_bytes().expect("in bounds");
    let words = strings(&["cas", "k", "v"]);
    assert_eq!(
        operation_of(&words, None, true, false).expect("a cas"),
        absent
    );
}

#[test]
fn an_invalid_operation_is_a_usage_error() {
    let cases: [&[&str]; 7] = [
        &[],
        &["put", "k"],
        &["put", "", "v"],
        &["del"],
        &["cas", "k", "v"],
        &["raw", "zz"],
        &["drop", "k"],
    ];
    for words in cases {
        let failure = operation_of(&strings(words), None, false, false).expect_err("no operation");
        assert_eq!(failure.exit, Exit::Usage, "{words:?}");
        assert!(!failure.next.to_string().is_empty(), "{words:?}");
    }
}

#[test]
fn exit_codes_tell_refused_late_and_false_apart() {
    let late = ClientError::TimedOut {
        after_ms: 5,
        last: "silence".into(),
    };
    let gone = ClientError::Unreachable {
        reason: "refused".into(),
    };
    let lie = ClientError::Unproved {
        reason: "no quorum".into(),
    };
    let cases = [
        (late, Exit::TimedOut, 3),
        (gone, Exit::Refused, 1),
        (lie, Exit::Violation, 4),
        (ClientError::Conflict, Exit::Refused, 1),
    ];
    for (error, want, code) in cases {
        let failure = Failure::from(error);
        assert_eq!((failure.exit, failure.exit as u8), (want, code));
        assert!(!failure.next.to_string().is_empty(), "{}", failure.what);
    }
}

#[test]
fn a_closed_output_ends_a_listing() {
    let closed = std::io::Error::from(std::io::ErrorKind::BrokenPipe);
    assert!(Failure::from(closed).is_output_closed);
    assert!(parsed("tail --follow").is_listing());
    assert!(!parsed("submit -").is_listing());
}

#[test]
fn tables_line_up() {
    let rows = vec![
        vec!["a".to_owned(), "bb".to_owned()],
        vec!["ccc".into(), "d".into()],
    ];
    assert_eq!(table(&["x", "y"], &rows), "X    Y\na    bb\nccc  d");
    assert_eq!(
        pairs(&[("a", "1".into()), ("long", String::new())]),
        "a     1\nlong"
    );
}

#[test]
fn ports_of_sibling_members_are_not_reused() {
    let place = tempfile::tempdir().expect("a folder");
    let mut theirs = BTreeSet::new();
    for name in ["alpha", "beta"] {
        let dir = place.path().join(name);
        founders::generate(&dir, name, "", None).expect("made");
        let settings = fs::read_to_string(dir.join("member.toml")).expect("is there");
        let addresses = settings.lines().filter(|line| line.starts_with("listen_"));
        theirs.extend(addresses.map(|line| {
            let port = line.trim_end_matches('"').rsplit(':').next();
            port.and_then(|port| port.parse::<u16>().ok())
                .expect("a port")
        }));
    }
    assert_eq!(theirs.len(), 4);
    assert_eq!(ports::of_siblings(&place.path().join("gamma")), theirs);
    let even: BTreeSet<u16> = (0..=u16::MAX).step_by(2).collect();
    let pairs = ports::free_pairs(3, &even).expect("there are others");
    let given: Vec<u16> = pairs
        .iter()
        .flat_map(|(p2p, api)| [p2p.port(), api.port()])
        .collect();
    assert_eq!(given.len(), 6);
    assert!(given.iter().all(|port| port % 2 == 1), "{given:?}");
}

#[test]
fn founders_cannot_share_an_address() {
    let place = tempfile::tempdir().expect("a folder");
    let found = |addresses: [&str; 2]| {
        let founders = ["alpha", "beta"].into_iter().zip(addresses);
        let founders = founders.map(|(name, address)| {
            let dir = place.path().join(format!("{name} at {address}"));
            founders::generate(&dir, name, address, None).expect("made")
        });
        consortium_procedures::founders::new_genesis(
            founders.collect(),
            "ledger",
            Parameters::default(),
        )
    };
    let refused = found(["a.example.org:7100", "a.example.org:7100"]).err();
    assert_eq!(
        refused.expect("refused").to_string(),
        "founder 'beta': its address a.example.org:7100 is already used by another founder"
    );
    assert!(found(["b.example.org:7100", "b.example.org:7101"]).is_ok());
}

#[test]
fn a_program_without_an_application_of_its_own_founds_ledgers_with_kv() {
    assert_eq!(parsed("dev").common.application, "kv");

    let help = parse(words("dev --help")).err().expect("help").to_string();
    assert!(help.contains("[default: kv]"), "{help}");
}
