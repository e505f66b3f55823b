//! Shows that each rule finds what it is for, and nothing else.

use super::*;

fn source(path: &str, text: &str) -> Source {
    Source::new(path, text)
}

/// Paths of the crate that `text` names, joined.
fn paths(path: &str, text: &str) -> Vec<String> {
    let named = source(path, text).crate_paths();
    named
        .into_iter()
        .map(|path| path.names.join("::"))
        .collect()
}

fn breaks(rule: impl Fn(&Source) -> Vec<String>, path: &str, text: &str) -> bool {
    !rule(&source(path, text)).is_empty()
}

#[test]
fn a_use_tree_is_read_whole() {
    let text =
        "use crate::{\n    blocks::{Header, codec::{self, read}},\n    crypto::*, fsm as f,\n};";
    let found = paths("src/member/node/lib.rs", text);
    let expected = [
        "blocks::Header",
        "blocks::codec",
        "blocks::codec::read",
        "crypto::*",
        "fsm",
    ];
    assert_eq!(found, expected);
}

#[test]
fn a_tree_that_starts_before_the_crate_is_read() {
    let text = "use {std::fmt, crate::{crypto::Digest, blocks}, super::driver};";
    let found = paths("src/member/node/lib.rs", text);
    assert_eq!(found, ["crypto::Digest", "blocks", "driver"]);
}

#[test]
fn a_path_in_an_expression_is_read() {
    let text =
        "fn f() -> crate::crypto::Digest { let x = crate::net::<u8>(); g(crate::api::A { x }) }";
    assert_eq!(
        paths("src/member/node/lib.rs", text),
        ["crypto::Digest", "net", "api::A"]
    );
}

#[test]
fn each_line_of_a_tree_is_named() {
    let found = source(
        "src/member/node/lib.rs",
        "use crate::{\n    crypto::Digest,\n    blocks,\n};",
    );
    let lines: Vec<_> = found
        .crate_paths()
        .into_iter()
        .map(|path| path.line)
        .collect();
    assert_eq!(lines, [2, 3]);
}

#[test]
fn super_is_counted_from_the_module_of_the_file() {
    for (path, text, expected) in [
        ("src/fsm/normal/tests.rs", "use super::super::Fsm;", "Fsm"),
        (
            "src/fsm/normal/mod.rs",
            "use super::view::Step;",
            "view::Step",
        ),
        ("src/fsm/view.rs", "use self::super::normal;", "normal"),
        ("src/fsm/view.rs", "mod tests { use super::*; }", "view::*"),
        (
            "src/fsm/view.rs",
            "mod a { fn f() {} } use super::sync;",
            "sync",
        ),
    ] {
        assert_eq!(paths(path, text), [expected], "{path}: {text}");
    }
}

#[test]
fn comments_strings_and_visibility_name_nothing() {
    for text in [
        "// use crate::net;",
        "/* crate::net /* crate::api */ crate::sim */",
        "/// See `crate::net`.\n//! crate::net",
        "const A: &str = \"crate::net \\\" crate::api\";",
        "const A: &str = r#\"crate::net \" crate::api\"#;",
        "const A: &[u8] = br\"crate::net\";",
        "const A: char = '\"'; const B: char = '\\''; // \" crate::net",
        "pub(crate) fn f<'a>(x: &'a str) {}",
        "pub(super) struct A;",
    ] {
        assert_eq!(paths("src/fsm/lib.rs", text), [""; 0], "{text}");
        let foreign = text.replace("crate::", "std::fs::");
        assert!(!breaks(purity, "src/fsm/lib.rs", &foreign), "{foreign}");
    }
}

#[test]
fn code_behind_a_string_is_still_read() {
    for text in [
        "const A: &str = r\"\\\"; use crate::net;",
        "const A: (char, &str) = ('\"', \"'\"); use crate::net;",
        "fn f<'a>() {} /* ' */ use crate::net;",
        "use r#crate; fn r#fn() {} use crate::net;",
    ] {
        assert!(
            paths("src/fsm/lib.rs", text).contains(&"net".to_owned()),
            "{text}"
        );
    }
}

