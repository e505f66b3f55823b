//! Programs that use the Rust library: one that writes, and one that keeps a copy.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use consortium_client::application::records::{Condition, FieldSet, Transaction};
use consortium_client::confidential::ConfidentialError;
use consortium_client::entries::{Change, Entries, Entry, Error, Written};
use consortium_client::feed::Position;
use consortium_client::{ClientError, Keystore};
use tokio::runtime::{Builder, Handle, Runtime};

use super::ledger::{APP, Ledger, home};
use super::observer::view_of;
use super::{Outcome, UNCERTAIN_CODES};
use crate::Result;
use crate::model::{Operation, View, Write};
use crate::plan::Company;

const RETRY_PAUSE: Duration = Duration::from_secs(1);

/// A client with a runtime of its own, so that dropping it also ends its retries.
pub(super) struct Application {
    pub(super) entries: Entries,
    handle: Handle,
    runtime: Option<Runtime>,
}

/// The records that a follower has saved, with the position of each prefix.
#[derive(Clone, Default)]
pub(super) struct Saved {
    pub(super) records: BTreeMap<String, View>,
    positions: BTreeMap<String, Position>,
}

#[derive(Clone, Default)]
pub(super) struct FollowerDisk(Arc<Mutex<Saved>>);

impl Application {
    pub(super) fn start(ledger: &Ledger, company: Company) -> Result<Self> {
        let runtime = Builder::new_multi_thread()
            .worker_threads(1)
            .enable_all()
            .build()?;
        let handle = runtime.handle().clone();
        let _inside = handle.enter();
        let entries = ledger.client(Keystore::at(home(company)), APP)?;
        Ok(Self {
            entries,
            handle: handle.clone(),
            runtime: Some(runtime),
        })
    }

    pub(super) async fn send(&self, write: &Write) -> Result<Outcome> {
        let key = write.typed_key();
        let entries = if write.rewrites_erased() {
            self.entries.rewriting_erased()
        } else {
            self.entries.clone()
        };
        let pending = match (write.operation, write.version) {
            (Operation::Forget, _) => entries.forget(key),
            (Operation::Delete, _) => entries.delete(key),
            (Operation::Put, None) => entries.write(key, write.typed_json()),
            (Operation::Put, Some(version)) => entries.transact(Transaction {
                conditions: vec![(key.clone().into(), Condition::Version(version))],
                changes: vec![(key.into(), Some(write.typed_json().into()))],
            }),
            (Operation::Set, _) => {
                let mut set = FieldSet::new([key], write.typed_json());
                set.expected = write.expected().to_string();
                entries.update(set)
            }
        };

        let sent = self.handle.spawn(pending.with_id(&write.id).into_future());
        Ok(outcome_of(sent.await?))
    }

    /// Keeps a copy of `prefix` on `disk`, as `docs/use/entries.md` describes.
    pub(super) fn follow(&self, prefix: String, disk: FollowerDisk) {
        let entries = self.entries.clone();
        self.handle.spawn(async move {
            loop {
                disk.follow(&entries, &prefix).await.ok();
                tokio::time::sleep(RETRY_PAUSE).await;
            }
        });
    }
}

impl Drop for Application {
    fn drop(&mut self) {
        if let Some(runtime) = self.runtime.take() {
            runtime.shutdown_background();
        }
    }
}

pub(super) fn outcome_of(written: Result<Written, Error>) -> Outcome {
    match written {
        Ok(_) => Outcome::Done,
        Err(error) if is_uncertain(&error) => Outcome::Uncertain(error.to_string()),
        Err(error) => Outcome::Refused(error.to_string()),
    }
}

fn is_uncertain(error: &Error) -> bool {
    let (Error::Client(error) | Error::Confidential(ConfidentialError::Client(error))) = error
    else {
        return false;
    };
    if let ClientError::Refused { problem } = error {
        return UNCERTAIN_CODES.contains(&problem.code);
    }
    matches!(
        error,
        ClientError::TimedOut { .. } | ClientError::Unreachable { .. }
    )
}

impl FollowerDisk {
    pub(super) fn with(saved: Saved) -> Self {
        Self(Arc::new(Mutex::new(saved)))
    }

    pub(super) fn saved(&self) -> MutexGuard<'_, Saved> {
        self.0.lock().expect("the follower has not panicked")
    }

    async fn follow(&self, entries: &Entries, prefix: &str) -> Result<(), Error> {
        let saved = self.saved().positions.get(prefix).copied();
        let position = match saved {
            Some(position) => position,
            None => self.load(entries, prefix).await?,
        };

        let mut follower = entries.follow(prefix, position)?.reveal();
        loop {
            self.saved()
                .positions
                .insert(prefix.into(), follower.position());
            let change = follower.next().await?;
            if let Change::Entry(entry) = change {
                self.store(&entry);
            } else if let Change::Reload { prefix, .. } = change {
                self.load(entries, &String::from_utf8_lossy(&prefix))
                    .await?;
            }
        }
    }

    async fn load(&self, entries: &Entries, prefix: &str) -> Result<Position, Error> {
        self.saved()
            .records
            .retain(|key, _| !key.starts_with(prefix));
        let mut listing = entries.list(prefix).await?;
        while let Some(entry) = listing.next().await? {
            self.store(&entry);
        }
        Ok(listing.position())
    }

    fn store(&self, entry: &Entry) {
        let key = String::from_utf8_lossy(&entry.key).into_owned();
        self.saved().records.insert(key, view_of(entry));
    }
}
