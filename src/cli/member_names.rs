//! Lets the start of a member's id stand for its name, in every argument that takes a name.
//!
//! Operations and filters contain names, such as the writers of a space. So that no command has to
//! look up ids itself, they are replaced on the command line, which is then parsed again. An
//! argument takes names if its placeholder in `--help` is `WHO` or starts with `MEMBER`.
//!
//! Invariants:
//! - The members are contacted only if such an argument looks like an id. Enforced by `with_names`.
//! - A member's name is never replaced. If it is also the start of another member's id, it is
//!   ambiguous, because a member could choose such a name to catch what is meant for the other.
//!   Tested by `ids_are_replaced_with_names_and_everything_else_stays`.

use std::ffi::OsString;

use clap::Arg;
use consortium_datadir::member_dir::read_genesis;

use crate::cli::args;
use crate::cli::shared::membership::lookup::{self, Matches, ambiguous};
use crate::cli::shared::reads::source::genesis_for_archive;
use crate::cli::shell::failure::Failure;
use crate::cli::shell::options::Common;
use crate::cli::shell::output::say;
use crate::cli::shell::runtime::on_runtime;
use crate::cli::shell::target::Targets;
use crate::cli::shell::values::{is_like_id, starts_id};
use crate::committee::MemberId;

/// The characters that end the member in `MEMBER/CLIENT`, `MEMBER=NAME` and `MEMBER.TABLE`.
const MEMBER_ENDS: [char; 3] = ['/', '=', '.'];

/// Returns the valid command line `arguments` with names in place of ids, or `None` if it has none.
pub(crate) fn with_names(
    common: &Common,
    arguments: &[OsString],
) -> Result<Option<Vec<OsString>>, Failure> {
    let has_id = |text: &str| text.split([',', ' ', '/', '=', '.']).any(is_like_id);
    let mut words = arguments.iter().skip(1).filter_map(|word| word.to_str());
    if !words.any(has_id) {
        return Ok(None);
    }

    let mut places = places(arguments);
    places.retain(|(_, _, value)| has_id(value));
    if places.is_empty() {
        return Ok(None);
    }

    // If no member responds, the command itself reports that, or waits for one.
    let names = if reads_archive(arguments) {
        founders(common)
    } else {
        on_runtime(async { lookup::signers(&Targets::find(common)?).await })
    };

    let names = names.unwrap_or_default();
    let mut replaced = arguments.to_vec();
    for (index, option, value) in places {
        replaced[index] = format!("{option}{}", replace_ids(value, &names)?).into();
    }
    Ok((replaced != arguments).then_some(replaced))
}

fn reads_archive(arguments: &[OsString]) -> bool {
    let matches = args::innermost(arguments);
    matches.is_some_and(|(_, matches)| {
        matches
            .try_get_raw("archive")
            .is_ok_and(|value| value.is_some())
    })
}

/// Returns the founders, which are the only members that are known before an archive is read.
fn founders(common: &Common) -> Result<Matches, Failure> {
    let founders = read_genesis(&genesis_for_archive(common)?)?
        .founders
        .into_iter();
    Ok(founders
        .map(|founder| (MemberId::of(&founder.identity), founder.name))
        .collect())
}

/// Finds the arguments that take names. Returns the index of each, its start if it has the form
/// `--option=`, and its value.
fn places(arguments: &[OsString]) -> Vec<(usize, &str, &str)> {
    let Some((command, matches)) = args::innermost(arguments) else {
        return Vec::new();
    };

    let words: Vec<&str> = arguments
        .iter()
        .map(|word| word.to_str().unwrap_or_default())
        .collect();

    let mut places = Vec::new();
    for arg in command.get_arguments().filter(|arg| takes_names(arg)) {
        if let Some(long) = arg.get_long() {
            let alone = format!("--{long}");
            let joined = format!("--{long}=");
            for (index, word) in words
                .iter()
                .enumerate()
                .take_while(|(_, word)| **word != "--")
            {
                if *word == alone {
                    places.extend(words.get(index + 1).map(|value| (index + 1, "", *value)));
                } else if word.starts_with(&joined) {
                    let (option, value) = word.split_at(joined.len());
                    places.push((index, option, value));
                }
            }
        } else if let Some(value) = matches
            .get_raw(arg.get_id().as_str())
            .and_then(|mut values| values.next())
        {
            // Clap does not say which word it was, so leave a value alone that appears twice.
            let same = (0..words.len()).filter(|index| arguments[*index] == value);
            if let [index] = same.collect::<Vec<_>>()[..] {
                places.push((index, "", words[index]));
            }
        }
    }

    places
}

