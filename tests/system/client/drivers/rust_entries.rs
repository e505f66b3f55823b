//! Performs the calls on entries with the Rust client.

use consortium::application::records::{FieldSet, Moment, code_name};
use consortium::client::Neighbours;
use consortium::client::entries::{Change, Content, Entries, Entry, Error, Listing, PendingWrite};
use consortium::client::feed::Position;
use serde_json::{Value, json};

use super::rust::show;
use super::{FOLLOW_LIMIT, Failure, text, transaction};

pub(super) async fn perform(entries: &Entries, name: &str, call: &Value) -> Result<Value, Failure> {
    let key = text(&call["key"]);
    let mut entries = entries.clone();
    if let Some(height) = call["at"].as_u64() {
        entries = entries.at(Moment::Height(height));
    }
    if call["withholding"] == true {
        entries = entries.withholding();
    }
    if call["rewriting_erased"] == true {
        entries = entries.rewriting_erased();
    }
    if call["with_neighbours"] == true {
        entries = entries.with_neighbours(Neighbours::Accepted);
    }

    match name {
        "delete" => finish(entries.delete(key), call).await,
        "follow" => follow(&entries, call).await,
        "forget" => finish(entries.forget(key), call).await,
        "history" => collect(entries.history(key).await?).await,
        "list" => collect(entries.list(key).await?).await,
        "prove" => {
            let proof = entries.prove(key).await?;
            Ok(json!({
                "entry": show_entry(&proof.entry),
                "file": proof.file,
                "reveals_secret": proof.reveals_secret,
            }))
        }
        "read" => Ok(show_entry(&entries.read(key).await?)),
        "read_json" => Ok(entries.read(key).await?.json()?.unwrap_or(Value::Null)),
        "set" => {
            let set = FieldSet::new([key.to_owned()], call["fields"].to_string());
            finish(
                entries.update(set.only_if(call["expected"].to_string())),
                call,
            )
            .await
        }
        "transact" => finish(entries.transact(transaction(call)), call).await,
        "write" => finish(entries.write(key, text(&call["value"])), call).await,
        "write_json" => finish(entries.write_json(key, &call["json"]), call).await,
        other => panic!("unknown call {other}"),
    }
}

async fn finish(mut write: PendingWrite, call: &Value) -> Result<Value, Failure> {
    if let Some(id) = call["id"].as_str() {
        write = write.with_id(id);
    }
    write.await?;
    Ok(Value::Null)
}

async fn collect(mut listing: Listing) -> Result<Value, Failure> {
    let mut entries = Vec::new();
    while let Some(entry) = listing.next().await? {
        entries.push(show_entry(&entry));
    }
    Ok(json!({ "entries": entries, "position": listing.position().to_string() }))
}

async fn follow(entries: &Entries, call: &Value) -> Result<Value, Failure> {
    let from: Position = text(&call["from"]).parse().expect("a position");
    let mut follower = entries.follow(text(&call["key"]), from)?;
    if call["reveal"] == true {
        follower = follower.reveal();
    }

    let mut changes = Vec::new();
    for _ in 0..call["count"].as_u64().expect("a number") {
        let change = tokio::time::timeout(FOLLOW_LIMIT, follower.next()).await;
        let change = change.expect("a further change")?;
        if let Change::Entry(entry) = &change {
            changes.push(show_entry(entry));
        } else if let Change::Reload { prefix, .. } = &change {
            changes.push(json!({ "key": show(prefix), "content": "reload", "value": null }));
        }
    }
    Ok(json!({ "entries": changes, "position": follower.position().to_string() }))
}

fn show_entry(entry: &Entry) -> Value {
    let (content, value) = match &entry.content {
        Content::Value(value) => ("value", Some(show(value))),
        Content::Absent => ("absent", None),
        Content::Forgotten => ("forgotten", None),
        Content::Unreadable(_) => ("unreadable", None),
        Content::Closed => ("closed", None),
        Content::Withheld => ("withheld", None),
        other => panic!("unknown content {other}"),
    };
    json!({
        "key": show(&entry.key),
        "content": content,
        "value": value,
        "version": entry.version,
        "height": entry.height,
        "signers": entry.signers,
    })
}

impl From<Error> for Failure {
    fn from(error: Error) -> Self {
        if let Error::Client(error) = error {
            return error.into();
        }
        if let Error::Read(error) = error {
            return error.into();
        }

        if let Error::Rejected { code, .. } = &error
            && let Some(name) = code_name(*code)
        {
            return Self::new("rejected", &error).with_code(name);
        }

        let is_rejected = matches!(error, Error::Rejected { .. });
        Self::new(if is_rejected { "rejected" } else { "failed" }, error)
    }
}
