//! The `space` commands, which create, show, change and remove spaces. A space is a key prefix with
//! its own owner and access rules.
//!
//! The ledger enforces who may do what (see `application::records`). A change that needs the
//! members' approval is submitted as a ballot instead. See `docs/use/spaces.md`.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use bytes::Bytes;
use clap::{Args, Subcommand};
use consortium_api::Wait;
use consortium_blocks::NAME_BYTES_MAX;
use consortium_business_procedures::ledger::Clients;
use consortium_cli::shared::membership::lookup;
use consortium_cli::shared::membership::vote::Preview;
use consortium_cli::shared::signers;
use consortium_cli::shell::failure::{ErrorName, Failure};
use consortium_cli::shell::next_step::{next, on_ledger};
use consortium_cli::shell::options::{Common, Signing};
use consortium_cli::shell::output::{Output, say};
use consortium_cli::shell::values::key_of;
use consortium_cli::shell::{lists, terminal};
use consortium_client::Client;
use consortium_records::unstable::is_for_programs;
use consortium_records::{
    Code, Keep, Mode, Moment, NewSpace, Operation, Query, Rules, Space, SpaceChange, Who,
};
use consortium_rulebook::Rulebook;
use serde_json::json;

use crate::commands::records::close::{self, CloseArgs};
use crate::commands::records::readers::{self, NewReaders, ReaderChanges, ReadersCommand};
use crate::commands::records::{Reading, quota, space_rules};
use crate::shared::application_ballot::move_application;
use crate::shared::reads::reader::Reader;
use crate::shared::reads::source::ReadSource;
use crate::shared::rejection::{encode_within, rejection};
use crate::shared::rules::warnings::Access;
use crate::shared::rules::{file, frozen};
use crate::shared::text::joined;
use crate::shared::{page_tables, private_fields};

const LIMITS: &str = "a prefix must have 1 to 1024 bytes, and a space can have at most 32 writers";

pub(super) const HELP: &str = "\
WHO is a member (alice), one of its clients (alice/billing), a public key, or 'everybody'.
Once the ledger has a rulebook, only `consortium rulebook propose` creates or changes spaces.

Examples:
  consortium space create invoices/ --writers alice,bob --once --as alice
  consortium space change invoices/ --add-writers carol
  consortium space change invoices/ --rules invoices.toml
  consortium space create _private/alice/deals/ --readers alice,bob --writers alice,bob
  consortium space show";

