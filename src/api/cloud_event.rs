//! An event as a CloudEvent, for brokers and routers that know nothing of this ledger.
//!
//! Source: CloudEvents 1.0, its JSON format and its extension `sequence`. In: an event and its
//! chain. Out: JSON. Holds: `source` and `id` name one event, whichever member gives it; an
//! attribute that cannot be written is left out, and `data` has everything.
//! Elsewhere: the event itself (`detailed`), the stream (`events`).

use serde::Serialize;

use super::detailed::{DetailedEvent, is_line};
use crate::blocks::{Chance, WithChance};
use crate::crypto::Digest;

/// The structured form of one event.
#[derive(Debug, Serialize)]
pub(crate) struct CloudEvent<'a> {
    specversion: &'static str,
    id: String,
    source: String,
    r#type: &'static str,
    #[serde(skip_serializing_if = "Option::is_none")]
    time: Option<&'a str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    subject: Option<&'a str>,
    /// Filled up with zeros: the extension asks for text that sorts as the events do.
    sequence: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    signer: Option<&'a str>,
    /// Lets a router tell what was done from what was refused.
    resultcode: u16,
    datacontenttype: &'static str,
    data: WithChance<&'a DetailedEvent>,
}

impl<'a> CloudEvent<'a> {
    pub(crate) fn new(chain: &Digest, detailed: &'a DetailedEvent, chance: Option<Chance>) -> Self {
        let attribute = |text: &'a Option<String>| text.as_deref().filter(|text| is_line(text));
        let sequence = detailed.event.sequence;
        Self {
            specversion: "1.0",
            id: sequence.to_string(),
            source: format!("urn:consortium:{chain}"),
            r#type: "consortium.transaction.executed",
            time: attribute(&detailed.time),
            subject: attribute(&detailed.subject),
            sequence: format!("{sequence:020}"),
            signer: attribute(&detailed.signer),
            resultcode: detailed.event.result.code,
            datacontenttype: "application/json",
            data: WithChance::new(detailed, chance),
        }
    }
}
