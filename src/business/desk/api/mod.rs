//! The bodies of requests and responses.
//!
//! `/openapi.json` is generated from these types, so their comments are for the API's users, and
//! their names become those of the classes in generated clients.

mod actions;
mod agreements;
mod callers;
mod closings;
mod lists;
mod records;
mod rulebook;
mod saved;
mod writes;

pub(crate) use self::actions::{
    ActionRequest, Amount, InboxItem, ItemKind, OpenAction, Performed, Subject,
};
pub(crate) use self::agreements::{
    Agreement, AgreementDocument, AgreementState, AgreementSummary, Decided, Decision, Ended,
    Ending, Head, Inbox, Party, Proposal, Summary, Task, TaskKind, Term, Terms,
};
pub(crate) use self::callers::{
    EmailChoice, EmailSettings, Ledger, Link, Me, Session, Sessions, Status,
};
pub(crate) use self::closings::{Closing, ClosingDecided, ClosingEffect};
pub(crate) use self::lists::{Gap, Group, Lack, PartialGroup, PartialRecords, PartialSum, Records};
pub(crate) use self::records::{
    Changes, Dispute, Document, FeedItem, FeedKind, HiddenField, HiddenReason, History, Record,
    RecordState, Signer, Total,
};
pub(crate) use self::rulebook::{
    Derivation, Field, FieldType, Mode, Relation, Rule, Rulebook, Space, SpaceAction, SpaceTotal,
};
pub(crate) use self::saved::{SavedItem, SavedItems, SavedText};
pub(crate) use self::writes::{
    Action, Change, Erased, Erasure, Existing, Import, ImportLayout, ImportProgress, ImportRow,
    NewReader, Removal, RowProblem, Trial, Verdict, Write, Written,
};

/// The values of a record by name.
pub(crate) type Fields = serde_json::Map<String, serde_json::Value>;
