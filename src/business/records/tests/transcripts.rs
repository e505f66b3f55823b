//! Runs the scenarios in the directory `transcripts`, whose `README.md` describes their format.
//!
//! The files are read at run time, so adding or changing a scenario needs no compilation.

use std::path::Path;
use std::{env, fs};

use super::rulebooks::{ruled, terms};
use super::*;
use crate::unstable::{Measure, TOTALS, Total};

#[test]
fn transcripts_have_their_recorded_output() {
    let dir = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/transcripts");
    let entries = fs::read_dir(dir).expect("the directory of transcripts");
    let mut paths = BTreeSet::from_iter(entries.map(|entry| entry.expect("a file").path()));
    paths.retain(|path| !path.ends_with("README.md"));
    assert!(!paths.is_empty(), "there are no transcripts");
    let mut differences = Vec::new();
    for path in paths {
        println!("{}", path.display());
        let recorded = fs::read_to_string(&path).expect("a text file");
        let actual = replay(&recorded);
        if env::var_os("REWRITE").is_some_and(|value| value == "1") {
            fs::write(&path, actual).expect("a writable file");
        } else if let Some(difference) = first_difference(&recorded, &actual) {
            differences.push(format!("{}:{difference}", path.display()));
        }
    }
    assert!(differences.is_empty(), "{}", differences.join("\n"));
}

#[test]
fn wrong_missing_and_surplus_output_is_reported_with_its_line() {
    for (output, expected) in [
        ("absent\n", None),
        ("done\n", Some("2: expected `done`, but got `absent`")),
        ("", Some("2: expected ``, but got `absent`")),
        ("absent\ndone\n", Some("3: expected `done`, but got ``")),
    ] {
        let text = format!("> alice: get a\n{output}");
        assert_eq!(first_difference(&text, &replay(&text)).as_deref(), expected);
    }
}

fn first_difference(recorded: &str, actual: &str) -> Option<String> {
    let (mut recorded, mut actual) = (recorded.lines(), actual.lines());
    let pairs = (1..).map(|number| (number, recorded.next(), actual.next()));
    let mut pairs = pairs.take_while(|(_, one, other)| one.or(*other).is_some());
    let (number, recorded, actual) = pairs.find(|(_, one, other)| one != other)?;
    let (recorded, actual) = (recorded.unwrap_or_default(), actual.unwrap_or_default());
    Some(format!(
        "{number}: expected `{recorded}`, but got `{actual}`"
    ))
}

/// Runs the commands in `transcript` on a new ledger, and returns it with their actual output.
fn replay(transcript: &str) -> String {
    let mut scenario = Scenario {
        ledger: Ledger::of(consortium_blocks::GENESIS_VERSION, Records::new()),
        variables: NAMED
            .map(|who| (format!("<{who}>"), key_of(who).to_string()))
            .into(),
        totals: BTreeMap::new(),
        contents: BTreeMap::new(),
    };
    let (mut lines, mut replayed) = (transcript.lines().peekable(), Vec::new());
    while let Some(line) = lines.next() {
        if let Some(command) = line.strip_prefix("> ") {
            let mut command = command.to_owned();
            replayed.push(line.to_owned());
            while let Some(more) = lines.next_if(|it| it.starts_with([' ', '+'])) {
                command.extend(["\n", more]);
                replayed.push(more.to_owned());
            }
            // If the command panics, this is the last line of the test's output.
            println!("{line}");
            replayed.extend(scenario.run_with_variables(command));
        } else if line.is_empty() || line.starts_with('#') {
            replayed.push(line.to_owned());
        }
    }
    replayed.join("\n") + "\n"
}

struct Scenario {
    ledger: Ledger,
    /// The names that stand for public keys and for the ids of agreements, with their hex digits.
    variables: Vec<(String, String)>,
    totals: BTreeMap<String, Total>,
    /// The names that stand for the digest of each prefix's first request, with their hex digits.
    contents: BTreeMap<String, String>,
}

