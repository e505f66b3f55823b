//! Followers, feeds and event streams, which all have the calls `next`, `position` and `close`.
//!
//! A stream connects at its first `next`, and from its last position in a forked process.
//!
//! A `next` that fails or is cancelled loses no item. The Rust client's streams guarantee that, and
//! an event is held here until it has been decrypted.

use std::sync::{Arc, Mutex};

use consortium_client::api::{Chosen, Event, EventFilter, Whose};
use consortium_client::crypto::SecretKey;
use consortium_client::entries::{Change, Entries, Follower};
use consortium_client::feed::{Feed, Position};
use consortium_client::unstable::lock;
use consortium_client::{AgreementEvent, Bytes, Tail};
use consortium_engine_client::unstable::may_have_confidential_spaces;
use tokio::sync::watch;

use crate::arguments::Arguments;
use crate::client::{Client, Connection};
use crate::error::Error;
use crate::process::PerProcess;
use crate::results;
use crate::value::{Value, map};

/// The object behind the handle of a follower, a feed or an event stream.
pub(crate) struct Stream {
    client: Arc<Client>,
    kind: Kind,
    prefix: Bytes,
    /// The sequence number of the first transaction that is not delivered.
    end: Option<u64>,
    progress: Mutex<Progress>,
    source: PerProcess<tokio::sync::Mutex<Option<Source>>>,
    is_closed: watch::Sender<bool>,
}

/// A copy of the source's position, which can be read while `next` waits.
struct Progress {
    position: Position,
    /// The number of items that `next` has returned.
    items: u64,
    before_last_item: Position,
}

enum Kind {
    Entries {
        reveals: bool,
    },
    Changes,
    Events {
        signer: Option<Whose>,
        party: Option<String>,
    },
}

enum Source {
    Entries(Box<Follower>),
    Changes(Box<Feed>),
    Events(Box<Events>),
}

struct Events {
    tail: Tail,
    /// The ledger's entries, which decrypt events, if its application is `records`.
    entries: Option<Entries>,
    /// The prefix that is compared after decryption, because the members must not see it.
    hidden_prefix: Bytes,
    held: Option<Event>,
}

impl Stream {
    /// Reads the arguments of `follow`, `changes` or `events`.
    pub(crate) fn parse(
        client: Arc<Client>,
        method: &str,
        given: &mut Arguments,
    ) -> Result<Self, Error> {
        let (kind, from, end) = match method {
            "follow" => {
                let reveals = given.or_default("reveal")?;
                (Kind::Entries { reveals }, given.required("from")?, None)
            }
            "changes" => {
                let from = given.optional("from")?.unwrap_or(Position::from(0));
                (Kind::Changes, from, given.optional("end")?)
            }
            _ => {
                let kind = Kind::Events {
                    signer: given.optional("signer")?,
                    party: given.optional("party")?,
                };
                let from: u64 = given.or_default("from")?;
                (kind, from.into(), given.optional("end")?)
            }
        };

        Ok(Self {
            client,
            kind,
            prefix: given.or_default("prefix")?,
            end,
            progress: Mutex::new(Progress {
                position: from,
                items: 0,
                before_last_item: from,
            }),
            source: PerProcess::new(),
            is_closed: watch::Sender::new(false),
        })
    }

    /// Returns where to resume. If the program has `received` one item fewer than `next` has
    /// returned, because that item is still on its way, the position comes before it.
    pub(crate) fn position(&self, received: Option<u64>) -> Value {
        let progress = lock(&self.progress);
        let mut position = progress.position;
        if received.is_some_and(|received| received < progress.items) {
            position = progress.before_last_item;
        }

        match self.kind {
            Kind::Events { .. } => position.sequence().into(),
            Kind::Entries { .. } | Kind::Changes => position.to_string().into(),
        }
    }

    pub(crate) fn close(&self) {
        self.is_closed.send_replace(true);
        self.source.clear();
    }

    /// Waits for the next item, and returns null at the end or once the stream is closed.
    pub(crate) async fn next(&self) -> Result<Value, Error> {
        let mut is_closed = self.is_closed.subscribe();
        tokio::select! {
            biased;
            _ = is_closed.wait_for(|is_closed| *is_closed) => Ok(Value::Null),
            item = self.next_item() => item,
        }
    }

