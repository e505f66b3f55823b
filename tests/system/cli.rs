//! The built program from outside: verbs, exit codes, strict outputs, and a whole `dev`.
//!
//! Source: `docs/reference/command-line.md`. In: words. Out: standard output, standard error, exit
//! codes. Holds: no test sleeps; a ledger that is started here ends here.
//! Elsewhere: the grammar's tables (`cli::tests`).

use crate::support::{Dev, Place, code, err, out, signal};
use std::fs;
use std::process::Output;

use serde_json::Value;

fn json(output: &Output) -> Value {
    let text = out(output);
    serde_json::from_str(text).unwrap_or_else(|error| panic!("{error}: {text}{}", err(output)))
}

#[test]
fn version_names_the_commit_on_standard_error_only() {
    let place = Place::new();
    let output = place.run("--version");
    assert_eq!(code(&output), 0);
    let version = env!("CARGO_PKG_VERSION");
    assert_eq!(out(&output), format!("consortium {version}\n"));
    assert_eq!(err(&output), format!("commit {}\n", env!("SOURCE_COMMIT")));
}

#[test]
fn help_completions_and_manual_come_from_the_grammar() {
    let place = Place::new();
    for words in ["--help", "submit --help", "completions bash", "man"] {
        let output = place.run(words);
        assert_eq!(code(&output), 0, "{words:?}");
        assert!(out(&output).contains("consortium"), "{words:?}");
        assert!(output.stderr.is_empty(), "{words:?}");
    }
    assert!(out(&place.run("submit --help")).contains("consortium submit put"));
    assert!(out(&place.run("man dev")).contains("consortium\\-dev"));
}

#[test]
fn variables_that_are_set_to_nothing_are_not_set() {
    let place = Place::new();
    for words in [
        &["engines"][..],
        &["init", "--members", "1", "--dir", "ledger"],
    ] {
        let help = place.done(&[words[0], "--help"]);
        let named = help.split(|c: char| !(c.is_ascii_uppercase() || c == '_'));
        let named = named.filter(|name| name.starts_with("CONSORTIUM_"));
        let empty: Vec<_> = named.map(|name| (name, "")).collect();
        assert!(empty.contains(&("CONSORTIUM_API", "")), "{help}");
        let output = place.program(words).envs(empty).output();
        let output = output.expect("the program runs");
        assert_eq!(code(&output), 0, "{words:?}: {}", err(&output));
    }
}

#[test]
fn wrong_usage_is_2_and_says_what_to_type() {
    let place = Place::new();
    let cases = [
        "nothing",
        "archive kept",
        "restore --archive kept",
        "get",
        "status",
        "submit --api http://127.0.0.1:1 drop k",
        "start",
        "verify",
        "get key --api ftp://x",
    ];
    for words in cases {
        let output = place.run(words);
        assert_eq!(code(&output), 2, "{words:?}: {}", err(&output));
        assert!(output.stdout.is_empty(), "{words:?}");
        assert!(!output.stderr.is_empty(), "{words:?}");
    }
}

#[test]
fn json_output_adds_one_line_with_the_name_of_the_error() {
    let place = Place::new();
    for (line, option, name) in [
        ("ping", "-o json", "needs_member_dir"),
        ("archive kept --dir nowhere", "-o json", "file_not_found"),
        ("nothing", "-o json", "invalid_arguments"),
        ("status --nothing", "-ojson", "invalid_arguments"),
        ("status --timeout x", "--output=json", "invalid_arguments"),
    ] {
        let [plain, named] = [line, &format!("{line} {option}")].map(|line| {
            let mut command = place.program(line);
            command
                .env_remove("CONSORTIUM_JSON_ERRORS")
                .output()
                .expect("the program runs")
        });
        assert_eq!(code(&named), code(&plain), "{line}");
        assert!(named.stdout.is_empty(), "{line}");

        let added = named.stderr.strip_prefix(&plain.stderr[..]).expect(line);
        let added: Value = serde_json::from_slice(added).expect("one JSON object");
        assert_eq!(added["error"]["name"], name, "{line}");
        let message = added["error"]["message"].as_str().expect("a message");
        assert!(
            err(&plain).starts_with(&format!("error: {message}\n")),
            "{line}"
        );
    }
}