#[derive(Debug, Subcommand)]
pub(crate) enum SpaceCommand {
    /// Create a space on a prefix that has no records. The signer becomes its owner.
    #[command(
        after_help = "Example:  consortium space create invoices/ --writers alice,bob --once"
    )]
    Create {
        /// The space contains every key that starts with this prefix.
        prefix: String,
        /// Who may write and delete records, separated by commas.
        #[arg(long, value_name = "WHO", value_delimiter = ',', required = true)]
        #[arg(value_parser = lists::item::<Who>)]
        writers: Vec<Who>,
        /// Keep values out of the blocks, so that the owner can erase them with `forget`.
        #[arg(long, conflicts_with = "grow")]
        forgettable: bool,
        /// First remove the records that keys without a name wrote under the prefix, with their
        /// history.
        #[arg(long)]
        evict: bool,
        #[command(flatten)]
        readers: NewReaders,
        #[command(flatten)]
        terms: Terms,
    },
    /// List the spaces that overlap a prefix, with their rules.
    #[command(after_help = "Example:  consortium space show invoices/")]
    Show {
        /// The prefix to look at [default: all spaces].
        #[arg(default_value = "", hide_default_value = true)]
        prefix: String,
        /// Print only the rules that this space had at a block height or time, as a rule file.
        #[arg(long, value_name = "HEIGHT|TIME")]
        at: Option<Moment>,
        /// Read PREFIX as a key, and print its version N with the rules that it had to meet.
        #[arg(long, value_name = "N", conflicts_with = "at")]
        for_version: Option<u64>,
        #[command(flatten)]
        how: Reading,
    },
    /// Change the owner, writers, readers or rules of a space. Relaxing its rules requires --vote.
    #[command(after_help = "Example:  consortium space change invoices/ --add-writers carol")]
    Change {
        /// The prefix of the space.
        prefix: String,
        /// Transfer the space to this owner, or to several members jointly (alice,bob).
        #[arg(long, value_name = "WHO", value_parser = owner)]
        owner: Option<Who>,
        /// Writers to add, separated by commas.
        #[arg(long, value_name = "WHO", value_delimiter = ',')]
        #[arg(value_parser = lists::item::<Who>)]
        add_writers: Vec<Who>,
        /// Writers to remove, separated by commas.
        #[arg(long, value_name = "WHO", value_delimiter = ',')]
        #[arg(value_parser = lists::item::<Who>)]
        remove_writers: Vec<Who>,
        /// Allow records to be changed and deleted again, undoing --once or --grow.
        #[arg(long, conflicts_with_all = ["once", "grow"])]
        changeable: bool,
        /// Put the change to a ballot.
        #[arg(long)]
        vote: bool,
        /// Only report the records that --rules would freeze, or whose history --vote would cut.
        #[arg(long)]
        dry_run: bool,
        #[command(flatten)]
        readers: ReaderChanges,
        #[command(flatten)]
        terms: Terms,
    },
    /// Remove a space that has never had a record. With --vote, remove any space.
    #[command(after_help = "Example:  consortium space remove drafts/")]
    Remove {
        /// The prefix of the space.
        prefix: String,
        /// Put the removal to a ballot. A forgettable space always loses its records.
        #[arg(long)]
        vote: bool,
        /// Also remove the records of the space, with their history.
        #[arg(long, requires = "vote")]
        entries: bool,
        /// With --vote, only show what would be removed.
        #[arg(long, requires = "vote")]
        dry_run: bool,
        /// Read PREFIX as hexadecimal.
        #[arg(long)]
        hex: bool,
        #[command(flatten)]
        signing: Signing,
    },
    /// Freeze a prefix permanently, and move its records from the members to archives.
    #[command(after_help = close::HELP)]
    Close(CloseArgs),
    #[command(flatten)]
    Readers(ReadersCommand),
}

