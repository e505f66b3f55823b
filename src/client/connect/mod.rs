//! Reaches the members: finds them, presents credentials, and sends requests.
//!
//! `member_api` calls one member, and `members` treats several as one reliable server. Of what a
//! response says about the ledger, only the changes of its committee are verified here (`views`).

pub(crate) mod batcher;
pub(crate) mod challenge;
pub(crate) mod credentials;
pub(crate) mod denial;
pub(crate) mod discovery;
pub(crate) mod event_stream;
pub(crate) mod gather;
mod group_size;
pub(crate) mod hedge;
pub(crate) mod http;
pub(crate) mod last_known;
pub(crate) mod member_api;
pub(crate) mod members;
pub(crate) mod roots;
pub(crate) mod submit_response;
pub(crate) mod transport;
pub(crate) mod views;

use std::time::Duration;

/// The default timeout of a discovery, a submission or a read.
pub(crate) const DEFAULT_LIMIT: Duration = Duration::from_secs(30);