#[test]
fn what_is_not_there_is_1() {
    let place = Place::new();
    let cases = [
        "get key --api http://127.0.0.1:1 --timeout 2",
        "status --api http://127.0.0.1:1",
        "start --dir nowhere",
        "verify --genesis nothing.json --proof x",
        #[cfg(feature = "lab")]
        "bench --mode U",
        "archive kept --dir nowhere",
    ];
    for words in cases {
        let output = place.run(words);
        assert_eq!(code(&output), 1, "{words:?}: {}", err(&output));
        assert!(
            err(&output).contains("next:"),
            "{words:?}: {}",
            err(&output)
        );
    }
}

#[test]
fn the_folder_of_a_whole_ledger_is_called_that_in_words_that_can_be_typed() {
    let place = Place::new();
    let made = place.run(&["init", "--members", "1", "--dir", "my ledger"]);
    let first = "--dir 'my ledger/member-0'";
    assert!(err(&made).contains(first), "{}", err(&made));
    for words in [
        &["start"][..],
        &["config", "check"],
        &["verify", "--genesis", "my ledger/genesis.json"],
    ] {
        let refused = place.run(&[words, &["--dir", "my ledger"]].concat());
        let told = err(&refused);
        assert_eq!(code(&refused), 2, "{words:?}: {told}");
        assert!(
            told.contains("a whole ledger") && told.contains(first),
            "{told}"
        );
    }
}

#[test]
fn a_founder_file_reads_the_same_however_it_was_saved() {
    let place = Place::new();
    let made = place.run("key generate --dir alpha");
    let text = out(&made).to_owned();
    let wide: Vec<u8> = text.encode_utf16().flat_map(u16::to_le_bytes).collect();
    let forms = [
        text.clone().into_bytes(),
        [b"\xef\xbb\xbf", text.as_bytes()].concat(),
        [&[0xff, 0xfe], &wide[..]].concat(),
        text.replace('\n', "\r\n").into_bytes(),
        text.replace('\n', "\r").into_bytes(),
    ];
    for (number, bytes) in forms.into_iter().enumerate() {
        place.write("alpha.json", bytes);
        let to = format!("genesis-{number}.json");
        let words = [
            "init",
            "--founder",
            "alpha.json",
            "-o",
            "json",
            "--out",
            &to,
        ];
        let joined = place.run(&words);
        assert_eq!(
            json(&joined)["members"][0]["name"],
            "alpha",
            "form {number}"
        );
    }
    for (bytes, said) in [
        (String::new(), "it is empty"),
        (
            text.replace("\"alpha\"", "null"),
            "line 2 column 14: \"name\": null",
        ),
    ] {
        place.write("alpha.json", bytes);
        let refused = place.run("init --founder alpha.json");
        assert_eq!(code(&refused), 1);
        assert!(err(&refused).contains(said), "{}", err(&refused));
    }
}

#[test]
fn status_lists_those_that_do_not_answer() {
    let place = Place::new();
    let urls = ["http://127.0.0.1:1", "http://127.0.0.1:2"];
    let output = place.run(&["status", "-o", "json", "--api", urls[0], urls[1]]);
    let report = json(&output);
    let members = report["members"].as_array().expect("a list");
    assert_eq!(members.len(), 2);
    assert!(members.iter().all(|member| member["reachable"] == false));
}

