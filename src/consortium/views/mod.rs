//! The replica's part of a view change: ordering its control blocks, exchanging keys and entering
//! the next view.
//!
//! A view change uses three *control blocks*. The first freezes the membership list, the second
//! selects the next committee, and the third (the *reconfiguration* block) installs that committee.
//! The ledger determines which one is needed next, and the `fsm::view` module collects the new
//! committee's keys.
//!
//! Deadlines are counted in blocks, so an idle leader proposes empty blocks while a deadline is
//! running. Members complain about a leader that keeps omitting a required control block.
//!
//! Invariants:
//! - We do not vote in a view before the certificate that opened it is durable. Enforced by
//!   `end_view`.
//! - The old view ends at the reconfiguration block, and applies or certifies no higher block.
//!   Asserted in `begin`.
//! - Once that block is applied, consensus stops at its height, and batches that were already
//!   proposed at higher heights return to the pool. Enforced by `on_effect`.

mod committee_draw;
mod elsewhere;
pub(super) mod lost_seats;
pub(super) mod peers_ahead;

use consortium_blocks::body::{Assemble, Reconfiguration};
use consortium_blocks::{BlockRef, Body, Call, NextKey};
use consortium_committee::{Certificate, Height, Opening, View, ViewId};
use consortium_crypto::{Digest, PublicKey};
use consortium_fsm::Assembly;
use consortium_machine::{Span, Time, To};

use self::committee_draw::Draw;
use self::elsewhere::Elsewhere;
use crate::contract::{Applied, Event, Timer};
use crate::ledger::{Announced, Effect, Ledger};
use crate::log_replay::identities;
use crate::message::Message;
use crate::replica::{Options, Out};

/// The timer interval during a view change. We retransmit our key for the next view at most once
/// per interval. An idle leader proposes one empty block per interval while it waits for keys.
const KEYS_EVERY: Span = Span::from_ms(250);

/// How many [`KEYS_EVERY`] ticks may pass without a block during a view change before we expect the
/// leader to propose one, even if it is empty.
const WAITS_MAX: u32 = 8;
/// How many ordinary blocks a leader may order while a control block, such as a reconfiguration, is
/// due. After that, we complain. Blocks within one consensus window after the control block became
/// due are not counted.
const OWED_MAX: u64 = 8;

/// Counts the blocks that the current leader has ordered although a control block, such as a
/// reconfiguration, was required.
#[derive(Debug, Default)]
struct Passed {
    /// The number of consecutive blocks during which a control block has been required.
    run: u64,
    /// How many ordinary blocks this leader has ordered during its term while a control block, such
    /// as a reconfiguration, was due. Each time one becomes due, the next consensus window of
    /// blocks is not counted, because those blocks may have been proposed earlier.
    owed: u64,
    since: Option<Time>,
}

/// A control block that we have proposed and that is not applied yet.
#[derive(Clone, Copy, Debug)]
struct Proposed {
    height: Height,
    /// Whether it is the reconfiguration that ends the view.
    ends_view: bool,
}

/// The state of the change to the next view.
#[derive(Debug, Default)]
pub(crate) struct Handover {
    /// Our consensus key for the next view, once we have been selected for its committee.
    own: Option<NextKey>,
    proposed: Option<Proposed>,
    /// The random draw of the next committee, while one is in progress.
    draw: Option<Draw>,
    passed: Passed,
    /// The number of [`KEYS_EVERY`] ticks since the last block.
    waits: u32,
    /// Whether the leader may propose an empty block to advance a view change deadline, which is
    /// counted in blocks.
    lets_pass: bool,
    is_armed: bool,
    /// The view's reconfiguration block, once it is applied.
    last: Option<(Opening, Box<Reconfiguration>)>,
    /// The next view, while we wait for the driver's response to [`Event::View`].
    next: Option<Box<View>>,
    /// The certificate that opened the current view, for members that lag.
    opened: Option<Certificate>,
    /// The rate limits for responses to members in other views.
    elsewhere: Elsewhere,
}

