//! The verbs of the application `records`, and their flags.
//!
//! Source: `docs/use/records.md`. In: words. Out: a query or an operation for the verb's file.
//! Holds: every key can be written, as text or with `--hex`.
//! Elsewhere: reading (`read`), spaces (`space`), what is printed (`show`).

mod read;
pub(super) mod show;
mod space;

use std::path::PathBuf;
use std::process::ExitCode;

use bytes::Bytes;
use clap::{Args, Subcommand};

pub(super) use self::read::get_at;
use self::space::SpaceVerb;
use super::args::Common;
use super::failure::Failure;
use super::forgettable::{self, ForgetArgs};
use crate::application::records::{LIMIT_MAX, Moment, Query, Range};

/// Verbs that need a ledger of `records`.
#[derive(Debug, Subcommand)]
pub(crate) enum RecordsVerb {
    /// Makes, shows and changes spaces: prefixes with an owner and rules.
    #[command(subcommand, after_help = space::HELP)]
    Space(SpaceVerb),
    /// Prints the entries whose keys begin with a prefix, all of one state.
    #[command(after_help = "Example:  consortium list invoices/ --at 2026-12-31 --certified")]
    List {
        /// Without it, all keys.
        #[arg(default_value = "", hide_default_value = true)]
        prefix: String,
        /// The lowest key to print.
        #[arg(long, value_name = "KEY")]
        from: Option<String>,
        /// As they were then; a time is UTC unless it has an offset.
        #[arg(long, value_name = "HEIGHT|TIME")]
        at: Option<Moment>,
        #[command(flatten)]
        how: Reading,
    },
    /// Prints the versions of a key with height, time and signer, the newest first.
    #[command(after_help = "Example:  consortium history invoices/17 --proof history.proof")]
    History {
        /// The key.
        key: String,
        /// The highest version to print.
        #[arg(long, value_name = "VERSION", conflicts_with = "at")]
        from: Option<u64>,
        /// Only the versions up to then.
        #[arg(long, value_name = "HEIGHT|TIME")]
        at: Option<Moment>,
        #[command(flatten)]
        how: Reading,
    },
    /// Prints the keys that changed between two heights or times, before and after.
    #[command(after_help = "Example:  consortium diff 2026-12-01 2027-01-01 --prefix invoices/")]
    Diff {
        /// A height or a time.
        #[arg(value_name = "FROM")]
        since: Moment,
        /// Another one; without it, now.
        #[arg(value_name = "TO")]
        until: Option<Moment>,
        /// Only keys that begin with it.
        #[arg(long, default_value = "", hide_default_value = true)]
        prefix: String,
        /// The lowest key to print.
        #[arg(long, value_name = "KEY")]
        from: Option<String>,
        #[command(flatten)]
        how: Reading,
    },
    /// Has every value erased that a key of a forgettable space has held; by the space's owner.
    #[command(after_help = "Example:  consortium forget people/17 --as alice")]
    Forget(ForgetArgs),
}

/// What every read of pages understands.
#[derive(Debug, Default, Args)]
pub(crate) struct Reading {
    /// Prints at most so many; without it, all.
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u64).range(1..))]
    limit: Option<u64>,
    /// Insists on the genesis document; where one is at hand, every page is checked anyway.
    #[arg(long)]
    certified: bool,
    /// Prints one page, of at most 1,000, and writes its offline proof there.
    #[arg(long, value_name = "FILE")]
    proof: Option<PathBuf>,
    /// Keys and prefixes are given in hex digits.
    #[arg(long)]
    hex: bool,
}

impl Reading {
    /// Items to ask for, after `count` of them.
    fn page_limit(&self, count: usize) -> u16 {
        let left = self.limit.map(|limit| limit.saturating_sub(count as u64));
        left.map_or(LIMIT_MAX, |left| left.min(LIMIT_MAX.into()) as u16)
    }

    fn range(&self, prefix: &str, from: Option<&str>) -> Result<Range, Failure> {
        Ok(Range {
            prefix: key_of(prefix, self.hex)?,
            from: key_of(from.unwrap_or_default(), self.hex)?,
            limit: self.page_limit(0),
        })
    }
}

/// The bytes of a key or prefix that was given as `word`.
pub(super) fn key_of(word: &str, is_hex: bool) -> Result<Bytes, Failure> {
    let wrong = |why| {
        Failure::usage(
            format!("--hex: {why}"),
            "give two hexadecimal digits for each byte",
        )
    };
    match is_hex {
        true => hex::decode(word).map(Bytes::from).map_err(wrong),
        false => Ok(Bytes::copy_from_slice(word.as_bytes())),
    }
}

pub(crate) async fn run(common: &Common, verb: &RecordsVerb) -> Result<ExitCode, Failure> {
    match verb {
        RecordsVerb::Forget(args) => forgettable::forget(common, args).await,
        RecordsVerb::Space(verb) => space::run(common, verb).await,
        RecordsVerb::List {
            prefix,
            from,
            at,
            how,
        } => {
            let query = Query::List(how.range(prefix, from.as_deref())?, *at);
            read::print(common, query, how).await
        }
        RecordsVerb::History { key, from, at, how } => {
            read::history(common, key_of(key, how.hex)?, (*from, *at), how).await
        }
        RecordsVerb::Diff {
            since,
            until,
            prefix,
            from,
            how,
        } => {
            let query = Query::Diff(how.range(prefix, from.as_deref())?, *since, *until);
            read::print(common, query, how).await
        }
    }
}
