//! The command `space close`, and the use of closed books by other commands. See
//! `docs/use/closing.md`.
//!
//! The owner and each member run the same command. It reads the closing from the ledger and takes
//! whichever steps are left for its signer, so it can be interrupted and repeated at any point.

pub(super) mod book;
mod copy;
mod erase;
pub(super) mod listing;
mod verify;

use std::io::{self, IsTerminal};
use std::path::{Path, PathBuf};

use bytes::Bytes;
use clap::Args;
use consortium_admin::Cluster;
use consortium_datadir::books::Books;
use tokio::task::block_in_place;

use self::copy::Copier;
pub(super) use self::erase::erase_forgotten;
pub(super) use self::verify::verify_books;
use super::args::Common;
use super::failure::Failure;
use super::member::move_application;
use super::next_step::{next, on_ledger};
use super::output::{Output, say};
use super::records::read::Reader;
use super::records::{key_of, show};
use super::rejection::judge;
use super::signing::{self, Signing};
use super::terminal;
use crate::api::Wait;
use crate::application::kv;
use crate::application::records::{
    CLOSING_WAIT_SECONDS, Closing, LOCATION_BYTES_MAX, Operation, Phase, Query, Range,
};
use crate::blocks::{NAME_BYTES_MAX, time};
use crate::client::{Client, Options};
use crate::crypto::{Digest, SecretKey};
use crate::storage::{Access, without_secrets};

pub(super) const HELP: &str = "\
The owner of the space runs this first, and then each member runs it with its own archive. With the
directory of a `dev` ledger, one run does everything. It is safe to interrupt and to repeat.

Example:  consortium space close invoices/2026/ --archive s3://books/ledger --as alice";

/// Warns of a risk that cannot be prevented once the members have dropped the keys.
const OLD_CLIENTS: &str = "Clients from before format 4 do not know closed keys. A dishonest \
    member can prove to their `get` that such a key is absent, and their lists fail at this prefix \
    unless the members serve it from an archive. Upgrade the clients that read these keys";

#[derive(Debug, Args)]
pub(crate) struct CloseArgs {
    /// The prefix of a space, or a longer one inside it.
    prefix: String,
    /// Copy the entries to this directory, or to s3://…, gs://… or az://….
    #[arg(long, value_name = "URL", required_unless_present = "no_copy")]
    archive: Option<String>,
    /// Agree as a member without making a copy.
    #[arg(long)]
    no_copy: bool,
    /// Accept a copy that lacks forgettable values which no member has.
    #[arg(long)]
    allow_missing_values: bool,
    /// Put the closing to a vote of the members, instead of signing as the owner.
    #[arg(long)]
    vote: bool,
    /// Read PREFIX as hexadecimal.
    #[arg(long)]
    hex: bool,
    #[command(flatten)]
    signing: Signing,
}

/// One run of the command.
struct Run<'a> {
    common: &'a Common,
    args: &'a CloseArgs,
    prefix: Bytes,
    reader: Reader,
    /// The names and directories of the members that this run acts for.
    members: Vec<(String, PathBuf)>,
    is_dev: bool,
}

pub(super) async fn close(common: &Common, args: &CloseArgs) -> Result<(), Failure> {
    let run = Run {
        common,
        args,
        prefix: key_of(&args.prefix, args.hex)?,
        reader: Reader::find(common, true).await?,
        members: signing::members(common)?,
        is_dev: Cluster::read(common.dir.as_deref().unwrap_or(Path::new(".")))?.is_some(),
    };

    // Find a wrong address or missing credentials before anything is frozen.
    let url = if args.no_copy {
        None
    } else {
        args.archive.as_deref()
    };
    let books = url.map(|url| book::open(url, Access::Write)).transpose()?;
    if let Some(books) = &books {
        block_in_place(|| books.anchors(Some(&Digest::ZERO)))?;
    }

    let mut closing = run.closing().await?;
    if closing
        .as_ref()
        .is_none_or(|closing| closing.phase < Phase::Dropping)
    {
        say(format!("warning: {OLD_CLIENTS}"));
    }

    let has_voted = closing.is_none() && args.vote;
    if closing.is_none() {
        run.freeze().await?;
        closing = run.closing().await?;
    }
    let Some(closing) = closing else {
        say("next: once the others have approved, repeat this command to make the copy");
        return Ok(());
    };

    let closing = run.advance(closing, Phase::Sealing).await?;
    if let Some(books) = &books {
        let copier = Copier::start(common, &run.reader, books, &closing).await?;
        run.claim(books, &closing)?;
        copier.complete(args.allow_missing_values).await?;
    }

    let closing = run.confirm(closing, url.map(location_of)).await?;
    let closing = run.advance(closing, Phase::Dropping).await?;

    if !has_voted {
        let table = |_: &_| listing::closings_table(std::slice::from_ref(&closing));
        Output::new(common).document(&closing.to_json(), table)?;
    }
    note_next_step(&closing);
    Ok(())
}

