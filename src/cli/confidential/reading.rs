//! Decrypts what `get`, `list`, `history`, `diff` and `tail` print, for the reader that the user
//! names. It works the same for members and for archives.

use std::cell::RefCell;
use std::collections::BTreeSet;

use bytes::Bytes;
use clap::Args;
use serde_json::{Value, json};

use super::explain;
use crate::api::{self, DetailedEvent, Encoding, Event};
use crate::application::Application;
use crate::application::records::{Next, Operation, Query, Records, Version};
use crate::blocks::{Chance, Genesis};
use crate::cli::args::Common;
use crate::cli::failure::Failure;
use crate::cli::output::{say, short};
use crate::cli::reads::source::ReadSource;
use crate::cli::reads::{GetArgs, Printed};
use crate::cli::records::show;
use crate::cli::signing::Signing;
use crate::client::confidential::{
    ConfidentialError, DisclosureFile, Fetched, Opener, PRIVATE, Pages, Unreadable, is_possible,
    is_private, private_keys,
};
use crate::client::{AgreementEvent, AgreementStep, Page, Proved};
use crate::crypto::{PublicKey, SecretKey};

/// How many different notes on unreadable values one command prints.
const NOTES_MAX: usize = 20;
/// How many unreadable versions the JSON of one command lists.
const LISTED_MAX: usize = 10_000;

/// The options that name the reader of confidential values.
#[derive(Clone, Debug, Default, Args)]
pub(crate) struct ReadAs {
    /// Decrypt confidential values with the identity key of this member, which must be in --dir.
    #[arg(long = "as", value_name = "MEMBER")]
    reader: Option<String>,
    /// Decrypt confidential values with this client key in $CONSORTIUM_HOME.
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

    pub(super) fn required(&self) -> Result<&Self, Failure> {
        if self.name().is_none() {
            let next = "name a reader of the space with --as MEMBER or --key NAME";
            return Err(Failure::usage("this command must decrypt the value", next));
        }

        Ok(self)
    }

    /// Returns the reader's key, if one is named and the keys under `prefix` may need it.
    ///
    /// The environment can name a key for signing, which these options then inherit. They therefore
    /// cause an error only if `prefix` lies under `_private/`.
    pub(crate) fn secret(
        &self,
        common: &Common,
        genesis: Option<&Genesis>,
        prefix: &[u8],
    ) -> Result<Option<SecretKey>, Failure> {
        if self.name().is_none() || !self.concerns(prefix) {
            return Ok(None);
        }

        let secret = if genesis.is_some() {
            self.signing().secret(common)
        } else {
            let what = "decrypting needs the genesis file, to verify the keys that members send";
            Err(Failure::usage(what, "add --genesis FILE"))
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

    /// Returns the decrypter for the keys of `source` that begin with `prefix`.
    pub(crate) fn of<'a>(
        &self,
        common: &Common,
        source: &'a ReadSource,
        prefix: &[u8],
    ) -> Result<Decrypter<'a>, Failure> {
        let secret = self.secret(common, source.genesis(), prefix)?;
        let genesis = source
            .genesis()
            .filter(|genesis| is_possible(Some(genesis)));

        Ok(Decrypter {
            source,
            name: secret.as_ref().and(self.name()).map(str::to_owned),
            opener: genesis.map(|genesis| Opener::new(source, genesis.chain(), secret)),
            hidden: None,
            notes: RefCell::default(),
            unreadable: RefCell::default(),
        })
    }

    /// Returns whether keys that begin with `prefix` may have to be decrypted or translated.
    pub(crate) fn concerns(&self, prefix: &[u8]) -> bool {
        is_private(prefix) || self.name().is_some() && PRIVATE.as_bytes().starts_with(prefix)
    }
}