impl Handover {
    /// Creates the view change state at the start of a view. `opened` is the certificate that
    /// started the view. `last` is the reconfiguration block that ends the view, if that block is
    /// already applied.
    pub(crate) fn new(
        opened: Option<Certificate>,
        last: Option<(Opening, Box<Reconfiguration>)>,
    ) -> Self {
        Self {
            opened,
            last,
            ..Self::default()
        }
    }

    /// Returns the certificate that opened the current view.
    pub(crate) fn opened(&self) -> Option<&Certificate> {
        self.opened.as_ref()
    }

    /// Returns whether the old view has ended and the next has not begun yet.
    pub(crate) fn is_between(&self) -> bool {
        self.next.is_some()
    }

    /// Returns whether the view's reconfiguration block is applied.
    pub(crate) fn has_last(&self) -> bool {
        self.last.is_some()
    }

    /// Returns whether the reconfiguration block is applied or we have proposed it, so that nothing
    /// more should be proposed.
    pub(crate) fn is_ending(&self) -> bool {
        self.last.is_some() || self.proposed.is_some_and(|proposed| proposed.ends_view)
    }

    /// Returns the height of the view's reconfiguration block, once it is applied.
    pub(crate) fn last_height(&self) -> Option<Height> {
        self.last.as_ref().map(|(opening, _)| opening.height)
    }

    /// Returns whether a control block that we proposed has not been applied yet.
    pub(crate) fn has_proposed(&self) -> bool {
        self.proposed.is_some()
    }

    pub(crate) fn elsewhere(&mut self) -> &mut Elsewhere {
        &mut self.elsewhere
    }

    pub(crate) fn draw(&mut self) -> Option<&mut Draw> {
        self.draw.as_mut()
    }

    /// See [`Draw::drawn`].
    pub(crate) fn drawn(&self, freeze: &BlockRef) -> Option<&Assemble> {
        self.draw.as_ref()?.drawn(freeze)
    }

    /// Starts to collect shares of the beacon signature over the block that froze the membership.
    pub(crate) fn begin_draw(&mut self, freeze: BlockRef) {
        self.draw = Some(Draw::new(freeze));
    }

    /// Returns whether a view change is stalled: its deadline is counted in blocks, but no blocks
    /// are being ordered. On an idle ledger, this is the only sign that the leader has failed.
    pub(crate) fn is_stalled(&self, ledger: &Ledger, assembly: Option<&Assembly>) -> bool {
        let height = ledger.height();
        let counts_down = assembly.is_some_and(|assembly| height < assembly.patience)
            || ledger.register().is_generating(height.next())
            || self.draw.is_some();
        counts_down && self.waits > WAITS_MAX && !self.is_ending()
    }

    /// Returns whether the leader may propose an empty block to advance a view change deadline,
    /// which is counted in blocks.
    pub(crate) fn may_pass(&self) -> bool {
        self.lets_pass && !self.is_ending()
    }

    /// Records our proposal at `height`. `ends_view` says that it is a reconfiguration.
    pub(crate) fn on_proposed(&mut self, height: Height, is_control: bool, ends_view: bool) {
        self.lets_pass = false;
        if is_control {
            self.proposed = Some(Proposed { height, ends_view });
        }
    }

    /// Resets the state for a new leader. A control block that we proposed may never be decided, so
    /// the new leader must propose it again.
    pub(crate) fn unpropose_control(&mut self) {
        self.passed = Passed::default();
        self.proposed = None;
    }

    /// Counts a decided block, and returns whether the leader has omitted a required control block
    /// too often and for too long. `is_due` says whether one is required now, and `timeout` is the
    /// progress timeout.
    pub(crate) fn count_omission(
        &mut self,
        now: Time,
        is_due: bool,
        window: u64,
        timeout: Span,
    ) -> bool {
        // Allow for one retransmission, because the keys or votes that the leader needs may reach
        // it later than they reached us.
        let patience = timeout.max(KEYS_EVERY);

        // Count omitted control blocks over the leader's whole term. Otherwise a leader could reset
        // the count by repeatedly selecting a new committee without ever installing it.
        let passed = &mut self.passed;
        passed.run = if is_due { passed.run + 1 } else { 0 };
        if passed.run <= window {
            return false;
        }

        passed.owed += 1;
        let since = *passed.since.get_or_insert(now);
        passed.owed > OWED_MAX && now - since > patience
    }

