//! Fuzzes the frames that members send each other, and what a real replica does with them.
//!
//! The input's first byte selects the gossip overlay and the engine that finalises blocks. The rest
//! is a sequence of items, each of which delivers a frame from one of three peers or advances the
//! clock. Frames go through the same validation as in a running member.
//!
//! One peer is Byzantine. After the fuzzer has mutated that peer's votes, the target signs them
//! again, so that they pass the signature check and reach the replica. It does not do this for
//! signatures inside overlay and engine messages.

use std::collections::{BTreeMap, VecDeque};

use bytes::Bytes;
use consortium::application::kv::Kv;
use consortium::blocks::codec::{self, ENCODED_BYTES_MAX};
use consortium::blocks::{Genesis, Proposal};
use consortium::committee::{MemberId, Regency, Vote, Voter};
use consortium::crypto::Verifier;
use consortium::machine::{Input, Machine, Outbox, Output, Span, Time, To};
use consortium_fsm::{self as fsm, PaceOptions};
use consortium_node::fuzz_attestation_frame;
use consortium_replica::{
    Command, Consortium, Event, HearError, Ledger, Message, Options, Restored, Timer,
};

use crate::budget::{Budget, Cost};
use crate::fixture::{self, FOUNDERS, GENESIS, KEYS};
use crate::{Run, Target, input};

mod seeds;

/// The fuzz target that delivers network frames to a running replica.
pub const FRAMES: Target = Target {
    name: "frames",
    budget: Budget {
        // A short frame can declare a long list, for which serde reserves up to 1 MiB.
        fixed: Cost {
            peak_bytes: 6 << 20,
            allocated_bytes: 8 << 20,
            time_ns: 300_000_000,
        },
        // The slowest input per byte is a list of signatures, each 64 bytes long.
        per_byte: Cost {
            time_ns: 50_000,
            ..Budget::PARSER.per_byte
        },
    },
    seeds: seeds::all,
    body,
};

const OVERLAYS: [&str; 5] = ["full-gossip", "swim", "hyparview", "brahms", "basalt"];
const ENGINES: [&str; 3] = ["certified", "quorum-broadcast", "snowball"];

/// The index of the member whose replica is fuzzed. An input item's tag normally selects the sender
/// of a frame. If the tag selects this member, the item advances the clock by [`TICK`] instead.
const VICTIM: usize = 0;
const TICK: Span = Span::from_ms(200);
/// The maximum number of items processed from one input. The rest are ignored to keep a run short.
const ITEMS_MAX: usize = 200;
/// Each clock tick earns the same budget as this many input bytes, because expiring timers make the
/// replica sign and send messages.
const TICK_BYTES: u64 = 200;
/// The extra allowance for each frame. A frame can declare long nested lists, and serde reserves up
/// to 1 MiB for each before it finds that the elements are missing. That memory is never written
/// and is freed at once, so each frame adds to the sum of allocations without raising the peak
/// further.
const RESERVED_BYTES: u64 = 256 << 10;

fn body(input: &[u8]) -> Run {
    let Some((&setup, items)) = input.split_first() else {
        return Run::default();
    };
    let mut victim = Member::start(VICTIM, setup);
    let byzantine = victim.byzantine();
    let mut run = Run::accepted_if(true);
    for item in input::items(items).take(ITEMS_MAX) {
        let sender = usize::from(item.tag) % FOUNDERS;
        if sender == VICTIM {
            victim.tick();
            run.allowance.generated_bytes += TICK_BYTES;
        } else if let Some(encoded) = fuzz_attestation_frame(item.payload) {
            // A member handles these frames outside its replica.
            assert_eq!(&encoded[..], item.payload, "a frame has one encoding");
        } else {
            let signed = (sender == byzantine).then(|| victim.sign_as(sender, item.payload));
            let signed = signed.flatten();
            let frame = signed.as_deref().unwrap_or(item.payload);
            run.is_accepted &= victim.receive(KEYS[sender].id(), frame);
            run.allowance.reread_bytes += RESERVED_BYTES;
        }
        victim.sent.clear();
    }
    run
}

fn genesis(setup: u8) -> Genesis {
    let mut genesis = GENESIS.clone();
    let engine = ENGINES[usize::from(setup) / OVERLAYS.len() % ENGINES.len()];
    genesis.parameters.group_engine = engine.into();
    genesis
}

/// A real replica in a minimal harness, which discards disk writes and executes blocks immediately.
struct Member {
    replica: Consortium,
    application: Kv,
    now: Time,
    timers: BTreeMap<Timer, Time>,
    sent: Vec<(To<MemberId>, Message)>,
}