/// Reads the current value of `key` for `get`. Returns `None` if it is in no confidential space.
pub(in crate::cli) async fn get(
    common: &Common,
    key: &Bytes,
    args: &GetArgs,
) -> Result<Option<(Printed, Option<Chance>)>, Failure> {
    if !is_private(key) {
        return Ok(None);
    }

    let source = ReadSource::of_keys(common, &args.source, false, key).await?;
    let decrypter = args.reader.of(common, &source, key)?;
    if !decrypter.is_confidential(key).await? {
        return Ok(None);
    }

    let page = decrypter.only(Query::Get(key.clone(), None)).await?;
    if let Some(path) = &args.proof {
        source.write_proof(path, &page.proof).await?;
        say(
            "note: the proof shows only the encrypted value. The command 'disclose' proves its \
             content",
        );
    }

    let entry = page.answer.entries.first();
    let value = entry.and_then(|entry| entry.version.as_ref()?.value.as_deref());
    let (value, encoding) = value.map(Encoding::write).unzip();
    let value = api::Value {
        key: Encoding::write(key).0,
        value,
        encoding: encoding.unwrap_or_default(),
        height: page.height,
        state_root: page.header().state,
        certified: true,
        proof: None,
    };

    let stale_seconds = page.stale_for.map(|age| age.as_secs());
    let printed = Printed {
        value,
        stale_seconds,
    };
    Ok(Some((printed, source.chance().await)))
}

impl Pages for &ReadSource {
    type Error = Failure;

    async fn first(&self, query: Query) -> Result<Page, Failure> {
        ReadSource::first(self, query).await
    }

    async fn next(&self, page: &Page) -> Result<Option<Page>, Failure> {
        ReadSource::next(self, page).await
    }

    async fn envelope(&self, key: &[u8], stand_in: &[u8]) -> Result<Fetched, Failure> {
        match self {
            ReadSource::Members(reader) => {
                let fetched = Fetched::ask(reader.targets.asks(), key, stand_in).await;
                fetched.map_err(|error| reader.targets.request_failed(&error))
            }
            ReadSource::Archive(archive) => {
                let envelope = archive.forgettable(key, stand_in)?;
                Ok(envelope.map_or(Fetched::Absent, Fetched::Envelope))
            }
            ReadSource::Book(book) => book.forgettable(key, stand_in),
        }
    }
}

/// Reads pages and events, and decrypts what the named reader may read. Without a reader, it only
/// keeps hidden names from being sent to the members.
pub(crate) struct Decrypter<'a> {
    source: &'a ReadSource,
    /// `None` if the ledger cannot have confidential spaces, or they cannot be verified.
    opener: Option<Opener<&'a ReadSource>>,
    name: Option<String>,
    /// The hidden prefix that events must match.
    hidden: Option<Bytes>,
    notes: RefCell<BTreeSet<String>>,
    unreadable: RefCell<Vec<Value>>,
}

impl<'a> Decrypter<'a> {
    /// Returns the first page of `query`. Hidden names have no order on the ledger, so a range of
    /// them is read completely, and is returned as one page of at most `limit` items.
    pub(crate) async fn first(&self, query: Query, limit: Option<u64>) -> Result<Page, Failure> {
        let Some(opener) = &self.opener else {
            return self.source.first(query).await;
        };

        if let Query::List(range, _) | Query::Diff(range, ..) = &query
            && let Some(prefix) = self.hiding(&range.prefix).await?
        {
            if self.name.is_some() {
                return self.whole(opener, query, limit).await;
            }
            if prefix != range.prefix {
                return Err(self.failure(ConfidentialError::NotReader { prefix }));
            }
            return self.source.first(query).await;
        }

        let stored = opener.stored_query(query).await;
        let page = self
            .source
            .first(stored.map_err(|error| self.failure(error))?);
        self.open(page.await?).await
    }

    pub(crate) async fn next(&self, page: &Page) -> Result<Option<Page>, Failure> {
        match self.source.next(page).await? {
            Some(next) => self.open(next).await.map(Some),
            None => Ok(None),
        }
    }

    /// Reads the one version that `query` asks for, and fails if it cannot be decrypted.
    pub(crate) async fn only(&self, query: Query) -> Result<Page, Failure> {
        let Some(opener) = &self.opener else {
            return self.source.first(query).await;
        };
        let mut opened = opener
            .query(query)
            .await
            .map_err(|error| self.failure(error))?;
        if let Some(unreadable) = opened.unreadable.pop() {
            return Err(self.failure_of(unreadable));
        }

        let is_erased = |version: &Version| version.is_forgotten && version.value.is_some();
        let mut private = opened
            .answer
            .entries
            .iter()
            .filter(|entry| is_private(&entry.key));
        if let Some(entry) = private.find(|entry| entry.version.as_ref().is_some_and(is_erased)) {
            let key = entry.key.clone();
            return Err(self.failure(ConfidentialError::Forgotten { key }));
        }

        opened.first.answer = opened.answer;
        Ok(opened.first)
    }