    /// Records the progress of the view change in an applied block.
    pub(crate) fn on_applied(&mut self, applied: &Applied) {
        let height = applied.block.header.height;
        let digest = applied.digest;

        self.waits = 0;
        self.proposed.take_if(|proposed| proposed.height <= height);

        match (applied.effect, &applied.block.body) {
            (Some(Effect::Assembled), _) => self.draw = None,
            (Some(Effect::Reconfigured), Body::Reconfiguration(body)) => {
                self.last = Some((Opening { height, digest }, Box::new(body.clone())));
            }
            _ => {}
        }
    }

    /// Starts to collect keys for the announced committee, if there is one. If we are on it, asks
    /// the driver to create our own key.
    pub(crate) fn request_keys(
        &mut self,
        ledger: &Ledger,
        options: &Options,
        out: &mut Out,
    ) -> Option<Assembly> {
        let next = ledger.views().present.next();
        let wait = ledger.register().answer_blocks();
        let Announced { at, committee } = ledger.views().announced.clone()?;
        let call = Call {
            next,
            assemble: at.digest,
        };

        self.own = None;
        if !options.makes_keys {
            return None; // The driver cannot create keys, so none would ever arrive.
        }
        if committee.contains(&options.me) {
            out.emit(Event::MakeKey(call));
        }

        Some(Assembly {
            call,
            committee,
            patience: at.height.plus(wait / 2),
        })
    }

    pub(crate) fn arm_keys(&mut self, out: &mut Out) {
        if !self.is_armed {
            self.is_armed = true;
            out.arm(Timer::Key, KEYS_EVERY);
        }
    }

    /// Sends our new key to the committee, and keeps it for retransmission.
    pub(crate) fn send_own_key(&mut self, key: NextKey, out: &mut Out) {
        self.own = Some(key);
        out.send(To::Committee, Message::Key(Box::new(key)));
    }

    /// Handles the periodic timer of a view change: retransmits our new key and our share of the
    /// random beacon, and allows the leader to propose an empty block.
    pub(crate) fn on_timer(&mut self, is_assembling: bool, out: &mut Out) {
        self.is_armed = false;

        let is_awaited = is_assembling || self.draw.is_some();
        if !is_awaited || self.is_ending() {
            return;
        }

        self.lets_pass = true;
        self.waits = self.waits.saturating_add(1);

        // Every committee member sends its beacon share to all other committee members. To limit
        // this traffic, retransmit less and less often while no blocks are applied.
        if self.waits.is_power_of_two() || self.waits.is_multiple_of(16) {
            if let Some(draw) = &self.draw {
                draw.send_share(out);
            }
            if let Some(key) = self.own {
                out.send(To::Committee, Message::Key(Box::new(key)));
            }
        }

        self.arm_keys(out);
    }

    /// Ends the view if the certificate that was just saved is for the view's reconfiguration
    /// block. Returns the next view.
    pub(crate) fn end_view(
        &mut self,
        certificate: &Certificate,
        chain: &Digest,
    ) -> Option<Box<View>> {
        let (opening, body) = self.last.as_ref()?;
        if certificate.ballot.height != opening.height {
            return None;
        }

        // This cannot fail, because the body was validated when it was voted on.
        let view = body.view(chain, *opening);
        let view = view.expect("a certified reconfiguration must define a valid view");

        self.opened = Some(certificate.clone());
        self.next = Some(Box::new(view));
        self.next.clone()
    }

    /// Resets the state for the view `id`, if that is the next one. Returns that view and the
    /// identity keys of its members.
    pub(crate) fn enter(&mut self, id: ViewId) -> Option<(View, Vec<PublicKey>)> {
        let view = self.next.take_if(|view| view.id() == id)?;
        let last = self.last.take();
        let (_, body) = last.expect("the old view's last block must be applied before the next");

        *self = Self::new(self.opened.take(), None);
        Some((*view, identities(&body)))
    }
}