#[test]
fn founders_make_keys_apart_and_join_their_public_files() {
    let place = Place::new();
    let mut files = Vec::new();
    for name in ["alpha", "beta", "gamma", "delta"] {
        let output = place.run(&format!("key generate --dir {name}"));
        assert_eq!(code(&output), 0, "{}", err(&output));
        let founder = json(&output);
        assert_eq!(founder["name"], name);
        let secret = fs::read_to_string(place.path(name).join("identity.key"));
        let secret = secret.expect("the key is there");
        let digits = secret.split_whitespace().last().expect("a secret");
        assert!(!out(&output).contains(digits), "no secret is printed");
        let file = format!("{name}.json");
        place.write(&file, &output.stdout);
        files.push(file);
        let shown = place.run(&format!("key show --dir {name}"));
        assert_eq!(json(&shown)["identity"], founder["identity"]);
        let again = place.run(&format!("key generate --dir {name}"));
        assert_eq!(code(&again), 0, "{}", err(&again));
        assert_eq!(json(&again)["identity"], founder["identity"], "made once");
    }
    let mut words = vec!["init", "-o", "json", "--founder"];
    words.extend(files.iter().map(String::as_str));
    let made = place.run(&words);
    assert_eq!(code(&made), 0, "{}", err(&made));
    assert_eq!(json(&made)["members"].as_array().expect("a list").len(), 4);
    assert_eq!(
        code(&place.run(&words)),
        1,
        "a genesis document is made once"
    );
}

#[test]
fn a_test_ledger_has_folders_that_check_out() {
    let place = Place::new();
    let made = place.run("init --members 4 --dir ledger -o json");
    assert_eq!(code(&made), 0, "{}", err(&made));
    let chain = json(&made)["chain"].clone();
    for number in 0..4 {
        let dir = format!("ledger/member-{number}");
        // What is judged here are the folders; how fast the disk is at present is not.
        let settings = place.path(&dir).join("member.toml");
        let text = fs::read_to_string(&settings).expect("settings");
        let calm = text
            .replace("_first_ms = 2000", "_first_ms = 60000")
            .replace("_least_ms = 300", "_least_ms = 60000");
        assert_ne!(calm, text, "it has the usual timeouts");
        fs::write(&settings, calm).expect("written");
        let checked = place.run(&format!("config check --dir {dir} -o json"));
        assert_eq!(json(&checked)["chain"], chain);
    }
    let key = place.path("ledger/member-0/consensus.key");
    let secret = fs::read(&key).expect("is there");
    fs::write(&key, "of another program").expect("ours");
    let refused = place.run("config check --dir ledger/member-0");
    assert_eq!(code(&refused), 1);
    assert!(err(&refused).contains("consensus.key is not a valid key file"));
    fs::write(&key, secret).expect("ours");
    let printed = place.run("config print");
    assert!(out(&printed).contains("listen_api"));
    place.write("ledger/member-0/member.toml", "colour = 1\n");
    let refused = place.run("config check --dir ledger/member-0");
    assert_eq!(code(&refused), 1);
    assert!(err(&refused).contains("colour"), "{}", err(&refused));
}

#[test]
fn a_proof_file_that_is_none_is_4_and_named() {
    let place = Place::new();
    place.run("init --members 1 --dir ledger");
    let genesis = "ledger/genesis.json";
    for text in [
        "",
        "{}",
        "{\"proof\": \"consortium transaction 1\"}",
        "\u{0}",
    ] {
        place.write("x.proof", text);
        let line = format!("verify --genesis {genesis} --proof x.proof -o json");
        let output = place.run(&line);
        assert_eq!(code(&output), 4, "{text:?}: {}", err(&output));
        let report = json(&output);
        assert_eq!(report["ok"], false);
        assert_eq!(report["faults"][0]["file"], "x.proof");
    }
}

#[test]
fn a_closed_output_does_not_change_the_exit_code() {
    let place = Place::new();
    place.run("init --members 1 --dir ledger");
    place.write("x.proof", "{}");

    for (line, expected) in [
        ("verify --genesis ledger/genesis.json --proof x.proof", 4),
        ("completions bash", 0),
    ] {
        let (reader, writer) = std::io::pipe().expect("a pipe");
        drop(reader);
        let mut command = place.program(line);
        command.stdout(writer.try_clone().expect("a second handle"));
        let status = command.stderr(writer).status().expect("it runs");
        assert_eq!(status.code(), Some(expected), "{line}");
    }
}

