//! `space`: makes, shows and changes spaces.
//!
//! Source: `docs/use/records.md`. In: words. Out: the space as it is afterwards.
//! Holds: a refusal says what to do next; `create` says whether values can ever be erased.
//! Elsewhere: who may do what (`application::records`), ballots (`member`).

use std::collections::BTreeSet;
use std::process::ExitCode;

use bytes::Bytes;
use clap::{Args, Subcommand};

use super::super::args::Common;
use super::super::failure::Failure;
use super::super::next_step::{next, on_ledger};
use super::super::output::{Output, say};
use super::super::rejection::rejection;
use super::super::signing::{self, Signing};
use super::read::{self, Reader};
use super::{Reading, key_of, show};
use crate::api::Wait;
use crate::application::records::{Keep, Mode, Operation, Query, Range, Rules, SpaceChange, Who};
use crate::cli::member::move_application;
use crate::client::Options;

pub(super) const HELP: &str = "\
WHO is a member (alice), one of its clients (alice/billing), a public key, or 'everybody'.

Examples:
  consortium space create invoices/ --writers alice,bob --once --as alice
  consortium space change invoices/ --add-writers carol
  consortium space show";

/// What `space` does.
#[derive(Debug, Subcommand)]
pub(crate) enum SpaceVerb {
    /// Makes a space of a prefix that has no entries; the signer owns it.
    #[command(
        after_help = "Example:  consortium space create invoices/ --writers alice,bob --once"
    )]
    Create {
        /// Every key that begins with it is in the space.
        prefix: String,
        /// Who may put and delete, with commas.
        #[arg(long, value_name = "WHO", value_delimiter = ',', required = true)]
        writers: Vec<Who>,
        /// Values travel beside the ledger, and the owner can have them erased everywhere.
        #[arg(long, conflicts_with = "grow")]
        forgettable: bool,
        #[command(flatten)]
        terms: Terms,
    },
    /// Prints the spaces that have keys of a prefix.
    #[command(
        alias = "list",
        after_help = "Example:  consortium space show invoices/"
    )]
    Show {
        /// Without it, all spaces.
        #[arg(default_value = "", hide_default_value = true)]
        prefix: String,
        #[command(flatten)]
        how: Reading,
    },
    /// Hands a space over, changes its writers, or tightens it; loosening takes --vote.
    #[command(after_help = "Example:  consortium space change invoices/ --add-writers carol")]
    Change {
        /// The prefix of the space.
        prefix: String,
        /// Its next owner.
        #[arg(long, value_name = "WHO")]
        owner: Option<Who>,
        /// Who may write from now on.
        #[arg(long, value_name = "WHO", value_delimiter = ',')]
        add_writers: Vec<Who>,
        /// Who may not any more.
        #[arg(long, value_name = "WHO", value_delimiter = ',')]
        remove_writers: Vec<Who>,
        /// Entries may change and go again.
        #[arg(long, conflicts_with_all = ["once", "grow"])]
        changeable: bool,
        /// Puts the change to the members' vote.
        #[arg(long)]
        vote: bool,
        #[command(flatten)]
        terms: Terms,
    },
    /// Ends a space in which nothing was written; with --vote another, whose entries are then open.
    #[command(after_help = "Example:  consortium space remove drafts/")]
    Remove {
        /// The prefix of the space.
        prefix: String,
        /// Puts it to the members' vote.
        #[arg(long)]
        vote: bool,
        /// The prefix is given in hex digits.
        #[arg(long)]
        hex: bool,
        #[command(flatten)]
        signing: Signing,
    },
}

/// What `create` and `change` both understand.
#[derive(Debug, Args)]
pub(crate) struct Terms {
    /// An entry stays as it was first written.
    #[arg(long, conflicts_with = "grow")]
    once: bool,
    /// An entry stays, and each value begins with the one before.
    #[arg(long)]
    grow: bool,
    /// Keeps so many of a key's newest versions; 0 is all, as in a new space.
    #[arg(long, value_name = "N")]
    keep_versions: Option<u32>,
    /// Keeps a version so long after it was replaced, such as 90days; 0 is for ever.
    #[arg(long, value_name = "AGE", value_parser = seconds)]
    keep_for: Option<u32>,
    /// The prefix is given in hex digits.
    #[arg(long)]
    hex: bool,
    #[command(flatten)]
    signing: Signing,
}

impl Terms {
    fn mode(&self) -> Option<Mode> {
        let once = self.once.then_some(Mode::Once);
        once.or(self.grow.then_some(Mode::Grow))
    }
}

fn seconds(text: &str) -> Result<u32, String> {
    let age = humantime::parse_duration(text).map_err(|why| why.to_string())?;
    // Less than a second must not become 0, which is for ever.
    let seconds = age.as_nanos().div_ceil(1_000_000_000).try_into();
    seconds.map_err(|_| "the maximum is 136 years; use 0 to keep versions forever".to_owned())
}

