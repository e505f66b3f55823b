//! The bootstrap state machine: manages peers and dispatches each input to the current stage.
//!
//! The stages are implemented in the modules `pinned_view`, `walk`, `anchor`, `checkpoint_block`
//! and `gather`. The machine counts how many responses it expects from each peer (the peer's
//! *credit*). A peer that keeps sending more than that is banned, which limits the verification
//! work that one peer can cause.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use consortium_blocks::{STEPS_MAX, ViewChain};
use consortium_checkpoint::{Page, Tally};
use consortium_committee::{Height, MEMBERS_MAX, MemberId, ViewId};
use consortium_crypto::Digest;
use consortium_machine::{Input, Machine, Outbox, Span, Time, To};
use rand::SeedableRng as _;
use rand::rngs::ChaCha12Rng;

use super::anchor::Seek;
use super::checkpoint_block::Find;
use super::contract::{
    Command, Contact, Event, Held, HeldError, Misdeed, Options, Record, Stage, Target, Timer,
};
use super::gather::Gather;
use super::message::{Answer, Ask, Message};
use super::pinned_view::Guide;
use super::walk::Walk;

/// The maximum number of active peers. Up to [`MEMBERS_MAX`] more can wait for a slot.
pub const PEERS_MAX: usize = 256;
/// A peer is banned when its unrequested responses outnumber its requested ones by more than this
/// limit. Some are tolerated, because a connection may deliver a response twice.
pub const STRAYS_MAX: u32 = 64;
/// The interval at which a stage checks its timeouts.
const TICK: Span = Span::from_ms(100);

/// The state of a connected peer.
#[derive(Debug, Default)]
pub(super) struct Peer {
    /// The number of responses that we still expect from it.
    pub(super) credit: u32,
    /// The number of solicited responses that it has sent.
    answers: u32,
    strays: u32,
    /// Our pending request to this peer for reconfiguration blocks. The first element is the view
    /// (epoch) after which the requested blocks begin, and the second is the time at which we
    /// asked.
    pub(super) steps: Option<(ViewId, Time)>,
    /// The highest certified height that it has claimed.
    seen: Height,
}

/// The current stage and its data.
pub(super) enum State {
    Idle,
    /// Searching for a chain of views that leads from genesis to the pinned view.
    Guide(Box<Guide>),
    Walk(Walk),
    Anchor(Seek),
    Checkpoint(Box<Find>),
    Gather(Box<Gather>),
    Done,
    Stuck,
}

pub(super) type Out = Outbox<Bootstrap>;

/// The state machine that brings a new or lagging member up to a recent snapshot.
pub struct Bootstrap {
    pub(super) options: Options,
    /// The verified views (epochs). This chain normally begins with the views that an earlier run
    /// saved. If the operator pinned a later view as trusted, the saved views go into the field
    /// `aside` instead, and this chain starts with only view 0.
    pub(super) chain: ViewChain,
    /// The views from genesis to the pinned view, once a peer has supplied them.
    pub(super) trail: Option<ViewChain>,
    /// Views (epochs) that an earlier run saved, if they all precede the operator's pinned view.
    /// They are not used until we know that the pinned view descends from them.
    pub(super) aside: Option<ViewChain>,
    pub(super) contacts: Vec<Contact>,
    pub(super) peers: BTreeMap<MemberId, Peer>,
    /// Former peers, whose responses may still arrive after they reconnect.
    away: BTreeMap<MemberId, Peer>,
    /// The digests of the most recently requested checkpoint blocks.
    pub(super) sought: VecDeque<Digest>,
    /// Connected members that are waiting for a peer slot.
    pub(super) waiting: BTreeSet<MemberId>,
    /// The members that the overlay suspects to be unreachable.
    pub(super) suspected: BTreeSet<MemberId>,
    banned: BTreeSet<MemberId>,
    pub(super) rng: ChaCha12Rng,
    pub(super) state: State,
    /// Increases with each new stage, to identify stale timers.
    pub(super) round: u64,
    /// The number of consecutive failed attempts to get a recent block from the committee.
    pub(super) tries: u32,
    /// The digests of the stored segments. The assembler owns them during a download.
    pub(super) held: BTreeSet<Digest>,
    resumed: Option<(Box<Target>, Vec<Page>)>,
    /// The counters of the last finished or abandoned download.
    pub(super) tally: Tally,
}