impl Scenario {
    fn run_with_variables(&mut self, mut command: String) -> Vec<String> {
        for (name, digits) in &self.variables {
            command = command.replace(name, digits);
        }
        for closing in self.ledger.ask(Query::Closings(Range::of(""))).closings {
            let name = format!("<content-{}>", closing.prefix.escape_ascii());
            command = command.replace(&name, &closing.content.unwrap_or_default().to_string());
        }
        for request in self.ledger.source().requests() {
            let name = format!("<contents-{}>", request.prefix.escape_ascii());
            let digits = request.contents().unwrap_or_default().to_string();
            self.contents.entry(name).or_insert(digits);
        }
        for (name, digits) in &self.contents {
            command = command.replace(name, digits);
        }
        let mut output = self.run(&command);
        for line in &mut output {
            for (name, digits) in &self.variables {
                *line = line.replace(digits, name);
            }
        }
        output
    }

    fn run(&mut self, command: &str) -> Vec<String> {
        let ledger = &mut self.ledger;
        match first_word(command) {
            (signer, _) if signer.ends_with(':') => return self.block(command),
            ("query", rest) => return self.query(rest),
            ("access", rest) => return self.access(&operation(rest)),
            ("total", rest) => self.define_total(rest),
            ("rulebook", rest) => return vec![self.rulebook(rest)],
            ("usage", account) => {
                let all = ledger.records.limits.0.map(|(resource, _)| {
                    format!("{}={}", resource.name(), ledger.used(resource, account))
                });
                return vec![all.join(" ")];
            }
            ("limits", rest) => {
                let [keys, stored, spaces] = serde_json::from_str(rest).expect("three limits");
                ledger.records.limits = Limits::new(keys, stored, spaces);
            }
            ("reach", rest) => {
                return vec![format!("{:?}", ledger.records.reach(&operation(rest)))];
            }
            ("client", rest) => {
                let (name, limit) = first_word(rest);
                let (member, client) = name.split_once('/').expect("MEMBER/CLIENT");
                let limit = serde_json::from_str(limit).expect("a list of prefixes");
                let own = ledger.limits.entry(member.into()).or_default();
                own.insert(client.into(), limit);
            }
            ("format", number) => ledger.format = number.parse().expect("a format"),
            ("members", names) => ledger.members = names.split(' ').map(Arc::from).collect(),
            ("succeed", "") => {
                let mut entries = ledger.records.entries().map(Ok);
                ledger.records.load(&mut entries, 0).expect("the rows load");
            }
            ("revoke", who) => ledger.revoked(who),
            ("restart", "") => *ledger = ledger.reloaded(),
            ("wait", seconds) => {
                ledger.time_us += SECOND * seconds.parse::<u64>().expect("seconds");
                ledger.block(&[]);
            }
            _ => panic!("unknown command: {command}"),
        }
        Vec::new()
    }

    fn define_total(&mut self, text: &str) {
        let (name, definition) = first_word(text);
        let definition: Value = definition.parse().expect("valid JSON");
        let text_of = |name: &str| definition[name].as_str().map(str::to_owned);
        let condition = serde_json::from_value(definition["where"].clone()).expect("a pair");

        let measure = match (text_of("by"), text_of("sum")) {
            (None, _) => Measure::Highest,
            (Some(reference), _) if definition["writes"] == true => Measure::Writes { reference },
            (Some(reference), None) => Measure::Count {
                reference,
                condition,
            },
            (Some(reference), Some(field)) => Measure::Sum {
                reference,
                field,
                places: definition["places"].as_u64().unwrap_or(0) as u8,
                condition,
            },
        };
        let source = text_of("source").expect("a source").into();
        let total = Total { source, measure };

        let id = total.key_prefix().replace(TOTALS, "").replace(',', "");
        self.variables.push((format!("<{name}>"), id));
        self.totals.insert(name.to_owned(), total);
    }