    /// Returns whether `key` lies in a confidential space.
    pub(crate) async fn is_confidential(&self, key: &[u8]) -> Result<bool, Failure> {
        let Some(opener) = &self.opener else {
            return Ok(false);
        };

        let space = opener
            .space(key)
            .await
            .map_err(|error| self.failure(error))?;
        Ok(space.is_some())
    }

    /// Returns the prefix of the space that contains `prefix`, if that space hides its names.
    async fn hiding(&self, prefix: &[u8]) -> Result<Option<Bytes>, Failure> {
        match &self.opener {
            Some(opener) => opener
                .hiding(prefix)
                .await
                .map_err(|error| self.failure(error)),
            None => Ok(None),
        }
    }

    /// Returns the versions that could not be decrypted, for JSON output.
    pub(crate) fn unreadable(&self) -> Vec<Value> {
        self.unreadable.take()
    }

    pub(crate) async fn disclose(
        &self,
        key: &Bytes,
        version: Option<u64>,
    ) -> Result<DisclosureFile, Failure> {
        let disclosed = match &self.opener {
            Some(opener) => opener.disclose(key, version).await,
            None => Err(ConfidentialError::NoSpace { key: key.clone() }),
        };
        disclosed.map_err(|error| self.failure(error))
    }

    /// Replaces the prefix of an event filter with that of its space, if it has a hidden part.
    pub(crate) async fn hide(&mut self, prefix: &mut Bytes) -> Result<(), Failure> {
        let Some(whole) = self.hiding(prefix).await?.filter(|whole| *whole != *prefix) else {
            return Ok(());
        };
        if self.name.is_none() {
            return Err(self.failure(ConfidentialError::NotReader { prefix: whole }));
        }

        self.hidden = Some(std::mem::replace(prefix, whole));
        Ok(())
    }

    /// Decrypts an event if there is a decrypter. Returns `None` if the event does not match the
    /// prefix that [`Decrypter::hide`] has kept from the members.
    pub(crate) async fn event(
        decrypter: Option<&Self>,
        detailed: DetailedEvent,
    ) -> Result<Option<DetailedEvent>, Failure> {
        match decrypter.filter(|decrypter| decrypter.name.is_some()) {
            Some(decrypter) => decrypter.open_event(detailed).await,
            None => Ok(Some(detailed)),
        }
    }

    async fn open_event(
        &self,
        mut detailed: DetailedEvent,
    ) -> Result<Option<DetailedEvent>, Failure> {
        let hidden = self.hidden.as_deref();
        let records = Records::new();
        let event = &mut detailed.event;
        let bytes = match event.operation.as_str() {
            Some(digits) => hex::decode(digits).ok(),
            None => records.operation_from_json(&event.operation).ok(),
        };
        let bytes = bytes.filter(|bytes| !private_keys(bytes).is_empty());
        let Some(bytes) = bytes else {
            return Ok(Some(detailed));
        };
        let Some(opener) = self.reader() else {
            return Ok(Some(detailed));
        };
        let Some(sealer) = self.sealer_of(&bytes, event).await? else {
            return Ok(Some(detailed));
        };

        let opened = opener.open_partly(&bytes, &sealer).await;
        let (opened, errors) = opened.map_err(|error| self.failure(error))?;
        let mut keys = private_keys(&opened).into_iter();
        if errors.is_empty()
            && hidden.is_some_and(|prefix| !keys.any(|key| key.starts_with(prefix)))
        {
            return Ok(None);
        }

        for error in errors {
            if let ConfidentialError::Unreadable { key, .. } = &error {
                self.note(does_not_open(key, detailed.signer.as_deref(), &sealer));
            } else {
                self.note(self.failure(error).what);
            }
        }

        event.operation = records.operation_to_json(&opened);
        let named = DetailedEvent::new(event.clone(), 0, None, &records.keys(&opened));
        detailed.subject = named.subject;
        Ok(Some(detailed))
    }

