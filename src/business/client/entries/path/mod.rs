//! The one path of every write.
//!
//! A caller's request waits for the next `batch`. One task takes all waiting requests, reads their
//! `facts` once, and takes them through the `steps` together: it guards and plans each, tries those
//! that need a dry run, and has them signed and sent as one bundle. The next batch forms meanwhile.
//!
//! A write that was built from a read can lose a race against another write. It then joins a later
//! batch as a new *round*, in the one loop of this module. The path builds every write as a new
//! one, and leaves it to `retry` what a failure means for a write with an id.
//!
//! Invariants:
//! - The facts for a write are requested after it has arrived. Enforced by `build_all`.
//! - Concurrent writes that are built from one record keep their order. Enforced by `Turn`.
//! - A new round begins only after the ledger has rejected the previous one. Enforced by `rounds`.

mod batch;
mod facts;
mod keyring;
mod steps;
mod turns;

use std::sync::{Arc, Mutex};

use bytes::Bytes;
use consortium_api::{Submitted, Wait};
use consortium_engine_client::unstable::lock;
use consortium_records::unstable::numbered_keys;

use self::batch::Queue;
pub(super) use self::facts::BatchFacts;
use self::turns::{Turn, Turns};
use super::reader::Fetching;
use super::retry::{Loss, Next, ROUNDS_MAX, Round, is_proposal};
use super::writer::changed_keys;
use super::{Entries, Error};
use crate::Keystore;

/// The state of the path, which the clones of one [`Entries`] share.
#[derive(Default)]
pub(super) struct Path {
    queue: Arc<Queue>,
    /// The order of the writes of each key.
    records: Turns,
    /// The order of the writes that state the next number of one sequence themselves.
    sequences: Turns,
    /// The order of the writes that have lost a race for one key, such as the counter of a total.
    races: Turns,
}

/// A write as its caller has asked for it.
#[derive(Clone)]
pub(super) struct Request {
    pub(super) entries: Entries,
    /// The operation, with plain keys and values and with whole records.
    pub(super) operation: Bytes,
    pub(super) id: Option<(Keystore, String)>,
    pub(super) wait: Wait,
    /// Whether nothing in the operation has been salted, encrypted or given its hidden name yet.
    pub(super) is_plain: bool,
    /// Whether it needs a dry run if it has private fields, whoever their readers are.
    pub(super) is_tried_first: bool,
}

/// A write that has executed, although the ledger may have rejected it.
pub(super) struct Executed {
    pub(super) submitted: Submitted,
    /// The keys that it changes, including those that a template has given.
    pub(super) keys: Vec<Bytes>,
    /// See [`Written::is_key_unchecked`](super::Written::is_key_unchecked).
    pub(super) is_key_unchecked: bool,
}

/// One pass of a request through a batch.
struct Attempt {
    request: Arc<Request>,
    round: Round,
    /// Whether an earlier write of one of its keys is still under way.
    is_behind: bool,
    /// Its place in the lines of its sequences, which only the rulebook can name.
    sequence_turn: Arc<Mutex<Option<Turn>>>,
}

/// How an attempt has ended, unless it has failed.
enum Outcome {
    Executed(Executed),
    /// Nothing was sent, because the write would be built from a record or a highest number that is
    /// about to change.
    Behind,
    /// Nothing was sent, because its dry run has found that it would lose a race.
    WouldLose {
        refusal: Error,
        contested: Option<Bytes>,
    },
    /// The ledger has rejected it only because another write came first.
    Lost {
        rejected: Executed,
        loss: Loss,
        contested: Option<Bytes>,
    },
}

impl Request {
    /// Returns the request for an encoded `operation`.
    pub(super) fn new(entries: &Entries, operation: Bytes, wait: Wait) -> Self {
        Self {
            // The facts for a write must be current and complete.
            entries: Entries {
                at: None,
                fetching: Fetching::All,
                facts: None,
                ..entries.clone()
            },
            operation,
            id: None,
            wait,
            is_plain: false,
            is_tried_first: false,
        }
    }

    fn named(&self) -> Option<(&Keystore, &str)> {
        let (keystore, id) = self.id.as_ref()?;
        Some((keystore, id))
    }