#[test]
fn a_write_is_not_sent_if_its_proof_has_no_directory() {
    let place = Place::new();
    let line = "submit --proof missing/x.proof put k v";
    let output = place.run(line);
    assert_eq!(code(&output), 1);
    let said = err(&output);
    assert!(said.contains("not a directory, so nothing was"), "{said}");
}

#[test]
fn the_registries_are_listed_and_dev_takes_what_fits_its_place() {
    let place = Place::new();
    let named = |verb: &str, name: &str| {
        let listed = json(&place.run(&[verb, "-o", "json"]));
        let plugs = listed[verb].as_array().expect("a list").clone();
        let found = plugs.into_iter().find(|plug| plug["name"] == name);
        found.unwrap_or_else(|| panic!("{verb} lacks {name}"))
    };
    let certified = named("engines", "certified");
    assert_eq!(certified["roles"], serde_json::json!(["group"]));
    assert_eq!(certified["finality"], "certificate");
    let ordering = named("engines", "mod-smart");
    assert_eq!(ordering["roles"], serde_json::json!(["committee"]));
    for (verb, name) in [("overlays", "full-gossip"), ("applications", "kv")] {
        assert!(
            !named(verb, name)["about"]
                .as_str()
                .expect("text")
                .is_empty()
        );
    }
    let cases = [
        ("--committee-engine", "certified", "mod-smart"),
        ("--group-engine", "mod-smart", "certified"),
        ("--group-engine", "nothing", "certified"),
        ("--overlay", "nothing", "full-gossip"),
        ("--application", "nothing", "kv"),
    ];
    for (flag, given, known) in cases {
        let refused = place.run(&["dev", "--dir", "none", flag, given]);
        assert_eq!(code(&refused), 2, "{flag} {given}");
        let talk = err(&refused);
        assert!(talk.contains(given) && talk.contains(known), "{talk}");
        assert!(!place.path("none").exists(), "nothing is made");
    }
}

/// Lines end with line feeds, carriage returns, or both; a comment hides none of those behind it.
fn lists_of_any_system_are_submitted(place: &Place) {
    for (file, end) in [("feeds", "\n"), ("returns", "\r"), ("both", "\r\n")] {
        let lines = ["# orders", &format!("put {file} paid")].join(end);
        place.feed("--dir ledger submit -", &lines);
        assert_eq!(
            out(&place.run(&format!("get {file} --dir ledger"))),
            "paid\n"
        );
    }
}

/// Checks that every line is submitted although the output is closed, as in `submit - | head`.
fn a_list_is_submitted_despite_a_closed_output(place: &Place) {
    // With an id, a line waits for the result of the previous one if both name the same key.
    let lines = Vec::from_iter((1..=5).map(|number| format!("put unread {number}")));
    place.write("unread", lines.join("\n"));
    let given = fs::File::open(place.path("unread")).expect("is there");
    let (reader, writer) = std::io::pipe().expect("a pipe");
    drop(reader);

    let mut submit = place.program("--dir ledger submit --id unread -");
    let status = submit.stdin(given).stdout(writer).status();
    assert!(status.expect("it runs").success());

    let listed = place.run("history unread --dir ledger -o csv");
    let rows = out(&listed).lines().skip(1).count();
    assert_eq!(rows, lines.len(), "{}", err(&listed));
}

