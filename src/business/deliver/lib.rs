//! Delivers the verified changes of a ledger to a webhook or a command, as CloudEvents.
//!
//! A *source* (`changes` or `rows`) reads the ledger and hands events to the `sender`, which offers
//! each to the receiver until it is accepted. Nothing is spooled. While the receiver is down, the
//! source waits, and the members retain the blocks. `docs/use/deliver.md` is the guide.
//!
//! Invariants:
//! - The saved position never passes an event that was neither accepted nor skipped by the
//!   operator. The same holds for a gap of pruned transactions. Tested by
//!   `a_webhook_gets_every_change_in_order_through_failures_and_a_new_secret`. Tested by
//!   `a_delivery_stops_at_pruned_transactions_until_the_operator_skips_them`.
//! - An event has the same id in every attempt, in every process and at every member. The exception
//!   is a reload, whose id contains a height that can grow when it is read again. Enforced by
//!   `Event`.
//! - The attribute `order` rises from each event to the next. Tested by
//!   `a_webhook_in_binary_mode_gets_headers_and_json_and_can_pause_or_end_the_delivery`.
//! - No text from the ledger reaches a URL or the arguments of a command. Enforced by `Receiver`.

mod audiences;
mod changes;
mod command;
mod event;
mod headers;
mod json_values;
mod lag;
mod reader;
mod rows;
mod sender;
mod source;
mod store;
mod webhook;

use std::cell::RefCell;
use std::time::Duration;

use bytes::Bytes;
use consortium_client::feed::Position;
use consortium_client::{ClientError, Members, TrustRoot};
use consortium_crypto::SecretKey;
use consortium_health::Health;
use consortium_records::Who;
use tokio::sync::mpsc;

pub use self::command::Command;
pub use self::headers::{HeadersError, parse as parse_headers};
pub use self::sender::Receiver;
pub use self::store::{Store, StoreError, skip};
pub use self::webhook::{ContentMode, Webhook, WebhookError};

/// The source and the destination of a delivery.
pub struct Plan<'a> {
    /// The members to read from.
    pub members: &'a Members,
    /// The root of trust, which must come from a genesis file.
    pub trust: &'a TrustRoot,
    /// The kind of events.
    pub selection: Selection,
    /// The prefix of the keys whose events are delivered.
    pub prefix: Bytes,
    /// The key that decrypts confidential values.
    pub reader: Option<SecretKey>,
    /// Whether the values and columns that are JSON are sent as JSON, instead of as strings.
    pub has_json_values: bool,
    /// The destination.
    pub receiver: Receiver,
    /// Receives the log lines and measurements.
    pub report: &'a dyn Report,
    /// Receives the positions that the destination has accepted.
    pub health: Health,
}

/// The kinds of events that a delivery can send.
#[derive(Clone, Debug)]
pub enum Selection {
    /// The whole feed of changes.
    Changes,
    /// Only the steps of the agreements of one party.
    Agreements(Who),
    /// The changed rows of shared tables.
    Rows,
}

/// Receives the state of a running delivery.
pub trait Report {
    /// Logs a line for the operator.
    fn note(&self, text: &str);

    /// Records a measurement, which is taken every few seconds.
    fn standing(&self, standing: &DeliveryStatus);
}

/// One measurement of a delivery.
#[derive(Clone, Debug, Default)]
pub struct DeliveryStatus {
    /// How far the delivery is behind the ledger, or `None` if no member has responded.
    pub lag_transactions: Option<u64>,
    /// How long the current event or gap has been holding up the delivery.
    pub blocked_for: Duration,
    /// What the operator must do. It quotes no value and no URL.
    pub problem: Option<String>,
}

/// The reason why a delivery has ended.
#[derive(Debug, thiserror::Error)]
pub enum Halt {
    /// The ledger has no feed of changes, or the position is from another ledger.
    #[error(transparent)]
    Ledger(ClientError),
    /// The position cannot be saved.
    #[error(transparent)]
    Store(StoreError),
}

/// Delivers the events from `from` on. Failures of the members or the receiver never end it.
///
/// It is safe to cancel. Call [`Store::save`] afterwards, so that fewer events are repeated.
pub async fn run(plan: &Plan<'_>, store: &mut Store, from: Position) -> Halt {
    let feed = match plan.members.changes(plan.prefix.clone(), from, plan.trust) {
        Ok(feed) => feed,
        Err(error) => return Halt::Ledger(error),
    };

    store.advance(from);
    if let Err(error) = store.save() {
        return Halt::Store(error);
    }

    let progress = RefCell::new(lag::Progress::at(from.sequence()));

    // One event can have many megabytes, so the source reads only one ahead.
    let (steps, queued) = mpsc::channel(1);
    let outlet = source::Outlet::new(steps, plan.report, &progress);
    let source = async {
        match plan.selection {
            Selection::Rows => rows::read(plan, from.sequence(), outlet).await,
            Selection::Changes | Selection::Agreements(_) => {
                changes::read(plan, feed, outlet).await
            }
        }
    };

    let sender = sender::Sender::new(plan, store, &progress);

    tokio::select! {
        error = sender.run(queued) => Halt::Store(error),
        never = source => match never {},
        never = lag::watch(plan, &progress) => match never {},
    }
}
