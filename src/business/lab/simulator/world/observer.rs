//! Finds out what a step has really done, from verified reads and from the blocks.

use std::collections::BTreeMap;

use consortium_client::api::{Event, Wait};
use consortium_client::application::records::{Condition, Operation, Transaction};
use consortium_client::confidential::PRIVATE;
use consortium_client::entries::{self, Entries, Entry};
use consortium_client::{Client, Keystore, Members, Tail, TrustRoot};
use futures_util::future::try_join_all;

use super::World;
use super::ledger::{Ledger, OBSERVER, REQUEST_TIME_MAX};
use crate::Result;
use crate::findings::Symptom;
use crate::markers::{self, Marker};
use crate::model::{Content, Object, Origin, Place, View};
use crate::plan::Company;

/// A public value that every search must find, which shows that it looks in the right place.
pub(super) const CONTROL: Marker = Marker(9999);

pub(super) struct Observer {
    /// Reads without a key, and leaves records as the ledger stores them.
    pub(super) stored: Entries,
    /// Reads with each company's identity key.
    pub(super) readers: BTreeMap<Company, Entries>,
    /// Skips the checks of a client, which would refuse the control value as a mistyped key.
    writer: Client,
    events: Tail,
    /// The events that the companies have not tried to decrypt yet.
    unopened: Vec<Event>,
}

/// A key's newest version.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) struct Newest {
    pub(super) version: u64,
    pub(super) is_absent: bool,
}

impl Observer {
    pub(super) fn new(ledger: &Ledger) -> Result<Self> {
        let entries = ledger.members()?.entries(&TrustRoot::of(&ledger.genesis)?);
        let mut readers = BTreeMap::new();
        for &company in Company::ALL {
            readers.insert(company, entries.read_as(ledger.identity(company)?));
        }

        let key = Keystore::at(OBSERVER).key(OBSERVER)?;
        let one_member = Members::new(ledger.apis()?.pop(), REQUEST_TIME_MAX);
        Ok(Self {
            stored: entries.withholding().with_stored_records(),
            readers,
            writer: ledger.signer(key)?.without_lookups(),
            events: one_member.events(0),
            unopened: Vec::new(),
        })
    }

    /// Returns `None` if the key is closed, and no member serves it.
    pub(super) async fn newest(&self, key: &str) -> Result<Option<Newest>> {
        let entry = self.stored.read(key).await?;
        let is_absent = entry.content == entries::Content::Absent;
        Ok(entry.version.map(|version| Newest { version, is_absent }))
    }

    /// Sends the control value, and returns its block's height. Earlier writes have ended by then.
    pub(super) async fn make_block(&self) -> Result<u64> {
        // A condition needs no space, so no rulebook or vote can keep it out of the block.
        let control = Transaction::default().only_if(CONTROL.to_string(), Condition::Absent);
        let operation = Operation::Transact(control).to_bytes()?;
        let submitted = self.writer.submit(operation.into(), Wait::Durable).await?;
        Ok(submitted.height.0)
    }
}

pub(super) fn object_of(entry: &Entry) -> Option<Object> {
    entry.json().ok().flatten()
}

pub(super) fn view_of(entry: &Entry) -> View {
    match object_of(entry) {
        Some(object) => View::Present(Content::of(&object)),
        None if entry.content == entries::Content::Absent => View::Absent,
        None if entry.content == entries::Content::Closed => View::Closed,
        None => View::Hidden,
    }
}

impl World {
    /// Searches the new blocks and requests, and returns whether both had the control value.
    pub(super) async fn search_traffic(&mut self) -> Result<bool> {
        let mut blocks = String::new();
        let end = self
            .observer
            .stored
            .list("nothing/")
            .await?
            .position()
            .sequence();
        while self.observer.events.position() < end {
            let event = self.observer.events.next().await?;
            blocks += &serde_json::to_string(&event)?;
            self.observer.unopened.push(event);
        }

        let requests = self.ledger.proxy.take_requests();
        self.model.search(Place::Block, "a block", &blocks);
        self.model.search(Place::Request, "a request", &requests);
        Ok(markers::find(blocks).contains(&CONTROL) && markers::find(requests).contains(&CONTROL))
    }

    /// Lets every company decrypt what it can of the new transactions, even rejected ones.
    pub(super) async fn decrypt_blocks(&mut self) -> Result<()> {
        for event in std::mem::take(&mut self.observer.unopened) {
            for (&company, reader) in &self.observer.readers {
                let mut opened = event.clone();
                match reader.open_event(&mut opened, b"").await {
                    // No book has the value of a rejected write, so there is nothing to decrypt.
                    Err(error) if error.claims_closed() && event.result.code != 0 => continue,
                    result => result?,
                };

                let operation = opened.operation.to_string();
                self.model
                    .search(Place::Kept(company), "a decrypted block", operation);
            }
        }
        Ok(())
    }

    /// Lets every company read the record.
    pub(super) async fn check_record(&mut self, key: &str) -> Result<()> {
        let reads = self
            .observer
            .readers
            .values()
            .map(|reader| reader.read(key));
        for (&company, entry) in Company::ALL.iter().zip(try_join_all(reads).await?) {
            self.check_entry(company, key, &entry);
        }
        Ok(())
    }

    pub(super) fn check_entry(&mut self, company: Company, key: &str, entry: &Entry) {
        let view = view_of(entry);
        if self.awaits_access(company, key, &view) {
            return;
        }

        let Some(breach) = &entry.breach else {
            self.model.check_read(company, key, &view);
            self.office(company).seen.extend(view.markers());
            return;
        };

        let detail = format!("{company} sees the breach: {breach}");
        if breach.is_unchecked {
            self.model.report_unchecked(key, &detail);
        } else {
            self.model
                .report(Symptom::FalseBreach, key, &Origin::default(), &detail);
        }
    }

    /// Returns whether `view` may be hidden only because the company has a new identity key, which
    /// the owner of the confidential space has yet to accept.
    pub(super) fn awaits_access(&self, company: Company, key: &str, view: &View) -> bool {
        let unaccepted = &self.offices[&Company::Alice].unaccepted;
        *view == View::Hidden && key.starts_with(PRIVATE) && unaccepted.contains_key(company.word())
    }
}
