//! A member's HTTP server, and the JSON types of its requests and responses.
//!
//! Clients use this API to submit transactions, read the state with proofs, and follow events. Rust
//! programs normally call it through [`client`](consortium_client). For other languages, a member
//! serves an OpenAPI description at `/v1/openapi.json`.
//!
//! [`serve`] runs the server on a listener and passes each request to a [`Host`], which a running
//! member implements. The server speaks HTTP/1.1 without TLS. [`Limits`] bounds the connections and
//! time that clients can use, and errors are returned as a [`Problem`] in JSON.

mod allowed_hosts;
mod checkpoints;
mod clocks;
mod cloud_event;
mod codes;
mod data;
mod deferred;
mod detailed;
mod events;
#[doc(hidden)]
pub mod exact_numbers;
mod extract;
mod forgettable;
mod host;
mod overlay;
mod page;
mod problem;
mod proofs;
mod proved;
mod read_timeout;
mod reads;
mod receipts;
mod records;
mod response_budget;
mod routes;
mod server;
mod signers;
mod slots;
mod startup;
mod submit;
mod write_timeout;

#[doc(hidden)]
pub use allowed_hosts::AllowedHosts;
pub use clocks::Clocks;
#[doc(hidden)]
pub use cloud_event::CloudEvent;
pub use data::{
    About, Answers, BallotEntry, Block, BlockKind, BlockTransaction, Condition, Encoding, Event,
    FaultEntry, Faults, HistoryEntry, MemberEntry, MemberName, Membership, Operation, Order,
    Outcome, PAGE_TRANSACTIONS_MAX, PAGE_VIEWS_MAX, Page, ReadyCheck, Refused, Reply, Role,
    SeatEntry, Settled, Status, Submitted, Tip, Transaction, Value, ViewEntry, ViewStatus, Views,
    Wait, reply_statement,
};
pub use deferred::DeferredAnswers;
pub use detailed::{Chosen, DetailedBlock, DetailedEvent, DetailedTransaction, EventFilter, Whose};
pub use forgettable::{ForgettableHost, ForgettableValue, Holding};
pub use host::{Answer, ChosenEvents, Events, Host};
pub use overlay::{
    AccusationEntry, KeyEntry, OverlayMember, OverlayStatus, UserEventEntry, UserEventOrder,
    UserEvents,
};
pub use problem::{Problem, Refusal};
pub use proofs::{PROOFS_KEYS_MAX, StateProofs};
pub use proved::ProvedAnswers;
pub use receipts::EventProof;
#[doc(hidden)]
pub use receipts::RECEIPTS_MAX;
pub use records::{Records, RecordsQuery};
pub use routes::Limits;
pub use server::{serve, serve_from_start, serve_from_start_with, serve_with};
pub use signers::{SignerEntry, Signers};

pub use self::checkpoints::{
    CheckpointEntry, Checkpoints, NextSnapshot, PAGE_SEGMENTS_MAX, Retained, SectionName,
    SegmentEntry, Snapshot, SnapshotProof,
};
pub use self::read_timeout::IDLE;
pub use self::startup::StartupHost as Foyer;
pub use self::startup::{
    BOOTSTRAPPING, Bootstrap, BootstrapStage, Entrance, Standing, Starting, StartupHost,
};

#[cfg(test)]
mod tests;
