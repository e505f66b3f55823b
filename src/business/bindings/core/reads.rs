//! The calls that read.

use std::sync::Arc;

use consortium_client::api::ProblemCode;
use consortium_client::application::records::{Agreement, LIMIT, LIMIT_MAX, Moment, Query, Range};
use consortium_client::confidential::is_private;
use consortium_client::crypto::Digest;
use consortium_client::entries::{
    self, Content, Entries, Entry, Figures, Listing, Month, QueryOptions, Unreadable,
};
use consortium_client::{Bytes, Neighbours, Page};
use consortium_engine_client::unstable::may_have_confidential_spaces;

use crate::arguments::Arguments;
use crate::client::Connection;
use crate::error::Error;
use crate::process::PerProcess;
use crate::results;
use crate::value::{Handle, Value, map};

/// A read whose arguments are valid.
pub(crate) enum Read {
    Genesis,
    Entries(View, Bytes, EntryRead),
    Get(Bytes),
    Query(Query),
    NextPage(Arc<Pages>),
    Agreement(Digest),
    Agreements(String),
}

/// The options of a read of one key or prefix.
pub(crate) enum EntryRead {
    Entry,
    Totals { month: Option<Month> },
    ListTotals { month: Option<Month> },
    TotalsProof { month: Option<Month> },
    Proof,
    Disclosure { version: Option<u64> },
    List { with_proofs: bool },
    History { with_proofs: bool },
}

/// The options that all reads of entries have.
pub(crate) struct View {
    at: Option<Moment>,
    is_withholding: bool,
    with_neighbours: bool,
}

impl Read {
    /// Reads the arguments of `method`, or returns `None` if that is not a read.
    pub(crate) fn parse(method: &str, given: &mut Arguments) -> Result<Option<Self>, Error> {
        let read = match method {
            "connect" => Self::Genesis,
            "get" => Self::Get(given.required("key")?),
            "query" => parse_query(given)?,
            "agreement" => Self::Agreement(given.required("agreement")?),
            "agreements" => Self::Agreements(given.required("member")?),
            _ => return Self::parse_entry_read(method, given),
        };
        Ok(Some(read))
    }

    fn parse_entry_read(method: &str, given: &mut Arguments) -> Result<Option<Self>, Error> {
        let read = match method {
            "read" => EntryRead::Entry,
            "totals" => EntryRead::Totals {
                month: month_in(given)?,
            },
            "list_totals" => EntryRead::ListTotals {
                month: month_in(given)?,
            },
            "prove_totals" => EntryRead::TotalsProof {
                month: month_in(given)?,
            },
            "prove" => EntryRead::Proof,
            "disclose" => EntryRead::Disclosure {
                version: given.optional("version")?,
            },
            "list" => EntryRead::List {
                with_proofs: given.or_default("with_proofs")?,
            },
            "history" => EntryRead::History {
                with_proofs: given.or_default("with_proofs")?,
            },
            _ => return Ok(None),
        };

        let is_list = matches!(method, "list" | "list_totals");
        let key = given.required(if is_list { "prefix" } else { "key" })?;
        let view = View {
            at: given.optional("at")?,
            is_withholding: given.or_default("withholding")?,
            with_neighbours: given.or_default("with_neighbours")?,
        };
        Ok(Some(Self::Entries(view, key, read)))
    }

    pub(crate) async fn run(self, connection: &Connection) -> Result<Value, Error> {
        match self {
            Self::Genesis => Ok(map! { "genesis": connection.genesis.to_json() }),
            Self::Entries(view, key, read) => {
                read.run(&view.of(&connection.entries), &key, view.at).await
            }
            Self::Get(key) => get(connection, &key).await,
            Self::Query(query) => {
                let listing = keeping_digests(&connection.entries, query).await?;
                Pages::new(listing, true).next_proof().await
            }
            Self::NextPage(pages) => pages.next_proof().await,
            Self::Agreement(id) => {
                let page = connection.client.agreement(id).await?;
                match page.answer.agreements.first() {
                    Some(agreement) => opened(connection, agreement, page.time_us).await,
                    None => Ok(Value::Null),
                }
            }
            Self::Agreements(member) => agreements(connection, member).await,
        }
    }
}

fn month_in(given: &mut Arguments) -> Result<Option<Month>, Error> {
    let Some(text) = given.optional::<String>("month")? else {
        return Ok(None);
    };
    match text.parse::<Month>() {
        Ok(month) => Ok(Some(month)),
        Err(error) => Err(Error::invalid(format!("month: {error}"))),
    }
}

