//! The options that name a reader, and the notes and errors for values that it cannot read.

use std::cell::RefCell;
use std::collections::BTreeSet;

use bytes::Bytes;
use clap::Args;
use consortium_api::{Encoding, Event};
use consortium_blocks::Genesis;
use consortium_cli::shell::failure::{ErrorName, Failure};
use consortium_cli::shell::next_step::{next, on_ledger};
use consortium_cli::shell::options::{Common, Signing};
use consortium_cli::shell::output::{say, short, warn};
use consortium_cli::shell::{signing, terminal};
use consortium_client::confidential::{ConfidentialError, PRIVATE, is_private};
use consortium_client::entries::{
    Content, Entries, Entry, Error, Listing, QueryOptions, Unreadable,
};
use consortium_committee::Height;
use consortium_crypto::{PublicKey, SecretKey};
use consortium_procedures::ledger::Progress;
use consortium_records::{Moment, Query, Range, is_for_fields};
use serde_json::{Value, json};

use crate::shared::closing::listing::closings;
use crate::shared::entry_advice;
use crate::shared::listing::PageRemarks;
use crate::shared::private_fields::Remarks;
use crate::shared::reads::source::ReadSource;

/// How many different notes on unreadable values one command prints.
const NOTES_MAX: usize = 20;
/// How many unreadable versions the JSON of one command lists.
const LISTED_MAX: usize = 10_000;
/// The number of hex digits that the ledger stores in place of a hidden name.
const TAG_DIGITS: usize = 64;

const USE_BOOKS: &str = "use an archive that `consortium space close` has written for this ledger";

/// The options that name the reader of confidential values.
#[derive(Clone, Debug, Default, Args)]
pub(crate) struct ReadAs {
    /// Decrypt confidential values and private fields as this member, whose key must be in --dir.
    #[arg(long = "as", value_name = "MEMBER")]
    pub(crate) reader: Option<String>,
    /// Decrypt confidential values and private fields with this client key in $CONSORTIUM_HOME.
    #[arg(long = "key", value_name = "NAME")]
    reader_key: Option<String>,
}

impl ReadAs {
    pub(crate) fn name(&self) -> Option<&str> {
        self.reader.as_deref().or(self.reader_key.as_deref())
    }

    pub(crate) fn signing(&self) -> Signing {
        Signing {
            key: self.reader_key.clone(),
            member: self.reader.clone(),
        }
    }

    /// Returns these options, or names the package's member if they name no reader.
    ///
    /// This suits only commands that are useless without decrypting. The others must not put
    /// plain text into exports, proofs and webhooks unless the user names a reader.
    pub(crate) fn or_packaged(&self, common: &Common) -> Result<Self, Failure> {
        if self.name().is_some() || !common.is_packaged {
            return Ok(self.clone());
        }

        Ok(Self {
            reader: signing::members(common)?.pop().map(|(name, _)| name),
            reader_key: None,
        })
    }

    pub(crate) fn required(&self) -> Result<&Self, Failure> {
        if self.name().is_none() {
            let next = "name a reader of the space with --as MEMBER or --key NAME";
            return Err(Failure::usage(
                ErrorName::NeedsReader,
                "this command must decrypt the value",
                next,
            ));
        }

        Ok(self)
    }

    /// Returns the reader's key, if one is named.
    ///
    /// The environment can name a key for signing, which these options then inherit. They therefore
    /// cause an error only if `prefix` lies under `_private/`.
    pub(crate) fn load(
        &self,
        common: &Common,
        genesis: Option<&Genesis>,
        prefix: &[u8],
    ) -> Result<Option<SecretKey>, Failure> {
        if self.name().is_none() {
            return Ok(None);
        }

        let secret = if genesis.is_some() {
            self.signing().secret(common)
        } else {
            let what = "decrypting needs the genesis file, to verify the keys that members send";
            Err(Failure::usage(
                ErrorName::NeedsGenesis,
                what,
                "add --genesis FILE",
            ))
        };

        match secret {
            Ok(secret) => Ok(Some(secret)),
            Err(failure) if is_private(prefix) => Err(failure),
            Err(failure) => {
                say(format!("note: nothing is decrypted: {}", failure.what));
                Ok(None)
            }
        }
    }