/// The options that `create` and `change` share.
#[derive(Debug, Args)]
pub(crate) struct Terms {
    /// File with the rules that every write must meet (see `consortium rules --help`).
    #[arg(long, value_name = "FILE")]
    rules: Option<PathBuf>,
    /// Write-once: a record can never be changed or deleted.
    #[arg(long, conflicts_with = "grow")]
    once: bool,
    /// Append-only: a new value must start with the previous one, and records cannot be deleted.
    #[arg(long)]
    grow: bool,
    /// Keep only the newest N versions of each key, or all with 0.
    #[arg(long, value_name = "N")]
    keep_versions: Option<u32>,
    /// Keep a replaced version this long, such as 90days or 6months (6m is minutes), or 0 for
    /// always.
    #[arg(long, value_name = "AGE", value_parser = seconds)]
    keep_for: Option<u32>,
    /// Read PREFIX as hexadecimal.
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

/// Parses an owner. The ledger wants joint owners in sorted order.
fn owner(text: &str) -> Result<Who, String> {
    let members: BTreeSet<&str> = text.split(',').map(str::trim_ascii).collect();
    let sorted = joined(members, ",");
    if sorted.contains(',') && (sorted.len() > NAME_BYTES_MAX || sorted.contains('/')) {
        return Err(format!(
            "joint owners must be members, whose names and commas \
             take at most {NAME_BYTES_MAX} bytes"
        ));
    }

    sorted.parse::<Who>().map_err(|why| why.to_string())
}

fn seconds(text: &str) -> Result<u32, String> {
    let age = humantime::parse_duration(text).map_err(|why| why.to_string())?;
    // Round up, because 0 would mean forever.
    let seconds = age.as_nanos().div_ceil(1_000_000_000).try_into();
    seconds.map_err(|_| "the maximum is 136 years; use 0 to keep versions forever".to_owned())
}

pub(super) async fn run(common: &Common, command: &SpaceCommand) -> Result<(), Failure> {
    let all = |named: &[Who]| named.iter().cloned().collect::<BTreeSet<_>>();
    match command {
        SpaceCommand::Readers(command) => readers::run(common, command).await,
        SpaceCommand::Close(args) => close::close(common, args).await,
        SpaceCommand::Show {
            prefix,
            at,
            for_version,
            how,
        } => {
            let range = how.range(prefix, None)?;
            let key = range.prefix.clone();
            let version = *for_version;
            let query = match (at, version) {
                (None, None) => return space_rules::list(common, range, how).await,
                _ if key.is_empty() => {
                    let what = "--at needs a space's prefix, and --for-version needs a key";
                    let next = next!["list the spaces with ", on_ledger("space show")];
                    return Err(Failure::usage(ErrorName::ConflictingOptions, what, next));
                }
                (Some(_), _) => Query::Rules(key, *at),
                (None, Some(_)) => Query::Provenance { key, version },
            };
            space_rules::print_past(common, query, how).await
        }
        SpaceCommand::Create {
            prefix,
            writers,
            forgettable,
            evict,
            readers,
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
            let new = NewSpace::new(key_of(prefix, terms.hex)?, rules);
            check_no_rulebook(common, &new.prefix).await?;
            create(common, new, *evict, readers, terms).await?;

            if readers.is_given() {
                return Ok(());
            }
            say(if *forgettable {
                "note: the owner can erase values in this space with `consortium forget KEY`, but \
                 keys are permanent"
            } else {
                "note: values written to this space remain in blocks and archives permanently. \
                 Only a space created with --forgettable allows erasing them"
            });
            Ok(())
        }
        SpaceCommand::Change {
            prefix,
            owner,
            add_writers,
            remove_writers,
            changeable,
            vote,
            dry_run,
            readers,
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

            let vote = vote.then_some(Preview { dry_run: *dry_run });
            if *dry_run && terms.rules.is_none() && (vote.is_none() || readers.is_given()) {
                let what = "--dry-run needs --rules or --vote, and cannot try a change of readers";
                return Err(Failure::usage(
                    ErrorName::ConflictingOptions,
                    what,
                    "run the command without --dry-run",
                ));
            }

            let prefix = key_of(prefix, terms.hex)?;
            if change != SpaceChange::default() || terms.rules.is_some() && !*dry_run {
                check_no_rulebook(common, &prefix).await?;
            }

            if let Some(path) = &terms.rules {
                if change != SpaceChange::default() || readers.is_given() {
                    let what = "--rules cannot be combined with other changes";
                    return Err(Failure::usage(
                        ErrorName::ConflictingOptions,
                        what,
                        "run one command for each",
                    ));
                }

                let Some(operation) = prepare_rules(common, &prefix, path, *dry_run).await? else {
                    return Ok(());
                };
                return submit(
                    common,
                    &prefix,
                    &operation,
                    &terms.signing,
                    vote,
                    Some(path),
                )
                .await;
            }

            if readers.is_given() {
                let is_last = change == SpaceChange::default();
                let applied = readers.apply(common, prefix.clone(), &terms.signing, is_last);
                if let Err(failure) = applied.await {
                    // Only the members can tell whether the same names would still read.
                    if *failure.name == ErrorName::of_result(Code::Denied as u16)
                        && readers.changes_names()
                    {
                        check_no_rulebook(common, &prefix).await?;
                    }
                    return Err(failure);
                }
                if is_last {
                    return Ok(());
                }
            }

            if change == SpaceChange::default() {
                let next = "see `consortium space change --help` for the options";
                return Err(Failure::usage(
                    ErrorName::MissingArgument,
                    "no change was specified",
                    next,
                ));
            }

            let operation = Operation::ChangeSpace(prefix.clone(), change);
            submit(common, &prefix, &operation, &terms.signing, vote, None).await
        }
        SpaceCommand::Remove {
            prefix,
            vote,
            entries,
            dry_run,
            hex,
            signing,
        } => {
            let prefix = key_of(prefix, *hex)?;
            let rulebook = governing_rulebook(common, &prefix).await?;
            if rulebook.is_some_and(|rulebook| rulebook.space_of(&prefix).is_some()) {
                return Err(needs_rulebook());
            }

            let remove = if *entries {
                Operation::ClearSpace
            } else {
                Operation::RemoveSpace
            };
            let operation = remove(prefix.clone());
            let vote = vote.then_some(Preview { dry_run: *dry_run });
            submit(common, &prefix, &operation, signing, vote, None).await?;
            if *entries && !*dry_run {
                quota::note_finish();
            }
            Ok(())
        }
    }
}

/// Creates the space `new`, with the rules that `terms` names.
async fn create(
    common: &Common,
    mut new: NewSpace,
    evicts: bool,
    readers: &NewReaders,
    terms: &Terms,
) -> Result<(), Failure> {
    let prefix = new.prefix.clone();
    let signing = &terms.signing;

    if let Some(path) = &terms.rules {
        let rules = file::some_rules(path)?;
        let source = ReadSource::Members(Box::new(Reader::find(common, false).await?));
        let own = Access {
            prefix: &prefix,
            rules: &new.rules,
        };
        space_rules::warn(&source, &rules, own, Some(readers.hide_keys)).await?;
        new.rule_set = Some(rules.to_bytes().into());
    }

    if evicts {
        return claim(common, new, signing).await;
    }
    if readers.is_given() {
        return readers.create(common, new, signing).await;
    }

    let operation = if new.rule_set.is_some() {
        Operation::CreateSpaceWith(Box::new(new))
    } else {
        Operation::CreateSpace(new.prefix, new.rules)
    };
    submit(common, &prefix, &operation, signing, None, None).await
}

/// Removes strangers' entries under the prefix of `new`, and then creates that space.
///
/// A claim cannot carry rules. Until they are set, the signer's key is therefore the only writer.
async fn claim(common: &Common, mut new: NewSpace, signing: &Signing) -> Result<(), Failure> {
    let prefix = new.prefix;
    let Some(rule_set) = new.rule_set else {
        let claim = Operation::ClaimSpace(prefix.clone(), new.rules);
        return submit(common, &prefix, &claim, signing, None, None).await;
    };

    let claim = Operation::ClaimSpace(prefix.clone(), new.rules.clone());
    let reader = Reader::find(common, false).await?;
    check_names(&reader, &claim).await?;
    let client = reader
        .targets
        .records_client(signing.or_member(common, None)?)
        .await?;

    let own = BTreeSet::from([Who::Key(client.public())]);
    let opening = SpaceChange {
        add_writers: std::mem::replace(&mut new.rules.writers, own.clone()),
        remove_writers: own,
        ..SpaceChange::default()
    };
    let claim = Operation::ClaimSpace(prefix.clone(), new.rules);
    execute(&reader, &client, &prefix, &claim, None).await?;

    let finish = async {
        let set_rules = set_rules(&reader, &prefix, rule_set).await?;
        execute(&reader, &client, &prefix, &set_rules, None).await?;
        let open = Operation::ChangeSpace(prefix.clone(), opening);
        execute(&reader, &client, &prefix, &open, None).await
    };
    let after = finish.await.inspect_err(|_| {
        say(
            "note: the space exists, but only your key may write there. Use `consortium space \
             change` to set its rules, and then to add its writers",
        );
    })?;

    print(common, &after)
}

/// Prints the warnings about the rules in `path`, and returns the operation that sets them at
/// `prefix`. A dry run prints its report instead, and returns no operation.
async fn prepare_rules(
    common: &Common,
    prefix: &Bytes,
    path: &Path,
    is_dry_run: bool,
) -> Result<Option<Operation>, Failure> {
    let rules = file::rules(path)?;
    let reader = Reader::find(common, false).await?;
    let spaces = reader.spaces(prefix).await?;
    let space = spaces.iter().find(|space| space.prefix == prefix);
    let space = space.ok_or_else(no_space)?;

    let operation = set_rules(&reader, prefix, rules.to_bytes().into()).await?;
    let targets = reader.targets.clone();

    let source = ReadSource::Members(Box::new(reader));
    space_rules::warn(&source, &rules, space_rules::access(space), None).await?;
    let report = frozen::warn(&targets, &rules, space, is_dry_run).await;

    if !is_dry_run {
        return Ok(Some(operation));
    }

    let tried = report.tried;
    let frozen = report.frozen;
    let document = json!({"tried": tried, "frozen": frozen, "complete": report.gap.is_none()});
    Output::new(common).document(&document, |_| {
        format!("{frozen} of {tried} records would be frozen")
    })?;

    if frozen > 0 {
        let next = "correct those records first, or let the rules allow for them";
        return Err(Failure::refused(
            ErrorName::WouldFreeze,
            "the rules would freeze records",
            next,
        ));
    }
    Ok(None)
}

/// Returns the rulebook in effect if it governs the space at `prefix`. If this key cannot read it,
/// the members still enforce it.
async fn governing_rulebook(
    common: &Common,
    prefix: &[u8],
) -> Result<Option<Arc<Rulebook>>, Failure> {
    if is_for_programs(prefix) {
        return Ok(None);
    }

    let reader = Reader::find(common, false).await?;
    Ok(reader.entries().rulebook().await.ok().flatten())
}

/// Fails if only a rulebook may create or change the space at `prefix`. A ballot would otherwise
/// fail only with its last vote.
async fn check_no_rulebook(common: &Common, prefix: &[u8]) -> Result<(), Failure> {
    match governing_rulebook(common, prefix).await? {
        Some(_) => Err(needs_rulebook()),
        None => Ok(()),
    }
}

fn needs_rulebook() -> Failure {
    Failure::refused(
        ErrorName::Denied,
        "this ledger has a rulebook, so only a new rulebook can change its spaces",
        next![
            "save the rulebook with ",
            on_ledger("rulebook export"),
            ", edit the file, and run ",
            on_ledger("rulebook propose FILE"),
        ],
    )
}

fn no_space() -> Failure {
    let next = next!["list the spaces with ", on_ledger("space show")];
    Failure::refused(ErrorName::NoSpace, "no space has this prefix", next)
}

/// Prints a warning if `operation` removes one of `spaces` that is forgettable.
fn warn_of_removal(operation: &Operation, spaces: &[Space]) {
    let (Operation::RemoveSpace(prefix) | Operation::ClearSpace(prefix)) = operation else {
        return;
    };
    let is_affected = |space: &Space| space.prefix == *prefix && space.rules.is_forgettable;
    if !spaces.iter().any(is_affected) {
        return;
    }

    say(format!(
        "warning: removing the forgettable space '{}' erases every record in it",
        terminal::bytes(prefix)
    ));
}

/// Submits an operation on the space (registered key prefix) at `prefix`, and prints the space's
/// resulting settings. If the operation replaces rules, `rule_file` is where they came from.
/// With a `vote`, it opens a ballot on the operation instead.
async fn submit(
    common: &Common,
    prefix: &Bytes,
    operation: &Operation,
    signing: &Signing,
    vote: Option<Preview>,
    rule_file: Option<&Path>,
) -> Result<(), Failure> {
    let encoded = encode_within(operation, LIMITS)?;
    let reader = Reader::find(common, false).await?;

    // Read the current settings to find the owner. As a side benefit, this query gives a clear
    // error if the ledger does not run the `records` application.
    let before = reader.spaces(prefix).await?;
    // A ballot executes only with its last vote, so only the last voter would see this error.
    if vote.is_some() && before.iter().all(|space| space.prefix != prefix) {
        return Err(no_space());
    }
    check_names(&reader, operation).await?;
    warn_of_removal(operation, &before);
    if let Some(preview) = vote {
        return move_application(&signing.of_member(common)?, encoded, preview).await;
    }

    let owner = before
        .first()
        .and_then(|space| space.owner.accounts().next());
    let client = reader
        .targets
        .records_client(signing.or_member(common, owner)?)
        .await?;

    let after = execute(&reader, &client, prefix, operation, rule_file).await?;
    print(common, &after)
}

fn print(common: &Common, spaces: &[Space]) -> Result<(), Failure> {
    let document = spaces.first().map(private_fields::space_json);
    Output::new(common).document(&document, |_| page_tables::spaces(spaces, None))
}

/// Executes an operation for [`submit`], and returns the spaces that then overlap `prefix`.
async fn execute(
    reader: &Reader,
    client: &Client,
    prefix: &Bytes,
    operation: &Operation,
    rule_file: Option<&Path>,
) -> Result<Vec<Space>, Failure> {
    let is_claim = matches!(operation, Operation::ClaimSpace(..));
    let operation = encode_within(operation, LIMITS)?;
    let submitted = client.submit(operation.clone(), Wait::Durable).await?;

    if let Some(refusal) = submitted.result.as_ref().filter(|result| result.code != 0) {
        let mut failure = rejection(client, &operation, refusal).await;
        if let Some(path) = rule_file
            && refusal.code == Code::NeedsVote as u16
        {
            failure.next = next![
                "keep every current rule unchanged in the file, or open a ballot with ",
                space_rules::vote_command(prefix, path),
            ];
        }
        return Err(failure);
    }

    if is_claim {
        crate::shared::quota::finish(&reader.targets, client).await?;
    }

    let after = reader.spaces(prefix).await?;
    if is_claim && after.iter().all(|space| space.prefix != prefix) {
        return Err(Failure::refused(
            ErrorName::Occupied,
            "no space was created, because a member has a record or a space under the prefix",
            next!["see who wrote the records with ", on_ledger("list")],
        ));
    }

    if let Some(waiting) = readers::awaited_owners(&submitted) {
        say(format!(
            "note: the space is owned jointly and is unchanged so far. It is {waiting} to \
             run the same command"
        ));
    } else if let Some(path) = rule_file {
        say(format!(
            "note: the space now has the rules in {}",
            path.display()
        ));
    }
    Ok(after)
}

/// Prints a note for each new writer or owner whose name the ledger does not know, which is usually
/// a typo. Fails for a member's id, which looks like a public key although nobody holds that key.
///
/// The ledger itself would not catch the mistake in time. It accepts client names that are not
/// registered yet. It rejects an unknown member only when the operation executes, which for a
/// ballot is after the last vote.
#[expect(
    clippy::wildcard_enum_match_arm,
    reason = "the other operations name nobody"
)]
async fn check_names(reader: &Reader, operation: &Operation) -> Result<(), Failure> {
    let named = match operation.clone() {
        Operation::CreateSpace(_, rules) | Operation::ClaimSpace(_, rules) => rules.writers,
        Operation::CreateSpaceWith(new) => new.rules.writers,
        Operation::ChangeSpace(_, change) => {
            change.add_writers.into_iter().chain(change.owner).collect()
        }
        _ => return Ok(()),
    };

    for who in named.iter().filter(|who| matches!(who, Who::Key(_))) {
        let members = lookup::signers(&reader.targets).await.unwrap_or_default();
        if let Some(name) = who.to_string().parse().ok().and_then(|id| members.get(&id)) {
            let what = format!("{who} is the id of a member, and not a public key");
            let next = format!("give the member's name, {}", terminal::line(name));
            return Err(Failure::usage(ErrorName::InvalidName, what, next));
        }
    }

    let named = named.iter().filter(|who| who.member().is_some());
    // A joint owner has several names.
    let names = joined(named, ",");
    let names = Vec::from_iter(names.split_terminator(',').map(str::to_owned));
    signers::note_unknown_signers(&reader.targets, &names).await;
    Ok(())
}

/// Returns the operation that replaces the present rules of the space at `prefix`.
async fn set_rules(reader: &Reader, prefix: &Bytes, rule_set: Bytes) -> Result<Operation, Failure> {
    let current = reader.first(Query::Rules(prefix.clone(), None)).await?;
    Ok(Operation::SetRules {
        prefix: prefix.clone(),
        replaces: current.answer.rules.map_or(0, |set| set.number),
        rule_set,
    })
}
