//! Reaches the members: finds them, presents credentials, and sends requests.
//!
//! `member_api` calls one member, and `members` treats several as one reliable server. Nothing
//! here verifies what a response says about the ledger.

pub(crate) mod credentials;
pub(crate) mod denial;
pub(crate) mod discovery;
pub(crate) mod event_stream;
pub(crate) mod gather;
pub(crate) mod hedge;
pub(crate) mod http;
pub(crate) mod member_api;
pub(crate) mod members;
pub(crate) mod roots;
pub(crate) mod submit_response;
pub(crate) mod transport;
pub(crate) mod views;