impl Bootstrap {
    /// Creates the machine from its options and saved state. It does nothing until
    /// [`Command::Start`].
    ///
    /// # Errors
    ///
    /// Fails if the genesis document or the saved view chain is invalid or contradicts the pin.
    pub fn new(options: Options, held: Held) -> Result<Self, HeldError> {
        let root = ViewChain::of(&options.genesis)?;
        let mut chain = root.clone();
        for stretch in held.steps.chunks(STEPS_MAX) {
            chain.walk(stretch, &options.verifier)?;
        }

        if let Some(pin) = options.pin
            && let Some(opened) = chain.opened(pin.view)
            && opened.digest != pin.digest
        {
            return Err(HeldError::OtherRoot { view: pin.view });
        }

        let mut contacts = match held.steps.last() {
            Some(step) => Contact::listed(&step.body),
            None => Vec::new(),
        };
        let newest = chain.newest().view.id();
        let is_above = options.pin.is_some_and(|pin| pin.view > newest);
        if held.steps.is_empty() || is_above {
            contacts.extend(Contact::founders(&options.genesis));
        }

        let mut aside = None;
        if is_above {
            let saved = std::mem::replace(&mut chain, root);
            if !held.steps.is_empty() {
                aside = Some(saved);
            }
        }

        // Discard a saved download that was verified in a view (epoch) before the operator's pinned
        // view. The keys of earlier views may have been compromised.
        let target = held
            .target
            .filter(|target| options.pin.is_none_or(|pin| target.anchor.view >= pin.view));

        Ok(Self {
            rng: ChaCha12Rng::from_seed(options.seed),
            options,
            chain,
            trail: None,
            aside,
            contacts,
            peers: BTreeMap::new(),
            away: BTreeMap::new(),
            sought: VecDeque::new(),
            waiting: BTreeSet::new(),
            suspected: BTreeSet::new(),
            banned: BTreeSet::new(),
            state: State::Idle,
            round: 0,
            tries: 0,
            held: held.segments,
            resumed: target.map(|target| (target, held.pages)),
            tally: Tally::default(),
        })
    }

    /// Returns the current stage.
    pub fn stage(&self) -> Stage {
        match &self.state {
            State::Idle => Stage::Idle,
            State::Guide(_) | State::Walk(_) => Stage::Walk,
            State::Anchor(_) => Stage::Anchor,
            State::Checkpoint(_) => Stage::Checkpoint,
            State::Gather(_) => Stage::Gather,
            State::Done => Stage::Done,
            State::Stuck => Stage::Stuck,
        }
    }

    /// Returns the verified views.
    pub fn views(&self) -> &ViewChain {
        &self.chain
    }

    /// Returns the progress counters of the current or last download.
    pub fn tally(&self) -> Tally {
        match &self.state {
            State::Gather(gather) => gather.assembler.tally(),
            State::Idle | State::Guide(_) | State::Walk(_) => self.tally,
            State::Anchor(_) | State::Checkpoint(_) => self.tally,
            State::Done | State::Stuck => self.tally,
        }
    }

    /// Returns the download in progress, so that the driver can serve its segments to other joining
    /// members.
    pub fn gathering(&self) -> Option<&consortium_checkpoint::Assembler> {
        match &self.state {
            State::Gather(gather) => Some(&gather.assembler),
            State::Idle | State::Guide(_) | State::Walk(_) => None,
            State::Anchor(_) | State::Checkpoint(_) => None,
            State::Done | State::Stuck => None,
        }
    }

    /// Returns the highest height that any peer has claimed. It is not verified.
    pub fn ahead(&self) -> Height {
        let seen = self.peers.values().map(|peer| peer.seen);
        seen.max().unwrap_or_default()
    }

    /// Returns whether `who` is banned.
    pub fn is_banned(&self, who: &MemberId) -> bool {
        self.banned.contains(who)
    }

    /// Returns the total size of the peer tables, for checking that they stay bounded.
    pub fn kept(&self) -> usize {
        self.peers.len() + self.waiting.len() + self.away.len() + self.banned.len()
    }

    /// Sends a request to the peer `who` and records how many responses to expect from it.
    pub(super) fn ask(&mut self, who: MemberId, ask: Ask, out: &mut Out) {
        let answers = match &ask {
            Ask::Segments(_, segments) => u32::try_from(segments.len()).unwrap_or(u32::MAX),
            Ask::Steps(..) | Ask::Anchor(..) | Ask::Checkpoint(_) => 1,
            Ask::Holding(_) | Ask::Page(..) => 1,
            Ask::Blocks(_) | Ask::Batches(_) => 0, // The machine does not handle these responses.
        };

        if let Some(peer) = self.peers.get_mut(&who) {
            peer.credit = peer.credit.saturating_add(answers);
            out.send(To::One(who), Message::Ask(ask));
        }
    }

    /// Switches to a new stage.
    pub(super) fn enter(&mut self, state: State, out: &mut Out) {
        self.round += 1;
        self.state = state;
        out.emit(Event::Stage(self.stage()));
        self.arm(out);
    }