fn figures(figures: Figures) -> Value {
    let named = figures.into_iter();
    named
        .map(|(name, value)| map! { "name": name, "value": value })
        .collect()
}

fn parse_query(given: &mut Arguments) -> Result<Read, Error> {
    if let Some(handle) = given.optional::<Handle>("next")? {
        let pages = handle.get().map(Read::NextPage);
        return pages.ok_or_else(|| Error::invalid("next does not come from a query"));
    }

    let key: Bytes = given.or_default("key")?;
    Ok(Read::Query(match &*given.required::<String>("name")? {
        "record" => Query::Get(key, given.optional("at")?),
        "rules" => Query::Rules(key, given.optional("at")?),
        "provenance" => Query::Provenance {
            key,
            version: given.optional("version")?,
        },
        "confidential" => Query::Confidential {
            key,
            reader: None,
            from: 0,
            limit: LIMIT,
        },
        "spaces" => Query::Spaces(Range::of(key)),
        "closings" => Query::Closings(Range::of(key)),
        name => return Err(Error::invalid(format!("there is no query '{name}'"))),
    }))
}

impl View {
    fn of(&self, entries: &Entries) -> Entries {
        let mut entries = entries.clone();
        if let Some(moment) = self.at {
            entries = entries.at(moment);
        }
        if self.is_withholding {
            entries = entries.withholding();
        }
        if self.with_neighbours {
            entries = entries.with_neighbours(Neighbours::Accepted);
        }
        entries
    }
}

impl EntryRead {
    async fn run(self, entries: &Entries, key: &Bytes, at: Option<Moment>) -> Result<Value, Error> {
        match self {
            Self::Entry => Ok(results::entry(&entries.read(key).await?)),
            Self::Totals { month: None } => Ok(figures(entries.totals(key).await?)),
            Self::Totals { month: Some(month) } => {
                Ok(figures(entries.totals_up_to(key, month).await?))
            }
            Self::ListTotals { month } => {
                let listed = entries.list_totals(key, month).await?.into_iter();
                let records = listed.map(|(key, own)| map! { "key": key, "totals": figures(own) });
                Ok(records.collect())
            }
            Self::TotalsProof { month } => {
                let (proved, file) = entries.prove_totals(key, month).await?;
                Ok(map! { "totals": figures(proved.figures), "file": file.to_json() })
            }
            Self::Proof => {
                let proof = entries.prove(key).await?;
                Ok(map! {
                    "entry": results::entry(&proof.entry),
                    "file": proof.file,
                    "reveals_secret": proof.reveals_secret,
                })
            }
            Self::Disclosure { version } => {
                Ok(map! { "file": entries.disclose(key, version).await?.to_json() })
            }
            Self::List { with_proofs: false } => Ok(listed(entries.list(key).await?, false)),
            Self::History { with_proofs: false } => Ok(listed(entries.history(key).await?, false)),
            Self::List { with_proofs: true } => {
                let query = Query::List(Range::of(key.clone()), at);
                Ok(listed(keeping_digests(entries, query).await?, true))
            }
            Self::History { with_proofs: true } => {
                let mut from = None;
                if at.is_some() {
                    let then = entries.withholding().read(key).await?;
                    from = Some(then.version.unwrap_or(0));
                }

                let query = Query::History {
                    key: key.clone(),
                    from,
                    limit: LIMIT,
                };
                Ok(listed(keeping_digests(entries, query).await?, true))
            }
        }
    }
}

/// Runs `query` without fetching forgettable values. Programs keep copies of such pages beside the
/// feed of changes, and `forget` could not reach a plain value there.
async fn keeping_digests(entries: &Entries, query: Query) -> Result<Listing, Error> {
    let mut options = QueryOptions::default();
    options.keeps_digests = true;
    Ok(entries.query(query, options).await?)
}

/// Returns `entry` with the salted digest that `page` has for it, if its value is withheld.
fn with_digest(entry: &Entry, page: &Page) -> Entry {
    let mut entry = entry.clone();
    if entry.content != Content::Withheld {
        return entry;
    }

    for item in &page.answer.entries {
        if let Some(version) = &item.version
            && item.key == entry.key
            && Some(version.number) == entry.version
            && let Some(digest) = &version.value
        {
            entry.content = Content::Value(digest.clone());
        }
    }
    entry
}

fn listed(listing: Listing, with_proofs: bool) -> Value {
    map! {
        "position": listing.position().to_string(),
        "sequence": listing.page().sequence,
        "height": listing.page().height,
        "stream": Handle::shared(Pages::new(listing, with_proofs)),
    }
}