    /// Returns the reader for the keys of `source` that begin with `prefix`. It sees what the
    /// members have executed by now.
    pub(crate) async fn of<'a>(
        &self,
        common: &Common,
        source: &'a ReadSource,
        prefix: &[u8],
    ) -> Result<EntryReader<'a>, Failure> {
        let needs_key = self.concerns(prefix)
            || self.name().is_some() && source.may_have_private_fields(prefix).await;
        let mut secret = None;
        if needs_key {
            secret = self.load(common, source.genesis(), prefix)?;
        }
        let reader = self.with_key(source, secret);

        if let Some(targets) = source.targets() {
            let progress = Progress::ask(targets).await?;
            reader.entries.include_executed(progress.executed);
        }
        Ok(reader)
    }

    /// Returns a reader that decrypts with `secret`, if there is one. Unlike [`ReadAs::of`], it
    /// contacts no member, because `tail` can wait for one to start.
    pub(crate) fn with_key<'a>(
        &self,
        source: &'a ReadSource,
        secret: Option<SecretKey>,
    ) -> EntryReader<'a> {
        let mut reader = EntryReader {
            source,
            entries: source.entries(),
            name: None,
            reveals: false,
            notes: RefCell::default(),
            unreadable: RefCell::default(),
        };

        if let Some(secret) = secret {
            reader.entries = reader.entries.read_as(secret);
            reader.name = self.name().map(str::to_owned);
        }
        reader
    }

    /// Returns whether keys that begin with `prefix` may have to be decrypted or translated.
    pub(crate) fn concerns(&self, prefix: &[u8]) -> bool {
        is_private(prefix) || self.name().is_some() && PRIVATE.as_bytes().starts_with(prefix)
    }
}

/// The entries of a source, as the reader that the user has named sees them.
pub(crate) struct EntryReader<'a> {
    pub(crate) source: &'a ReadSource,
    pub(crate) entries: Entries,
    name: Option<String>,
    /// Whether the user has asked for values in place of digests, even without naming a reader.
    pub(crate) reveals: bool,
    notes: RefCell<BTreeSet<String>>,
    unreadable: RefCell<Vec<Value>>,
}