    /// Schedules the next tick of the current stage.
    fn arm(&self, out: &mut Out) {
        let timer = match &self.state {
            State::Guide(_) | State::Walk(_) => Timer::Walk(self.round),
            State::Anchor(_) => Timer::Anchor(self.round),
            State::Checkpoint(_) => Timer::Checkpoint(self.round),
            State::Gather(_) => Timer::Gather(self.round),
            State::Idle | State::Done | State::Stuck => return,
        };
        out.arm(timer, TICK);
    }

    /// Bans the peer `who`, so that it gets no more requests and its messages are ignored.
    pub(super) fn ban(&mut self, now: Time, who: MemberId, misdeed: Misdeed, out: &mut Out) {
        if self.banned.len() < MEMBERS_MAX {
            self.banned.insert(who);
        }
        out.emit(Event::Banned(who, misdeed));
        self.lose(now, who, out);
    }

    /// Counts an unsolicited response, and bans the sender if there have been too many.
    pub(super) fn stray(&mut self, now: Time, who: MemberId, out: &mut Out) {
        let Some(peer) = self.peers.get_mut(&who) else {
            return;
        };

        peer.strays = peer.strays.saturating_add(1);
        if peer.strays > peer.answers.saturating_add(STRAYS_MAX) {
            self.ban(now, who, Misdeed::Flood, out);
        }
    }

    /// Removes a disconnected or banned member and gives its slot to another.
    fn lose(&mut self, now: Time, who: MemberId, out: &mut Out) {
        self.waiting.remove(&who);
        self.leave(now, who, out);
        self.fill_places(now, out);
    }

    /// Admits waiting members as peers. Committee members come first, and may displace others.
    pub(super) fn fill_places(&mut self, now: Time, out: &mut Out) {
        let view = &self.chain.newest().view;
        let seats = view.seats().iter().map(|seat| seat.member);
        let seats: Vec<MemberId> = seats.filter(|who| self.waiting.contains(who)).collect();
        for who in seats {
            self.on_connected(now, who, out);
        }

        while self.peers.len() < PEERS_MAX
            && let Some(who) = self.waiting.first().copied()
        {
            self.on_connected(now, who, out);
        }
    }

    /// Frees the slot of the peer `who`, and lets the current stage reassign that peer's requests.
    pub(super) fn leave(&mut self, now: Time, who: MemberId, out: &mut Out) {
        if let Some(peer) = self.peers.remove(&who) {
            self.away.insert(who, peer);
            if self.away.len() > PEERS_MAX {
                self.away.pop_first();
            }
        }

        match &mut self.state {
            State::Guide(guide) => {
                guide.lose(&who);
                self.guide_on(now, out);
            }
            State::Walk(walk) => {
                walk.lose(&who);
                self.walk_on(now, out);
            }
            State::Gather(gather) => {
                gather.assembler.leave(&who);
                self.gather_on(now, out);
            }
            State::Idle | State::Anchor(_) | State::Checkpoint(_) => {}
            State::Done | State::Stuck => {}
        }
    }

    pub(super) fn on_connected(&mut self, now: Time, who: MemberId, out: &mut Out) {
        self.waiting.remove(&who);
        if who == self.options.me || self.banned.contains(&who) {
            return;
        }
        if !self.has_place(now, who, out) {
            self.wait(who);
            return;
        }

        // Keep the peer's count of expected responses, because responses to requests from before
        // the disconnection may still arrive.
        let peer = self.peers.remove(&who).or_else(|| self.away.remove(&who));
        let mut peer = peer.unwrap_or_default();
        peer.steps = None;
        self.peers.insert(who, peer);

        match &mut self.state {
            State::Guide(_) => return self.guide_on(now, out),
            State::Walk(_) => return self.walk_on(now, out),
            State::Anchor(_) => self.seek_from(now, who, out),
            State::Checkpoint(_) => self.find_on(now, out),
            State::Gather(gather) => {
                gather.assembler.leave(&who);
                self.gather_from(now, who, out);
            }
            State::Idle | State::Done | State::Stuck => return,
        }

        // This peer connected after we fetched the view chain, and may know of a newer view or a
        // fork.
        self.ask_steps(now, who, self.chain.newest().view.id(), out);
    }

    /// Returns whether `who` can become an active peer. A committee member displaces a peer outside
    /// the committee, because only committee members can vouch for a recent block.
    fn has_place(&mut self, now: Time, who: MemberId, out: &mut Out) -> bool {
        if self.peers.len() < PEERS_MAX || self.peers.contains_key(&who) {
            return true;
        }

        let view = &self.chain.newest().view;
        if view.seat_of(&who).is_none() {
            return false;
        }
        let Some(&displaced) = self
            .peers
            .keys()
            .find(|other| view.seat_of(other).is_none())
        else {
            return false;
        };

        self.leave(now, displaced, out);
        self.wait(displaced);
        true
    }

