//! Keeps a decrypted copy of the rulebook's spaces in memory, because the ledger can neither
//! search nor add up, and cannot read private fields.
//!
//! One task applies each transaction, and meanwhile lists what the copy lacks (`loads`). Its
//! follower starts before the listings, so it may repeat changes that they have, but misses none.
//!
//! Invariants:
//! - Each space has an equal share of the memory, so a partner that fills one leaves the others
//!   complete. Enforced by `share`.
//! - The rows are read either through `current`, or by a method whose name says that they may be
//!   old. Enforced by `read`, which is private.
//! - An erased value leaves the tables and the recent changes. Enforced by `apply`.

mod closings;
pub(crate) mod copy;
pub(crate) mod current;
mod loads;
mod resume;
pub(crate) mod row;
mod saved;
pub(crate) mod section;
pub(crate) mod steps;
pub(crate) mod table;
mod unchecked;
mod writers;

use std::path::PathBuf;
use std::sync::{Arc, PoisonError, RwLock, RwLockReadGuard, RwLockWriteGuard};
use std::time::Duration;

use bytes::Bytes;
use consortium_business_procedures::ledger::Clients;
use consortium_client::entries::{Entries, Error};
use consortium_client::unstable::amid_removal;
use consortium_client::{Client, Page};
use consortium_committee::Height;
use consortium_records::Query;
use tokio::sync::{Notify, watch};
use tokio::time::sleep;

use self::closings::Closings;
use self::copy::LocalCopy;
use self::current::SharedReads;
use self::row::Row;
use self::saved::Restored;
use self::steps::{Step, Steps};
use crate::desk::Desk;
use crate::problem::{Code, Problem};
use crate::spaces::ActiveRulebook;

const RETRY_PAUSE: Duration = Duration::from_secs(2);

pub(crate) struct Mirror {
    copy: RwLock<LocalCopy>,
    bytes_max: usize,
    /// The file of the saved copy.
    path: PathBuf,
    /// The height of the state with which the desk has started.
    start_height: Height,
    /// It is held while a transaction is applied, so that a record which was read before a closing
    /// is stored before that closing's listing begins.
    turn: tokio::sync::Mutex<()>,
    load_requests: Notify,
    /// The height of the latest applied change. It is sent after each transaction or load.
    height: watch::Sender<u64>,
    /// The number of applied transactions and reloads that may have erased something.
    erasures: watch::Sender<u64>,
    shared_reads: SharedReads,
}

impl Mirror {
    /// Begins with the rulebook in `page`. The rows arrive once [`Mirror::keep_current`] runs.
    pub(crate) fn new(page: Page, bytes_max: usize, path: PathBuf) -> Result<Self, Problem> {
        let start_height = page.height;
        let mut copy = LocalCopy::default();
        copy.next_sequence = page.sequence;
        copy.rulebook = Arc::new(rulebook_in(page)?);
        copy.forget_recent();

        Ok(Self {
            copy: RwLock::new(copy),
            bytes_max,
            path,
            start_height,
            turn: tokio::sync::Mutex::default(),
            load_requests: Notify::new(),
            height: watch::Sender::new(0),
            erasures: watch::Sender::new(0),
            shared_reads: SharedReads::default(),
        })
    }