fn takes_names(arg: &Arg) -> bool {
    let placeholder = arg.get_value_names().and_then(|names| names.first());
    let is_member = |text: &str| text == "WHO" || text.starts_with("MEMBER");
    // `--as` chooses among the keys on this machine.
    placeholder.is_some_and(|text| is_member(text)) && arg.get_long() != Some("as")
}

/// Replaces the ids at the start of each item in the comma-separated list `text`.
fn replace_ids(text: &str, names: &Matches) -> Result<String, Failure> {
    let replace = |item: &str| {
        let item = item.trim_ascii_start();
        let (member, rest) = item.split_at(item.find(MEMBER_ENDS).unwrap_or(item.len()));
        let is_end = |rest: &str| rest.is_empty() || rest.starts_with(MEMBER_ENDS);
        let is_named = |name: &String| item.strip_prefix(name).is_some_and(is_end);

        let mut found = names.clone();
        found.retain(|id, name| starts_id(member, id) || is_named(name));
        if found.values().all(is_named) {
            return Ok(item.to_owned());
        }
        match found.values().collect::<Vec<_>>()[..] {
            [name] => {
                say(format!("note: {member} is the member {name}"));
                Ok(format!("{name}{rest}"))
            }
            _ => Err(ambiguous(member, &found)),
        }
    };

    let replaced: Result<Vec<String>, Failure> = text.split(',').map(replace).collect();
    Ok(replaced?.join(","))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_arguments_that_take_names_are_searched_for_ids() {
        for (line, want) in [
            ("space create abcd --writers abcd,bob", &["abcd,bob"][..]),
            (
                "space change p --owner=abcd --remove-writers b --as abcd",
                &["abcd", "b"],
            ),
            (
                "--api http://a http://b tail --prefix abcd --signer abcd",
                &["abcd"],
            ),
            ("tail --signer abcd --archive a", &["abcd"]),
            ("usage remove abcd", &["abcd"]),
            ("client consent abcd/shop", &["abcd/shop"]),
            ("row abcd.orders 1234", &["abcd.orders"]),
            ("submit put abcd 1234", &[]),
            ("member remove abcd", &[]),
            ("member log --member abcd", &[]),
        ] {
            let words = std::iter::once("consortium").chain(line.split(' '));
            let arguments: Vec<OsString> = words.map(Into::into).collect();
            let values: Vec<&str> = places(&arguments).iter().map(|place| place.2).collect();
            assert_eq!(values, want, "{line}");
        }
    }

    #[test]
    fn ids_are_replaced_with_names_and_everything_else_stays() {
        let members = [
            ("aaaa1", "alice"),
            ("aaaa2", "bob"),
            ("bbbb", "carol"),
            ("cccc", "bbbb"),
        ];
        let entry = |(start, name): (&str, &str)| {
            (
                format!("{start:0<64}").parse().expect("an id"),
                name.to_owned(),
            )
        };
        let names = members.map(entry).into();
        let replaced = replace_ids("aaaa1/shop,carol=x,everybody,ffff,cccc", &names);
        assert_eq!(
            replaced.ok().as_deref(),
            Some("alice/shop,carol=x,everybody,ffff,bbbb")
        );
        assert!(replace_ids("aaaa", &names).is_err());
        // This is one member's name, and the start of another's id.
        assert!(replace_ids("bbbb=x", &names).is_err());
    }
}