    fn rulebook(&mut self, text: &str) -> String {
        #[derive(serde::Deserialize)]
        struct Rulebook {
            spaces: BTreeMap<String, Vec<String>>,
            totals: Vec<String>,
        }
        let rulebook: Rulebook = serde_json::from_str(text).expect("spaces and totals");

        let mut spaces = Vec::new();
        for (prefix, rules) in rulebook.spaces {
            let mut space = terms("", "alice", &["alice", "bob"]);
            space.prefix = prefix.into();
            if !rules.is_empty() {
                space = ruled(space, &Vec::from_iter(rules.iter().map(String::as_str)));
            }
            spaces.push(space);
        }
        let totals = rulebook.totals.iter().map(|name| self.totals[name].clone());
        self.ledger.declare_totals(&spaces, totals.collect())
    }

    fn block(&mut self, command: &str) -> Vec<String> {
        let operations = Vec::from_iter(command.split("\n+ ").map(|line| {
            let (who, text) = line.split_once(": ").expect("SIGNER: OPERATION");
            (who, operation(text))
        }));
        let outcomes = self.ledger.block(&operations);
        // This checks that a member that restarts now derives the same state from the rows.
        self.ledger.reloaded();
        let mut output = Vec::new();
        for ((_, operation), outcome) in operations.iter().zip(outcomes) {
            let text = match str::from_utf8(&outcome.bytes) {
                Ok(text) if Operation::has_update_tag(operation) => text.replace('\x1e', "|"),
                Ok(text) if !text.contains(char::is_control) => text.to_owned(),
                Ok(_) | Err(_) => format!("0x{}", hex::encode(&outcome.bytes)),
            };
            if let (Ok(Operation::Propose(_)), 0) = (Operation::from_bytes(operation), outcome.code)
            {
                let others = NAMED.len() + self.totals.len();
                let name = format!("<agreement-{}>", self.variables.len() - others + 1);
                self.variables.push((name, text.clone()));
            }
            let code = word(&outcome);
            output.push(format!("{code} {text}").trim_end().to_owned());
        }
        output
    }

    fn query(&self, text: &str) -> Vec<String> {
        let (text, fields) = text.split_once(" | ").expect("QUERY | FIELDS");
        let (name, parameters) = first_word(text);
        let parameters = parameters.split_whitespace().map(|pair| {
            let (name, value) = pair.split_once('=').expect("NAME=VALUE");
            (name.to_owned(), value.to_owned())
        });
        let query = Query::from_parameters(name, parameters.collect()).expect("a valid query");
        if let Err(error) = (self.ledger.records).query(&query.to_bytes().expect("in bounds")) {
            return vec![error.to_string()];
        }
        let page = self.ledger.ask(query.clone()).to_json(&query);
        let items = page.values().flat_map(|value| {
            value
                .as_array()
                .map_or(std::slice::from_ref(value), Vec::as_slice)
        });
        let lines = items.filter(|item| item.is_object()).map(|item| {
            let fields = fields.split_whitespace();
            let found = fields.filter_map(|it| Some((it, item.pointer(&format!("/{it}"))?)));
            let found = Vec::from_iter(found.map(|(name, value)| format!("{name}={value}")));
            assert!(!found.is_empty(), "{item} has none of these fields");
            found.join(" ")
        });
        lines.collect()
    }

    fn access(&self, operation: &[u8]) -> Vec<String> {
        let records = &self.ledger.records;
        let access = records.key_access(operation).expect("a declared operation");
        let revealed = records.reader().revealed_by_writes(&access.writes);
        let all = [
            ("reads", access.reads),
            ("writes", access.writes),
            ("later reads", access.later_reads),
            ("reveals", revealed),
        ];
        let lines = all.iter().flat_map(|(name, keys)| {
            keys.iter()
                .map(move |key| format!("{name} \"{}\"", key.escape_ascii()))
        });
        lines.collect()
    }
}

fn first_word(text: &str) -> (&str, &str) {
    text.split_once(' ').unwrap_or((text, ""))
}

/// Encodes `put KEY VALUE`, `get KEY`, `del KEY`, or an operation's name and its fields in JSON.
fn operation(text: &str) -> Vec<u8> {
    let (name, rest) = first_word(text);
    let fields = match (name, first_word(rest)) {
        _ if rest.starts_with('{') => rest.parse().expect("valid JSON"),
        ("put", (key, value)) => json!({"key": key, "value": value}),
        _ => json!({"key": rest}),
    };
    bytes(&json!({ name: fields }))
}