#[test]
fn a_ledger_takes_proves_and_tells_what_was_put() {
    let place = &Place::new();
    let _dev = Dev::start(place, "--members 4 --observers 1 --seconds 900");
    let ask = |line: &str| place.run(&format!("--dir ledger -o json {line}"));
    let put = ask("submit --id one --proof put.proof put key value");
    assert_eq!(code(&put), 0, "{}", err(&put));
    assert_eq!(json(&put)["persistence"], "durable");
    let again = ask("submit --id one put key value");
    for field in ["sequence", "height", "index"] {
        assert_eq!(json(&again)[field], json(&put)[field], "executed once");
    }
    assert_eq!(code(&ask("submit --id one put key other")), 1);
    assert_eq!(out(&place.run("get key --dir ledger")), "value\n");
    let got = ask("get key --certified --proof get.proof");
    assert_eq!(json(&got)["certified"], true);
    let absent = ask("get none --certified");
    assert_eq!(code(&absent), 1);
    assert_eq!(json(&absent)["value"], Value::Null);
    for file in ["put.proof", "get.proof"] {
        place.done(&format!(
            "verify --genesis ledger/genesis.json --proof {file}"
        ));
    }
    let tail = ask("tail --from 0");
    let first = out(&tail);
    let first: Value = serde_json::from_str(first.lines().next().expect("a line")).expect("JSON");
    assert_eq!(first["sequence"], 0);
    assert_eq!(first["client_sequence"], json(&put)["sequence"]);
    lists_of_any_system_are_submitted(place);
    let later = ask("tail --from 99");
    let note = "sequence number 99 does not exist yet. Add --follow to wait for it";
    assert!(later.stdout.is_empty() && err(&later).contains(note));
    let height = json(&put)["height"].to_string();
    assert_eq!(
        json(&ask(&format!("block {height}")))["kind"],
        "transactions"
    );
    let status = json(&ask("status"));
    assert_eq!(
        (&status["quorum"], &status["faults_tolerated"]),
        (&3.into(), &1.into())
    );
    a_list_is_submitted_despite_a_closed_output(place);
    an_observer_answers_figures_are_counted_and_an_ended_member_has_no_process(place);
}

#[test]
#[cfg(feature = "lab")]
fn bench_makes_concurrent_transfers_without_a_conflict() {
    let place = Place::new();
    let members = consortium_testing::members();
    let line = format!("bench --transfers --members {members} --seconds 0.2 -o json");
    let report = json(&place.run(&line));

    let number = |place| report.pointer(place).and_then(Value::as_f64).expect(place);
    for none in [
        "/lost",
        "/failed",
        "/transfers/failed",
        "/transfers/conflicts",
    ] {
        assert_eq!(number(none), 0.0, "{report}");
    }
    assert!(number("/transfers/ratio") > 0.0, "{report}");
}

#[test]
#[cfg(feature = "lab")]
#[ignore = "long: it measures further variations"]
fn bench_fills_delays_floods_and_compares_with_an_earlier_program() {
    use std::os::unix::fs::PermissionsExt;
    let place = Place::new();
    // Like the previous release, this program creates format 6 and starts members of no other.
    let (program, earlier) = (env!("CARGO_BIN_EXE_consortium"), place.path("earlier"));
    let script = format!(
        "#!/bin/sh\nfor dir; do :; done\n\
         [ $1 != init ] || {{ shift; exec '{program}' dev --no-start --format 6 \"$@\"; }}\n\
         grep -q format-6/ \"$dir/genesis.json\" && exec '{program}' \"$@\"\n"
    );
    fs::write(&earlier, script).expect("written");
    fs::set_permissions(&earlier, fs::Permissions::from_mode(0o700)).expect("it is ours");
    let line = "bench --application records --members 2 --seconds 0.2 --clients 1 --fill 200 \
                --round-trip-ms 4 --flood 2 -o json --baseline";
    let mut words: Vec<&str> = line.split(' ').collect();
    words.push(earlier.to_str().expect("UTF-8"));
    let ours = json(&place.run(&words));
    for report in [&ours, &ours["baseline"]] {
        let number = |place| report.pointer(place).and_then(Value::as_f64).expect(place);
        for none in ["/lost", "/duplicated", "/failed", "/flooded/failed"] {
            assert_eq!(number(none), 0.0, "{report}");
        }
        assert_eq!(
            (number("/fill_keys"), &report["keys"]),
            (200.0, &"random".into())
        );
        assert!(number("/flooded/committed") > 0.0, "{report}");
        assert!(number("/flooded/flood_per_second") > 0.0, "{report}");
        // The relays never deliver early, however fast the members are.
        assert!(number("/delay/p50_round_trips") >= 1.0, "{report}");
        assert!(number("/delay/p50_message_delays") >= 2.0, "{report}");
    }
    assert!(ours["baseline"]["ratios"]["latency_p50"].is_f64(), "{ours}");

    let other = place.run("bench --baseline /usr/bin/true");
    assert_eq!((code(&other), out(&other)), (2, ""));
    assert!(err(&other).contains("'/usr/bin/true' cannot create a ledger"));
}