impl Member {
    fn start(index: usize, setup: u8) -> Self {
        let (genesis, keys) = (genesis(setup), &KEYS[index]);
        let view = genesis.view().expect("a valid document");
        let restored = Restored {
            ledger: Ledger::genesis(&genesis),
            voter: Voter::new(&view, keys.consensus.clone()),
            view,
            opened: None,
            listed: Vec::new(),
            ending: None,
            certificate: None,
            recent: Vec::new(),
            headers: Vec::new(),
            payloads: Vec::new(),
            decisions: Vec::new(),
            journal: Vec::new(),
            faults: Vec::new(),
            batches: Vec::new(),
            committed: Vec::new(),
        };
        let options = Options {
            me: keys.id(),
            genesis,
            verifier: Verifier::ed25519(),
            identity: keys.identity.clone(),
            overlay: OVERLAYS[usize::from(setup) % OVERLAYS.len()].into(),
            seed: keys.id().0.0,
            first_counter: 0,
            pace: PaceOptions {
                first: Span::from_ms(600),
                least: Span::from_ms(600),
                most: Span::from_ms(60_000),
            },
            resend: Span::from_ms(1_000),
            makes_keys: true,
        };
        let now = Time(1_000_000);
        let mut member = Self {
            replica: Consortium::new(options, restored, now).expect("the plugins exist"),
            application: Kv::new(),
            now,
            timers: BTreeMap::new(),
            sent: Vec::new(),
        };
        member.handle(Input::Command(Command::Start));
        for peer in (0..FOUNDERS).filter(|peer| *peer != index) {
            member.handle(Input::Command(Command::Connected(KEYS[peer].id())));
        }
        member
    }

    /// Returns the index of the Byzantine peer: the first member in the leader rotation, not
    /// counting the member that is being fuzzed.
    fn byzantine(&self) -> usize {
        let view = self.replica.view();
        let leaders = (0..).map(|regency| view.leader(Regency(regency)));
        let index_of = |id| KEYS.iter().position(|keys| keys.id() == id);
        let mut indices = leaders.filter_map(|seat| index_of(view.member(seat)?));
        indices.find(|index| *index != VICTIM).expect("four seats")
    }

    /// Signs the message in `frame` again with the key of `signer`, and returns the new frame.
    /// Returns `None` if the frame is malformed or is not a signed consensus message.
    fn sign_as(&self, signer: usize, frame: &[u8]) -> Option<Bytes> {
        let (view, key) = (self.replica.view(), &KEYS[signer].consensus);
        let sign = |vote: &mut Vote| {
            if view.key(vote.seat) == Some(key.public()) {
                vote.signature = key.sign(&vote.ballot.sign_bytes(view.chain()));
            }
        };
        let mut message = codec::decode(frame, ENCODED_BYTES_MAX).ok()?;
        if let Message::Order(fsm::Message::Propose(vote, payload)) = &mut message {
            payload.digest = Proposal::from_bytes(&payload.bytes).ok()?.digest();
            vote.ballot.digest = payload.digest;
            sign(vote);
        } else if let Message::Order(fsm::Message::Vote(vote)) | Message::Persist(vote) =
            &mut message
        {
            sign(vote);
        } else if let Message::Order(fsm::Message::StopData(data, _)) = &mut message {
            data.signature = key.sign(&data.check(view)?.statement);
        } else if let Message::Snapshot(vote) = &mut message {
            vote.signature = key.sign(&vote.check(view)?.statement);
        } else {
            return None;
        }
        Some(message.to_bytes())
    }

    /// Delivers a frame, and returns whether it passed validation and reached the replica.
    fn receive(&mut self, from: MemberId, frame: &[u8]) -> bool {
        let checker = self.replica.frame_checker();
        match checker.hear(&from, frame) {
            Ok(message) => {
                self.handle(Input::Message { from, message });
                return true;
            }
            Err(HearError::OtherView { got }) => {
                self.handle(Input::Command(Command::Elsewhere(from, got)));
            }
            Err(error) => {
                if let Some(fault) = checker.convict(frame, &error) {
                    self.handle(Input::Command(Command::Accuse(fault)));
                }
            }
        }
        false
    }

    fn tick(&mut self) {
        self.now = self.now + TICK;
        let now = self.now;
        let due: Vec<_> = self.timers.extract_if(.., |_, at| *at <= now).collect();
        for (timer, _) in due {
            self.handle(Input::Timer(timer));
        }
    }

    fn handle(&mut self, input: Input<Consortium>) {
        let mut inputs = VecDeque::from([input]);
        while let Some(input) = inputs.pop_front() {
            let mut out = Outbox::new();
            self.replica.handle(self.now, input, &mut out);
            for output in out.drain() {
                match output {
                    Output::Send { to, message } => self.sent.push((to, message)),
                    Output::Arm { timer, after } => {
                        self.timers.insert(timer, self.now + after);
                    }
                    Output::Cancel(timer) => {
                        self.timers.remove(&timer);
                    }
                    Output::Emit(Event::Execute(block)) => {
                        let execution = fixture::execute(&mut self.application, &block);
                        inputs.push_back(Input::Command(Command::Executed(execution)));
                    }
                    Output::Save(_) | Output::Emit(_) => {}
                }
            }
        }
    }
}