#[test]
fn only_the_imports_of_a_cycle_are_reported() {
    let mut sources = vec![
        source("src/member/node/start.rs", "use crate::{http, store};"),
        source(
            "src/member/node/http/reads.rs",
            "use super::super::store::Index;",
        ),
        source("src/member/node/store/mod.rs", "use crate::error::Error;"),
        source("src/member/node/store/tests.rs", "use crate::start;"),
        source("src/lab/sim/store.rs", "use crate::start;"),
    ];
    assert_eq!(import_cycle("src/member/node/", &sources), [""; 0]);
    sources.push(source(
        "src/member/node/store/index.rs",
        "use crate::http::Page;",
    ));
    let expected = [
        "src/member/node/http/reads.rs:1: http imports store, which is on a cycle",
        "src/member/node/store/index.rs:1: store imports http, which is on a cycle",
    ];
    assert_eq!(import_cycle("src/member/node/", &sources), expected);
}

#[test]
fn a_re_export_does_not_hide_a_cycle() {
    let sources = [
        source(
            "src/business/client/lib.rs",
            "pub use self::write::{a::Client, B};",
        ),
        source(
            "src/business/client/write/a.rs",
            "use crate::{B, read::Page};",
        ),
        source("src/business/client/read.rs", "use crate::Client;"),
    ];
    let expected = [
        "src/business/client/read.rs:1: read imports write, which is on a cycle",
        "src/business/client/write/a.rs:1: write imports read, which is on a cycle",
    ];
    assert_eq!(import_cycle("src/business/client/", &sources), expected);
}

#[test]
fn clocks_and_io_are_rejected_only_in_deterministic_crates() {
    for text in [
        "use std::{fmt, time::{Duration, Instant}};",
        "fn f() { std::time::SystemTime::now(); }",
        "use std::fs;",
        "fn f() { std::fs::read(p) }",
        "use std::{thread, net::{IpAddr}};",
        "use std::sync::{Arc, Mutex};",
        "use std::collections::HashMap as Map;",
        "fn f() { rand::rng() }",
        "use rand::rngs::OsRng;",
    ] {
        assert!(breaks(purity, "src/fsm/lib.rs", text), "{text}");
        assert!(!breaks(purity, "src/member/node/lib.rs", text), "{text}");
    }
    let fine = "use std::time::Duration; use std::collections::BTreeMap; fn fs(net: u8) {}";
    assert!(!breaks(purity, "src/fsm/lib.rs", fine));
}

#[test]
fn tests_of_deterministic_crates_may_read_files_but_no_clock() {
    let path = "src/fsm/tests.rs";
    assert!(!breaks(
        purity,
        path,
        "use std::collections::HashSet; use std::fs;"
    ));
    assert!(breaks(purity, path, "use std::time::Instant;"));
    let inline = "use a::B;\n#[cfg(test)]\nmod tests {\n use std::fs;\n}\n";
    assert!(!breaks(purity, "src/fsm/lib.rs", inline));
    assert!(breaks(
        purity,
        "src/fsm/lib.rs",
        &format!("{inline}use std::fs;")
    ));
}

#[test]
fn the_small_rules_find_their_faults() {
    let mark = concat!("// TO", "DO: later");
    let long_line = format!("//! {}", "x".repeat(97));
    let own = "src/member/node/lib.rs";
    assert!(breaks(head, own, "fn f() {}"));
    assert!(breaks(leftovers, own, mark));
    assert!(breaks(leftovers, own, "fn f() { dbg!(1) }"));
    assert!(breaks(leftovers, own, "fn f() { todo!() }"));
    assert!(breaks(columns, own, &long_line));
    assert!(!breaks(columns, own, &long_line[1..]));
    assert!(breaks(unwraps, own, "fn f() { x\n.unwrap() }"));
    assert!(!breaks(
        unwraps,
        own,
        "fn f() { x.unwrap_or(1) } // .unwrap()"
    ));
    assert!(!breaks(
        unwraps,
        "src/member/node/tests.rs",
        "fn f() { x.unwrap() }"
    ));
}