#[test]
#[cfg(all(feature = "lab", target_os = "linux"))]
#[ignore = "long: it measures further variations"]
fn bench_measures_a_member_whose_state_is_larger_than_its_cache() {
    use std::os::unix::fs::PermissionsExt;
    let place = Place::new();
    let (program, script) = (env!("CARGO_BIN_EXE_consortium"), place.path("member"));
    let text = format!("#!/bin/sh\nCONSORTIUM_STATE_CACHE_MIB=1 exec '{program}' \"$@\"\n");
    fs::write(&script, text).expect("written");
    fs::set_permissions(&script, fs::Permissions::from_mode(0o700)).expect("it is ours");
    let line = "bench --application records --members 1 --seconds 1 --clients 4 --size 1500 \
                --fill 2000 --cold -o json --program";
    let mut words: Vec<&str> = line.split(' ').collect();
    words.push(script.to_str().expect("UTF-8"));
    let report = json(&place.run(&words));
    for none in ["lost", "duplicated", "failed"] {
        assert_eq!(report[none], 0, "{report}");
    }
    let worst = report["worst_second"].as_u64().expect("one whole second");
    assert_eq!(report["committed_by_second"], serde_json::json!([worst]));
    assert!(Some(worst) <= report["committed"].as_u64(), "{report}");
}

fn an_observer_answers_figures_are_counted_and_an_ended_member_has_no_process(place: &Place) {
    let cluster = || -> Value {
        let text = place.read("ledger/cluster.json");
        serde_json::from_str(&text).expect("JSON")
    };
    let observer = cluster()["observers"][0].clone();
    let url = observer["api"].as_str().expect("an address").to_owned();
    let genesis = ["--genesis", "ledger/genesis.json", "-o", "json", "--api"];
    let ask = |words: &[&str]| place.run(&[&genesis[..], &[&url], words].concat());
    let put = ask(&["submit", "put", "seen", "from afar"]);
    assert_eq!(code(&put), 0, "{}", err(&put));
    let got = ask(&["get", "seen", "--certified"]);
    assert_eq!(json(&got)["value"], "from afar");
    let walked = ask(&["verify", "--views"]);
    assert_eq!(code(&walked), 0, "{}", err(&walked));
    let walked = json(&walked);
    assert_eq!(walked["ok"], true);
    // No block made the founders' view: it is that of the document.
    let founded = place.genesis();
    assert_eq!(walked["digest"], founded.header().digest().to_string());
    assert_eq!(
        walked["views"],
        walked["view"]["id"].as_u64().expect("a view") + 1
    );
    assert_eq!(
        walked["view"]["committee"].as_array().map(Vec::len),
        Some(4)
    );
    let status = json(&place.run("status --dir ledger -o json"));
    let members = status["members"].as_array().expect("a list");
    let watching = members.iter().filter(|row| row["role"] == "observer");
    assert_eq!((members.len(), watching.count()), (5, 1));

    if cfg!(feature = "lab") {
        let line = "bench --dir ledger --seconds 1 --clients 4 -o json";
        let figures = json(&place.run(line));
        for field in ["fsyncs_per_second", "log_bytes_per_tx"] {
            assert!(figures[field].as_f64().expect(field) > 0.0, "{figures}");
        }
    }

    signal("KILL", Dev::members(place)[3]);
    let is_noted = (0..100).any(|_| {
        place.run("status --dir ledger");
        cluster()["members"][3]["pid"].is_null()
    });
    assert!(is_noted, "{}", cluster());
    place.done("start --until-input-ends --dir ledger/member-3");
}