    /// Returns the key that sealed `operation`, the operation of `event`. An acceptance repeats
    /// what the proposer has sealed. Only the last one names the proposer, so the others can be
    /// opened only while the ledger keeps the agreement.
    async fn sealer_of(
        &self,
        operation: &[u8],
        event: &Event,
    ) -> Result<Option<PublicKey>, Failure> {
        let Ok(Operation::Accept(id, _)) = Operation::from_bytes(operation) else {
            return Ok(Some(event.client));
        };

        if let Some(AgreementStep::Executed { proposer, .. }) =
            AgreementEvent::of(event).map(|event| event.step)
        {
            return Ok(Some(proposer));
        }

        let page = self.source.first(Query::Agreement(id)).await?;
        Ok(page
            .answer
            .agreements
            .first()
            .map(|agreement| agreement.proposer.client))
    }

    fn reader(&self) -> Option<&Opener<&'a ReadSource>> {
        match self.name {
            Some(_) => self.opener.as_ref(),
            None => None,
        }
    }

    async fn open(&self, mut page: Page) -> Result<Page, Failure> {
        if let Some(opener) = self.reader() {
            let unreadable = opener.open_answer(&mut page.answer).await;
            self.report(unreadable.map_err(|error| self.failure(error))?);
        }
        Ok(page)
    }

    async fn whole(
        &self,
        opener: &Opener<&ReadSource>,
        query: Query,
        limit: Option<u64>,
    ) -> Result<Page, Failure> {
        let opened = opener
            .query(query)
            .await
            .map_err(|error| self.failure(error))?;
        let mut page = opened.first;
        let mut answer = opened.answer;

        let limit = limit.map_or(usize::MAX, |limit| limit as usize);
        let entry = answer.entries.get(limit).map(|entry| &entry.key);
        let next = entry.or(answer
            .differences
            .get(limit)
            .map(|difference| &difference.key));
        answer.next = next.cloned().map(Next::Key);
        answer.entries.truncate(limit);
        answer.differences.truncate(limit);

        page.answer = answer;
        self.report(opened.unreadable);
        Ok(page)
    }

    fn report(&self, all: Vec<Unreadable<Failure>>) {
        for unreadable in all {
            let (key, encoding) = Encoding::write(&unreadable.key);
            let mut item = json!({
                "key": key,
                "encoding": encoding,
                "version": unreadable.version,
                "client": unreadable.client,
                "signer": unreadable.signer,
            });

            let what = self.failure_of(unreadable).what;
            item["error"] = what.clone().into();
            self.note(what);

            let mut listed = self.unreadable.borrow_mut();
            if listed.len() < LISTED_MAX {
                listed.push(item);
            }
        }
    }

    /// Prints why a value stays encrypted, unless the same reason has been given.
    fn note(&self, what: String) {
        let mut notes = self.notes.borrow_mut();
        if notes.len() < NOTES_MAX && !notes.contains(&what) {
            say(format!("note: a value stays encrypted: {what}"));
            notes.insert(what);
        }
    }

    fn failure_of(&self, unreadable: Unreadable<Failure>) -> Failure {
        let is_signers_fault = matches!(unreadable.error, ConfidentialError::Unreadable { .. });
        let mut failure = self.failure(unreadable.error);
        if is_signers_fault {
            let signer = unreadable.signer.as_deref();
            let key = &unreadable.client;
            failure.what = does_not_open(&unreadable.key, signer, key);
        }
        failure
    }

    fn failure(&self, error: ConfidentialError<Failure>) -> Failure {
        let is_unnamed =
            self.name.is_none() && matches!(error, ConfidentialError::NotReader { .. });
        let mut failure = explain(error, self.name.as_deref());
        if is_unnamed {
            "this space is confidential, and no reader was named".clone_into(&mut failure.what);
        }
        failure
    }
}

fn does_not_open(key: &[u8], signer: Option<&str>, client: &PublicKey) -> String {
    let signer = signer.map_or_else(|| short(client), |name| show::text(name.as_bytes()));
    let key = show::text(key);
    format!("what {signer} wrote to {key} does not open with the keys of its space")
}
