//! Runs the commands of a page, as its reader would.
//!
//! In: a page; of the test that takes this file in, the program that the page is about:
//! `NAME`, `PROGRAM`, `root`. Out: what the commands said.
//! `tests/system/docs/mod.rs` lists the pages, and explains the marks of their code blocks.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write as _;
use std::fs;
use std::os::unix::fs::symlink;
use std::path::Path;
use std::process::{Command, Output, Stdio};
use std::sync::Mutex;

use super::{NAME, PROGRAM, root};

#[expect(
    dead_code,
    reason = "pages need a server, and type the rest themselves"
)]
#[path = "../../support/postgres.rs"]
mod postgres;

/// The time after which a page counts as hanging. Beside other tests, the longest take two minutes.
const PAGE_SECONDS_MAX: &str = "400";

/// How the script of a page begins. What stays is a group of processes each, which ends with it.
const START: &str = "\
set -euo pipefail
end() { for group in $(jobs -p); do kill -- -$group || true; done 2>/dev/null; wait; }
trap 'set +x; end' EXIT
trap 'exit 1' TERM
PS4='$ '
exec 2>&1
set -x
";

/// One fenced block of a page.
struct Block<'a> {
    /// The words behind the fence.
    info: Vec<&'a str>,
    text: String,
}

fn blocks(page: &str) -> Vec<Block<'_>> {
    let mut blocks = Vec::new();
    let mut open: Option<Block<'_>> = None;
    for line in page.lines() {
        match (&mut open, line.strip_prefix("```")) {
            (Some(_), Some(_)) => blocks.extend(open.take()),
            (Some(block), None) => block.text += &format!("{line}\n"),
            (None, Some(info)) => {
                let info = info.split(' ').collect();
                let text = String::new();
                open = Some(Block { info, text });
            }
            (None, None) => {}
        }
    }
    assert!(open.is_none(), "a block has no end");
    blocks
}

/// Types what `page` says, in a folder of its own; gives what was typed and said.
pub(crate) fn run_page(name: &str, page: &str) -> String {
    let folder = tempfile::tempdir().expect("a folder");
    let folder = folder.path();
    let mut script = String::from(START);
    let mut stays = 0;
    for block in blocks(page) {
        match block.info[..] {
            ["sh"] => script += &block.text,
            ["sh", "stays"] => {
                stays += 1;
                let talk = format!(".stays-{stays}");
                let text = block.text.trim_end();
                // `dev` says the first when it is ready; `start`, `share` and `apply` the others.
                write!(
                    script,
                    "{{ set +x; }} 2>/dev/null\n: >{talk}\nset -m\n\
                     {{ set +e; trap : TERM; {text}\nwait; }} >>{talk} 2>&1 &\n\
                     set +m\n\
                     grep -Eqm1 'CONSORTIUM_READY=1|members at| shares: |applies the|delivery in|\
                     the desk of' \
                     <(tail -n +1 --pid=$! -f {talk}) \
                     || {{ cat {talk}; exit 1; }}\nset -x\n"
                )
                .expect("text");
            }
            ["sh", reason] => {
                let reasons = ["root", "account", "machines", "minutes"];
                let reason = reason.strip_prefix("ignore-").unwrap_or_default();
                assert!(reasons.contains(&reason), "{name}: {:?}", block.info);
            }
            [_, file] => fs::write(folder.join(file), &block.text).expect("written"),
            _ => continue,
        }
        if block.info[0] == "sh" {
            check_commands(name, &block.text);
            let file = folder.join(".block");
            fs::write(&file, &block.text).expect("written");
            run(Command::new("bash").arg("-n").arg(file));
        }
    }
    let sentences = page.split("```").step_by(2).collect::<String>();
    for span in sentences.split('`').skip(1).step_by(2) {
        // Formats have names that begin alike.
        if !span.starts_with(&format!("{NAME} ")) || !span.ends_with(|c: char| c.is_ascii_digit()) {
            check_commands(name, span);
        }
    }
    for program in ["curl", "python3"] {
        let is_there = || Command::new(program).arg("--version").output().is_ok();
        if has_word(&script, program) && !is_there() {
            consortium_testing::skip(&format!("{name}: {program} is not installed"));
            return String::new();
        }
    }
    if !has_word(&script, "psql") {
        return type_script(name, folder, &script);
    }
    // Compiling a query costs more than it saves on a few rows.
    let settings = format!("{}\njit = off", postgres::LOGICAL);
    let Some(server) = postgres::Server::new(&settings, &[]) else {
        return String::new();
    };
    let socket = server.socket().display();
    let script = format!("export PGHOST='{socket}' PGUSER=postgres\n{script}");
    type_script(name, folder, &script)
}

/// Types what `dev` tells those who start a ledger of `application` to type next.
pub(crate) fn run_next_steps(application: &str) -> String {
    let page = format!(
        "```sh stays\n{NAME} dev --members 1 --application {application} --dir ledger\n```\n\
         ```sh\nsed -n '/try next:$/,/^CONSORTIUM_READY/p' .stays-1 | sed '1d;$d' >steps\n\
         test -s steps\nbash -ex steps\n```\n"
    );
    run_page("next steps", &page)
}