    /// Writes the request, and returns its result.
    #[crate::compiled_once]
    pub(super) async fn execute(self) -> Result<Executed, Error> {
        let mut executed = self.execute_once().await?;
        if let Some(result) = &executed.submitted.result
            && result.code == 0
            && let Some(result) = result.encoding.read(&result.value)
        {
            executed.keys = numbered_keys(executed.keys, &result);
        }
        Ok(executed)
    }

    async fn execute_once(self) -> Result<Executed, Error> {
        let request = Arc::new(self);
        let Request {
            entries, operation, ..
        } = &*request;
        let mut round = Round::FIRST;
        let Some(named) = request.named() else {
            if is_proposal(operation)
                && let Some(executed) = entries.propose_once(&request).await?
            {
                return Ok(executed);
            }
            return rounds(&request, &mut round).await;
        };

        let mut next = Next::Build(round);
        if entries.is_saved(named) {
            next = entries.before_attempt(operation, named).await;
        }
        loop {
            round = match next {
                Next::Build(round) => round,
                Next::Answer(answer) => {
                    let (submitted, keys) = answer?;
                    return Ok(Executed {
                        submitted,
                        keys,
                        is_key_unchecked: false,
                    });
                }
            };
            next = match rounds(&request, &mut round).await {
                Ok(executed) => return Ok(executed),
                Err(error) => entries.after_failure(operation, named, round, error).await,
            };
        }
    }
}

/// Sends `request` through batches until it loses no race, or has lost too many. It begins with
/// `round`, and leaves that at the round in which it has ended.
async fn rounds(request: &Arc<Request>, round: &mut Round) -> Result<Executed, Error> {
    let path = &request.entries.writer()?.path;

    // A key that is only a space's prefix stands for a new record, which no other write has.
    let keys = changed_keys(&request.operation).into_iter();
    let mut turn = path.records.join(keys.filter(|key| !key.ends_with(b"/")));
    let sequence_turn: Arc<Mutex<Option<Turn>>> = Arc::default();
    let mut race: Option<Turn> = None;
    let mut lost_trials = 0;

    loop {
        let attempt = Attempt {
            request: Arc::clone(request),
            round: *round,
            is_behind: turn.is_behind(),
            sequence_turn: Arc::clone(&sequence_turn),
        };
        let contested = match path.queue.run(attempt).await? {
            Outcome::Executed(executed) => return Ok(executed),
            Outcome::Behind => {
                turn.wait().await;
                let joined = lock(&sequence_turn).take();
                if let Some(mut joined) = joined {
                    joined.wait().await;
                    *lock(&sequence_turn) = Some(joined);
                }
                continue;
            }
            Outcome::WouldLose { refusal, contested } => {
                lost_trials += 1;
                if lost_trials == ROUNDS_MAX {
                    return Err(refusal);
                }
                contested
            }
            Outcome::Lost {
                rejected,
                loss,
                contested,
            } => {
                let Some(next) = round.after(loss) else {
                    return Ok(rejected);
                };
                *round = next;
                contested
            }
        };

        // If all the losers started again together, all but one of them would lose again. A write
        // has a place in only one such line, so no two of them wait for each other.
        if let Some(key) = contested
            && !race.as_ref().is_some_and(|race| race.has(&key))
        {
            race.insert(path.races.join([key])).wait().await;
        }
    }
}

impl Entries {
    /// Checks, encrypts, salts and submits any encoded `operation` as its spaces require, and
    /// returns its result and the keys that it changes. A rejection is not an error here. A write
    /// that is built from a read always waits until it is durable.
    ///
    /// # Errors
    ///
    /// Fails like a [`PendingWrite`](super::PendingWrite).
    pub async fn submit(
        &self,
        operation: Bytes,
        id: Option<(&Keystore, &str)>,
        wait: Wait,
    ) -> Result<(Submitted, Vec<Bytes>), Error> {
        let request = Request {
            id: id.map(|(keystore, id)| (keystore.clone(), id.to_owned())),
            ..Request::new(self, operation, wait)
        };
        let executed = request.execute().await?;
        Ok((executed.submitted, executed.keys))
    }
}
