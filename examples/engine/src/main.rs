//! An example of a custom group engine, packaged with the full `consortium` command line.
//!
//! The `echo` engine emits a block once a quorum of members report that they have it. Any two
//! quorums share a correct member, and a correct host submits only one chain, so all emissions lie
//! on one chain. Hosts guarantee that across restarts too, so the engine needs no journal. If no
//! block reaches a quorum, the chain stops. See `docs/use/write-an-engine.md`.

use std::collections::BTreeMap;
use std::process::ExitCode;

use consortium::blocks::codec;
use consortium::committee::{MemberId, Sizes};
use consortium::consensus::{
    Agreed, Engine, EngineInput, EngineOutput, EnginePlugin, EngineProfile, EngineRegistration,
    EngineRoles, EngineSetup, Finality, Item, MakeError, Mark,
};
use consortium::crypto::Digest;
use consortium::machine::{Span, Time, To};

static PLUGIN: EnginePlugin = EnginePlugin {
    name: "echo",
    about: "a block is final once a quorum of all members has it",
    roles: EngineRoles {
        gates_group: true,
        orders_committee: false,
    },
    finality: |_| Finality::Certificate,
    make: |setup| Ok(Box::new(Echo::new(&setup)?)),
};
inventory::submit!(EngineRegistration(&PLUGIN));

fn main() -> ExitCode {
    consortium::cli::main(std::env::args_os())
}

/// The number of undecided places stored per member. The lowest is evicted, because a higher place
/// covers it.
const OPEN_MAX: usize = 64;
const MESSAGE_BYTES_MAX: usize = 64;
/// Messages can be lost, so a member retransmits while it has an undecided item.
const ASK_LATER: EngineOutput = EngineOutput::Arm {
    timer: 0,
    after: Span::from_ms(100),
};

/// A place, the digest that the sender has for it, and whether the sender wants a reply.
type Message = (u64, Digest, bool);

struct Echo {
    me: Option<MemberId>,
    quorum: usize,
    emitted: Mark,
    /// The items that the host submitted above `emitted`.
    open: BTreeMap<u64, Item>,
    /// The digests that each participant has reported above `emitted`.
    held: BTreeMap<MemberId, BTreeMap<u64, Digest>>,
    ignored: u64,
}

impl Echo {
    fn new(setup: &EngineSetup) -> Result<Self, MakeError> {
        let all = &setup.participants;
        if all.is_empty() || !all.is_sorted_by(|a, b| a.id < b.id) {
            return Err(MakeError::Participants);
        }
        Ok(Self {
            me: setup.me,
            quorum: Sizes::of(all.len()).q,
            emitted: setup.emitted,
            open: BTreeMap::new(),
            held: all.iter().map(|one| (one.id, BTreeMap::new())).collect(),
            ignored: 0,
        })
    }

    fn submit(&mut self, item: Item, out: &mut Vec<EngineOutput>) {
        let Item { place, digest, .. } = item;
        if place <= self.emitted.place || self.open.contains_key(&place) {
            self.ignored += 1;
            return;
        }
        if self.open.is_empty() {
            out.push(ASK_LATER);
        }
        keep(&mut self.open, place, item);
        if let Some(own) = self.me.and_then(|me| self.held.get_mut(&me)) {
            keep(own, place, digest);
        }
        out.push(self.tell(To::Members, false));
        self.emit_if_held(place, out);
    }

    fn hear(&mut self, from: MemberId, bytes: &[u8], out: &mut Vec<EngineOutput>) {
        let message = codec::decode::<Message>(bytes, MESSAGE_BYTES_MAX);
        let (Ok((place, digest, asks)), Some(theirs)) = (message, self.held.get_mut(&from)) else {
            self.ignored += 1;
            return;
        };
        if place > self.emitted.place {
            keep(theirs, place, digest);
            self.emit_if_held(place, out);
        }
        if asks {
            out.push(self.tell(To::One(from), false));
        }
    }

    /// Builds a message that announces our newest item.
    fn tell(&self, to: To<MemberId>, asks: bool) -> EngineOutput {
        let message: Message = match self.open.last_key_value() {
            Some((place, item)) => (*place, item.digest, asks),
            None => (self.emitted.place, self.emitted.digest, asks),
        };
        let bytes = codec::encode(&message).into();
        EngineOutput::Send { to, bytes }
    }

    fn emit_if_held(&mut self, place: u64, out: &mut Vec<EngineOutput>) {
        let Some(item) = self.open.get(&place).cloned() else {
            return;
        };
        let digest = item.digest;
        let named = self.held.values().filter_map(|theirs| theirs.get(&place));
        if named.filter(|named| **named == digest).count() < self.quorum {
            return;
        }
        let from = self.emitted.place + 1;
        self.emitted = Mark { place, digest };
        self.open.retain(|open, _| *open > place);
        for theirs in self.held.values_mut() {
            theirs.retain(|open, _| *open > place);
        }
        out.push(EngineOutput::Emit(Agreed { from, item }));
    }
}

fn keep<T>(places: &mut BTreeMap<u64, T>, place: u64, value: T) {
    places.insert(place, value);
    if places.len() > OPEN_MAX {
        places.pop_first();
    }
}

impl Engine for Echo {
    fn name(&self) -> &'static str {
        PLUGIN.name
    }

    fn finality(&self) -> Finality {
        Finality::Certificate
    }

    fn agrees(&self) -> bool {
        true
    }

    fn handle(&mut self, _: Time, input: EngineInput, out: &mut Vec<EngineOutput>) {
        match input {
            EngineInput::Submit(item) => self.submit(item, out),
            EngineInput::Message { from, bytes } => self.hear(from, &bytes, out),
            EngineInput::Timer(_) if !self.open.is_empty() => {
                out.extend([self.tell(To::Members, true), ASK_LATER]);
            }
            EngineInput::Start | EngineInput::Timer(_) => {}
        }
    }

    fn ignored(&self) -> u64 {
        self.ignored
    }

    fn profile(&self) -> Option<EngineProfile> {
        Some(EngineProfile {
            needs: "fewer than a third of all members faulty",
            gives: "never two blocks at one height; the chain stops if neither has a quorum",
            costs: "one step, n² messages without signatures",
        })
    }

    fn held_bytes(&self) -> usize {
        let named: usize = self.held.values().map(BTreeMap::len).sum();
        let payloads: usize = self.open.values().map(|item| item.payload.len()).sum();
        named * size_of::<Mark>() + payloads
    }
}

#[cfg(test)]
mod tests {
    use consortium::consensus::{EngineChoice, conformance};

    #[test]
    fn it_passes_the_conformance_suite() {
        let choice = EngineChoice::parse("echo").expect("it is registered");
        for members in [4, 7] {
            for seed in 0..2 {
                assert_eq!(conformance::check_among(&choice, members, seed), Ok(()));
            }
        }
    }
}
