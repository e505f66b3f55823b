//! Formats an event as a CloudEvent, for message brokers that know nothing about this ledger.
//!
//! This follows the JSON format of CloudEvents 1.0 and its `sequence` extension. Every member gives
//! an event the same `source` and `id`, so a broker can remove duplicates. An attribute whose text
//! CloudEvents does not allow is omitted, but `data` always contains the whole event.

use consortium_blocks::{Chance, WithChance};
use consortium_crypto::Digest;
use serde::Serialize;

use super::events::{Event, is_line};

/// One event in the structured mode of CloudEvents.
#[derive(Debug, Serialize)]
pub struct CloudEvent<'a> {
    specversion: &'static str,
    id: String,
    source: String,
    r#type: &'static str,
    #[serde(skip_serializing_if = "Option::is_none")]
    time: Option<&'a str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    subject: Option<&'a str>,
    /// The event's sequence number. It is padded with zeros, because the CloudEvents `sequence`
    /// extension requires text that sorts in event order.
    sequence: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    signer: Option<&'a str>,
    /// Lets a router tell the reasons for a rejection apart without parsing `data`.
    resultcode: u16,
    datacontenttype: &'static str,
    data: WithChance<&'a Event>,
}

impl<'a> CloudEvent<'a> {
    /// Wraps an event of the ledger `chain`. `chance` is its probability of being wrong, if any.
    pub fn new(chain: &Digest, event: &'a Event, chance: Option<Chance>) -> Self {
        let attribute = |text: &'a Option<String>| text.as_deref().filter(|text| is_line(text));
        let sequence = event.sequence;

        Self {
            specversion: "1.0",
            id: sequence.to_string(),
            source: format!("urn:consortium:{chain}"),
            r#type: match event.result.code {
                0 => "consortium.transaction.executed",
                _ => "consortium.transaction.rejected",
            },
            time: attribute(&event.time),
            subject: attribute(&event.subject),
            sequence: format!("{sequence:020}"),
            signer: attribute(&event.signer),
            resultcode: event.result.code,
            datacontenttype: "application/json",
            data: WithChance::new(event, chance),
        }
    }
}