pub(super) async fn run(common: &Common, verb: &SpaceVerb) -> Result<ExitCode, Failure> {
    let all = |named: &[Who]| named.iter().cloned().collect::<BTreeSet<_>>();
    match verb {
        SpaceVerb::Show { prefix, how } => {
            read::print(common, Query::Spaces(how.range(prefix, None)?), how).await
        }
        SpaceVerb::Create {
            prefix,
            writers,
            forgettable,
            terms,
        } => {
            let rules = Rules {
                writers: all(writers),
                mode: terms.mode().unwrap_or_default(),
                keep: Keep {
                    versions: terms.keep_versions.unwrap_or_default(),
                    seconds: terms.keep_for.unwrap_or_default(),
                },
                is_forgettable: *forgettable,
            };
            let prefix = key_of(prefix, terms.hex)?;
            let operation = Operation::CreateSpace(prefix.clone(), rules);
            submit(common, (prefix, bytes_of(&operation)?), &terms.signing).await?;
            say(if *forgettable {
                "note: the owner can erase values in this space with `consortium forget KEY`, but \
                 keys are permanent"
            } else {
                "note: values written to this space remain in blocks and archives permanently. \
                 Only a space created with --forgettable allows erasing them"
            });
            Ok(ExitCode::SUCCESS)
        }
        SpaceVerb::Change {
            prefix,
            owner,
            add_writers,
            remove_writers,
            changeable,
            vote,
            terms,
        } => {
            let change = SpaceChange {
                owner: owner.clone(),
                add_writers: all(add_writers),
                remove_writers: all(remove_writers),
                mode: terms.mode().or(changeable.then_some(Mode::Change)),
                keep_versions: terms.keep_versions,
                keep_seconds: terms.keep_for,
            };
            if change == SpaceChange::default() {
                let next = "see `consortium space change --help` for the options";
                return Err(Failure::usage("no change was specified", next));
            }
            let prefix = key_of(prefix, terms.hex)?;
            let operation = Operation::ChangeSpace(prefix.clone(), change);
            decide(common, (prefix, operation), &terms.signing, *vote).await
        }
        SpaceVerb::Remove {
            prefix,
            vote,
            hex,
            signing,
        } => {
            let prefix = key_of(prefix, *hex)?;
            let operation = Operation::RemoveSpace(prefix.clone());
            decide(common, (prefix, operation), signing, *vote).await
        }
    }
}

/// Submits an operation on the space of `prefix`, or opens a ballot on it.
async fn decide(
    common: &Common,
    (prefix, operation): (Bytes, Operation),
    signing: &Signing,
    is_voted: bool,
) -> Result<ExitCode, Failure> {
    let operation = bytes_of(&operation)?;
    if !is_voted {
        submit(common, (prefix, operation), signing).await?;
        return Ok(ExitCode::SUCCESS);
    }
    // Else only the last one who votes would learn it.
    let reader = Reader::find(common, false).await?;
    let found = reader
        .first(Query::Spaces(Range::of(prefix.clone())))
        .await?;
    if found.answer.spaces.iter().all(|it| it.prefix != prefix) {
        let next = next!["list the spaces with ", on_ledger("space show")];
        return Err(Failure::refused("no space has this prefix", next));
    }
    note_unknown_names(&reader, &operation).await;
    move_application(&signing.of_member(common)?, operation).await
}

fn bytes_of(operation: &Operation) -> Result<Bytes, Failure> {
    let wrong = |why| {
        Failure::usage(
            why,
            "a prefix must have 1 to 1024 bytes, and a space can have at most 32 writers",
        )
    };
    operation.to_bytes().map(Bytes::from).map_err(wrong)
}

/// Submits an operation on the space of `prefix`, and prints the space.
async fn submit(
    common: &Common,
    (prefix, operation): (Bytes, Bytes),
    signing: &Signing,
) -> Result<(), Failure> {
    let reader = Reader::find(common, false).await?;
    let query = Query::Spaces(Range::of(prefix));
    // A ledger of another application says so here.
    let before = reader.first(query.clone()).await?.answer.spaces;
    note_unknown_names(&reader, &operation).await;
    let owner = before.first().and_then(|space| space.owner.member());
    let options = Options {
        limit: reader.targets.limit,
        ..Options::default()
    };
    let secret = signing.or_member(common, owner)?;
    let client = reader.targets.client_of(secret, options).await?;
    let submitted = client.submit(operation.clone(), Wait::Durable).await?;
    if let Some(refusal) = submitted.result.as_ref().filter(|result| result.code != 0) {
        return Err(rejection(&client, &operation, refusal).await);
    }
    let after = reader.first(query).await?.answer.spaces;
    let document = after.first().map(|space| space.to_json());
    Output::new(common).document(&document, |_| show::spaces(&after))
}

/// Points out new writers and owners whose name no key has, which is usually a typo.
///
/// The ledger accepts a client name that is not registered yet, and it rejects an unknown member
/// only once the operation executes, which for a ballot is after the last vote.
async fn note_unknown_names(reader: &Reader, operation: &[u8]) {
    let named: Vec<Who> = match Operation::from_bytes(operation) {
        Ok(Operation::CreateSpace(_, rules)) => rules.writers.into_iter().collect(),
        Ok(Operation::ChangeSpace(_, change)) => {
            change.add_writers.into_iter().chain(change.owner).collect()
        }
        Ok(_) | Err(_) => return,
    };
    let named = named.iter().filter(|who| who.member().is_some());
    let names: Vec<String> = named.map(ToString::to_string).collect();
    signing::note_unknown_signers(&reader.targets, &names).await;
}