impl EntryReader<'_> {
    pub(crate) fn entries_at(&self, at: Option<Moment>) -> Entries {
        match at {
            Some(moment) => self.entries.at(moment),
            None => self.entries.clone(),
        }
    }

    pub(crate) fn explain<T>(&self, result: Result<T, Error>) -> Result<T, Failure> {
        result.map_err(|error| self.failure(error))
    }

    /// Reads the first page of `query`.
    pub(crate) async fn query(
        &self,
        query: Query,
        options: QueryOptions,
    ) -> Result<Listing, Failure> {
        let pages = self.explain(self.entries.query(query, options).await)?;
        self.source.note_state(pages.page());
        self.source.note_inherited(pages.page());
        Ok(pages)
    }

    /// Reads the version that `key` has now or had `at` a moment. Fails if it has a value that the
    /// page cannot show.
    pub(crate) async fn listing_of(
        &self,
        key: &Bytes,
        at: Option<Moment>,
        options: QueryOptions,
    ) -> Result<Listing, Failure> {
        let pages = self.query(Query::Get(key.clone(), at), options).await?;
        let Some(entry) = pages.page_entries().first() else {
            return Ok(pages);
        };

        let is_shown = match &entry.content {
            Content::Value(_) | Content::Absent | Content::Withheld => true,
            Content::Unreadable(Unreadable::NotRetained) => true,
            // The caller saves the proof, which is evidence of the breach, and then fails.
            Content::Unreadable(Unreadable::Breach) => options.is_for_proof,
            Content::Unreadable(Unreadable::NoReader) => self.source.genesis().is_none(),
            Content::Forgotten => options.keeps_digests && !is_private(key),
            Content::Unreadable(_) | Content::Closed | _ => false,
        };
        if !is_shown {
            return Err(self.no_value(entry).await?);
        }
        Ok(pages)
    }

    /// Returns the value that `stored` stands for, which `key` has in the state at `height`.
    pub(crate) async fn open(
        &self,
        key: &Bytes,
        stored: Bytes,
        height: Height,
    ) -> Result<Bytes, Failure> {
        let entry = self.explain(self.entries.open(key, &stored, None, height).await)?;
        if let Content::Value(value) = entry.content {
            return Ok(value);
        }

        // No reader was named, and before format 3 a plain value can look like ciphertext.
        if entry.content == Content::Unreadable(Unreadable::NoReader) {
            return Ok(stored);
        }
        Err(self.no_value(&entry).await?)
    }

    pub(crate) async fn confidential_prefix(&self, key: &[u8]) -> Result<Option<Bytes>, Failure> {
        self.explain(self.entries.confidential_prefix(key).await)
    }

    /// Returns the part of `prefix` that the members may see.
    pub(crate) async fn public_prefix(&self, prefix: &Bytes) -> Result<Bytes, Failure> {
        self.explain(self.entries.public_prefix(prefix).await)
    }

    /// Fails if the first key of `range` is a hidden name that would be sent to the members. A
    /// listing within one space selects hidden names itself, but a wider one cannot.
    pub(crate) async fn check_start(&self, range: &Range) -> Result<(), Failure> {
        let tag = range.from.last_chunk::<TAG_DIGITS>();
        if tag.is_some_and(|tag| tag.iter().all(u8::is_ascii_hexdigit)) {
            return Ok(());
        }
        let Some(space) = self.confidential_prefix(&range.from).await? else {
            return Ok(());
        };

        let is_hidden = self.public_prefix(&range.from).await? != range.from;
        if is_hidden && !range.prefix.starts_with(&space) {
            let space = terminal::bytes(&space);
            return Err(Failure::refused(
                ErrorName::HiddenName,
                format!("--from is a hidden name in the space {space}, so it was not sent"),
                format!("use {space} as the prefix, or give --from the prefix of that space"),
            ));
        }
        Ok(())
    }

    /// Decrypts an event. Returns `None` if it has no key under `prefix`.
    pub(crate) async fn event(
        &self,
        mut event: Event,
        prefix: &[u8],
    ) -> Result<Option<Event>, Failure> {
        let Some(errors) = self.explain(self.entries.open_event(&mut event, prefix).await)? else {
            return Ok(None);
        };

        for error in errors {
            if let ConfidentialError::Unreadable { key, signer } = &error {
                self.note(does_not_open(key, event.signer.as_deref(), signer));
            } else {
                self.note(self.failure(Error::Confidential(error)).what);
            }
        }
        Ok(Some(event))
    }

    /// Says which values on the current page of `pages` were asked for and could not be read. The
    /// listing goes on, because one writer must not be able to block the export of a whole space.
    pub(crate) fn report(&self, pages: &Listing) {
        for entry in pages.page_entries() {
            // The record says what is wrong with its parts.
            if is_for_fields(&entry.key) {
                continue;
            }

            let remarks = self.remarks_on(entry);
            for note in remarks.notes() {
                self.say_once(note);
            }
            if let Some(breach) = remarks.failure(&entry.key) {
                self.say_once(format!("warning: {}", breach.what));
            }

            let Some(Failure { what, .. }) = self.why_unreadable(entry) else {
                continue;
            };

            let (key, encoding) = Encoding::write(&entry.key);
            let mut listed = self.unreadable.borrow_mut();
            if listed.len() < LISTED_MAX {
                listed.push(json!({
                    "key": key,
                    "encoding": encoding,
                    "version": entry.version,
                    "client": entry.client,
                    "signer": signer_of(entry),
                    "error": what,
                }));
            }

            if is_private(&entry.key) {
                self.note(what);
            } else {
                warn(&what);
            }
        }
    }

    /// Returns the versions that could not be read, for JSON output.
    pub(crate) fn unreadable(&self) -> Vec<Value> {
        self.unreadable.take()
    }

    /// Prints why a value stays encrypted, unless the same reason has been given.
    fn note(&self, what: String) {
        self.say_once(format!("note: a value stays encrypted: {what}"));
    }

    fn say_once(&self, line: String) {
        let mut notes = self.notes.borrow_mut();
        if notes.len() < NOTES_MAX && !notes.contains(&line) {
            say(line.clone());
            notes.insert(line);
        }
    }

    pub(crate) fn remarks_on(&self, entry: &Entry) -> Remarks {
        Remarks::of(entry, self.is_named())
    }

    /// Returns whether the user has named a key to read with, and that key has been loaded.
    pub(crate) fn is_named(&self) -> bool {
        self.name.is_some()
    }

    /// Returns the remarks on the records of the current page of `pages`.
    pub(crate) fn remarks(&self, pages: &Listing) -> PageRemarks {
        let mut all = PageRemarks::new();
        for entry in pages.page_entries() {
            let remarks = self.remarks_on(entry);
            if let Some(version) = entry.version
                && !remarks.is_empty()
            {
                all.insert((entry.key.clone(), version), remarks);
            }
        }
        all
    }

    /// Explains why a command that needs the value of `entry` cannot have it.
    pub(crate) async fn no_value(&self, entry: &Entry) -> Result<Failure, Failure> {
        if let Some(breach) = self.remarks_on(entry).failure(&entry.key) {
            return Ok(breach);
        }

        if entry.content == Content::Unreadable(Unreadable::NoReader) {
            let key = entry.key.clone();
            let error = match self.confidential_prefix(&key).await? {
                Some(prefix) => ConfidentialError::NotReader { prefix },
                None => ConfidentialError::NoSpace { key },
            };
            return Ok(self.failure(Error::Confidential(error)));
        }

        if entry.content == Content::Closed {
            let range = Range::of(entry.stored_key.clone());
            if let Some(closing) = closings(self.source, range).await?.first() {
                let what = format!(
                    "the values under {} are closed",
                    terminal::bytes(&closing.prefix)
                );
                return Ok(Failure::refused(ErrorName::Closed, what, USE_BOOKS));
            }
        }

        let what = format!("the value of {} was forgotten", terminal::bytes(&entry.key));
        let next = match self.source.targets() {
            Some(_) => next![
                on_ledger("history KEY"),
                " still shows who wrote the key and when"
            ],
            None => "the command 'history' still shows who wrote the key and when".into(),
        };
        Ok(self
            .why_unreadable(entry)
            .unwrap_or(Failure::refused(ErrorName::Forgotten, what, next)))
    }

    /// Returns the failure for an entry whose value was looked for in vain.
    fn why_unreadable(&self, entry: &Entry) -> Option<Failure> {
        match &entry.content {
            Content::Unreadable(Unreadable::Encrypted(error)) => {
                let mut failure = self.failure(Error::Confidential((**error).clone()));
                if let ConfidentialError::Unreadable { signer, .. } = &**error {
                    failure.what = does_not_open(&entry.key, signer_of(entry).as_deref(), signer);
                }
                Some(failure)
            }
            Content::Unreadable(Unreadable::Unavailable) => Some(self.unavailable(entry)),
            Content::Unreadable(Unreadable::NoReader) if self.reveals => Some(Failure::refused(
                ErrorName::NeedsReader,
                "its space is confidential, and no reader was named",
                "name a reader of the space with --as MEMBER or --key NAME",
            )),
            Content::Closed => {
                let what = format!("the value of {} is closed", terminal::bytes(&entry.key));
                Some(Failure::refused(ErrorName::Closed, what, USE_BOOKS))
            }
            Content::Value(_)
            | Content::Absent
            | Content::Forgotten
            | Content::Unreadable(_)
            | Content::Withheld
            | _ => None,
        }
    }

    fn unavailable(&self, entry: &Entry) -> Failure {
        if is_private(&entry.key) {
            let key = entry.stored_key.clone();
            return self.failure(Error::Confidential(ConfidentialError::Unavailable { key }));
        }

        let key = terminal::bytes(&entry.key);
        let not_archived = format!("the archive does not have the forgettable value of {key}");
        match self.source {
            ReadSource::Members(_) => Failure::refused(
                ErrorName::ValueUnavailable,
                format!("none of the contacted members has the value of {key}"),
                "list more members with --api. If none of them has the value, its author must \
                 write it again",
            ),
            ReadSource::Archive(..) => Failure::refused(
                ErrorName::NotArchived,
                not_archived,
                "add the newest values with `consortium archive URL --dir MEMBER_DIR`",
            ),
            ReadSource::Book(_) => Failure::refused(
                ErrorName::NotArchived,
                not_archived,
                "try another member's archive",
            ),
        }
    }

    pub(crate) fn failure(&self, error: Error) -> Failure {
        let is_unnamed = self.name.is_none()
            && matches!(
                error,
                Error::Confidential(ConfidentialError::NotReader { .. })
            );

        let mut failure =
            entry_advice::of_entries(error, self.source.targets(), self.name.as_deref());
        if is_unnamed {
            "this space is confidential, and no reader was named".clone_into(&mut failure.what);
        }
        failure
    }
}

/// Returns the names of all who signed `entry`, as the ledger writes them.
fn signer_of(entry: &Entry) -> Option<String> {
    (!entry.signers.is_empty()).then(|| entry.signers.join(","))
}

fn does_not_open(key: &[u8], signer: Option<&str>, client: &PublicKey) -> String {
    let signer = signer.map_or_else(|| short(client), |name| terminal::bytes(name.as_bytes()));
    let key = terminal::bytes(key);
    format!("what {signer} wrote to {key} does not open with the keys of its space")
}
