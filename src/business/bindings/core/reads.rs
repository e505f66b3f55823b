//! The calls that read.

use std::sync::Arc;

use consortium_client::api::ProblemCode;
use consortium_client::application::records::{Agreement, LIMIT, LIMIT_MAX, Moment, Query, Range};
use consortium_client::confidential::is_private;
use consortium_client::crypto::Digest;
use consortium_client::entries::{
    self, Content, Entries, Entry, Figures, Listing, QueryOptions, Unreadable,
};
use consortium_client::{Bytes, Neighbours, Page};
use consortium_engine_client::unstable::may_have_confidential_spaces;

use crate::arguments::Arguments;
use crate::client::{Client, Connection};
use crate::error::{Error, unknown};
use crate::process::PerProcess;
use crate::results;
use crate::value::{Handle, Value, map};

/// Runs the read `method`.
pub(crate) async fn run(
    client: &Client,
    method: &str,
    mut given: Arguments,
) -> Result<Value, Error> {
    match method {
        "connect" => Ok(map! { "genesis": given.connect(client).await?.genesis.to_json() }),
        "get" => {
            let key = given.required("key")?;
            get(&*given.connect(client).await?, &key).await
        }
        "query" => query(client, given).await,
        "agreement" => {
            let id: Digest = given.required("agreement")?;
            let connection = given.connect(client).await?;
            let page = connection.client.agreement(id).await?;
            match page.answer.agreements.first() {
                Some(agreement) => opened(&connection, agreement, page.time_us).await,
                None => Ok(Value::Null),
            }
        }
        "agreements" => {
            let member = given.required("member")?;
            agreements(&*given.connect(client).await?, member).await
        }
        "totals" | "list_totals" | "prove_totals" => totals(client, method, given).await,
        "list" | "history" => list(client, method, given).await,
        "read" => {
            let (entries, key, _) = view(client, "key", given).await?;
            Ok(results::entry(&entries.read(&key).await?))
        }
        "prove" => {
            let (entries, key, _) = view(client, "key", given).await?;
            let proof = entries.prove(&key).await?;
            Ok(map! {
                "entry": results::entry(&proof.entry),
                "file": proof.file,
                "reveals_secret": proof.reveals_secret,
            })
        }
        "disclose" => {
            let version = given.optional("version")?;
            let (entries, key, _) = view(client, "key", given).await?;
            Ok(map! { "file": entries.disclose(&key, version).await?.to_json() })
        }
        _ => Err(unknown(method)),
    }
}

/// Takes the arguments that all reads of entries have. The key has the name `key_name`.
async fn view(
    client: &Client,
    key_name: &str,
    mut given: Arguments,
) -> Result<(Entries, Bytes, Option<Moment>), Error> {
    let key = given.required(key_name)?;
    let at = given.optional("at")?;
    let is_withholding = given.or_default("withholding")?;
    let with_neighbours = given.or_default("with_neighbours")?;

    let mut entries = given.connect(client).await?.entries.clone();
    if let Some(moment) = at {
        entries = entries.at(moment);
    }
    if is_withholding {
        entries = entries.withholding();
    }
    if with_neighbours {
        entries = entries.with_neighbours(Neighbours::Accepted);
    }
    Ok((entries, key, at))
}

async fn totals(client: &Client, method: &str, mut given: Arguments) -> Result<Value, Error> {
    let month = given.optional("month")?;
    if method == "list_totals" {
        let (entries, prefix, _) = view(client, "prefix", given).await?;
        let listed = entries.list_totals(&prefix, month).await?.into_iter();
        let records = listed.map(|(key, own)| map! { "key": key, "totals": figures(own) });
        return Ok(records.collect());
    }

    let (entries, key, _) = view(client, "key", given).await?;
    if method == "prove_totals" {
        let (proved, file) = entries.prove_totals(&key, month).await?;
        return Ok(map! { "totals": figures(proved.figures), "file": file.to_json() });
    }
    Ok(figures(match month {
        Some(month) => entries.totals_up_to(&key, month).await?,
        None => entries.totals(&key).await?,
    }))
}

async fn list(client: &Client, method: &str, mut given: Arguments) -> Result<Value, Error> {
    let with_proofs = given.or_default("with_proofs")?;
    let is_list = method == "list";
    let (entries, key, at) = view(client, if is_list { "prefix" } else { "key" }, given).await?;

    let listing = match (is_list, with_proofs) {
        (true, false) => entries.list(&key).await?,
        (false, false) => entries.history(&key).await?,
        (true, true) => keeping_digests(&entries, Query::List(Range::of(key), at)).await?,
        (false, true) => {
            let mut from = None;
            if at.is_some() {
                let then = entries.withholding().read(&key).await?;
                from = Some(then.version.unwrap_or(0));
            }
            let limit = LIMIT;
            keeping_digests(&entries, Query::History { key, from, limit }).await?
        }
    };
    Ok(map! {
        "position": listing.position().to_string(),
        "sequence": listing.page().sequence,
        "height": listing.page().height,
        "stream": Handle::shared(Pages::new(listing, with_proofs)),
    })
}

fn figures(figures: Figures) -> Value {
    let named = figures.into_iter();
    named
        .map(|(name, value)| map! { "name": name, "value": value })
        .collect()
}

async fn query(client: &Client, mut given: Arguments) -> Result<Value, Error> {
    if let Some(handle) = given.optional::<Handle>("next")? {
        let pages = handle.get::<Pages>();
        let pages = pages.ok_or_else(|| Error::invalid("next does not come from a query"))?;
        given.connect(client).await?;
        return pages.next_proof().await;
    }

    let key: Bytes = given.or_default("key")?;
    let query = match &*given.required::<String>("name")? {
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
    };

    let connection = given.connect(client).await?;
    let listing = keeping_digests(&connection.entries, query).await?;
    Pages::new(listing, true).next_proof().await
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