    /// Queues the member `who` for a slot, or ignores it until it reconnects if the queue is full.
    pub(super) fn wait(&mut self, who: MemberId) {
        if self.waiting.len() < MEMBERS_MAX {
            self.waiting.insert(who);
        }
    }

    fn command(&mut self, now: Time, command: Command, out: &mut Out) {
        match command {
            Command::Start => self.start(now, out),
            Command::Connected(who) => self.on_connected(now, who, out),
            Command::Disconnected(who) => self.lose(now, who, out),
            Command::Seen(who, height) => {
                if let Some(peer) = self.peers.get_mut(&who) {
                    peer.seen = peer.seen.max(height);
                }
            }
        }
    }

    /// Starts fetching the view chain, or resumes a saved download.
    fn start(&mut self, now: Time, out: &mut Out) {
        if !matches!(self.state, State::Idle) {
            return;
        }

        out.emit(Event::Members(self.contacts.clone()));
        match self.resumed.take() {
            Some((target, pages)) => self.resume(now, target, pages, out),
            None => self.begin_walk(now, out),
        }
    }

    fn on_message(&mut self, now: Time, from: MemberId, message: Message, out: &mut Out) {
        if self.banned.contains(&from) || !self.peers.contains_key(&from) {
            return;
        }
        if !message.is_bounded() {
            self.ban(now, from, Misdeed::Malformed, out);
            return;
        }

        match message {
            Message::Ask(ask) => out.emit(Event::Serve(from, ask)),
            Message::Answer(answer) => self.answered(now, from, answer, out),
        }
    }

    fn answered(&mut self, now: Time, from: MemberId, answer: Answer, out: &mut Out) {
        match self.peers.get_mut(&from) {
            Some(peer) if peer.credit > 0 => {
                peer.credit -= 1;
                peer.answers = peer.answers.saturating_add(1);
            }
            Some(_) | None => {
                self.stray(now, from, out);

                // The peer has sent more responses than we requested. We may still need this one,
                // because the peer may have sent an earlier response twice, and we counted both
                // copies. So pass snapshot segments and manifest pages on to the assembler, which
                // knows which ones are missing.
                let is_snapshot_data = matches!(answer, Answer::Segment(..) | Answer::Page(..));
                if !is_snapshot_data || !self.peers.contains_key(&from) {
                    return;
                }
            }
        }

        match answer {
            Answer::Steps(steps) => self.on_steps(now, from, &steps, out),
            Answer::Anchor(anchor) => self.on_anchor(now, from, *anchor, out),
            Answer::Checkpoint(block) => {
                let (header, body) = *block;
                self.on_checkpoint(now, from, header, body, out);
            }
            Answer::Holding(manifest, holding) => {
                self.on_holding(now, from, &manifest, &holding, out);
            }
            Answer::Page(manifest, page) => self.on_page(now, from, &manifest, *page, out),
            Answer::Segment(manifest, index, bytes) => {
                self.on_segment(now, from, &manifest, index, bytes, out);
            }
            Answer::Lacks(manifest, lacking) => {
                self.on_lacks(now, from, &manifest, &lacking, out);
            }
        }
    }

    fn on_timer(&mut self, now: Time, timer: Timer, out: &mut Out) {
        let (Timer::Walk(round)
        | Timer::Anchor(round)
        | Timer::Checkpoint(round)
        | Timer::Gather(round)) = timer;
        if round != self.round {
            return; // The timer belongs to an earlier stage.
        }

        match &self.state {
            State::Guide(_) => self.guide_on(now, out),
            State::Walk(_) => self.walk_on(now, out),
            State::Anchor(_) => self.seek_on(now, out),
            State::Checkpoint(_) => self.find_on(now, out),
            State::Gather(_) => self.gather_on(now, out),
            State::Idle | State::Done | State::Stuck => {}
        }

        if round == self.round {
            self.arm(out); // A new stage would have started its own timer.
        }
    }
}

impl Machine for Bootstrap {
    type Peer = MemberId;
    type Message = Message;
    type Heard = Message;
    type Timer = Timer;
    type Command = Command;
    type Record = Record;
    type Event = Event;

    fn handle(&mut self, now: Time, input: Input<Self>, out: &mut Out) {
        match input {
            Input::Message { from, message } => self.on_message(now, from, message, out),
            Input::Timer(timer) => self.on_timer(now, timer, out),
            Input::Command(command) => self.command(now, command, out),
        }
    }
}