fn type_script(name: &str, folder: &Path, script: &str) -> String {
    let programs = folder.join(".programs");
    fs::create_dir(&programs).expect("a folder");
    symlink(PROGRAM, programs.join(NAME)).expect("a link");
    // Readers type in a checkout.
    symlink(root().join("examples"), folder.join("examples")).expect("a link");
    symlink(root().join("clients"), folder.join("clients")).expect("a link");
    fs::write(folder.join(".script"), script).expect("written");
    // `./test` installs the Python client's libraries there.
    let python = root().join("target/servers/python/bin");
    let path = std::env::var("PATH").unwrap_or_default();
    let path = format!("{}:{}:{path}", programs.display(), python.display());
    let typed = Command::new("timeout")
        .args(["--kill-after=10", PAGE_SECONDS_MAX, "bash", ".script"])
        .current_dir(folder)
        .env_clear()
        .env("PATH", path)
        .env("HOME", folder)
        .env("PYTHONDONTWRITEBYTECODE", "1")
        .stdin(Stdio::null())
        .output();
    let typed = typed.expect("bash runs");
    let said = String::from_utf8_lossy(&typed.stdout);
    let lines: Vec<&str> = said.lines().collect();
    let last = lines[lines.len().saturating_sub(40)..].join("\n");
    let status = typed.status;
    assert!(
        status.success(),
        "{name}: {status} behind these lines:\n{last}"
    );
    said.into_owned()
}

/// Every verb and flag that `text` gives to the program exists.
fn check_commands(page: &str, text: &str) {
    let text = text.replace("\\\n", " ");
    let commands = text.split(['\n', '|', ';', '&', '(', ')']);
    for command in commands {
        let command = command.split(" #").next().unwrap_or_default();
        let mut words = command.split_whitespace();
        let is_first = command.trim_start().starts_with(NAME);
        if !words.any(|word| word == NAME) {
            continue;
        }
        let words: Vec<&str> = words.collect();
        if words.first() == Some(&"help") {
            let asked = words.iter().filter(|word| word.to_uppercase() != **word);
            run(Command::new(PROGRAM).args(asked));
            continue;
        }
        let is_flag = |word: &&&str| word.starts_with("--") && word.len() > 2;
        let known = verbs(&[]);
        let Some(place) = words.iter().position(|word| known.contains(*word)) else {
            // A word in capitals stands for what the reader has.
            let says = |word: &&str| !word.starts_with('-') && word.to_uppercase() != **word;
            let is_wrong = is_first && words.iter().any(says);
            assert!(!is_wrong, "{page}: no such verb: {command}");
            continue;
        };
        let mut verb = vec![words[place]];
        while let Some(inner) = words.get(place + verb.len())
            && verbs(&verb).contains(*inner)
        {
            verb.push(inner);
        }
        let mut there = flags(&help(&verb));
        if verb == ["dev"] {
            // The help hides this option, because it only serves to try an upgrade.
            there.insert("--format".into());
        }
        for flag in words.iter().filter(is_flag) {
            let flag = flag.split('=').next().unwrap_or_default();
            assert!(there.contains(flag), "{page}: no {flag}: {command}");
        }
    }
}

/// What the program prints for `VERB --help --all`.
pub(crate) fn help(verb: &[&str]) -> String {
    static SAID: Mutex<BTreeMap<String, String>> = Mutex::new(BTreeMap::new());
    let mut said = SAID.lock().expect("no test failed in here");
    let ask = || {
        text(run(Command::new(PROGRAM)
            .args(verb)
            .args(["--help", "--all"])))
    };
    said.entry(verb.join(" ")).or_insert_with(ask).clone()
}

/// The verbs below `verb`.
pub(crate) fn verbs(verb: &[&str]) -> BTreeSet<String> {
    let help = help(verb);
    // The commands come between the usage line and the arguments, under one or more headings.
    let lines = help.lines().skip_while(|line| !line.starts_with("Usage:"));
    let lines =
        lines.take_while(|line| !["Arguments:", "Options:", "Global options:"].contains(line));
    let verbs = lines.filter_map(|line| line.strip_prefix("  ")?.split(' ').next());
    let verbs = verbs.filter(|verb| !verb.is_empty() && *verb != "help");
    verbs.map(str::to_owned).collect()
}

/// The flags that `help` describes.
pub(crate) fn flags(help: &str) -> BTreeSet<String> {
    let lines = help.lines().map(str::trim_start);
    let lines = lines.filter(|line| line.starts_with('-'));
    // A description may follow on the same line, after a gap.
    let names = lines.filter_map(|line| line.split("  ").next());
    let words = names.flat_map(|names| names.split([' ', ',']));
    let flags = words.filter(|word| word.starts_with("--"));
    flags.map(str::to_owned).collect()
}

pub(crate) fn has_word(text: &str, word: &str) -> bool {
    let is_end = |rest: &str| !rest.starts_with(|c: char| c.is_alphanumeric() || c == '-');
    text.split(word).skip(1).any(is_end)
}

pub(crate) fn run(command: &mut Command) -> Output {
    let output = command.output().expect("it runs");
    let said = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "{command:?}: {said}");
    output
}

pub(crate) fn text(output: Output) -> String {
    String::from_utf8(output.stdout).expect("text")
}