#[test]
fn sleeping_tests_are_found() {
    assert!(breaks(
        sleeps,
        "tests/cluster.rs",
        "fn f() { std::thread::sleep(d); }"
    ));
    assert!(breaks(
        sleeps,
        "src/member/node/tests.rs",
        "use tokio::time::{sleep};"
    ));
    assert!(breaks(
        sleeps,
        "src/member/node/lib.rs",
        "#[cfg(test)] mod t { fn f() { sleep(d) } }"
    ));
    assert!(!breaks(
        sleeps,
        "src/member/node/lib.rs",
        "fn f() { sleep(d) }"
    ));
    assert!(!breaks(
        sleeps,
        "src/lab/sim/tests.rs",
        "fn f() { world.sleep(d) }"
    ));
}

#[test]
fn bincode_signing_and_the_simulated_scheme_keep_to_their_files() {
    let sign = "fn f() { key.sign(&bytes) }";
    let vote = "fn f() { key.sign(&SignBytes::new(Tag::Write, c)) }";
    let fake = "fn f() { simulated_verifier(w) }";
    let encode = "fn f() { bincode::encode(x) }";
    assert!(breaks(bincode, "src/member/net/frame.rs", encode));
    assert!(!breaks(bincode, CODEC, encode));
    assert!(breaks(signing, "src/fsm/normal/mod.rs", sign));
    assert!(breaks(
        signing,
        "src/member/node/lib.rs",
        "fn f() { map(SecretKey::sign) }"
    ));
    assert!(!breaks(signing, "src/fsm/tests.rs", sign));
    assert!(!breaks(signing, VOTER, vote));
    assert!(!breaks(signing, SIGNERS[0].0, sign));
    assert!(breaks(signing, SIGNERS[0].0, vote));
    let ballot = "fn f(b: Ballot) { key.sign(&b.statement()) }";
    assert!(breaks(signing, SIGNERS[0].0, ballot));
    assert!(breaks(
        vouching,
        "src/member/net/link.rs",
        "fn f() { vouch(vote) }"
    ));
    assert!(!breaks(vouching, VOTER, "fn f() { vouch(vote) }"));
    assert!(breaks(simulated, "src/member/node/lib.rs", fake));
    assert!(!breaks(simulated, "src/lab/sim/world.rs", fake));
    assert!(!breaks(simulated, "src/fsm/tests.rs", fake));
}

#[test]
fn folders_and_foreign_names_are_found() {
    let named = folders_named("a `src/fsm/` b\n`x.rs` and `net/` but `a b/`");
    assert_eq!(named, [(1, "src/fsm".to_owned()), (2, "net".to_owned())]);
    let index = concat!("registry+https://github.com/rust-lang/crates", ".io-index");
    assert_eq!(
        foreign("README.md", concat!("x\ncd /wo", "rk/here")).len(),
        1
    );
    assert_eq!(foreign("README.md", index).len(), 1);
    assert_eq!(foreign("Cargo.lock", index).len(), 0);
    assert_eq!(
        foreign("Cargo.lock", "source = \"registry+https://example.org\"").len(),
        1
    );
    let variables = "[env]\nNAME = \"value\"\n";
    let mirror = "[source.mirror]\nregistry = \"https://example.org\"\n";
    for (text, faults) in [
        (variables, 0),
        (mirror, 1),
        (&format!("{variables}{mirror}"), 1),
    ] {
        assert_eq!(foreign(".cargo/config.toml", text).len(), faults, "{text}");
    }
}
