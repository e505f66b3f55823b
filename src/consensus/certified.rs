//! The `certified` engine, which treats the committee's certificate as final.
//!
//! The engine reports each new certificate as final immediately, and sends no messages. A
//! certificate covers all lower heights, so gaps do not matter. If the engine sees two different
//! digests at one height, it journals the conflict and finalizes nothing more. It needs no other
//! journal records, because the replica stores each final certificate and passes the last one to
//! the engine at startup.

use std::collections::BTreeMap;

use bytes::Bytes;
use consortium_blocks::codec;
use consortium_crypto::Digest;
use consortium_machine::Time;
use serde::{Deserialize, Serialize};

use super::{
    Agreed, Engine, EngineFault, EngineFaultKind, EngineInput, EngineOutput, EnginePlugin,
    EngineProfile, EngineRoles, EngineSetup, Finality, Item, JournalRecord, MakeError, Mark,
};

/// The maximum size of a payload. Larger ones are ignored. A certificate with 256 signatures is 17
/// KiB.
pub const PAYLOAD_BYTES_MAX: usize = 64 << 10;

/// The number of recently finalized blocks that are remembered to detect conflicts. Certificates
/// for older heights are ignored.
pub const RECENT_PLACES_MAX: usize = 64;

/// This engine's entry in the registry.
pub(super) static PLUGIN: EnginePlugin = EnginePlugin {
    name: "certified",
    about: "the committee's certificate is final",
    roles: EngineRoles {
        gates_group: true,
        orders_committee: false,
    },
    finality: |_| Finality::Certificate,
    make: |setup| Ok(Box::new(Certified::new(&setup)?)),
};

/// Evidence of a fork: two items (certified blocks) with different digests at one height.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Conflict {
    /// The block height of both items.
    pub place: u64,
    /// The digest of the block that was finalized first, which remains final. If the engine saw
    /// both blocks before finalizing either, this is the block that it saw first.
    pub emitted: Digest,
    /// The payload of the first of the two conflicting items. It is empty if that item was
    /// finalized before the last restart, because then only the replica has the payload.
    pub emitted_payload: Bytes,
    /// The digest of the second item.
    pub other: Digest,
    /// The second item's payload.
    pub other_payload: Bytes,
}

impl Conflict {
    /// Decodes the evidence of a fork, as found in a fault report or a journal record.
    ///
    /// # Errors
    ///
    /// Returns a [`codec::DecodeError`] for any other input.
    pub fn from_bytes(bytes: &[u8]) -> Result<Self, codec::DecodeError> {
        codec::decode(bytes, 2 * PAYLOAD_BYTES_MAX + 256)
    }
}

/// The state of the `certified` engine.
struct Certified {
    emitted: Mark,
    recent: BTreeMap<u64, (Digest, Bytes)>,
    /// The encoded evidence of a fork, if one was found. After a fork, the engine finalizes no more
    /// blocks.
    conflict: Option<Bytes>,
    ignored: u64,
}

impl Certified {
    fn new(setup: &EngineSetup) -> Result<Self, MakeError> {
        let is_sorted = setup.participants.is_sorted_by(|a, b| a.id < b.id);
        if !is_sorted {
            return Err(MakeError::Participants);
        }

        for (index, record) in setup.journal.iter().enumerate() {
            Conflict::from_bytes(record).map_err(|_| MakeError::Journal { index })?;
        }

        let mark = setup.emitted;
        Ok(Self {
            emitted: mark,
            recent: BTreeMap::from([(mark.place, (mark.digest, Bytes::new()))]),
            conflict: setup.journal.first().cloned(),
            ignored: 0,
        })
    }

    fn submit(&mut self, item: Item, out: &mut Vec<EngineOutput>) {
        if self.conflict.is_some() || item.payload.len() > PAYLOAD_BYTES_MAX {
            self.ignored += 1;
        } else if item.place > self.emitted.place {
            self.emit(item, out);
        } else {
            let known = self.recent.get(&item.place).cloned();
            match known {
                Some((digest, payload)) if digest != item.digest => {
                    self.die(item, digest, payload, out);
                }
                // This is a duplicate, or a later block has already been finalized.
                Some(_) | None => self.ignored += 1,
            }
        }
    }

    fn emit(&mut self, item: Item, out: &mut Vec<EngineOutput>) {
        let from = self.emitted.place.saturating_add(1);
        assert!(
            from <= item.place,
            "a finalized block must be higher than the previous one"
        );

        self.emitted = Mark {
            place: item.place,
            digest: item.digest,
        };

        let remembered = (item.digest, item.payload.clone());
        self.recent.insert(item.place, remembered);
        while self.recent.len() > RECENT_PLACES_MAX {
            self.recent.pop_first();
        }

        out.push(EngineOutput::Emit(Agreed { from, item }));
    }

    fn die(&mut self, item: Item, emitted: Digest, payload: Bytes, out: &mut Vec<EngineOutput>) {
        let conflict = Conflict {
            place: item.place,
            emitted,
            emitted_payload: payload,
            other: item.digest,
            other_payload: item.payload,
        };
        let bytes = Bytes::from(codec::encode(&conflict));

        self.conflict = Some(bytes.clone());
        out.push(EngineOutput::Save(JournalRecord {
            place: u64::MAX,
            bytes,
        }));
        self.report_conflict(out);
    }

    /// Reports the conflict, if there is one.
    fn report_conflict(&self, out: &mut Vec<EngineOutput>) {
        let fault = self.conflict.clone().map(|evidence| EngineFault {
            who: None,
            what: EngineFaultKind::DeadView,
            evidence,
        });
        out.extend(fault.map(EngineOutput::Fault));
    }
}

impl Engine for Certified {
    fn name(&self) -> &'static str {
        PLUGIN.name
    }

    fn finality(&self) -> Finality {
        Finality::Certificate
    }

    fn handle(&mut self, _: Time, input: EngineInput, out: &mut Vec<EngineOutput>) {
        match input {
            EngineInput::Start => self.report_conflict(out),
            EngineInput::Submit(item) => self.submit(item, out),
            EngineInput::Message { from, .. } => {
                self.ignored += 1;
                out.push(EngineOutput::Fault(EngineFault {
                    who: Some(from),
                    what: EngineFaultKind::BadMessage,
                    evidence: Bytes::new(),
                }));
            }
            EngineInput::Timer(_) => self.ignored += 1,
        }
    }

    fn ignored(&self) -> u64 {
        self.ignored
    }

    fn profile(&self) -> Option<EngineProfile> {
        Some(EngineProfile {
            needs: "fewer than a third of the committee faulty",
            gives: "each member keeps the block that it saw first, and the chain stops",
            costs: "no extra steps or messages",
        })
    }

    fn held_bytes(&self) -> usize {
        self.recent.values().map(|(_, payload)| payload.len()).sum()
    }
}