impl Run<'_> {
    /// Returns the closing of exactly this prefix.
    async fn closing(&self) -> Result<Option<Closing>, Failure> {
        let query = Query::Closings(Range::of(self.prefix.clone())).limited(1);
        match self.reader.first(query).await?.answer.closings.pop() {
            Some(other) if other.prefix != self.prefix => {
                let own = show::text(&self.prefix);
                let other = show::text(&other.prefix);
                Err(Failure::refused(
                    format!("cannot close {own}: it overlaps the closed prefix {other}"),
                    next![
                        "choose a prefix that overlaps none of those in ",
                        on_ledger("space show")
                    ],
                ))
            }
            found => Ok(found),
        }
    }

    async fn existing(&self) -> Result<Closing, Failure> {
        let next = "try again. If a vote has cancelled the closing, nothing is left to do";
        let gone = || Failure::refused("the members no longer report this closing", next);
        self.closing().await?.ok_or_else(gone)
    }

    /// Submits the operation that stops all writes under the prefix.
    async fn freeze(&self) -> Result<(), Failure> {
        let operation = encode(&Operation::Close(self.prefix.clone()))?;
        let spaces = self
            .reader
            .first(Query::Spaces(Range::of(self.prefix.clone())));
        let mut spaces = spaces.await?.answer.spaces.into_iter();
        let Some(space) = spaces.find(|space| self.prefix.starts_with(&space.prefix)) else {
            return Err(Failure::refused(
                format!(
                    "cannot close {}: it is in no space",
                    show::text(&self.prefix)
                ),
                next!["list the spaces with ", on_ledger("space show")],
            ));
        };

        ask_to_continue(&self.prefix)?;
        if self.args.vote {
            return move_application(&self.args.signing.of_member(self.common)?, operation).await;
        }

        let first = self
            .args
            .signing
            .or_member(self.common, space.owner.accounts().next())?;
        let first_key = first.public();
        let mut waiting = self.submit(first, &operation).await?;
        if self.is_dev {
            for (name, folder) in &self.members {
                if !waiting.is_empty() && space.owner.accounts().any(|account| account == name) {
                    let secret = signing::identity(folder)?;
                    if secret.public() != first_key {
                        waiting = self.submit(secret, &operation).await?;
                    }
                }
            }
        }

        if !waiting.is_empty() {
            say(format!(
                "note: the space is owned jointly, and nothing is closed yet. It is {} to run the \
                 same command",
                terminal::line(&waiting)
            ));
        }
        Ok(())
    }

    /// Fails if the copy in `books` is another member's. Members that shared one copy would all
    /// lose it if its keeper deleted it.
    fn claim(&self, books: &Books, closing: &Closing) -> Result<(), Failure> {
        if self.is_dev {
            return Ok(());
        }
        let [(member, _)] = &self.members[..] else {
            return Ok(());
        };
        let Some(content) = closing.content else {
            return Ok(());
        };

        let keeper = block_in_place(|| books.claim(&content, member))?;
        if keeper == *member {
            return Ok(());
        }

        Err(Failure::refused(
            format!(
                "this archive has the copy of {}, who could delete it, so it does not count as \
                 yours",
                show::text(keeper.as_bytes())
            ),
            format!(
                "give an archive that you control, or agree without a copy with --no-copy. If you \
                 have copied their objects to your own archive, delete {} there",
                Books::keeper_name(&content)
            ),
        ))
    }

    /// Tells the ledger that each of our members agrees, and where its copy is.
    async fn confirm(
        &self,
        closing: Closing,
        location: Option<String>,
    ) -> Result<Closing, Failure> {
        let Some(content) = closing.content else {
            return Ok(closing);
        };

        for (name, folder) in &self.members {
            // The ledger counts distinct locations, but one person runs all members of `dev`.
            let location = match &location {
                Some(location) if self.is_dev => Some(format!("{location} ({name})")),
                Some(_) | None => location.clone(),
            };

            let mut confirmations = closing.confirmations.iter();
            let is_new = |known: &Option<String>| location.is_some() && *known != location;
            if confirmations
                .any(|confirmation| confirmation.member == *name && !is_new(&confirmation.location))
            {
                continue;
            }

            let operation = Operation::ConfirmClosing {
                prefix: self.prefix.clone(),
                content,
                location,
            };
            self.submit(signing::identity(folder)?, &encode(&operation)?)
                .await?;
        }

        self.existing().await
    }

    /// Makes the ledger produce blocks while `closing` is in `phase`, because only blocks advance
    /// it. Dropping also begins only with a block, once the time for further copies is over.
    async fn advance(&self, mut closing: Closing, phase: Phase) -> Result<Closing, Failure> {
        let may_begin = phase == Phase::Dropping && closing.phase == Phase::Copying;
        if closing.phase != phase && !(may_begin && closing.ready_us.is_some()) {
            return Ok(closing);
        }

        let nothing = kv::Operation::Raw { bytes: &[] }.to_bytes();
        let nothing = Bytes::from(nothing.expect("an empty operation must be within the limits"));
        let secret = match self.members.first() {
            Some((_, folder)) => signing::identity(folder)?,
            None => self.args.signing.secret(self.common)?,
        };
        let client = self.client(secret).await?;

        loop {
            client.submit(nothing.clone(), Wait::Durable).await?;
            closing = self.existing().await?;
            if closing.phase != phase {
                return Ok(closing);
            }
        }
    }

    /// Submits `operation`, and returns its result as text. Fails if it is rejected.
    async fn submit(&self, secret: SecretKey, operation: &Bytes) -> Result<String, Failure> {
        let client = self.client(secret).await?;
        let submitted = client.submit(operation.clone(), Wait::Durable).await?;
        judge(&client, operation, &submitted).await?;
        Ok(submitted
            .result
            .map(|result| result.value)
            .unwrap_or_default())
    }

    async fn client(&self, secret: SecretKey) -> Result<Client, Failure> {
        let options = Options {
            limit: self.reader.targets.limit,
            ..Options::default()
        };
        self.reader.targets.client_of(secret, options).await
    }
}