    async fn next_item(&self) -> Result<Value, Error> {
        let slot = self.source.get_or_insert_with(Default::default);
        let mut slot = slot.lock().await;
        let source = match &mut *slot {
            Some(source) => source,
            empty => empty.insert(self.connect(&*self.client.connection().await?).await?),
        };

        while self
            .end
            .is_none_or(|end| source.position().sequence() < end)
        {
            let (item, sequence) = source.step().await?;

            // The members skip the events that the filter excludes, possibly beyond the end.
            if let Some(end) = self.end.filter(|end| sequence >= Some(*end)) {
                lock(&self.progress).position = end.into();
                break;
            }
            let mut progress = lock(&self.progress);
            let before = std::mem::replace(&mut progress.position, source.position());
            if let Some(item) = item {
                progress.items += 1;
                progress.before_last_item = before;
                return Ok(item);
            }
        }
        Ok(Value::Null)
    }

    async fn connect(&self, connection: &Connection) -> Result<Source, Error> {
        let from = lock(&self.progress).position;
        let trust = connection.client.trust();
        match &self.kind {
            Kind::Entries { reveals } => {
                let mut follower = connection.entries.follow(&self.prefix, from)?;
                if *reveals {
                    follower = follower.reveal();
                }
                Ok(Source::Entries(Box::new(follower)))
            }
            Kind::Changes => {
                let mut feed = connection
                    .members
                    .changes(self.prefix.clone(), from, trust)?;
                if let Some(key) = &connection.key {
                    feed = feed.read_as(key.clone());
                }
                Ok(Source::Changes(Box::new(feed)))
            }
            Kind::Events { signer, party } => {
                let mut filter = EventFilter::new(self.prefix.clone(), signer.clone());
                filter.party.clone_from(party);
                let events = Events::connect(connection, from.sequence(), filter).await?;
                Ok(Source::Events(Box::new(events)))
            }
        }
    }
}

impl Source {
    fn position(&self) -> Position {
        match self {
            Self::Entries(follower) => follower.position(),
            Self::Changes(feed) => feed.position(),
            Self::Events(events) => match &events.held {
                Some(event) => event.sequence.into(),
                None => events.tail.position().into(),
            },
        }
    }

    /// Advances the position. Returns the item that it has passed, if there is one, and the
    /// sequence number of an event.
    async fn step(&mut self) -> Result<(Option<Value>, Option<u64>), Error> {
        match self {
            Self::Entries(follower) => {
                let change = follower.advance().await?.and_then(|(_, change)| change);
                let position = follower.position().to_string();
                let item = change.map(|change| followed(change, position));
                Ok((item.transpose()?, None))
            }
            Self::Changes(feed) => Ok((feed.step().await?.map(results::change), None)),
            Self::Events(events) => events.step().await,
        }
    }
}

fn followed(change: Change, position: String) -> Result<Value, Error> {
    match change {
        Change::Entry(entry) => Ok(map! { "entry": results::entry(&entry), "position": position }),
        Change::Reload {
            prefix, is_one_key, ..
        } => Ok(map! { "reload": prefix, "is_one_key": is_one_key, "position": position }),
        _ => Err(Error::other("the follower has met an unknown change")),
    }
}

impl Events {
    async fn connect(
        connection: &Connection,
        from: u64,
        mut filter: EventFilter,
    ) -> Result<Self, Error> {
        let mut entries = None;
        let mut hidden_prefix = Bytes::new();
        if may_have_confidential_spaces(Some(&connection.genesis)) {
            let public_prefix = connection.entries.public_prefix(&filter.prefix).await?;
            if public_prefix != filter.prefix {
                hidden_prefix = std::mem::replace(&mut filter.prefix, public_prefix);
            }
            entries = Some(connection.entries.clone());
        }

        let reader = connection.key.as_ref().map(SecretKey::public);
        let trust = connection.client.trust();
        let tail = connection.members.events_for(reader, from, trust);
        Ok(Self {
            tail: tail.only(filter),
            entries,
            hidden_prefix,
            held: None,
        })
    }

    async fn step(&mut self) -> Result<(Option<Value>, Option<u64>), Error> {
        let mut event = match &self.held {
            Some(event) => event.clone(),
            None => match self.tail.step().await? {
                Chosen::Event(event) => self.held.insert(*event).clone(),
                Chosen::Passed { last } => return Ok((None, Some(last))),
            },
        };
        let sequence = event.sequence;

        let mut step = None;
        let mut unreadable = Some(Vec::new());
        if let Some(entries) = &self.entries {
            step = AgreementEvent::of(&event);
            unreadable = entries.open_event(&mut event, &self.hidden_prefix).await?;
        }
        self.held = None;

        let item = unreadable.map(|unreadable| results::event(event, step, unreadable));
        Ok((item, Some(sequence)))
    }
}