    fn read(&self) -> RwLockReadGuard<'_, LocalCopy> {
        self.copy.read().unwrap_or_else(PoisonError::into_inner)
    }

    fn write(&self) -> RwLockWriteGuard<'_, LocalCopy> {
        self.copy.write().unwrap_or_else(PoisonError::into_inner)
    }

    pub(crate) fn rulebook(&self) -> Arc<ActiveRulebook> {
        Arc::clone(&self.read().rulebook)
    }

    /// Returns the copy as it is, which may be old or still loading.
    pub(crate) fn last_known(&self) -> RwLockReadGuard<'_, LocalCopy> {
        self.read()
    }

    pub(crate) fn last_known_row(&self, key: &[u8]) -> Option<Arc<Row>> {
        let copy = self.read();
        copy.tables
            .get(copy.rulebook.name_for(key))?
            .get(key)
            .cloned()
    }

    pub(crate) fn subscribe(&self) -> watch::Receiver<u64> {
        self.height.subscribe()
    }

    pub(crate) fn subscribe_to_erasures(&self) -> watch::Receiver<u64> {
        self.erasures.subscribe()
    }

    pub(crate) fn erasures_count(&self) -> u64 {
        *self.erasures.borrow()
    }

    /// Returns whether every space has been listed, without which the position means nothing.
    pub(crate) fn is_loaded(&self) -> bool {
        let copy = self.read();
        let mut spaces = copy.rulebook.spaces().iter();
        spaces.all(|space| copy.is_loaded(&space.name))
    }

    pub(crate) async fn keep_current(&self, desk: &Arc<Desk>) -> ! {
        let client = &desk.client;
        let entries = &desk.entries;
        let start = self.read().next_sequence;
        let (is_removing, closings) = tokio::join!(
            Box::pin(retry(|| self.is_removing(desk))),
            Box::pin(Closings::before_loading(client))
        );

        let mut position = start.into();
        let mut restored = None;
        if is_removing {
            position = amid_removal(position);
            self.write().is_amid_removal = true;
        } else {
            restored = Box::pin(resume::restore(desk, start, &closings)).await;
        }

        let steps = retry(|| async { Ok(Steps::from(entries, position)?) }).await;
        self.fill(restored.unwrap_or_default());

        tokio::select! {
            never = Box::pin(self.follow(steps, client, entries)) => never,
            never = Box::pin(self.keep_loading(entries)) => never,
            never = Box::pin(closings.follow(self, client)) => never,
            never = Box::pin(resume::keep_saving(desk)) => never,
        }
    }

    async fn is_removing(&self, desk: &Desk) -> Result<bool, Problem> {
        let members = desk.ledger.records_asks();
        let asked = members.is_removing(self.start_height, desk.ledger.trust()?);
        Ok(asked.await.map_err(Error::from)?.0)
    }

    /// Shows the `restored` rows, and asks for listings of all others.
    fn fill(&self, mut restored: Restored) {
        for space in self.rulebook().spaces() {
            let (table, prefixes) = restored.take(space);
            if table.len() > 0 {
                tracing::info!(
                    space = space.name,
                    rows = table.len(),
                    "resumes with saved rows"
                );
            }

            let mut copy = self.write();
            copy.tables.insert(space.name.clone(), table);
            let loads = copy.loads.entry(space.name.clone()).or_default();
            for prefix in prefixes {
                loads.request(prefix, None);
            }
        }
    }

    /// Waits until `holds` is true after a transaction or a load.
    async fn until(&self, holds: impl Fn(&LocalCopy) -> bool) {
        let mut progress = self.subscribe();
        while !holds(&self.read()) {
            progress.changed().await.ok();
        }
    }

    async fn follow(&self, mut steps: Steps, client: &Client, entries: &Entries) -> ! {
        loop {
            self.until(|copy| !copy.has_full_load()).await;
            let mut step = match steps.next(&self.rulebook()).await {
                Ok(step) => step,
                Err(error) => {
                    pause_after(&error.into()).await;
                    continue;
                }
            };

            let _turn = self.turn.lock().await;
            if step.may_change_rulebook {
                let floor = steps.next_sequence();
                let rulebook = retry(|| read_rulebook(client, floor)).await;
                if rulebook.text != self.rulebook().text {
                    self.adopt(rulebook, &mut step);
                }
            }
            for key in &step.erased {
                retry(|| self.reread(entries, key.clone())).await;
            }
            self.apply(step, &steps);
        }
    }

    /// Drops the tables whose spaces `rulebook` changes, and makes `step` list the missing ones.
    fn adopt(&self, rulebook: ActiveRulebook, step: &mut Step) {
        let bytes_max = self.share(&rulebook);
        let mut copy = self.write();
        let old_rulebook = Arc::clone(&copy.rulebook);

        // The rights are checked by name, which may now belong to other records.
        let fingerprint = |rulebook: &ActiveRulebook, name: &str| {
            Some(rulebook.fingerprint(rulebook.named(name)?))
        };
        copy.tables.retain(|name, table| {
            table.fits(bytes_max)
                && fingerprint(&rulebook, name) == fingerprint(&old_rulebook, name)
        });
        let LocalCopy { tables, loads, .. } = &mut *copy;
        loads.retain(|name, _| tables.contains_key(name));
        for space in rulebook.spaces() {
            if !tables.contains_key(&space.name) {
                step.reloads.push(space.prefix.clone());
            }
        }
        step.announce_rulebook(&rulebook);

        copy.forget_recent();
        copy.reloads_count += 1;
        copy.rulebook = Arc::new(rulebook);
    }

    fn apply(&self, mut step: Step, steps: &Steps) {
        let mut copy = self.write();
        let bytes_max = self.share(&copy.rulebook);
        copy.store(&step, bytes_max);
        copy.is_amid_removal = steps.is_amid_removal();

        step.items.extend(copy.take_completed());
        if step.has_erasure {
            copy.forget_recent();
            // A request that sees the new position must also see the new count.
            self.erasures.send_modify(|count| *count += 1);
        }
        copy.remember(step.sequence, step.items);
        copy.next_sequence = steps.next_sequence();
        drop(copy);

        if !step.reloads.is_empty() {
            self.load_requests.notify_one();
        }
        self.height
            .send_modify(|height| *height = step.height.max(*height));
    }

    /// Reads the record of `key` again after an erasure of its private fields.
    async fn reread(&self, entries: &Entries, key: Bytes) -> Result<(), Problem> {
        let rulebook = self.rulebook();
        let Some(space) = rulebook.space_of(&key) else {
            return Ok(());
        };
        let mut row = Row::of(Box::pin(entries.read(&key)).await?, space);
        row.note_erasure(space);

        let mut copy = self.write();
        copy.note_change(&space.name, &key);
        if let Some(table) = copy.tables.get_mut(&space.name) {
            table.remove(&key);
            table.insert(Arc::new(row), self.share(&rulebook));
        }
        Ok(())
    }

    fn share(&self, rulebook: &ActiveRulebook) -> usize {
        self.bytes_max / rulebook.spaces().len().max(1)
    }
}