/// Reads the value that the ledger stores for `key`, and decrypts it if it is confidential.
async fn get(connection: &Connection, key: &Bytes) -> Result<Value, Error> {
    if is_private(key) && may_have_confidential_spaces(Some(&connection.genesis)) {
        let entry = connection.entries.read(key).await?;
        if let Content::Unreadable(Unreadable::Encrypted(error)) = entry.content {
            return Err((*error).into());
        }
        let value = entry.value()?.cloned();
        return Ok(map! { "value": value, "height": entry.height, "proof": Value::Null });
    }

    match connection.client.get(key).await {
        Ok(found) => Ok(map! {
            "value": found.value,
            "height": found.height,
            "proof": found.proof.to_json(),
        }),
        // A token for a prefix gets no proof of an absent or closed key.
        Err(error) if error.has_code(ProblemCode::ProofWithheld) || error.is_closed_key() => {
            let value = connection.client.get_value(key).await?;
            Ok(map! { "value": value, "height": Value::Null, "proof": Value::Null })
        }
        Err(error) => Err(error.into()),
    }
}

async fn agreements(connection: &Connection, member: String) -> Result<Value, Error> {
    let mut agreements = Vec::new();
    let mut next = Some(connection.client.agreements(member).await?);
    while let Some(page) = next {
        for agreement in &page.answer.agreements {
            agreements.push(opened(connection, agreement, page.time_us).await?);
        }
        next = connection.client.next_page(&page).await?;
    }
    Ok(agreements.into())
}

/// Decrypts `agreement`. Terms that do not open are no error, because anybody can propose them,
/// and a party must still be able to list and reject the agreement.
async fn opened(
    connection: &Connection,
    agreement: &Agreement,
    time_us: u64,
) -> Result<Value, Error> {
    match connection.entries.open_agreement(agreement).await {
        Ok(plain) => Ok(results::agreement(&plain, time_us, None)),
        Err(error @ (entries::Error::Client(_) | entries::Error::Read(_))) => Err(error.into()),
        Err(error) => Ok(results::agreement(agreement, time_us, Some(error.into()))),
    }
}

/// The object behind the handle of a listing. Its items are pages, which all show one state.
pub(crate) struct Pages {
    with_proofs: bool,
    cursor: PerProcess<tokio::sync::Mutex<Option<Cursor>>>,
}

struct Cursor {
    listing: Listing,
    is_page_returned: bool,
}

impl Pages {
    fn new(listing: Listing, with_proofs: bool) -> Arc<Self> {
        let cursor = PerProcess::new();
        cursor.get_or_insert_with(|| {
            tokio::sync::Mutex::new(Some(Cursor {
                listing,
                is_page_returned: false,
            }))
        });
        Arc::new(Self {
            with_proofs,
            cursor,
        })
    }

    pub(crate) fn close(&self) {
        self.cursor.clear();
    }

    /// Returns the next page of entries, or null after the last one.
    pub(crate) async fn next(&self) -> Result<Value, Error> {
        self.advance(&|listing| {
            let entries = listing.page_entries().iter().map(|entry| {
                if self.with_proofs {
                    results::entry(&with_digest(entry, listing.page()))
                } else {
                    results::entry(entry)
                }
            });
            let proof = self.with_proofs.then(|| listing.page().proof.to_json());
            map! { "entries": Value::from_iter(entries), "proof": proof }
        })
        .await
    }

    /// Returns the next page of a query.
    async fn next_proof(self: Arc<Self>) -> Result<Value, Error> {
        self.advance(&|listing| {
            let page = listing.page();
            let has_next = page.answer.next.is_some();
            let next = has_next.then(|| Handle::shared(Arc::clone(&self)));
            map! { "proof": page.proof.to_json(), "next": next }
        })
        .await
    }

    async fn advance(&self, convert: &(dyn Fn(&Listing) -> Value + Sync)) -> Result<Value, Error> {
        let cursor = self.cursor.get_or_insert_with(Default::default);
        let mut cursor = cursor.lock().await;

        // An early end would make an incomplete listing look complete.
        let Some(cursor) = &mut *cursor else {
            return Err(Error::invalid(
                "the listing is closed or belongs to another process, so list the keys again",
            ));
        };

        if cursor.is_page_returned && !cursor.listing.next_page(LIMIT_MAX).await? {
            return Ok(Value::Null);
        }
        cursor.is_page_returned = true;
        Ok(convert(&cursor.listing))
    }
}
