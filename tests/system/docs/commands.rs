//! Generates the manual's page of commands from the program's help.
//!
//! The test fails if the page is out of date. With `UPDATE_DOCS=1`, it writes the page first.

use std::fmt::Write as _;
use std::path::Path;
use std::{env, fs};

use super::typing::{help, verbs};
use super::{read, root};

const PAGE: &str = "docs/reference/commands.md";
const INTRODUCTION: &str = "\
# Commands

This page is generated from the program's help. `consortium COMMAND --help` explains the options.
";

#[test]
fn the_page_of_commands_is_current() {
    let generated = generate();
    if env::var("UPDATE_DOCS").is_ok_and(|value| value == "1") {
        fs::write(root().join(PAGE), &generated).expect("the page is writable");
    }

    assert!(
        read(Path::new(PAGE)) == generated,
        "{PAGE} differs from the help. Run this test with UPDATE_DOCS=1, and commit the page"
    );
}

fn generate() -> String {
    let overview = help(&[]);
    let mut page = String::from(INTRODUCTION);

    // Between the usage and the options, each heading is followed by its indented commands.
    let (_, rest) = overview.split_once("\nUsage:").expect("a usage line");
    let (groups, _) = rest.split_once("\nGlobal options:").expect("options");
    for line in groups.lines().skip(1) {
        if let Some(row) = line.strip_prefix("  ") {
            let (name, _) = row.split_once(' ').expect("a name and a summary");
            describe(&[name], &mut page);
        } else if let Some(heading) = line.strip_suffix(':') {
            writeln!(page, "\n## {heading}\n").expect("text");
        }
    }
    page
}

/// Appends a list item for `command`, and one for each of its subcommands.
fn describe(command: &[&str], page: &mut String) {
    let text = help(command);
    let summary = text
        .lines()
        .next()
        .expect("a summary")
        .trim_end_matches('.');
    let (name, parents) = command.split_last().expect("a command");
    let indent = "  ".repeat(parents.len());
    writeln!(page, "{indent}- `{name}`: {summary}.").expect("text");

    for subcommand in verbs(command) {
        describe(&[command, &[subcommand.as_str()]].concat(), page);
    }
}