/// Returns the rulebook of a state that includes the transactions below `floor`, because nothing
/// would announce their rulebook again.
async fn read_rulebook(client: &Client, floor: u64) -> Result<ActiveRulebook, Problem> {
    let page = client.query(Query::rulebook()).await?;
    if page.sequence < floor {
        return Err(Code::Unavailable.because("the members that responded are behind the ledger"));
    }
    rulebook_in(page)
}

/// Returns the text of the rulebook in `page`, if the ledger has one.
fn text_in(page: Page) -> Option<Bytes> {
    let mut entries = page.answer.entries.into_iter();
    entries.find_map(|entry| entry.version?.value)
}

pub(crate) fn rulebook_in(page: Page) -> Result<ActiveRulebook, Problem> {
    match text_in(page) {
        Some(text) => ActiveRulebook::parse(text),
        None => Ok(ActiveRulebook::default()),
    }
}

async fn retry<T, F: Future<Output = Result<T, Problem>>>(attempt: impl Fn() -> F) -> T {
    loop {
        match attempt().await {
            Ok(value) => return value,
            Err(problem) => pause_after(&problem).await,
        }
    }
}

async fn pause_after(problem: &Problem) {
    tracing::warn!(reason = problem.message, "cannot follow the ledger");
    sleep(RETRY_PAUSE).await;
}