fn encode(operation: &Operation) -> Result<Bytes, Failure> {
    let wrong = |why| Failure::usage(why, "a prefix must have 1 to 1024 bytes");
    operation.to_bytes().map(Bytes::from).map_err(wrong)
}

/// Lets a person at a terminal stop before the step that cannot be undone.
fn ask_to_continue(prefix: &[u8]) -> Result<(), Failure> {
    let prefix = show::text(prefix);
    if !io::stdin().is_terminal() || !io::stderr().is_terminal() {
        say(format!(
            "note: no key under {prefix} can ever be written again"
        ));
        return Ok(());
    }

    say(format!(
        "No key under {prefix} can ever be written again. Close it? [y/N]"
    ));
    let mut answer = String::new();
    if io::stdin().read_line(&mut answer).is_ok() && matches!(answer.trim(), "y" | "yes") {
        return Ok(());
    }
    Err(Failure::refused("nothing was closed", ""))
}

/// Describes the archive at `url` for the other members. A directory gets this machine's name, so
/// that equal paths on two machines count as two copies.
fn location_of(url: &str) -> String {
    let path = url.strip_prefix("file://").unwrap_or(url);
    let location = match std::fs::canonicalize(path) {
        Ok(path) => {
            let host = std::fs::read_to_string("/proc/sys/kernel/hostname").unwrap_or_default();
            format!("{}:{}", host.trim(), path.display())
        }
        Err(_) => without_secrets(url).trim_end_matches('/').to_owned(),
    };

    let mut location = location.replace(char::is_control, "?");
    // Leave room for a member's name in brackets.
    let most = LOCATION_BYTES_MAX - NAME_BYTES_MAX - " ()".len();
    while location.len() > most {
        location.pop();
    }
    location
}

fn note_next_step(closing: &Closing) {
    if closing.phase != Phase::Copying {
        return;
    }

    say(
        "next: each member that is not listed runs `consortium space close PREFIX --archive URL \
         --dir MEMBER_DIR` with its own archive. The entries stay on the members until then",
    );

    if let Some(ready_us) = closing.ready_us {
        let time = time::write(ready_us.saturating_add(CLOSING_WAIT_SECONDS * 1_000_000));
        say(format!(
            "note: enough members have agreed, so the wait ends at {time} at the latest"
        ));
    }
}
